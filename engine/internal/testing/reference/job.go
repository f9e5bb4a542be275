package reference

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/workflows"
)

// Durations from the specification, in milliseconds.
const (
	timeoutGrace       = 20_000    // time for a worker to report that its task timed out
	stopTimeout        = 60_000    // time for a task to stop before it is abandoned
	defaultUndoTimeout = 3_600_000 // applies both to starting and to running an undo
)

// Job statuses.
const (
	statusQueued       = "queued"
	statusRunning      = "running"
	statusBackoff      = "backoff"
	statusParked       = "parked"    // to be published when the run is resumed
	statusPauseStep    = "pausing"   // a deployment in a pause step
	statusBetweenSteps = "between"   // a deployment whose next step is on hold
	statusApprovalStep = "asking"    // a deployment waiting for approval
	statusAnalysisStep = "analyzing" // a deployment evaluating metrics
	statusUndoing      = "undoing"   // a deployment being rolled back
	statusStopping     = "stopping"
	statusDone         = "done"
)

// job is a task, across all of its attempts.
type job struct {
	path          string
	activity      *workflows.Activity
	runsOnce      bool
	attempt       int
	taskIndex     int // position of the current attempt in Story.Tasks
	status        string
	worker        string
	deadline      int64
	outcome       string
	code          string
	endedAt       int64
	undoes        *effect
	workerStops   int                        // attempts that ended only because the worker shut down
	retryOnCounts map[*workflows.RetryOn]int // failures matched by each retryOn rule

	// Fields for deployments, including rollbacks.
	isDeployment     bool
	isFlagRelease    bool // needs no worker
	env              string
	statusChecks     int // status tasks issued for a lost attempt
	steps            []*workflows.Step
	stepIndex        int
	outcomeAfterUndo string
	stepAnalysis     *analysis // for the current step
	suspendedAt      int64     // when the step's clock stopped; 0 while it runs
	pauseRemaining   int64     // time left in a pause step while suspended
	watchAnalysis    *analysis // runs from the first weight step

	// Fields for samples: the deployment, the metric, and the measured value.
	parent *job
	sample *metricState
	value  float64
}

func finallyPath(i int) string { return fmt.Sprintf("finally.%d", i+1) }

// startJob creates and publishes a task.
func (w *stateVisit) startJob(path string, a *workflows.Activity) *job {
	j := &job{path: path, activity: a, attempt: 1, runsOnce: w.interp.catalog.Kinds[a.Task].Spec.Runs == "once"}
	w.jobs = append(w.jobs, j)
	w.publish(j)
	return j
}

func (w *stateVisit) publish(j *job) {
	if w.interp.paused && j.statusChecks == 0 {
		j.status, j.deadline = statusParked, 0
		return
	}
	if j.isFlagRelease {
		j.taskIndex, j.status, j.deadline = -1, statusQueued, 0
		w.recordEffectStarted(j)
		w.finishAttempt(j, Input{Outcome: "succeeded"})
		return
	}
	j.taskIndex = len(w.interp.story.Tasks)
	w.interp.story.Tasks = append(w.interp.story.Tasks, j.path)
	j.status, j.worker, j.deadline = statusQueued, "", 0
	if d := j.activity.StartTimeout.D().Milliseconds(); d > 0 {
		j.deadline = w.interp.now + d
	}
}

// handleAttemptInput applies a worker's start or result for an attempt, or the loss
// of the worker.
func (w *stateVisit) handleAttemptInput(j *job, in Input) {
	switch {
	case in.Kind == "take" && j.status == statusQueued:
		j.status, j.worker, j.deadline = statusRunning, in.By, 0
		if d := j.activity.Timeout.D().Milliseconds(); d > 0 {
			j.deadline = w.interp.now + d + timeoutGrace
		}
		w.recordEffectStarted(j)
	case in.Kind == "finish" && (j.status == statusRunning || j.status == statusStopping) && j.worker == in.By && j.runsOnce && in.workerInterrupted() && !in.Undone:
		w.handleLostAttempt(j) // a run-once task was interrupted, so its result is unknown
	case in.Kind == "finish" && j.status == statusQueued && j.startsWithoutGrant(), in.Kind == "finish" && (j.status == statusRunning || j.status == statusStopping) && j.worker == in.By:
		w.finishAttempt(j, in)
	case in.Kind == "lost" && (j.status == statusRunning || j.status == statusStopping):
		w.handleLostAttempt(j)
	}
}

