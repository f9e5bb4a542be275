package run

import (
	"cmp"
	"fmt"

	"github.com/penstock-cd/penstock/events"
)

// checkInvariants returns an error if the run would violate an invariant by entering
// the state to or, if to is empty, by ending with outcome. An invariant that cannot
// be evaluated counts as violated.
func (x *step) checkInvariants(to, outcome string) error {
	if len(x.d.Workflow.Spec.Invariants) == 0 {
		return nil
	}
	if to != "" {
		outcome = ""
		if st := x.d.Workflow.Spec.States[to]; st != nil {
			outcome = st.Final
		}
	}
	if outcome != "" && x.s.Cancel != nil {
		outcome = events.Cancelled
	}
	extra := x.invariantScope(to, outcome)
	for i, inv := range x.d.Workflow.Spec.Invariants {
		broken, err := x.evalWorkflowRule(inv.Never, fmt.Sprintf("spec.invariants[%d].never", i), extra)
		switch {
		case err != nil:
			return fmt.Errorf("cannot evaluate an invariant: %w", err)
		case broken:
			return fmt.Errorf("%s would violate the invariant `never: %s`%s", cmp.Or(prefixIfSet("moving to ", to), "ending as "+outcome), inv.Never.Source, parenthesize(inv.Message))
		}
	}
	return nil
}

// invariantScope returns the variables that invariants read: the run's history,
// including its next step.
func (x *step) invariantScope(to, outcome string) map[string]any {
	entered, approved := map[string]any{}, map[string]any{}
	for name := range x.d.Workflow.Spec.States {
		entered[name] = x.s.Visits[name] > 0 || name == to
	}
	for _, a := range x.s.Given {
		if !a.Implicit && a.Step == 0 {
			approved[a.State] = true
		}
	}
	return map[string]any{"entered__": entered, "approved__": approved, "outcome__": outcome, "labels": toAnyMap(x.s.Labels)}
}
