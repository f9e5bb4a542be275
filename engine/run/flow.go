package run

import (
	"errors"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func (x *step) currentState() *workflows.State { return x.d.Workflow.Spec.States[x.s.At] }

// trimPath drops the oldest visit from a long path, so that a run's history does not
// make later steps more expensive. It keeps the latest visit of each state, which
// determines whether a gate passed and where a retry starts, and the latest failure.
func (x *step) trimPath() {
	if len(x.s.Path) <= maxPathVisits {
		return
	}
	failed := -1
	if x.s.Core >= coreVersionResults {
		failed = x.s.lastFailedVisit()
	}
	for i, p := range x.s.Path {
		if p.Visit != x.s.Visits[p.State] && i != failed {
			x.s.Path = slices.Delete(x.s.Path, i, i+1)
			return
		}
	}
}

// enterState enters a state and starts its work.
func (x *step) enterState(name string) {
	x.statesEntered++
	x.s.At = name
	x.s.Held, x.s.Over, x.s.Leaving, x.s.Each, x.s.Winner, x.s.WakeAt = nil, nil, nil, nil, "", 0
	x.s.Visit = x.s.Visits[name] + 1
	setEntry(&x.s.Visits, name, x.s.Visit)
	x.s.Tasks = pendingNotifications(x.s.Tasks)
	delete(x.s.Values, name) // outputs of an earlier visit are obsolete
	delete(x.s.Whole, name)
	if x.s.Redeploy == nil {
		delete(x.s.Collected, name)
	}
	x.s.Path = append(x.s.Path, Visited{State: name, Visit: x.s.Visit, In: x.now})
	x.trimPath()
	x.emit(events.StateEntered, events.Happening{State: name, Visit: x.s.Visit})
	st := x.currentState()
	x.s.Listen = listenedEventTypes(st)
	kindOf(st).begin(x, st)
	if x.s.Phase != phaseRunning {
		return // a final state has no work to start
	}
	x.requestEnvironmentApproval()
	x.evalNotifyRules()
}

func pendingNotifications(tasks []*Task) []*Task {
	var kept []*Task
	for _, t := range tasks {
		if t.Detached && t.Status != taskDone {
			kept = append(kept, t)
		}
	}
	return kept
}

// advanceStates leaves each finished state for the next one until the run has to
// wait.
func (x *step) advanceStates() {
	for x.s.Phase == phaseRunning && !x.waitsForKey() {
		if x.isPaused() {
			x.advanceApprovalsOnly()
			return
		}
		outcome, err, over := x.stateOutcome()
		if !over {
			x.releaseFinishedBranchLocks()
			return
		}
		x.leaveState(outcome, err)
		if x.s.Held != nil {
			return
		}
	}
}

// stateOutcome returns the outcome of the current state and whether it has finished.
func (x *step) stateOutcome() (outcome string, err *events.TaskError, over bool) {
	switch h := x.s.Held; {
	case x.isCanceling():
		over = x.allTasksDone() && x.compensateAfterCancel()
		return events.Cancelled, x.cancelUndoError(), over
	case x.s.Leaving != nil && x.lastOutcome() != "": // the state had already finished
		return x.lastOutcome(), x.lastError(), x.allTasksDone()
	case x.s.Leaving != nil:
		return events.Cancelled, &events.TaskError{Code: "cancelled", Message: x.stopReason()}, x.allTasksDone()
	case h != nil && h.Of == heldEvent:
		x.advanceApprovalsOnly()
		return "", nil, false
	case x.s.Over != nil:
		return x.s.Over.Outcome, x.s.Over.Error, true
	case h == nil:
	case h.Of == heldBegin && !x.retryStateStart():
		return "", nil, false
	case h.Of == "" || h.Of == heldInvariant:
		return h.Outcome, x.lastError(), true // transitions are evaluated again on every input
	}
	x.advanceEnvironmentApproval()
	return kindOf(x.currentState()).outcome(x, x.currentState())
}

// allTasksDone reports whether all tasks other than notifications have ended.
func (x *step) allTasksDone() bool {
	for _, t := range x.s.Tasks {
		if !t.Detached && t.Status != taskDone {
			return false
		}
	}
	return true
}

// lastOutcome returns the outcome of the current visit, or "" if the state has not
// finished.
func (x *step) lastOutcome() string {
	if n := len(x.s.Path); n > 0 {
		return x.s.Path[n-1].Outcome
	}
	return ""
}

// lastError returns the error of the current visit.
func (x *step) lastError() *events.TaskError {
	if n := len(x.s.Path); n > 0 {
		return x.s.Path[n-1].Error
	}
	return nil
}

// leaveState takes the first matching transition. The run is held if a condition
// cannot be evaluated or the transition would violate an invariant. If no transition
// matches, the run ends with the state's outcome.
func (x *step) leaveState(outcome string, err *events.TaskError) {
	here := &x.s.Path[len(x.s.Path)-1]
	here.Outcome, here.Error = outcome, err
	if x.isCanceling() {
		x.completeCancel(err)
		return
	}
	if isOutdated(outcome, err) { // no transition is taken, so nothing is compensated
		x.recordStateExit(outcome, err, "")
		x.finishRun(outcome, err)
		return
	}
	to, held := x.nextState(outcome, err)
	of := ""
	if held == nil {
		held, of = x.checkInvariants(to, runOutcome(outcome)), heldInvariant
	}
	if held != nil {
		x.holdRun(of, held, outcome)
		return
	}
	x.s.Held = nil
	x.recordStateExit(outcome, err, to)
	if to == "" {
		x.finishRun(runOutcome(outcome), err)
		return
	}
	if x.statesEntered >= maxStatesPerStep {
		x.finishRun(events.Failed, &events.TaskError{Code: "endless_loop", Message: fmt.Sprintf("endless loop: the run entered %d states without waiting, most recently %s", maxStatesPerStep, x.s.At)})
		return
	}
	x.enterWithKey(to)
}

// nextState returns the name of the state to enter next, or "" if there is none.
func (x *step) nextState(outcome string, err *events.TaskError) (string, error) {
	if l := x.s.Leaving; l != nil {
		return l.To, nil
	}
	return x.selectTransition(outcome, err)
}

// holdRun stops the run in its current state because of err.
func (x *step) holdRun(of string, err error, outcome string) {
	held := &Held{Of: of, Reason: err.Error(), Outcome: outcome}
	if e, ok := errors.AsType[*evalError](err); ok {
		held.Rule = &FailedRule{At: e.position, Source: e.source, Error: e.err.Error()}
	}
	if x.s.Held == nil || x.s.Held.Reason != held.Reason {
		x.emit(events.RunHeld, events.Happening{State: x.s.At, Outcome: outcome, Reason: held.Reason})
	}
	x.s.Held = held
}

// stopWork stops all work of the current state.
func (x *step) stopWork() {
	x.s.Held, x.s.Over, x.s.WakeAt = nil, nil, 0
	x.s.Listen = nil
	x.closeApproval(events.Cancelled, "")
	x.cancelTasks()
}

// cancelTasks cancels the tasks of the current state.
func (x *step) cancelTasks() {
	for _, t := range x.s.Tasks {
		if !t.Detached {
			x.cancelTask(t)
		}
	}
}

// stopReason explains why the work of a state was stopped.
func (x *step) stopReason() string {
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

func (x *step) recordStateExit(outcome string, err *events.TaskError, to string) {
	x.closeApproval(events.Cancelled, "it is no longer needed")
	x.s.Path[len(x.s.Path)-1].Out = x.now
	h := events.Happening{State: x.s.At, Visit: x.s.Visit, Outcome: outcome, To: to, Error: err}
	if v, ok := x.s.Values[x.s.At].(map[string]any); ok {
		h.Outputs = v
	}
	h.Outputs = x.s.withCollected(x.s.At, h.Outputs)
	x.emit(events.StateLeft, h)
	x.recordChecks(outcome, err, to)
	x.releaseLocksNotUsedBy(to)
}

// runOutcome maps a state's outcome to the outcome of a run that ends with it.
func runOutcome(outcome string) string {
	switch outcome {
	case events.TimedOut, events.Inconclusive:
		return events.Failed
	}
	return outcome
}

// selectTransition returns the target of the first matching transition, or "".
func (x *step) selectTransition(outcome string, err *events.TaskError) (string, error) {
	extra := map[string]any{"outcome": outcome, "error": errorScope(err)}
	for i, t := range x.currentState().Arms() {
		if !t.Takes(outcome) {
			continue
		}
		if t.When == nil {
			return t.To, nil
		}
		ok, err := x.evalWorkflowRule(t.When, fmt.Sprintf("spec.states.%s.transitions[%d].when", x.s.At, i), extra)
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

// handleTimer handles every deadline that has passed.
func (x *step) handleTimer() {
	fired := false
	if x.s.WakeAt > 0 && x.s.WakeAt <= x.now {
		x.s.WakeAt, fired = 0, true
	}
	if x.s.LookAt > 0 && x.s.LookAt <= x.now {
		fired = true // the rule check is due; reconcile performs it and schedules the next one
	}
	if x.s.Open != nil && x.handleApprovalDeadlines(x.s.Open) {
		fired = true
	}
	if d := x.s.nextReviewReminder(); d > 0 && d <= x.now {
		x.sendReviewReminder()
		fired = true
	}
	if x.sendDeferredNotifications() {
		fired = true
	}
	for _, t := range x.s.Tasks {
		if d := t.deadline(); d > 0 && d <= x.now {
			x.handleTaskDeadline(t)
			fired = true
		}
		if d := t.nextWatchSampleTime(); d > 0 && d <= x.now && !x.s.isSamplingSuspended(t) {
			x.queueDueSamples(t, x.analysisMetrics(t, true))
			fired = true
		}
	}
	if !fired && (x.isPaused() || !x.canMakeProgress()) {
		x.replyWithoutRecord(events.StatusStale, "", "no deadline has passed")
	}
}

// retryStateStart tries again to start a state that is held with heldBegin, and
// reports whether it started.
func (x *step) retryStateStart() bool {
	before, st := x.s.Held, x.currentState()
	if kindOf(st).begin(x, st); x.s.Held != before {
		return false
	}
	x.s.Held = nil
	return true
}
