// Package partition runs aggregates: it is the only writer of the partitions that
// this engine holds, and publishes what their records lead to.
//
// A command goes to the queue of its aggregate. The state is loaded, the pure core
// computes the transition, and the record is appended to the journal under the
// partition's fence. The response is sent only once the record is stored. An aggregate
// handles one command at a time, and aggregates do not block each other.
//
// After a record is stored, its effects are dispatched: tasks and events are published
// (publisher), messages to other aggregates are retried until they get a response, and
// deadlines go into a heap and fire as ordinary commands. The records are the only
// durable copy of these effects, which are read back when a partition is taken. A
// partition's checkpoint tracks how far dispatch has progressed (outbox). It also
// names the newest record and its hash. If that record is missing or different,
// records were lost and the partition must stop.
//
// Ownership changes over time. Take writes owner records, which fence out the previous
// owner, reads the last record of each aggregate, compares them with the checkpoints,
// and only then serves commands. Release finishes queued commands and gives up the
// partitions. An engine that was taken over while paused finds out on its first write,
// or when it detects the pause. It drops the partition, reports the loss
// (Options.Lost) and keeps running. A partition that is taken again starts with fresh
// state. Package cluster decides which engine holds which partition; this package
// makes that safe.
//
// An append with an unknown outcome is never reported as rejected. Unless another
// engine has taken over, ownership is renewed, which fences out writes that are still
// in flight, and the aggregate is read again and compared.
//
// A partition is stopped when a record is inconsistent with what was read before, when
// the checkpoint is ahead of the records or has a different hash, when a version is
// missing, or when a record has a format that this version does not know. Its commands
// are rejected with the reason; other partitions continue.
package partition

