package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit/janitor"
	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

var (
	stagingRollback    = events.RollbackEnvironment{ID: "rejected", Environment: "staging"}
	productionRollback = events.RollbackEnvironment{ID: "rejected", Environment: "production"}
)

// newPipelineHarness returns a harness that deploys to staging and, after an
// approval, to production.
func newPipelineHarness(t *testing.T, production ...string) *deployHarness {
	t.Parallel()
	return newDeployHarness(t, environmentDoc("staging"), environmentDoc("production", production...),
		workflowDoc("shop", "", deployState("staging", "approve"), approveState("production", "production"), deployState("production", "done")))
}

// newDirectDeployHarness returns a harness that deploys to production without an
// approval.
func newDirectDeployHarness(t *testing.T, production ...string) *deployHarness {
	t.Parallel()
	return newDeployHarness(t, environmentDoc("production", production...), workflowDoc("shop", "", deployState("production", "done")))
}

// releaseAndApprove releases versions of shop, approving each one if necessary.
func (s *deployHarness) releaseAndApprove(versions ...string) (runs []string) {
	s.t.Helper()
	for _, v := range versions {
		id := s.startRelease("shop", v)
		for s.runState(id).Open != nil {
			s.approve("ana", id)
		}
		s.wantRun(id, events.Succeeded, "")
		runs = append(runs, id)
	}
	return runs
}

func TestRollback_IsANewRunThatChangesOneEnvironment(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("staging"), environmentDoc("eu"), environmentDoc("us"),
		workflowDoc("shop", "finally: [{task: command, with: {run: [clean]}}]", commandState("migrate", "staging", "staging"), deployState("staging", "regions"),
			`regions: {forEach: {in: "['eu', 'us']", as: region, do: {deploy: {environment: '${{ region }}', strategy: recreate, artifact: '${{ build.digest }}',
              with: {env: {REGION: '${{ region }}', NAME: '${{ env.name }}'}}}}}, next: announce, onFail: stopped}`,
			"announce: {task: command, with: {run: [announce]}, next: done, onFail: stopped}"))
	first := s.releaseAndApprove("v1", "v2")[0]
	records, tasks := s.explainRun(first).Run.Records, len(s.started)

	staging := s.rollBack("tess", stagingRollback).Run.ID
	eu := s.rollBack("tess", events.RollbackEnvironment{Environment: "eu"}).Run.ID
	s.restart("tess", "staging")

	s.wantRun(staging, events.Succeeded, "")
	s.wantRun(eu, events.Succeeded, "")
	s.wantDeployed("staging", "v1 v2 v1 v1")
	s.wantDeployed("eu", "v1 v2 v1")
	s.wantDeployed("us", "v1 v2")
	s.wantHistory("staging", "v1:replaced v2:rolledBack v1:replaced v1:live")
	if got := s.started[tasks:]; len(got) != 3 || got[0].Redeploy != events.KindRollback || got[2].Redeploy != events.KindRestart ||
		!reflect.DeepEqual(got[1].With["env"], map[string]any{"REGION": "eu", "NAME": "eu"}) {
		t.Errorf("got the tasks %+v, want only the three deployments", got)
	}
	if got := s.explainRun(first).Run.Records; got != records {
		t.Errorf("the original run has %d records, had %d", got, records)
	}
	if view := s.explainRun(staging).Run; view.RequestedBy != "tess" || view.Redeploy != events.KindRollback || view.Workflow != "shop" {
		t.Errorf("the rollback is %+v", view)
	}
	if report := s.exportAndVerify(t, eu); !report.OK {
		t.Errorf("the evidence of the rollback: %+v", report)
	}
	s.verifyRecords()
}

