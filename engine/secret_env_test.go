package engine

import (
	"reflect"
	"testing"
)

func TestSecretEnv_ReachesOnlyDeployments(t *testing.T) {
	t.Parallel()
	production := func(reference string) string {
		return environmentDoc("production", "secretEnv: {DATABASE_URL: '"+reference+"'}", "secrets: {other: 'env:OTHER'}")
	}
	s := newDeployHarness(t, production("env:OLD"), workflowDoc("shop", "", commandState("smoke", "production", "production"), deployState("production", "done")))
	wantLatest := func(reference string) {
		t.Helper()
		got := s.deployed[len(s.deployed)-1].Environment
		variables := got.Target["command"].(map[string]any)["env"]
		if !reflect.DeepEqual(got.Secrets, map[string]string{"DATABASE_URL": reference}) || !reflect.DeepEqual(variables, map[string]any{"DATABASE_URL": "secret:DATABASE_URL"}) {
			t.Errorf("the deployment got %+v, want %s", got, reference)
		}
	}
	s.releaseAndApprove("v1", "v2")
	wantLatest("env:OLD")
	for _, task := range s.started {
		if task.Kind == "command" && len(task.Environment.Secrets) > 0 {
			t.Errorf("a command got %v", task.Environment.Secrets)
		}
	}

	s.apply(production("env:NEW"))
	s.rollBack("ana", productionRollback)
	wantLatest("env:NEW")
	s.verifyRecords()
}
