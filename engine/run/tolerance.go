package run

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// A state with optional branches or minSuccesses can succeed although some of its
// work failed. Those failures are stored with the visit and shown as warnings.

// codeTooFewSuccesses is the error code of a state that cannot reach minSuccesses.
const codeTooFewSuccesses = "too_few_successes"

// isTolerable reports whether a run may continue after this finished task failed. It
// may not after a user's decision, such as a rejection, or if the task left its
// environment half deployed or in an unknown state.
func (x *step) isTolerable(t *Task) bool {
	failed := t.Outcome == events.Failed || t.Outcome == events.TimedOut || t.Outcome == events.Inconclusive
	return failed && !isNeutralOutcome(t.Outcome, t.Error) && (t.Env == "" || x.s.Kept[t.Env] == "" && x.retainLockReason(t.Env) == "")
}

// isToleratedBranch reports whether a task is a branch that failed without
// necessarily failing its state.
func (x *step) isToleratedBranch(st *workflows.State, t *Task) bool {
	return st.ToleratesFailure(branchName(st, t)) && x.isTolerable(t)
}

// isFailedOptionalBranch reports whether a task is an optional branch of the current
// state whose failure is tolerated.
func (x *step) isFailedOptionalBranch(t *Task) bool {
	st := x.currentState()
	return st.MinSuccesses == 0 && x.isToleratedBranch(st, t)
}

// branchName returns the branch of st that a task runs, or "".
func branchName(st *workflows.State, t *Task) string {
	for name := range st.Parallel {
		if !t.Detached && t.Path == st.Name+"."+name {
			return name
		}
	}
	return ""
}

// addTolerated records a tolerated failure.
func (v *Visited) addTolerated(t *Task) {
	if v.Failures++; v.Failures > maxReportedFailures {
		return
	}
	failed := events.FailedTask{Task: t.Path, Outcome: t.Outcome}
	if t.Error != nil {
		failed.Message = firstLine(t.Error.Message)
	}
	v.Tolerated = append(slices.Clip(v.Tolerated), failed)
}

func (x *step) currentVisit() *Visited { return &x.s.Path[len(x.s.Path)-1] }

// recordToleratedBranches stores the tolerated failures of a parallel state whose
// branches have all ended.
func (x *step) recordToleratedBranches(st *workflows.State) {
	visit := x.currentVisit()
	visit.Failures, visit.Tolerated = 0, nil
	for _, t := range x.s.Tasks {
		if x.isToleratedBranch(st, t) {
			visit.addTolerated(t)
		}
	}
	if visit.Failures > 0 && x.s.Values[st.Name] == nil {
		setEntry(&x.s.Values, st.Name, any(map[string]any{}))
	}
}

// missesMinimum reports whether minSuccesses is out of reach, given how many of the
// branches or members are lost. Outdated ones are left out, because a newer version is
// already in their environment.
func missesMinimum(minimum, total, outdated, lost int) bool {
	return total-outdated-lost < min(minimum, total-outdated)
}

// branchesMissMinimum reports whether a parallel state can no longer reach minSuccesses.
func (x *step) branchesMissMinimum(st *workflows.State) bool {
	outdated, lost := 0, 0
	for _, t := range x.s.Tasks {
		if branchName(st, t) != "" && isOutdated(t.Outcome, t.Error) {
			outdated++
		} else if x.isToleratedBranch(st, t) {
			lost++
		}
	}
	return missesMinimum(st.MinSuccesses, len(st.Parallel), outdated, lost)
}

// failBelowMinimum returns the error of a state that cannot reach minSuccesses. The
// failures so far become part of the error instead of warnings.
func (x *step) failBelowMinimum(headline string) *events.TaskError {
	visit := x.currentVisit()
	var details []string
	for _, t := range visit.Tolerated {
		details = append(details, t.Task+" "+render.Outcome(t.Outcome)+prefixIfSet(": ", t.Message))
	}
	if more := visit.Failures - len(visit.Tolerated); more > 0 {
		details = append(details, fmt.Sprintf("%d more failed", more))
	}
	if visit.Skips > 0 {
		details = append(details, fmt.Sprintf("%d skipped", visit.Skips))
	}
	visit.Failures, visit.Tolerated = 0, nil
	return &events.TaskError{Code: codeTooFewSuccesses, Message: headline + parenthesize(joinWithSemicolons(details))}
}

// checkMemberMinimum fails a forEach state that can no longer reach minSuccesses, or
// that has reached an explicit stopAfterFailures.
func (x *step) checkMemberMinimum(f *workflows.ForEach) {
	e := x.s.Each
	if f.MinSuccesses == 0 || e.Error != nil {
		return
	}
	total := len(e.Members)
	switch {
	case total < f.MinSuccesses:
		e.Error = x.failBelowMinimum(fmt.Sprintf("minSuccesses is %d, but forEach has %s", f.MinSuccesses, render.Count(total, "member")))
	case e.Outdated > 0 && e.Outdated+len(e.Skipped) == total: // the state is superseded
	case missesMinimum(f.MinSuccesses, total, e.Outdated, e.Failed+len(e.Skipped)):
		e.Error = x.failBelowMinimum(fmt.Sprintf("at least %d of %d members must succeed", f.MinSuccesses, total))
	case f.StopAfterFailures > 0 && e.Failed >= f.StopAfterFailures:
		e.Error = x.failBelowMinimum("stopped after " + render.Count(e.Failed, "failure"))
	}
}

// failedBranchReadBy returns a branch that an expression of a gate reads and whose
// failure was tolerated, or "".
func (x *step) failedBranchReadBy(st *workflows.State, e *workflows.Expr) string {
	if e == nil {
		return ""
	}
	for _, ref := range e.Program.Refs() {
		if t := x.s.taskByPath(st.Name + "." + ref[0]); t != nil && st.ToleratesFailure(ref[0]) && t.Outcome != events.Succeeded {
			return ref[0]
		}
	}
	return ""
}

func missingBranchText(branch string) string {
	return "it reads branch " + branch + ", which did not succeed"
}

// toleratedWarnings describes the tolerated failures of the latest visit to each state.
func (s *State) toleratedWarnings() (warnings []string) {
	for _, p := range s.Path {
		if p.Visit != s.Visits[p.State] {
			continue
		}
		for _, t := range p.Tolerated {
			warnings = append(warnings, "Task "+t.Task+" "+render.Outcome(t.Outcome)+" but is not required"+prefixIfSet(": ", t.Message))
		}
		if more := p.Failures - len(p.Tolerated); more > 0 {
			warnings = append(warnings, fmt.Sprintf("%s in %s failed", render.Count(more, "more task"), p.State))
		}
	}
	return warnings
}