func TestRollback_ReusesSettingsAndReadsTheCurrentEnvironment(t *testing.T) {
	t.Parallel()
	deploy := func(args string) string {
		return workflowDoc("shop", "", `production: {deploy: {environment: production, strategy: rolling, artifact: '${{ build.digest }}',
          with: {args: `+args+`, env: {DB: '${{ env.config.db }}', TOKEN: '${{ inputs.token }}', KEY: 'secret:key'}}}, secrets: [key], pool: edge, next: done, onFail: stopped}`)
	}
	s := newDeployHarness(t, environmentDoc("production", "config: {db: old}", "secrets: {key: 'env:OLD'}"), deploy(`['${{ inputs.mode }}', '${{ run.id }}']`))
	first := s.startRelease("shop", "v1", "mode", "fast", "token", "first-token")
	s.apply(environmentDoc("production", "config: {db: new}", "secrets: {key: 'env:NEW'}"), deploy("[changed]"))
	var list events.Environments
	if s.mustSucceed("ana", events.VerbEnvironments, nil, &list); !list.Environments[0].RestartDue {
		t.Error("no restart is due after the environment changed")
	}
	s.startRelease("shop", "v2", "token", "second-token")

	var needed events.SecretsNeeded
	if a := s.tryRequest("ana", events.VerbEnvRollback, productionRollback, &needed); !slices.Equal(needed.Secrets, []string{"token"}) {
		t.Fatalf("without the secret input: %+v", a)
	}
	s.rollBack("ana", events.RollbackEnvironment{Environment: "production", Secrets: map[string]string{"token": "third-token"}})

	got := s.deployed[len(s.deployed)-1]
	want := map[string]any{"artifact": s.digestOf("v1"), "strategy": "rolling", "args": []any{"fast", first}, "env": map[string]any{"DB": "new", "TOKEN": "third-token", "KEY": "secret:key"}}
	if !reflect.DeepEqual(got.With, want) || got.Pool != "edge" || got.Environment.Secrets["key"] != "env:NEW" {
		t.Errorf("got %v in pool %s with %v, want %v", got.With, got.Pool, got.Environment.Secrets, want)
	}
	var log json.RawMessage
	eventually(t, "the audit log has the rollback", func() bool {
		s.mustRequest(t, events.VerbAuditLog, events.ReadAudit{}, &log)
		return strings.Contains(string(log), events.VerbEnvRollback)
	})
	if strings.Contains(string(log), "third-token") {
		t.Errorf("the audit log has the secret: %s", log)
	}
	s.verifyRecords()
}

func TestRollback_MovesAllTrafficAndSkipsPromotion(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("staging"), environmentDoc("production"), workflowDoc("shop", "", canaryState("production", "done")))
	s.releaseAndApprove("v1", "v2")
	s.apply(environmentDoc("production", "promotesFrom: {environments: [staging], soak: 1h}"))
	s.wantRun(s.rollBack("ana", productionRollback).Run.ID, events.Succeeded, "")
	s.wantDeployed("production", "v1@10 v1@100 v2@10 v2@100 v1@100")
}

func TestRollback_OvertakesKeysAndTheQueue(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("production"), workflowDoc("shop", "concurrency: {key: shop, policy: supersede}", deployState("production", "done")),
		workflowDoc("job", "", commandState("backup", "production", "done")))
	s.releaseAndApprove("v1", "v2")
	s.leaveRunning = func(t *events.Task) bool { return t.State == "backup" }
	job := s.startRelease("job", "v2")
	s.startRelease("shop", "v3") // this run holds the concurrency key and waits for the environment's lock
	started := s.rollBack("ana", productionRollback)
	s.startRelease("shop", "v4")
	if len(started.Plan.Blockers) != 1 || !strings.Contains(started.Plan.Blockers[0], job) {
		t.Errorf("the blockers are %q, want run %s", started.Plan.Blockers, job)
	}
	s.wantRun(job, "", "") // the rollback must not interrupt a run-once task
	s.leaveRunning = nil
	s.runUntilIdle()
	s.wantDeployed("production", "v1 v2 v1 v3 v4")
}

func TestRollback_CancelsACanaryOnceApproved(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("staging"), environmentDoc("production"), workflowDoc("shop", "onCancel: undo",
		deployState("staging", "approve"), approveState("production", "production"), canaryState("production", "done"),
		"undo: {compensate: [staging, production], next: stopped, onFail: stopped}"))
	s.releaseAndApprove("v1", "v2")
	s.leaveRunning = func(t *events.Task) bool { return t.With["weight"] == 10.0 }
	canary := s.startRelease("shop", "v3")
	s.approve("ana", canary)

	started := s.rollBack("ana", productionRollback)
	if p := started.Plan; p.Cancels != canary || p.Target.Artifact != s.digestOf("v2") || p.Current.Status != events.DeploymentInProgress {
		t.Errorf("the plan is %+v", p)
	}
	s.approve("li", started.Run.ID)
	if st := s.runState(canary); st.Cancel != nil || st.Tasks[0].Status != "running" {
		t.Errorf("the running step of the canary was interrupted: %+v", st.Tasks[0])
	}
	s.leaveRunning = nil
	s.runUntilIdle()

	s.wantRun(canary, events.Cancelled, "rollback "+started.Run.ID)
	s.wantRun(started.Run.ID, events.Succeeded, "")
	s.wantDeployed("production", "v1@10 v1@100 v2@10 v2@100 v3@10 undo:v2 v2@100")
	s.wantDeployed("staging", "v1 v2 v3")
	s.wantHistory("production", "v1:replaced v2:replaced v3:rolledBack v2:live")
	s.verifyRecords()
}

