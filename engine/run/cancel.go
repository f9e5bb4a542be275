package run

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// cancelRun stops the run: running tasks are told to stop, and waiting tasks are
// dropped. The run then continues from the onCancel state, if there is one; a second
// cancellation ends it. If the outcome is already decided, it stops the finally
// tasks.
func (x *step) cancelRun(c *events.CancelRun) {
	running := x.s.Phase == phaseRunning
	switch {
	case x.s.Done():
		x.rejectCommand(events.CommandRefused, events.CodeConflict, x.alreadyEndedText())
		return
	case running && x.isCanceling() || !running && x.s.Cancel != nil && x.allTasksStopping():
		x.rejectCommand(events.CommandRefused, events.CodeConflict, "the run is already being canceled by "+x.s.Cancel.By)
		return
	case !(x.s.Parent != nil && x.in.By == "run:"+x.s.Parent.Run) && !x.isAllowed(workflows.ActRunCancel):
		x.rejectCommand(events.CommandRefused, events.CodeDenied, x.senderDeniedText("cancel runs of "+x.s.Workflow))
		return
	}
	switch c0 := x.s.Cancel; {
	case c0 == nil:
		x.s.Cancel = &Cancelled{By: x.in.By, Reason: c.Reason, At: x.now}
	case running:
		x.s.Cancel = new(*c0)
		x.s.Cancel.Through, x.s.Cancel.Last = false, true
	}
	x.stopCanceledRun()
}

// stopCanceledRun stops a canceled run, whether it is working or still waiting for
// its concurrency key.
func (x *step) stopCanceledRun() {
	x.s.Paused, x.s.Leaving = nil, nil
	if x.waitsForKey() {
		x.endBeforeStart(events.Cancelled, nil)
		return
	}
	x.stopWork()
}

// isCanceling reports whether the run is stopping because it was canceled.
func (x *step) isCanceling() bool { return x.s.Cancel != nil && !x.s.Cancel.Through }

// allTasksStopping reports whether every unfinished task has been told to stop.
func (x *step) allTasksStopping() bool {
	return !slices.ContainsFunc(x.s.Tasks, func(t *Task) bool {
		return !t.Detached && t.Status != taskDone && t.Status != taskCancelling && t.Status != taskChildStopping
	})
}

// completeCancel continues a canceled run whose work has stopped: it enters onCancel
// or ends the run. In the latter case, unfinished deployments have already been
// rolled back.
func (x *step) completeCancel(err *events.TaskError) {
	to := x.d.Workflow.Spec.OnCancel
	if x.s.Cancel.Last {
		to = ""
	}
	if to != "" {
		if why := x.checkInvariants(to, ""); why != nil {
			to, err = "", &events.TaskError{Code: events.CodeInvariant, Message: why.Error()}
		}
	}
	x.recordStateExit(events.Cancelled, err, to)
	if to == "" {
		x.finishRun(events.Cancelled, err)
		return
	}
	x.s.Cancel = new(*x.s.Cancel)
	x.s.Cancel.Through = true
	x.enterState(to)
}

// cancelUndoError returns the error of a failed rollback after cancellation, or nil.
func (x *step) cancelUndoError() *events.TaskError {
	if u := x.s.Undoing; u != nil && u.Cancel {
		return u.Error
	}
	return nil
}
