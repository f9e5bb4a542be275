package bench

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// Floor is the baseline: a bare loop without an engine. Its partition owner responds
// to a request as soon as the record is stored. It makes no decisions, encodes
// nothing, and tracks only each run's record count. Its worker does not start a
// goroutine per task.
type Floor struct {
	broker        *broker.Broker
	taskKind      string
	shape         *Shape
	log           *journal.Log
	taskRelay     *journal.Relay
	eventRelay    *journal.Relay
	notify        func(Event)
	apiSub        *nats.Subscription
	initialCounts Counts
	cancel        context.CancelFunc
	wg            sync.WaitGroup

	backlog   atomic.Int64 // messages published but not yet stored
	lastRunID atomic.Uint64
	mu        sync.Mutex
	runs      map[string]*floorRun
	dirtySeqs map[int]uint64 // last sequence of each partition written since its last checkpoint
}

type floorRun struct {
	id, logSubject, taskSubject string
	partitionID                 int
	recordCount                 atomic.Int32
}

// NewFloor starts a NATS server in dir and takes ownership of all partitions.
func NewFloor(ctx context.Context, dir, sync, kind string, shape *Shape, log *slog.Logger) (f *Floor, err error) {
	f = &Floor{taskKind: kind, shape: shape, runs: map[string]*floorRun{}, dirtySeqs: map[int]uint64{}}
	f.broker, err = broker.Start(ctx, broker.Options{Dir: dir, Listen: broker.ListenNot, Sync: sync, Log: log})
	if err != nil {
		return nil, err
	}
	if err := f.open(ctx, sync); err != nil {
		return nil, errors.Join(err, f.Close(ctx))
	}
	return f, nil
}

func (f *Floor) open(ctx context.Context, sync string) error {
	if err := f.broker.EnsureStreams(ctx); err != nil {
		return err
	}
	if err := f.makeTaskStreamDurable(ctx); err != nil {
		return err
	}
	if err := f.broker.EnsureTaskConsumer(ctx, events.DefaultPool, f.taskKind); err != nil {
		return err
	}
	js, err := jetstream.New(f.broker.Engine)
	if err != nil {
		return err
	}
	if err := journal.EnsureStreams(ctx, js, journal.Streams(1)...); err != nil {
		return err
	}
	o := journal.Options{Sync: sync}
	if f.log, err = journal.Open(ctx, js, o); err != nil {
		return err
	}
	if f.taskRelay, err = newPublisher(ctx, f.broker.Work, events.StreamTasks, o); err != nil {
		return err
	}
	if f.eventRelay, err = newPublisher(ctx, f.broker.Notify, events.StreamOut, o); err != nil {
		return err
	}
	partitionIDs := make([]int, events.Partitions)
	for i := range partitionIDs {
		partitionIDs[i] = i
	}
	if err := f.log.Own(ctx, partitionIDs, []byte("floor")); err != nil {
		return err
	}
	if f.initialCounts, err = countStored(ctx, f.broker); err != nil {
		return err
	}
	if f.apiSub, err = f.broker.Engine.QueueSubscribe("penstock.api.>", "penstock-engine", f.handleFinish); err != nil {
		return err
	}
	if err := f.apiSub.SetPendingLimits(-1, -1); err != nil {
		return err
	}
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	f.cancel = cancel
	f.wg.Go(func() { f.checkpointLoop(background) })
	keeper := audit.NewWriter(audit.Options{Source: unchainedSource{f.log}, Store: audit.Open(js), Instance: "floor"})
	f.wg.Go(func() { keeper.Run(background) })
	return nil
}

// makeTaskStreamDurable recreates the task stream so that tasks are synced to disk
// before a worker receives them. An engine does not need this, but the baseline
// keeps it so that results stay comparable across versions.
func (f *Floor) makeTaskStreamDurable(ctx context.Context) error {
	js, err := jetstream.New(f.broker.Work)
	if err == nil {
		err = js.DeleteStream(ctx, events.StreamTasks)
	}
	for _, s := range broker.Streams(1) {
		if err == nil && s.Config.Name == events.StreamTasks {
			_, err = js.CreateStream(ctx, s.Config)
		}
	}
	return err
}

func newPublisher(ctx context.Context, nc *nats.Conn, stream string, o journal.Options) (*journal.Relay, error) {
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, err
	}
	return journal.NewPublisher(ctx, js, stream, o)
}

// unchainedSource presents the LOG stream to the audit writer. The baseline reuses
// the engine's audit writer, which does little more than copy records in order. The
// baseline's records have no valid hash chain, so they are presented as partition
// ownership records, whose chain is not verified.
type unchainedSource struct{ *journal.Log }

// From implements audit.Source.
func (u unchainedSource) From(ctx context.Context, seq uint64, fn func(journal.Entry) error) error {
	return u.Log.From(ctx, seq, asOwnerRecords(fn))
}

// Tail implements audit.Source.
func (u unchainedSource) Tail(ctx context.Context, seq uint64, fn func(journal.Entry) error) error {
	return u.Log.Tail(ctx, seq, asOwnerRecords(fn))
}

func asOwnerRecords(fn func(journal.Entry) error) func(journal.Entry) error {
	return func(e journal.Entry) error {
		if rest, ok := strings.CutPrefix(e.Subject, "penstock.log."); ok {
			vp, _, _ := strings.Cut(rest, ".")
			e.Subject = "penstock.own." + vp
		}
		return fn(e)
	}
}

// Watch implements Side.
func (f *Floor) Watch(notify func(Event)) { f.notify = notify }