func TestRollback_LeavesACanaryAloneUntilItMayEnter(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("production"), workflowDoc("shop", "", approveState("production", "production"), canaryState("production", "done")))
	s.releaseAndApprove("v1")
	canary := s.startRelease("shop", "v2")
	s.approve("ana", canary)
	s.mustSucceed("ana", events.VerbEnvHold, events.HoldEnvironment{ID: "h", Environment: "production"}, nil)
	rollback := s.rollBack("ana", productionRollback).Run.ID
	s.wantRun(canary, "", "step 2")
	s.approve("li", rollback)
	s.wantRun(canary, "", "step 2")
	s.mustSucceed("ana", events.VerbEnvUnhold, events.HoldEnvironment{ID: "u", Environment: "production"}, nil)
	s.wantRun(canary, events.Cancelled, "")
	s.wantRun(rollback, events.Succeeded, "")
}

func TestRollback_CancelsOnlyTheCanaryInItsEnvironment(t *testing.T) {
	t.Parallel()
	canary := `{environment: %s, strategy: canary, artifact: '${{ build.digest }}', steps: [{weight: 10}, {pause: 1h}, {weight: 100}]}`
	for name, state := range map[string]string{
		"parallel": fmt.Sprintf("regions: {parallel: {eu: {deploy: "+canary+"}, us: {deploy: "+canary+"}}, failFast: true, next: done, onFail: stopped}", "eu", "us"),
		"forEach":  fmt.Sprintf(`regions: {forEach: {in: "['eu', 'us']", as: region, failFast: true, do: {deploy: `+canary+"}}, next: done, onFail: stopped}", "'${{ region }}'"),
	} {
		t.Run(name, func(t *testing.T) {
			s := newDeployHarness(t, environmentDoc("eu"), environmentDoc("us"), workflowDoc("shop", "", deployState("eu", "us"), deployState("us", "done")), workflowDoc("canary", "", state))
			s.releaseAndApprove("v1")
			s.startRelease("canary", "v2")
			s.wantRun(s.rollBack("ana", events.RollbackEnvironment{Environment: "eu"}).Run.ID, events.Succeeded, "")
			s.wantDeployed("eu", "v1 v2@10 undo:v1 v1")
			s.wantDeployed("us", "v1 v2@10")
		})
	}
}

func TestRollback_WaitsForALockThatAnInconclusiveTaskLeft(t *testing.T) {
	s := newDirectDeployHarness(t)
	s.releaseAndApprove("v1", "v2")
	s.overrideResult = func(t *events.Task) *events.Result {
		if t.Kind != "deploy" {
			return nil
		}
		return &events.Result{Outcome: events.Inconclusive}
	}
	s.startRelease("shop", "v3")
	s.overrideResult = nil
	started := s.rollBack("ana", productionRollback)
	s.wantRun(started.Run.ID, "", "has ended but still holds the lock")
	if got := strings.Join(started.Plan.Blockers, " "); !strings.Contains(got, "penstock environments free production") {
		t.Errorf("the blockers are %q", got)
	}
	s.mustSucceed("ana", events.VerbEnvFree, events.FreeEnvironment{ID: "f", Environment: "production"}, nil)
	s.wantHistory("production", "v1:replaced v2:replaced v3:failed v2:live")
}

func TestRollback_NeedsPermissionApprovalAndRules(t *testing.T) {
	s := newPipelineHarness(t, "breakGlass: {roles: [oncall]}", `require: [{name: main, expression: "artifact.branch == 'main' && inputs.mode == '' && run.workflow == 'shop' && size(run.authors) == 1"}]`)
	first := s.startRelease("shop", "v1")
	s.mustSucceed("jonas", events.VerbBreakGlass, events.BreakGlass{ID: "g", Run: first, Environment: "production", Reason: "urgent"}, nil)
	s.approve("ana", first)
	s.releaseAndApprove("v2")

	s.wantRejected("dev", events.VerbEnvRollback, productionRollback, events.CodeDenied, "run.retry")
	s.wantRejected("dev", events.VerbEnvRollbackPlan, events.PlanRollback{Environment: "production"}, events.CodeDenied, "run.retry")
	started := s.rollBack("ana", productionRollback)
	id := started.Run.ID
	if got := started.Plan.Approvals; len(got) != 1 || got[0].Missing[0] != "needs 1 approval from managers" || len(started.Plan.Blockers) > 0 {
		t.Errorf("the plan is %+v", started.Plan)
	}
	s.wantRun(id, "", "removes 1 commit")
	s.wantRejected("ana", events.VerbDecide, events.Decide{ID: "own", Run: id, Decision: events.Approve, Content: s.runState(id).Open.Content}, events.CodeDenied, "ana started this run")
	s.apply(environmentDoc("production", "windows: {freeze: [{from: '2000-01-01', to: '2999-01-01'}]}"))
	s.approve("li", id)
	s.wantRun(id, "", "deployments are frozen") // the rollback does not inherit the original run's break-glass access
	s.wantDeployed("production", "v1 v2")
}

