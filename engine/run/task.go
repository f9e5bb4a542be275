package run

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// beginTask creates and starts the task at a path. Inside forEach, member is the
// member that it handles. A task that uses an environment first waits for its rules
// and its lock.
func (x *step) beginTask(path string, b *workflows.Body, member string) *Task {
	var object record.Values
	if member != "" {
		object = x.s.Each.Objects[member]
	}
	switch b = x.bindObject(path, b, object); {
	case b.Kind() == "workflow":
		t := &Task{Path: path, Kind: childTaskKind, Attempt: 1, Member: member, Object: object}
		x.s.Tasks = append(x.s.Tasks, t)
		x.startChild(t, b.Workflow)
		return t
	case b.Rollout() != nil && b.Rollout().Resume != "":
		return x.beginResume(path, b, member)
	}
	a := x.bodyActivity(b, x.memberVariable(path), member)
	t := &Task{Path: path, Kind: a.Task, Pool: cmp.Or(a.Pool, events.DefaultPool), Runs: x.runsMode(a.Task), Env: a.Environment,
		Attempt: 1, Deploys: a.Task == "deploy" || b.Release != nil, Closing: x.s.Phase == phaseFinally, Member: member, Object: object}
	if x.isPlanKind(t.Kind) {
		t.Env = ""
	}
	x.s.Tasks = append(x.s.Tasks, t)
	if len(x.rolloutSteps(t)) > 0 {
		t.Roll = &Roll{}
	}
	if t.Env != "" {
		x.enterEnvironment(t)
		return t
	}
	x.queueTask(t)
	return t
}

// runsMode returns whether tasks of a kind are repeatable. For an unknown kind, it
// returns the safe choice, events.RunsOnce.
func (x *step) runsMode(kind string) string {
	if k := x.d.Kinds[kind]; k != nil {
		return k.Spec.Runs
	}
	return events.RunsOnce
}

// queueTask publishes the current attempt of t, or starts its next rollout step.
func (x *step) queueTask(t *Task) {
	if x.isProbed() && t.Status == taskAwaitingEnv {
		x.probe.observeEntry(x, t, true)
	}
	if t.Roll != nil && !t.Roll.Going {
		x.beginRolloutStep(t)
		return
	}
	if x.parkIfPaused(t) || x.blockIfPoolDenied(t) {
		return
	}
	if t.isFlagRelease() {
		x.setFlagPercentage(t)
		return
	}
	a := x.taskActivity(t)
	if x.isPlanKind(t.Kind) && x.d.Now.Environment(a.Environment) == nil {
		x.dropTask(t, events.Failed, x.deletedEnvironmentError(a.Environment))
		return
	}
	with, err := x.evalTaskInputs(t, a)
	if err != nil {
		x.dropTask(t, events.Failed, &events.TaskError{Code: events.CodeRuleError, Message: err.Error()})
		return
	}
	x.addLiveCommits(t, with)
	x.addSignerKeys(t, with)
	if x.blockDeployment(t) || x.blockMarkedRun(t) || !x.reserveTaskSpace(t, with) {
		return
	}
	t.ID = x.taskID(t)
	t.Status, t.Worker, t.V = taskQueued, "", 0
	t.QueuedAt, t.BeganAt, t.EndedAt, t.RetryAt, t.RunBy = x.now, 0, 0, 0, 0
	t.StartBy = 0
	if a.StartTimeout > 0 {
		t.StartBy = x.now + a.StartTimeout.D().Milliseconds()
	}
	env := x.environmentOf(t)
	task := &events.Task{ID: t.ID, Run: x.s.ID, Workflow: x.s.Workflow, State: t.Path, Attempt: t.Attempt, Pool: t.Pool,
		Kind: t.Kind, Runs: t.Runs, With: with, Fence: events.Fence{Grant: x.s.Grants[env], Version: x.version},
		Timeout: a.Timeout.D().Milliseconds(), Heartbeat: x.s.Beat,
		HeartbeatTimeout: x.s.BeatLimit, Issued: fromMillis(x.now), AtOnce: x.mayStartWithoutGrant(t, &a)}
	t.KeepsLock = x.isCommandTask(t) && with["keepLock"] == true
	task.Masked = len(x.secretsReadBy(a.With)) > 0
	if t.Lost != "" {
		task.Mode, task.Runs = events.ModeStatus, events.RunsRepeatable
		task.With["attempt"] = t.Lost
	}
	if r := x.s.Redeploy; r != nil && t.Deploys && t.Of == "" {
		task.Redeploy = r.Kind
	}
	if t.Deploys && t.Target == "" && x.isTracking(t.Env) {
		t.Target = TargetFingerprint(x.d.Now.Environment(t.Env))
	}
	if env != "" {
		task.Environment = x.taskEnvironment(t, env, a.Secrets)
	}
	if k := x.d.Kinds[t.Kind]; k != nil && x.s.Core > 0 {
		task.KindDigest = k.Origin.Digest
	}
	x.out.Tasks = append(x.out.Tasks, task)
	x.emitQueued(t)
}

