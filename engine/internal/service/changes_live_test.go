package service_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

const stagedReleaseYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: staged}
spec:
  initial: make
  states:
    make: {task: build, with: {repository: /srv/shop, commit: c}, next: try, onFail: stopped}
    try: {deploy: {environment: staging, strategy: recreate, artifact: '${{ make.digest }}'}, next: ask, onFail: stopped}
    ask: {approval: {environments: [place], quorum: [{role: lead, count: 1}], expires: 1h}, next: ship, onFail: stopped}
    ship: {deploy: {environment: place, strategy: recreate, artifact: '${{ make.digest }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`

func newStagedFixture(t *testing.T) *resultsFixture {
	f := newResultsFixture(t)
	f.asAdmin(events.VerbApply, events.Apply{ID: "staged", Files: []events.SourceFile{{Name: "staged.yaml", Content: stagedReleaseYAML}}}, nil)
	return f
}

// nthCommit returns a commit of a linear history that starts at 1.
func nthCommit(n int) string { return strings.Repeat(fmt.Sprint(n), 40) }

// stage builds the nth commit, reporting only what is new since the one before, and
// deploys it to staging.
func (f *resultsFixture) stage(run string, n int) string {
	f.Helper()
	ancestry, before := events.CommitAncestry{Depth: n}, nthCommit(n-1)
	for i := n - 1; i > 0; i-- {
		ancestry.Ancestors += nthCommit(i)[:events.AncestorDigits]
	}
	f.completeBuild(run, digestOf(nthCommit(n)), map[string]any{"commit": nthCommit(n), events.FactAncestry: ancestry, events.FactHistory: events.CommitHistory{
		Commits: []events.HistoryCommit{{Commit: nthCommit(n), Author: "ana@acme.example", Parents: []int{-1}}},
		Since:   map[string]events.HistorySince{before: {Bases: []string{before}, Commits: 1}}}})
	f.completeDeploy(run, digestOf(nthCommit(n)))
	f.awaitHistoryOf("staging", digestOf(nthCommit(n)))
	f.awaitWaitReason(run, "approval")
	return run
}

func (f *resultsFixture) assertRange(run string, live, commits int) {
	f.Helper()
	var got events.Changes
	f.asAdmin(events.VerbChanges, events.AskChanges{Run: run, Environment: "place"}, &got)
	if c := got.Changes[0]; c.Deployed != nthCommit(live) || len(c.Commits) != commits || c.Total != commits || !c.Complete || c.Back {
		f.Errorf("got %+v, want %d commits since commit %d", c, commits, live)
	}
}

func TestRunChanges_AfterRollback(t *testing.T) {
	t.Parallel()
	f := newStagedFixture(t)
	f.ship(f.stage(f.start("staged", nil), 1), nthCommit(1))
	broken := f.stage(f.start("staged", nil), 2)
	f.ship(broken, nthCommit(2))
	waiting := f.stage(f.start("staged", nil), 3)
	f.assertFindings("marta", waiting, "")

	var rollback events.Redeployment
	f.asAdmin(events.VerbEnvRollback, events.RollbackEnvironment{ID: "back", Environment: "place", Reason: "checkout broken"}, &rollback)
	f.awaitWaitReason(rollback.Run.ID, "approval")
	f.assertFindings("marta", rollback.Run.ID, "")
	f.ship(rollback.Run.ID, nthCommit(1))
	f.assertRange(waiting, 1, 2)
	f.assertFindings("marta", waiting, "place has changed since this run started, and is now on 1111111, This change includes 2222222, which was rolled back in place: checkout broken")
	if r := f.assertFindings("marta", broken, ""); !slices.ContainsFunc(r.Deployments, func(d events.PriorDeployment) bool {
		return d.Environment == "place" && d.Deployment.Status == events.DeploymentRolledBack && d.Deployment.EndedBy == rollback.Run.ID
	}) {
		t.Errorf("deployments of the run that was rolled back: %+v", r.Deployments)
	}

	f.ship(waiting, nthCommit(3))
	f.assertFindings("marta", f.stage(f.start("staged", nil), 4), "")
}

func TestRunChanges_AfterRetry(t *testing.T) {
	t.Parallel()
	f := newStagedFixture(t)
	f.ship(f.stage(f.start("staged", nil), 1), nthCommit(1))
	run := f.stage(f.start("staged", nil), 2)
	f.ship(run, nthCommit(2))
	f.assertRange(run, 1, 1)
	f.asAdmin(events.VerbRetry, events.RetryRun{ID: "again", Run: run, From: "make"}, nil)
	f.stage(run, 3)
	f.assertRange(run, 2, 1)
	f.assertFindings("marta", run, "place has changed since this run started, and is now on 2222222")
}

func TestRunResults_WarnsOfRemovedCommits(t *testing.T) {
	t.Parallel()
	f := newStagedFixture(t)
	f.ship(f.stage(f.start("staged", nil), 2), nthCommit(2))
	run := f.start("staged", nil)
	f.completeBuild(run, digestOf("rewritten"), map[string]any{"commit": nthCommit(9), events.FactHistory: events.CommitHistory{
		Commits: []events.HistoryCommit{{Commit: nthCommit(9), Parents: []int{-1}}},
		Since:   map[string]events.HistorySince{nthCommit(2): {Bases: []string{nthCommit(1)}, Commits: 1}}}})
	f.completeDeploy(run, digestOf("rewritten"))
	f.awaitWaitReason(run, "approval")
	f.assertFindings("marta", run, "This change does not contain 2222222, so it removes commits from place")
}

func (f *resultsFixture) awaitUncertainty(environment string) {
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		var list events.Environments
		f.asAdmin(events.VerbEnvironments, struct{}{}, &list)
		if slices.ContainsFunc(list.Environments, func(e events.EnvironmentView) bool { return e.Name == environment && e.Uncertain != "" }) {
			return
		}
	}
}

func TestRunResults_WarnsOfUnknownLiveVersion(t *testing.T) {
	t.Parallel()
	f := newStagedFixture(t)
	f.ship(f.stage(f.start("staged", nil), 1), nthCommit(1))
	run := f.stage(f.start("staged", nil), 2)
	lost := f.stage(f.start("staged", nil), 2)
	f.approve(lost, f.asUser["marta"])
	for range 2 { // the deployment and its undo
		f.awaitWaitReason(lost, "worker")
		var r events.RunView
		f.asAdmin(events.VerbGet, events.GetRun{Run: lost}, &r)
		f.asWorker(events.VerbAttemptStart, events.StartRequest{Task: r.Tasks[0].ID, Run: lost, Worker: "w"})
		f.asWorker(events.VerbAttemptFinish, events.FinishRequest{Task: r.Tasks[0].ID, Run: lost, Worker: "w",
			Result: events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "undo_failed", Message: "no"}}})
		if f.asAdmin(events.VerbGet, events.GetRun{Run: lost}, &r); r.Status == "done" {
			break
		}
	}
	f.awaitUncertainty("place")
	f.assertFindings("marta", run, "The version that runs in place is unknown, so the commits and findings are compared with its last known version")
}