func TestRollback_AsksForTheApprovalOfAParentRun(t *testing.T) {
	t.Parallel()
	child := `apiVersion: penstock/v1
kind: Workflow
metadata: {name: ship}
spec:
  inputs: {artifact: {type: string}, mode: {type: string, default: routine}}
  initial: production
  states:
    production: {deploy: {environment: production, strategy: recreate, artifact: '${{ inputs.artifact }}'}, next: done}
    done: {final: succeeded}`
	s := newDeployHarness(t, environmentDoc("production"), child, workflowDoc("shop", "",
		`approve: {approval: {quorum: [{role: managers, count: 1}], auto: inputs.mode == 'routine', binds: [build.digest]}, next: ship, onFail: stopped}`,
		`ship: {workflow: {name: ship, inputs: {artifact: '${{ build.digest }}'}}, next: done, onFail: stopped}`))
	s.releaseAndApprove("v1", "v3")
	id := s.rollBack("tess", productionRollback).Run.ID
	s.wantRun(id, "", "Waiting for managers to approve")
	s.approve("li", id)
	s.wantDeployed("production", "v1 v3 v1")
	s.wantRun(s.restart("tess", "production").Run.ID, events.Succeeded, "")

	s.releaseAndApprove("v4")
	late := s.publishMerge("shop", "v2", time.Time{})
	s.approve("li", late)
	s.wantRun(late, events.Superseded, "newer version")
	s.verifyRecords()
}

func TestRestart_KeepsApprovalsThatStillStand(t *testing.T) {
	s := newPipelineHarness(t, "require: [{name: two, expression: size(approvals) >= 2}]")
	id := s.startRelease("shop", "v1")
	s.approve("ana", id)
	s.approve("li", id)
	s.wantRun(s.restart("ana", "production").Run.ID, events.Succeeded, "")
	if got := s.history("production", false)[0]; got.Kind != events.KindRestart || !slices.Equal(got.ApprovedBy, []string{"ana", "li"}) {
		t.Errorf("the restart is %+v", got)
	}

	s.apply(strings.Replace(harnessRolesYAML, "[ana, li]", "[ana, max]", 1))
	restart := s.restart("tess", "production").Run.ID
	s.wantRun(restart, "", "Waiting for approval")
	s.approve("max", restart)
	s.wantDeployed("production", "v1 v1 v1")
	s.verifyRecords()
}

func TestRestart_DoesNotReplaceWhatWentLiveMeanwhile(t *testing.T) {
	s := newDirectDeployHarness(t)
	s.releaseAndApprove("v1")
	s.leaveRunning = func(t *events.Task) bool { return t.Kind == "deploy" }
	s.startRelease("shop", "v2")
	restart := s.restart("ana", "production").Run.ID
	s.leaveRunning = nil
	s.runUntilIdle()
	s.wantRun(restart, events.Failed, "changed while the restart waited")
	s.wantDeployed("production", "v1 v2")
}

func TestRestart_StartsAStoppedEnvironment(t *testing.T) {
	s := newDirectDeployHarness(t)
	s.releaseAndApprove("v1", "v2")
	s.rollBack("ana", productionRollback)
	s.mustSucceed("ana", events.VerbEnvStop, events.StopEnvironment{ID: "stop", Environment: "production"}, nil)
	s.restart("ana", "production")
	s.wantDeployed("production", "v1 v2 v1 stop v1")
}

