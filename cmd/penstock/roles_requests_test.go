package main

import (
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/bus"
)

// request is something that one can ask for, on the bus and over HTTP. Words in
// capitals are filled in for each thing that it is about.
type request struct {
	verb, ask   string // on the bus
	route, body string // over HTTP
	about       string // "workflow" or "environment": it is asked for each of them; or one workflow
	run         string // the state of the run that it needs
	shows       string // what an answer to somebody who may has in it
	may         func(p *asker, t thing) bool
}

// requests are all of them, in the order in which everybody asks: what is only read
// comes first, and what ends a run last.
var requests = slices.Concat(reading, deciding, steering, administering, reporting)

var deciding = []request{
	{"run.decide", `{"id":"ID","run":"RUN","decision":"approved","content":"CONTENT"}`, "POST /v1/runs/RUN/approve", `{"content":"CONTENT"}`, "workflow", "waiting", "", approves},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"requestChanges","content":"CONTENT"}`, "POST /v1/runs/RUN/request-changes", `{"content":"CONTENT"}`, "workflow", "waiting", "", approves},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"rejected","content":"CONTENT"}`, "POST /v1/runs/RUN/reject", `{"content":"CONTENT"}`, "workflow", "waiting", "", approves},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"delegate","to":"stand-in"}`, "POST /v1/runs/RUN/delegate", `{"to":"stand-in"}`, "workflow", "waiting", "", approves},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"withdrawn"}`, "POST /v1/runs/RUN/withdraw", `{}`, "workflow", "waiting", "", approves},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"escalated"}`, "POST /v1/runs/RUN/escalate", `{}`, "workflow", "waiting", "", escalates},
	{"run.decide", `{"id":"ID","run":"RUN","decision":"authorsNamed","authors":["stand-in"],"content":"CONTENT"}`, "POST /v1/runs/RUN/authors", `{"authors":["stand-in"]}`, "workflow", "waiting", "", namesAuthors},
	{"run.breakGlass", `{"id":"ID","run":"RUN","environment":"payroll-production","reason":"a drill"}`, "POST /v1/runs/RUN/break-glass", `{"environment":"payroll-production","reason":"a drill"}`, "payroll", "waiting", "", breaks},
	{"run.review", `{"id":"ID","run":"RUN","comment":"seen"}`, "POST /v1/runs/RUN/review", `{"comment":"seen"}`, "payroll", "reviewed", "", approves},
}

var steering = []request{
	{"run.start", `{"id":"ID","workflow":"WORKFLOW"}`, "POST /v1/runs", `{"workflow":"WORKFLOW"}`, "workflow", "", "", action("run.start")},
	{"channel.test", `{"id":"ID","channel":"none"}`, "", "", "", "", "", sendsMessages},
	{"run.pause", `{"id":"ID","run":"RUN"}`, "POST /v1/runs/RUN/pause", `{}`, "workflow", "waiting", "", action("run.pause")},
	{"run.resume", `{"id":"ID","run":"RUN"}`, "POST /v1/runs/RUN/resume", `{}`, "workflow", "waiting", "", action("run.pause")},
	{"run.cancel", `{"id":"ID","run":"RUN"}`, "POST /v1/runs/RUN/cancel", `{}`, "workflow", "waiting", "", action("run.cancel")},
	{"run.retry", `{"id":"ID","run":"RUN"}`, "POST /v1/runs/RUN/retry", `{}`, "workflow", "ended", "", action("run.retry")},

	{"environment.hold", `{"id":"ID","environment":"ENVIRONMENT"}`, "POST /v1/environments/ENVIRONMENT/hold", `{}`, "environment", "", "", action("environment.hold")},
	{"environment.unhold", `{"id":"ID","environment":"ENVIRONMENT"}`, "POST /v1/environments/ENVIRONMENT/unhold", `{}`, "environment", "", "", action("environment.hold")},
	{"environment.free", `{"id":"ID","environment":"ENVIRONMENT"}`, "POST /v1/environments/ENVIRONMENT/free", `{}`, "environment", "", "", action("environment.free")},
	{"flag.off", `{"id":"ID","flag":"banner","environment":"ENVIRONMENT"}`, "POST /v1/flags/banner/off", `{"environment":"ENVIRONMENT"}`, "environment", "", "", action("environment.hold")},
	{"flag.on", `{"id":"ID","flag":"banner","environment":"ENVIRONMENT"}`, "POST /v1/flags/banner/on", `{"environment":"ENVIRONMENT"}`, "environment", "", "", action("environment.hold")},
	// These three are rejected after the permission is checked, so that they start no run.
	{"environment.rollbackPlan", `{"environment":"ENVIRONMENT","to":"none"}`, "GET /v1/environments/ENVIRONMENT/rollback?to=none", "", "environment", "", "", ofDeployed(action("run.retry"))},
	{"environment.rollback", `{"id":"ID","environment":"ENVIRONMENT","to":"none"}`, "POST /v1/environments/ENVIRONMENT/rollback", `{"to":"none"}`, "environment", "", "", ofDeployed(action("run.retry"))},
	{"environment.restart", `{"id":"ID","environment":"ENVIRONMENT","secrets":{"none":"x"}}`, "POST /v1/environments/ENVIRONMENT/restart", `{"secrets":{"none":"x"}}`, "environment", "", "", ofDeployed(action("run.retry"))},
	{"artifact.mark", `{"id":"ID","artifact":"000000000000","reason":"a drill"}`, "POST /v1/marks", `{"artifact":"000000000000","reason":"a drill"}`, "", "", "", holdsAny},
	{"artifact.unmark", `{"id":"ID","artifact":"000000000000"}`, "POST /v1/marks/clear", `{"artifact":"000000000000"}`, "", "", "", holdsAny},
	{"environment.stop", `{"id":"ID","environment":"ENVIRONMENT"}`, "POST /v1/environments/ENVIRONMENT/stop", `{}`, "environment", "", "", ofDeployed(stops)},

	{"event.publish", `{"specversion":"1.0","id":"ID","source":"anywhere","type":"test"}`, "POST /v1/events", `{"specversion":"1.0","id":"ID","source":"anywhere","type":"test"}`, "", "", "", action("event.publish")},
	{"", "", "POST /v1/events", `{"specversion":"1.0","id":"ID","source":"pager/duty","type":"test"}`, "", "", "", publishes},
	{"definition.apply", `{"id":"ID","dryRun":true,"files":[{"name":"new.yaml","content":"CHANGED"}]}`, "POST /v1/definitions", `{"dryRun":true,"files":[{"name":"new.yaml","content":"CHANGED"}]}`, "workflow", "", "", brings},
}

var administering = []request{
	{"auth.list", `{}`, "", "", "", "", "", administers},
	{"auth.add", `{"kind":"user","name":"ID"}`, "", "", "", "", "", administers},
	{"auth.renew", `{"kind":"user","name":"nobody-at-all"}`, "", "", "", "", "", administers},
	{"auth.revoke", `{"kind":"user","name":"nobody-at-all"}`, "", "", "", "", "", administers},
	{"connection.list", `{}`, "GET /v1/connections", "", "", "", "", administers},
	{"connection.set", `{"kind":"gitea"}`, "PUT /v1/connections/none", `{"kind":"gitea"}`, "", "", "", administers},
	{"connection.remove", `{"name":"none"}`, "DELETE /v1/connections/none", "", "", "", "", administers},
	{"session.link", `{}`, "", "", "", "", "", signsIn},
	{"session.list", `{}`, "", "", "", "", "", signsIn},
	{"session.end", `{"session":"none"}`, "", "", "", "", "", signsIn},
	{"admin.newEpoch", `{}`, "", "", "", "", "", administers},
	{"admin.clockAccept", `{}`, "", "", "", "", "", administers},
	{"admin.owner", `{"source":"apply","dryRun":true}`, "", "", "", "", "", administers},
	{"admin.backup", `{}`, "GET /v1/backup", "", "", "", "", administers},
}

// reporting is what workers do, about a task that there is not.
var reporting = []request{
	{"worker.hello", `{"worker":"ID"}`, "", "", "", "", "", works},
	{"attempt.start", `{"task":"none","run":"none","worker":"ID"}`, "", "", "", "", "", works},
	{"attempt.heartbeat", `{"task":"none","run":"none","worker":"ID"}`, "", "", "", "", "", works},
	{"attempt.finish", `{"task":"none","run":"none","worker":"ID","result":{"outcome":"failed"}}`, "", "", "", "", "", works},
}

// sendsMessages is for who may start what no file defines.
func sendsMessages(p *asker, _ thing) bool {
	return p.admin || gives(p.lines, "run.start", thing{workflow: "penstock-message"}, p.owned)
}

// action is a request that takes a permission for what it is about.
func action(name string) func(*asker, thing) bool {
	return func(p *asker, t thing) bool { return p.admin || gives(p.lines, name, t, p.owned) }
}

// reads: whoever may do anything with a run reads it, also who may only approve
// for one of the environments that it enters, and where there is an owner who may
// break the glass of one.
func reads(p *asker, t thing) bool {
	one := func(place string) bool {
		return action("run.approve")(p, thing{workflow: t.workflow, enters: []string{place}})
	}
	glass := p.owned && p.name == "breaker" && slices.Contains(t.enters, "payroll-production")
	return glass || approves(p, t) || slices.ContainsFunc(t.enters, one) || slices.ContainsFunc([]string{"run.read", "run.start", "run.cancel", "run.pause", "run.retry", "run.authors"}, func(name string) bool { return action(name)(p, t) })
}

// approves: an approval is for the environments that it asks for; the one of a
// run that enters production is for that.
func approves(p *asker, t thing) bool {
	if i := slices.IndexFunc(t.enters, func(name string) bool { return strings.HasSuffix(name, "-production") }); i >= 0 {
		t.enters = t.enters[i : i+1]
	}
	return !(p.admin && p.owned) && action("run.approve")(p, t)
}

// namesAuthors is a decision on an approval as well: where there is an owner an
// administrator's credential decides only as somebody whom a role names.
func namesAuthors(p *asker, t thing) bool {
	return !(p.admin && p.owned) && action("run.authors")(p, t)
}

// signsIn: everybody about their own sessions.
func signsIn(p *asker, _ thing) bool { return p.person() }

func administers(p *asker, _ thing) bool { return p.admin }

// escalates: others are told by who may decide, and by who may start such runs.
func escalates(p *asker, t thing) bool {
	return approves(p, t) || !(p.admin && p.owned) && action("run.start")(p, t)
}

// breaks: only the roles that the environment names.
func breaks(p *asker, _ thing) bool { return p.name == "breaker" }

// brings a workflow, into the environments that it enters.
func brings(p *asker, t thing) bool {
	t.document = "Workflow/" + t.workflow
	return action("definitions.apply")(p, t)
}

// ofDeployed is a rule about runs of the workflow that has deployed what is in an
// environment.
func ofDeployed(may func(*asker, thing) bool) func(*asker, thing) bool {
	return func(p *asker, t thing) bool {
		by := map[string]string{"shop-staging": "shop-release", "shop-production": "shop-release", "payroll-production": "payroll"}[t.environment]
		return may(p, thing{workflow: by, enters: subjects[by]})
	}
}

// holdsAny reports whether p may hold at least one environment.
func holdsAny(p *asker, _ thing) bool {
	return slices.ContainsFunc(things(request{about: "environment"}), func(t thing) bool { return action("environment.hold")(p, t) })
}

// stops: a new run of the workflow that has deployed an application stops it.
func stops(p *asker, t thing) bool { return action("run.retry")(p, t) && action("run.start")(p, t) }

// publishes: a publisher does so for its own source, and people for any.
func publishes(p *asker, t thing) bool {
	return p.kind == bus.KindPublisher || action("event.publish")(p, t)
}

func works(p *asker, _ thing) bool { return p.kind == bus.KindWorker }
