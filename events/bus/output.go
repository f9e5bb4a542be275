package bus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

const (
	outputWindow  = 64               // maximum chunks in flight
	outputTimeout = 30 * time.Second // how long a chunk is retried, and how long Write waits for a free slot
)

// OutputWriter publishes the output of one attempt. Chunks are sent asynchronously,
// and Write blocks when too many are in flight. After a failure, chunks may be stored
// out of order or twice; use Chunk.Seq to order and deduplicate them.
type OutputWriter struct {
	conn    *Conn
	subject string
	slots   chan struct{}
	ctx     context.Context // canceled to stop retries when Close gives up
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	mu     sync.Mutex
	failed error // error for the first lost chunk
	closed bool
}

// Output returns a writer for the output of one task attempt in a run's state. The
// caller must close it.
func (c *Conn) Output(run, state, attempt string) *OutputWriter {
	w := &OutputWriter{conn: c, subject: events.OutputSubject(run, state, attempt), slots: make(chan struct{}, outputWindow)}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	return w
}

// Write sends a chunk. An error means that this chunk or an earlier one was lost; the
// writer remains usable.
func (w *OutputWriter) Write(chunk events.Chunk) error {
	body, err := json.Marshal(chunk)
	if err != nil {
		return fmt.Errorf("output of %s: %w", w.subject, err)
	}
	patience := time.NewTimer(outputTimeout)
	defer patience.Stop()
	select {
	case w.slots <- struct{}{}:
	case <-patience.C:
		return fmt.Errorf("output of %s: the bus accepted no data for %v, so chunk %d was dropped", w.subject, outputTimeout, chunk.Seq)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		<-w.slots
		return fmt.Errorf("output of %s: closed", w.subject)
	}
	m := &nats.Msg{Subject: w.subject, Data: body}
	future, err := w.conn.js.PublishMsgAsync(m)
	w.wg.Go(func() {
		defer func() { <-w.slots }()
		w.awaitOrRetry(m, future, err)
	})
	lost := w.failed
	w.failed = nil
	return lost
}

// awaitOrRetry waits until m is stored, and resends it if the publish failed.
func (w *OutputWriter) awaitOrRetry(m *nats.Msg, future jetstream.PubAckFuture, err error) {
	ctx, cancel := context.WithTimeout(w.ctx, outputTimeout)
	defer cancel()
	if err == nil {
		select {
		case <-future.Ok():
			return
		case err = <-future.Err():
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	for pause := newBackoff(); ; {
		if pause.sleep(ctx, 0) != nil {
			break
		}
		if _, err = w.conn.publishOnce(ctx, m); err == nil {
			return
		}
		var denied *Refusal
		if errors.As(err, &denied) {
			break
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failed == nil {
		w.failed = fmt.Errorf("output of %s: a chunk was lost: %w", w.subject, err)
	}
}

// Close waits until all chunks are stored or ctx is done. It returns the first error
// for a lost chunk that Write has not already returned.
func (w *OutputWriter) Close(ctx context.Context) error {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	defer w.cancel()
	done := make(chan struct{})
	go func() {
		w.wg.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		w.cancel()
		<-done
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failed
}
