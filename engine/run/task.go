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
	"github.com/penstock-cd/penstock/workflows"
)

// begin begins a piece of work at a path; member is the one that it is for,
// below forEach. One that uses an environment waits for its rules and its lock
// first.
func (x *step) begin(path string, b *workflows.Body, member string) *Task {
	switch {
	case b.Kind() == "workflow":
		t := &Task{Path: path, Kind: childKind, Attempt: 1, Member: member}
		x.s.Tasks = append(x.s.Tasks, t)
		x.startChild(t, b.Workflow)
		return t
	case b.Rollout() != nil && b.Rollout().Resume != "":
		return x.beginResume(path, b, member)
	}
	a := x.activityOf(b, x.memberName(path), member)
	t := &Task{Path: path, Kind: a.Task, Pool: cmp.Or(a.Pool, events.DefaultPool), Runs: x.runsOf(a.Task), Env: a.Environment,
		Attempt: 1, Deploys: a.Task == "deploy" || b.Release != nil, Closing: x.s.Phase == phaseFinally, Member: member}
	x.s.Tasks = append(x.s.Tasks, t)
	if len(x.steps(t)) > 0 {
		t.Roll = &Roll{}
	}
	if t.Env != "" {
		x.enterEnvironment(t)
		return t
	}
	x.queue(t)
	return t
}

// runsOf tells whether a task of a kind may run twice; of one that there is
// not, the answer is the careful one.
func (x *step) runsOf(kind string) string {
	if k := x.d.Kinds[kind]; k != nil {
		return k.Spec.Runs
	}
	return events.RunsOnce
}

