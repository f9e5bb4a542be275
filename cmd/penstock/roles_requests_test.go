package main

import (
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/bus"
)

// apiRequest is a request in its bus and HTTP forms, with the rule for who may send
// it. Uppercase placeholders are expanded for each resource.
type apiRequest struct {
	verb, payload  string // on the bus
	route, body    string // over HTTP
	scope          string // "workflow" or "environment" to send it for each of those, or one workflow's name
	runState       string // state of the run that the request needs
	wantInResponse string // text that an authorized response contains
	allowed        func(p *testCaller, t resource) bool
}

// allRequests lists the requests in the order that each caller sends them: reads
// first, and requests that end a run last.
var allRequests = slices.Concat(readRequests, decisionRequests, controlRequests, adminRequests, workerRequests)

var decisionRequests = []apiRequest{
	{"run.decide", `{"id":"ID","run":"RUN","decision":"approved","content":"CONTENT"}`, "POST /v1/runs/RUN/approve", `{"content":"CONTENT"}`, "workflow", "waiting", "", canApprove},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"requestChanges","content":"CONTENT"}`, "POST /v1/runs/RUN/request-changes", `{"content":"CONTENT"}`, "workflow", "waiting", "", canApprove},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"rejected","content":"CONTENT"}`, "POST /v1/runs/RUN/reject", `{"content":"CONTENT"}`, "workflow", "waiting", "", canApprove},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"delegate","to":"stand-in"}`, "POST /v1/runs/RUN/delegate", `{"to":"stand-in"}`, "workflow", "waiting", "", canApprove},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"withdrawn"}`, "POST /v1/runs/RUN/withdraw", `{}`, "workflow", "waiting", "", canApprove},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"escalated"}`, "POST /v1/runs/RUN/escalate", `{}`, "workflow", "waiting", "", canEscalate},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"authorsNamed","authors":["stand-in"],"content":"CONTENT"}`, "POST /v1/runs/RUN/authors", `{"authors":["stand-in"]}`, "workflow", "waiting", "", canSetAuthors},
	{"run.breakGlass", `{"id":"ID","run":"RUN","environment":"payroll-production","reason":"a drill"}`, "POST /v1/runs/RUN/break-glass", `{"environment":"payroll-production","reason":"a drill"}`, "payroll", "waiting", "", canBreakGlass},
	{"run.review", `{"id":"ID","run":"RUN","comment":"seen"}`, "POST /v1/runs/RUN/review", `{"comment":"seen"}`, "payroll", "reviewed", "", canApprove},
}

