package reference

import (
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// startDeployment begins a state's deployment or flag release.
func (w *stateVisit) startDeployment() {
	a := w.state.Activity
	a.Task = "deploy"
	j := &job{path: w.state.Name, activity: &a, attempt: 1, runsOnce: true, isDeployment: true, isFlagRelease: w.state.Release != nil, env: w.state.Rollout().Environment, steps: w.state.Rollout().Expanded()}
	w.jobs = append(w.jobs, j)
	if len(j.steps) == 0 {
		w.publish(j)
		return
	}
	w.startStep(j)
}

// startStep begins a deployment's current stage, or completes the deployment after
// the last one.
func (w *stateVisit) startStep(j *job) {
	if e := w.interp.findEffect(w, j); j.watchAnalysis == nil && e != nil && e.applied {
		if a := w.newAnalysis(true, 0); len(a.metrics) > 0 {
			j.watchAnalysis = a
		}
	}
	switch {
	case w.endIfInconclusive(j):
	case j.stepIndex >= len(j.steps) && !w.waitsForSample(j) && !w.waitsForFlag(j):
		w.markComplete(w.interp.findEffect(w, j))
		w.stopSamples(j)
		w.endJob(j, "succeeded", "")
	case w.isSuspended(j) || w.waitsForSample(j):
		j.status, j.deadline = statusBetweenSteps, 0
	case j.steps[j.stepIndex].Pause > 0:
		j.status, j.deadline = statusPauseStep, w.interp.now+j.steps[j.stepIndex].Pause.D().Milliseconds()
	case j.steps[j.stepIndex].Analyze > 0:
		j.status, j.stepAnalysis = statusAnalysisStep, w.newAnalysis(false, w.interp.now+j.steps[j.stepIndex].Analyze.D().Milliseconds())
		w.evaluateAnalysis(j)
	case j.steps[j.stepIndex].Approval != nil:
		j.status, j.deadline = statusApprovalStep, 0
		w.openApproval(j.steps[j.stepIndex].Approval)
	default:
		j.attempt, j.statusChecks, j.workerStops, j.retryOnCounts = 1, 0, 0, nil
		w.publish(j)
	}
}

// applyStepApproval continues or rolls back a deployment once its approval step has
// an outcome.
func (w *stateVisit) applyStepApproval() {
	for j := w.jobs[0]; j.status == statusApprovalStep; {
		outcome, code, over := w.approvalOutcome()
		if !over {
			return
		}
		w.awaitingApproval, w.deadline = false, 0
		if outcome == "succeeded" {
			j.stepIndex++
			w.startStep(j)
			continue
		}
		if e := w.interp.findEffect(w, j); e != nil {
			w.stopSamples(j)
			j.status, j.outcomeAfterUndo, j.code = statusUndoing, outcome, code
			w.startUndo(e)
		} else {
			w.endJob(j, outcome, code)
		}
	}
}

// waitsForFlag reports whether a started release is waiting for its flag to be
// turned back on.
func (w *stateVisit) waitsForFlag(j *job) bool {
	e := w.interp.findEffect(w, j)
	return w.interp.flagOff && j.isFlagRelease && j.undoes == nil && e != nil && e.applied
}

// isSuspended reports whether a deployment is held by a paused run or a disabled
// flag.
func (w *stateVisit) isSuspended(j *job) bool { return w.interp.paused || w.waitsForFlag(j) }

// updateSuspension stops or restarts the clocks of pause and analysis steps to match
// the current state.
func (w *stateVisit) updateSuspension() {
	for _, j := range w.jobs {
		still := j.status == statusAnalysisStep && w.isSuspended(j) || j.status == statusPauseStep && w.waitsForFlag(j)
		switch {
		case still && j.suspendedAt == 0:
			j.suspendedAt, j.pauseRemaining, j.deadline = w.interp.now, j.deadline-w.interp.now, 0
		case still || j.suspendedAt == 0:
		case j.status == statusAnalysisStep:
			j.stepAnalysis.postpone(w.interp.now - j.suspendedAt)
			j.suspendedAt = 0
			w.evaluateAnalysis(j)
		case j.status == statusPauseStep:
			j.deadline, j.suspendedAt = w.interp.now+j.pauseRemaining, 0
		}
	}
}

// resume continues the work that was waiting for the run to be resumed or the flag
// to be turned on.
func (w *stateVisit) resume() {
	for _, j := range w.jobs {
		if j.isWatchingMetrics() {
			j.watchAnalysis.skipMissedSamples(w.interp.now)
		}
	}
	for _, j := range w.jobs {
		if j.status == statusParked && !w.interp.paused {
			w.publish(j)
		}
	}
	for _, j := range w.jobs {
		if j.status == statusBetweenSteps {
			w.startStep(j)
		}
	}
	w.updateSuspension()
}

// handleStepResult handles the end of a weight step. It returns false if the caller
// should end the deployment with the step's outcome.
func (w *stateVisit) handleStepResult(j *job, in Input, stopRequested bool) bool {
	e := w.interp.findEffect(w, j)
	switch {
	case j.outcomeAfterUndo != "": // the analysis has already failed
		j.status, j.deadline = statusUndoing, 0
		w.startUndo(e)
	case in.Outcome == "succeeded" && stopRequested && j.stepIndex+1 < len(j.steps):
		w.endJob(j, "cancelled", "cancelled")
	case in.Outcome == "succeeded":
		j.stepIndex++
		j.statusChecks = 0
		w.startStep(j)
	case !stopRequested && e != nil && e.applied && (in.Outcome == "failed" || in.Outcome == "timedOut"):
		w.stopSamples(j)
		j.status, j.deadline, j.outcomeAfterUndo, j.code = statusUndoing, 0, in.Outcome, in.Code
		w.startUndo(e)
	default:
		return false
	}
	return true
}

// recordStepApplied records that a deployment step changed the environment.
func (w *stateVisit) recordStepApplied(j *job, e *effect) {
	if len(j.steps) == 0 {
		w.markComplete(e)
		return
	}
	e.applied = true
}

// markComplete records that a deployment finished, which also settles the run's
// earlier effects in that environment.
func (w *stateVisit) markComplete(e *effect) {
	for _, o := range w.interp.effects {
		if e != nil && o.env == e.env && o.env != "" {
			o.complete, o.undoFailed = true, false
		}
	}
}

// handleUndoResult updates the effect and its deployment when an undo task ends.
func (w *stateVisit) handleUndoResult(u *job) {
	e := u.undoes
	owner := slices.IndexFunc(w.jobs, func(j *job) bool { return j.status == statusUndoing && w.interp.findEffect(w, j) == e })
	if u.outcome == "succeeded" {
		w.interp.removeEffect(e)
	} else {
		e.undoFailed = true
	}
	if owner < 0 {
		return
	}
	if j := w.jobs[owner]; u.outcome == "succeeded" {
		w.endJob(j, j.outcomeAfterUndo, j.code)
	} else {
		w.endJob(j, "inconclusive", "undo_failed")
	}
}

// undoUnfinished rolls back incomplete deployments after a cancellation.
func (w *stateVisit) undoUnfinished() {
	for _, e := range w.interp.effects {
		e.undoFailed = false
	}
	for {
		var next *effect
		for _, e := range w.interp.effects {
			if e.env != "" && !e.complete && !e.undoFailed {
				next = e
			}
		}
		if next == nil {
			return
		}
		w.startUndo(next)
		for !w.allJobsDone() {
			w.handleInput(w.interp.nextInput())
		}
	}
}

// hasActiveJob reports whether a job is applying or undoing an effect.
func (w *stateVisit) hasActiveJob(e *effect) bool {
	return slices.ContainsFunc(w.jobs, func(j *job) bool {
		return j.status != statusDone && (j.undoes == e || j.undoes == nil && w.interp.findEffect(w, j) == e)
	})
}

// startUndo publishes the task that reverts an effect.
func (w *stateVisit) startUndo(e *effect) {
	hourLong := workflows.Duration(defaultUndoTimeout * 1e6)
	a := &workflows.Activity{Task: "deploy", Timeout: e.timeout, StartTimeout: e.startTimeout}
	if e.undo != nil {
		a.Task, a.Timeout = e.undo.Task, e.undo.Timeout
	}
	if a.Timeout == 0 {
		a.Timeout = hourLong
	}
	if a.StartTimeout == 0 {
		a.StartTimeout = hourLong
	}
	j := &job{path: "undo." + e.path, activity: a, attempt: 1, runsOnce: w.interp.catalog.Kinds[a.Task].Spec.Runs == "once", isDeployment: e.env != "", undoes: e, isFlagRelease: strings.Contains(e.env, "@")}
	w.jobs = append(w.jobs, j)
	w.publish(j)
}
