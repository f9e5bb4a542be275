package run

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// missingPrerequisiteReason returns why a retry from a state would skip work that the
// state depends on, or "". That is a run task, such as a migration, on every path to
// the state, which did not succeed or was undone.
func (x *step) missingPrerequisiteReason(from string) string {
	w := x.d.Workflow
	for _, st := range w.Ordered() {
		last := lastVisitIndex(x.s.Path, st.Name)
		if last < 0 || st.Name == from || !x.hasRunTask(st) || !dominates(w, st.Name, from) {
			continue
		}
		// leadsToFrom reports whether the workflow itself continues to the state from next.
		leadsToFrom := func(next ...string) bool { return canReach(w, next, from, map[string]bool{st.Name: true}) }
		if outcome := x.s.Path[last].Outcome; outcome != events.Succeeded && !leadsToFrom(statesAfter(st, outcome)...) {
			return fmt.Sprintf("every path to %s goes through %s, which %s; retry from there", from, st.Name, render.Outcome(outcome))
		}
		for _, later := range x.s.Path[last+1:] {
			if undo := w.Spec.States[later.State]; undo != nil && slices.Contains(undo.Compensate, st.Name) && hasUndo(st) && !leadsToFrom(undo.Name) {
				return fmt.Sprintf("every path to %s goes through %s, which was undone in %s; retry from %[2]s", from, st.Name, undo.Name)
			}
		}
	}
	return ""
}

func lastVisitIndex(path []Visited, state string) int {
	for i, p := range slices.Backward(path) {
		if p.State == state {
			return i
		}
	}
	return -1
}

// statesAfter returns the states that may follow an outcome of st.
func statesAfter(st *workflows.State, outcome string) (next []string) {
	for _, arm := range st.Arms() {
		if arm.Takes(outcome) {
			next = append(next, arm.To)
		}
	}
	for _, arm := range st.Events {
		next = append(next, arm.To)
	}
	return next
}

func (x *step) hasRunTask(st *workflows.State) bool {
	for _, b := range st.Bodies() {
		if x.d.Kinds[b.Task].IsBuiltinRun() {
			return true
		}
	}
	return false
}

func hasUndo(st *workflows.State) bool {
	for _, b := range st.Bodies() {
		if b.Undo != nil {
			return true
		}
	}
	return false
}