import (
	"context"
	"crypto/rand"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// Entry describes an aggregate as of one record. State is *run.State,
// *env.Environment, *env.Event, *env.Key or *env.Schedule. In entries read at startup,
// State is nil unless Summary indicates that it is needed.
type Entry struct {
	Aggregate, ID string
	V             int64
	Prev          string // hash of the record before it
	T             int64  // logical time of the record
	Seq           uint64
	Summary       record.Summary
	Catalog       string // digest of the definitions that were active for the decision
	State         any
}

// Owner owns partitions. Create one with New; it owns none until Take is called.
type Owner struct {
	o            Options
	clock        *clock
	pub          *publisher
	storing      chan struct{} // semaphore for checkpoint writes, so that none moves backward
	recheckTasks chan struct{} // signaled when messages of queued tasks may be missing
	resident     *resident
	parts        [events.Partitions]atomic.Pointer[partition] // held partitions

	mu       sync.Mutex                    // guards changes to parts, and the fields below
	resuming map[int]error                 // stop reasons of partitions that are starting a new epoch
	changing [events.Partitions]*partition // partitions being taken or released
	previous [events.Partitions]*partition // most recent instance of each partition

	closed   atomic.Bool
	watching sync.Once
	work     sync.WaitGroup
	ctx      context.Context
	cancel   context.CancelFunc
	applied  atomic.Uint64
	waiting  atomic.Int64 // commands in flight
	token    []byte
}

type key struct{ agg, id string }

// New returns an Owner that holds no partitions yet.
func New(o Options) *Owner {
	if o.Clock.Wall == nil {
		o.Clock.Wall = time.Now
	}
	if wall := o.Clock.Wall; o.Clock.Mono == nil {
		first := wall()
		o.Clock.Mono = func() time.Duration { return wall().Sub(first) }
	}
	if o.Clock.Asleep == nil {
		o.Clock.Asleep = suspended
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	ow := &Owner{o: o, resident: newResident(o), storing: make(chan struct{}, 1), recheckTasks: make(chan struct{}, 1)}
	ow.clock = newClock(o, ow.timersHeld)
	ow.pub = newPublisher(&ow.o)
	if ow.o.Send == nil {
		ow.o.Send = ow.Do
	}
	ow.ctx, ow.cancel = context.WithCancel(context.Background())
	// The token identifies our owner records, even if another engine has the same name.
	ow.token = []byte(o.Instance + " " + rand.Text())
	return ow
}

// Applied counts the records that this owner has stored.
func (o *Owner) Applied() uint64 { return o.applied.Load() }

// Do sends a command to an aggregate and returns once its record is stored, or there
// is nothing to store. After a busy response, the caller should retry.
func (o *Owner) Do(ctx context.Context, agg, id string, in record.Input) events.Answer {
	reply := make(chan events.Answer, 1)
	o.Go(agg, id, in, func(a events.Answer) { reply <- a })
	select {
	case a := <-reply:
		return a
	case <-ctx.Done():
		return busy("timed out waiting for a response; retry with the same ID")
	}
}

// Go is the asynchronous form of Do. reply is called once, possibly before Go returns,
// and must not block.
func (o *Owner) Go(agg, id string, in record.Input, reply func(events.Answer)) {
	p, err := o.partitionFor(agg, id)
	if err == nil {
		err = p.submit(key{agg, id}, &job{in: in, reply: reply})
	}
	if err != nil {
		reply(errorAnswer(err))
	}
}

func busy(reason string) events.Answer {
	return events.Answer{Status: events.StatusBusy, Reason: reason, RetryAfter: 250}
}

// State returns the state of an aggregate as of its last stored record, or nil if
// there is none. The caller must not modify it. The error is ErrNotOwner if the
// partition is not held, and ErrStopped if it is stopped.
func (o *Owner) State(ctx context.Context, agg, id string) (state any, v int64, err error) {
	type loaded struct {
		state any
		v     int64
		err   error
	}
	p, err := o.partitionFor(agg, id)
	if err != nil {
		return nil, 0, err
	}
	reply := make(chan loaded, 1)
	err = p.submit(key{agg, id}, &job{onState: func(s any, v int64, err error) { reply <- loaded{s, v, err} }})
	if err != nil {
		return nil, 0, err
	}
	select {
	case l := <-reply:
		return l.state, l.v, l.err
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	}
}

// Heartbeat notes a worker's heartbeat and returns what the worker should do.
func (o *Owner) Heartbeat(ctx context.Context, hb events.HeartbeatRequest) events.Answer {
	p, err := o.partitionFor(record.Run, hb.Run)
	if err != nil {
		return errorAnswer(err)
	}
	// Count the heartbeat immediately. The response may have to wait for the run's queue,
	// and a slow engine must not cause a worker to be declared lost.
	p.beats.seen(hb.Task, hb.Worker, hb.Progress)
	state, _, err := o.State(ctx, record.Run, hb.Run)
	if err != nil {
		return errorAnswer(err)
	}
	s, ok := state.(*run.State)
	if !ok || s == nil {
		return events.Answer{Status: events.StatusApplied, Verdict: events.Stale}
	}
	return events.Answer{Status: events.StatusApplied, Verdict: s.Verdict(hb.Task, hb.Worker)}
}

// Progress is the last line that a worker sent about a task of a run.
func (o *Owner) Progress(run, task string) string {
	p, err := o.partitionFor(record.Run, run)
	if err != nil {
		return ""
	}
	return p.beats.progress(task)
}

// Now is logical time in milliseconds.
func (o *Owner) Now() int64 { return o.clock.now() }

// OnWall returns wall-clock time in milliseconds, which calendars use.
func (o *Owner) OnWall() int64 { return o.clock.wallTime() }

// AtLatest returns the time used for credential expiry. After a clock step, it is the
// later of the two candidate times.
func (o *Owner) AtLatest() int64 { return o.clock.expiryTime() }

// observe passes a state to the index.
func (o *Owner) observe(e Entry) {
	if o.o.Index != nil {
		o.o.Index.Observe(e)
	}
}

// finalPublishTimeout limits how long Close waits for pending messages. Those that
// cannot be published, for example because the disk is full, are published after the
// next start.
const finalPublishTimeout = 2 * time.Second

// Close stops accepting commands, waits until in-flight commands finish and their
// messages are published or ctx ends, and stores the final checkpoints.
func (o *Owner) Close(ctx context.Context) {
	o.finish(ctx)
	last, cancel := context.WithTimeout(ctx, finalPublishTimeout)
	defer cancel()
	if err := o.flushAndCheckpoint(last, slices.Collect(o.held)); err != nil {
		o.o.Log.Warn("some tasks and events were not published; they will be published after the next start", "error", err)
	}
	o.pub.cancel()
	o.pub.work.Wait()
	for _, p := range []journal.Publisher{o.o.Tasks, o.o.Out} {
		if p != nil {
			p.Close(last)
		}
	}
}

// finish stops accepting commands and waits for those in flight.
func (o *Owner) finish(ctx context.Context) {
	o.mu.Lock()
	o.closed.Store(true)
	o.mu.Unlock()
	for p := range o.held {
		p.close(errClosing)
	}
	o.cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for p := range o.held {
			<-p.idle
			p.sends.Wait()
		}
		o.work.Wait()
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}