// emitQueued reports that the current attempt was published. For a single-task state
// that was just entered, it adds the kind to the StateEntered event instead.
func (x *step) emitQueued(t *Task) {
	if n := len(x.out.Events); n > 0 {
		if last := &x.out.Events[n-1]; last.Type == events.StateEntered && last.Data.State == t.Path {
			last.Data.Kind = t.Kind
			return
		}
	}
	x.emit(events.TaskQueued, events.Happening{State: t.Path, Kind: t.Kind, Attempt: t.Attempt})
}

// mayStartWithoutGrant reports whether a worker may start the current attempt
// without requesting a grant. This is safe if running it twice, or needlessly,
// affects nobody: the kind is repeatable, and the task has no environment to lock,
// no effect to record first, no secret inputs and no start timeout.
func (x *step) mayStartWithoutGrant(t *Task, a *workflows.Activity) bool {
	if t.Runs != events.RunsRepeatable || x.environmentOf(t) != "" || t.Of != "" || t.Lost != "" || a.StartTimeout > 0 {
		return false
	}
	b := x.bodyAt(t.definitionPath())
	return (t.Closing || b != nil && b.Undo == nil) && len(x.secretsReadBy(a.With)) == 0
}

// taskID returns the deterministic ID of the current attempt.
func (x *step) taskID(t *Task) string {
	visit := x.s.Visit
	switch {
	case t.Detached || t.Part > 0:
		visit = 0
	case t.Closing: // include the finish count, because a retried run executes its finally tasks again
		visit = x.s.Ends
	}
	return attemptID(x.s.ID, t.Path, visit, t.Attempt, t.Lost, t.Asked, t.partNumber())
}

// evalTaskInputs evaluates all inputs of a task.
func (x *step) evalTaskInputs(t *Task, a workflows.Activity) (map[string]any, error) {
	if t.With != nil {
		return maps.Clone(t.With), nil
	}
	with := map[string]any{}
	extra := x.memberScope(t)
	x.addUndoneOutputs(t, extra)
	if t.Env != "" || x.isPlanKind(t.Kind) {
		env := x.envScope(x.environmentOf(t))
		if p := x.environmentSnapshot(t); p != nil {
			env["config"] = orEmptyMap(p.Config)
		}
		extra["env"] = env
	}
	if t.Kind == "notify" && x.s.Quotes {
		extra["inputs"] = quoteLines(map[string]any(x.s.Inputs))
	}
	for _, name := range sortedKeys(a.With) {
		v, err := x.evalTaskInput(name, a.With[name], extra)
		if err != nil {
			return nil, fmt.Errorf("%s, input %q: %w", t.Path, name, err)
		}
		if !record.Plain(v) {
			return nil, fmt.Errorf("%s, input %q: %s is not a valid number", t.Path, name, record.Text(v))
		}
		if v != nil { // an absent optional value is omitted
			with[name] = v
		}
	}
	if t.Kind == "notify" && x.s.Core > 0 && with["markup"] == nil {
		addMarkup(with, a.With["text"])
	}
	x.addDeployInputs(t, with)
	x.addUndoInputs(t, with)
	if err := x.addPlanInputs(t, a, with); err != nil {
		return nil, err
	}
	return with, x.addRunArtifact(t, a, with)
}