// queue publishes the present attempt of t, or goes on with its steps.
func (x *step) queue(t *Task) {
	if t.Roll != nil && !t.Roll.Going {
		x.roll(t)
		return
	}
	if x.parks(t) || x.bars(t) {
		return
	}
	if t.releases() {
		x.share(t)
		return
	}
	a := x.activity(t)
	with, err := x.with(t, a)
	if err != nil {
		x.drop(t, events.Failed, &events.TaskError{Code: events.CodeRuleError, Message: err.Error()})
		return
	}
	x.tellRunning(t, with)
	if x.blockDeployment(t) || !x.fits(t, with) {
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
		Kind: t.Kind, Runs: t.Runs, With: with, Fence: events.Fence{Grant: x.s.Grants[env], Version: x.v},
		Timeout: a.Timeout.D().Milliseconds(), Heartbeat: x.s.Beat,
		HeartbeatTimeout: x.s.BeatLimit, Issued: at(x.now), AtOnce: x.atOnce(t, &a)}
	task.Masked = len(x.secretsIn(a.With)) > 0
	if t.Lost != "" {
		task.Mode, task.Runs = events.ModeStatus, events.RunsRepeatable
		task.With["attempt"] = t.Lost
	}
	if r := x.s.Redeploy; r != nil && t.Deploys && t.Of == "" {
		task.Redeploy = r.Kind
	}
	if t.Deploys && t.Target == "" && x.tracks(t.Env) {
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

// emitQueued tells that the present attempt is published. A state that is one
// task and is entered with it says so itself.
func (x *step) emitQueued(t *Task) {
	if n := len(x.out.Events); n > 0 {
		if last := &x.out.Events[n-1]; last.Type == events.StateEntered && last.Data.State == t.Path {
			last.Data.Kind = t.Kind
			return
		}
	}
	x.emit(events.TaskQueued, events.Happening{State: t.Path, Kind: t.Kind, Attempt: t.Attempt})
}

// atOnce reports whether a worker may begin with the present attempt without
// asking first. It may where doing it twice, or in vain, changes nothing for
// anybody: the kind may run twice, the task has no environment that others
// would have to be kept out of, nothing that is noted before it begins, and no
// time by which somebody must have taken it.
func (x *step) atOnce(t *Task, a *workflows.Activity) bool {
	if t.Runs != events.RunsRepeatable || t.Env != "" || t.Of != "" || t.Lost != "" || a.StartTimeout > 0 {
		return false
	}
	b := x.bodyAt(t.definedAt())
	return (t.Closing || b != nil && b.Undo == nil) && len(x.secretsIn(a.With)) == 0
}

// taskID is the identity of the present attempt: a repeat has the same.
func (x *step) taskID(t *Task) string {
	visit := x.s.Visit
	switch {
	case t.Detached || t.Part > 0:
		visit = 0
	case t.Closing: // a run that begins again comes to its end more than once
		visit = x.s.Ends
	}
	return attemptID(x.s.ID, t.Path, visit, t.Attempt, t.Lost, t.Asked, t.part())
}

// with evaluates the inputs of a task.
func (x *step) with(t *Task, a workflows.Activity) (map[string]any, error) {
	if t.With != nil {
		return maps.Clone(t.With), nil
	}
	with := map[string]any{}
	extra := x.memberScope(t)
	x.effectScope(t, extra)
	if t.Env != "" {
		env := x.envScope(t.Env)
		if p := x.place(t); p != nil {
			env["config"] = mapOr(p.Config)
		}
		extra["env"] = env
	}
	if t.Kind == "notify" && x.s.Quotes {
		extra["inputs"] = quoted(map[string]any(x.s.Inputs))
	}
	for _, name := range sortedKeys(a.With) {
		v, err := x.hand(name, a.With[name], extra)
		if err != nil {
			return nil, fmt.Errorf("%s, input %q: %w", t.Path, name, err)
		}
		if !record.Plain(v) {
			return nil, fmt.Errorf("%s, input %q: %s is not a valid number", t.Path, name, record.Text(v))
		}
		if v != nil { // an optional value that is absent is no input
			with[name] = v
		}
	}
	if t.Kind == "notify" && x.s.Core > 0 && with["markup"] == nil {
		addMarkup(with, a.With["text"])
	}
	x.deployWith(t, with)
	x.undoWith(t, with)
	return with, nil
}

// attemptStart grants an attempt to the first worker that asks.
func (x *step) attemptStart(a *record.Attempt) {
	t := x.s.task(a.Task)
	switch {
	case t == nil || t.Status != taskQueued && t.Status != taskRunning && t.Status != taskCancelling:
		x.unrecorded(events.StatusStale, "", "this attempt is no longer current")
	case !x.forWorker(t, a):
	case t.Status == taskQueued && x.keptFrom(t) != "": // since it was published
		x.out.Answer = record.Answer{Status: events.StatusRefused, Code: events.CodeDenied, Reason: x.keptFrom(t)}
		x.bars(t)
	case t.Status == taskQueued:
		x.grant(t, a, x.now)
		if timeout := x.activity(t).Timeout; timeout > 0 {
			// the worker ends itself at the timeout; the engine gives it a little longer to say so
			t.RunBy = x.now + timeout.D().Milliseconds() + x.s.BeatLimit
		}
		x.noteBegun(t)
		x.reportStarted(t)
		x.emit(events.TaskStarted, events.Happening{State: t.Path, Kind: t.Kind, Attempt: t.Attempt, Worker: a.Worker})
	case t.Worker == a.Worker:
		x.out.At = t.V
		x.unrecorded(events.StatusAlready, "", "")
	default:
		x.unrecorded(events.StatusRefused, events.CodeConflict, "the attempt was assigned to "+t.Worker)
	}
}

// forWorker reports whether a worker may have a task, and else refuses it.
func (x *step) forWorker(t *Task, a *record.Attempt) bool {
	switch {
	case a.Pool != "" && a.Pool != t.Pool:
		x.unrecorded(events.StatusRefused, events.CodeDenied, fmt.Sprintf("the task is for pool %s, but this worker is in pool %s", t.Pool, a.Pool))
	case len(a.Kinds) > 0 && !slices.Contains(a.Kinds, t.Kind):
		x.unrecorded(events.StatusRefused, events.CodeDenied, fmt.Sprintf("the task has kind %s, but this worker is allowed to run only %s", t.Kind, strings.Join(a.Kinds, ", ")))
	case !a.Secrets && x.masks() != nil && len(x.secretsIn(x.activity(t).With)) > 0:
		x.unrecorded(events.StatusError, events.CodeConflict, "the task has secret inputs, which this worker does not support; upgrade the worker")
	default:
		return true
	}
	return false
}

// grant notes that a worker has the present attempt of t, since began.
func (x *step) grant(t *Task, a *record.Attempt, began int64) {
	t.Status, t.Worker, t.V, t.BeganAt, t.StartBy = taskRunning, a.Worker, x.v, began, 0
}

// begunAtOnce takes a result of an attempt that nobody has asked to start: it
// was begun at once, and is granted to who has done it. It reports whether
// there is more to be said about the result.
func (x *step) begunAtOnce(t *Task, a *record.Attempt) bool {
	if t == nil || t.Status != taskQueued {
		return true
	}
	if activity := x.activity(t); !x.atOnce(t, &activity) {
		return true
	}
	if !x.forWorker(t, a) {
		return false
	}
	x.grant(t, a, x.now-min(max(a.Took, 0), x.now-t.QueuedAt))
	return true
}

// attemptFinish takes the result of an attempt.
func (x *step) attemptFinish(a *record.Attempt) {
	if x.repeated(a.Task, a.Worker) {
		return
	}
	t := x.s.task(a.Task)
	if !x.begunAtOnce(t, a) {
		return
	}
	if t == nil || t.Status != taskRunning && t.Status != taskCancelling || t.Worker != a.Worker {
		x.stale(a)
		return
	}
	x.once(a.Task, a.Worker)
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
		if outputs, err = x.outputs(t, r.Outputs); err != nil {
			r.Outcome, r.Error = events.Failed, &events.TaskError{Code: events.CodeBadOutputs, Message: err.Error()}
		} else if fault := x.tooMuch(t, outputs); fault != nil {
			outputs, r.Outcome, r.Error = nil, events.Failed, fault
		}
	}
	x.learn(t, r.Facts)
	x.learnSource(t, r.Facts, outputs)
	x.learnLabelCommit(t, r.Facts, outputs)
	if why := x.cutOff(t, r); why != "" {
		x.lose(t, why)
		return
	}
	x.conclude(t, r, outputs)
}

// repeated answers what was taken before, and reports that.
func (x *step) repeated(task, by string) bool {
	for _, e := range x.s.Ended {
		if e.Task == task && e.Worker == by {
			x.out.At = e.V
			x.unrecorded(events.StatusAlready, "", "")
			return true
		}
	}
	return false
}

// once keeps what was taken, so that a repeat is known.
func (x *step) once(task, by string) {
	x.s.Ended = append(x.s.Ended, Ended{Task: task, Worker: by, V: x.v})
	if len(x.s.Ended) > maxEnded {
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

// conclude ends an attempt: the task is done, or is tried again.
func (x *step) conclude(t *Task, r events.Result, outputs record.Values) {
	told := t.Status == taskCancelling
	if r.Outcome == events.Cancelled && (t.Lost != "" || t.Deploys && !told && !undone(r)) {
		r.Outcome = events.Inconclusive // it stopped before it knew, or in the middle of a deployment
	}
	x.noteEnvironment(t, r, outputs)
	x.noteEffect(t, r, outputs)
	x.reportResult(t, r)
	switch {
	case told:
	case r.Outcome == events.Cancelled:
		// a worker that stops on its own account has cancelled nothing of ours
		r.Outcome = events.Failed
		fallthrough
	case r.Outcome == events.Failed || r.Outcome == events.TimedOut:
		if x.retries(t, r.Error) {
			return
		}
	}
	if t.Roll != nil && x.stepEnded(t, r, told) {
		return
	}
	x.end(t, r.Outcome, outputs, r.Error)
}

// cutOff says why nobody knows what became of an attempt that must not run
// twice, although its worker has reported: the worker was stopped or broke in
// the middle of it; or the attempt ran into its timeout, and the kind can be asked.
func (x *step) cutOff(t *Task, r events.Result) string {
	kind := x.d.Kinds[t.Kind]
	switch {
	case t.Runs != events.RunsOnce || undone(r):
	case r.Outcome == events.Failed && r.Error.Code == events.CodeWorkerStopped:
		return fmt.Sprintf("worker %s was stopped during the task", t.Worker)
	case r.Outcome == events.Failed && r.Error.Code == events.CodeWorkerPanic:
		return fmt.Sprintf("worker %s crashed during the task: %s", t.Worker, r.Error.Message)
	case r.Outcome == events.TimedOut && !t.Deploys && t.Status == taskRunning && kind != nil && kind.Spec.Status:
		return fmt.Sprintf("worker %s stopped the task at its timeout", t.Worker)
	}
	return ""
}

// retries puts a failed attempt back, when there is one left and its rule allows it.
func (x *step) retries(t *Task, err *events.TaskError) bool {
	a := x.activity(t)
	retry, line := a.Retry, 0
	lost := err.Code == events.CodeWorkerLost
	if err.Code == events.CodeWorkerStopped && t.Stops < maxStops { // nothing is wrong with the task
		t.Stops++
		lost = true
	} else if line = x.retryLine(t, a.RetryOn, err); line > 0 {
		retry = &a.RetryOn[line-1].Retry
	}
	attempts := 1
	if retry != nil {
		attempts = retry.Attempts
	}
	if line == 0 {
		if err.Code == events.CodeWorkerLost && t.Runs == events.RunsRepeatable {
			attempts = max(attempts, lostAttempts)
		}
		attempts += t.Stops
	}
	if t.failures(line)+1 >= attempts {
		return false
	}
	again := err.Retryable || lost || t.Detached || line > 0
	if t.Note != nil && err.Code != events.CodeWorkerStopped {
		again = x.resends(t, err)
	}
	if line == 0 && retry != nil && retry.When != nil && !lost {
		again = x.retryable(t, retry.When, "retry", err)
	}
	if !again {
		return false
	}
	if len(a.RetryOn) > 0 {
		t.Lines = append(slices.Clip(t.Lines), line)
	}
	t.Attempt++
	t.Lost, t.Asked = "", 0 // what became of the lost attempt is known by now
	t.Status, t.RetryAt = taskBackoff, x.now+max(x.backoff(t, retry, t.failures(line)).Milliseconds(), min(err.RetryAfter, longestAfter.Milliseconds()))
	t.Error, t.StartBy, t.RunBy = err, 0, 0
	x.emit(events.TaskRetrying, events.Happening{State: t.Path, Kind: t.Kind, Attempt: t.Attempt, Error: err, At: timePtr(t.RetryAt)})
	return true
}

// retryLine finds the line of retryOn that is for an error, counted from 1; 0 is none.
func (x *step) retryLine(t *Task, lines []*workflows.RetryOn, err *events.TaskError) int {
	for i, line := range lines {
		if (len(line.Codes) == 0 || slices.Contains(line.Codes, err.Code)) &&
			(line.When == nil || x.retryable(t, line.When, fmt.Sprintf("retryOn[%d]", i), err)) {
			return i + 1
		}
	}
	return 0
}

// retryable reports whether a rule wants another attempt after an error; one
// that errs does not.
func (x *step) retryable(t *Task, when *workflows.Expr, key string, err *events.TaskError) bool {
	ok, evalErr := x.rule(when, "spec.states."+t.Path+"."+key+".when", map[string]any{"error": errorScope(err), "attempt": int64(t.Attempt)})
	return ok && evalErr == nil
}

// failures counts the attempts before the present one that a line of retryOn
// has put back, or retry where line is 0.
func (t *Task) failures(line int) int {
	n := t.Attempt - 1
	for _, other := range t.Lines {
		if other != line {
			n--
		}
	}
	return n
}

// backoff grows from failure to failure up to the longest, with up to a
// fifth more or less, derived from the run so that a replay gives the same.
func (x *step) backoff(t *Task, r *workflows.Retry, failures int) time.Duration {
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

// end closes a task for good.
func (x *step) end(t *Task, outcome string, outputs record.Values, err *events.TaskError) {
	x.unaskStep(t)
	t.Status, t.Outcome, t.Error, t.EndedAt, t.Place = taskDone, outcome, err, x.now, nil
	t.StartBy, t.RunBy, t.RetryAt, t.GiveUpAt = 0, 0, 0, 0
	if outcome == events.Succeeded {
		t.Error = nil
		x.keep(t, outputs)
	}
	h := events.Happening{State: t.Path, Kind: t.Kind, Attempt: t.Attempt, Worker: t.Worker, Outcome: outcome, Outputs: outputs, Error: t.Error}
	if t.BeganAt > 0 {
		h.DurationMs = x.now - t.BeganAt
	}
	x.emit(events.TaskFinished, h)
	x.reportEnded(t)
	switch {
	case t.Detached:
		x.notified(t)
	case x.undoes(t):
		x.undoEnded(t, outputs)
	case t.Of != "":
		x.sampleEnded(t, outputs)
	}
}

// keep stores the outputs where expressions find them.
func (x *step) keep(t *Task, outputs record.Values) {
	head, branch, isBranch := strings.Cut(t.Path, ".")
	if t.Detached || t.Closing || t.Of != "" {
		return
	}
	if !isBranch {
		set(&x.s.Values, head, any(map[string]any(outputs)))
		return
	}
	set(&x.s.Values, head, any(x.withPart(head, branch, map[string]any(outputs))))
}

// withPart is the value of a state with that of one of its branches or members.
func (x *step) withPart(state, part string, outputs any) map[string]any {
	all := map[string]any{}
	if old, ok := x.s.Values[state].(map[string]any); ok {
		maps.Copy(all, old)
	}
	all[part] = outputs
	return all
}

// outputs checks a result against the declared outputs of its kind, and the
// narrower ones of its state. What is not declared is dropped.
func (x *step) outputs(t *Task, given map[string]any) (record.Values, error) {
	out := record.Values{}
	kind := x.d.Kinds[t.Kind]
	if kind == nil {
		return out, nil
	}
	declared := kind.Spec.Outputs
	must := x.activity(t).Outputs
	var problems []string
	for _, name := range sortedKeys(declared) {
		typ, optional := strings.CutSuffix(declared[name], "?")
		v, there := given[name]
		if !there || v == nil {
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
		return nil, fmt.Errorf("the result does not match the outputs that task kind %s declares: %s", t.Kind, joinLines(problems))
	}
	return out, nil
}

// attemptLost gives up an attempt whose worker is not heard of any more.
func (x *step) attemptLost(a *record.Attempt) {
	t := x.s.task(a.Task)
	if t == nil || t.Status != taskRunning && t.Status != taskCancelling || a.Worker != "" && a.Worker != t.Worker {
		x.unrecorded(events.StatusStale, "", "the attempt has ended")
		return
	}
	x.lose(t, fmt.Sprintf("worker %s has not sent a heartbeat for %v", t.Worker, time.Duration(x.s.BeatLimit)*time.Millisecond))
}

// lose ends an attempt of which nobody knows what became of it. A repeatable
// one is tried again. Of one that must not run twice, the kind's status check
// may know; else it is inconclusive. One that was told to stop is given up.
func (x *step) lose(t *Task, reason string) {
	err := &events.TaskError{Code: events.CodeWorkerLost, Message: reason}
	kind := x.d.Kinds[t.Kind]
	switch {
	case t.Status == taskCancelling:
		x.conclude(t, events.Result{Outcome: x.givenUp(t), Error: err}, nil)
	case t.Runs == events.RunsRepeatable:
		x.conclude(t, events.Result{Outcome: events.Failed, Error: err}, nil)
	case kind != nil && kind.Spec.Status && t.Asked < statusAttempts:
		if t.Lost == "" {
			t.Lost = t.ID
		}
		t.Asked++
		x.emit(events.TaskRetrying, events.Happening{State: t.Path, Kind: t.Kind, Attempt: t.Attempt, Error: err,
			Reason: "the worker was lost, so another worker will check the result"})
		x.queue(t)
	default:
		x.conclude(t, events.Result{Outcome: events.Inconclusive, Error: err}, nil)
	}
}

// drop ends a task whose present attempt nobody has. Where the attempt was to
// find out what became of a lost one, nobody knows now.
func (x *step) drop(t *Task, outcome string, err *events.TaskError) {
	if t.Lost == "" {
		if t.Roll == nil || outcome == events.Cancelled || !x.stepEnded(t, events.Result{Outcome: outcome, Error: err}, false) {
			x.end(t, outcome, nil, err)
		}
		return
	}
	x.conclude(t, events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: events.CodeWorkerLost,
		Message: "the worker was lost, and the result could not be determined: " + err.Message}}, nil)
}

// taskDue handles the deadline of a task.
func (x *step) taskDue(t *Task) {
	switch t.Status {
	case taskBackoff:
		x.again(t)
	case taskBarred:
		if why := x.keptFrom(t); why != "" { // else settle lets it go on
			x.drop(t, events.TimedOut, &events.TaskError{Code: events.CodeNotTaken, Message: why})
		}
	case taskQueued:
		if t.Note != nil && x.retries(t, &events.TaskError{Code: events.CodeNotTaken, Message: x.notTaken(t), Retryable: true}) {
			return
		}
		x.drop(t, events.TimedOut, &events.TaskError{Code: events.CodeNotTaken, Message: x.notTaken(t)})
	case taskRunning:
		x.emit(events.TaskRefused, events.Happening{State: t.Path, Worker: t.Worker, Reason: "the task timed out and its worker did not stop it"})
		if t.Runs == events.RunsRepeatable {
			x.conclude(t, events.Result{Outcome: events.TimedOut, Error: &events.TaskError{Code: events.CodeTimeout,
				Message: "the task exceeded its timeout"}}, nil)
			return
		}
		x.lose(t, "the task timed out and its worker did not stop it")
	case taskCancelling:
		x.lose(t, "the task did not stop after it was canceled")
	case taskPausing:
		x.stepDone(t)
	case taskAnalyzing:
		x.takeSamples(t, x.metrics(t, false))
		x.judgeAnalysis(t)
	}
}

// again publishes a task that was put off.
func (x *step) again(t *Task) {
	if t.Env != "" && x.s.Grants[t.Env] == 0 { // it was given back, or a person took it back
		t.RetryAt = 0
		if t.Of != "" {
			x.requestUndo(t)
			return
		}
		x.enterEnvironment(t)
		x.askPeople()
		return
	}
	if t.Note != nil {
		if x.hushed(t) {
			return
		}
		x.rewrite(t)
	}
	x.queue(t)
}

// notTaken says why nobody has taken a task, as far as whoever gave the input
// knew of workers.
func (x *step) notTaken(t *Task) string {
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

// givenUp is the outcome of a cancelled task whose worker does not answer.
func (x *step) givenUp(t *Task) string {
	if t.Runs == events.RunsOnce {
		return events.Inconclusive
	}
	return events.Cancelled
}

// cancelTask stops a task: one that nobody has is over, one that runs is told.
func (x *step) cancelTask(t *Task) {
	if x.undoes(t) { // it is undone to its end
		if t.Status == taskParked {
			x.queue(t)
		}
		return
	}
	switch t.Status {
	case taskDone, taskCancelling, taskUndoing, taskStopping:
	case taskRunning:
		t.Status, t.GiveUpAt, t.RunBy = taskCancelling, x.now+cancelPatience.Milliseconds(), 0
	case taskSharing: // until its place answers
		t.Status = taskCancelling
	case taskChild:
		t.Status = taskStopping // it is over when it says so
		x.send(record.Run, t.Child, record.Input{Kind: record.InCancel,
			Cancel: &events.CancelRun{ID: record.Derive("cancel", t.Child), Run: t.Child, Reason: x.whyStopped()}})
	default:
		x.drop(t, events.Cancelled, &events.TaskError{Code: "cancelled", Message: x.whyStopped()})
	}
}