func TestRollback_ExpeditedRoles(t *testing.T) {
	s := newPipelineHarness(t)
	first := s.releaseAndApprove("v1", "v2", "v3")[0]
	s.apply(environmentDoc("production", "rollback: {roles: [oncall], reviewWithin: 24h}", "require: [{name: two, expression: size(approvals) >= 2}]",
		"windows: {freeze: [{from: '2000-01-01', to: '2999-01-01'}]}"))

	for user, req := range map[string]events.RollbackEnvironment{"ana": productionRollback, "jonas": {Environment: "production", To: first}} {
		if started := s.rollBack(user, req); started.Plan.Expedited || s.runState(started.Run.ID).Open == nil {
			t.Errorf("%s skipped the approval with %+v", user, req)
		}
	}
	started := s.rollBack("jonas", events.RollbackEnvironment{Environment: "production", Reason: "checkout fails"})
	s.wantRun(started.Run.ID, events.Succeeded, "")
	s.wantDeployed("production", "v1 v2 v3 v2")

	var reviews events.Reviews
	s.mustSucceed("li", events.VerbReviews, events.ListReviews{}, &reviews)
	if r := reviews.Reviews; !started.Plan.Expedited || len(r) != 1 || r[0].Run != started.Run.ID || r[0].ReviewBy == nil {
		t.Errorf("the reviews are %+v", r)
	}
	s.wantRejected("jonas", events.VerbReview, events.ReviewRun{ID: "r", Run: started.Run.ID, Comment: "fine"}, events.CodeDenied, "must review")
	s.mustSucceed("li", events.VerbReview, events.ReviewRun{ID: "r", Run: started.Run.ID, Comment: "fine"}, nil)

	s.mustSucceed("jonas", events.VerbRetry, s.history("production", false)[0].Again("again", ""), nil)
	s.wantRun(started.Run.ID, "", "Waiting for approval") // a retry is never expedited
	s.verifyRecords()
}

func TestRollback_Summary(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("production"), workflowDoc("shop", "", approveState("production", "migrate"),
		"migrate: {task: command, environment: production, with: {run: [up]}, undo: {task: command, with: {run: [down]}}, next: production, onFail: stopped}",
		"production: {deploy: {environment: production, strategy: recreate, artifact: '${{ build.digest }}'}, next: done, onFail: undo}",
		"undo: {compensate: [migrate], next: stopped, onFail: stopped}"))
	runs := s.releaseAndApprove("v1", "v4")
	s.overrideResult = func(t *events.Task) *events.Result {
		return map[string]*events.Result{"deploy": failedResult("broken")}[t.Kind]
	}
	s.approve("ana", s.startRelease("shop", "v5"))
	s.overrideResult = nil

	var plan events.RollbackPlan
	s.mustSucceed("ana", events.VerbEnvRollbackPlan, events.PlanRollback{Environment: "production"}, &plan)
	if plan.Current.Commit != s.commitOf("v4") || plan.Target.Commit != s.commitOf("v1") || plan.CommitsRemoved == nil || *plan.CommitsRemoved != 3 ||
		len(plan.Tasks) != 1 || plan.Tasks[0].Run != runs[1] || len(plan.Approvals) != 1 || len(plan.Warnings) > 0 || !plan.MayHold {
		t.Errorf("the plan is %+v", plan)
	}
	s.releaseAndApprove("v6")
	s.wantRejected("ana", events.VerbEnvRollback, events.RollbackEnvironment{ID: "stale", Environment: "production", Expect: plan.ID}, events.CodeConflict, "has changed")
}

func TestRollback_Hold(t *testing.T) {
	s := newDirectDeployHarness(t)
	s.releaseAndApprove("v1", "v2", "v3")
	req := events.RollbackEnvironment{ID: "once", Environment: "production", Hold: true}
	s.wantRejected("tess", events.VerbEnvRollback, req, events.CodeDenied, "is not allowed to hold")

	var first, repeat events.Redeployment
	s.mustSucceed("ana", events.VerbEnvRollback, req, &first)
	s.mustSucceed("ana", events.VerbEnvRollback, req, &repeat)
	if repeat.Run.ID != first.Run.ID || repeat.Plan.ID != first.Plan.ID {
		t.Errorf("a repeated request gave %+v", repeat)
	}
	s.wantRun(s.publishMerge("shop", "v4", time.Time{}), "", "ana put it on hold")
	s.wantRun(s.rollBack("li", productionRollback).Run.ID, "", "ana put it on hold")
	s.wantDeployed("production", "v1 v2 v3 v2")
}

func TestRollback_HoldTakesOverFromAFailedRollback(t *testing.T) {
	s := newDirectDeployHarness(t)
	s.releaseAndApprove("v1", "v2")
	req := events.RollbackEnvironment{Environment: "production", Hold: true}
	s.overrideResult = func(*events.Task) *events.Result { return failedResult("broken") }
	s.wantRun(s.rollBack("ana", req).Run.ID, events.Failed, "")
	s.overrideResult = nil
	s.wantRun(s.rollBack("ana", req).Run.ID, events.Succeeded, "")
	s.wantRun(s.publishMerge("shop", "v3", time.Time{}), "", "ana put it on hold")
}

func TestRollback_CanceledOneLeavesTheQueue(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("production"), workflowDoc("shop", "", canaryState("production", "done")))
	s.releaseAndApprove("v1")
	canary := s.startRelease("shop", "v2")
	s.mustSucceed("ana", events.VerbEnvHold, events.HoldEnvironment{ID: "h", Environment: "production"}, nil)
	s.mustSucceed("ana", events.VerbCancel, events.CancelRun{ID: "c", Run: s.rollBack("ana", productionRollback).Run.ID}, nil)
	s.mustSucceed("ana", events.VerbEnvUnhold, events.HoldEnvironment{ID: "u", Environment: "production"}, nil)
	s.wantRun(canary, "", "step 2")
	s.verifyRecords()
}

