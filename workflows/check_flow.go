package workflows

import (
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows/internal/paths"
)

// Compiled returns the problems that can be found only after a document's
// expressions are compiled: reachability, missing outputs and endless loops. reading
// must belong to doc.
func (ck *Checker) Compiled(doc any, reading *Reading) []Problem {
	_, _, origin := Head(doc)
	k := &docChecker{Checker: ck, reading: reading, origin: origin.Pos}
	switch d := doc.(type) {
	case *Workflow:
		if !TooLarge(d) {
			k.checkControlFlow(d)
		}
	case *Environment:
		k.checkRuleReads(d.Spec.Require, []string{d.Metadata.Name})
	case *Policy:
		k.checkPolicyReads(d)
	case *Channel:
		r := &readChecker{docChecker: k, reported: map[string]bool{}}
		for _, name := range sortedKeys(d.Spec.Templates) {
			r.rejectRunErrorReads(Join("spec.templates", name), d.Spec.Templates[name], "notifications are also sent when nothing has failed")
		}
	}
	return k.collectProblems()
}

// checkControlFlow runs the checks that depend on the transitions between states.
func (k *docChecker) checkControlFlow(w *Workflow) {
	f := newFlowGraph(k.catalog, w, k.reading)
	for _, s := range f.states {
		if len(kindKeys(s)) == 1 && s.Kind() != "final" {
			k.checkTransitions(f, s)
		}
	}
	if w.Spec.States[w.Spec.Initial] == nil {
		return
	}
	k.checkReachability(f)
	k.checkLoops(f, k.checkTermination(f))
	k.checkOutputReads(f)
	k.checkStateOrder(f)
	k.checkBoundPlans(f)
	k.checkConstantMembers(f)
	k.checkLockOrder(f)
	k.checkApprovalRules(w)
	for i, t := range w.Spec.Triggers {
		k.warnAnyBranch(indexPath("spec.triggers", i), t)
	}
	k.checkMetricQueries(w)
	for i := range w.Spec.Invariants {
		k.checkInvariant(f, i)
	}
}

// flowGraph is the transition graph of a workflow, with one edge per outcome.
type flowGraph struct {
	paths.Graph
	catalog    *Catalog
	workflow   *Workflow
	reading    *Reading
	states     []*State // in file order
	stateIndex map[string]int
	reachable  []bool // from the initial state
}

func newFlowGraph(c *Catalog, w *Workflow, reading *Reading) *flowGraph {
	f := &flowGraph{catalog: c, workflow: w, reading: reading, states: w.Ordered(), stateIndex: map[string]int{}}
	for i, s := range f.states {
		f.stateIndex[s.Name] = i
		f.Names = append(f.Names, s.Name)
	}
	for i := range f.states {
		f.From = append(f.From, f.outgoingEdges(i))
	}
	f.reachable = make([]bool, len(f.states))
	f.Initial = paths.End
	if first, ok := f.stateIndex[w.Spec.Initial]; ok {
		f.Initial = first
		for i, by := range f.Search(first, func(*paths.Edge) bool { return true }) {
			f.reachable[i] = i == first || by != nil
		}
	}
	return f
}

// outgoingEdges returns the edges that leave state i.
func (f *flowGraph) outgoingEdges(i int) []*paths.Edge {
	s := f.states[i]
	if s.Kind() == "final" {
		return nil
	}
	var out []*paths.Edge
	add := func(e paths.Edge, name string) {
		to, ok := f.stateIndex[name]
		if !ok {
			return // unknown states are reported by checkTransitionTargets
		}
		e.From, e.To = i, to
		out = append(out, &e)
	}
	for _, arm := range s.Events {
		add(paths.Edge{Event: arm.Event}, arm.To)
	}
	for _, outcome := range possibleOutcomes(f.catalog, s) {
		taken := false
		for n, arm := range s.Arms() {
			holds := f.matchesOutcome(arm, outcome)
			if holds == no {
				continue
			}
			add(paths.Edge{Outcome: outcome, Arm: n}, arm.To)
			if taken = holds == yes; taken {
				break
			}
		}
		if !taken {
			out = append(out, &paths.Edge{From: i, To: paths.End, Outcome: outcome})
		}
	}
	if f.workflow.Spec.OnCancel != "" {
		add(paths.Edge{Cancelled: true}, f.workflow.Spec.OnCancel)
	}
	return out
}

