package workers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// Run processes tasks until ctx ends and then drains: it stops fetching, lets
// running tasks continue for Options.DrainTimeout, cancels the remaining ones
// with ErrStopping, and reports every result. It returns nil if all results
// were reported. If the bus or the engine is unavailable, Run waits for it
// instead of returning. Call Run only once.
func (w *Worker) Run(ctx context.Context) error {
	dir, err := openDir(w.Dir)
	if err != nil {
		return fmt.Errorf("worker: %w", err)
	}
	defer dir.close()
	w.dir = dir.path
	secret.RenewVaultToken()
	// Tasks outlive ctx. They run until they finish or the work context is
	// canceled.
	work, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(ErrStopping)
	report, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()

	w.Log.Info("worker started", "pool", w.Pool, "kinds", w.served, "concurrency", w.Concurrency)
	var loops sync.WaitGroup
	helloCtx, stopHello := context.WithCancel(context.WithoutCancel(ctx))
	var hello sync.WaitGroup
	hello.Go(func() { w.helloLoop(helloCtx) })
	for _, kind := range w.served {
		loops.Go(func() { w.serve(ctx, work, report, kind) })
	}
	<-ctx.Done()
	end := time.Now().Add(max(0, w.DrainTimeout))
	w.stopRestingTasks()
	loops.Wait()
	err = w.drain(time.Until(end), stop, abandon)
	stopHello()
	hello.Wait()
	w.sendBye()
	return err
}

// stopRestingTasks cancels tasks that are only waiting, since another worker
// can resume them.
func (w *Worker) stopRestingTasks() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, a := range w.active {
		if a.resting.Load() {
			a.cancel(ErrStopping)
		}
	}
}

func (w *Worker) drain(timeout time.Duration, stop context.CancelCauseFunc, abandon context.CancelFunc) error {
	if n := len(w.slots); n > 0 {
		w.Log.Info("worker is stopping; waiting for running tasks", "tasks", n, "atMost", timeout)
	}
	if !waitFor(&w.handlers, timeout) {
		w.Log.Warn("canceling running tasks because the worker is stopping", "tasks", len(w.slots))
		stop(ErrStopping)
		if !waitFor(&w.handlers, w.times.handlerExit) {
			return fmt.Errorf("worker: these tasks ignored the request to stop: %s", strings.Join(w.activeTaskIDs(), ", "))
		}
	}
	if !waitFor(&w.reports, w.times.finalReport) {
		unreported := w.activeTaskIDs()
		abandon()
		w.reports.Wait()
		return fmt.Errorf("worker: the engine did not confirm the results of %s", strings.Join(unreported, ", "))
	}
	w.Log.Info("worker stopped")
	return nil
}

func waitFor(g *sync.WaitGroup, atMost time.Duration) bool {
	done := make(chan struct{})
	go func() { g.Wait(); close(done) }()
	t := time.NewTimer(atMost)
	defer t.Stop()
	select {
	case <-done:
		return true
	case <-t.C:
	}
	select {
	case <-done: // prefer done if it became ready at the same time as the timer
		return true
	default:
		return false
	}
}

// serve fetches the tasks of one kind until ctx ends.
func (w *Worker) serve(ctx, work, report context.Context, kind string) {
	failures := 0
	for w.waitForSlot(ctx) {
		msgs, err := w.fetch(ctx, kind)
		if err != nil {
			if failures++; failures == 1 {
				w.Log.Warn("cannot fetch tasks; retrying", "kind", kind, "error", err)
			}
			repeat.Pause(ctx, backoff(failures))
			continue
		}
		if failures > 0 {
			w.Log.Info("resumed fetching tasks", "kind", kind)
		}
		failures = 0
		w.dispatch(ctx, work, report, kind, msgs)
	}
}

// maxFetchBatch is the maximum number of tasks per fetch. The first task starts
// only after the whole batch has arrived, and the server allows at most 2,000
// unacknowledged tasks.
const maxFetchBatch = 250

// fetch requests as many tasks as there are free slots, divided among the
// kinds. It ignores cancellation of ctx, because a task in flight would then be
// stuck until its message is redelivered.
func (w *Worker) fetch(ctx context.Context, kind string) ([]Message, error) {
	n := min(max(1, (cap(w.slots)-len(w.slots))/len(w.Kinds)), maxFetchBatch)
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.times.fetch+w.times.request)
	defer cancel()
	return w.Conn.Fetch(limited, w.Pool, kind, n, w.times.fetch)
}

