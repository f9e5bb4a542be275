package reference

import (
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// startDeployment begins a state's deployment or flag release.
func (w *work) deploy() {
	a := w.st.Activity
	a.Task = "deploy"
	j := &job{path: w.st.Name, a: &a, attempt: 1, once: true, deploys: true, gives: w.st.Release != nil, env: w.st.Rollout().Environment, steps: w.st.Rollout().Expanded()}
	w.jobs = append(w.jobs, j)
	if len(j.steps) == 0 {
		w.publish(j)
		return
	}
	w.step(j)
}

// startStep begins a deployment's current stage, or completes the deployment after
// the last one.
func (w *work) step(j *job) {
	if e := w.t.effectOf(w, j); j.watch == nil && e != nil && e.there {
		if a := w.analyze(true, 0); len(a.metrics) > 0 {
			j.watch = a
		}
	}
	switch {
	case w.gives(j):
	case j.at >= len(j.steps) && !w.waitsForSample(j) && !w.rests(j):
		w.complete(w.t.effectOf(w, j))
		w.stopSamples(j)
		w.end(j, "succeeded", "")
	case w.still(j) || w.waitsForSample(j):
		j.status, j.due = between, 0
	case j.steps[j.at].Pause > 0:
		j.status, j.due = pausing, w.t.now+j.steps[j.at].Pause.D().Milliseconds()
	case j.steps[j.at].Analyze > 0:
		j.status, j.judged = analyzing, w.analyze(false, w.t.now+j.steps[j.at].Analyze.D().Milliseconds())
		w.judge(j)
	case j.steps[j.at].Approval != nil:
		j.status, j.due = asking, 0
		w.askPeople(j.steps[j.at].Approval)
	default:
		j.attempt, j.asked, j.stops, j.others = 1, 0, 0, nil
		w.publish(j)
	}
}

// applyStepApproval continues or rolls back a deployment once its approval step has
// an outcome.
func (w *work) decided() {
	for j := w.jobs[0]; j.status == asking; {
		outcome, code, over := w.approval()
		if !over {
			return
		}
		w.asks, w.due = false, 0
		if outcome == "succeeded" {
			j.at++
			w.step(j)
			continue
		}
		if e := w.t.effectOf(w, j); e != nil {
			w.stopSamples(j)
			j.status, j.verdict, j.code = undoing, outcome, code
			w.undo(e)
		} else {
			w.end(j, outcome, code)
		}
	}
}

// waitsForFlag reports whether a started release is waiting for its flag to be
// turned back on.
func (w *work) rests(j *job) bool {
	e := w.t.effectOf(w, j)
	return w.t.off && j.gives && j.undoes == nil && e != nil && e.there
}

// isSuspended reports whether a deployment is held by a paused run or a disabled
// flag.
func (w *work) still(j *job) bool { return w.t.paused || w.rests(j) }

// updateSuspension stops or restarts the clocks of pause and analysis steps to match
// the current state.
func (w *work) rest() {
	for _, j := range w.jobs {
		still := j.status == analyzing && w.still(j) || j.status == pausing && w.rests(j)
		switch {
		case still && j.stopped == 0:
			j.stopped, j.left, j.due = w.t.now, j.due-w.t.now, 0
		case still || j.stopped == 0:
		case j.status == analyzing:
			j.judged.shift(w.t.now - j.stopped)
			j.stopped = 0
			w.judge(j)
		case j.status == pausing:
			j.due, j.stopped = w.t.now+j.left, 0
		}
	}
}

// resume continues the work that was waiting for the run to be resumed or the flag
// to be turned on.
func (w *work) goOn() {
	for _, j := range w.jobs {
		if j.watches() {
			j.watch.skip(w.t.now)
		}
	}
	for _, j := range w.jobs {
		if j.status == parked && !w.t.paused {
			w.publish(j)
		}
	}
	for _, j := range w.jobs {
		if j.status == between {
			w.step(j)
		}
	}
	w.rest()
}

// handleStepResult handles the end of a weight step. It returns false if the caller
// should end the deployment with the step's outcome.
func (w *work) stepEnded(j *job, in Input, told bool) bool {
	e := w.t.effectOf(w, j)
	switch {
	case j.verdict != "": // the analysis has already failed
		j.status, j.due = undoing, 0
		w.undo(e)
	case in.Outcome == "succeeded" && told && j.at+1 < len(j.steps):
		w.end(j, "cancelled", "cancelled")
	case in.Outcome == "succeeded":
		j.at++
		j.asked = 0
		w.step(j)
	case !told && e != nil && e.there && (in.Outcome == "failed" || in.Outcome == "timedOut"):
		w.stopSamples(j)
		j.status, j.due, j.verdict, j.code = undoing, 0, in.Outcome, in.Code
		w.undo(e)
	default:
		return false
	}
	return true
}

// recordStepApplied records that a deployment step changed the environment.
func (w *work) noteWeight(j *job, e *effect) {
	if len(j.steps) == 0 {
		w.complete(e)
		return
	}
	e.there = true
}

// markComplete records that a deployment finished, which also settles the run's
// earlier effects in that environment.
func (w *work) complete(e *effect) {
	for _, o := range w.t.effects {
		if e != nil && o.env == e.env && o.env != "" {
			o.done, o.stuck = true, false
		}
	}
}

// handleUndoResult updates the effect and its deployment when an undo task ends.
func (w *work) undoEnded(u *job) {
	e := u.undoes
	owner := slices.IndexFunc(w.jobs, func(j *job) bool { return j.status == undoing && w.t.effectOf(w, j) == e })
	if u.outcome == "succeeded" {
		w.t.forget(e)
	} else {
		e.stuck = true
	}
	if owner < 0 {
		return
	}
	if j := w.jobs[owner]; u.outcome == "succeeded" {
		w.end(j, j.verdict, j.code)
	} else {
		w.end(j, "inconclusive", "undo_failed")
	}
}

// undoUnfinished rolls back incomplete deployments after a cancellation.
func (w *work) undoUnfinished() {
	for _, e := range w.t.effects {
		e.stuck = false
	}
	for {
		var next *effect
		for _, e := range w.t.effects {
			if e.env != "" && !e.done && !e.stuck {
				next = e
			}
		}
		if next == nil {
			return
		}
		w.undo(next)
		for !w.quiet() {
			w.take(w.t.read())
		}
	}
}

// hasActiveJob reports whether a job is applying or undoing an effect.
func (w *work) worksOn(e *effect) bool {
	return slices.ContainsFunc(w.jobs, func(j *job) bool {
		return j.status != done && (j.undoes == e || j.undoes == nil && w.t.effectOf(w, j) == e)
	})
}

// startUndo publishes the task that reverts an effect.
func (w *work) undo(e *effect) {
	hourLong := workflows.Duration(hour * 1e6)
	a := &workflows.Activity{Task: "deploy", Timeout: e.limit, StartTimeout: e.start}
	if e.undo != nil {
		a.Task, a.Timeout = e.undo.Task, e.undo.Timeout
	}
	if a.Timeout == 0 {
		a.Timeout = hourLong
	}
	if a.StartTimeout == 0 {
		a.StartTimeout = hourLong
	}
	j := &job{path: "undo." + e.path, a: a, attempt: 1, once: w.t.c.Kinds[a.Task].Spec.Runs == "once", deploys: e.env != "", undoes: e, gives: strings.Contains(e.env, "@")}
	w.jobs = append(w.jobs, j)
	w.publish(j)
}
