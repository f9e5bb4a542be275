package journal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// errStopReading is returned by a callback to end a read without an error.
var errStopReading = errors.New("stop reading")

// reader reads a stream in order with an ephemeral consumer. On any error it creates a
// new consumer that resumes after the last delivered record.
type reader struct {
	l              *Log
	stream         string
	filters        []string // empty means all subjects
	lastPerSubject bool     // only the last record of each subject
	next           uint64   // lowest sequence that may be delivered next
	last           Entry    // last record delivered
	fn             func(Entry) error
	onIdle         func(context.Context) error // called when nothing has arrived for a while; may be nil
	onStart        func(context.Context) error // called once a consumer exists and its initial messages are fixed; may be nil
	retryForever   bool                        // retry until the context is done

	barrier       bool     // lastPerSubject: filters include the probes, and the read ends at a new one
	deliveredSeqs []uint64 // lastPerSubject: delivered sequences, ascending
	received      uint64   // messages received from the current consumer
	listed        uint64   // lastPerSubject: minimum number of messages the current consumer will deliver
	expected      uint64   // lastPerSubject: minimum number of subjects
	misses        uint64   // empty fetches while messages were still expected
}

const (
	fetchSize = 500
	fetchWait = time.Second
	// fetchIdleWait is the fetch timeout after repeated empty fetches. New messages are
	// still delivered immediately; only a lost message takes longer to detect. Two missed
	// heartbeats reveal that the server has lost the consumer.
	fetchIdleWait  = 8 * time.Second
	fetchHeartbeat = 2 * time.Second

	missWait   = 20 * time.Millisecond
	retryDelay = 200 * time.Millisecond

	// A large backlog is fetched in large batches, because the server sends nothing
	// between requests.
	maxFetchSize   = 8000
	maxFetchBytes  = 16 << 20 // approximate, estimated from the previous batch
	largeFetchWait = 2 * time.Second
	// A last-per-subject fetch should complete before it expires, because the message that
	// the server is handling at expiry is never delivered. The gap is detected at the end,
	// and costs a second full read.
	lastPerSubjectFetchWait = 10 * time.Second

	// maxFilterQueries is the largest number of filters that are queried individually. In
	// a cluster, more would delay taking over a partition by seconds.
	maxFilterQueries = 8
)

func (r *reader) read(ctx context.Context) error {
	failures := 0
	for {
		progress, err := r.consume(ctx)
		if progress {
			failures = 0
		}
		failures++
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, errStopReading):
			return nil
		case isPermanent(err), !r.retryForever && failures > 25:
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(retryDelay):
		}
	}
}

// permanentError marks an error that retrying will not fix.
type permanentError struct{ error }

func (f permanentError) Unwrap() error { return f.error }

func isPermanent(err error) bool {
	_, ok := errors.AsType[permanentError](err)
	return ok
}

// consume reads with one consumer until an error occurs.
func (r *reader) consume(ctx context.Context) (progress bool, err error) {
	cons, err := r.createConsumer(ctx)
	if err != nil {
		return false, err
	}
	defer r.deleteConsumer(cons)
	r.received, r.misses, r.listed = 0, 0, cons.CachedInfo().NumPending
	if r.onStart != nil {
		if err := r.onStart(ctx); err != nil {
			return false, err
		}
	}
	size, wait, idle := fetchSize, fetchWait, fetchWait
	for ctx.Err() == nil {
		opts := []jetstream.FetchOpt{jetstream.FetchMaxWait(wait)}
		if wait == idle && idle >= 2*fetchHeartbeat {
			opts = append(opts, jetstream.FetchHeartbeat(fetchHeartbeat))
		}
		batch, err := cons.Fetch(size, opts...)
		if err != nil {
			return progress, fmt.Errorf("read stream %s: %w", r.stream, err)
		}
		n, bytes, err := r.deliverBatch(ctx, batch)
		progress = progress || n > 0
		if err != nil {
			// Discard the rest of the batch, because delivering it would leave a gap.
			go drain(batch)
			return progress, err
		}
		if n == 0 {
			if err := r.checkIdle(ctx, cons); err != nil {
				return progress, err
			}
			idle = min(2*idle, fetchIdleWait)
		} else {
			idle = fetchWait
		}
		if size, wait = fetchSize, idle; r.misses > 0 {
			wait = missWait
		} else if n >= fetchSize {
			size, wait = max(1, min(maxFetchSize, maxFetchBytes*n/max(1, bytes))), largeFetchWait
			if r.lastPerSubject {
				wait = lastPerSubjectFetchWait
			}
		}
	}
	return progress, ctx.Err()
}