// workerInterrupted reports whether the worker shut down or panicked during the
// task.
func (in Input) workerInterrupted() bool {
	return in.Outcome == "failed" && (in.Code == "worker_stopped" || in.Code == "worker_panic")
}

// startsWithoutGrant reports whether a worker may run the attempt without first
// requesting it.
func (j *job) startsWithoutGrant() bool {
	return !j.runsOnce && !j.isDeployment && j.statusChecks == 0 && j.undoes == nil && j.activity.Undo == nil && j.activity.Environment == "" && j.activity.StartTimeout == 0
}

// handleLostAttempt abandons an attempt whose outcome is unknown.
func (w *stateVisit) handleLostAttempt(j *job) {
	in := Input{Outcome: "failed", Code: "worker_lost"}
	switch {
	case j.isDeployment && j.status == statusRunning && j.statusChecks < 5: // ask another worker to check the deployment's status
		j.statusChecks++
		w.publish(j)
		return
	case j.runsOnce:
		in.Outcome = "inconclusive"
	case j.status == statusStopping:
		in.Outcome = "cancelled"
	}
	w.finishAttempt(j, in)
}

// finishAttempt either schedules a retry or ends the job.
func (w *stateVisit) finishAttempt(j *job, in Input) {
	stopRequested := j.status == statusStopping
	if in.Outcome == "cancelled" && (j.statusChecks > 0 || j.isDeployment && !stopRequested && !in.Undone) {
		in.Outcome = "inconclusive" // a deployment was interrupted midway
	}
	w.recordEffectResult(j, in)
	if !stopRequested {
		if in.Outcome == "cancelled" { // a cancellation that the run did not request is a failure
			in.Outcome = "failed"
		}
		if (in.Outcome == "failed" || in.Outcome == "timedOut") && w.shouldRetry(j, in) {
			j.attempt++
			j.statusChecks = 0
			j.status, j.deadline = statusBackoff, w.interp.backoff(j.taskIndex)
			return
		}
	}
	if len(j.steps) > 0 && w.handleStepResult(j, in, stopRequested) {
		return
	}
	if n, ok := in.Outputs["n"].(int64); ok {
		j.value = float64(n)
	}
	w.endJob(j, in.Outcome, in.Code)
	if in.Outcome == "succeeded" && !j.isDeployment && j.parent == nil {
		w.storeOutputs(j, in.Outputs)
	}
}

// shouldRetry reports whether a failed attempt gets another try.
func (w *stateVisit) shouldRetry(j *job, in Input) bool {
	attempts, lost := 1, in.Code == "worker_lost"
	if j.activity.Retry != nil {
		attempts = j.activity.Retry.Attempts
	}
	if lost && !j.runsOnce {
		attempts = max(attempts, 3)
	}
	if in.Code == "worker_stopped" && j.workerStops < 10 { // does not count toward the attempt limit
		j.workerStops++
		lost = true
	} else if line := w.matchRetryRule(j, in); line != nil {
		if j.retryOnCounts == nil {
			j.retryOnCounts = map[*workflows.RetryOn]int{}
		}
		j.retryOnCounts[line]++
		return j.retryOnCounts[line] < line.Attempts
	}
	for _, n := range j.retryOnCounts {
		attempts += n
	}
	switch {
	case j.attempt >= attempts+j.workerStops:
		return false
	case lost:
		return true
	case j.activity.Retry.When == nil:
		return in.Retryable
	}
	return w.evalRetryCondition(j, j.activity.Retry.When, in)
}

// matchRetryRule returns the first retryOn entry that matches an attempt's error.
func (w *stateVisit) matchRetryRule(j *job, in Input) *workflows.RetryOn {
	for _, line := range j.activity.RetryOn {
		if (line.Codes == nil || slices.Contains(line.Codes, in.Code)) && (line.When == nil || w.evalRetryCondition(j, line.When, in)) {
			return line
		}
	}
	return nil
}

func (w *stateVisit) evalRetryCondition(j *job, when *workflows.Expr, in Input) bool {
	ok, err := w.interp.evalCondition(when, map[string]any{"attempt": int64(j.attempt),
		"error": map[string]any{"code": in.Code, "message": "", "retryable": in.Retryable}})
	return err == nil && ok
}