func TestRollback_IsNoLongerExpeditedWithoutTheRole(t *testing.T) {
	s := newPipelineHarness(t, "rollback: {roles: [oncall]}")
	s.releaseAndApprove("v1", "v2")
	s.mustSucceed("ana", events.VerbEnvHold, events.HoldEnvironment{ID: "h", Environment: "production"}, nil)
	rollback := s.rollBack("jonas", productionRollback).Run.ID
	s.apply(strings.ReplaceAll(harnessRolesYAML, "jonas", "jonah"))
	s.mustSucceed("ana", events.VerbEnvUnhold, events.HoldEnvironment{ID: "u", Environment: "production"}, nil)
	s.wantRun(rollback, events.Failed, "may no longer")
	s.wantDeployed("production", "v1 v2")
}

// loseRecords makes a partition look as it does after a restore: its checkpoint is ahead of its records.
func loseRecords(t *testing.T, dir string, vp int) {
	b, err := broker.Start(t.Context(), broker.Options{Dir: dir, Listen: broker.ListenNot, Sync: broker.SyncAlways})
	if err != nil {
		t.Fatal(err)
	}
	_, err = b.Engine.RequestWithContext(t.Context(), events.CkptSubject(vp), []byte(`{"seq":1000000,"last":1000000}`))
	if err := errors.Join(err, b.Close(t.Context())); err != nil {
		t.Fatal(err)
	}
}

func TestRollback_AfterARestore(t *testing.T) {
	s := newDirectDeployHarness(t)
	s.releaseAndApprove("v1", "v2")
	lost := s.deployed[1].Fence
	lost.Grant += 1000 // simulate a higher fence that the target saw after the backup was taken
	vp := events.Partition(record.Environment, "production")
	s.stopEngine()
	loseRecords(t, s.dir, vp)
	s.startEngine()
	s.mustRequest(t, events.VerbNewEpoch, events.NewEpoch{Partition: &vp, Reason: "restored", Confirm: true}, nil)
	s.rollBack("ana", productionRollback)
	if got := s.deployed[2].Fence; got.Before(lost) {
		t.Errorf("the rollback has the fence %v, which a target that saw %v rejects", got, lost)
	}
}

func TestRollback_WarnsApprovers(t *testing.T) {
	s := newPipelineHarness(t)
	wantWarning := func(id, text string) {
		t.Helper()
		if got := s.explainRun(id).Waiting[0].Warnings; len(got) != 1 || !strings.Contains(got[0], text) {
			t.Errorf("the warnings are %q, want %q", got, text)
		}
	}
	s.releaseAndApprove("v1", "v2")
	rollback := s.rollBack("ana", productionRollback).Run.ID
	wantWarning(rollback, "downgrade")
	fix := s.releaseAndApprove("v3")[0]
	wantWarning(rollback, "Run "+fix+" deployed")
	s.approve("li", rollback)
	s.wantDeployed("production", "v1 v2 v3 v1")
	wantWarning(s.startRelease("shop", "v3"), "rolled back in production by run "+rollback)
	s.verifyRecords()
}

func TestRollback_NeverSelectsARolledBackVersion(t *testing.T) {
	s := newDirectDeployHarness(t)
	runs := s.releaseAndApprove("v1", "v2", "v3")
	s.rollBack("ana", productionRollback)
	s.releaseAndApprove("v4")
	s.rollBack("ana", productionRollback)
	s.rollBack("ana", productionRollback)
	s.wantRejected("ana", events.VerbEnvRollback, productionRollback, events.CodeNotFound, "no earlier version")
	s.wantDeployed("production", "v1 v2 v3 v2 v4 v2 v1")
	s.wantRun(s.publishMerge("shop", "v4", time.Now()), events.Superseded, "was rolled back")

	forward := s.rollBack("ana", events.RollbackEnvironment{Environment: "production", To: runs[2][:10]})
	if got := strings.Join(forward.Plan.Warnings, " "); !strings.Contains(got, "was rolled back") {
		t.Errorf("the warnings are %q", got)
	}
	s.rollBack("ana", productionRollback) // rolling forward must not have marked v1 as rolled back
	s.wantDeployed("production", "v1 v2 v3 v2 v4 v2 v1 v3 v1")
}

