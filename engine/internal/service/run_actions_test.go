package service_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
)

const actionDefinitionsYAML = `apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {target: {kubernetes: {}}, breakGlass: {roles: [operators]}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs:
    size: {type: int, default: 1}
    token: {type: string, secret: true, pattern: '^(t|$)', default: ''}
  initial: ask
  states:
    ask: {approval: {quorum: [{role: managers, count: 2}], environments: [production], expires: 1h}, next: ship, onFail: stopped}
    ship: {deploy: {environment: production, strategy: recreate, artifact: 'sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: roles}
spec:
  roles: {managers: {users: [marta, li]}, operators: {users: [olga]}, viewers: {users: [vic]}}
  permissions:
    - {roles: [managers], allow: [run.approve, run.read]}
    - {roles: [operators], allow: [run.read, run.cancel, run.pause, run.retry]}
    - {roles: [viewers], allow: [run.read]}
`

func newActionsEngine(t *testing.T) *testEngine {
	s := startTestEngine(t, t.TempDir())
	var applied events.Applied
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: actionDefinitionsYAML}}}, &applied)
	if slices.ContainsFunc(applied.Definitions, func(d events.Definition) bool { return d.Change != "created" }) {
		t.Fatalf("%+v", applied)
	}
	return s
}

func TestRunActions_MatchAcceptedRequests(t *testing.T) {
	t.Parallel()
	s := newActionsEngine(t)
	s.asAdmin(events.VerbEnvHold, events.HoldEnvironment{ID: "hold", Environment: "production", Reason: "incident"}, nil)
	users := map[string]*nats.Conn{}
	for _, name := range []string{"marta", "li", "olga", "vic"} {
		users[name] = s.connect(s.addPrincipal("user", name, ""))
	}
	count := 0
	newID := func() string { count++; return fmt.Sprint(count) }
	get := func(user, verb, run string, result any) {
		t.Helper()
		a := s.request(users[user], events.UserSubject(user, verb), events.GetRun{Run: run})
		if err := events.DecodeJSON(a.Result, result); err != nil {
			t.Fatalf("%s: %+v: %v", verb, a, err)
		}
	}
	perform := func(user, action string, r events.RunView) events.Answer {
		decide := func(decision string) events.Decide {
			d := events.Decide{ID: newID(), Run: r.ID, Decision: decision, To: "vic", Authors: []string{"vic"}}
			if len(r.Waiting) > 0 {
				d.Content = r.Waiting[0].Content
			}
			return d
		}
		request := map[string]struct {
			verb string
			body any
		}{
			events.ActionApprove:        {events.VerbDecide, decide(events.Approve)},
			events.ActionReject:         {events.VerbDecide, decide(events.Reject)},
			events.ActionRequestChanges: {events.VerbDecide, decide(events.RequestChanges)},
			events.ActionDelegate:       {events.VerbDecide, decide(events.Delegate)},
			events.ActionWithdraw:       {events.VerbDecide, decide(events.Withdraw)},
			events.ActionEscalate:       {events.VerbDecide, decide(events.Escalate)},
			events.ActionNameAuthors:    {events.VerbDecide, decide(events.NameAuthors)},
			events.ActionCancel:         {events.VerbCancel, events.CancelRun{ID: newID(), Run: r.ID}},
			events.ActionPause:          {events.VerbPause, events.PauseRun{ID: newID(), Run: r.ID}},
			events.ActionResume:         {events.VerbResume, events.PauseRun{ID: newID(), Run: r.ID}},
			events.ActionRetry:          {events.VerbRetry, events.RetryRun{ID: newID(), Run: r.ID, Ask: true}},
			events.ActionBreakGlass:     {events.VerbBreakGlass, events.BreakGlass{ID: newID(), Run: r.ID, Environment: "production", Reason: "outage"}},
			events.ActionReview:         {events.VerbReview, events.ReviewRun{ID: newID(), Run: r.ID, Comment: "justified"}},
		}[action]
		return s.request(users[user], events.UserSubject(user, request.verb), request.body)
	}
	// prepare starts a run and performs steps of the form "USER ACTION".
	prepare := func(steps []string) (r events.RunView) {
		s.asAdmin(events.VerbStart, events.StartRun{ID: newID(), Workflow: "release"}, &r)
		for _, step := range steps {
			user, action, _ := strings.Cut(step, " ")
			if a := perform(user, action, r); a.Status != events.StatusApplied {
				t.Fatalf("%s: %+v", step, a)
			}
		}
		return r
	}
	all := strings.Fields("approve reject requestChanges delegate withdraw escalate nameAuthors retry breakGlass pause resume cancel review")
	const decisions = "approve reject requestChanges delegate"
	for _, c := range []struct {
		name         string
		steps        []string
		marta, olga  string
		deniedForVic string
	}{
		{"waiting for approval", nil, decisions, "breakGlass pause cancel", "breakGlass cancel pause"},
		{"partly approved", []string{"marta approve"}, "reject requestChanges delegate withdraw", "breakGlass pause cancel", "breakGlass cancel pause"},
		{"paused", []string{"olga pause"}, decisions, "breakGlass resume cancel", "breakGlass cancel resume"},
		{"canceled", []string{"olga cancel"}, "", "retry", "retry"},
		{"canceled after an override", []string{"olga breakGlass", "olga cancel"}, "review", "retry", "retry"},
	} {
		for user, want := range map[string]string{"marta": c.marta, "olga": c.olga, "vic": ""} {
			r := prepare(c.steps)
			var view events.RunView
			var why events.WhyView
			get(user, events.VerbGet, r.ID, &view)
			get(user, events.VerbWhy, r.ID, &why)
			if got := strings.Join(view.Actions, " "); got != want || !slices.Equal(why.Run.Actions, view.Actions) {
				t.Errorf("%s, %s: run.get lists %q and run.why %q, want %q", c.name, user, got, why.Run.Actions, want)
			}
			if denied := strings.Join(slices.Sorted(maps.Keys(view.Denied)), " "); user == "vic" && denied != c.deniedForVic {
				t.Errorf("%s: denied for vic: %v, want %s", c.name, view.Denied, c.deniedForVic)
			}
			for _, action := range all {
				target := r // a rejected request leaves the run as it is
				if view.Allows(action) {
					target = prepare(c.steps)
				}
				if a := perform(user, action, target); (a.Status == events.StatusApplied) != view.Allows(action) {
					t.Errorf("%s, %s: %s is listed: %t, but the response is %+v", c.name, user, action, view.Allows(action), a)
				}
			}
		}
	}
}