// deliverBatch delivers the messages of a batch as they arrive.
func (r *reader) deliverBatch(ctx context.Context, batch jetstream.MessageBatch) (n, bytes int, err error) {
	messages := batch.Messages()
	for {
		select {
		case msg, more := <-messages:
			if !more {
				if err := batch.Error(); err != nil {
					return n, bytes, fmt.Errorf("read stream %s: %w", r.stream, err)
				}
				return n, bytes, nil
			}
			if err := r.deliver(msg); err != nil {
				return n, bytes, err
			}
			n++
			bytes += len(msg.Data())
			if ctx.Err() != nil {
				return n, bytes, ctx.Err()
			}
		case <-ctx.Done():
			return n, bytes, ctx.Err()
		}
	}
}

func drain(batch jetstream.MessageBatch) {
	for range batch.Messages() {
	}
}

func (r *reader) deliver(msg jetstream.Msg) error {
	meta, err := msg.Metadata()
	if err != nil {
		return fmt.Errorf("read stream %s: %w", r.stream, err)
	}
	if r.received++; meta.Sequence.Consumer != r.received {
		return fmt.Errorf("read stream %s: missing message before sequence %d", r.stream, meta.Sequence.Stream)
	}
	e := Entry{Seq: meta.Sequence.Stream, Subject: msg.Subject(), Data: msg.Data(), Time: meta.Timestamp}
	if e.Seq == r.last.Seq && (e.Subject != r.last.Subject || !bytes.Equal(e.Data, r.last.Data)) {
		return permanentError{fmt.Errorf("stream %s: the record at sequence %d differs from the one read earlier: %w", r.stream, e.Seq, ErrLost)}
	}
	if e.Seq < r.next {
		return nil // skip a record that an earlier consumer already delivered
	}
	if r.lastPerSubject {
		r.deliveredSeqs = append(r.deliveredSeqs, e.Seq)
	}
	if err := r.fn(e); err != nil {
		if errors.Is(err, errStopReading) {
			return err
		}
		return permanentError{err}
	}
	r.next, r.last = e.Seq+1, e
	return nil
}

// checkIdle verifies that an empty fetch really means that there is nothing to read. A
// restarted server has lost the consumer, and a message lost in transit would otherwise
// go unnoticed until another one follows it.
func (r *reader) checkIdle(ctx context.Context, cons jetstream.Consumer) error {
	var idleErr error
	if r.onIdle != nil {
		idleErr = r.onIdle(ctx)
	}
	if idleErr != nil && r.received >= r.expected {
		return idleErr
	}
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	info, err := cons.Info(ctx)
	if err != nil {
		return fmt.Errorf("read stream %s: %w", r.stream, err)
	}
	if info.Delivered.Consumer != r.received {
		return fmt.Errorf("read stream %s: a message was lost in transit", r.stream)
	}
	if r.received < r.expected {
		// The server skips an unreadable message and sends nothing more until the next fetch.
		switch r.misses++; {
		case r.misses <= r.expected-r.received:
			return nil
		case idleErr != nil:
			return idleErr
		}
		return fmt.Errorf("read stream %s: unexpected extra message (expected %d, already received %d)", r.stream, r.expected, r.received)
	}
	return r.skipDamaged(ctx)
}

