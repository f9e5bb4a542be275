package run

import (
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// pauseRun stops the run from starting anything new: it changes no state and
// publishes no task. Running tasks finish, and users can still decide on approvals.
func (x *step) pauseRun(p *events.PauseRun) {
	switch {
	case !x.isAllowed(workflows.ActRunPause):
		x.rejectCommand(events.CommandRefused, events.CodeDenied, x.senderDeniedText("pause runs of "+x.s.Workflow))
	case x.s.Phase != phaseRunning:
		x.rejectCommand(events.CommandRefused, events.CodeConflict, x.alreadyEndedText())
	case x.isCanceling():
		x.rejectCommand(events.CommandRefused, events.CodeConflict, "the run is being canceled by "+x.s.Cancel.By)
	case x.s.Paused != nil:
		x.rejectCommand(events.CommandRefused, events.CodeConflict, "the run was already paused by "+x.s.Paused.By)
	default:
		x.s.Paused = &Cancelled{By: x.in.By, Reason: p.Reason, At: x.now}
		x.emit(events.RunPaused, events.Happening{State: x.s.At, By: x.in.By, Reason: p.Reason})
	}
}

// resumeRun continues a paused run.
func (x *step) resumeRun(p *events.PauseRun) {
	switch {
	case !x.isAllowed(workflows.ActRunPause):
		x.rejectCommand(events.CommandRefused, events.CodeDenied, x.senderDeniedText("resume runs of "+x.s.Workflow))
		return
	case x.s.Paused == nil:
		x.rejectCommand(events.CommandRefused, events.CodeConflict, "the run is not paused")
		return
	}
	x.s.Paused = nil
	x.emit(events.RunResumed, events.Happening{State: x.s.At, By: x.in.By, Reason: p.Reason})
	if x.waitsForKey() {
		x.requestKey()
	}
	for _, t := range x.s.Tasks {
		x.skipMissedSamples(t)
		switch {
		case t.Status == taskParked:
			x.unparkTask(t)
		case t.Status != taskAwaitingEnv || t.Of != "":
		case t.Resumes != "" && !x.s.Anew[t.Env]:
			x.requestLock(t)
		default: // start over, because any lock granted during the pause was declined
			x.enterEnvironment(t)
		}
	}
	x.requestEnvironmentApproval()
}

func (x *step) isPaused() bool { return x.s.Paused != nil }

// parkIfPaused withholds a task while the run is paused, and reports whether it did.
func (x *step) parkIfPaused(t *Task) bool {
	if !x.isPaused() || t.Detached || t.Closing || t.Lost != "" {
		return false
	}
	t.Status, t.RetryAt = taskParked, 0
	return true
}

// unparkTask starts a task that was withheld during a pause.
func (x *step) unparkTask(t *Task) {
	if b := x.bodyAt(t.Path); b != nil && b.Workflow != nil && t.Of == "" {
		x.startChild(t, b.Workflow)
		return
	}
	x.queueTask(t)
}

// advanceApprovalsOnly makes the only progress that is possible while a run is
// paused or held by an event: approvals can still complete or expire.
func (x *step) advanceApprovalsOnly() {
	x.advanceEnvironmentApproval()
	if x.s.Open == nil || x.s.Open.guardsEntry() || x.s.Open.Step > 0 {
		return
	}
	if outcome, err, over := x.approvalOutcome(); over {
		x.s.Over = &Over{Outcome: outcome, Error: err}
	}
}

func (x *step) explainPause() events.WaitReason {
	p := x.s.Paused
	return events.WaitReason{State: x.s.At, What: events.WaitPaused, By: p.By, Reason: p.Reason, Since: timePtr(p.At), Next: []string{"penstock resume " + x.s.ID}}
}