func TestHistory_NamesOnlyCoveringApprovers(t *testing.T) {
	t.Parallel()
	f := newStagedFixture(t)
	run := f.stage(f.start("staged", nil), 1)
	f.ship(run, nthCommit(1))
	f.asAdmin(events.VerbRetry, events.RetryRun{ID: "again", Run: run, From: "make"}, nil)
	f.stage(run, 2)
	deferred := events.Decide{ID: "console", Run: run, Decision: events.Defer, NotBefore: time.Now().Add(time.Second), Content: f.awaitWaitReason(run, "approval").Content}
	for f.asUser["marta"](events.VerbDecide, deferred).Status != events.StatusApplied { // on a slow machine, the time may have passed
		if deferred.ID, deferred.NotBefore = deferred.ID+"+", time.Now().Add(5*time.Second); len(deferred.ID) > 10 {
			t.Fatal("the deferred approval was rejected")
		}
	}
	f.completeDeploy(run, digestOf(nthCommit(2)))
	f.awaitHistory(digestOf(nthCommit(2)))

	for environment, want := range map[string]string{"staging": "[] []", "place": "[marta] [marta]"} {
		var history events.History
		var found events.FoundDeployments
		var report events.Report
		f.asAdmin(events.VerbEnvHistory, events.ReadHistory{Environment: environment}, &history)
		f.asAdmin(events.VerbAuditDeployments, events.SearchDeployments{Environment: environment}, &found)
		f.asAdmin(events.VerbAuditReport, events.ReadReport{Environment: environment}, &report)
		got := map[string][]string{"history": nil, "search": nil, "report": nil}
		for _, d := range history.Deployments {
			got["history"] = append(got["history"], fmt.Sprint(d.ApprovedBy))
		}
		for _, d := range found.Deployments {
			got["search"] = append(got["search"], fmt.Sprint(d.ApprovedBy))
		}
		for _, c := range report.Changes {
			var users []string
			for _, a := range c.Approvals {
				users = append(users, a.By)
			}
			got["report"] = append(got["report"], fmt.Sprint(users))
		}
		for source, rows := range got {
			if strings.Join(rows, " ") != want {
				t.Errorf("%s of %s: got %s, want %s", source, environment, rows, want)
			}
		}
	}
	var found events.FoundDeployments
	if f.asAdmin(events.VerbAuditDeployments, events.SearchDeployments{Person: "marta"}, &found); len(found.Deployments) != 2 {
		t.Errorf("deployments that marta approved: %+v", found.Deployments)
	}
}