// handleAttemptStart grants an attempt to the first worker that requests it.
func (x *step) handleAttemptStart(a *record.Attempt) {
	t := x.s.taskByID(a.Task)
	switch {
	case t == nil || t.Status != taskQueued && t.Status != taskRunning && t.Status != taskCancelling:
		x.replyWithoutRecord(events.StatusStale, "", "this attempt is no longer current")
	case !x.authorizeWorker(t, a):
	case t.Status == taskQueued && x.poolDeniedReason(t) != "": // the pool's permissions changed after the task was published
		x.out.Answer = record.Answer{Status: events.StatusRefused, Code: events.CodeDenied, Reason: x.poolDeniedReason(t)}
		x.blockIfPoolDenied(t)
	case t.Status == taskQueued:
		x.grantAttempt(t, a, x.now)
		if timeout := x.taskActivity(t).Timeout; timeout > 0 {
			// The worker enforces the timeout itself, so allow extra time for its report.
			t.RunBy = x.now + timeout.D().Milliseconds() + x.s.BeatLimit
		}
		x.recordEffectStart(t)
		x.reportStarted(t)
		x.emit(events.TaskStarted, events.Happening{State: t.Path, Kind: t.Kind, Attempt: t.Attempt, Worker: a.Worker})
	case t.Worker == a.Worker:
		x.out.At = t.V
		x.replyWithoutRecord(events.StatusAlready, "", "")
	default:
		x.replyWithoutRecord(events.StatusRefused, events.CodeConflict, "the attempt was assigned to "+t.Worker)
	}
}

// authorizeWorker reports whether a worker may take a task, and rejects the request
// if not.
func (x *step) authorizeWorker(t *Task, a *record.Attempt) bool {
	switch {
	case a.Pool != "" && a.Pool != t.Pool:
		x.replyWithoutRecord(events.StatusRefused, events.CodeDenied, fmt.Sprintf("the task is for pool %s, but this worker is in pool %s", t.Pool, a.Pool))
	case len(a.Kinds) > 0 && !slices.Contains(a.Kinds, t.Kind):
		x.replyWithoutRecord(events.StatusRefused, events.CodeDenied, fmt.Sprintf("the task has kind %s, but this worker is allowed to run only %s", t.Kind, strings.Join(a.Kinds, ", ")))
	case !a.Secrets && x.secretMasks() != nil && len(x.secretsReadBy(x.taskActivity(t).With)) > 0:
		x.replyWithoutRecord(events.StatusError, events.CodeConflict, "the task has secret inputs, which this worker does not support; upgrade the worker")
	default:
		return true
	}
	return false
}

// grantAttempt assigns the current attempt of t to a worker, with began as its start
// time.
func (x *step) grantAttempt(t *Task, a *record.Attempt, began int64) {
	t.Status, t.Worker, t.V, t.BeganAt, t.StartBy = taskRunning, a.Worker, x.version, began, 0
}

// grantRetroactively grants an attempt that was started without a grant to the
// worker that reports its result. It returns false if it rejected the worker, in
// which case the result must be ignored.
func (x *step) grantRetroactively(t *Task, a *record.Attempt) bool {
	if t == nil || t.Status != taskQueued {
		return true
	}
	if activity := x.taskActivity(t); !x.mayStartWithoutGrant(t, &activity) {
		return true
	}
	if !x.authorizeWorker(t, a) {
		return false
	}
	x.grantAttempt(t, a, x.now-min(max(a.Took, 0), x.now-t.QueuedAt))
	return true
}

