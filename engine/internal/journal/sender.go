package journal

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"
)

// record is a message to store, with its fence and completion callback.
type record struct {
	subject string
	header  map[string][]string // supplied by the caller
	data    []byte
	vp      int // partition; -1 without a fence

	// When expectOn is set, the server stores the record only while expect is
	// the last sequence on that subject.
	expectOn string
	expect   uint64

	err  error // error detected before sending
	done func(seq uint64, err error)
}

// publishRequest is the unit that gets one acknowledgment: a single record or an atomic
// batch.
type publishRequest struct {
	number   uint64 // send order
	records  []*record
	batch    bool
	deadline time.Time
	done     func(first uint64, err error) // first record's sequence
}

// sender publishes requests and matches acknowledgments to them. It uses one inbox
// subscription, with a token for each request.
type sender struct {
	t           Transport
	stream      string
	inbox       string
	unsubscribe func() // stops receiving acknowledgments
	timeout     time.Duration
	replicated  bool // a rejection may come from a deposed leader

	sendMu  sync.Mutex // serializes requests to preserve their order
	scratch headerBuffer

	mu          sync.Mutex
	next        uint64
	pending     map[string]*publishRequest
	closed      bool
	lost        <-chan nats.Status
	stopStatus  func() // releases the lost channel
	stop        chan struct{}
	watchPaused bool          // nothing is in flight, so watch has stopped its ticker
	resumeWatch chan struct{} // wakes watch when a request is sent
	watcher     sync.WaitGroup

	interruptions atomic.Uint64
}

func newSender(t Transport, stream string, replicas int, timeout time.Duration) (*sender, error) {
	w := &sender{
		t: t, stream: stream, replicated: replicas > 1, timeout: timeout,
		scratch: headerBuffer{header: nats.Header{}},
		pending: map[string]*publishRequest{},
		stop:    make(chan struct{}), resumeWatch: make(chan struct{}, 1),
	}
	var err error
	if w.inbox, w.unsubscribe, err = t.Listen(w.handleAck); err != nil {
		return nil, fmt.Errorf("subscribe to acknowledgments from stream %s: %w", stream, err)
	}
	w.lost, w.stopStatus = t.Interrupted()
	w.watcher.Go(w.watch)
	return w, nil
}

// send publishes records and calls done once, possibly before send returns, with the
// first record's sequence or an error.
func (w *sender) send(records []*record, batch bool, done func(uint64, error)) {
	if !w.t.Connected() {
		done(0, fmt.Errorf("stream %s: not connected to the server: %w", w.stream, ErrUnavailable))
		return
	}
	f := &publishRequest{records: records, batch: batch, done: done, deadline: time.Now().Add(w.timeout)}
	w.mu.Lock()
	if w.closed {
		w.mu.Unlock()
		done(0, fmt.Errorf("stream %s: %w", w.stream, ErrClosed))
		return
	}
	w.next++
	f.number = w.next
	token := strconv.FormatUint(w.next, 36)
	w.pending[token] = f
	if w.watchPaused {
		w.watchPaused = false
		w.resumeWatch <- struct{}{}
	}
	w.mu.Unlock()

	if err := w.publish(f, w.inbox+token); err != nil && w.takePending(token) != nil {
		// The last message, which commits the write, was never sent, so nothing was stored.
		done(0, fmt.Errorf("stream %s: send: %w: %w", w.stream, err, ErrUnavailable))
	}
}

func (w *sender) publish(f *publishRequest, reply string) error {
	w.sendMu.Lock()
	defer w.sendMu.Unlock()
	var id string
	if f.batch {
		id = nuid.Next()
	}
	for i, r := range f.records {
		msg := nats.Msg{Subject: r.subject, Data: r.data, Header: w.scratch.header}
		clear(w.scratch.header)
		maps.Copy(w.scratch.header, r.header)
		if r.expectOn != "" {
			w.scratch.set(0, strconv.FormatUint(r.expect, 10))
			w.scratch.set(1, r.expectOn)
		}
		if f.batch {
			w.scratch.set(2, id)
			w.scratch.set(3, strconv.Itoa(i+1))
		}
		if i == len(f.records)-1 {
			msg.Reply = reply
			if f.batch {
				w.scratch.set(4, "1")
			}
		}
		if err := w.t.Send(&msg); err != nil {
			return err
		}
	}
	return nil
}