// matchesOutcome reports whether a transition is taken for an outcome, assuming that
// no earlier one is.
func (f *flowGraph) matchesOutcome(arm *Transition, outcome string) tristate {
	switch {
	case !arm.Takes(outcome):
		return no
	case arm.When == nil:
		return yes
	}
	return f.reading.condOf(arm.When).evaluate(assumptions{outcome: outcome})
}

// needsNoTransition reports whether an outcome may end the run without a transition.
func needsNoTransition(outcome string) bool { return outcome == "cancelled" || outcome == "superseded" }

// checkTransitions checks that each transition of a state can be taken and that each
// outcome has one.
func (k *docChecker) checkTransitions(f *flowGraph, s *State) {
	path := Join("spec.states", s.Name)
	arms := s.Arms()
	if len(arms) == 0 && len(s.Events) == 0 {
		k.errorAtKey(path, "dead-end", "add next, or make it a final state", "state %q has no transition", s.Name)
		return
	}
	can := possibleOutcomes(f.catalog, s)
	open := slices.Clone(can)
	for i, arm := range arms {
		at := path + "." + arm.Key
		if arm.Key == "" {
			at = indexPath(path+".transitions", i)
		}
		never := func(o string) bool { return f.matchesOutcome(arm, o) == no }
		if !slices.ContainsFunc(open, func(o string) bool { return !never(o) }) {
			k.reportDeadTransition(s, arm, at, can, never)
		}
		open = slices.DeleteFunc(open, func(o string) bool { return f.matchesOutcome(arm, o) == yes })
	}
	if open = slices.DeleteFunc(open, needsNoTransition); len(open) > 0 {
		k.warnAtKey(path, "uncovered-outcome", "add onFail, which handles every outcome without its own transition",
			"state %q may have no transition for %s, so the run would end there with that outcome", s.Name, strings.Join(open, ", "))
	}
}

// reportDeadTransition reports a transition that is never taken. As a catch-all,
// onFail is allowed even if no outcomes are left for it.
func (k *docChecker) reportDeadTransition(s *State, arm *Transition, at string, can []string, never func(string) bool) {
	if slices.ContainsFunc(can, func(o string) bool { return !never(o) }) {
		if arm.Key != "onFail" || slices.ContainsFunc(s.Transitions, func(t *Transition) bool { return t.When == nil }) {
			k.errorAtKey(at, "never-taken", "the first matching transition wins; reorder them, or remove this one", "this transition is never taken because earlier ones handle every outcome")
		}
		return
	}
	switch arm.Key {
	case "onFail":
	case "":
		k.errorAtKey(at, "never-taken", s.Name+" can end only with "+render.Or(can), "this transition is never taken because its condition is never true")
	default:
		hint := map[string]string{"onReject": "add an approval step", "onExpire": "set expires on the approval", "onTimeout": "set event and timeout on the wait",
			"onInconclusive": "a repeatable task is retried instead"}[arm.Key]
		k.errorAtKey(at, "never-taken", hint, "this transition is never taken because state %q can end only with %s", s.Name, render.Or(can))
	}
}

func (k *docChecker) checkReachability(f *flowGraph) {
	for i, s := range f.states {
		if !f.reachable[i] {
			hint := "add a transition to it, or remove it"
			if f.workflow.Spec.Extends != "" {
				hint += fmt.Sprintf("; to remove a state inherited from the template, set %s: null", s.Name)
			}
			k.errorAtKey(Join("spec.states", s.Name), "unreachable", hint, "state %q is unreachable", s.Name)
		}
	}
}

// checkTermination reports states from which the run can never end. It returns, for
// each state, whether the run can end from there.
func (k *docChecker) checkTermination(f *flowGraph) []bool {
	ends := make([]bool, len(f.states))
	leads := func(e *paths.Edge) bool {
		return e.To == paths.End && !needsNoTransition(e.Outcome) || e.To != paths.End && ends[e.To]
	}
	for again := true; again; {
		again = false
		for i, out := range slices.Backward(f.From) { // iterating backward converges faster, because most edges point forward
			if !ends[i] && (len(out) == 0 || slices.ContainsFunc(out, leads)) {
				ends[i], again = true, true
			}
		}
	}
	for i, s := range f.states {
		if f.reachable[i] && !ends[i] {
			k.errorAtKey(Join("spec.states", s.Name), "endless", "add a transition to a final state", "the run can never end once it enters state %q", s.Name)
		}
	}
	return ends
}

// hasOutputs returns a paths.Fact that is true while the state's latest visit
// succeeded, which makes its outputs available.
func hasOutputs(state int) paths.Fact {
	return func(e *paths.Edge, was bool) bool {
		if e.From != state {
			return was
		}
		return e.Outcome == "succeeded"
	}
}
