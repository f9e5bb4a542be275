package engine

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// holdBuild leaves the build of a version waiting until release is called.
func (s *deployHarness) holdBuild(version string) (release func()) {
	s.leaveQueued = func(t *events.Task) bool { return t.Kind == "build" && t.With["commit"] == s.commitOf(version) }
	return func() { s.leaveQueued = nil; s.runUntilIdle() }
}

func (s *deployHarness) countStarted(state string) (n int) {
	for _, t := range s.started {
		if t.State == state {
			n++
		}
	}
	return n
}

func TestOrder_OutdatedRunIsSuperseded(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("staging"), environmentDoc("production"), workflowDoc("shop", "finally: [{task: command, with: {run: [clean]}}]",
		"prepare: {task: command, with: {run: [up]}, undo: {task: command, with: {run: [down]}}, next: migrate, onFail: stopped}",
		"migrate: {task: command, environment: production, with: {run: [up]}, next: production, transitions: [{to: undo, when: outcome != 'succeeded'}]}",
		deployState("production", "done"), "undo: {compensate: [prepare], next: stopped, onFail: stopped}"))
	release := s.holdBuild("v2")
	slow := s.startRelease("shop", "v2")
	s.releaseAndApprove("v3")
	release()
	late := s.publishMerge("shop", "v1", time.Now())

	s.wantRun(slow, events.Superseded, "already runs a newer version")
	s.wantRun(late, events.Superseded, "already runs a newer version")
	s.wantDeployed("production", "v3")
	if m, f, u := s.countStarted("migrate"), s.countStarted("finally.1"), s.countStarted("undo.prepare"); m != 1 || f != 3 || u != 0 {
		t.Errorf("got %d migrations, %d closing tasks and %d undos, want 1, 3 and 0", m, f, u)
	}
	s.mustSucceed("ana", events.VerbRetry, events.RetryRun{ID: "r", Run: late}, nil)
	s.wantDeployed("production", "v3 v1")
	s.verifyRecords()
}

func TestOrder_OnlyTheOutdatedBranchOrMemberIsSkipped(t *testing.T) {
	t.Parallel()
	for name, state := range map[string]string{
		"parallel": `regions: {parallel: {eu: {deploy: {environment: eu, strategy: recreate, artifact: '${{ build.digest }}'}},
                      us: {deploy: {environment: us, strategy: recreate, artifact: '${{ build.digest }}'}}}, failFast: true, next: done, onFail: stopped}`,
		"forEach": `regions: {forEach: {in: "['eu', 'us']", as: region, do: {deploy: {environment: '${{ region }}', strategy: recreate, artifact: '${{ build.digest }}'}}}, next: done, onFail: stopped}`,
	} {
		t.Run(name, func(t *testing.T) {
			s := newDeployHarness(t, environmentDoc("eu"), environmentDoc("us"), workflowDoc("shop", "", state), workflowDoc("hotfix", "", deployState("eu", "done")))
			s.startRelease("hotfix", "v3")
			s.wantRun(s.publishMerge("shop", "v2", time.Time{}), events.Succeeded, "")
			s.wantRun(s.publishMerge("shop", "v1", time.Time{}), events.Superseded, "newer version")
			s.wantDeployed("eu", "v3")
			s.wantDeployed("us", "v2")
		})
	}
}

func TestOrder_PendingApprovalEndsWhenAllDeploymentsAreOutdated(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("eu"), environmentDoc("us"), workflowDoc("hotfix", "", deployState("eu", "done")),
		workflowDoc("shop", "", approveState("eu, us", "eu"), deployState("eu", "us"), deployState("us", "done")),
		workflowDoc("signoff", "", deployState("us", "approve"), approveState("us", "done")))
	signoff, older := s.startRelease("signoff", "v1"), s.startRelease("shop", "v1")
	s.startRelease("hotfix", "v2")
	s.wantRun(older, "", "will be skipped there")
	s.restartEngine()
	s.releaseAndApprove("v3")
	s.wantRun(older, events.Superseded, "newer version")
	s.wantRun(signoff, "", "Waiting for managers to approve") // a run with no remaining deployment is not superseded
	s.verifyRecords()
}