// headerBuffer holds the headers of the message being sent. It is reused, so the
// transport must not retain them.
type headerBuffer struct {
	header nats.Header
	values [len(journalHeaders)][1]string
}

// journalHeaders are the headers that the journal sets.
var journalHeaders = [...]string{"Nats-Expected-Last-Subject-Sequence", "Nats-Expected-Last-Subject-Sequence-Subject",
	"Nats-Batch-Id", "Nats-Batch-Sequence", "Nats-Batch-Commit"}

func (s *headerBuffer) set(which int, value string) {
	s.values[which][0] = value
	s.header[journalHeaders[which]] = s.values[which][:]
}

// takePending removes and returns a pending request. The caller must call its done.
func (w *sender) takePending(token string) *publishRequest {
	w.mu.Lock()
	defer w.mu.Unlock()
	f := w.pending[token]
	delete(w.pending, token)
	return f
}

type pubAck struct {
	Seq   uint64          `json:"seq"`
	Batch string          `json:"batch"`
	Count int             `json:"count"`
	Error *rejectionError `json:"error"`
}

func (w *sender) handleAck(msg *nats.Msg) {
	f := w.takePending(strings.TrimPrefix(msg.Subject, w.inbox))
	if f == nil {
		return // ignore a late acknowledgment; the outcome was already reported as unknown
	}
	if len(msg.Data) == 0 && msg.Header.Get("Status") == "503" {
		f.done(0, fmt.Errorf("stream %s: no responders on %s: %w", w.stream, f.records[0].subject, ErrUnavailable))
		return
	}
	var ack pubAck
	if err := json.Unmarshal(msg.Data, &ack); err != nil {
		f.done(0, fmt.Errorf("stream %s: invalid response %q: %w", w.stream, msg.Data, ErrUnknown))
		return
	}
	n := len(f.records)
	switch {
	case ack.Error != nil:
		ack.Error.stream, ack.Error.replicated = w.stream, w.replicated
		f.done(0, ack.Error)
	case ack.Seq == 0, f.batch && ack.Count != n:
		f.done(0, fmt.Errorf("stream %s: unexpected response %q to a batch of %d messages: %w", w.stream, msg.Data, n, ErrUnknown))
	default:
		// A batch is stored contiguously, and the acknowledgment has its last sequence.
		f.done(ack.Seq-uint64(n)+1, nil)
	}
}

// watch fails overdue requests with ErrUnknown. It does the same for all pending
// requests when the connection is lost, because acknowledgments are not resent.
func (w *sender) watch() {
	interval := max(w.timeout/10, time.Millisecond)
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-w.stop:
			return
		case <-w.lost:
			w.failPending(func(*publishRequest) bool { return true }, errors.New("the connection was lost"))
			w.interruptions.Add(1)
		case now := <-tick.C:
			w.failPending(func(f *publishRequest) bool { return now.After(f.deadline) },
				fmt.Errorf("no response within %s", w.timeout))
			if w.pauseIfIdle() {
				tick.Stop()
			}
		case <-w.resumeWatch:
			tick.Reset(interval)
		}
	}
}

// pauseIfIdle reports whether nothing is in flight. If so, the next send wakes watch.
func (w *sender) pauseIfIdle() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.watchPaused = len(w.pending) == 0
	return w.watchPaused
}

func (w *sender) failPending(which func(*publishRequest) bool, cause error) {
	var lost []*publishRequest
	w.mu.Lock()
	for token, f := range w.pending {
		if which(f) {
			lost = append(lost, f)
			delete(w.pending, token)
		}
	}
	w.mu.Unlock()
	slices.SortFunc(lost, func(a, b *publishRequest) int { return cmp.Compare(a.number, b.number) })
	for _, f := range lost {
		f.done(0, fmt.Errorf("stream %s: %w: %w", w.stream, cause, ErrUnknown))
	}
}

// close fails the requests that are still in flight.
func (w *sender) close() {
	w.mu.Lock()
	was := w.closed
	w.closed = true
	w.mu.Unlock()
	if was {
		return
	}
	close(w.stop)
	w.watcher.Wait()
	w.stopStatus()
	w.unsubscribe()
	w.failPending(func(*publishRequest) bool { return true }, errors.New("closed while the write was in flight"))
}
