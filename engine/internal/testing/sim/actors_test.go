package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// target is the external system that tasks change. As a real one should, it rejects
// a task whose fence is older than the newest that it has seen.
type target struct {
	mu             sync.Mutex
	newestFence    map[string]events.Fence // by environment
	effectsByTask  map[string]int
	effectsByState map[string]int // keyed by "run/state"
	rejectedCount  int
	activeAttempts map[string][]activeAttempt // by environment
	overlaps       []overlap
}

// overlap records that two runs changed an environment at the same time.
type overlap struct{ environment, what string }

// activeAttempt is a task that is changing an environment.
type activeAttempt struct {
	run, task string
	fence     events.Fence
}

// beginEffect records that a task started its change. It returns false if the fence
// is stale.
func (g *target) beginEffect(t *events.Task) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if t.Environment != nil {
		name := t.Environment.Name
		if t.Fence.Before(g.newestFence[name]) {
			g.rejectedCount++
			return false
		}
		g.newestFence[name] = t.Fence
		for _, other := range g.activeAttempts[name] {
			if other.run != t.Run && !other.fence.Before(t.Fence) {
				g.overlaps = append(g.overlaps, overlap{name, fmt.Sprintf("%s of %s and %s of %s both work on %s", t.ID, t.Run, other.task, other.run, name)})
			}
		}
		if g.activeAttempts == nil {
			g.activeAttempts = map[string][]activeAttempt{}
		}
		g.activeAttempts[name] = append(g.activeAttempts[name], activeAttempt{t.Run, t.ID, t.Fence})
	}
	g.effectsByTask[t.ID]++
	if g.effectsByState == nil {
		g.effectsByState = map[string]int{}
	}
	g.effectsByState[t.Run+"/"+t.State]++
	return true
}

func (g *target) endEffect(t *events.Task) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if t.Environment == nil {
		return
	}
	name := t.Environment.Name
	g.activeAttempts[name] = slices.DeleteFunc(g.activeAttempts[name], func(x activeAttempt) bool { return x.task == t.ID })
}

func (g *target) effectCount(run, state string) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.effectsByState[run+"/"+state]
}

// worker simulates an SDK worker that handles all task kinds.
type worker struct {
	sim    *simulation
	name   string
	id     string
	client *fakejs.Client
	ctx    context.Context
	cancel context.CancelFunc
	dead   bool

	mu         sync.Mutex
	inProgress map[string]bool // by task ID
}

// startWorker starts a new process for the named worker.
func (w *simulation) startWorker(name string) {
	w.startCounts[name]++
	wk := &worker{sim: w, name: name, id: fmt.Sprintf("default/%s-%d", name, w.startCounts[name]), inProgress: map[string]bool{}}
	wk.client = w.server.Client(fmt.Sprintf("%s-%d", name, w.startCounts[name]))
	wk.ctx, wk.cancel = context.WithCancel(w.ctx)
	w.workers = append(slices.DeleteFunc(w.workers, func(x *worker) bool { return x.name == name }), wk)
	for _, kind := range taskKinds {
		w.wg.Go(func() { wk.fetchLoop(kind) })
	}
}

// kill stops a worker abruptly, like kill -9.
func (wk *worker) kill() {
	wk.dead = true
	wk.cancel()
	wk.client.Close()
}

func (wk *worker) fetchLoop(kind string) {
	for sleepContext(wk.ctx, 100*time.Millisecond) {
		cons, err := wk.client.Consumer(wk.ctx, events.StreamTasks, events.TaskConsumer(events.DefaultPool, kind))
		for err == nil && wk.ctx.Err() == nil {
			var batch jetstream.MessageBatch
			if batch, err = cons.Fetch(2, jetstream.FetchMaxWait(3*time.Second)); err != nil {
				break
			}
			for m := range batch.Messages() {
				wk.sim.wg.Go(func() { wk.handleTask(m) })
			}
			err = batch.Error()
		}
	}
}

