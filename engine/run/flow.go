package run

import (
	"errors"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func (x *step) state() *workflows.State { return x.d.Workflow.Spec.States[x.s.At] }

// shorten drops the oldest visit from a long path: what a run has behind it
// must not make what it does next more expensive. The latest visit of a state
// stays, whatever came after it: whether a gate has let the run pass, and
// where a retry begins, is read from these. So does the latest failure.
func (x *step) shorten() {
	if len(x.s.Path) <= maxPath {
		return
	}
	failed := -1
	if x.s.Core >= coreOfResults {
		failed = x.s.lastFailed()
	}
	for i, p := range x.s.Path {
		if p.Visit != x.s.Visits[p.State] && i != failed {
			x.s.Path = slices.Delete(x.s.Path, i, i+1)
			return
		}
	}
}

// enter goes into a state and begins what it does.
func (x *step) enter(name string) {
	x.moves++
	x.s.At = name
	x.s.Held, x.s.Over, x.s.Leaving, x.s.Each, x.s.Winner, x.s.WakeAt = nil, nil, nil, nil, "", 0
	x.s.Visit = x.s.Visits[name] + 1
	set(&x.s.Visits, name, x.s.Visit)
	x.s.Tasks = keepDetached(x.s.Tasks)
	delete(x.s.Values, name) // outputs of an earlier visit are no longer true
	delete(x.s.Whole, name)
	x.s.Path = append(x.s.Path, Visited{State: name, Visit: x.s.Visit, In: x.now})
	x.shorten()
	x.emit(events.StateEntered, events.Happening{State: name, Visit: x.s.Visit})
	st := x.state()
	x.s.Listen = listens(st)
	kindOf(st).begin(x, st)
	if x.s.Phase != phaseRunning {
		return // it is an end
	}
	x.askPeople()
	x.notify()
}

func keepDetached(tasks []*Task) []*Task {
	var kept []*Task
	for _, t := range tasks {
		if t.Detached && t.Status != taskDone {
			kept = append(kept, t)
		}
	}
	return kept
}

// proceed looks whether the present state is over, and goes on until the run
// waits for something.
func (x *step) proceed() {
	for x.s.Phase == phaseRunning && !x.waitsForKey() {
		if x.paused() {
			x.rest()
			return
		}
		outcome, err, over := x.outcome()
		if !over {
			x.releaseIdle()
			return
		}
		x.leave(outcome, err)
		if x.s.Held != nil {
			return
		}
	}
}

// outcome tells whether the present state is over and how it ended.
func (x *step) outcome() (outcome string, err *events.TaskError, over bool) {
	switch h := x.s.Held; {
	case x.cancelling():
		over = x.quiet() && x.undoneAfterCancel()
		return events.Cancelled, x.undoFault(), over
	case x.s.Leaving != nil && x.lastOutcome() != "": // it was over already
		return x.lastOutcome(), x.lastError(), x.quiet()
	case x.s.Leaving != nil:
		return events.Cancelled, &events.TaskError{Code: "cancelled", Message: x.whyStopped()}, x.quiet()
	case h != nil && h.Of == heldEvent:
		x.rest()
		return "", nil, false
	case x.s.Over != nil:
		return x.s.Over.Outcome, x.s.Over.Error, true
	case h == nil:
	case h.Of == heldBegin && !x.beginAgain():
		return "", nil, false
	case h.Of == "" || h.Of == heldInvariant:
		return h.Outcome, x.lastError(), true // the arms are tried again at every input
	}
	x.implicitApproval()
	return kindOf(x.state()).over(x, x.state())
}

// quiet reports whether nothing that the state began is still going on.
func (x *step) quiet() bool {
	for _, t := range x.s.Tasks {
		if !t.Detached && t.Status != taskDone {
			return false
		}
	}
	return true
}

// lastOutcome is the outcome of the present visit, once the state was over.
func (x *step) lastOutcome() string {
	if n := len(x.s.Path); n > 0 {
		return x.s.Path[n-1].Outcome
	}
	return ""
}

// lastError is the error of the present visit.
func (x *step) lastError() *events.TaskError {
	if n := len(x.s.Path); n > 0 {
		return x.s.Path[n-1].Error
	}
	return nil
}

// leave takes the first arm that fits. An arm whose condition cannot be
// evaluated holds the run here, as does an invariant that it would break; a
// state without a fitting arm ends the run with its outcome.
func (x *step) leave(outcome string, err *events.TaskError) {
	here := &x.s.Path[len(x.s.Path)-1]
	here.Outcome, here.Error = outcome, err
	if x.cancelling() {
		x.stopped(err)
		return
	}
	if isOutdated(outcome, err) { // no transition is taken, so nothing is compensated
		x.left(outcome, err, "")
		x.finish(outcome, err)
		return
	}
	to, held := x.way(outcome, err)
	of := ""
	if held == nil {
		held, of = x.forbidden(to, runOutcome(outcome)), heldInvariant
	}
	if held != nil {
		x.hold(of, held, outcome)
		return
	}
	x.s.Held = nil
	x.left(outcome, err, to)
	if to == "" {
		x.finish(runOutcome(outcome), err)
		return
	}
	if x.moves >= maxSteps {
		x.finish(events.Failed, &events.TaskError{Code: "endless_loop", Message: fmt.Sprintf("endless loop: the run entered %d states without waiting, most recently %s", maxSteps, x.s.At)})
		return
	}
	x.enterWithKey(to)
}

// way is where to go from here; "" is nowhere.
func (x *step) way(outcome string, err *events.TaskError) (string, error) {
	if l := x.s.Leaving; l != nil {
		return l.To, nil
	}
	return x.arm(outcome, err)
}

// hold stops the run in its current state because of err.
func (x *step) hold(of string, err error, outcome string) {
	held := &Held{Of: of, Reason: err.Error(), Outcome: outcome}
	if e, ok := errors.AsType[*evalError](err); ok {
		held.Rule = &FailedRule{At: e.position, Source: e.source, Error: e.err.Error()}
	}
	if x.s.Held == nil || x.s.Held.Reason != held.Reason {
		x.emit(events.RunHeld, events.Happening{State: x.s.At, Outcome: outcome, Reason: held.Reason})
	}
	x.s.Held = held
}

// stopWork stops all that the present state does.
func (x *step) stopWork() {
	x.s.Held, x.s.Over, x.s.WakeAt = nil, nil, 0
	x.s.Listen = nil
	x.closeApproval(events.Cancelled, "")
	x.cancelTasks()
}

// cancelTasks cancels the tasks of the present state.
func (x *step) cancelTasks() {
	for _, t := range x.s.Tasks {
		if !t.Detached {
			x.cancelTask(t)
		}
	}
}

// whyStopped says for people why the work of a state was stopped.
func (x *step) whyStopped() string {
	switch l := x.s.Leaving; {
	case x.s.Cancel != nil && !x.s.Cancel.Through:
		return "the run was canceled"
	case l != nil && l.By != "":
		return fmt.Sprintf("%s retried the run from %s", l.By, l.To)
	case l != nil:
		return "an event of type " + l.Cause.Type + " arrived"
	}
	return "it is no longer needed"
}

func (x *step) left(outcome string, err *events.TaskError, to string) {
	x.closeApproval(events.Cancelled, "it is no longer needed")
	x.s.Path[len(x.s.Path)-1].Out = x.now
	h := events.Happening{State: x.s.At, Visit: x.s.Visit, Outcome: outcome, To: to, Error: err}
	if v, ok := x.s.Values[x.s.At].(map[string]any); ok {
		h.Outputs = v
	}
	x.emit(events.StateLeft, h)
	x.recordChecks(outcome, err, to)
	x.releaseAfter(to)
}

// runOutcome is the outcome of a run that ends with a state's.
func runOutcome(outcome string) string {
	switch outcome {
	case events.TimedOut, events.Inconclusive:
		return events.Failed
	}
	return outcome
}

// arm finds the arm to take; "" when none fits.
func (x *step) arm(outcome string, err *events.TaskError) (string, error) {
	extra := map[string]any{"outcome": outcome, "error": errorScope(err)}
	for i, t := range x.state().Arms() {
		if !t.Takes(outcome) {
			continue
		}
		if t.When == nil {
			return t.To, nil
		}
		ok, err := x.rule(t.When, fmt.Sprintf("spec.states.%s.transitions[%d].when", x.s.At, i), extra)
		if err != nil {
			return "", err
		}
		if ok {
			return t.To, nil
		}
	}
	return "", nil
}

func errorScope(err *events.TaskError) map[string]any {
	if err == nil {
		return map[string]any{"code": "", "message": "", "retryable": false}
	}
	return map[string]any{"code": err.Code, "message": err.Message, "retryable": err.Retryable}
}

// timer handles every deadline that has passed.
func (x *step) timer() {
	fired := false
	if x.s.WakeAt > 0 && x.s.WakeAt <= x.now {
		x.s.WakeAt, fired = 0, true
	}
	if x.s.LookAt > 0 && x.s.LookAt <= x.now {
		fired = true // settle sets it anew
	}
	if x.s.Open != nil && x.approvalDue(x.s.Open) {
		fired = true
	}
	if d := x.s.reviewDue(); d > 0 && d <= x.now {
		x.remindReview()
		fired = true
	}
	if x.afterQuiet() {
		fired = true
	}
	for _, t := range x.s.Tasks {
		if d := t.deadline(); d > 0 && d <= x.now {
			x.taskDue(t)
			fired = true
		}
		if d := t.nextWatched(); d > 0 && d <= x.now && !x.s.still(t) {
			x.takeSamples(t, x.metrics(t, true))
			fired = true
		}
	}
	if !fired && (x.paused() || !x.ripe()) {
		x.unrecorded(events.StatusStale, "", "no deadline has passed")
	}
}

// beginAgain tries once more to begin what could not be begun.
func (x *step) beginAgain() bool {
	before, st := x.s.Held, x.state()
	if kindOf(st).begin(x, st); x.s.Held != before {
		return false
	}
	x.s.Held = nil
	return true
}