func TestOrder_APersonCanDowngrade(t *testing.T) {
	s := newPipelineHarness(t)
	s.releaseAndApprove("v4")
	id := s.startRelease("shop", "v1")
	if w := s.explainRun(id).Waiting[0]; !slices.Contains(w.Warnings, "This is a downgrade: it removes 3 commits from production.") {
		t.Errorf("the approval says %+v", w)
	}
	s.approve("li", id)
	s.wantRun(id, events.Succeeded, "This is a downgrade: it removes 3 commits")
	if d := s.history("production", false)[0]; d.Commit != s.commitOf("v1") || d.Order != "older" {
		t.Errorf("the newest deployment is %+v", d)
	}
}

func TestOrder_UnknownAncestryAndOtherBranchesDeploy(t *testing.T) {
	s := newDirectDeployHarness(t)
	s.overrideResult = func(t *events.Task) *events.Result {
		if t.Kind != "build" {
			return nil
		}
		r := s.buildResult(t)
		switch s.versionName(t.With["commit"]) {
		case "v9":
			r.Facts["branch"] = "feature"
		case "v1", "v8":
			delete(r.Facts, events.FactAncestry)
		}
		return &r
	}
	s.releaseAndApprove("v8")
	s.wantRun(s.publishMerge("shop", "v1", time.Time{}), events.Succeeded, "is not known to contain")
	s.releaseAndApprove("v9")
	s.wantRun(s.publishMerge("shop", "v5", time.Time{}), events.Succeeded, "downgrade")
	s.wantDeployed("production", "v8 v1 v9 v5")
}

func TestOrder_EventTimeOrdersArtifactsWithoutACommit(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("production"), `apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop}
spec:
  inputs: {artifact: {type: string}}
  triggers: [{event: example.merged.shop, inputs: {artifact: '${{ event.data.artifact }}'}}]
  initial: production
  states:
    production: {deploy: {environment: production, strategy: recreate, artifact: '${{ inputs.artifact }}'}, next: done}
    done: {final: succeeded}`)
	sent := time.Now().Add(-time.Hour)
	s.publishMerge("shop", "v2", sent)
	s.wantRun(s.publishMerge("shop", "v1", sent.Add(-time.Second)), events.Superseded, "newer version")
	s.publishMerge("shop", "v3", sent.Add(time.Second))
	s.rollBack("ana", productionRollback)
	s.wantRun(s.publishMerge("shop", "v3", sent.Add(time.Second)), events.Superseded, "was rolled back")
	s.wantRun(s.publishMerge("shop", "v1", sent.Add(-time.Second)), events.Superseded, "newer version")
	s.wantDeployed("production", "v2 v3 v2")
}

func TestOrder_RedeliveredEventDoesNotRepeatAnUndoneDeployment(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("production"), workflowDoc("shop", "", canaryState("production", "done")))
	s.releaseAndApprove("v1")
	sent := time.Now().Add(-time.Hour)
	s.mustSucceed("ana", events.VerbCancel, events.CancelRun{ID: "c", Run: s.publishMerge("shop", "v2", sent)}, nil)
	s.wantRun(s.publishMerge("shop", "v2", sent), events.Superseded, "was rolled back")
	s.wantRun(s.publishMerge("shop", "v2", time.Now().Add(time.Minute)), "", "step 2")
}

func TestPromotion_IsCheckedAgainWithTheLock(t *testing.T) {
	s := newPipelineHarness(t, "promotesFrom: staging")
	s.releaseAndApprove("v1")
	id := s.startRelease("shop", "v2")
	s.rollBack("ana", stagingRollback)
	s.approve("li", id)
	s.wantRun(id, "", "was rolled back in staging")
	if e := s.index.Environment("production"); e.Holder != nil {
		t.Errorf("the run waits with the lock: %+v", e.Holder)
	}
	s.wantDeployed("production", "v1")

	s.startRelease("shop", "v2") // deploying v2 successfully makes it promotable again
	s.wantRun(id, events.Succeeded, "")
	s.verifyRecords()
}

func TestOrder_ALaterCommitMayHaveARolledBackDigest(t *testing.T) {
	s := newDirectDeployHarness(t)
	s.overrideResult = func(t *events.Task) *events.Result {
		if t.Kind != "build" || t.With["commit"] == s.commitOf("v1") {
			return nil
		}
		r := s.buildResult(t)
		r.Outputs["digest"] = s.digestOf("v3") // simulate different commits that build the same artifact
		return &r
	}
	s.releaseAndApprove("v1", "v3")
	s.rollBack("ana", productionRollback)
	s.wantRun(s.publishMerge("shop", "v2", time.Now().Add(time.Minute)), events.Superseded, "rolled back")
	s.wantRun(s.publishMerge("shop", "v4", time.Time{}), events.Succeeded, "")
}

