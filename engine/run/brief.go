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

// urgent lists what a run does, what its readers want to know of first: of a run
// that does several things, the first one is told.
var urgent = []string{events.DoingPaused, events.DoingPeople, events.DoingStuck, events.DoingWatching, events.DoingWorking,
	events.DoingHeld, events.DoingFrozen, events.DoingQueued, events.DoingWaits}

// Brief says of a run in few words what it does and why. waiting is what Why
// gives, with what others know of it.
func Brief(d Definitions, s *State, v *events.RunView, waiting []events.WaitReason) {
	if s.Done() {
		v.Short = render.End(s.Outcome, s.endReason())
		return
	}
	v.Short, v.Doing = render.Waiting(waiting), events.DoingWorking
	main, at := (*events.WaitReason)(nil), len(urgent)
	for i := range waiting {
		if n := slices.Index(urgent, doing(d, s, &waiting[i])); n < at {
			main, at = &waiting[i], n
		}
	}
	if main != nil {
		v.Doing, v.Since, v.Until = urgent[at], main.Since, main.Until
	}
	if n := len(s.Path); v.Since == nil && n > 0 {
		v.Since = timePtr(s.Path[n-1].In)
	}
}

// doing is one word for what a run does that waits for something.
func doing(d Definitions, s *State, r *events.WaitReason) string {
	env := d.Now.Known(r.Environment)
	switch r.What {
	case events.WaitPaused:
		return events.DoingPaused
	case events.WaitPool:
		return events.DoingStuck
	case events.WaitApproval, events.WaitRule:
		switch {
		case slices.ContainsFunc(r.Rules, unclear):
			return events.DoingStuck
		case r.What == events.WaitApproval && !s.Open.Unasked:
			return events.DoingPeople
		}
	case events.WaitHeld:
		if r.Environment == "" { // a condition holds it, and no window
			return events.DoingStuck
		}
		return s.outside(env)
	case events.WaitEnvironment:
		if d.Now.Environment(env) == nil {
			return events.DoingStuck
		}
	case events.WaitWindow, events.WaitPeople:
		return s.outside(env)
	case events.WaitAnalysis:
		if door := s.Doors[env]; door != nil && !door.Open && door.AtEnd == "hold" {
			return s.outside(env)
		}
		return events.DoingWatching
	case events.WaitTask, events.WaitUndo:
		return events.DoingWorking
	case events.WaitLock, events.WaitKey:
		return events.DoingQueued
	}
	return events.DoingWaits
}

// unclear reports whether a rule cannot be evaluated whatever people say: what
// fails in it does not read that.
func unclear(r events.RuleReason) bool {
	return r.Error != "" && slices.ContainsFunc(r.Parts, func(p events.EvaluationPart) bool {
		return p.Error != "" && !strings.Contains(p.Source, "approvals") && !strings.Contains(p.Source, "rejections")
	})
}

// outside is one word for what keeps a run out of an environment.
func (s *State) outside(env string) string {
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

// Progress tells how far a run is on the shortest way to success: it is in state
// step of steps. Where no way leads there any more, it is the last state from
// which one did. Both are 0 where that is not known.
func Progress(w *workflows.Workflow, s *State) (step, steps int) {
	ahead := ToSuccess(w)
	behind := distances(w, func(name string, _ *workflows.State) bool { return name == w.Spec.Initial }, false)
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

// ToSuccess counts the transitions to success from each state from which a run can succeed.
func ToSuccess(w *workflows.Workflow) map[string]int {
	return distances(w, func(_ string, st *workflows.State) bool { return st.Final == events.Succeeded }, true)
}

// distances counts the transitions from some states to each one that can be
// reached; back goes against the transitions.
func distances(w *workflows.Workflow, from func(string, *workflows.State) bool, back bool) map[string]int {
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

// CanApprove reports whether an approval that the sender of an input gives would
// count now.
func CanApprove(d Definitions, s *State, in record.Input, now int64) bool {
	if s.Open == nil || s.Open.Unasked {
		return false
	}
	x := &step{ctx: context.Background(), d: d.For(s), s: s.clone(), in: in, as: in.By, now: max(now, s.Now), mute: true}
	x.in.Decide = &events.Decide{Decision: events.Approve, Content: s.Open.Content}
	x.rename()
	x.lapse(x.s.Open)
	x.in.By = x.eyes(d.Now.Person(x.as))
	roles, instead := x.decidingRoles(x.s.Open, x.in.By, x.roles())
	approved := slices.ContainsFunc(inForce(x.s.Open.Said, events.Approve, x.now), func(w Decision) bool { return w.User == x.in.By })
	if _, reason := x.untimely(x.s.Open, x.in.Decide); approved || reason != "" {
		return false
	}
	_, reason := x.objection(x.s.Open, x.in.Decide, roles, instead)
	return reason == ""
}

// Concerns reports whether a run has been in an environment, or wants to enter it.
func (s *State) Concerns(env string) bool {
	_, has := s.Grants[env]
	_, looks := s.Doors[env]
	return has || looks || s.Open != nil && slices.Contains(s.Open.About(), env) ||
		slices.ContainsFunc(s.Given, func(a *Approval) bool { return slices.Contains(a.Envs, env) }) ||
		slices.ContainsFunc(s.Tasks, func(t *Task) bool { return t.Env == env }) ||
		slices.ContainsFunc(s.Effects, func(e *Effect) bool { return e.Env == env })
}