// handleTask runs one task and reports its result.
func (wk *worker) handleTask(m jetstream.Msg) {
	var task events.Task
	if err := json.Unmarshal(m.Data(), &task); err != nil {
		wk.sim.checker.fail("a task cannot be read: %v", err)
		return
	}
	wk.mu.Lock()
	duplicate := wk.inProgress[task.ID]
	wk.inProgress[task.ID] = true
	wk.mu.Unlock()
	if duplicate {
		return // the task is already running; its message is acknowledged when it ends or on a later redelivery
	}
	defer func() {
		wk.mu.Lock()
		defer wk.mu.Unlock()
		delete(wk.inProgress, task.ID)
	}()
	meta, err := m.Metadata()
	if err != nil {
		wk.sim.checker.fail("a task has no metadata: %v", err)
		return
	}
	if !task.AtOnce && !wk.requestStart(m, &task) {
		return
	}
	ctx, cancel := context.WithCancel(wk.ctx)
	defer cancel()
	begun := make(chan struct{})
	go func() { // the start is reported only if the task takes a while
		defer close(begun)
		if task.AtOnce && sleepContext(ctx, events.BeginWithin) && !wk.requestStart(m, &task) {
			cancel()
		}
	}()
	result, silent := wk.executeTask(ctx, &task, fmt.Sprint(task.ID, " ", meta.NumDelivered))
	if !silent {
		_, err := wk.sendAttemptInput(record.InAttemptFinish, &task, &result)
		if err == nil && task.AtOnce {
			_ = m.Ack() // best effort; the message may have been acknowledged when the task started
		}
	}
	cancel()
	<-begun
}

// requestStart asks the engine for an attempt, acknowledges the message, and reports
// whether the attempt was granted.
func (wk *worker) requestStart(m jetstream.Msg, task *events.Task) bool {
	a, err := wk.sendAttemptInput(record.InAttemptStart, task, nil)
	if err != nil {
		return false
	}
	_ = m.Ack() // a lost ack only causes a redelivery
	wk.sim.checker.recordGrant(task, wk.id, a)
	return a.Status == events.StatusApplied || a.Status == events.StatusAlready
}

func (wk *worker) sendAttemptInput(kind string, task *events.Task, result *events.Result) (events.Answer, error) {
	return wk.sim.sendWithRetry(wk.ctx, wk.id, record.Run, task.Run, record.Input{ID: kind + ":" + task.ID + ":" + wk.id, Kind: kind, By: "worker:" + wk.id,
		Attempt: &record.Attempt{Task: task.ID, Worker: wk.id, Pool: events.DefaultPool, Result: result}})
}

// seededInt returns a number below n that depends only on the seed and key, not on
// earlier events.
func (w *simulation) seededInt(key string, n int) int {
	h := fnv.New64a()
	fmt.Fprint(h, w.plan.seed, key)
	return int(h.Sum64()>>33) % n
}

// executeTask simulates a task whose duration and outcome are derived from key. It
// sends heartbeats, obeys the responses, and applies its effect only while an engine
// is responding.
func (wk *worker) executeTask(ctx context.Context, task *events.Task, key string) (result events.Result, silent bool) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var beats sync.WaitGroup
	defer beats.Wait()
	defer cancel(nil)
	beats.Go(func() { wk.heartbeatLoop(ctx, cancel, task) })
	took := time.Duration(200+wk.sim.seededInt("takes "+key, 8000)) * time.Millisecond
	if !sleepContext(ctx, took/2) {
		return wk.interruptedResult(ctx)
	}
	if task.Mode == events.ModeStatus {
		if wk.sim.target.effectCount(task.Run, task.State) > 0 {
			return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"n": 1.0}}, false
		}
		return events.Result{Outcome: events.Inconclusive}, false
	}
	if !wk.sim.target.beginEffect(task) {
		return events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "stale", Message: "the target refuses an older fence"}}, false
	}
	defer wk.sim.target.endEffect(task)
	if !sleepContext(ctx, took/2) {
		return wk.interruptedResult(ctx)
	}
	luck := wk.sim.seededInt("comes out "+key, 20)
	switch {
	case wk.sim.faultsEnded.Load() || luck > 3:
		return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"n": 1.0}}, false
	case luck == 0: // report long after the attempt was abandoned
		sleepContext(wk.ctx, 2*heartbeatTimeout)
		return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"n": 1.0}}, false
	case luck == 1: // never report
		return events.Result{}, true
	}
	return events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "broken", Message: "it broke", Retryable: luck == 2}}, false
}

