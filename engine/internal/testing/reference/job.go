package reference

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/workflows"
)

// Durations from the specification, in milliseconds.
const (
	beatLimit = 20_000    // time for a worker to report that its task timed out
	patience  = 60_000    // time for a task to stop before it is abandoned
	hour      = 3_600_000 // applies both to starting and to running an undo
)

// Job statuses.
const (
	queued    = "queued"
	running   = "running"
	backoff   = "backoff"
	parked    = "parked"    // to be published when the run is resumed
	pausing   = "pausing"   // a deployment in a pause step
	between   = "between"   // a deployment whose next step is on hold
	asking    = "asking"    // a deployment waiting for approval
	analyzing = "analyzing" // a deployment evaluating metrics
	undoing   = "undoing"   // a deployment being rolled back
	stopping  = "stopping"
	done      = "done"
)

// job is a task, across all of its attempts.
type job struct {
	path    string
	a       *workflows.Activity
	once    bool
	attempt int
	index   int // position of the current attempt in Story.Tasks
	status  string
	worker  string
	due     int64
	outcome string
	code    string
	ended   int64
	undoes  *effect
	stops   int                        // attempts that ended only because the worker shut down
	others  map[*workflows.RetryOn]int // failures matched by each retryOn rule

	// Fields for deployments, including rollbacks.
	deploys bool
	gives   bool // needs no worker
	env     string
	asked   int // status tasks issued for a lost attempt
	steps   []*workflows.Step
	at      int
	verdict string
	judged  *analysis // for the current step
	stopped int64     // when the step's clock stopped; 0 while it runs
	left    int64     // time left in a pause step while suspended
	watch   *analysis // runs from the first weight step

	// Fields for samples: the deployment, the metric, and the measured value.
	of     *job
	sample *metric
	value  float64
}

func finally(i int) string { return fmt.Sprintf("finally.%d", i+1) }

// startJob creates and publishes a task.
func (w *work) begin(path string, a *workflows.Activity) *job {
	j := &job{path: path, a: a, attempt: 1, once: w.t.c.Kinds[a.Task].Spec.Runs == "once"}
	w.jobs = append(w.jobs, j)
	w.publish(j)
	return j
}

func (w *work) publish(j *job) {
	if w.t.paused && j.asked == 0 {
		j.status, j.due = parked, 0
		return
	}
	if j.gives {
		j.index, j.status, j.due = -1, queued, 0
		w.noteBegun(j)
		w.conclude(j, Input{Outcome: "succeeded"})
		return
	}
	j.index = len(w.t.story.Tasks)
	w.t.story.Tasks = append(w.t.story.Tasks, j.path)
	j.status, j.worker, j.due = queued, "", 0
	if d := j.a.StartTimeout.D().Milliseconds(); d > 0 {
		j.due = w.t.now + d
	}
}

// handleAttemptInput applies a worker's start or result for an attempt, or the loss
// of the worker.
func (w *work) report(j *job, in Input) {
	switch {
	case in.Kind == "take" && j.status == queued:
		j.status, j.worker, j.due = running, in.By, 0
		if d := j.a.Timeout.D().Milliseconds(); d > 0 {
			j.due = w.t.now + d + beatLimit
		}
		w.noteBegun(j)
	case in.Kind == "finish" && (j.status == running || j.status == stopping) && j.worker == in.By && j.once && in.stopped() && !in.Undone:
		w.lose(j) // interrupted midway, and it must not run twice
	case in.Kind == "finish" && j.status == queued && j.atOnce(), in.Kind == "finish" && (j.status == running || j.status == stopping) && j.worker == in.By:
		w.conclude(j, in)
	case in.Kind == "lost" && (j.status == running || j.status == stopping):
		w.lose(j)
	}
}

// workerInterrupted reports whether the worker shut down or panicked during the
// task.
func (in Input) stopped() bool {
	return in.Outcome == "failed" && (in.Code == "worker_stopped" || in.Code == "worker_panic")
}

// startsWithoutGrant reports whether a worker may run the attempt without first
// requesting it.
func (j *job) atOnce() bool {
	return !j.once && !j.deploys && j.asked == 0 && j.undoes == nil && j.a.Undo == nil && j.a.Environment == "" && j.a.StartTimeout == 0
}

// handleLostAttempt abandons an attempt whose outcome is unknown.
func (w *work) lose(j *job) {
	in := Input{Outcome: "failed", Code: "worker_lost"}
	switch {
	case j.deploys && j.status == running && j.asked < 5: // another worker may be able to check its status
		j.asked++
		w.publish(j)
		return
	case j.once:
		in.Outcome = "inconclusive"
	case j.status == stopping:
		in.Outcome = "cancelled"
	}
	w.conclude(j, in)
}

// finishAttempt either schedules a retry or ends the job.
func (w *work) conclude(j *job, in Input) {
	told := j.status == stopping
	if in.Outcome == "cancelled" && (j.asked > 0 || j.deploys && !told && !in.Undone) {
		in.Outcome = "inconclusive" // a deployment was interrupted midway
	}
	w.noteEnd(j, in)
	if !told {
		if in.Outcome == "cancelled" { // a cancellation that the run did not request is a failure
			in.Outcome = "failed"
		}
		if (in.Outcome == "failed" || in.Outcome == "timedOut") && w.again(j, in) {
			j.attempt++
			j.asked = 0
			j.status, j.due = backoff, w.t.backoff(j.index)
			return
		}
	}
	if len(j.steps) > 0 && w.stepEnded(j, in, told) {
		return
	}
	if n, ok := in.Outputs["n"].(int64); ok {
		j.value = float64(n)
	}
	w.end(j, in.Outcome, in.Code)
	if in.Outcome == "succeeded" && !j.deploys && j.of == nil {
		w.keep(j, in.Outputs)
	}
}