func TestPromotion_NeedsTheStatesAfterTheDeploymentToSucceed(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("staging"), environmentDoc("production", "promotesFrom: staging"), workflowDoc("promote", "", deployState("production", "done")),
		workflowDoc("shop", "", deployState("staging", "smoke"), commandState("smoke", "staging", "done")))
	s.overrideResult = func(t *events.Task) *events.Result {
		return map[string]*events.Result{"smoke": failedResult("exit")}[t.State]
	}
	failed := s.startRelease("shop", "v1")
	promote := s.startRelease("promote", "v1")
	s.wantRun(promote, "", "a state failed after")
	s.overrideResult = nil
	s.restart("ana", "staging") // a restart reruns no tests, so the promotion stays blocked
	s.wantRun(promote, "", "a state failed after")
	s.mustSucceed("ana", events.VerbRetry, events.RetryRun{ID: "r", Run: failed}, nil)
	s.wantRun(promote, events.Succeeded, "")
	s.verifyRecords()
}

func TestPromotion_NeedsAResultThatATransitionAccepts(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("staging"), environmentDoc("production", "promotesFrom: staging"), workflowDoc("promote", "", deployState("production", "done")),
		workflowDoc("shop", "", deployState("staging", "suite"),
			`suite: {task: test, environment: staging, with: {repository: /shop, commit: c}, transitions: [{when: 'outcome == "succeeded" && suite.failed == 0', to: done}, {to: stopped}]}`))
	failed := 2
	s.overrideResult = func(t *events.Task) *events.Result {
		outputs := map[string]any{"passed": 5, "failed": failed, "skipped": 0, "durationMs": 1, "coverage": 0.5, "failures": []string{}}
		return map[string]*events.Result{"suite": {Outcome: events.Succeeded, Outputs: outputs}}[t.State]
	}
	s.wantRun(s.startRelease("shop", "v1"), events.Failed, "")
	promote := s.startRelease("promote", "v1")
	s.wantRun(promote, "", "a state failed after")
	failed = 0
	s.wantRun(s.startRelease("shop", "v1"), events.Succeeded, "")
	s.wantRun(promote, events.Succeeded, "")
	s.verifyRecords()
}

func TestPromotion_ReplacedDuringSoakTimeNamesAWayOut(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("staging"), environmentDoc("production", "promotesFrom: {environments: [staging], soak: 1h}", "breakGlass: {roles: [oncall]}"),
		workflowDoc("shop", "", deployState("staging", "production"), deployState("production", "done")))
	older, newer := s.startRelease("shop", "v1"), s.startRelease("shop", "v2")
	if w := s.explainRun(older).Waiting[0]; !slices.Contains(w.Next, "penstock cancel "+older) {
		t.Errorf("why says %+v", w)
	}
	s.mustSucceed("jonas", events.VerbBreakGlass, events.BreakGlass{ID: "g", Run: newer, Environment: "production", Reason: "urgent"}, nil)
	s.wantRun(older, events.Superseded, "newer version")
}

func TestMarks_KeepADigestOut(t *testing.T) {
	s := newPipelineHarness(t)
	runs := s.releaseAndApprove("v1", "v2", "v3")
	mark := func(version string) events.MarkArtifact {
		return events.MarkArtifact{ID: s.nextRequestID(), Artifact: s.digestOf(version)[:19], Reason: "corrupts orders"}
	}
	s.wantRejected("dev", events.VerbArtifactMark, mark("v2"), events.CodeDenied, "environment.hold")
	s.mustSucceed("tess", events.VerbArtifactMark, mark("v2"), nil) // tess's mark applies only to staging
	if got := s.rollBack("ana", stagingRollback).Plan.Target.Commit; got != s.commitOf("v1") {
		t.Errorf("staging was rolled back to %s", s.versionName(got))
	}
	s.wantRejected("ana", events.VerbEnvRollback, events.RollbackEnvironment{ID: "r", Environment: "staging", To: runs[1]}, events.CodeConflict, "corrupts orders")
	s.approve("li", s.rollBack("ana", productionRollback).Run.ID)
	s.wantDeployed("production", "v1 v2 v3 v2")

	waiting := s.startRelease("shop", "v4")
	s.mustSucceed("ana", events.VerbArtifactMark, mark("v4"), nil)
	s.restartEngine()
	s.wantRun(waiting, "", "marked it as bad")
	s.approve("li", waiting)
	s.wantRun(waiting, events.Failed, "ana marked it as bad (corrupts orders)")
	s.wantRun(s.restart("ana", "staging").Run.ID, events.Succeeded, "")

	unmark := events.UnmarkArtifact{ID: "u", Artifact: s.digestOf("v4")}
	s.wantRejected("tess", events.VerbArtifactUnmark, unmark, events.CodeDenied, "may not hold")
	s.mustSucceed("li", events.VerbArtifactUnmark, unmark, nil)
	s.mustSucceed("ana", events.VerbRetry, events.RetryRun{ID: "r", Run: waiting}, nil)
	s.wantDeployed("production", "v1 v2 v3 v2 v4")
	var marks events.ArtifactMarks
	if s.mustSucceed("dev", events.VerbArtifactMarks, nil, &marks); len(marks.Marks) != 1 || !slices.Equal(marks.Marks[0].Environments, []string{"staging"}) {
		t.Errorf("the marks are %+v", marks)
	}
	s.verifyRecords()
}