func (w *stateVisit) endJob(j *job, outcome, code string) {
	j.status, j.deadline, j.outcome, j.code, j.endedAt = statusDone, 0, outcome, code, w.interp.now
	if outcome == "succeeded" {
		j.code = ""
	}
	if j.undoes != nil {
		w.handleUndoResult(j)
	}
	if j.parent != nil {
		w.handleSampleResult(j)
	}
}

// handleDeadline acts on a job whose deadline has passed.
func (w *stateVisit) handleDeadline(j *job) {
	switch j.status {
	case statusQueued:
		w.endUnclaimedJob(j, "timedOut", "not_taken")
	case statusPauseStep:
		j.stepIndex++
		w.startStep(j)
	case statusAnalysisStep:
		w.startDueSamples(j, j.stepAnalysis)
		w.evaluateAnalysis(j)
	case statusBackoff:
		if j.status, j.deadline = statusParked, 0; !w.interp.paused {
			w.publish(j)
		}
	case statusRunning:
		if j.runsOnce {
			w.handleLostAttempt(j)
			return
		}
		w.finishAttempt(j, Input{Outcome: "timedOut", Code: "timeout"})
	case statusStopping:
		w.handleLostAttempt(j)
	}
}

// stopJob asks a running task to stop, or cancels one that no worker holds. An undo
// always runs to completion.
func (w *stateVisit) stopJob(j *job) {
	switch j.status {
	case statusRunning:
		if j.undoes == nil {
			j.status, j.deadline = statusStopping, w.interp.now+stopTimeout
		}
	case statusQueued, statusBackoff, statusParked, statusPauseStep, statusBetweenSteps, statusApprovalStep, statusAnalysisStep:
		switch {
		case j.undoes == nil:
			w.endUnclaimedJob(j, "cancelled", "cancelled")
		case j.status == statusParked:
			w.publish(j)
		}
	}
}

// endUnclaimedJob ends a job whose current attempt no worker holds.
func (w *stateVisit) endUnclaimedJob(j *job, outcome, code string) {
	switch {
	case j.statusChecks > 0: // the status check never ran, so the lost attempt's outcome stays unknown
		w.finishAttempt(j, Input{Outcome: "inconclusive", Code: "worker_lost"})
	case len(j.steps) > 0 && outcome != "cancelled" && w.handleStepResult(j, Input{Outcome: outcome, Code: code}, false):
	default:
		w.endJob(j, outcome, code)
	}
}

// recordEffectStarted records the start of work that may need to be undone.
func (w *stateVisit) recordEffectStarted(j *job) {
	if (j.activity.Undo != nil || j.isDeployment) && j.undoes == nil && j.statusChecks == 0 && w.interp.findEffect(w, j) == nil {
		w.interp.effects = append(w.interp.effects, &effect{path: j.path, state: w.state.Name, visit: w.interp.visits[w.state.Name], undo: j.activity.Undo, env: j.env,
			startTimeout: j.activity.StartTimeout, timeout: j.activity.Timeout})
	}
}

// recordEffectResult updates an effect when an attempt ends, and removes it if the
// attempt changed nothing.
func (w *stateVisit) recordEffectResult(j *job, in Input) {
	e := w.interp.findEffect(w, j)
	nothing := in.Undone || j.isDeployment && in.Outcome == "failed"
	switch {
	case j.undoes != nil && j.isDeployment && in.Outcome != "succeeded" && !nothing:
		j.undoes.complete = false // the environment's state is now unknown
	case e == nil || j.undoes != nil:
	case in.Outcome == "succeeded" && j.isDeployment:
		if !e.applied {
			e.firstDeployment, _ = in.Outputs["first"].(bool)
		}
		w.recordStepApplied(j, e)
	case in.Outcome != "succeeded" && nothing && !e.applied:
		w.interp.removeEffect(e)
	}
}

func (t *interpreter) findEffect(w *stateVisit, j *job) *effect {
	for _, e := range t.effects {
		if w.state != nil && e.path == j.path && e.visit == t.visits[w.state.Name] {
			return e
		}
	}
	return nil
}

func (t *interpreter) removeEffect(e *effect) {
	var rest []*effect
	for _, o := range t.effects {
		if o != e {
			rest = append(rest, o)
		}
	}
	t.effects = rest
}
