package service

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// The upcoming states follow the path to success: conditions are assumed to be true,
// and cycles terminate.
func TestAddUpcomingStates(t *testing.T) {
	t.Parallel()
	when := &workflows.Expr{Source: "tests.failed == 0"}
	w := &workflows.Workflow{Spec: workflows.WorkflowSpec{States: map[string]*workflows.State{
		"tests":    {Name: "tests", Transitions: []*workflows.Transition{{When: &workflows.Expr{Source: "tests.failed > 9"}, To: "stopped"}, {When: when, To: "approve"}, {To: "stopped"}}},
		"approve":  {Name: "approve", Approval: &workflows.Approval{}, Next: "released", OnFail: "stopped"},
		"released": {Name: "released", Final: "succeeded"},
		"stopped":  {Name: "stopped", Final: "failed"},
		"again":    {Name: "again", Next: "repair", OnFail: "stopped"},
		"repair":   {Name: "repair", Next: "again", OnFail: "stopped"},
	}}}
	for at, want := range map[string][]events.StateAhead{
		"tests":   {{State: "approve", Kind: "approval"}, {State: "released", Kind: "final", Outcome: "succeeded"}},
		"again":   {{State: "repair", Kind: "task"}},
		"unknown": nil,
	} {
		v := events.RunView{Path: []events.Step{{State: at}}}
		addUpcomingStates(w, &run.State{At: at}, &v)
		if diff := cmp.Diff(want, v.Ahead); diff != "" {
			t.Errorf("after %s: %s", at, diff)
		}
		if at == "tests" && v.Path[0].Kind != "task" {
			t.Errorf("the kind of %s is %q", at, v.Path[0].Kind)
		}
	}
}
