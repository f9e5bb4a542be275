package service

import (
	"context"
	"reflect"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// Operation is a request that the engine handles, on the bus and over HTTP.
type Operation struct {
	Verb string // last part of its subject on the bus
	contract

	Reads   bool   // the operation is read-only, so denials are not audited
	Anybody bool   // the operation is a read that needs no permission; other reads need at least one
	All     bool   // requires permission to read every run
	Admins  string // if set, only administrators may call the operation, and this text names the action in the denial
	Workers bool   // only workers may call the operation
	Noted   bool   // audit every result, because no record captures the action or users expect it in the audit log
	Waits   bool   // the operation may long-poll for new data
	Long    bool   // the operation may take hours
	Queued  bool   // the handler does not block; the response is sent when its record is stored

	HTTP []Route // HTTP routes; empty if the operation is available only on the bus
}

// Route is the HTTP form of an operation. The request is the same as on the bus: its
// fields come from the path, the query or the body, and its ID from the
// Idempotency-Key header.
type Route struct {
	ID      string // OpenAPI operation ID
	Path    string // "GET /v1/runs/{run}"
	Summary string // OpenAPI summary
	About   string // OpenAPI description
	// Fields lists the accepted fields other than those in the path, as NAME,
	// NAME=DEFAULT, or NAME! if required. The order matters, because some generated
	// clients take them as positional arguments. Empty means all fields, and "-" means
	// none.
	Fields   string
	Body     string // name of the body's type, for generated clients
	Decision string // the decision that the route implies, for events.Decide
	Sent     any    // example request body
	Answered any    // example response, unless it is just the outcome of a command
	Errors   []int  // error statuses, if they differ from the defaults for its kind
}

// contract holds the request and response types of an operation, and its handler.
type contract struct {
	Takes, Gives reflect.Type // request and response types; for a command, Gives is events.Answer
	handle       func(s *Service, ctx context.Context, who Principal, body []byte) (any, error)
}

// emptyRequest is a request without fields.
type emptyRequest struct{}

// handledBy returns the contract for a handler method.
func handledBy[Q, R any](handler func(*Service, context.Context, Principal, Q) (R, error)) contract {
	return contract{reflect.TypeFor[Q](), reflect.TypeFor[R](), func(s *Service, ctx context.Context, who Principal, body []byte) (any, error) {
		var req Q
		if err := s.parseRequest(who, body, &req); err != nil {
			return nil, err
		}
		return handler(s, ctx, who, req)
	}}
}

// Operations lists every request that the engine handles. To add one, add a row
// here, its request, result and verb in package events, and a handler method.
var Operations = []Operation{
	{Verb: events.VerbStart, contract: handledBy((*Service).createRun), HTTP: []Route{
		{ID: "start-run", Path: "POST /v1/runs", Summary: "Start a run",
			About:    "Starts a run of a workflow and returns its current state. The Location header has the run's path.",
			Body:     "StartBody",
			Sent:     object{"workflow": "release", "inputs": object{"commit": "9b2f1c"}},
			Answered: exampleRun},
	}},
	{Verb: events.VerbList, contract: handledBy((*Service).listRuns), Reads: true, HTTP: []Route{
		{ID: "list-runs", Path: "GET /v1/runs", Summary: "List runs",
			About:    "Lists runs, newest first. To get the next page, pass the value of next as cursor.",
			Fields:   "workflow status limit=50 cursor mine by environment text since",
			Answered: object{"runs": []any{exampleRun}, "next": exampleID}},
	}},
	{Verb: events.VerbGet, contract: handledBy((*Service).getRun), Reads: true, HTTP: []Route{
		{ID: "get-run", Path: "GET /v1/runs/{run}", Summary: "Get a run",
			About:    "Returns a run with its inputs, the states that it has visited, the tasks of its current state, and what it is waiting for.",
			Fields:   "-",
			Answered: exampleRun},
	}},
	{Verb: events.VerbWhy, contract: handledBy((*Service).explainRun), Reads: true, HTTP: []Route{
		{ID: "explain-run", Path: "GET /v1/runs/{run}/why", Summary: "Explain a run",
			About:    "Explains what a run is waiting for: the rule, what is satisfied, what is missing and who can act. For a finished run, explains how it ended. With at, explains one record: each condition that was evaluated and the values that it read.",
			Fields:   "at earlier",
			Answered: object{"run": exampleRun, "short": exampleSummary, "waiting": []any{exampleWait}}},
	}},
	{Verb: events.VerbEval, contract: handledBy((*Service).evalExpression), Reads: true, HTTP: []Route{
		{ID: "evaluate-on-run", Path: "GET /v1/runs/{run}/eval", Summary: "Evaluate an expression on a run",
			About: "Evaluates an expression and each of its parts against the current data of a run. This changes nothing.",
			Answered: object{"value": true, "parts": []any{object{"source": "verify.test.failed == 0", "depth": 0, "value": true},
				object{"source": "verify.test.failed", "depth": 1, "value": 0}}}},
	}},
	{Verb: events.VerbChanges, contract: handledBy((*Service).getRunChanges), Reads: true, HTTP: []Route{
		{ID: "get-run-changes", Path: "GET /v1/runs/{run}/changes", Summary: "List the commits that a run deploys",
			About: "For each environment that the open approval covers or that the run deploys to, returns the live commit, the run's commit and the commits in between, as reported by a Penstock build.",
			Answered: object{"run": exampleID, "changes": []any{object{"environment": "production", "repository": "https://git.acme.example/shop.git",
				"deployed": "8d1c0b2", "commit": "4f3f3a4", "total": 1, "complete": true, "commits": []any{object{"commit": "4f3f3a4", "subject": "Round totals to the cent", "author": "ana"}}}}}},
	}},
	{Verb: events.VerbCommitStatus, contract: handledBy((*Service).getCommitStatus), Reads: true},
	{Verb: events.VerbResults, contract: handledBy((*Service).getRunResults), Reads: true, HTTP: []Route{
		{ID: "get-run-results", Path: "GET /v1/runs/{run}/results", Summary: "Get the test and scan results of a run",
			About: "Returns the failed tests, findings, reports and earlier deployments of the run's artifacts, including those of related runs. Each finding is compared with the live version that the run would replace.",
			Answered: object{"run": exampleID, "environments": []any{"production"},
				"tests": []any{object{"run": exampleID, "state": "verify.test", "passed": 211, "failed": 1, "failures": []any{"TestRounding"}}},
				"scans": []any{object{"run": exampleID, "state": "verify.scan", "checked": true, "critical": 0, "high": 1, "total": 1,
					"findings": []any{object{"rule": "CVE-2026-2000", "severity": "high", "status": "new"}}}}}},
	}},
	{Verb: events.VerbDecide, contract: handledBy((*Service).decideApproval), HTTP: []Route{
		{ID: "approve-run", Path: "POST /v1/runs/{run}/approve", Summary: "Approve",
			About:  "Approves the open approval of a run. The content field identifies what the user reviewed, so that nothing else is approved. A denial, such as for an author of the change, is recorded with its reason.",
			Fields: "state comment content! inputs notAfter notBefore", Body: "ApproveBody", Decision: events.Approve,
			Sent: object{"state": "approve", "comment": "tested by hand", "content": exampleDigest}},
		{ID: "reject-run", Path: "POST /v1/runs/{run}/reject", Summary: "Reject",
			About:  "Rejects the open approval of a run. The content field identifies what the user reviewed.",
			Fields: "state comment content! notAfter", Body: "DecisionBody", Decision: events.Reject,
			Sent: object{"state": "approve", "comment": "the migration is missing", "content": exampleDigest}},
		{ID: "request-changes-of-run", Path: "POST /v1/runs/{run}/request-changes", Summary: "Request changes",
			About:  "Blocks the approval until the same person approves or withdraws. The approval stays open.",
			Fields: "state comment content! notAfter", Body: "DecisionBody", Decision: events.RequestChanges,
			Sent: object{"comment": "the migration is missing", "content": exampleDigest}},
		{ID: "withdraw-decision", Path: "POST /v1/runs/{run}/withdraw", Summary: "Withdraw a decision",
			About:  "Withdraws the caller's decision on an open approval.",
			Fields: "state comment", Body: "WordBody", Decision: events.Withdraw,
			Sent: object{"state": "approve"}},
		{ID: "delegate-decision", Path: "POST /v1/runs/{run}/delegate", Summary: "Delegate a decision",
			About:  "Lets another person decide on this approval with the roles of the caller. The caller cannot decide until the delegation is withdrawn.",
			Fields: "state comment to!", Body: "DelegateBody", Decision: events.Delegate,
			Sent: object{"to": "li", "comment": "back on Monday"}},
		{ID: "escalate-approval", Path: "POST /v1/runs/{run}/escalate", Summary: "Escalate an approval",
			About:  "Immediately notifies the role that the workflow names for overdue approvals. This does not change who may approve.",
			Fields: "state comment", Body: "WordBody", Decision: events.Escalate,
			Sent: object{"comment": "the customer is waiting"}},
		{ID: "name-authors", Path: "POST /v1/runs/{run}/authors", Summary: "Name the authors of the change",
			About:  "Declares who wrote the change if no build can determine it. The caller also counts as an author. Requires the permission run.authors.",
			Fields: "state comment authors!", Body: "AuthorsBody", Decision: events.NameAuthors,
			Sent: object{"authors": []any{"ana", "git:ben@acme.example"}, "comment": "the history was rewritten"}},
	}},
	{Verb: events.VerbBreakGlass, contract: handledBy((*Service).breakGlass), Noted: true, HTTP: []Route{
		{ID: "break-glass", Path: "POST /v1/runs/{run}/break-glass", Summary: "Use an emergency override",
			About: "Lets this run bypass the rules, policies, windows and holds of an environment. It never bypasses the lock or an approval in the workflow.",
			Body:  "GlassBody",
			Sent:  object{"environment": "production", "reason": "the shop is down"}},
	}},
	{Verb: events.VerbReview, contract: handledBy((*Service).reviewOverride), Noted: true, HTTP: []Route{
		{ID: "review-run", Path: "POST /v1/runs/{run}/review", Summary: "Review an emergency override",
			About: "Confirms that the caller has reviewed the access. The caller must be allowed to approve for the environment, and must not have started the run or used the access.",
			Body:  "ReviewBody",
			Sent:  object{"comment": "the fix was correct and has since passed tests"}},
	}},
	{Verb: events.VerbReviews, contract: handledBy((*Service).listPendingReviews), Reads: true, HTTP: []Route{
		{ID: "list-reviews", Path: "GET /v1/reviews", Summary: "List emergency overrides to review",
			About:  "Lists emergency overrides that have not been reviewed, newest runs first.",
			Fields: "limit=50 cursor",
			Answered: object{"reviews": []any{object{"run": exampleID, "title": "shop 9b2f1c", "workflow": "release", "environment": "production",
				"by": "marta", "reason": "the shop is down", "at": "2026-05-04T09:30:00Z", "reviewBy": "2026-05-05T09:30:00Z"}}}},
	}},
	{Verb: events.VerbCancel, contract: handledBy((*Service).cancelRun), HTTP: []Route{
		{ID: "cancel-run", Path: "POST /v1/runs/{run}/cancel", Summary: "Cancel a run",
			About: "Cancels a run. Running work is stopped, then the run continues at onCancel, or unfinished deployments are undone.",
			Body:  "CancelBody",
			Sent:  object{"reason": "wrong commit"}},
	}},
	{Verb: events.VerbPause, contract: handledBy(pauseHandler(record.InPause)), HTTP: []Route{
		{ID: "pause-run", Path: "POST /v1/runs/{run}/pause", Summary: "Pause a run",
			About: "Pauses a run. Running tasks finish, nothing new starts, and people can still decide.",
			Body:  "PauseBody",
			Sent:  object{"reason": "incident in progress"}},
	}},
	{Verb: events.VerbResume, contract: handledBy(pauseHandler(record.InResume)), HTTP: []Route{
		{ID: "resume-run", Path: "POST /v1/runs/{run}/resume", Summary: "Resume a run",
			About: "Continues a paused run.",
			Body:  "PauseBody",
			Sent:  object{"reason": "the incident is over"}},
	}},
	{Verb: events.VerbRetry, contract: handledBy((*Service).retryRun), HTTP: []Route{
		{ID: "retry-run", Path: "POST /v1/runs/{run}/retry", Summary: "Retry a run",
			About:  "Restarts a finished or blocked run at a state, using the definition that it started with.",
			Fields: "from reason secrets", Body: "RetryBody",
			Sent: object{"from": "staging", "reason": "the cluster is back"}},
	}},
	{Verb: events.VerbRecords, contract: handledBy((*Service).listRunRecords), Reads: true, HTTP: []Route{
		{ID: "get-run-records", Path: "GET /v1/runs/{run}/records", Summary: "List the records of a run",
			About:    "Returns the stored records of a run with their hashes, oldest first. A long history is paginated.",
			Fields:   "after",
			Answered: object{"records": []any{object{"seq": 1042, "hash": exampleDigest, "record": object{"version": 14}}}}},
	}},
	{Verb: events.VerbVerify, contract: handledBy((*Service).verifyRun), Reads: true, HTTP: []Route{
		{ID: "verify-run", Path: "GET /v1/runs/{run}/verify", Summary: "Verify a run",
			About:    "Replays the run from its records, checks their hash chain, and reevaluates every rule on its recorded inputs. 200 means that the verification ran; ok has the result.",
			Fields:   "-",
			Answered: object{"run": exampleID, "records": 14, "decisions": 5, "head": exampleDigest, "ok": true}},
	}},
	{Verb: events.VerbOutput, contract: handledBy((*Service).readTaskOutput), Reads: true, Waits: true, HTTP: []Route{
		{ID: "get-run-output", Path: "GET /v1/runs/{run}/output", Summary: "Read the output of tasks",
			About:  "Returns a page of the output of a run's tasks. To get the next page, pass the value of next as after. With wait, the request blocks until there is new output.",
			Fields: "state after limit=200 wait",
			Answered: object{"chunks": []any{object{"state": "build", "task": "t-1", "seq": 1, "at": "2026-05-04T09:30:01Z",
				"stream": "stdout", "text": "building\n"}}, "next": 17}},
	}},
	{Verb: events.VerbArtifact, contract: handledBy((*Service).readArtifact), Reads: true},
	{Verb: events.VerbDrawing, contract: handledBy((*Service).renderDrawing), Reads: true, HTTP: []Route{
		{ID: "draw-run", Path: "GET /v1/runs/{run}/drawing", Summary: "Draw a run",
			About:  "Returns an SVG of the run's workflow that shows the path that the run took, the time spent in each state, and the current state.",
			Fields: "embedded links"},
		{ID: "draw-workflow", Path: "GET /v1/workflows/{workflow}/drawing", Summary: "Draw a workflow",
			About:  "Returns an SVG of an active workflow with its states, transitions and conditions. It has colors for light and dark pages.",
			Fields: "embedded links"},
	}},
	{Verb: events.VerbEvents, contract: handledBy((*Service).readEvents), Reads: true, Waits: true},
	{Verb: events.VerbIncomingList, contract: handledBy((*Service).listIncoming), Reads: true, HTTP: []Route{
		{ID: "list-incoming-events", Path: "GET /v1/incoming-events", Summary: "List incoming events",
			About:  "Lists the incoming events of the last seven days, newest first. To get the next page, pass the value of next as before. Requires run.read for all workflows.",
			Fields: "limit=20 before", Answered: object{"events": []any{exampleIncoming}}},
	}},
	{Verb: events.VerbIncomingShow, contract: handledBy((*Service).showIncoming), Reads: true, HTTP: []Route{
		{ID: "explain-incoming-event", Path: "GET /v1/incoming-events/{event}", Summary: "Explain an incoming event",
			About:    "Returns the fields of an incoming event and why each trigger did or did not match. Requires run.read for all workflows.",
			Answered: exampleIncomingDetails},
	}},
	{Verb: events.VerbPublish, contract: handledBy((*Service).publishEvent)},

	{Verb: events.VerbAuditReport, contract: handledBy((*Service).reportChanges), Reads: true, HTTP: []Route{
		{ID: "report-changes", Path: "GET /v1/audit/report", Summary: "List changes to environments",
			About:    "Lists every change to an environment in a period, ordered by start time. Keep requesting pages while the response has next, even if a page is empty. Each change has the commit, its authors, who started and approved it and with which roles, tests, rules and emergency overrides. Changes by runs that the caller may not read are counted but omitted.",
			Fields:   "environment from to after",
			Answered: object{"changes": []any{exampleChange}, "next": 1042}},
	}},
	{Verb: events.VerbAuditDeployments, contract: handledBy((*Service).searchDeployments), Reads: true},
	{Verb: events.VerbAuditLog, contract: handledBy((*Service).readAuditLog), Reads: true, All: true, HTTP: []Route{
		{ID: "read-audit-log", Path: "GET /v1/audit/log", Summary: "Read the audit log",
			About:    "Returns a page of the audit log, oldest first: holds, unlocks, backups, applied definitions, credential changes and denied requests.",
			Fields:   "environment by kind from to after",
			Answered: object{"entries": []any{object{"seq": 17, "time": "2026-10-04T09:30:00Z", "kind": "api", "by": "ops", "verb": "environment.hold", "status": "applied"}}}},
	}},
	{Verb: events.VerbAuditDefinitions, contract: handledBy((*Service).listDefinitionChanges), Reads: true, All: true, HTTP: []Route{
		{ID: "list-definition-changes", Path: "GET /v1/audit/definitions", Summary: "List changes to definitions",
			About:  "Returns a page of changes to definitions, oldest first, with the time, author, source and effect of each.",
			Fields: "kind name by weaker from to after",
			Answered: object{"changes": []any{object{"time": "2026-10-04T09:30:00Z", "by": "admin", "definitions": []any{object{"kind": "Roles", "name": "people", "change": "changed", "digest": exampleDigest}},
				"meaning": []any{object{"kind": "Roles", "text": "Roles, role release-manager: member owner added", "weaker": true}}}}}},
	}},
	{Verb: events.VerbAuditVerify, contract: handledBy((*Service).verifyAudit), Reads: true, All: true, Long: true},
	{Verb: events.VerbExport, contract: handledBy((*Service).exportRun), All: true, Noted: true},

	{Verb: events.VerbDefinitions, contract: handledBy((*Service).listDefinitions), Reads: true, HTTP: []Route{
		{ID: "list-definitions", Path: "GET /v1/definitions", Summary: "List definitions",
			About:    "Lists the active definitions with their digests.",
			Fields:   "-",
			Answered: object{"catalog": exampleDigest, "definitions": []any{exampleApplied}}},
	}},
	{Verb: events.VerbTexts, contract: handledBy((*Service).readDefinitionSources), Reads: true},
	{Verb: events.VerbShowDefinition, contract: handledBy((*Service).showDefinition), Reads: true, HTTP: []Route{
		{ID: "show-definition", Path: "GET /v1/definitions/{kind}/{name}", Summary: "Get a definition",
			About:    "Returns a current or past version of a definition, when it was active and where it came from.",
			Answered: object{"kind": "Roles", "name": "people", "digest": exampleDigest, "text": "kind: Roles\n…", "since": "2026-10-04T09:30:00Z", "versions": []any{object{"digest": exampleDigest}}}},
	}},
	{Verb: events.VerbApply, contract: handledBy((*Service).applyDefinitions), HTTP: []Route{
		{ID: "apply-definitions", Path: "POST /v1/definitions", Summary: "Apply definitions",
			About:  "Applies definitions or, with dryRun, reports what would change. If any definition is invalid, the status is 422 and applied has the result for each one; the valid ones are still applied.",
			Fields: "files dryRun source prune noWeaker", Body: "ApplyBody", Errors: []int{507},
			Sent:     object{"files": []any{object{"name": "release.yaml", "content": "kind: Workflow\n…"}}, "dryRun": true},
			Answered: object{"definitions": []any{exampleApplied}}},
	}},
	{Verb: events.VerbBacktest, contract: handledBy((*Service).backtestDefinitions), Reads: true, HTTP: []Route{
		{ID: "backtest-definitions", Path: "POST /v1/backtest", Summary: "Test changed rules on recorded runs",
			About:  "Compares changed gates, approval rules, requirements, windows and policies with the active ones on the runs of a period. This changes nothing. While the response has next, repeat the request with it as cursor, even if a page is empty.",
			Fields: "files since=90d until workflow prune cursor", Body: "BacktestBody", Errors: []int{404, 409},
			Sent:     object{"files": []any{object{"name": "policy.yaml", "content": "kind: Policy\n…"}}},
			Answered: object{"differences": []any{}, "tested": 194}},
	}},
	{Verb: events.VerbWorkflows, contract: handledBy((*Service).listWorkflows), Reads: true, HTTP: []Route{
		{ID: "list-workflows", Path: "GET /v1/workflows", Summary: "List workflows",
			About:  "Lists the workflows that the caller may read, with their inputs and whether the caller may start a run.",
			Errors: []int{404},
			Answered: object{"workflows": []any{object{"name": "release", "description": "Deploys a commit to production", "digest": exampleDigest, "start": true,
				"inputs": []any{object{"name": "commit", "type": "string", "pattern": "^[0-9a-f]{40}$"}}}}}},
	}},
	{Verb: events.VerbAccess, contract: handledBy((*Service).queryAccess), Reads: true, HTTP: []Route{
		{ID: "list-access", Path: "GET /v1/access", Summary: "List permissions",
			About:  "Lists who may do what, and which permission in Roles grants it. With action, reports whether a user may do it and which permission decides. Asking about other users requires unrestricted run.read.",
			Fields: "who action thing at", Errors: []int{404},
			Answered: object{"definitions": exampleDigest, "allowed": false, "why": "no permission gives ana environment.hold; allowed for li (people.yaml:11)"}},
	}},
	{Verb: events.VerbMe, contract: handledBy((*Service).getCurrentUser), Reads: true, Anybody: true, HTTP: []Route{
		{ID: "get-me", Path: "GET /v1/me", Summary: "Get the current user",
			About: "Returns the token's user, that user's roles and permissions, and when the credential expires.",
			Answered: object{"name": "ana", "credential": "ana", "kind": "user", "roles": []string{"developer"},
				"grants": []object{{"who": "ana", "kind": "person", "may": []string{"run.start", "run.read"}, "roles": []string{"developer"}, "file": "people.yaml", "line": 12}}}},
	}},
	{Verb: events.VerbChannelPreview, contract: handledBy((*Service).previewChannel), Reads: true},
	{Verb: events.VerbChannelTest, contract: handledBy((*Service).testChannel)},

	{Verb: events.VerbEnvironments, contract: handledBy((*Service).listEnvironments), Reads: true, HTTP: []Route{
		{ID: "list-environments", Path: "GET /v1/environments", Summary: "List environments",
			About:    "Lists the environments: what is deployed in each and by whom, who has the lock and who is waiting for it, when it is open, and what the caller may do there. With limit, pass the value of next as cursor to get the next page.",
			Fields:   "environment limit cursor",
			Answered: object{"environments": []any{object{"name": "production", "artifact": exampleDigest, "run": exampleID}}}},
	}},
	{Verb: events.VerbEnvHistory, contract: handledBy((*Service).listDeployments), Reads: true, HTTP: []Route{
		{ID: "list-deployments", Path: "GET /v1/environments/{environment}/history", Summary: "List deployments",
			About:  "Lists the deployments of an environment, newest first, each with its commit, artifact and run, and who started and approved that run. With all, it also lists those that are in progress, failed, or were undone by their run.",
			Fields: "limit=20 all",
			Answered: object{"environment": "production", "deployments": []any{object{"at": "2026-05-04T09:30:00Z", "artifact": exampleDigest,
				"commit": "1f2e3d4c5b6a79880123456789abcdef01234567", "run": exampleID, "workflow": "release", "state": "production", "startedBy": "marta", "approvedBy": []string{"li"}}}}},
	}},
	{Verb: events.VerbEnvRollbackPlan, contract: handledBy((*Service).planRollback), Reads: true, HTTP: []Route{
		{ID: "plan-rollback", Path: "GET /v1/environments/{environment}/rollback", Summary: "Plan a rollback",
			About:  "Summarizes a rollback without starting it: the two versions, the commits removed, the tasks that ran since, and who has to approve. A rollback that cannot work is an error.",
			Errors: []int{409}, Answered: examplePlan},
	}},
	{Verb: events.VerbEnvRollback, contract: handledBy((*Service).rollBackEnvironment), Noted: true, HTTP: []Route{
		{ID: "roll-back-environment", Path: "POST /v1/environments/{environment}/rollback", Summary: "Roll back an environment",
			About: "Starts a new run that deploys the previous version, or the one named by to, to this environment only. It needs run.retry on the workflow that deployed that version.",
			Body:  "RollbackBody", Sent: object{"reason": "checkout fails", "hold": true},
			Answered: object{"run": exampleRun, "plan": examplePlan}},
	}},
	{Verb: events.VerbEnvRestart, contract: handledBy((*Service).restartEnvironment), Noted: true, HTTP: []Route{
		{ID: "restart-environment", Path: "POST /v1/environments/{environment}/restart", Summary: "Restart an environment",
			About: "Starts a new run that deploys the live version again, with the environment's current target, config and secrets. It needs run.retry on the workflow that deployed it.",
			Body:  "RestartBody", Sent: object{"reason": "new certificates"},
			Answered: object{"run": exampleRun, "plan": examplePlan}},
	}},
	{Verb: events.VerbEnvCompare, contract: handledBy((*Service).compareEnvironments), Reads: true, HTTP: []Route{
		{ID: "compare-environments", Path: "GET /v1/environments/{environment}/compare", Summary: "Compare two environments",
			About:    "Returns, for each live artifact, how many commits the environment is behind or ahead of another one.",
			Answered: object{"environment": "production", "with": "staging", "artifacts": []any{object{"relation": "behind", "commits": 3}}}},
	}},
	{Verb: events.VerbArtifactMarks, contract: handledBy((*Service).listMarks), Reads: true, HTTP: []Route{
		{ID: "list-marks", Path: "GET /v1/marks", Summary: "List bad artifacts",
			About:    "Lists the artifacts that are marked as bad, newest first.",
			Answered: object{"marks": []any{object{"artifact": exampleDigest, "by": "marta", "reason": "corrupts orders", "at": "2026-05-04T09:30:00Z"}}}},
	}},
	{Verb: events.VerbIdentifyAuthor, contract: handledBy((*Service).identifyAuthor), Noted: true, HTTP: []Route{
		{ID: "identify-author", Path: "POST /v1/authors", Summary: "Identify an author for all runs",
			About: "States who a commit address or an account is that Roles does not list. The caller counts as an author of its changes until another user states the same.",
			Body:  "IdentifyAuthorBody", Sent: object{"author": "git:ana@laptop.example", "as": "user", "user": "ana"}},
	}},
	{Verb: events.VerbArtifactMark, contract: handledBy((*Service).markArtifact), Noted: true, HTTP: []Route{
		{ID: "mark-artifact", Path: "POST /v1/marks", Summary: "Mark an artifact as bad",
			About: "Keeps an artifact out of the environments that the caller may hold. A mark never blocks an undo or a restart.",
			Body:  "MarkBody", Sent: object{"artifact": exampleDigest, "reason": "corrupts orders"}},
	}},
	{Verb: events.VerbArtifactUnmark, contract: handledBy((*Service).unmarkArtifact), Noted: true, HTTP: []Route{
		{ID: "clear-marks", Path: "POST /v1/marks/clear", Summary: "Clear the marks of an artifact",
			About: "Clears the marks of an artifact if the caller may hold all of their environments.",
			Body:  "UnmarkBody", Sent: object{"artifact": exampleDigest, "reason": "the database was at fault"}},
	}},
	{Verb: events.VerbEnvOutput, contract: handledBy((*Service).readApplicationOutput), Reads: true, HTTP: []Route{
		{ID: "get-deployed-output", Path: "GET /v1/environments/{environment}/output", Summary: "Read the output of the application",
			About:    "Returns the latest output of the application in an environment, or the output after a cursor. It comes from the worker on the application's host.",
			Answered: object{"chunks": []any{object{"instance": "g1-1", "text": "listening on port 20417\n"}}, "next": "{}"}},
	}},
	{Verb: events.VerbEnvInstances, contract: handledBy((*Service).listScrapeTargets), Reads: true, HTTP: []Route{
		{ID: "list-instances", Path: "GET /v1/instances", Summary: "List instances for Prometheus",
			About:  "Lists the running instances of the local and docker targets in the format of Prometheus HTTP service discovery. Instances of runs that the caller may not read are omitted.",
			Errors: []int{404},
			Answered: []any{object{"targets": []string{"127.0.0.1:20417"}, "labels": object{"environment": "production", "host": "web-1", "digest": exampleDigest,
				"commit": "1f2e3d4c5b6a79880123456789abcdef01234567", "run": exampleID}}}},
	}},
	{Verb: events.VerbEnvStop, contract: handledBy((*Service).stopEnvironment), HTTP: []Route{
		{ID: "stop-environment", Path: "POST /v1/environments/{environment}/stop", Summary: "Stop what is deployed",
			About:    "Starts a run that stops what is deployed in an environment, subject to the environment's rules, windows and lock.",
			Body:     "StopBody",
			Sent:     object{"reason": "not needed over the holidays"},
			Answered: exampleRun},
	}},
	{Verb: events.VerbEnvHold, contract: handledBy(holdHandler(record.InEnvHold)), Noted: true, HTTP: []Route{
		{ID: "hold-environment", Path: "POST /v1/environments/{environment}/hold", Summary: "Hold an environment",
			About:  "Blocks all deployments to an environment until a given time or until the hold is removed. Deployments in progress continue.",
			Fields: "reason until", Body: "HoldBody",
			Sent: object{"reason": "an incident", "until": "2026-11-23T18:00:00Z"}},
	}},
	{Verb: events.VerbEnvUnhold, contract: handledBy(holdHandler(record.InEnvUnhold)), Noted: true, HTTP: []Route{
		{ID: "unhold-environment", Path: "POST /v1/environments/{environment}/unhold", Summary: "Remove holds from an environment",
			About:  "Removes one hold or all holds from an environment.",
			Fields: "hold", Body: "UnholdBody",
			Sent: object{"hold": "hold-1"}},
	}},
	{Verb: events.VerbEnvHoldGroup, contract: handledBy((*Service).holdGroup)},
	{Verb: events.VerbEnvUnholdGroup, contract: handledBy((*Service).unholdGroup)},
	{Verb: events.VerbEnvFree, contract: handledBy((*Service).freeEnvironment), Noted: true, HTTP: []Route{
		{ID: "free-environment", Path: "POST /v1/environments/{environment}/free", Summary: "Unlock an environment",
			About: "Releases the lock that a finished run kept because it left the environment in an unknown state. Check what is running there first: this repairs nothing.",
			Body:  "FreeBody",
			Sent:  object{"reason": "checked manually, the old release is running"}},
	}},

	{Verb: events.VerbFlags, contract: handledBy((*Service).listFlags), Reads: true, HTTP: []Route{
		{ID: "list-flags", Path: "GET /v1/flags", Summary: "List feature flags",
			About:  "Lists the feature flags with their rollout in each environment, when and by which run it was set, and who switched the flag off. In a large installation, filter the list or set limit, and pass the value of next as cursor to get the next page.",
			Fields: "flag environment used limit cursor",
			Answered: object{"flags": []any{object{"name": "new-checkout", "description": "Single-page checkout", "released": "on", "default": "off",
				"environments": []any{object{"environment": "production", "share": 25, "since": "2026-11-23T15:15:37Z", "run": "01976b3e9d1c"}}}}}},
	}},
	{Verb: events.VerbFlagOff, contract: handledBy(switchFlagHandler(record.InFlagOff)), Noted: true, HTTP: []Route{
		{ID: "switch-flag-off", Path: "POST /v1/flags/{flag}/off", Summary: "Turn off a feature flag",
			About: "Immediately gives all users in an environment the flag's default, until the flag is switched on again.",
			Body:  "SwitchFlagBody",
			Sent:  object{"environment": "production", "reason": "payments fail"}},
	}},
	{Verb: events.VerbFlagOn, contract: handledBy(switchFlagHandler(record.InFlagOn)), Noted: true, HTTP: []Route{
		{ID: "switch-flag-on", Path: "POST /v1/flags/{flag}/on", Summary: "Turn on a feature flag",
			About: "Restores the rollout that was in effect when the flag was switched off.",
			Body:  "SwitchFlagBody",
			Sent:  object{"environment": "production"}},
	}},
	{Verb: events.VerbFlagEval, contract: handledBy((*Service).evalFlag), Reads: true, HTTP: []Route{
		{ID: "explain-flag", Path: "POST /v1/flags/{flag}/eval", Summary: "Explain a feature flag",
			About:    "Returns the variant of a flag that a user gets, and why. Applications should use OFREP instead.",
			Body:     "EvalFlagBody",
			Sent:     object{"environment": "production", "context": object{"targetingKey": "user-42"}},
			Answered: object{"flag": "new-checkout", "variant": "on", "value": true, "reason": "SPLIT", "why": "the flag is released to 25% of users (buckets below 2500), and this user is in bucket 1204"}},
	}},

	{Verb: events.VerbMeasures, contract: handledBy((*Service).getMeasures), Reads: true, HTTP: []Route{
		{ID: "get-measures", Path: "GET /v1/measures", Summary: "Get DORA metrics",
			About:  "Returns deployment frequency, lead time, failures, recovery time and rework for a period, by environment and service, with a breakdown of lead time. Runs that the caller may not read are omitted.",
			Fields: "environment service since=90d until by zone=UTC", Errors: []int{404},
			Answered: object{"from": "2026-09-21T00:00:00Z", "to": "2026-12-20T12:00:00Z", "zone": "UTC", "total": exampleMeasure, "services": []any{exampleMeasure},
				"environments": []any{exampleMeasure}, "time": []any{}, "waits": []any{}, "before": object{"of": 40, "median": 1800, "slow": 7200}}},
	}},
	{Verb: events.VerbServer, contract: handledBy((*Service).getServerInfo), Reads: true, HTTP: []Route{
		{ID: "get-server", Path: "GET /v1/server", Summary: "Get the server and its workers",
			About:    "Returns information about the server and its live workers.",
			Answered: object{"version": "v0.1.0", "instance": "host-4711", "startedAt": "2026-05-04T09:00:00Z", "runs": 12, "waiting": 1}},
	}},
	{Verb: events.VerbConnectionList, contract: handledBy((*Service).listConnections), Reads: true, Admins: "manage connections", HTTP: []Route{
		{ID: "list-connections", Path: "GET /v1/connections", Summary: "List connections",
			About:    "Lists the connected Git providers, chats and other services, with any problems. Administrators only.",
			Answered: object{"connections": []any{exampleConnection}}},
	}},
	{Verb: events.VerbConnectionSet, contract: handledBy((*Service).setConnection), Admins: "manage connections", HTTP: []Route{
		{ID: "set-connection", Path: "PUT /v1/connections/{name}", Summary: "Connect a service",
			About:    "Creates or updates a connection. Given a token and a repository, the server also creates the webhook there; repeating the request repairs it. Administrators only.",
			Body:     "ConnectionBody",
			Sent:     object{"kind": "github", "repository": "acme/checkout", "secrets": object{"token": "env:GITHUB_TOKEN"}},
			Answered: object{"connection": exampleConnection, "webhook": object{"repository": "acme/checkout", "made": true, "reached": true}}},
	}},
	{Verb: events.VerbConnectionRemove, contract: handledBy((*Service).removeConnection), Admins: "manage connections", HTTP: []Route{
		{ID: "remove-connection", Path: "DELETE /v1/connections/{name}", Summary: "Remove a connection",
			About:    "Removes a connection, its secrets and the webhooks that the server created. Administrators only.",
			Answered: object{}},
	}},
	{Verb: events.VerbAuthList, contract: handledBy((*Service).listCredentials), Reads: true, Admins: "manage credentials"},
	{Verb: events.VerbAuthAdd, contract: handledBy((*Service).addCredential), Admins: "manage credentials", Noted: true},
	{Verb: events.VerbAuthRenew, contract: handledBy((*Service).renewCredential), Admins: "manage credentials", Noted: true},
	{Verb: events.VerbAuthRevoke, contract: handledBy((*Service).revokeCredential), Admins: "manage credentials", Noted: true},
	{Verb: events.VerbSignInLink, contract: handledBy((*Service).createSignInLink), Noted: true},
	{Verb: events.VerbSessions, contract: handledBy((*Service).listSessions), Reads: true, Anybody: true},
	{Verb: events.VerbEndSession, contract: handledBy((*Service).endSession)},
	{Verb: events.VerbBackup, contract: handledBy((*Service).authorizeBackup), Admins: "back up the installation", Noted: true},
	{Verb: events.VerbOwner, contract: handledBy((*Service).setOwner), Admins: "set the owner of an installation"},
	{Verb: events.VerbNewEpoch, contract: handledBy((*Service).newEpoch), Admins: "resume a partition", Long: true},
	{Verb: events.VerbClockAccept, contract: handledBy((*Service).acceptClock), Admins: "accept the clocks", Noted: true},

	{Verb: events.VerbAttemptStart, contract: handledBy((*Service).startAttempt), Workers: true, Queued: true},
	{Verb: events.VerbAttemptFinish, contract: handledBy((*Service).finishAttempt), Workers: true, Queued: true},
	{Verb: events.VerbAttemptHeartbeat, contract: handledBy((*Service).heartbeatAttempt), Workers: true, Reads: true},
	{Verb: events.VerbWorkerHello, contract: handledBy((*Service).handleWorkerHello), Workers: true, Reads: true},
}

var operationsByVerb = map[string]*Operation{}

func init() {
	for i, o := range Operations {
		operationsByVerb[o.Verb] = &Operations[i]
	}
}

// lookupOperation returns the operation for a verb, or a zero Operation if the verb
// is unknown.
func lookupOperation(verb string) *Operation {
	if o := operationsByVerb[verb]; o != nil {
		return o
	}
	return &Operation{}
}

// operationForSubject returns the operation that a bus subject addresses.
func operationForSubject(subject string) *Operation {
	worker, verb := strings.HasPrefix(subject, events.WorkerPrefix), subject
	before := 4 // penstock.api.u.<name>
	if worker {
		before = 6 // penstock.api.w.<tenant>.<pool>.<name>
	}
	for range before {
		_, verb, _ = strings.Cut(verb, ".")
	}
	if o := lookupOperation(verb); o.Workers == worker {
		return o
	}
	return &Operation{}
}

// authorizeOperation returns an error if an operation is not available to a
// principal. Kinds of principals are separate: a worker with the same name as a user
// can neither decide nor read as that user.
func (s *Service) authorizeOperation(who Principal, o *Operation) error {
	switch {
	case o.Workers != (who.Kind == bus.KindWorker) || who.Kind == bus.KindPublisher || who.Kind == bus.KindClient:
		return requestErrorf(events.CodeDenied, "%s has a credential of kind %s, which cannot use %s", who.Name, who.Kind, o.Verb)
	case o.Reads && !o.Anybody && who.Kind == bus.KindUser && !s.readAccess(who).Anything(): // a user without any permissions can read only /metrics
		return requestErrorf(events.CodeDenied, "%s has no permissions yet and can read only /metrics; ask an administrator to add an entry under permissions in Roles", who.Name)
	case o.Admins != "" && who.Kind != bus.KindAdmin:
		return requestErrorf(events.CodeDenied, "only an administrator may %s, and %s is a %s", o.Admins, who.Name, who.Kind)
	case o.All:
		return s.requirePermission(who, workflows.ActRunRead, workflows.Resource{})
	}
	return nil
}