var controlRequests = []apiRequest{
	{"run.start", `{"id":"ID","workflow":"WORKFLOW"}`, "POST /v1/runs", `{"workflow":"WORKFLOW"}`, "workflow", "", "", requiresAction("run.start")},
	{"channel.test", `{"id":"ID","channel":"none"}`, "", "", "", "", "", canSendTestMessage},
	{"run.pause", `{"id":"ID","run":"RUN"}`, "POST /v1/runs/RUN/pause", `{}`, "workflow", "waiting", "", requiresAction("run.pause")},
	{"run.resume", `{"id":"ID","run":"RUN"}`, "POST /v1/runs/RUN/resume", `{}`, "workflow", "waiting", "", requiresAction("run.pause")},
	{"run.cancel", `{"id":"ID","run":"RUN"}`, "POST /v1/runs/RUN/cancel", `{}`, "workflow", "waiting", "", requiresAction("run.cancel")},
	{"run.retry", `{"id":"ID","run":"RUN"}`, "POST /v1/runs/RUN/retry", `{}`, "workflow", "ended", "", requiresAction("run.retry")},

	{"environment.hold", `{"id":"ID","environment":"ENVIRONMENT"}`, "POST /v1/environments/ENVIRONMENT/hold", `{}`, "environment", "", "", requiresAction("environment.hold")},
	{"environment.unhold", `{"id":"ID","environment":"ENVIRONMENT"}`, "POST /v1/environments/ENVIRONMENT/unhold", `{}`, "environment", "", "", requiresAction("environment.hold")},
	// The results of these are reported for each environment; see TestHold_Group.
	{"environment.holdGroup", `{"id":"ID","pattern":"none-*","reason":"a drill"}`, "", "", "", "", "", enforcedWithOwner(hasAnyPermission)},
	{"environment.unholdGroup", `{"id":"ID","pattern":"none-*"}`, "", "", "", "", "", enforcedWithOwner(hasAnyPermission)},
	{"environment.free", `{"id":"ID","environment":"ENVIRONMENT"}`, "POST /v1/environments/ENVIRONMENT/free", `{}`, "environment", "", "", requiresAction("environment.free")},
	{"flag.off", `{"id":"ID","flag":"banner","environment":"ENVIRONMENT"}`, "POST /v1/flags/banner/off", `{"environment":"ENVIRONMENT"}`, "environment", "", "", requiresAction("environment.hold")},
	{"flag.on", `{"id":"ID","flag":"banner","environment":"ENVIRONMENT"}`, "POST /v1/flags/banner/on", `{"environment":"ENVIRONMENT"}`, "environment", "", "", requiresAction("environment.hold")},
	// The next three requests are deliberately invalid. They fail after the permission
	// check, so they start no run.
	{"environment.rollbackPlan", `{"environment":"ENVIRONMENT","to":"none"}`, "GET /v1/environments/ENVIRONMENT/rollback?to=none", "", "environment", "", "", forDeployingWorkflow(requiresAction("run.retry"))},
	{"environment.rollback", `{"id":"ID","environment":"ENVIRONMENT","to":"none"}`, "POST /v1/environments/ENVIRONMENT/rollback", `{"to":"none"}`, "environment", "", "", forDeployingWorkflow(requiresAction("run.retry"))},
	{"environment.restart", `{"id":"ID","environment":"ENVIRONMENT","secrets":{"none":"x"}}`, "POST /v1/environments/ENVIRONMENT/restart", `{"secrets":{"none":"x"}}`, "environment", "", "", forDeployingWorkflow(requiresAction("run.retry"))},
	{"artifact.mark", `{"id":"ID","artifact":"000000000000","reason":"a drill"}`, "POST /v1/marks", `{"artifact":"000000000000","reason":"a drill"}`, "", "", "", canHoldAnyEnvironment},
	{"author.identify", `{"id":"ID","author":"nobody","as":"bot"}`, "POST /v1/authors", `{"author":"nobody","as":"bot"}`, "", "", "", canIdentifyAuthors},
	{"artifact.unmark", `{"id":"ID","artifact":"000000000000"}`, "POST /v1/marks/clear", `{"artifact":"000000000000"}`, "", "", "", canHoldAnyEnvironment},
	{"environment.stop", `{"id":"ID","environment":"ENVIRONMENT"}`, "POST /v1/environments/ENVIRONMENT/stop", `{}`, "environment", "", "", forDeployingWorkflow(canStopApplication)},

	{"event.publish", `{"specversion":"1.0","id":"ID","source":"anywhere","type":"test"}`, "POST /v1/events", `{"specversion":"1.0","id":"ID","source":"anywhere","type":"test"}`, "", "", "", requiresAction("event.publish")},
	{"", "", "POST /v1/events", `{"specversion":"1.0","id":"ID","source":"pager/duty","type":"test"}`, "", "", "", canPublishEvent},
	{"definition.apply", `{"id":"ID","dryRun":true,"files":[{"name":"new.yaml","content":"CHANGED"}]}`, "POST /v1/definitions", `{"dryRun":true,"files":[{"name":"new.yaml","content":"CHANGED"}]}`, "workflow", "", "", canApplyWorkflow},
}

var adminRequests = []apiRequest{
	{"auth.list", `{}`, "", "", "", "", "", isAdmin},
	{"auth.add", `{"kind":"user","name":"ID"}`, "", "", "", "", "", isAdmin},
	{"auth.renew", `{"kind":"user","name":"nobody-at-all"}`, "", "", "", "", "", isAdmin},
	{"auth.revoke", `{"kind":"user","name":"nobody-at-all"}`, "", "", "", "", "", isAdmin},
	{"connection.list", `{}`, "GET /v1/connections", "", "", "", "", isAdmin},
	{"connection.set", `{"kind":"gitea"}`, "PUT /v1/connections/none", `{"kind":"gitea"}`, "", "", "", isAdmin},
	{"connection.remove", `{"name":"none"}`, "DELETE /v1/connections/none", "", "", "", "", isAdmin},
	{"session.link", `{}`, "", "", "", "", "", canManageOwnSessions},
	{"session.list", `{}`, "", "", "", "", "", canManageOwnSessions},
	{"session.end", `{"session":"none"}`, "", "", "", "", "", canManageOwnSessions},
	{"admin.newEpoch", `{}`, "", "", "", "", "", isAdmin},
	{"admin.clockAccept", `{}`, "", "", "", "", "", isAdmin},
	{"admin.owner", `{"source":"apply","dryRun":true}`, "", "", "", "", "", isAdmin},
	{"admin.backup", `{}`, "GET /v1/backup", "", "", "", "", isAdmin},
}

