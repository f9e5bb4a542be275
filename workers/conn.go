package workers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// OnBus returns a Bus for a connection that has a worker credential. The
// connection verifies the engine's signature on each task with the keys in the
// credential. If the credential has no keys (as for a user of an external NATS
// server), they are taken from the engine's hello response. Only the engine can
// send that response in the workers' account, and no task is accepted before it
// arrives. A task signed with an unknown key, such as that of a newly started
// engine, causes the last hello to be resent.
func OnBus(conn *bus.Conn) Bus {
	b := &busConn{conn: conn, pinned: len(conn.Credential().TaskKeys) > 0, trusted: make(chan struct{}), sources: map[string]*bus.TaskSource{}}
	if b.pinned {
		close(b.trusted)
	} else {
		conn.LearnTaskKeys(b.resendHello)
	}
	return b
}

type busConn struct {
	conn   *bus.Conn
	pinned bool // whether the credential lists the trusted task signing keys

	trusted    chan struct{} // closed once keys are available
	mu         sync.Mutex
	hasKeys    bool // whether the trusted channel has been closed
	hello      any  // the most recent worker.hello request, kept for resending
	lastResend time.Time
	sources    map[string]*bus.TaskSource
}

var errNoKeys = errors.New("cannot verify tasks: the credential has no verification key, and no engine has sent one yet")

// trustKeys trusts the task signing keys in the engine's response to a worker.hello
// request.
func (b *busConn) trustKeys(answer events.Answer) error {
	if b.pinned || answer.Status != events.StatusApplied {
		return nil
	}
	var info events.ServerInfo
	if err := json.Unmarshal(answer.Result, &info); err != nil {
		return fmt.Errorf("invalid hello response from the engine: %w", err)
	}
	if len(info.TaskKeys) == 0 {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.conn.TrustTaskKeys(info.TaskKeys); err != nil {
		return err
	}
	if !b.hasKeys {
		b.hasKeys = true
		close(b.trusted)
	}
	return nil
}

// minHelloInterval is the minimum time between two resends of the worker.hello
// request.
const minHelloInterval = 500 * time.Millisecond

// resendHello resends the last worker.hello request, whose response contains the
// current task signing keys.
func (b *busConn) resendHello(ctx context.Context) error {
	b.mu.Lock()
	hello, soon := b.hello, time.Since(b.lastResend) < minHelloInterval
	if !soon {
		b.lastResend = time.Now()
	}
	b.mu.Unlock()
	if hello == nil || soon {
		return nil
	}
	answer, err := b.conn.Request(ctx, events.VerbWorkerHello, hello, nil)
	if err != nil {
		return err
	}
	return b.trustKeys(answer)
}

// Fetch requests a batch without waiting and, if it is empty, waits for a
// single task. A blocking batch request would wait until the batch is full.
func (b *busConn) Fetch(ctx context.Context, pool, kind string, n int, wait time.Duration) ([]Message, error) {
	select {
	case <-b.trusted:
	case <-ctx.Done():
		return nil, errNoKeys
	}
	source := b.source(pool, kind)
	if n > 1 {
		if found, err := source.Fetch(ctx, n, 0); err != nil || len(found) > 0 {
			return messages(found), err
		}
	}
	found, err := source.Fetch(ctx, 1, wait)
	return messages(found), err
}

func (b *busConn) source(pool, kind string) *bus.TaskSource {
	b.mu.Lock()
	defer b.mu.Unlock()
	name := events.TaskConsumer(pool, kind)
	if b.sources[name] == nil {
		b.sources[name] = b.conn.Tasks(pool, kind)
	}
	return b.sources[name]
}

func messages(found []*bus.TaskMessage) []Message {
	out := make([]Message, len(found))
	for i, m := range found {
		out[i] = busMessage{m}
	}
	return out
}

func (b *busConn) Output(task *events.Task) Output {
	return b.conn.Output(task.Run, task.State, task.ID)
}

func (b *busConn) Artifacts() Artifacts { return b.conn.Artifacts() }

// Request implements Bus. It returns a busy response as is, because
// Worker.requestWithRetry handles retries.
func (b *busConn) Request(ctx context.Context, verb string, request any) (events.Answer, error) {
	if hello, ok := request.(events.Hello); ok && b.pinned {
		hello.TaskKeys = b.conn.Credential().TaskKeys
		request = hello
	}
	answer, err := b.conn.Try(ctx, verb, request)
	if err != nil || verb != events.VerbWorkerHello {
		return answer, err
	}
	b.mu.Lock()
	b.hello = request
	b.mu.Unlock()
	return answer, b.trustKeys(answer)
}

type busMessage struct{ m *bus.TaskMessage }

func (b busMessage) Task() *events.Task            { return &b.m.Task }
func (b busMessage) Ack() error                    { return b.m.Ack(context.Background()) }
func (b busMessage) Nak(delay time.Duration) error { return b.m.Nak(delay) }