// handleAttemptFinish processes the result of an attempt.
func (x *step) handleAttemptFinish(a *record.Attempt) {
	if x.replyIfDuplicate(a.Task, a.Worker) {
		return
	}
	t := x.s.taskByID(a.Task)
	if !x.grantRetroactively(t, a) {
		return
	}
	if t == nil || t.Status != taskRunning && t.Status != taskCancelling || t.Worker != a.Worker {
		x.recordStaleReport(a)
		return
	}
	x.markProcessed(a.Task, a.Worker)
	r := *a.Result
	if !validOutcome(r.Outcome) {
		r = events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: events.CodeBadOutputs,
			Message: fmt.Sprintf("the worker reported an unknown outcome %q", r.Outcome)}}
	}
	if r.Outcome != events.Succeeded && r.Error == nil {
		r.Error = &events.TaskError{Code: r.Outcome, Message: "the worker gave no reason"}
	}
	var outputs record.Values
	if r.Outcome == events.Succeeded {
		var err error
		if outputs, err = x.validateOutputs(t, r.Outputs); err != nil {
			r.Outcome, r.Error = events.Failed, &events.TaskError{Code: events.CodeBadOutputs, Message: err.Error()}
		} else if fault := x.checkOutputSize(t, outputs); fault != nil {
			outputs, r.Outcome, r.Error = nil, events.Failed, fault
		}
	}
	x.recordFacts(t, r.Facts)
	x.recordSource(t, r.Facts, outputs)
	x.recordLabelCommit(t, r.Facts, outputs)
	x.recordSignatures(t, r.Facts, outputs)
	if why := x.unknownResultReason(t, r); why != "" {
		x.abandonAttempt(t, why)
		return
	}
	x.finishAttempt(t, r, outputs)
}

// replyIfDuplicate responds with StatusAlready if the input was processed before,
// and reports whether it was.
func (x *step) replyIfDuplicate(task, by string) bool {
	for _, e := range x.s.Ended {
		if e.Task == task && e.Worker == by {
			x.out.At = e.V
			x.replyWithoutRecord(events.StatusAlready, "", "")
			return true
		}
	}
	return false
}

// markProcessed records an input so that a duplicate can be detected.
func (x *step) markProcessed(task, by string) {
	x.s.Ended = append(x.s.Ended, Ended{Task: task, Worker: by, V: x.version})
	if len(x.s.Ended) > maxEndedAttempts {
		x.s.Ended = x.s.Ended[1:]
	}
}

func validOutcome(o string) bool {
	switch o {
	case events.Succeeded, events.Failed, events.TimedOut, events.Cancelled, events.Inconclusive:
		return true
	}
	return false
}

// finishAttempt ends an attempt, and then retries or ends its task.
func (x *step) finishAttempt(t *Task, r events.Result, outputs record.Values) {
	canceled := t.Status == taskCancelling
	if r.Outcome == events.Cancelled && (t.Lost != "" || t.Deploys && !canceled && !workerRolledBack(r)) {
		r.Outcome = events.Inconclusive // the worker stopped during a status check or in the middle of a deployment
	}
	x.recordEnvironmentResult(t, r, outputs)
	x.recordEffectResult(t, r, outputs)
	x.reportResult(t, r)
	switch {
	case canceled:
	case r.Outcome == events.Cancelled:
		// The engine did not cancel the task, so a worker that stops on its own has failed.
		r.Outcome = events.Failed
		fallthrough
	case r.Outcome == events.Failed || r.Outcome == events.TimedOut:
		if x.scheduleRetry(t, r.Error) {
			return
		}
	}
	if t.Roll != nil && x.handleWeightStepEnd(t, r, canceled) {
		return
	}
	x.endTask(t, r.Outcome, outputs, r.Error)
}