func TestMarks_StopACanaryAndNeverItsUndo(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("production"), workflowDoc("shop", "", canaryState("production", "done")))
	s.releaseAndApprove("v1")
	canary := s.startRelease("shop", "v2")
	for _, v := range []string{"v1", "v2"} {
		s.mustSucceed("ana", events.VerbArtifactMark, events.MarkArtifact{ID: s.nextRequestID(), Artifact: s.digestOf(v), Reason: "leaks"}, nil)
	}
	s.approve("li", canary)
	s.wantRun(canary, events.Failed, "marked it as bad")
	s.wantDeployed("production", "v1@10 v1@100 v2@10 undo:v1")
}

func TestDeployed_FailsIfNothingIsLive(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("staging"), environmentDoc("production", "promotesFrom: staging"), workflowDoc("promote", "",
		`promote: {deploy: {environment: production, strategy: recreate, artifact: '${{ deployed("staging").artifact }}'}, next: done}`))
	s.wantRun(s.startRelease("promote", "v1"), events.Failed, "staging had no such artifact")
	s.verifyRecords()
}

func TestDeployed_IsFixedAtItsFirstRead(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("staging"), environmentDoc("production", "promotesFrom: staging"), workflowDoc("shop", "", deployState("staging", "done")),
		workflowDoc("promote", "", approveState("production", "deployed"),
			`deployed: {deploy: {environment: production, strategy: recreate, artifact: '${{ deployed("staging").artifact }}'}, next: done, onFail: stopped}`))
	s.releaseAndApprove("v1", "v2")
	first := s.startRelease("promote", "v9")
	s.releaseAndApprove("v5")
	s.approve("li", first)
	s.wantDeployed("production", "v2")

	var list events.Environments
	var comparison events.EnvironmentComparison
	s.mustSucceed("dev", events.VerbEnvironments, nil, &list)
	s.mustSucceed("dev", events.VerbEnvCompare, events.CompareEnvironments{Environment: "staging", With: "production"}, &comparison)
	if behind, ahead := list.Environments[0].Behind[0].Artifacts[0], comparison.Artifacts[0]; behind.Relation != events.RelationBehind || behind.Commits != 3 ||
		ahead.Relation != events.RelationAhead || ahead.Commits != 3 {
		t.Errorf("production is %+v, and staging %+v", behind, ahead)
	}

	second := s.startRelease("promote", "v9")
	s.rollBack("ana", stagingRollback)
	s.approve("li", second)
	s.wantRun(second, "", "was rolled back in staging") // reading a version with deployed() does not satisfy the promotion requirement
	s.verifyRecords()
}

func TestHistory_RecordsWhetherAFailureServedTraffic(t *testing.T) {
	s := newDirectDeployHarness(t)
	s.releaseAndApprove("v1")
	for _, served := range []bool{false, true} {
		s.overrideResult = func(t *events.Task) *events.Result {
			r := failedResult("crashed")
			r.Facts = map[string]any{"undone": true, events.FactServed: served}
			return map[string]*events.Result{"deploy": r}[t.Kind]
		}
		s.startRelease("shop", "v2")
		if d := s.history("production", true)[0]; d.Status != events.DeploymentFailed || d.Served != served || d.EndedAt == nil {
			t.Errorf("served %v: the newest deployment is %+v", served, d)
		}
	}
	if got := s.history("production", false); len(got) != 1 || !strings.HasPrefix(got[0].Status, events.DeploymentLive) {
		t.Errorf("the default history is %+v", got)
	}
}