// workerRequests are the requests that workers send, for a task that does not exist.
var workerRequests = []apiRequest{
	{"worker.hello", `{"worker":"ID"}`, "", "", "", "", "", isWorker},
	{"attempt.start", `{"task":"none","run":"none","worker":"ID"}`, "", "", "", "", "", isWorker},
	{"attempt.heartbeat", `{"task":"none","run":"none","worker":"ID"}`, "", "", "", "", "", isWorker},
	{"attempt.finish", `{"task":"none","run":"none","worker":"ID","result":{"outcome":"failed"}}`, "", "", "", "", "", isWorker},
}

// canSendTestMessage reports whether p can start the built-in message workflow.
func canSendTestMessage(p *testCaller, _ resource) bool {
	return p.admin || grantsAction(p.permissions, "run.start", resource{workflow: "penstock-message"}, p.hasOwner)
}

// requiresAction returns a rule that requires the named action on the resource.
func requiresAction(name string) func(*testCaller, resource) bool {
	return func(p *testCaller, t resource) bool {
		return p.admin || grantsAction(p.permissions, name, t, p.hasOwner)
	}
}

// canReadRun reports whether p can perform any action on the run, can approve for
// one of its environments or, with an owner, can use an emergency override in one.
func canReadRun(p *testCaller, t resource) bool {
	one := func(place string) bool {
		return requiresAction("run.approve")(p, resource{workflow: t.workflow, enters: []string{place}})
	}
	glass := p.hasOwner && p.name == "breaker" && slices.Contains(t.enters, "payroll-production")
	return glass || canApprove(p, t) || slices.ContainsFunc(t.enters, one) || slices.ContainsFunc([]string{"run.read", "run.start", "run.cancel", "run.pause", "run.retry", "run.authors"}, func(name string) bool { return requiresAction(name)(p, t) })
}

// canApprove reports whether p can approve the run. If the run enters a production
// environment, only the permission for that environment counts.
func canApprove(p *testCaller, t resource) bool {
	if i := slices.IndexFunc(t.enters, func(name string) bool { return strings.HasSuffix(name, "-production") }); i >= 0 {
		t.enters = t.enters[i : i+1]
	}
	return !(p.admin && p.hasOwner) && requiresAction("run.approve")(p, t)
}

// canSetAuthors reports whether p can set a run's authors. Setting authors affects
// approvals, so once the installation has an owner, an administrator credential is
// not enough.
func canSetAuthors(p *testCaller, t resource) bool {
	return !(p.admin && p.hasOwner) && requiresAction("run.authors")(p, t)
}

// canManageOwnSessions is true for every user.
func canManageOwnSessions(p *testCaller, _ resource) bool { return p.isPerson() }

func isAdmin(p *testCaller, _ resource) bool { return p.admin }

// canEscalate reports whether p can approve or start runs of the workflow.
func canEscalate(p *testCaller, t resource) bool {
	return canApprove(p, t) || !(p.admin && p.hasOwner) && requiresAction("run.start")(p, t)
}

// canBreakGlass reports whether p has the role that the environment allows to use an
// emergency override.
func canBreakGlass(p *testCaller, _ resource) bool { return p.name == "breaker" }

// canApplyWorkflow reports whether p can apply the workflow for the environments
// that it enters.
func canApplyWorkflow(p *testCaller, t resource) bool {
	t.document = "Workflow/" + t.workflow
	return requiresAction("definitions.apply")(p, t)
}

// forDeployingWorkflow applies a rule to the workflow that deployed the
// environment's live version.
func forDeployingWorkflow(may func(*testCaller, resource) bool) func(*testCaller, resource) bool {
	return func(p *testCaller, t resource) bool {
		by := map[string]string{"shop-staging": "shop-release", "shop-production": "shop-release", "payroll-production": "payroll"}[t.environment]
		return may(p, resource{workflow: by, enters: testWorkflows[by]})
	}
}

// canHoldAnyEnvironment reports whether p can hold at least one environment.
func canHoldAnyEnvironment(p *testCaller, _ resource) bool {
	return slices.ContainsFunc(resourcesFor(apiRequest{scope: "environment"}), func(t resource) bool { return requiresAction("environment.hold")(p, t) })
}

// canIdentifyAuthors requires run.authors without limits, even without an owner.
func canIdentifyAuthors(p *testCaller, t resource) bool {
	return p.admin || grantsAction(p.permissions, "run.authors", t, true)
}

// canStopApplication requires run.retry and run.start, because a stop is a new run
// of the deploying workflow.
func canStopApplication(p *testCaller, t resource) bool {
	return requiresAction("run.retry")(p, t) && requiresAction("run.start")(p, t)
}

// canPublishEvent is true for a publisher, which uses its own source, and for users
// with event.publish.
func canPublishEvent(p *testCaller, t resource) bool {
	return p.kind == bus.KindPublisher || requiresAction("event.publish")(p, t)
}

func isWorker(p *testCaller, _ resource) bool { return p.kind == bus.KindWorker }
