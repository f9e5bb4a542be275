package service_test

import (
	order "cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

const auditedReleaseYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {version: {type: string}}
  title: release ${{ inputs.version }}
  initial: verify
  states:
    verify:
      parallel: {test: {task: test, with: {repository: 'https://git.acme.example/shop.git', commit: c1}}}
      gate: [{name: tests, require: test.failed == 0}]
      next: approve
      onFail: stopped
    approve:
      approval: {quorum: [{role: managers, count: 1}], environments: [place], expires: 1h}
      next: migrate
      onFail: stopped
    migrate: {task: command, environment: place, with: {run: [migrate]}, next: ship, onFail: stopped, onInconclusive: stopped}
    ship: {deploy: {environment: place, strategy: recreate, artifact: '${{ inputs.version }}'}, next: tidy, onFail: stopped, onInconclusive: stopped}
    tidy: {task: command, with: {run: [tidy]}, next: done, onFail: stopped, onInconclusive: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: train}
spec:
  initial: approve
  states:
    approve: {approval: {quorum: [{role: managers, count: 1}], expires: 1h}, next: car, onFail: stopped}
    car: {workflow: {name: bring, inputs: {version: v9}}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Policy
metadata: {name: titled}
spec: {require: [{name: a title, expression: run.title != ""}]}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: place}
spec:
  target: {local: {}}
  breakGlass: {roles: [managers], reviewWithin: 24h}
  require: [{name: four eyes, expression: 'run.workflow == "bring" || approvals.exists(a, a.user != run.requestedBy)'}]
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: roles}
spec:
  roles: {managers: {users: [marta, jo]}, readers: {users: [rea]}}
  permissions:
    - {roles: [managers], allow: [run.approve, run.read]}
    - {roles: [readers], allow: [run.read], workflows: [train]}
