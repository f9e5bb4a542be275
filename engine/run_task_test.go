package engine

import (
	"fmt"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// newMigrationHarness returns a harness whose workflow shop migrates before it deploys,
// and a counter of the migrations.
func newMigrationHarness(t *testing.T) (s *deployHarness, migrations *int) {
	t.Parallel()
	const production = "apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: production}\nspec: {target: {local: {}}, promotesFrom: staging}"
	const migrate = "migrate: {task: run, environment: production, with: {artifact: '${{ build.digest }}', args: [migrate]}, next: %s, onFail: stopped}"
	s = newDeployHarness(t, environmentDoc("staging"), production, workflowDoc("job", "", fmt.Sprintf(migrate, "done")),
		workflowDoc("shop", "", deployState("staging", "approve"), approveState("production", "migrate"), fmt.Sprintf(migrate, "production"), deployState("production", "done")))
	migrations = new(0)
	s.overrideResult = func(task *events.Task) *events.Result {
		if task.Kind != "run" {
			return nil
		}
		*migrations++
		return &events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": task.With["artifact"], "exitCode": 0}}
	}
	return s, migrations
}

func TestRunTask_SharesTheApprovalAndIsSkippedByARollback(t *testing.T) {
	s, migrations := newMigrationHarness(t)
	for _, version := range []string{"v1", "v2"} {
		id := s.startRelease("shop", version)
		s.approve("li", id)
		s.wantRun(id, events.Succeeded, "")
	}
	s.approve("li", s.rollBack("ana", productionRollback).Run.ID)
	s.wantDeployed("production", "v1 v2 v1")
	if *migrations != 2 {
		t.Errorf("got %d migrations, want one for each release", *migrations)
	}
	s.verifyRecords()
}

func TestRunTask_RejectsAMarkedArtifact(t *testing.T) {
	s, _ := newMigrationHarness(t)
	s.releaseAndApprove("v1")
	s.mustSucceed("ana", events.VerbArtifactMark, events.MarkArtifact{ID: s.nextRequestID(), Artifact: s.digestOf("v1"), Reason: "corrupts orders"}, nil)
	s.wantRun(s.startRelease("job", "v1"), events.Failed, "ana marked it as bad (corrupts orders)")
	s.verifyRecords()
}