// unknownResultReason returns why the result of a run-once attempt is unknown even
// though its worker reported, or "". That is the case if the worker was stopped or
// crashed, or if the attempt timed out and its kind supports status checks. A run
// task that times out is known to have been stopped.
func (x *step) unknownResultReason(t *Task, r events.Result) string {
	kind := x.d.Kinds[t.Kind]
	switch {
	case t.Runs != events.RunsOnce || workerRolledBack(r):
	case r.Outcome == events.Failed && r.Error.Code == events.CodeWorkerStopped:
		return fmt.Sprintf("worker %s was stopped during the task", t.Worker)
	case r.Outcome == events.Failed && r.Error.Code == events.CodeWorkerPanic:
		return fmt.Sprintf("worker %s crashed during the task: %s", t.Worker, r.Error.Message)
	case r.Outcome == events.TimedOut && !t.Deploys && t.Status == taskRunning && kind != nil && kind.Spec.Status && !kind.IsBuiltinRun():
		return fmt.Sprintf("worker %s stopped the task at its timeout", t.Worker)
	}
	return ""
}

// scheduleRetry schedules another attempt of a failed task if one remains and the
// retry policy allows it. It reports whether it did.
func (x *step) scheduleRetry(t *Task, err *events.TaskError) bool {
	a := x.taskActivity(t)
	retry, line := a.Retry, 0
	lost := err.Code == events.CodeWorkerLost
	if err.Code == events.CodeWorkerStopped && t.Stops < maxWorkerStops { // a worker shutdown does not count toward the attempt limit
		t.Stops++
		lost = true
	} else if line = x.matchRetryOn(t, a.RetryOn, err); line > 0 {
		retry = &a.RetryOn[line-1].Retry
	}
	attempts := 1
	if retry != nil {
		attempts = retry.Attempts
	}
	if line == 0 {
		if err.Code == events.CodeWorkerLost && t.Runs == events.RunsRepeatable {
			attempts = max(attempts, workerLostAttempts)
		}
		attempts += t.Stops
	}
	if t.countFailures(line)+1 >= attempts {
		return false
	}
	shouldRetry := err.Retryable || lost || t.Detached || line > 0
	if t.Note != nil && err.Code != events.CodeWorkerStopped {
		shouldRetry = x.shouldRetryNotification(t, err)
	}
	if line == 0 && retry != nil && retry.When != nil && !lost {
		shouldRetry = x.evalRetryCondition(t, retry.When, "retry", err)
	}
	if !shouldRetry {
		return false
	}
	if len(a.RetryOn) > 0 {
		t.Lines = append(slices.Clip(t.Lines), line)
	}
	t.Attempt++
	t.Lost, t.Asked = "", 0 // the result of any lost attempt is now known
	t.Status, t.RetryAt = taskBackoff, x.now+max(x.backoffDelay(t, retry, t.countFailures(line)).Milliseconds(), min(err.RetryAfter, maxRetryAfter.Milliseconds()))
	t.Error, t.StartBy, t.RunBy = err, 0, 0
	x.emit(events.TaskRetrying, events.Happening{State: t.Path, Kind: t.Kind, Attempt: t.Attempt, Error: err, At: timePtr(t.RetryAt)})
	return true
}

// matchRetryOn returns the 1-based index of the retryOn entry that matches an error,
// or 0.
func (x *step) matchRetryOn(t *Task, lines []*workflows.RetryOn, err *events.TaskError) int {
	for i, line := range lines {
		if (len(line.Codes) == 0 || slices.Contains(line.Codes, err.Code)) &&
			(line.When == nil || x.evalRetryCondition(t, line.When, fmt.Sprintf("retryOn[%d]", i), err)) {
			return i + 1
		}
	}
	return 0
}