`

// auditFixture is a test engine with an audited release workflow, whose tasks the
// test performs.
type auditFixture struct {
	*fakeDeployWorker
	asMarta func(verb string, req any) events.Answer
}

func newAuditFixture(t *testing.T) *auditFixture {
	s := newTestEngine(t)
	a := &auditFixture{fakeDeployWorker: s.newDeployWorker()}
	var applied events.Applied
	s.asAdmin(events.VerbApply, events.Apply{ID: "audited", Files: []events.SourceFile{{Name: "d.yaml", Content: auditedReleaseYAML}}}, &applied)
	if slices.ContainsFunc(applied.Definitions, func(d events.Definition) bool { return d.Change == "refused" }) {
		t.Fatal(applied.Text)
	}
	a.asMarta = a.newUser("marta")
	return a
}

// newUser adds a user and returns a function that sends requests as that user.
func (a *auditFixture) newUser(name string) func(verb string, req any) events.Answer {
	nc := a.connect(a.addPrincipal(bus.KindUser, name, ""))
	return func(verb string, req any) events.Answer {
		return a.fakeDeployWorker.testEngine.request(nc, events.UserSubject(name, verb), req)
	}
}

// completeTask acts as a worker and finishes the run's queued task with the given
// outputs.
func (a *auditFixture) completeTask(run string, outputs map[string]any) {
	a.Helper()
	a.awaitWaitReason(run, "worker")
	var r events.RunView
	a.asAdmin(events.VerbGet, events.GetRun{Run: run}, &r)
	task := r.Tasks[len(r.Tasks)-1].ID
	a.asWorker(events.VerbAttemptStart, events.StartRequest{Task: task, Run: run, Worker: "w"})
	if got := a.asWorker(events.VerbAttemptFinish, events.FinishRequest{Task: task, Run: run, Worker: "w", Result: events.Result{Outcome: events.Succeeded, Outputs: outputs}}); got.Status != events.StatusApplied {
		a.Fatalf("%+v", got)
	}
}

func (a *auditFixture) startRun(id, workflow string, inputs map[string]any) string {
	a.Helper()
	var r events.RunView
	a.asAdmin(events.VerbStart, events.StartRun{ID: id, Workflow: workflow, Inputs: inputs}, &r)
	return r.ID
}

func deployOutputs(version string) map[string]any {
	return map[string]any{"artifact": version, "previous": "", "url": "http://place", "instances": 1, "durationMs": 1}
}

// releaseVersion runs the release workflow for a version to its end.
func (a *auditFixture) releaseVersion(version string) string {
	a.Helper()
	run := a.startRun(version, "release", map[string]any{"version": version})
	a.completeTask(run, map[string]any{"passed": 7, "failed": 0, "skipped": 1, "coverage": 0.5, "failures": []string{}, "durationMs": 1})
	a.approve(run, a.asMarta)
	a.completeTask(run, map[string]any{"exitCode": 0})
	a.completeTask(run, deployOutputs(version))
	a.completeTask(run, map[string]any{"exitCode": 0})
	return run
}

// readFullReport returns the changes from all pages of a report.
func (a *auditFixture) readFullReport(q events.ReadReport) (all []events.Change) {
	a.Helper()
	for {
		var page events.Report
		a.asAdmin(events.VerbAuditReport, q, &page)
		all = append(all, page.Changes...)
		if q.After = page.Next; q.After == 0 {
			return all
		}
	}
}

func TestAuditReport_DescribesEveryChange(t *testing.T) {
	t.Parallel()
	a := newAuditFixture(t)
	before := time.Now().UTC()
	v1 := a.releaseVersion("v1")
	a.asAdmin(events.VerbEnvHold, events.HoldEnvironment{ID: "h", Environment: "place", Reason: "stocktaking"}, nil)
	a.asAdmin(events.VerbEnvUnhold, events.HoldEnvironment{ID: "u", Environment: "place", Reason: "done"}, nil)
	train := a.startRun("t", "train", nil)
	a.approve(train, a.asMarta)
	a.completeTask(a.awaitWaitReason(train, "child").Run, deployOutputs("v9"))
	a.awaitHistory("v9")
	a.asAdmin(events.VerbRetry, events.RetryRun{ID: "back", Run: v1, From: "ship", Reason: "v9 is slow", Ask: true}, nil)
	if got := a.asMarta(events.VerbDecide, events.Decide{ID: "again", Run: v1, Decision: events.Approve, Content: a.awaitWaitReason(v1, "approval").Content}); got.Status != events.StatusApplied {
		t.Fatalf("%+v", got)
	}
	a.completeTask(v1, map[string]any{"exitCode": 0})
	a.completeTask(v1, deployOutputs("v1"))
	if ran, h := a.awaitHistory("v1"); len(ran) != 3 || !slices.Equal(h.Deployments[2].ApprovedBy, []string{"marta"}) {
		t.Errorf("after the rollback the history is %+v", h.Deployments)
	}

	changes := a.readFullReport(events.ReadReport{Environment: "place", From: before.Add(-time.Second)})
	var got []string
	for _, c := range changes {
		got = append(got, strings.Join([]string{c.Kind, c.Artifact, c.Result, c.By, c.Reason}, "|"))
	}
	want := []string{"deploy|v1|succeeded||", "hold|||admin|stocktaking", "unhold|||admin|done", "deploy|v9|succeeded||", "deploy|v1|succeeded||"}
	if !slices.Equal(got, want) {
		t.Fatalf("the changes are %q, want %q", got, want)
	}

	first := changes[0]
	if first.Run != v1 || first.ID != v1+"/1" || first.Workflow != "release" || first.Title != "release v1" || first.StartedBy != "admin" || first.Via != "bus" || first.EndedAt == nil ||
		first.At.Before(before.Add(-time.Second)) || first.StartedAt.After(first.At) || first.Rollback || first.Again != nil {
		t.Errorf("%+v", first)
	}
	if len(first.Approvals) != 1 || first.Approvals[0].By != "marta" || !slices.Equal(first.Approvals[0].Roles, []string{"managers"}) || first.Approvals[0].At.IsZero() {
		t.Errorf("approved: %+v", first.Approvals)
	}
	if diff := cmp.Diff(&events.Tests{Passed: 7, Skipped: 1}, first.Tests); diff != "" {
		t.Errorf("tests (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]events.Work{{State: "migrate", Kind: "command", Pool: "default", Worker: "w1/w", Outcome: "succeeded"}, {State: "ship", Kind: "deploy", Pool: "default", Worker: "w1/w", Outcome: "succeeded"}}, first.Work); diff != "" {
		t.Errorf("work (-want +got):\n%s", diff)
	}
	var defs events.Definitions
	a.asAdmin(events.VerbDefinitions, nil, &defs)
	digests := map[string]string{}
	for _, d := range defs.Definitions {
		digests[d.Kind+"/"+d.Name] = d.Digest
	}
	slices.SortFunc(first.Rules, func(a, b events.RuleView) int { return strings.Compare(a.Of, b.Of) })
	if diff := cmp.Diff([]events.RuleView{{Of: "Environment/place", Name: "four eyes", Definition: digests["Environment/place"], Held: true},
		{Of: "Policy/titled", Name: "a title", Definition: digests["Policy/titled"], Held: true},
		{Of: "Workflow/release", Name: "verify: tests", Definition: digests["Workflow/release"], Held: true}}, first.Rules); diff != "" {
		t.Errorf("rules (-want +got):\n%s", diff)
	}

	if child := changes[3]; child.Parent != train || child.Via != "run" || len(child.Approvals) != 1 || child.Approvals[0].By != "marta" {
		t.Errorf("what was approved in the run that has started another one is not there: %+v", child)
	}
	if back := changes[4]; !back.Rollback || back.Run != v1 || back.ID != v1+"/3" || back.Previous != "v9" || back.Again == nil || back.Again.By != "admin" || back.Again.Reason != "v9 is slow" ||
		len(back.Approvals) != 1 || !back.Approvals[0].At.After(back.Again.At) {
		t.Errorf("the way back: %+v", back)
	}

	outside := a.readFullReport(events.ReadReport{})
	if i := slices.IndexFunc(outside, func(c events.Change) bool { return c.ID == v1+"/2" }); i < 0 || outside[i].Environment != "" || outside[i].Kind != events.ChangeTask || outside[i].Work[0].State != "tidy" {
		t.Errorf("the task that names no environment is not there: %+v", outside)
	}
	// The report of one environment reads other records than the full report.
	inside := slices.DeleteFunc(slices.Clone(outside), func(c events.Change) bool { return c.Environment != "place" })
	for i, c := range inside {
		later := slices.DeleteFunc(slices.Clone(inside), func(o events.Change) bool { return o.At.Before(c.At) })
		if diff := cmp.Diff(later, a.readFullReport(events.ReadReport{Environment: "place", From: c.At, Wait: 1})); diff != "" {
			t.Errorf("from change %d on (-full +environment):\n%s", i, diff)
		}
	}
	if got := a.readFullReport(events.ReadReport{Environment: "place", To: before}); len(got) != 0 {
		t.Errorf("before the period there were %+v", got)
	}
	rea := a.newUser("rea")
	var page events.Report
	if got := rea(events.VerbAuditReport, events.ReadReport{Environment: "place"}); events.DecodeJSON(got.Result, &page) != nil || page.Hidden == 0 ||
		slices.ContainsFunc(page.Changes, func(c events.Change) bool { return c.Workflow == "release" }) {
		t.Errorf("who may read runs of train only gets %+v", page)
	}
}

func TestAuditReport_PaginationGivesSameResult(t *testing.T) {
	t.Parallel()
	a := newAuditFixture(t)
	var runs []string
	for _, version := range []string{"v1", "v2", "v3"} { // all runs are in progress at the same time
		run := a.startRun(version, "release", map[string]any{"version": version})
		a.completeTask(run, map[string]any{"passed": 7, "failed": 0, "skipped": 1, "coverage": 0.5, "failures": []string{}, "durationMs": 1})
		a.approve(run, a.asMarta)
		if runs = append(runs, run); len(runs) == 1 { // wait for each run, so that the runs get the environment's lock in start order
			a.awaitWaitReason(run, "worker")
		} else {
			a.awaitWaitReason(run, "lock")
		}
	}
	for i, run := range runs {
		a.completeTask(run, map[string]any{"exitCode": 0})
		a.completeTask(run, deployOutputs([]string{"v1", "v2", "v3"}[i]))
	}
	a.completeTask(runs[1], map[string]any{"exitCode": 0}) // finish only the second run; the other two stay in the state "tidy"
	whole := a.readFullReport(events.ReadReport{Wait: 5000})
	if len(whole) < 4 {
		t.Fatalf("%+v", whole)
	}
	for _, asked := range []int{1, 2} { // also request each page twice, to check that a repeated request works without cached runs
		var all []events.Change
		parts := 0
		for deadline := time.Now().Add(10 * time.Second); parts < 2 && time.Now().Before(deadline); { // retry until the 1 ms limit per request splits the report into several pages
			all, parts = nil, 0
			for q := (events.ReadReport{Wait: 1}); parts == 0 || q.After > 0; parts++ {
				var part events.Report
				for range asked {
					part = events.Report{}
					a.asAdmin(events.VerbAuditReport, q, &part)
				}
				all, q.After = append(all, part.Changes...), part.Next
			}
		}
		slices.SortFunc(all, func(a, b events.Change) int { return order.Or(a.At.Compare(b.At), strings.Compare(a.ID, b.ID)) })
		if diff := cmp.Diff(whole, all); diff != "" || parts < 2 {
			t.Errorf("in %d parts, each asked for %d times (-whole +parts):\n%s", parts, asked, diff)
		}
	}
}

func TestAuditReport_IncludesObjectionsAndOverrides(t *testing.T) {
	t.Parallel()
	a := newAuditFixture(t)
	run := a.startRun("1", "release", map[string]any{"version": "v1"})
	a.completeTask(run, map[string]any{"passed": 7, "failed": 0, "skipped": 1, "coverage": 0.5, "failures": []string{}, "durationMs": 1})
	content := a.awaitWaitReason(run, "approval").Content
	a.asMarta(events.VerbDecide, events.Decide{ID: "no", Run: run, Decision: events.RequestChanges, Comment: "a typo", Content: content})
	if got := a.asMarta(events.VerbBreakGlass, events.BreakGlass{ID: "g", Run: run, Environment: "place", Reason: "the shop is down"}); got.Status != events.StatusApplied {
		t.Fatalf("%+v", got)
	}
	a.approve(run, a.asMarta)
	a.awaitWaitReason(run, "worker")
	if got := a.readFullReport(events.ReadReport{Environment: "place"}); len(got) != 0 {
		t.Errorf("before a worker has begun anything there is %+v", got)
	}
	a.completeTask(run, map[string]any{"exitCode": 0})
	a.awaitWaitReason(run, "worker")
	got := a.readFullReport(events.ReadReport{Environment: "place"})
	if len(got) != 1 || got[0].Outcome != "" || got[0].Glass == nil || got[0].Glass.By != "marta" || got[0].Glass.Reason != "the shop is down" || got[0].Glass.ReviewBy == nil ||
		len(got[0].Objections) != 1 || got[0].Objections[0].Comment != "a typo" || len(got[0].Approvals) != 1 {
		t.Errorf("%+v", got)
	}
	a.completeTask(run, deployOutputs("v1"))
	a.completeTask(run, map[string]any{"exitCode": 0})
	if got := a.newUser("jo")(events.VerbReview, events.ReviewRun{ID: "r", Run: run, Comment: "it was right"}); got.Status != events.StatusApplied {
		t.Fatalf("%+v", got)
	}
	if got = a.readFullReport(events.ReadReport{Environment: "place"}); len(got) != 1 || got[0].Outcome != events.Succeeded || got[0].Glass == nil || got[0].Glass.ReviewedBy != "jo" {
		t.Errorf("after the review: %+v", got)
	}
}