func TestRollback_OfSettingsKeepsTheArtifactPromotable(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("staging"), environmentDoc("production", "promotesFrom: staging"), workflowDoc("promote", "", deployState("production", "done")),
		workflowDoc("shop", "", "staging: {deploy: {environment: staging, strategy: recreate, artifact: '${{ build.digest }}', with: {args: ['${{ inputs.mode }}']}}, next: done, onFail: stopped}"))
	s.startRelease("shop", "v1")
	s.startRelease("shop", "v2", "mode", "good")
	s.startRelease("shop", "v2", "mode", "bad")
	if plan := s.rollBack("ana", stagingRollback).Plan; !plan.SettingsOnly || !reflect.DeepEqual(s.deployed[3].With["args"], []any{"good"}) {
		t.Errorf("the plan is %+v, and the task %+v", plan, s.deployed[3].With)
	}
	s.wantRun(s.startRelease("promote", "v2"), events.Succeeded, "")
	s.rollBack("ana", stagingRollback)
	s.wantDeployed("staging", "v1 v2 v2 v2 v1")
}

func TestRollback_FailsBeforeAnyChange(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("production", "secrets: {key: 'env:KEY'}"),
		workflowDoc("shop", "", "production: {deploy: {environment: production, strategy: recreate, artifact: '${{ build.digest }}'}, secrets: [key], next: done, onFail: stopped}"))
	req := events.RollbackEnvironment{ID: "r", Environment: "production", Hold: true}
	s.wantRejected("ana", events.VerbEnvRollback, req, events.CodeNotFound, "nothing has been deployed")
	artifacts, err := bus.NewArtifacts(s.broker.Work)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := artifacts.Put(t.Context(), "app", strings.NewReader("shop/v1")); err != nil {
		t.Fatal(err)
	}
	s.releaseAndApprove("v1")
	s.wantRejected("ana", events.VerbEnvRollback, req, events.CodeNotFound, "no earlier version")
	s.releaseAndApprove("v2")
	s.wantRejected("ana", events.VerbEnvRollback, events.RollbackEnvironment{ID: "r", Environment: "production", To: "zzz"}, events.CodeNotFound, "penstock history")

	s.apply(environmentDoc("production", "secrets: {key: 'env:KEY'}", "rollback: {disabled: true, reason: Revert the commit instead.}"))
	s.wantRejected("ana", events.VerbEnvRollback, req, events.CodeConflict, "Revert the commit instead")
	s.wantRejected("ana", events.VerbEnvRestart, events.RestartEnvironment{ID: "r", Environment: "production"}, events.CodeConflict, "Revert the commit instead")
	s.apply(environmentDoc("production"), workflowDoc("shop", "", deployState("production", "done")))
	s.wantRejected("ana", events.VerbEnvRollback, req, events.CodeConflict, `secret "key"`)

	s.apply(environmentDoc("production", "secrets: {key: 'env:KEY'}"))
	s.deleteAllArtifacts()
	s.wantRejected("ana", events.VerbEnvRollback, req, events.CodeConflict, "was deleted")
	if e := s.index.Environment("production"); len(e.Holds) > 0 || len(s.runStates()) != 2 {
		t.Errorf("a rejected rollback left %d holds and %d runs", len(e.Holds), len(s.runStates()))
	}
}

func TestRollback_AfterRecordsMovedToTheAuditLog(t *testing.T) {
	s := newDirectDeployHarness(t)
	var want []string
	var runs []string
	for i := 1; i <= 70; i++ {
		runs = append(runs, s.releaseAndApprove(fmt.Sprint("v", i))...)
		want = append(want, fmt.Sprintf("v%d:replaced", i))
	}
	want[69] = "v70:live"
	s.restartEngine()
	s.wantHistory("production", strings.Join(want, " "))
	if h := s.index.Environment("production").History; len(h.Recent) > 32 || h.Pages == 0 {
		t.Errorf("the environment keeps %d deployments and has %d pages", len(h.Recent), h.Pages)
	}
	sweeper := janitor.Records{Audit: s.audit, Log: s.js.engine, Marks: s.kv, Passed: s.processedSequences, Keep: time.Hour, Now: monthsLater, Logger: s.o.Log}
	eventually(t, "the older records of the run are only in the audit log", func() bool {
		_, err := sweeper.Sweep(t.Context())
		return err == nil && s.storedRecordCount(t, runs[1]) <= 1
	})
	s.wantHistory("production", strings.Join(want, " "))
	s.rollBack("ana", events.RollbackEnvironment{Environment: "production", To: runs[1]})
	s.rollBack("ana", productionRollback)
	if got := s.history("production", false); got[0].Commit != s.commitOf("v1") || got[1].Commit != s.commitOf("v2") {
		t.Errorf("the newest deployments are %+v", got[:2])
	}
	s.verifyRecords()
}