// evalRetryCondition reports whether a retry condition allows another attempt. A
// condition that cannot be evaluated does not.
func (x *step) evalRetryCondition(t *Task, when *workflows.Expr, key string, err *events.TaskError) bool {
	ok, evalErr := x.evalWorkflowRule(when, "spec.states."+t.Path+"."+key+".when", map[string]any{"error": errorScope(err), "attempt": int64(t.Attempt)})
	return ok && evalErr == nil
}

// countFailures returns the number of earlier attempts that were retried under a
// retryOn entry, or under retry if line is 0.
func (t *Task) countFailures(line int) int {
	n := t.Attempt - 1
	for _, other := range t.Lines {
		if other != line {
			n--
		}
	}
	return n
}

// backoffDelay returns an exponentially growing delay, capped at the maximum, with
// ±20% jitter. The jitter is derived from the run so that a replay gives the same
// delay.
func (x *step) backoffDelay(t *Task, r *workflows.Retry, failures int) time.Duration {
	base, longest, rate := defaultBackoff, defaultMaxBackoff, 2.0
	if r != nil {
		base, longest, rate = cmp.Or(r.Backoff.D(), base), cmp.Or(r.Max.D(), longest), cmp.Or(r.Rate, rate)
	}
	d := min(base, longest)
	for i := 1; i < failures && d < longest; i++ {
		d = time.Duration(min(float64(d)*rate, float64(longest)))
	}
	h := sha256.Sum256(fmt.Appendf(nil, "%s/%s/%d", x.s.ID, t.Path, t.Attempt))
	jitter := time.Duration(binary.BigEndian.Uint32(h[:4])%401) - 200 // per mille, ±20 %
	return min(d+d/1000*jitter, longest)
}

// endTask ends a task permanently.
func (x *step) endTask(t *Task, outcome string, outputs record.Values, err *events.TaskError) {
	x.cancelStepApproval(t)
	t.Status, t.Outcome, t.Error, t.EndedAt, t.Place = taskDone, outcome, err, x.now, nil
	t.StartBy, t.RunBy, t.RetryAt, t.GiveUpAt = 0, 0, 0, 0
	if outcome == events.Succeeded {
		t.Error = nil
		x.storeOutputs(t, outputs)
	}
	h := events.Happening{State: t.Path, Kind: t.Kind, Attempt: t.Attempt, Worker: t.Worker, Outcome: outcome, Outputs: outputs, Error: t.Error}
	if t.BeganAt > 0 {
		h.DurationMs = x.now - t.BeganAt
	}
	x.emit(events.TaskFinished, h)
	x.reportEnded(t)
	switch {
	case t.Detached:
		x.handleNotificationEnd(t)
	case x.isUndo(t):
		x.handleUndoEnd(t, outputs)
	case t.Of != "":
		x.handleSampleEnd(t, outputs)
	}
}

// storeOutputs stores the outputs of a task where expressions can read them.
func (x *step) storeOutputs(t *Task, outputs record.Values) {
	head, branch, isBranch := strings.Cut(t.Path, ".")
	if t.Detached || t.Closing || t.Of != "" {
		return
	}
	if !isBranch {
		setEntry(&x.s.Values, head, any(map[string]any(outputs)))
		return
	}
	setEntry(&x.s.Values, head, any(x.mergeBranchOutputs(head, branch, map[string]any(outputs))))
}

// mergeBranchOutputs returns a copy of a state's value with the outputs of one
// branch or member added.
func (x *step) mergeBranchOutputs(state, part string, outputs any) map[string]any {
	all := map[string]any{}
	if old, ok := x.s.Values[state].(map[string]any); ok {
		maps.Copy(all, old)
	}
	all[part] = outputs
	return all
}