var (
	errTaskCanceled     = fmt.Errorf("the task was cancelled")
	errStaleAttempt     = fmt.Errorf("the attempt is not current any more")
	errNoEngineResponse = fmt.Errorf("no engine answers")
)

func (wk *worker) interruptedResult(ctx context.Context) (events.Result, bool) {
	switch context.Cause(ctx) {
	case errTaskCanceled:
		return events.Result{Outcome: events.Cancelled, Error: &events.TaskError{Code: "cancelled", Message: "the task was cancelled"}}, false
	case errNoEngineResponse:
		return events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "no_answer", Message: "no engine answered", Retryable: true}}, false
	}
	return events.Result{}, true
}

// heartbeatLoop sends heartbeats and calls stop if the task must end.
func (wk *worker) heartbeatLoop(ctx context.Context, stop context.CancelCauseFunc, task *events.Task) {
	every, limit := time.Duration(task.Heartbeat)*time.Millisecond, time.Duration(task.HeartbeatTimeout)*time.Millisecond
	for last := time.Now(); sleepContext(ctx, every); {
		one, cancel := context.WithTimeout(ctx, every)
		a, _ := wk.sim.sendOnce(one, wk.id, record.Run, task.Run, record.Input{ID: "beat:" + task.ID, Kind: kindHeartbeat, Attempt: &record.Attempt{Task: task.ID, Worker: wk.id}})
		cancel()
		switch {
		case a.Verdict == events.Cancel:
			stop(errTaskCanceled)
		case a.Verdict == events.Stale:
			stop(errStaleAttempt)
		case a.Final():
			last = time.Now()
		case time.Since(last) > limit/2:
			stop(errNoEngineResponse)
		}
	}
}

// sendUserCommand sends a user's input in the background, retrying until it gets a
// final response.
func (w *simulation) sendUserCommand(who, agg, id string, in record.Input) {
	in.By, in.Via = who, "sim"
	w.mu.Lock()
	w.sentCommands[in.ID] = userCommand{who, agg, id, in}
	w.mu.Unlock()
	w.wg.Go(func() {
		a, err := w.sendWithRetry(w.ctx, who, agg, id, in)
		if err == nil {
			w.checker.recordUserResponse(agg, id, in, a)
		}
	})
}

func (w *simulation) startRun(who, id, workflow string) {
	w.checker.recordRunRequested(id)
	w.sendUserCommand(who, record.Run, id, record.Input{ID: "start-" + id, Kind: record.InStart, Admin: true, Start: &record.Start{Run: id, Workflow: workflow}})
}

// publishEvent publishes an event in the background, retrying until it is
// acknowledged.
func (w *simulation) publishEvent(id, typ string) {
	e := events.Event{ID: id, Source: "acme", Type: typ, Time: simStart, Data: []byte(`{}`)}
	body, err := e.MarshalJSON()
	w.must(err)
	c := w.server.Client("acme-" + id)
	w.checker.recordPublishStarted(id)
	w.wg.Go(func() {
		defer c.Close()
		for {
			m := &nats.Msg{Subject: events.IngressSubject(events.DefaultTenant, "acme", id, typ), Data: body,
				Header: nats.Header{"Content-Type": {events.ContentType}, jetstream.MsgIDHeader: {events.MessageID(events.DefaultTenant, "acme", id)}}}
			if _, err := c.PublishMsg(w.ctx, m); err == nil {
				w.checker.recordEventAcked(id)
				return
			}
			if !sleepContext(w.ctx, time.Second) {
				return
			}
		}
	})
}