func (r *reader) createConsumer(ctx context.Context) (jetstream.Consumer, error) {
	reqCtx, cancel := withRequestTimeout(ctx)
	defer cancel()
	s, err := r.l.t.Stream(reqCtx, r.stream)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil, permanentError{fmt.Errorf("read stream %s: %w", r.stream, err)}
	}
	if err != nil {
		return nil, fmt.Errorf("read stream %s: %w", r.stream, err)
	}
	if err := r.l.checkTail(ctx, r.stream, s.CachedInfo().State.LastSeq, r.next); errors.Is(err, ErrLost) {
		return nil, permanentError{err}
	} else if err != nil {
		return nil, err
	}
	cfg := jetstream.ConsumerConfig{
		AckPolicy:         jetstream.AckNonePolicy,
		DeliverPolicy:     jetstream.DeliverByStartSequencePolicy,
		OptStartSeq:       max(r.next, 1),
		FilterSubjects:    r.filters,
		MemoryStorage:     true,
		Replicas:          1,
		InactiveThreshold: 30 * time.Second,
	}
	if r.last.Seq > 0 { // reread it to verify that it is unchanged: the stream may have lost its tail and regrown
		cfg.OptStartSeq = r.last.Seq
	}
	if r.lastPerSubject {
		cfg.DeliverPolicy, cfg.OptStartSeq = jetstream.DeliverLastPerSubjectPolicy, 0
	}
	createCtx, cancel := context.WithTimeout(ctx, createConsumerTimeout(s.CachedInfo().State.Msgs))
	defer cancel()
	cons, err := s.CreateConsumer(createCtx, cfg)
	if err != nil {
		return nil, fmt.Errorf("read stream %s: %w", r.stream, err)
	}
	return cons, nil
}

// createConsumerTimeout returns how long the server may take to create a consumer,
// which requires scanning the stream.
func createConsumerTimeout(messages uint64) time.Duration {
	const perMessage, maxExtra = 20 * time.Microsecond, time.Minute
	return requestTimeout + min(maxExtra, perMessage*time.Duration(min(messages, uint64(maxExtra/perMessage))))
}

// deleteConsumer deletes the consumer. If that fails, the server expires it.
func (r *reader) deleteConsumer(cons jetstream.Consumer) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = r.l.t.DeleteConsumer(ctx, r.stream, cons.CachedInfo().Name)
}

// readToEnd reads up to the record that is currently last.
func (r *reader) readToEnd(ctx context.Context) error {
	end, err := r.lastSeq(ctx)
	if err != nil {
		return err
	}
	if r.next = max(r.next, 1); r.next > end {
		return nil
	}
	fn := r.fn
	r.fn = func(e Entry) error {
		if e.Seq > end && !e.Damaged {
			return errStopReading
		}
		if err := fn(e); err != nil {
			return err
		}
		if e.Seq >= end {
			return errStopReading
		}
		return nil
	}
	r.stopWhenExhausted()
	return unwrapPermanent(r.read(ctx))
}

// readLastPerSubject reads the last record of each subject. The server lists them when
// it creates the consumer and delivers them in ascending sequence order, followed by
// anything stored later, as do lagging servers. The end sequence is therefore queried
// after the list exists. If it were queried earlier, a subject written in between would
// be listed only after that sequence, and would be missed.
//
// In a cluster, the end is a probe that is written after the list exists, so that a
// lagging replica must catch up before the read completes.
func (r *reader) readLastPerSubject(ctx context.Context) error {
	var end uint64
	var endKnown bool // if false, the read ends after the number of messages that the consumer listed
	subjects := r.expected
	r.onStart = func(ctx context.Context) (err error) {
		r.expected = subjects
		if r.barrier {
			if end, err = r.l.writeBarrier(ctx); !errors.Is(err, ErrFull) { // if the log is too full for the probe, read it without one
				endKnown = true
				return err
			}
			err = nil
		}
		none := r.listed == 0
		if endKnown = len(r.filters) <= maxFilterQueries; endKnown { // each filter needs its own query, which is too slow for many filters
			end, err = r.lastSeq(ctx)
			none = end < max(r.next, 1)
		}
		if err == nil && none && r.expected == 0 {
			return errStopReading
		}
		return err
	}
	fn := r.fn
	r.fn = func(e Entry) error {
		if err := fn(e); err != nil {
			return err
		}
		if r.barrier && IsProbe(e) {
			r.expected++ // do not let the probe count in place of a missing record
		}
		if all := endKnown && e.Seq >= end || !endKnown && r.received >= r.listed; all && r.received >= r.expected {
			return errStopReading
		}
		return nil
	}
	r.stopWhenExhausted()
	return unwrapPermanent(r.read(ctx))
}