// shouldRetry reports whether a failed attempt gets another try.
func (w *work) again(j *job, in Input) bool {
	attempts, lost := 1, in.Code == "worker_lost"
	if j.a.Retry != nil {
		attempts = j.a.Retry.Attempts
	}
	if lost && !j.once {
		attempts = max(attempts, 3)
	}
	if in.Code == "worker_stopped" && j.stops < 10 { // does not count toward the attempt limit
		j.stops++
		lost = true
	} else if line := w.lineFor(j, in); line != nil {
		if j.others == nil {
			j.others = map[*workflows.RetryOn]int{}
		}
		j.others[line]++
		return j.others[line] < line.Attempts
	}
	for _, n := range j.others {
		attempts += n
	}
	switch {
	case j.attempt >= attempts+j.stops:
		return false
	case lost:
		return true
	case j.a.Retry.When == nil:
		return in.Retryable
	}
	return w.wants(j, j.a.Retry.When, in)
}

// matchRetryRule returns the first retryOn entry that matches an attempt's error.
func (w *work) lineFor(j *job, in Input) *workflows.RetryOn {
	for _, line := range j.a.RetryOn {
		if (line.Codes == nil || slices.Contains(line.Codes, in.Code)) && (line.When == nil || w.wants(j, line.When, in)) {
			return line
		}
	}
	return nil
}

func (w *work) wants(j *job, when *workflows.Expr, in Input) bool {
	ok, err := w.t.holds(when, map[string]any{"attempt": int64(j.attempt),
		"error": map[string]any{"code": in.Code, "message": "", "retryable": in.Retryable}})
	return err == nil && ok
}

func (w *work) end(j *job, outcome, code string) {
	j.status, j.due, j.outcome, j.code, j.ended = done, 0, outcome, code, w.t.now
	if outcome == "succeeded" {
		j.code = ""
	}
	if j.undoes != nil {
		w.undoEnded(j)
	}
	if j.of != nil {
		w.measured(j)
	}
}

// handleDeadline acts on a job whose deadline has passed.
func (w *work) dueNow(j *job) {
	switch j.status {
	case queued:
		w.drop(j, "timedOut", "not_taken")
	case pausing:
		j.at++
		w.step(j)
	case analyzing:
		w.measure(j, j.judged)
		w.judge(j)
	case backoff:
		if j.status, j.due = parked, 0; !w.t.paused {
			w.publish(j)
		}
	case running:
		if j.once {
			w.lose(j)
			return
		}
		w.conclude(j, Input{Outcome: "timedOut", Code: "timeout"})
	case stopping:
		w.lose(j)
	}
}

// stopJob asks a running task to stop, or cancels one that no worker holds. An undo
// always runs to completion.
func (w *work) stopJob(j *job) {
	switch j.status {
	case running:
		if j.undoes == nil {
			j.status, j.due = stopping, w.t.now+patience
		}
	case queued, backoff, parked, pausing, between, asking, analyzing:
		switch {
		case j.undoes == nil:
			w.drop(j, "cancelled", "cancelled")
		case j.status == parked:
			w.publish(j)
		}
	}
}

// endUnclaimedJob ends a job whose current attempt no worker holds.
func (w *work) drop(j *job, outcome, code string) {
	switch {
	case j.asked > 0: // the lost attempt's outcome stays unknown
		w.conclude(j, Input{Outcome: "inconclusive", Code: "worker_lost"})
	case len(j.steps) > 0 && outcome != "cancelled" && w.stepEnded(j, Input{Outcome: outcome, Code: code}, false):
	default:
		w.end(j, outcome, code)
	}
}

// recordEffectStarted records the start of work that may need to be undone.
func (w *work) noteBegun(j *job) {
	if (j.a.Undo != nil || j.deploys) && j.undoes == nil && j.asked == 0 && w.t.effectOf(w, j) == nil {
		w.t.effects = append(w.t.effects, &effect{path: j.path, state: w.st.Name, visit: w.t.visits[w.st.Name], undo: j.a.Undo, env: j.env,
			start: j.a.StartTimeout, limit: j.a.Timeout})
	}
}

// recordEffectResult updates an effect when an attempt ends, and removes it if the
// attempt changed nothing.
func (w *work) noteEnd(j *job, in Input) {
	e := w.t.effectOf(w, j)
	nothing := in.Undone || j.deploys && in.Outcome == "failed"
	switch {
	case j.undoes != nil && j.deploys && in.Outcome != "succeeded" && !nothing:
		j.undoes.done = false // the environment's state is now unknown
	case e == nil || j.undoes != nil:
	case in.Outcome == "succeeded" && j.deploys:
		if !e.there {
			e.first, _ = in.Outputs["first"].(bool)
		}
		w.noteWeight(j, e)
	case in.Outcome != "succeeded" && nothing && !e.there:
		w.t.forget(e)
	}
}

func (t *teller) effectOf(w *work, j *job) *effect {
	for _, e := range t.effects {
		if w.st != nil && e.path == j.path && e.visit == t.visits[w.st.Name] {
			return e
		}
	}
	return nil
}

func (t *teller) forget(e *effect) {
	var rest []*effect
	for _, o := range t.effects {
		if o != e {
			rest = append(rest, o)
		}
	}
	t.effects = rest
}
