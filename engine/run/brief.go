package run

import (
	"context"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// doingByPriority lists the values of RunView.Doing, most important first. A run
// that does several things reports the first that applies.
var doingByPriority = []string{events.DoingPaused, events.DoingPeople, events.DoingStuck, events.DoingWatching, events.DoingWorking,
	events.DoingHeld, events.DoingFrozen, events.DoingQueued, events.DoingWaits}

// Brief fills in the short status fields of v: what the run is doing and why.
// waiting is the result of Why, with any details that the caller has added.
func Brief(d Definitions, s *State, v *events.RunView, waiting []events.WaitReason) {
	if s.Done() {
		v.Short = render.End(s.Outcome, s.endReason())
		return
	}
	v.Short, v.Doing = render.Waiting(waiting), events.DoingWorking
	main, at := (*events.WaitReason)(nil), len(doingByPriority)
	for i := range waiting {
		if n := slices.Index(doingByPriority, classifyWait(d, s, &waiting[i])); n < at {
			main, at = &waiting[i], n
		}
	}
	if main != nil {
		v.Doing, v.Since, v.Until = doingByPriority[at], main.Since, main.Until
	}
	if n := len(s.Path); v.Since == nil && n > 0 {
		v.Since = timePtr(s.Path[n-1].In)
	}
}

// classifyWait maps a wait reason to a value of RunView.Doing.
func classifyWait(d Definitions, s *State, r *events.WaitReason) string {
	env := d.Now.Known(r.Environment)
	switch r.What {
	case events.WaitPaused:
		return events.DoingPaused
	case events.WaitPool:
		return events.DoingStuck
	case events.WaitApproval, events.WaitRule:
		switch {
		case slices.ContainsFunc(r.Rules, isBrokenRule):
			return events.DoingStuck
		case r.What == events.WaitApproval && !s.Open.Unasked:
			return events.DoingPeople
		}
	case events.WaitHeld:
		if r.Environment == "" { // without an environment, a condition is holding the run rather than a deployment window
			return events.DoingStuck
		}
		return s.classifyClosure(env)
	case events.WaitEnvironment:
		if d.Now.Environment(env) == nil {
			return events.DoingStuck
		}
	case events.WaitWindow, events.WaitPeople:
		return s.classifyClosure(env)
	case events.WaitAnalysis:
		if door := s.Doors[env]; door != nil && !door.Open && door.AtEnd == "hold" {
			return s.classifyClosure(env)
		}
		return events.DoingWatching
	case events.WaitTask, events.WaitUndo:
		return events.DoingWorking
	case events.WaitLock, events.WaitKey:
		return events.DoingQueued
	}
	return events.DoingWaits
}

// isBrokenRule reports whether a rule cannot be evaluated regardless of any votes,
// because the failing part does not read them.
func isBrokenRule(r events.RuleReason) bool {
	return r.Error != "" && slices.ContainsFunc(r.Parts, func(p events.EvaluationPart) bool {
		return p.Error != "" && !strings.Contains(p.Source, "approvals") && !strings.Contains(p.Source, "rejections")
	})
}

// classifyClosure returns the value of RunView.Doing for a run that an environment
// is keeping out.
func (s *State) classifyClosure(env string) string {
	switch door := s.Doors[env]; {
	case s.Off[env] != "":
		return events.DoingHeld
	case door == nil || door.Open:
	case door.closure().Kind == events.ClosedByFreeze:
		return events.DoingFrozen
	case door.closure().Kind == events.ClosedByHold:
		return events.DoingHeld
	}
	return events.DoingWaits
}

// Progress returns a run's current step and the total number of steps on the
// shortest path to success. If success is no longer reachable, it uses the last
// state from which it was. Both numbers are 0 if the position is unknown.
func Progress(w *workflows.Workflow, s *State) (step, steps int) {
	ahead := ToSuccess(w)
	behind := stateDistances(w, func(name string, _ *workflows.State) bool { return name == w.Spec.Initial }, false)
	at := s.At
	for _, p := range slices.Backward(s.Path) {
		if _, leads := ahead[at]; leads {
			break
		}
		at = p.State
	}
	left, leads := ahead[at]
	done, known := behind[at]
	if !leads || !known {
		return 0, 0
	}
	return done + 1, done + 1 + left
}

// ToSuccess returns the number of transitions to success from each state that can
// reach it.
func ToSuccess(w *workflows.Workflow) map[string]int {
	return stateDistances(w, func(_ string, st *workflows.State) bool { return st.Final == events.Succeeded }, true)
}

// stateDistances returns the number of transitions from the states that from selects
// to each reachable state. If back is true, it follows transitions in reverse.
func stateDistances(w *workflows.Workflow, from func(string, *workflows.State) bool, back bool) map[string]int {
	next, far := map[string][]string{}, map[string]int{}
	var reached []string
	for _, name := range sortedKeys(w.Spec.States) {
		st := w.Spec.States[name]
		if from(name, st) {
			reached, far[name] = append(reached, name), 0
		}
		for _, arm := range st.Arms() {
			if back {
				next[arm.To] = append(next[arm.To], name)
			} else {
				next[name] = append(next[name], arm.To)
			}
		}
	}
	for len(reached) > 0 {
		at := reached[0]
		reached = reached[1:]
		for _, name := range next[at] {
			if _, seen := far[name]; !seen {
				reached, far[name] = append(reached, name), far[at]+1
			}
		}
	}
	return far
}

// CanApprove reports whether an approval from the sender of an input would count
// now.
func CanApprove(d Definitions, s *State, in record.Input, now int64) bool {
	if s.Open == nil || s.Open.Unasked {
		return false
	}
	x := &step{ctx: context.Background(), d: d.For(s), s: s.clone(), in: in, credential: in.By, now: max(now, s.Now), dryRun: true}
	x.in.Decide = &events.Decide{Decision: events.Approve, Content: s.Open.Content}
	x.updateUserNames()
	x.revokeIneligibleVotes(x.s.Open)
	x.in.By = x.canonicalVoter(d.Now.Person(x.credential))
	roles, instead := x.effectiveRoles(x.s.Open, x.in.By, x.senderRoles())
	approved := slices.ContainsFunc(activeDecisions(x.s.Open.Said, events.Approve, x.now), func(w Decision) bool { return w.User == x.in.By })
	if _, reason := x.checkDecisionCurrent(x.s.Open, x.in.Decide); approved || reason != "" {
		return false
	}
	_, reason := x.checkDecisionAllowed(x.s.Open, x.in.Decide, roles, instead)
	return reason == "" && x.newVoteAnalysis(x.s.Open).counts(x.in.By, roles)
}

// Concerns reports whether a run has entered an environment or is waiting to enter
// it.
func (s *State) Concerns(env string) bool { return slices.Contains(s.ConcernedEnvironments(), env) }

// ConcernedEnvironments returns the sorted environments for which Concerns is true.
func (s *State) ConcernedEnvironments() []string {
	names := append(sortedKeys(s.Grants), sortedKeys(s.Doors)...)
	if s.Open != nil {
		names = append(names, s.Open.About()...)
	}
	for _, a := range s.Given {
		names = append(names, a.Envs...)
	}
	for _, t := range s.Tasks {
		names = append(names, t.Env)
	}
	for _, e := range s.Effects {
		names = append(names, e.Env)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
}
