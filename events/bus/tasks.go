package bus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// TaskSource delivers the tasks of one kind for one pool. The pool's workers share
// them: each task goes to one worker, and is redelivered to another if it is not
// acknowledged within 30 s.
type TaskSource struct {
	conn       *Conn
	pool, kind string

	mu       sync.Mutex
	consumer jetstream.Consumer
}

// ErrNoTasks means that there is no task queue for that kind and pool, because no
// engine has declared the kind yet or the kind does not exist.
var ErrNoTasks = errors.New("the engine has no queue for this task kind and pool yet")

// Tasks returns the task source for a kind and pool. An empty pool defaults to the
// credential's pool. The server is not contacted until Fetch.
func (c *Conn) Tasks(pool, kind string) *TaskSource {
	return &TaskSource{conn: c, pool: cmp.Or(pool, c.cred.Pool, events.DefaultPool), kind: kind}
}

// Fetch returns up to n tasks, waiting at most wait for them. If wait is 0, it returns
// those already queued. The result may be empty, and an error is returned only with an
// empty result. A message that the engine did not sign, or that is for another pool or
// kind, is never returned: it is terminated and logged. That is delayed if a new
// engine may have joined (see LearnTaskKeys) or other workers may have the key. The
// error is ErrNoTasks, a *Refusal with CodeDenied, or a connection error.
func (s *TaskSource) Fetch(ctx context.Context, n int, wait time.Duration) ([]*TaskMessage, error) {
	if s.conn.taskKeys().Keys() == 0 {
		return nil, errors.New("the credential has no task signing keys (penstock_task_keys), so tasks cannot be verified")
	}
	consumer, err := s.lookupConsumer(ctx)
	if err != nil {
		return nil, err
	}
	back, done := s.conn.resyncs.subscribe()
	defer done()
	batch, err := fetchBatch(consumer, n, wait)
	if err != nil {
		return nil, fmt.Errorf("tasks of kind %q: %w", s.kind, err)
	}
	var out []*TaskMessage
	left := n
	for {
		select {
		case m, more := <-batch.Messages():
			if !more {
				if err := batch.Error(); err != nil && len(out) == 0 && !errors.Is(err, nats.ErrTimeout) {
					s.resetConsumer()
					return nil, fmt.Errorf("tasks of kind %q: %w", s.kind, err)
				}
				return out, nil
			}
			if t := s.accept(ctx, m); t != nil {
				out = append(out, t)
			}
			if left--; left == 0 {
				return out, nil
			}
		case <-back: // the fetch was lost with the connection
			nakRemaining(batch)
			return out, nil
		case <-ctx.Done():
			nakRemaining(batch)
			if len(out) > 0 {
				return out, nil
			}
			return nil, context.Cause(ctx)
		}
	}
}

// Denied reports whether the bus denies this credential the source's tasks. It is false
// if the bus does not respond.
func (s *TaskSource) Denied(ctx context.Context) bool {
	_, err := s.lookupConsumer(ctx)
	refusal, ok := errors.AsType[*Refusal](err)
	return ok && refusal.Code == events.CodeDenied
}

func fetchBatch(c jetstream.Consumer, n int, wait time.Duration) (jetstream.MessageBatch, error) {
	if wait <= 0 {
		return c.FetchNoWait(n)
	}
	return c.Fetch(n, jetstream.FetchMaxWait(max(wait, time.Millisecond)))
}

// nakRemaining immediately returns any messages that still arrive in batch. Otherwise
// they would be redelivered only after the acknowledgment timeout.
func nakRemaining(batch jetstream.MessageBatch) {
	go func() {
		for m := range batch.Messages() {
			_ = m.Nak() // on failure, the server redelivers it later
		}
	}()
}

// lookupConsumer looks up the durable consumer and caches it.
func (s *TaskSource) lookupConsumer(ctx context.Context) (jetstream.Consumer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.consumer != nil {
		return s.consumer, nil
	}
	name := events.TaskConsumer(s.pool, s.kind)
	denied, done := s.conn.denied.subscribe("$JS.API.CONSUMER.INFO." + events.StreamTasks + "." + name)
	defer done()
	try, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	type found struct {
		c   jetstream.Consumer
		err error
	}
	answered := make(chan found, 1)
	go func() {
		c, err := s.conn.js.Consumer(try, events.StreamTasks, name)
		answered <- found{c, err}
	}()
	select {
	case <-denied:
		return nil, &Refusal{Status: events.StatusError, Code: events.CodeDenied, Reason: fmt.Sprintf(
			"tasks of kind %q for pool %q: the credential of %q is not allowed to receive them", s.kind, s.pool, s.conn.cred.Name)}
	case f := <-answered:
		switch {
		case errors.Is(f.err, jetstream.ErrConsumerNotFound), errors.Is(f.err, jetstream.ErrStreamNotFound):
			return nil, fmt.Errorf("kind %q, pool %q: %w", s.kind, s.pool, ErrNoTasks)
		case f.err != nil:
			return nil, fmt.Errorf("tasks of kind %q: %w", s.kind, f.err)
		}
		s.consumer = f.c
		return f.c, nil
	}
}