// dispatch starts the task of each message that gets a concurrency slot in time, and
// requeues the other messages. Task kinds are fetched concurrently, so more tasks
// may arrive than there are slots.
func (w *Worker) dispatch(ctx, work, report context.Context, kind string, msgs []Message) {
	slotCtx, cancel := context.WithTimeout(ctx, w.times.slotWait)
	defer cancel()
	for _, m := range msgs {
		select {
		case <-slotCtx.Done(): // checked first so that nothing starts while draining
			w.requeue(m, 0)
			continue
		default:
		}
		select {
		case w.slots <- struct{}{}:
			w.handlers.Add(1)
			w.reports.Add(1)
			go func() {
				defer w.reports.Done()
				w.runAttempt(work, report, kind, m)
			}()
			if len(msgs) == 1 {
				runtime.Gosched() // let the task start before the next fetch
			}
		case <-slotCtx.Done():
			w.requeue(m, 0)
		}
	}
}

// waitForSlot returns true when a slot is free and false when ctx has ended.
func (w *Worker) waitForSlot(ctx context.Context) bool {
	select {
	case w.slots <- struct{}{}:
		<-w.slots
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

func (w *Worker) requeue(m Message, delay time.Duration) {
	if err := m.Nak(delay); err != nil {
		w.Log.Warn("cannot return the task to the queue; it will be redelivered after 30s", "task", m.Task().ID, "error", err)
	}
}

// helloLoop advertises this worker to the engine, immediately and then every 10
// s.
func (w *Worker) helloLoop(ctx context.Context) {
	healthy := true
	for next := time.Now(); repeat.Pause(ctx, time.Until(next)); {
		next = time.Now().Add(w.times.hello)
		answer, err := w.sendHello(ctx, w.hello(), w.times.hello)
		if err == nil && !isApplied(answer) {
			err = errors.New(strings.TrimSpace(answer.Status + " " + answer.Code + " " + answer.Reason))
		}
		if err == nil {
			err = w.notifyGreeted(answer)
		}
		if (err == nil) != healthy && ctx.Err() == nil {
			if healthy = err == nil; healthy {
				w.Log.Info("the engine is responding again")
			} else {
				w.Log.Warn("the engine rejected this worker's registration; retrying", "error", err)
			}
		}
	}
}

// sendHello announces the worker to the engine and waits a limited time for the
// response.
func (w *Worker) sendHello(ctx context.Context, h events.Hello, timeout time.Duration) (events.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answer, _, err := w.requestWithRetry(ctx, w.times.request, events.VerbWorkerHello, h, isNotBusy)
	return answer, err
}

// notifyGreeted passes the engine's server info to the Greeted callback.
func (w *Worker) notifyGreeted(answer events.Answer) error {
	if w.Greeted == nil {
		return nil
	}
	var info events.ServerInfo
	if err := json.Unmarshal(answer.Result, &info); err != nil {
		return fmt.Errorf("invalid hello response from the engine: %w", err)
	}
	w.Greeted(info)
	return nil
}

func (w *Worker) hello() events.Hello {
	h := events.Hello{Worker: w.id, Kinds: w.served, Host: w.host, Version: w.Version, Busy: len(w.slots), Slots: cap(w.slots)}
	h.TargetKinds = w.TargetKinds
	if w.Targets != nil {
		h.Targets = w.Targets()
	}
	return h
}

func (w *Worker) sendBye() {
	h := w.hello()
	h.Bye = true
	if _, err := w.sendHello(context.Background(), h, w.times.request); err != nil {
		w.Log.Debug("cannot notify the engine that this worker has stopped", "error", err)
	}
}

// track registers a as the active attempt for its task and returns nil. If the
// task is already active or was recently completed, it returns that attempt
// instead.
func (w *Worker) track(a *attempt) *attempt {
	w.mu.Lock()
	defer w.mu.Unlock()
	if other := w.active[a.task.ID]; other != nil {
		return other
	}
	if w.completed[a.task.ID] {
		return completedAttempt
	}
	w.active[a.task.ID] = a
	return nil
}

// completedAttempt is a placeholder for any attempt whose result was confirmed.
var completedAttempt = func() *attempt { a := &attempt{}; a.acked.Store(true); return a }()

// untrack removes a from the active attempts. An acknowledged task is
// remembered for a while so that it does not run again if its message is
// redelivered, for example after the server was killed.
func (w *Worker) untrack(a *attempt) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.active, a.task.ID)
	if !a.acked.Load() {
		return
	}
	oldest := &w.completedRing[w.next%len(w.completedRing)]
	delete(w.completed, *oldest)
	*oldest = a.task.ID
	w.completed[a.task.ID] = true
	w.next++
}

func (w *Worker) activeTaskIDs() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var ids []string
	for id := range w.active {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}