// validateOutputs checks a result against the outputs that its kind declares and
// those that its state requires. Undeclared outputs are dropped.
func (x *step) validateOutputs(t *Task, given map[string]any) (record.Values, error) {
	out := record.Values{}
	kind := x.d.Kinds[t.Kind]
	if kind == nil {
		return out, nil
	}
	declared := kind.Spec.Outputs
	must := x.taskActivity(t).Outputs
	var problems []string
	for _, name := range sortedKeys(declared) {
		typ, optional := strings.CutSuffix(declared[name], "?")
		v, there := given[name]
		if !there || v == nil || x.ignoresOutput(t.Kind, name) {
			if must[name] != "" || !optional && len(must) == 0 {
				problems = append(problems, fmt.Sprintf("output %q (%s) is missing", name, typ))
			}
			continue
		}
		c, err := workflows.Type(typ).Conform(v)
		if err == nil && !record.Plain(c) {
			err = fmt.Errorf("%v is not a valid number", c)
		}
		if err != nil {
			problems = append(problems, fmt.Sprintf("output %q: %v", name, err))
			continue
		}
		out[name] = c
	}
	if len(problems) > 0 {
		return nil, fmt.Errorf("the result does not match the outputs that task kind %s declares: %s", t.Kind, joinWithSemicolons(problems))
	}
	return out, nil
}

// handleAttemptLost abandons an attempt whose worker has stopped sending heartbeats.
func (x *step) handleAttemptLost(a *record.Attempt) {
	t := x.s.taskByID(a.Task)
	if t == nil || t.Status != taskRunning && t.Status != taskCancelling || a.Worker != "" && a.Worker != t.Worker {
		x.replyWithoutRecord(events.StatusStale, "", "the attempt has ended")
		return
	}
	x.abandonAttempt(t, fmt.Sprintf("worker %s has not sent a heartbeat for %v", t.Worker, time.Duration(x.s.BeatLimit)*time.Millisecond))
}

// abandonAttempt ends an attempt whose result is unknown. A repeatable task is
// retried. A run-once task gets a status check if its kind supports one, and is
// otherwise inconclusive. A canceled task just ends.
func (x *step) abandonAttempt(t *Task, reason string) {
	err := &events.TaskError{Code: events.CodeWorkerLost, Message: reason}
	kind := x.d.Kinds[t.Kind]
	switch {
	case t.Status == taskCancelling:
		x.finishAttempt(t, events.Result{Outcome: x.abandonedOutcome(t), Error: err}, nil)
	case t.Runs == events.RunsRepeatable:
		x.finishAttempt(t, events.Result{Outcome: events.Failed, Error: err}, nil)
	case kind != nil && kind.Spec.Status && t.Asked < maxStatusChecks:
		if t.Lost == "" {
			t.Lost = t.ID
		}
		t.Asked++
		x.emit(events.TaskRetrying, events.Happening{State: t.Path, Kind: t.Kind, Attempt: t.Attempt, Error: err,
			Reason: "the worker was lost, so another worker will check the result"})
		x.queueTask(t)
	default:
		x.finishAttempt(t, events.Result{Outcome: events.Inconclusive, Error: err}, nil)
	}
}

// dropTask ends a task whose current attempt no worker holds. If that attempt was a
// status check, the task is inconclusive.
func (x *step) dropTask(t *Task, outcome string, err *events.TaskError) {
	if t.Lost == "" {
		if t.Roll == nil || outcome == events.Cancelled || !x.handleWeightStepEnd(t, events.Result{Outcome: outcome, Error: err}, false) {
			x.endTask(t, outcome, nil, err)
		}
		return
	}
	x.finishAttempt(t, events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: events.CodeWorkerLost,
		Message: "the worker was lost, and the result could not be determined: " + err.Message}}, nil)
}