func TestRetry_RestoringAnOlderVersionCountsAsARollback(t *testing.T) {
	s := newDirectDeployHarness(t)
	s.publishMerge("shop", "v1", time.Time{})
	s.releaseAndApprove("v2")
	h := events.History{Deployments: s.history("production", false)}
	s.mustSucceed("ana", events.VerbRetry, h.Earlier("")[0].Again("again", ""), nil)
	s.wantHistory("production", "v1:replaced v2:rolledBack v1:live")
}

func monthsLater() time.Time { return time.Now().Add(60 * 24 * time.Hour) }

// deleteAllArtifacts makes the janitor delete every artifact, by sweeping as if a
// year had passed and no artifact were in use.
func (s *deployHarness) deleteAllArtifacts() {
	s.t.Helper()
	ctx := s.t.Context()
	stream, err := s.js.work.Stream(ctx, "OBJ_"+events.BucketBlobs)
	if err != nil {
		s.t.Fatal(err)
	}
	config := stream.CachedInfo().Config
	config.MaxBytes = -1
	if _, err := s.js.work.UpdateStream(ctx, config); err != nil {
		s.t.Fatal(err)
	}
	sweeper := janitor.Artifacts{Work: s.js.work, Needed: func(context.Context) (map[string]bool, error) { return nil, nil },
		Now: func() time.Time { return time.Now().AddDate(1, 0, 0) }}
	if err := sweeper.Sweep(ctx); err != nil {
		s.t.Fatal(err)
	}
}

func TestRollback_TwoServicesInOneEnvironment(t *testing.T) {
	t.Parallel()
	shop := workflowDoc("shop", "", deployState("production", "done"))
	s := newDeployHarness(t, environmentDoc("production"), shop, strings.ReplaceAll(shop, "shop", "cart"))
	s.releaseAndApprove("v1")
	s.startRelease("cart", "cart/v5")
	s.releaseAndApprove("v2")
	s.wantRun(s.publishMerge("cart", "cart/v4", time.Time{}), events.Superseded, "newer version")
	s.rollBack("ana", productionRollback)
	s.wantHistory("production", "v1:replaced cart/v5:live v2:rolledBack v1:live")
}

func TestRollback_SummaryMarksJobsAndFailedTasks(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, "apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: production}\nspec: {target: {local: {}}}\n", workflowDoc("shop", "",
		"migrate: {task: run, environment: production, with: {artifact: '${{ build.digest }}', args: [migrate]}, next: production, onFail: production}",
		deployState("production", "cleanup"),
		"cleanup: {task: run, environment: production, with: {args: [cleanup]}, next: done, onFail: stopped}"))
	s.overrideResult = func(t *events.Task) *events.Result {
		switch {
		case t.Kind != "run":
			return nil
		case t.State == "migrate":
			return &events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "exit_3", Message: "the application failed"}}
		}
		return &events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": "live", "exitCode": 0}}
	}
	s.releaseAndApprove("v1", "v2")

	var plan events.RollbackPlan
	s.mustSucceed("ana", events.VerbEnvRollbackPlan, events.PlanRollback{Environment: "production"}, &plan)
	var got []string
	for _, task := range plan.Tasks {
		got = append(got, fmt.Sprintf("%s live=%t outcome=%s", task.State, task.Live, task.Outcome))
	}
	if want := []string{"migrate live=false outcome=failed", "cleanup live=true outcome="}; len(got) < 2 || !slices.Equal(got[len(got)-2:], want) {
		t.Errorf("got the tasks %q, want them to end with %q", got, want)
	}
	s.verifyRecords()
}

func TestRollbackPlan_NamesOnlyApproversWhoCount(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("production", `require: [{name: on call, expression: 'approvals.exists(a, "oncall" in a.roles)'}]`),
		workflowDoc("shop", "", "approve: {approval: {environments: [production], expires: 1h}, next: production, onFail: stopped}", deployState("production", "done")))
	s.approve("jonas", s.startRelease("shop", "v1"))
	s.approve("jonas", s.startRelease("shop", "v2"))
	var plan events.RollbackPlan
	s.mustSucceed("ana", events.VerbEnvRollbackPlan, events.PlanRollback{Environment: "production"}, &plan)
	if len(plan.Approvals) != 1 {
		t.Fatalf("approvals: %+v", plan.Approvals)
	}
	var unneeded []string
	for _, p := range plan.Approvals[0].People {
		if p.Code == events.CannotUnneeded {
			unneeded = append(unneeded, p.User)
		}
	}
	if got := strings.Join(unneeded, " "); got != "ana li" {
		t.Errorf("the approvals of %q would not count, want ana and li", got)
	}
}