func TestRunActions_AvailableAfterWorkflowDeleted(t *testing.T) {
	t.Parallel()
	s := newActionsEngine(t)
	var r events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "1", Workflow: "release"}, &r)
	renamed := strings.Replace(actionDefinitionsYAML, "name: release", "name: other", 1)
	s.asAdmin(events.VerbApply, events.Apply{ID: "2", Prune: true, Files: []events.SourceFile{{Name: "d.yaml", Content: renamed}}}, nil)
	if a := s.request(s.admin, events.AdminSubject("admin", events.VerbStart), events.StartRun{ID: "2", Workflow: "release"}); a.Missing() != events.MissingWorkflow {
		t.Fatalf("the workflow was not deleted: %+v", a)
	}
	if s.asAdmin(events.VerbGet, events.GetRun{Run: r.ID}, &r); !r.Allows(events.ActionPause) || !r.Allows(events.ActionCancel) {
		t.Errorf("got actions %q, want pause and cancel", r.Actions)
	}
}

func TestStart_ReturnsInputErrors(t *testing.T) {
	t.Parallel()
	s := newActionsEngine(t)
	for i, c := range []struct {
		input string
		value any
		code  string
	}{
		{"size", "large", events.InputInvalid},
		{"color", "red", events.InputUnknown},
		{"token", "hunter2", events.InputPattern},
		{"token", "tiny", events.InputInvalid},
		{"token", 7, events.InputInvalid},
	} {
		a := s.request(s.admin, events.AdminSubject("admin", events.VerbStart), events.StartRun{ID: fmt.Sprint(i), Workflow: "release", Inputs: map[string]any{c.input: c.value}})
		got := a.InputErrors()
		if got == nil || len(got.Errors) != 1 || got.Errors[0].Input != c.input || got.Errors[0].Code != c.code || a.Reason != got.Error() {
			t.Errorf("%s=%v: got %+v (%s), want code %s", c.input, c.value, got, a.Reason, c.code)
		}
		if secret, ok := c.value.(string); ok && c.input == "token" && strings.Contains(a.Reason+string(a.Result), secret) {
			t.Errorf("the response contains the secret: %+v", a)
		}
	}
}

func TestNotFound_NamesKind(t *testing.T) {
	t.Parallel()
	s := newActionsEngine(t)
	for _, c := range []struct {
		verb    string
		request any
		want    string
	}{
		{events.VerbGet, events.GetRun{Run: "nothing"}, events.MissingRun},
		{events.VerbStart, events.StartRun{ID: "1", Workflow: "nothing"}, events.MissingWorkflow},
		{events.VerbEnvHold, events.HoldEnvironment{ID: "1", Environment: "nothing"}, events.MissingEnvironment},
	} {
		if a := s.request(s.admin, events.AdminSubject("admin", c.verb), c.request); a.Missing() != c.want {
			t.Errorf("%s: %+v, want a missing %s", c.verb, a, c.want)
		}
	}
}

func TestEnvironments_IncludeClosure(t *testing.T) {
	t.Parallel()
	s := newActionsEngine(t)
	s.asAdmin(events.VerbEnvHold, events.HoldEnvironment{ID: "1", Environment: "production", Reason: "incident"}, nil)
	var list events.Environments
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if s.asAdmin(events.VerbEnvironments, nil, &list); !list.Environments[0].Open {
			break
		}
	}
	want := events.Closure{Kind: events.ClosedByHold, By: "admin", Reason: "incident"}
	if got := list.Environments[0].Closure; got == nil || *got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