// stopWhenExhausted ends the read when nothing remains, because the record that was
// last may have been purged meanwhile.
func (r *reader) stopWhenExhausted() {
	r.onIdle = func(ctx context.Context) error {
		if now, err := r.lastSeq(ctx); err == nil && now < max(r.next, 1) {
			return errStopReading
		}
		return nil
	}
}

// lastSeq queries the stream's leader for the last sequence to read. It returns 0 if
// there is none.
func (r *reader) lastSeq(ctx context.Context) (end uint64, err error) {
	filters := r.filters
	if len(filters) == 0 {
		filters = []string{">"}
	}
	for _, f := range filters {
		e, err := r.l.lastMessage(ctx, r.stream, f)
		if errors.Is(err, ErrNotFound) && !r.lastPerSubject { // the message may exist but be unreadable
			var state streamState
			if state, err = r.l.querySubjects(ctx, r.stream, f, 0); len(state.Subjects) > 0 {
				e.Seq = state.LastSeq
			}
		}
		if err != nil && !errors.Is(err, ErrNotFound) {
			return 0, err
		}
		end = max(end, e.Seq)
	}
	return end, nil
}

func unwrapPermanent(err error) error {
	if f, ok := errors.AsType[permanentError](err); ok {
		return f.error
	}
	return err
}

// History implements Journal.
func (l *Log) History(ctx context.Context, subject string) ([]Entry, error) {
	var all []Entry
	r := &reader{l: l, stream: events.StreamLog, filters: []string{subject}, fn: func(e Entry) error {
		if !e.Damaged { // a damaged record is left as a gap
			all = append(all, e)
		}
		return nil
	}}
	err := r.readToEnd(ctx)
	return all, err
}

// LastPerSubject implements Journal.
func (l *Log) LastPerSubject(ctx context.Context, filters []string, fn func(Entry) error) error {
	expected, err := l.countSubjects(ctx, filters)
	if err != nil {
		return err
	}
	r := &reader{l: l, stream: events.StreamLog, filters: filters, lastPerSubject: true, expected: expected, fn: skipProbes(fn)}
	if l.replicated && len(filters) > 0 && !slices.ContainsFunc(filters, func(f string) bool { return events.MatchSubject(f, probeLog) }) {
		r.filters, r.barrier = append(slices.Clone(filters), probeLog), true
	}
	if err := r.readLastPerSubject(ctx); err != nil || r.received >= r.expected {
		return err
	}
	fn = skipProbes(fn)
	return l.readMissed(ctx, events.StreamLog, filters, func(e Entry) error {
		if _, before := slices.BinarySearch(r.deliveredSeqs, e.Seq); before {
			return nil
		}
		return fn(e)
	})
}

// From implements Journal.
func (l *Log) From(ctx context.Context, seq uint64, fn func(Entry) error) error {
	reqCtx, cancel := withRequestTimeout(ctx)
	s, err := l.t.Stream(reqCtx, events.StreamLog)
	cancel()
	if err != nil {
		return fmt.Errorf("read stream %s: %w", events.StreamLog, err)
	}
	if err := l.checkTail(ctx, events.StreamLog, s.CachedInfo().State.LastSeq, seq); err != nil {
		return err
	}
	return (&reader{l: l, stream: events.StreamLog, next: seq, fn: fn}).readToEnd(ctx)
}

// Tail implements Journal.
func (l *Log) Tail(ctx context.Context, seq uint64, fn func(Entry) error) error {
	r := &reader{l: l, stream: events.StreamLog, next: seq, fn: fn, retryForever: true}
	return unwrapPermanent(r.read(ctx))
}
