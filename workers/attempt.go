package workers

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/blank"
	"github.com/penstock-cd/penstock/workers/internal/secret"
	"github.com/penstock-cd/penstock/workers/internal/traceparent"
)

// attempt tracks one task in this process, from receiving its message until the
// engine confirms its result.
type attempt struct {
	w         *Worker
	task      *events.Task
	message   Message
	log       *slog.Logger
	grantedAt time.Time // when the granted start request was sent, or when an AtOnce task started

	freeSlot     func()
	resting      atomic.Bool             // the task is only waiting; see Job.Rest
	acked        atomic.Bool             // the message must not be redelivered
	recorded     atomic.Bool             // the engine knows which worker owns the attempt
	cancel       context.CancelCauseFunc // cancels the handler's context
	stale        atomic.Bool             // the engine said that this worker no longer owns the attempt
	disconnected atomic.Bool             // the engine was unresponsive for too long
	progress     atomic.Pointer[string]
	secrets      map[string]string             // keyed by their placeholders in the task
	blanker      atomic.Pointer[blank.Blanker] // masks secrets in everything reported; nil if there are none
}

// runAttempt processes one task message. It holds a slot until the work ends or
// the handler calls Job.Rest, and counts as a pending report until the engine
// confirms the result.
func (w *Worker) runAttempt(work, report context.Context, kind string, m Message) {
	rest := sync.OnceFunc(func() { <-w.slots })
	finishWork := sync.OnceFunc(func() { rest(); w.handlers.Done() })
	defer finishWork()
	task := m.Task()
	a := &attempt{w: w, task: task, message: m, freeSlot: rest, log: w.Log.With("task", task.ID, "run", task.Run, "state", task.State, "attempt", task.Attempt)}
	if parts := strings.Split(task.Trace, "-"); len(parts) > 3 {
		a.log = a.log.With("trace_id", parts[1], "span_id", parts[2])
	}
	if task.Kind != kind || task.Pool != w.Pool {
		a.log.Error("dropped a task that arrived on this worker's subject but is not for this worker", "kind", task.Kind, "pool", task.Pool)
		a.ack()
		return
	}
	if h, selective := w.Kinds[kind].(interface{ Takes(*events.Task) bool }); selective && !h.Takes(task) {
		w.requeue(m, 2*time.Second)
		return
	}
	if other := w.track(a); other != nil {
		a.handleDuplicate(other)
		return
	}
	defer w.untrack(a)
	if task.AtOnce {
		a.grantedAt = time.Now()
	} else if !a.start(work) {
		return
	}
	ctx, end := context.WithCancelCause(work)
	defer end(nil)
	a.cancel = end
	stopHeartbeats := a.startHeartbeats(report)
	result := a.execute(ctx)
	finishWork()
	if a.shouldReport(result) {
		a.reportResult(report, normalizeResult(a.task, result, a.disconnected.Load()))
	}
	stopHeartbeats()
	if !a.acked.Load() {
		a.w.requeue(m, 2*time.Second) // the engine has not recorded the result
	}
}

// handleDuplicate handles a message that was redelivered for a task that this
// process already has. The acknowledgment was either lost or has not been sent
// yet.
func (a *attempt) handleDuplicate(other *attempt) {
	if other.acked.Load() {
		a.ack()
		return
	}
	a.w.requeue(a.message, 20*time.Second)
}

// startHeartbeats sends heartbeats in the background until the returned
// function is called. An AtOnce task may finish before the first heartbeat; if
// it does not, its start is reported first.
func (a *attempt) startHeartbeats(report context.Context) (stopHeartbeats func()) {
	ctx, cancel := context.WithCancel(report)
	done := make(chan struct{})
	if !a.task.AtOnce {
		go func() { defer close(done); a.keepAlive(ctx, a.grantedAt) }()
		return func() { cancel(); <-done }
	}
	late := time.AfterFunc(events.BeginWithin, func() {
		defer close(done)
		if since, ok := a.reportStart(ctx); ok {
			a.keepAlive(ctx, since)
		}
	})
	return func() {
		cancel()
		if !late.Stop() {
			<-done
		}
	}
}