// resetConsumer makes the next Fetch look up the consumer again, in case it was
// deleted and recreated.
func (s *TaskSource) resetConsumer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.consumer = nil
}

// accept validates a message. It returns nil if this worker must not run it.
func (s *TaskSource) accept(ctx context.Context, m jetstream.Msg) *TaskMessage {
	t, err := s.verifyAndDecode(m)
	if errors.Is(err, events.ErrUnknownKey) && s.conn.refreshTaskKeys(ctx) {
		if t, err = s.verifyAndDecode(m); errors.Is(err, events.ErrUnknownKey) && s.retryUnknownKey(m) {
			return nil
		}
	}
	if errors.Is(err, events.ErrUnknownKey) && s.requeueForOthers(m) {
		return nil
	}
	if err != nil {
		s.conn.log.Error("rejected a task message that did not come from the engine", "subject", m.Subject(), "error", err)
		if err := m.TermWithReason("rejected by the worker: " + err.Error()); err != nil {
			s.conn.log.Warn("could not terminate a rejected task message", "error", err)
		}
		return nil
	}
	return t
}

// Delivery limit and retry delay for a task signed with an unknown key. It takes a
// moment for a new engine to become known to the others.
const (
	maxUnknownKeyDeliveries = 5
	unknownKeyDelay         = time.Second
)

// retryUnknownKey schedules redelivery of a task whose key is not known yet. It
// returns false once the delivery limit is reached.
func (s *TaskSource) retryUnknownKey(m jetstream.Msg) bool {
	meta, err := m.Metadata()
	if err != nil || meta.NumDelivered >= maxUnknownKeyDeliveries {
		return false
	}
	if err := m.NakWithDelay(unknownKeyDelay); err != nil {
		s.conn.log.Warn("could not return a task with an unknown key; it will be redelivered after 30s", "subject", m.Subject(), "error", err)
	}
	return true
}

// Limits on the redelivery of a task that is signed with a key that the credential
// lacks. Redelivery lets another worker, or this worker with a new credential, take
// the task. If the task is rejected permanently, the engine republishes it.
const (
	maxRequeueAge = 24 * time.Hour
	requeueDelay  = 30 * time.Second
)

// requeueForOthers returns a task to the queue for other workers if the credential
// pins the trusted keys. It returns false if the task is too old to requeue.
func (s *TaskSource) requeueForOthers(m jetstream.Msg) bool {
	meta, err := m.Metadata()
	if err != nil || len(s.conn.cred.TaskKeys) == 0 || time.Since(meta.Timestamp) > maxRequeueAge || m.NakWithDelay(requeueDelay) != nil {
		return false
	}
	s.conn.unknownKeyLogged.Do(func() {
		s.conn.log.Error("leaving tasks to other workers: they are signed with a key that this credential does not have, which happens when a restore generates a new key. "+
			"Restore the previous task-key.pem to the server's data directory, or give this worker a new credential: penstock auth worker add", "subject", m.Subject())
	})
	return true
}

// refreshTaskKeys fetches the current task signing keys. It returns false if no
// function was set with LearnTaskKeys.
func (c *Conn) refreshTaskKeys(ctx context.Context) bool {
	c.keyMu.RLock()
	learn := c.refreshKeys
	c.keyMu.RUnlock()
	if learn == nil {
		return false
	}
	if err := learn(ctx); err != nil {
		c.log.Warn("cannot get the task signing keys", "error", err)
	}
	return true
}

func (s *TaskSource) verifyAndDecode(m jetstream.Msg) (*TaskMessage, error) {
	if err := s.conn.taskKeys().Verify(m.Data(), m.Headers().Get(events.HeaderSignature)); err != nil {
		return nil, err
	}
	t := &TaskMessage{msg: m, requests: s.conn.requests}
	if err := events.DecodeJSON(m.Data(), &t.Task); err != nil {
		return nil, fmt.Errorf("invalid task: %w", err)
	}
	if t.Task.Pool != s.pool || t.Task.Kind != s.kind {
		return nil, fmt.Errorf("the task is for pool %q and kind %q", t.Task.Pool, t.Task.Kind)
	}
	if meta, err := m.Metadata(); err == nil {
		t.Delivery = int(meta.NumDelivered)
	}
	return t, nil
}

// TaskMessage is a delivered task. Call Ack or Nak within 30 s, or it is redelivered
// to another worker.
type TaskMessage struct {
	Task     events.Task
	Delivery int // 1 for the first delivery
	msg      jetstream.Msg
	requests *requester
}

// Ack marks the task as handled. Call it once the engine has granted the attempt or
// recorded its rejection. Ack does not wait for the server. A lost acknowledgment
// causes a redelivery, which the engine then declines to grant.
func (m *TaskMessage) Ack(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return m.requests.publish(m.msg.Reply(), ackBody)
}

var ackBody = []byte("+ACK")

// Nak returns the task to the queue for redelivery after delay.
func (m *TaskMessage) Nak(delay time.Duration) error {
	if delay <= 0 {
		return m.msg.Nak()
	}
	return m.msg.NakWithDelay(delay)
}