// Start implements Side.
func (f *Floor) Start(context.Context) error {
	r := &floorRun{id: fmt.Sprintf("%0*d", len(f.shape.runID), f.lastRunID.Add(1))}
	r.partitionID, r.logSubject = events.Partition(record.Run, r.id), events.LogSubject(record.Run, r.id)
	r.taskSubject = events.TaskSubject(events.DefaultPool, f.taskKind, r.partitionID)
	f.mu.Lock()
	f.runs[r.id] = r
	f.mu.Unlock()
	f.appendRecord(r, 0, func() { f.notify(Event{Run: r.id}) })
	return nil
}

// appendRecord appends a run's nth record (zero-based) and publishes its tasks and
// events.
func (f *Floor) appendRecord(r *floorRun, n int32, done func()) {
	st := f.shape.steps[n]
	f.log.Append(r.partitionID, r.logSubject, f.shape.withRunID(r.id, st.record), func(seq uint64, err error) {
		if err != nil {
			f.notify(Event{Err: err})
			return
		}
		r.recordCount.Store(n + 1)
		f.mu.Lock()
		f.dirtySeqs[r.partitionID] = max(f.dirtySeqs[r.partitionID], seq)
		f.mu.Unlock()
		f.publish(r, f.taskRelay, st.tasks, r.taskSubject)
		f.publish(r, f.eventRelay, st.events, "")
		done()
	})
}

func (f *Floor) publish(r *floorRun, p journal.Publisher, list []journal.Message, subject string) {
	if len(list) == 0 {
		return
	}
	f.backlog.Add(int64(len(list)))
	msgs := make([]journal.Message, len(list))
	for i, m := range list {
		m.Data = f.shape.withRunID(r.id, m.Data)
		m.Done = func(_ uint64, err error) {
			f.backlog.Add(-1)
			if err != nil {
				f.notify(Event{Err: err})
			}
		}
		if subject != "" {
			m.Subject = subject
		}
		msgs[i] = m
	}
	p.Publish(msgs...)
}

var appliedResponse = []byte(`{"status":"applied","record":10}`)

// handleFinish handles a worker's request to finish a task.
func (f *Floor) handleFinish(m *nats.Msg) {
	id := extractRunID(m.Data)
	f.mu.Lock()
	r := f.runs[id]
	f.mu.Unlock()
	if r == nil {
		f.notify(Event{Err: fmt.Errorf("request %s refers to unknown run %q", m.Subject, id)})
		return
	}
	n := r.recordCount.Load()
	f.appendRecord(r, n, func() {
		if err := m.Respond(appliedResponse); err != nil {
			f.notify(Event{Err: err})
		}
		last := int(n)+1 == len(f.shape.steps)
		if last {
			f.mu.Lock()
			delete(f.runs, r.id)
			f.mu.Unlock()
		}
		f.notify(Event{Run: r.id, Task: int(n), Last: last})
	})
}

// checkpointLoop saves each partition's progress once a second.
func (f *Floor) checkpointLoop(ctx context.Context) {
	for sleepContext(ctx, time.Second) == nil {
		f.mu.Lock()
		data := make(map[int][]byte, len(f.dirtySeqs))
		for vp, seq := range f.dirtySeqs {
			data[vp] = fmt.Appendf(nil, `{"seq":%d}`, seq)
		}
		clear(f.dirtySeqs)
		f.mu.Unlock()
		if len(data) == 0 {
			continue
		}
		if err := f.log.Checkpoint(ctx, data); err != nil && ctx.Err() == nil {
			f.notify(Event{Err: err})
		}
	}
}

// Behind implements Side.
func (f *Floor) Behind() int64 { return f.backlog.Load() }

// Stored implements Side.
func (f *Floor) Stored(ctx context.Context) (Counts, error) {
	return Since(ctx, f.broker, f.initialCounts)
}

// Since returns the number of messages that b has stored, minus base.
func Since(ctx context.Context, b *broker.Broker, base Counts) (Counts, error) {
	c, err := countStored(ctx, b)
	return Counts{c.Records - base.Records, c.Tasks - base.Tasks, c.Events - base.Events}, err
}

func countStored(ctx context.Context, b *broker.Broker) (c Counts, err error) {
	js, err := jetstream.New(b.Engine)
	if err != nil {
		return c, err
	}
	if c.Records, err = journal.Count(ctx, js); err != nil {
		return c, err
	}
	for _, s := range []struct {
		nc     *nats.Conn
		stream string
		n      *uint64
	}{{b.Work, events.StreamTasks, &c.Tasks}, {b.Notify, events.StreamOut, &c.Events}} {
		js, err := jetstream.New(s.nc)
		if err != nil {
			return c, err
		}
		stream, err := js.Stream(ctx, s.stream)
		if err != nil {
			return c, fmt.Errorf("stream %s: %w", s.stream, err)
		}
		*s.n = stream.CachedInfo().State.LastSeq
	}
	return c, nil
}

// Close stops the baseline and its NATS server.
func (f *Floor) Close(ctx context.Context) error {
	if f.cancel != nil {
		f.cancel()
		f.wg.Wait()
	}
	var errs []error
	if f.apiSub != nil {
		errs = append(errs, f.apiSub.Unsubscribe())
	}
	for _, p := range []*journal.Relay{f.taskRelay, f.eventRelay} {
		if p != nil {
			errs = append(errs, p.Close(ctx))
		}
	}
	if f.log != nil {
		errs = append(errs, f.log.Close(ctx))
	}
	return errors.Join(append(errs, f.broker.Close(ctx))...)
}

func formatBase36(n uint64) string { return strconv.FormatUint(n, 36) }