// start requests the attempt and reports whether it was granted. The message is
// acknowledged if the attempt is granted or no longer available, and requeued
// if the status is unknown.
func (a *attempt) start(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, a.w.times.start)
	defer cancel()
	answer, sent, err := a.requestStart(ctx, acceptAny)
	if err != nil {
		a.log.Warn("no response to the request to start the task; returned it to the queue", "error", err)
		a.w.requeue(a.message, 2*time.Second)
		return false
	}
	switch answer.Status {
	case events.StatusApplied, events.StatusAlready:
		a.grantedAt = sent
		a.recorded.Store(true)
		a.storeSecrets(answer)
		a.ack()
		a.log.Debug("task started")
		return true
	case events.StatusRefused, events.StatusStale:
		a.ack()
		a.log.Debug("the engine did not allow this worker to start the task", "reason", answer.Reason)
	case events.StatusBusy:
		a.w.requeue(a.message, max(time.Duration(answer.RetryAfter)*time.Millisecond, 100*time.Millisecond))
	default:
		a.log.Warn("the engine could not authorize the task to start; returned it to the queue", "status", answer.Status, "code", answer.Code, "reason", answer.Reason)
		a.w.requeue(a.message, 10*time.Second)
	}
	return false
}

func (a *attempt) requestStart(ctx context.Context, accept func(events.Answer) bool) (events.Answer, time.Time, error) {
	return a.w.requestWithRetry(ctx, a.w.times.request, events.VerbAttemptStart, events.StartRequest{Task: a.task.ID, Run: a.task.Run, Worker: a.w.id, Secrets: a.task.Masked}, accept)
}

// reportStart tells the engine that an AtOnce task is still running, and
// retries until it gets a response. Heartbeats are scheduled from since. It
// cancels the work if another worker owns the attempt or the engine does not
// respond.
func (a *attempt) reportStart(ctx context.Context) (since time.Time, ok bool) {
	_, limit := a.intervals()
	limited, cancel := context.WithDeadline(ctx, a.grantedAt.Add(limit))
	defer cancel()
	answer, sent, err := a.requestStart(limited, isRecorded)
	switch {
	case ctx.Err() != nil:
		return sent, false
	case err != nil:
		a.markDisconnected(limit)
		return sent, false // send no heartbeats, because the engine has not recorded the attempt
	}
	a.ack()
	if isRejected(answer) {
		a.log.Debug("another worker owns the attempt; stopping the task", "reason", answer.Reason)
		a.stale.Store(true)
		a.cancel(ErrStale)
		return sent, false
	}
	a.recorded.Store(true)
	return sent, true
}

// markDisconnected cancels the work, once, because the engine is not
// responding.
func (a *attempt) markDisconnected(limit time.Duration) {
	if !a.disconnected.Swap(true) {
		a.log.Warn("no response to heartbeats; stopping the task", "for", limit)
		a.cancel(errDisconnected)
	}
}

// ack acknowledges the message, at most once.
func (a *attempt) ack() {
	if a.acked.Swap(true) {
		return
	}
	if err := a.message.Ack(); err != nil {
		a.log.Warn("cannot acknowledge the message; it will be redelivered and rejected", "error", err)
	}
}

// codeDisk is the error code for a task whose directory cannot be created.
const codeDisk = "worker_disk"

