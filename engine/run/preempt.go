package run

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// handlePreemption records that a rollback is waiting for an environment lock that
// this run holds.
func (x *step) handlePreemption(p *record.Preemption) {
	switch {
	case x.s.Done() || x.s.Grants[p.Environment] != p.Grant:
		x.replyWithoutRecord(events.StatusStale, "", "the run has no canary in this environment")
	case x.s.Preempted[p.Environment] != nil:
		x.replyWithoutRecord(events.StatusAlready, "", "")
	default:
		setEntry(&x.s.Preempted, p.Environment, p)
	}
}

// yieldToRollbacks cancels this run's canary deployments in the environments that a
// rollback is waiting for. It never interrupts a run-once task, and does not cancel
// a canary whose state is unknown.
func (x *step) yieldToRollbacks() {
	for _, env := range sortedKeys(x.s.Preempted) {
		i := slices.IndexFunc(x.s.Effects, func(e *Effect) bool { return e.Env == env && x.isUnfinished(e) })
		if i < 0 || x.s.Phase != phaseRunning || x.isCanceling() {
			continue
		}
		e := x.s.Effects[i]
		busy := slices.ContainsFunc(x.s.Tasks, func(t *Task) bool { return t.Env == env && x.mustFinish(t) })
		if !busy && e.Status != effectUnknown && x.s.Kept[env] == "" {
			x.cancelCanary(e, x.s.Preempted[env])
		}
	}
}

// mustFinish reports whether a rollback has to wait for a task.
func (x *step) mustFinish(t *Task) bool {
	started := t.Status == taskRunning || t.Status == taskCancelling || t.Lost != ""
	return t.Status != taskDone && (x.isUndo(t) || t.Status == taskChildRunning || t.Runs == events.RunsOnce && started)
}

// cancelCanary cancels the run without onCancel, which could change other
// environments. If the run is busy elsewhere, only this canary is canceled.
func (x *step) cancelCanary(e *Effect, p *record.Preemption) {
	reason := fmt.Sprintf("rollback %s needs %s", p.Run, x.d.Now.Called(p.Environment))
	busy := slices.ContainsFunc(x.s.Tasks, x.mustFinish)
	otherCanaries := slices.ContainsFunc(x.s.Effects, func(o *Effect) bool { return o.Env != e.Env && x.isUnfinished(o) })
	i := slices.IndexFunc(x.s.Tasks, func(t *Task) bool { return t.Roll != nil && t.Status != taskDone && x.effectOf(t) == e })
	switch {
	case (busy || otherCanaries) && i >= 0:
		x.abortRollout(x.s.Tasks[i], events.Cancelled, &events.TaskError{Code: events.CodePreempted, Message: reason})
	case !busy:
		cancel := Cancelled{By: p.By, Reason: reason, At: x.now}
		if x.s.Cancel != nil {
			cancel = *x.s.Cancel
		}
		cancel.Through, cancel.Last = false, true
		x.s.Cancel = &cancel
		x.stopCanceledRun()
	}
}

// isNeutralOutcome reports whether a branch or member ended in a way that must not
// stop the others: it was outdated, or a rollback canceled it.
func isNeutralOutcome(outcome string, err *events.TaskError) bool {
	return isOutdated(outcome, err) || err != nil && err.Code == events.CodePreempted
}
