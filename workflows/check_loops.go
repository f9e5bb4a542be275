package workflows

import (
	"slices"

	"github.com/penstock-cd/penstock/workflows/internal/paths"
)

// checkLoops reports cycles that can repeat forever without outside input. A cycle
// is bounded if one of its transitions is disabled by the visit count of a state
// that every iteration passes, or if it needs a human decision or an event to
// continue.
func (k *docChecker) checkLoops(f *flowGraph, ends []bool) {
	bound := map[*paths.Edge][]int{}
	for i, out := range f.From {
		for _, e := range out {
			if f.reachable[i] && e.To != paths.End && !f.needsExternalInput(e) {
				bound[e] = f.boundingStates(e)
			}
		}
	}
	loops := f.Loops(bound)
	for _, part := range loops.Parts() {
		if !ends[part[0]] {
			continue // checkTermination already reported that the run cannot end from here
		}
		first := f.states[part[0]]
		for _, i := range part {
			if s := f.states[i]; s.Index < first.Index {
				first = s
			}
		}
		if slices.ContainsFunc(part, func(i int) bool {
			return slices.ContainsFunc(f.states[i].Transitions, func(t *Transition) bool { return t.When != nil && t.When.Program == nil })
		}) {
			continue // a condition failed to compile, which is already reported
		}
		way := loops.Round(f.stateIndex[first.Name])
		k.errorAtKey(Join("spec.states", first.Name), "unbounded-loop", `add a condition to one of its transitions, such as visits("`+first.Name+`") < 3`,
			"this loop can repeat forever: %s", f.Told(way, f.stateIndex[first.Name]))
	}
}

// needsExternalInput reports whether an edge is taken only after a human decision or
// an event.
func (f *flowGraph) needsExternalInput(e *paths.Edge) bool {
	s := f.states[e.From]
	switch {
	case e.Event != "" || e.Cancelled:
		return true
	case s.Rollout() != nil:
		return e.Outcome == "rejected"
	case s.Approval != nil:
		return e.Outcome == "rejected" || e.Outcome == "succeeded" && s.Approval.Auto == nil
	case s.Wait != nil:
		return s.Wait.Event != "" && e.Outcome == "succeeded"
	}
	return false
}

// boundingStates returns the states whose visit counts eventually disable an edge,
// because its condition fails or an earlier transition is taken instead.
func (f *flowGraph) boundingStates(e *paths.Edge) []int {
	var closing []int
	for n, arm := range f.states[e.From].Arms() {
		if !arm.Takes(e.Outcome) {
			continue
		}
		cond := f.reading.condOf(arm.When)
		for _, name := range cond.countedStates() {
			at, ok := f.stateIndex[name]
			if !ok || slices.Contains(closing, at) {
				continue
			}
			holds := cond.evaluate(assumptions{outcome: e.Outcome, oftenVisited: name})
			if n == e.Arm && holds == no || n != e.Arm && holds == yes {
				closing = append(closing, at)
			}
		}
		if n == e.Arm {
			break
		}
	}
	return closing
}