// execute runs the handler with its timeout, directory, output and secrets set
// up.
func (a *attempt) execute(ctx context.Context) events.Result {
	if a.task.Masked && len(a.secrets) == 0 {
		return secretsGoneResult()
	}
	if a.task.Timeout > 0 {
		// Start the worker's timeout earlier than the engine's, so that the worker reports
		// the timeout, with more detail than the engine has.
		left := time.Duration(a.task.Timeout)*time.Millisecond - time.Since(a.grantedAt)
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, left, ErrTimeout)
		defer cancel()
	}
	var dir string
	if _, none := a.w.Kinds[a.task.Kind].(dirless); !none {
		var err error
		if dir, err = makeJobDir(a.w.dir); err != nil {
			return Fail(codeDisk, "cannot create a directory for the task: "+err.Error(), true)
		}
		defer a.removeDir(dir)
	}
	out := newOutput(a.w.Conn.Output(a.task), a.w.MaxOutput, a.log)
	out.reconnected = a.task.Mode == events.ModeStatus
	out.setMasker(a.blanker.Load())
	var private string
	defer func() { a.removeDir(private) }()
	note := out.writer("worker")
	leases := secret.NewLeases(note)
	result := a.handle(leases.Attach(traceparent.With(ctx, a.task.Trace)), &Job{Task: a.unmasked(), Dir: dir, Stdout: out.writer("stdout"), Stderr: out.writer("stderr"),
		Note: note, leases: leases, Artifacts: a.w.Conn.Artifacts(), Progress: a.setProgress, rest: a.rest,
		masker: a.blanker.Load,
		maskSecrets: func(values map[string]string) {
			a.blanker.Store(blank.New(a.secrets, values))
			out.setMasker(a.blanker.Load())
		},
		privateDir: func() (dir string, err error) {
			if private == "" {
				private, err = makeJobDir(a.w.dir)
			}
			return private, err
		}})
	leases.Close()
	out.close()
	a.log.Debug("task ended", "outcome", result.Outcome)
	return a.maskResult(result)
}

// rest releases the slot of a task that is only waiting.
func (a *attempt) rest() {
	a.resting.Store(true)
	a.freeSlot()
}

func (a *attempt) removeDir(dir string) {
	if err := removeAll(dir); err != nil {
		a.log.Warn("cannot remove the task's directory", "dir", dir, "error", err)
	}
}

func (a *attempt) handle(ctx context.Context, job *Job) (result events.Result) {
	defer func() {
		if p := recover(); p != nil {
			fmt.Fprintf(job.Note, "the worker panicked: %v\n\n%s\n", p, debug.Stack())
			a.log.Error("the handler panicked", "panic", a.blanker.Load().Text(fmt.Sprint(p)))
			result = Fail(events.CodeWorkerPanic, "the worker for task kind "+a.task.Kind+" panicked; see the task's output for details", false)
		}
	}()
	return a.w.Kinds[a.task.Kind].Do(ctx, job)
}

// reportResult sends the result and retries until the engine responds.
func (a *attempt) reportResult(ctx context.Context, result events.Result) {
	ctx, cancel := context.WithTimeout(ctx, a.w.times.finish)
	defer cancel()
	request := events.FinishRequest{Task: a.task.ID, Run: a.task.Run, Worker: a.w.id, Result: result}
	if !a.recorded.Load() {
		request.Took = time.Since(a.grantedAt).Milliseconds()
	}
	answer, _, err := a.w.requestWithRetry(ctx, a.w.times.request, events.VerbAttemptFinish, request, isFinal)
	if err == nil && answer.Code == events.CodeInvalid { // the engine cannot parse the result, so report a failure instead
		request.Result = Fail(events.CodeBadResult, "the engine cannot read the result: "+answer.Reason, false)
		answer, _, err = a.w.requestWithRetry(ctx, a.w.times.request, events.VerbAttemptFinish, request, isFinal)
	}
	if err != nil {
		a.log.Error("the engine did not confirm the task's result", "outcome", result.Outcome, "reason", answer.Reason, "error", err)
		return
	}
	a.ack()
	if !isApplied(answer) {
		a.log.Warn("the engine ignored the task's result", "outcome", result.Outcome, "status", answer.Status, "code", answer.Code, "reason", answer.Reason)
	}
}

// shouldReport reports whether the worker should send the attempt's result. It
// returns false for a task that must not run twice and was interrupted because the
// engine was unreachable. The engine then queries the status of that task, if its
// kind supports status queries.
func (a *attempt) shouldReport(r events.Result) bool {
	if a.stale.Load() {
		return false
	}
	return !a.disconnected.Load() || r.Outcome != events.Cancelled || a.task.Runs == events.RunsRepeatable
}

// errDisconnected is the context cause when heartbeats go unanswered.
var errDisconnected = fmt.Errorf("the engine has not responded for half of the heartbeat timeout: %w", ErrStale)
