package engine

import (
	"reflect"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

const (
	namedWeb    = "artifacts: {web: '${{ build.digest }}'}"
	namedWorker = "artifacts: {worker: '${{ second.digest }}'}"
	namedBoth   = "artifacts: {web: '${{ build.digest }}', worker: '${{ second.digest }}'}"
)

// namedWorkflow returns a workflow that builds the artifacts web and worker and then
// goes to the state first. deploy holds additional YAML keys for its deploy state.
func namedWorkflow(name, first, deploy, next string, states ...string) string {
	return workflowDoc(name, "", append([]string{
		"second: {task: build, with: {repository: /shop, commit: '${{ inputs.commit }}', artifact: -worker}, next: " + first + ", onFail: stopped}",
		"deploy: {deploy: {strategy: recreate, " + deploy + "}, next: " + next + ", onFail: stopped}"}, states...)...)
}

// newNamedArtifactsHarness returns a harness with the workflows both, web and
// worker, which deploy those names to staging.
func newNamedArtifactsHarness(t *testing.T, more ...string) *deployHarness {
	t.Parallel()
	return newDeployHarness(t, append([]string{environmentDoc("staging"), toStagingWorkflow("both", namedBoth), toStagingWorkflow("web", namedWeb),
		toStagingWorkflow("worker", namedWorker)}, more...)...)
}

func toStagingWorkflow(name, deploy string) string {
	return namedWorkflow(name, "deploy", "environment: staging, "+deploy, "done")
}

// wantNamed checks the versions of web and worker in the last deploy task's inputs
// and in staging's history.
func (s *deployHarness) wantNamed(web, worker string) {
	s.t.Helper()
	want := map[string]any{"web": s.digestOf(web), "worker": s.digestOf(worker + "-worker")}
	live := map[string]any{}
	for _, l := range s.index.Environment("staging").History.Live {
		live[l.Name] = l.Ref
	}
	if got := s.deployed[len(s.deployed)-1].With["artifacts"]; !reflect.DeepEqual(got, want) || !reflect.DeepEqual(live, want) {
		s.t.Errorf("the task has %v and the environment %v, want %s and %s", got, live, web, worker)
	}
}

// wantKept checks the named artifacts that the last deploy task was told to leave
// unchanged.
func (s *deployHarness) wantKept(names ...any) {
	s.t.Helper()
	if got, _ := s.deployed[len(s.deployed)-1].With["keep"].([]any); !reflect.DeepEqual(got, names) {
		s.t.Errorf("the task keeps %v, want %v", got, names)
	}
}

func TestNamedArtifacts(t *testing.T) {
	s := newNamedArtifactsHarness(t, environmentDoc("production", "promotesFrom: staging"), namedWorkflow("promote", "deploy", "environment: production, "+namedBoth, "done"),
		namedWorkflow("trial", "deploy", "environment: staging, "+namedWorker, "undo", "undo: {compensate: [deploy], next: done, onFail: stopped}"))
	s.startRelease("both", "v1")
	s.startRelease("worker", "v2")
	s.wantNamed("v1", "v2")
	s.wantKept("web")
	s.startRelease("web", "v3")
	s.wantNamed("v3", "v2")
	s.startRelease("trial", "v4")
	s.wantNamed("v3", "v2")
	s.wantRun(s.startRelease("promote", "v3"), "", "has not") // promotion is blocked, because v3's worker artifact was never in staging
	s.wantRun(s.publishMerge("both", "v2", time.Time{}), events.Superseded, "newer version")
	if plan := s.restart("ana", "staging").Plan; len(plan.Target.Artifacts) != 2 {
		t.Errorf("the summary of a restart of both names has %+v", plan.Target.Artifacts)
	}
	s.wantKept()
	s.wantNamed("v3", "v2")

	s.rollBack("ana", stagingRollback)
	s.wantNamed("v1", "v2")
	s.rollBack("ana", stagingRollback)
	s.wantNamed("v1", "v1")
	s.wantRun(s.startRelease("promote", "v1"), events.Succeeded, "")
	s.verifyRecords()
}

func TestNamedArtifacts_UndoLeavesNamesThatOthersDeployed(t *testing.T) {
	s := newNamedArtifactsHarness(t, namedWorkflow("trial", "deploy", "environment: staging, "+namedWeb, "ask",
		"ask: {approval: {quorum: [{role: managers, count: 1}]}, next: undo, onFail: stopped}", "undo: {compensate: [deploy], next: done, onFail: stopped}"))
	s.startRelease("both", "v1")
	s.startRelease("worker", "v2")
	trial := s.startRelease("trial", "v3")
	s.startRelease("worker", "v4")
	s.approve("li", trial)
	s.wantRun(trial, events.Succeeded, "")
	s.wantNamed("v1", "v4")
	s.wantKept("worker")

	trial = s.startRelease("trial", "v5")
	s.approve("li", trial)
	s.wantNamed("v1", "v4")

	trial = s.startRelease("trial", "v6")
	s.startRelease("web", "v7")
	s.approve("li", trial)
	s.wantRun(trial, events.Failed, "")
	s.wantNamed("v7", "v4")
	s.verifyRecords()
}

func TestNamedArtifacts_AllReturnAfterAStopOrAnUnnamedArtifact(t *testing.T) {
	s := newNamedArtifactsHarness(t, toStagingWorkflow("plain", "artifact: '${{ build.digest }}'"))
	s.startRelease("both", "v1")
	s.startRelease("worker", "v2")
	s.mustSucceed("ana", events.VerbEnvStop, events.StopEnvironment{ID: "stop", Environment: "staging"}, nil)
	s.restart("ana", "staging")
	s.wantNamed("v1", "v2")
	if stop := s.history("staging", false)[1]; stop.Kind != events.KindStop || stop.Status != events.DeploymentReplaced {
		t.Errorf("the stop is %+v", stop)
	}

	s.startRelease("web", "v3")
	s.startRelease("plain", "v4")
	s.rollBack("ana", stagingRollback)
	s.wantNamed("v3", "v2")
}

func TestNamedArtifacts_KeepTheirOwnSettingsAndApprovals(t *testing.T) {
	for name, workflow := range map[string]string{
		"settings": toStagingWorkflow("shop", namedWeb+", with: {args: [fast]}"),
		"approval": namedWorkflow("shop", "approve", "environment: staging, "+namedWeb, "done", approveState("staging", "deploy")),
	} {
		t.Run(name, func(t *testing.T) {
			s := newNamedArtifactsHarness(t, workflow)
			web, worker := s.releaseAndApprove("v1")[0], s.startRelease("worker", "v2")
			s.startRelease("both", "v3")
			s.wantRejected("ana", events.VerbEnvRollback, stagingRollback, events.CodeConflict, "--to "+web+", then penstock rollback staging --to "+worker)

			first := s.rollBack("ana", events.RollbackEnvironment{Environment: "staging", To: web}).Run.ID
			if name == "approval" {
				s.approve("li", first)
			}
			s.rollBack("ana", events.RollbackEnvironment{Environment: "staging", To: worker})
			s.wantNamed("v1", "v2")
		})
	}
}

func TestNamedArtifacts_PlanShowsTheNameThatItReplaces(t *testing.T) {
	s := newNamedArtifactsHarness(t)
	first, second := s.startRelease("web", "v1"), s.startRelease("web", "v2")
	s.startRelease("worker", "v3")
	if plan := s.rollBack("ana", events.RollbackEnvironment{Environment: "staging", To: first}).Plan; plan.Current.Run != second {
		t.Errorf("the current version is %+v", plan.Current)
	}
}

func TestNamedArtifacts_RestartSkipsNamesWithOtherSettings(t *testing.T) {
	s := newNamedArtifactsHarness(t, toStagingWorkflow("shop", namedWeb+", with: {args: [fast]}"))
	restartDue := func() bool {
		var list events.Environments
		s.mustSucceed("ana", events.VerbEnvironments, nil, &list)
		return list.Environments[0].RestartDue
	}
	web := s.startRelease("shop", "v1")
	s.startRelease("worker", "v2")
	s.apply(environmentDoc("staging", "config: {db: new}"))
	plan := s.restart("ana", "staging").Plan
	s.wantKept("web")
	if len(plan.Warnings) != 1 || !restartDue() {
		t.Errorf("after a restart of worker, the warnings are %q and restartDue is %t", plan.Warnings, restartDue())
	}
	if s.rollBack("ana", events.RollbackEnvironment{Environment: "staging", To: web}); restartDue() {
		t.Error("a restart is still due")
	}
}

func TestDeployed_HasNoSingleArtifactOfSeveral(t *testing.T) {
	s := newNamedArtifactsHarness(t, environmentDoc("production"), workflowDoc("promote", "",
		`promote: {deploy: {environment: production, strategy: recreate, artifact: '${{ deployed("staging").artifact }}'}, next: done}`))
	s.startRelease("both", "v1")
	s.wantRun(s.startRelease("promote", "v1"), events.Failed, "")
	s.wantDeployed("production", "")
}
