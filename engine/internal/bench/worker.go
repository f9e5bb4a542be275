package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

const (
	fetchConcurrency = 2   // keeps one fetch pending while the tasks of another fetch arrive
	maxFetchBatch    = 500 // tasks per fetch
)

// floorWorker is the worker of the baseline benchmark. It reports each task as
// finished immediately and acknowledges the task when the response arrives. It uses
// only callbacks, on one connection.
type floorWorker struct {
	floor         *Floor
	nc            *nats.Conn
	inbox         string
	finishRequest requestTemplate
	lastToken     atomic.Uint64

	mu      sync.Mutex
	unacked map[string]jetstream.Msg // tasks whose completion is not yet recorded, by reply token
}

// requestTemplate is an encoded message with a placeholder for the run ID.
type requestTemplate struct {
	subject     string
	body        []byte
	runIDOffset int
}

// Serve implements Side.
func (f *Floor) Serve(slots int) (func() error, error) {
	name := fmt.Sprintf("floor%d", time.Now().UnixNano())
	cred, err := f.broker.AddPrincipal(bus.KindWorker, name, "")
	if err != nil {
		return nil, err
	}
	nc, err := nats.Connect("", nats.InProcessServer(f.broker.InProcess()), nats.UserInfo(cred.User, cred.Password), nats.CustomInboxPrefix(cred.InboxPrefix))
	if err != nil {
		return nil, err
	}
	w := &floorWorker{floor: f, nc: nc, inbox: nc.NewInbox() + ".", unacked: map[string]jetstream.Msg{}}
	id := strings.Repeat("0", len(f.shape.runID))
	w.finishRequest = newRequestTemplate(name, events.VerbAttemptFinish, id, events.FinishRequest{Task: id, Run: id, Worker: name, Result: events.Result{Outcome: events.Succeeded}})
	ctx, cancel := context.WithCancel(context.Background())
	stop := func() error {
		cancel()
		nc.Close()
		return f.broker.RevokePrincipal(bus.KindWorker, name)
	}
	if err := w.run(ctx, min(slots, maxFetchBatch)); err != nil {
		return nil, errors.Join(err, stop())
	}
	return stop, nil
}

func newRequestTemplate(worker, verb, id string, body any) requestTemplate {
	p, _ := json.Marshal(body) // plain structs always encode
	return requestTemplate{subject: events.WorkerSubject(events.DefaultDomain, events.DefaultPool, worker, verb), body: p, runIDOffset: findRunID(p)}
}

var runKey = []byte(`"run":"`)

func findRunID(p []byte) int { return bytes.Index(p, runKey) + len(runKey) }

// extractRunID returns the run ID in an encoded task or request.
func extractRunID(p []byte) string {
	p = p[findRunID(p):]
	return string(p[:max(0, bytes.IndexByte(p, '"'))])
}

func (w *floorWorker) run(ctx context.Context, n int) error {
	sub, err := w.nc.Subscribe(w.inbox+"*", w.handleResponse)
	if err != nil {
		return err
	}
	if err := sub.SetPendingLimits(-1, -1); err != nil {
		return err
	}
	js, err := jetstream.New(w.nc)
	if err != nil {
		return err
	}
	c, err := js.Consumer(ctx, events.StreamTasks, events.TaskConsumer(events.DefaultPool, w.floor.taskKind))
	if err != nil {
		return err
	}
	for range fetchConcurrency {
		go w.fetchLoop(ctx, c, n)
	}
	return nil
}

func (w *floorWorker) fetchLoop(ctx context.Context, c jetstream.Consumer, n int) {
	for ctx.Err() == nil {
		batch, err := c.Fetch(n, jetstream.FetchMaxWait(time.Second))
		if err != nil {
			w.reportError(ctx, err)
			return
		}
		for m := range batch.Messages() {
			w.finishTask(ctx, m)
		}
	}
}

// finishTask reports a task as finished.
func (w *floorWorker) finishTask(ctx context.Context, m jetstream.Msg) {
	token := formatBase36(w.lastToken.Add(1))
	w.mu.Lock()
	w.unacked[token] = m
	w.mu.Unlock()
	w.reportError(ctx, w.sendRequest(w.finishRequest, extractRunID(m.Data()), token))
}

func (w *floorWorker) sendRequest(r requestTemplate, run, token string) error {
	body := bytes.Clone(r.body)
	copy(body[r.runIDOffset:], run)
	return w.nc.PublishMsg(&nats.Msg{Subject: r.subject, Reply: w.inbox + token, Data: body})
}

// handleResponse acknowledges a task once its completion is recorded.
func (w *floorWorker) handleResponse(m *nats.Msg) {
	token := m.Subject[len(w.inbox):]
	w.mu.Lock()
	task := w.unacked[token]
	delete(w.unacked, token)
	w.mu.Unlock()
	ctx := context.Background()
	if len(m.Data) == 0 || task == nil {
		w.reportError(ctx, errors.New("no response from the floor's partition owner"))
		return
	}
	w.reportError(ctx, task.Ack())
}

func (w *floorWorker) reportError(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil && !w.nc.IsClosed() {
		w.floor.notify(Event{Err: err})
	}
}