// handleTaskDeadline handles a task whose deadline has passed.
func (x *step) handleTaskDeadline(t *Task) {
	switch t.Status {
	case taskBackoff:
		x.requeueTask(t)
	case taskPoolDenied:
		if why := x.poolDeniedReason(t); why != "" { // if the pool is now permitted, reconcile requeues the task instead
			x.dropTask(t, events.TimedOut, &events.TaskError{Code: events.CodeNotTaken, Message: why})
		}
	case taskQueued:
		if t.Note != nil && x.scheduleRetry(t, &events.TaskError{Code: events.CodeNotTaken, Message: x.notTakenReason(t), Retryable: true}) {
			return
		}
		x.dropTask(t, events.TimedOut, &events.TaskError{Code: events.CodeNotTaken, Message: x.notTakenReason(t)})
	case taskRunning:
		x.emit(events.TaskRefused, events.Happening{State: t.Path, Worker: t.Worker, Reason: "the task timed out and its worker did not stop it"})
		if t.Runs == events.RunsRepeatable {
			x.finishAttempt(t, events.Result{Outcome: events.TimedOut, Error: &events.TaskError{Code: events.CodeTimeout,
				Message: "the task exceeded its timeout of " + render.Duration(x.taskActivity(t).Timeout.D())}}, nil)
			return
		}
		x.abandonAttempt(t, "the task timed out and its worker did not stop it")
	case taskCancelling:
		x.abandonAttempt(t, "the task did not stop after it was canceled")
	case taskInPauseStep:
		x.nextRolloutStep(t)
	case taskAnalyzing:
		x.queueDueSamples(t, x.analysisMetrics(t, false))
		x.evaluateAnalysis(t)
	}
}

// requeueTask publishes a task that was delayed or blocked.
func (x *step) requeueTask(t *Task) {
	if t.Env != "" && x.s.Grants[t.Env] == 0 { // the lock was released or revoked
		t.RetryAt = 0
		if t.Of != "" {
			x.requestUndoLock(t)
			return
		}
		x.enterEnvironment(t)
		x.requestEnvironmentApproval()
		return
	}
	if t.Note != nil {
		if x.deferRetryIfQuiet(t) {
			return
		}
		x.refreshNotification(t)
	}
	x.queueTask(t)
}

// notTakenReason explains why no worker took a task, using the worker counts in the
// input.
func (x *step) notTakenReason(t *Task) string {
	alive, known := x.in.Workers[t.Pool+"/"+t.Kind]
	switch {
	case known && alive == 0:
		return fmt.Sprintf("the task did not start in time: no %s worker is online in pool %s", t.Kind, t.Pool)
	case alive == 1:
		return fmt.Sprintf("the task did not start in time: the only %s worker in pool %s was busy", t.Kind, t.Pool)
	case known:
		return fmt.Sprintf("the task did not start in time: all %d %s workers in pool %s were busy", alive, t.Kind, t.Pool)
	}
	return fmt.Sprintf("the task did not start in time: no %s worker in pool %s picked it up", t.Kind, t.Pool)
}

// abandonedOutcome returns the outcome of a canceled task whose worker does not
// respond.
func (x *step) abandonedOutcome(t *Task) string {
	if t.Runs == events.RunsOnce {
		return events.Inconclusive
	}
	return events.Cancelled
}

// cancelTask stops a task. A task that no worker holds ends immediately, and a
// running one is told to stop.
func (x *step) cancelTask(t *Task) {
	if x.isUndo(t) { // an undo always runs to completion
		if t.Status == taskParked {
			x.queueTask(t)
		}
		return
	}
	switch t.Status {
	case taskDone, taskCancelling, taskUndoing, taskChildStopping:
	case taskRunning:
		t.Status, t.GiveUpAt, t.RunBy = taskCancelling, x.now+cancelTimeout.Milliseconds(), 0
	case taskUpdatingFlag: // wait for the response to the percentage change
		t.Status = taskCancelling
	case taskChildRunning:
		t.Status = taskChildStopping // the task ends when the child reports its result
		x.send(record.Run, t.Child, record.Input{Kind: record.InCancel,
			Cancel: &events.CancelRun{ID: record.Derive("cancel", t.Child), Run: t.Child, Reason: x.stopReason()}})
	default:
		x.dropTask(t, events.Cancelled, &events.TaskError{Code: "cancelled", Message: x.stopReason()})
	}
}
