package sim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/audit/janitor"
	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/internal/intake"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
	"github.com/penstock-cd/penstock/engine/internal/testing/journaltest"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// engine is one engine process: the real components, assembled as in package engine
// and connected to the fake server.
type engine struct {
	sim       *simulation
	name      string // stays the same across restarts
	instance  string
	conns     map[string]*fakejs.Client // by component
	ctx       context.Context
	cancel    context.CancelFunc
	exited    chan struct{} // closed when all of its goroutines have ended
	wg        sync.WaitGroup
	dead      atomic.Bool
	clockSkew atomic.Int64 // offset of its wall clock, in nanoseconds

	mu            sync.Mutex
	owner         *partition.Owner
	log           *journal.Log
	lease         *cluster.Lease
	singletonWork *cluster.Work // jobs that only one engine runs
}

func newEngine(w *simulation, name string, life int) *engine {
	e := &engine{sim: w, name: name, instance: fmt.Sprintf("%s-%d", name, life), exited: make(chan struct{})}
	e.conns = map[string]*fakejs.Client{}
	for _, part := range components {
		e.conns[part] = w.server.Client(e.clientName(part))
	}
	e.ctx, e.cancel = context.WithCancel(w.ctx)
	return e
}

// components lists an engine's subsystems. Each has its own connection, as in
// production, so their events can be distinguished.
var components = []string{"audit", "bus", "janitor", "log", "lease", "out", "router", "tasks"}

// clientName returns the name of a component's connection, as it appears in events.
func (e *engine) clientName(part string) string { return e.instance + " " + part }

func (e *engine) disconnect() {
	for _, part := range components {
		e.conns[part].Disconnect()
	}
}

func (e *engine) reconnect() {
	for _, part := range components {
		e.conns[part].Reconnect()
	}
}

func (e *engine) closeConnections() {
	for _, part := range components {
		e.conns[part].Close()
	}
}

// run runs the engine until it is killed or shuts down.
func (e *engine) run() {
	defer close(e.exited)
	defer e.sim.removeEngine(e)
	for wait := time.Second; ; {
		err := e.open()
		if err == nil {
			err = e.lease.Run(e.ctx)
		}
		left := err == nil && e.ctx.Err() == nil
		e.close()
		if left || e.ctx.Err() != nil {
			e.cancel()
			e.closeConnections()
			e.wg.Wait()
			return
		}
		e.mu.Lock()
		e.log, e.owner, e.lease = nil, nil, nil
		e.mu.Unlock()
		sleepContext(e.ctx, wait)
	}
}

// kill stops the engine abruptly, like kill -9. Only messages that it has already
// sent may still arrive.
func (e *engine) kill() {
	e.dead.Store(true)
	e.closeConnections()
	e.cancel()
}

// shutdown stops the engine gracefully.
func (e *engine) shutdown() {
	e.mu.Lock()
	l := e.lease
	e.mu.Unlock()
	if l == nil {
		e.kill()
		return
	}
	e.wg.Go(func() {
		ctx, cancel := context.WithTimeout(e.ctx, 30*time.Second)
		defer cancel()
		l.Leave(ctx)
	})
}

func (e *engine) open() error {
	opts := journal.Options{Sync: e.sim.plan.sync}
	log, err := journal.OpenOn(e.ctx, e.conns["log"], opts)
	if err != nil {
		return err
	}
	tasks, err := journal.NewPublisherOn(e.ctx, e.conns["tasks"], events.StreamTasks, opts)
	if err == nil {
		var out journal.Publisher
		if out, err = journal.NewPublisherOn(e.ctx, e.conns["out"], events.StreamOut, opts); err == nil {
			return e.assemble(log, e.sim.plan.wrapPublisher(tasks), out)
		}
		closeNow(tasks)
	}
	closeNow(log)
	return err
}

func closeNow(c interface{ Close(context.Context) error }) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = c.Close(ctx) // unsent messages fail
}

func (e *engine) assemble(log *journal.Log, tasks, out journal.Publisher) error {
	kv, err := e.conns["lease"].KeyValue(e.ctx, bucketLive)
	if err != nil {
		for _, c := range []interface{ Close(context.Context) error }{tasks, out, log} {
			closeNow(c)
		}
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	quiet := slog.New(slog.DiscardHandler)
	index := index.New()
	e.log = log
	var l *cluster.Lease // assigned below, before any partition is acquired
	e.clockSkew.Store(0) // start with a correct clock, because a partition owner trusts its initial time
	heard := journaltest.Listened{Publisher: out, Type: events.ClockStepped, Heard: func(journal.Message) { e.sim.countCoverage("timers held") }}
	e.owner = partition.New(partition.Options{Journal: e.sim.plan.wrapJournal(log), Tasks: tasks, Out: heard, Key: e.sim.key, Catalogs: e.sim.cats, Instance: e.instance,
		Beat: heartbeatInterval, BeatOut: heartbeatTimeout, Clock: partition.Clock{Wall: e.wallClock, Mono: monotonicClock, Asleep: func() time.Duration { return 0 }}, Log: quiet,
		Index: ownerDeps{e, index}, Workers: ownerDeps{e, index}, Send: e.forwardCommand, Lost: func(vp int, _ error) { l.Lost(vp) }})
	e.singletonWork = &cluster.Work{In: e.ctx, Do: map[string]func(context.Context){}}
	for _, name := range singletons {
		e.singletonWork.Do[name] = func(ctx context.Context) { e.runSingleton(ctx, name) }
	}
	l = cluster.New(cluster.Options{Registry: cluster.InBucket(kv), Callbacks: leaseCallbacks{e.singletonWork, e.owner}, Log: quiet,
		Beat: time.Second + time.Duration(1+e.sim.seededInt(e.instance, 9999)), // jitter keeps it from coinciding with other timers
		Self: cluster.Member{Instance: e.instance, Version: "sim", Core: run.CoreVersion, Record: record.FormatVersion, Offers: singletons}})
	e.lease = l
	return nil
}

// ownerDeps provides the index and worker lookups that a partition owner needs.
type ownerDeps struct {
	e *engine
	*index.Index
}

func (ownerDeps) Deployed(string) *record.Deployment { return nil }
func (ownerDeps) Sources(string) []record.Source     { return nil }
func (ownerDeps) Absent(string, string) bool         { return false }
func (ownerDeps) Serving(string, string) (int, bool) { return 0, false }
func (a ownerDeps) Prepare(ctx context.Context, pool, kind string) error {
	return ensureConsumer(ctx, a.e.conns["tasks"], pool, kind)
}

// wallClock returns the machine's time of day, which can jump, unlike
// monotonicClock.
func (e *engine) wallClock() time.Time {
	return time.Now().Round(0).Add(time.Duration(e.clockSkew.Load()))
}

func monotonicClock() time.Duration { return time.Since(simStart) }

// skewClock offsets the wall clock, either by so little that the engine trusts it,
// or by so much that timers must be held.
func (e *engine) skewClock(n int) {
	by := time.Duration(n-500) * maxToleratedSkew / 500
	if n%2 == 0 {
		by = time.Duration(n-500) * time.Second
		if by.Abs() < time.Minute {
			by = time.Minute
		}
	}
	e.clockSkew.Store(int64(by))
}

// maxToleratedSkew is the largest simulated clock error that engines still trust. A
// jump from one extreme to the other is below the threshold at which owners hold
// timers.
const maxToleratedSkew = 14 * time.Second

// forwardCommand delivers a command from one of the engine's aggregates to the owner
// of another.
func (e *engine) forwardCommand(ctx context.Context, agg, id string, in record.Input) events.Answer {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	a, _ := e.sim.sendOnce(ctx, e.clientName("bus"), agg, id, in)
	return a
}

// Do implements intake.Doer.
func (e *engine) Do(ctx context.Context, agg, id string, in record.Input) events.Answer {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	a, _ := e.sim.sendOnce(ctx, e.clientName("bus"), agg, id, in)
	return a
}

// runSingleton runs the named cluster-wide job until ctx is canceled.
func (e *engine) runSingleton(ctx context.Context, name string) {
	conn := e.conns[name]
	kv, err := conn.KeyValue(ctx, bucketMarks)
	for err != nil && sleepContext(ctx, time.Second) {
		kv, err = conn.KeyValue(ctx, bucketMarks)
	}
	if err != nil {
		return
	}
	quiet := slog.New(slog.DiscardHandler)
	switch name {
	case "router":
		_ = intake.Run(ctx, intake.Options{Ingress: conn, Marks: kv, Owner: e, Listening: e.findWaitingRuns, Log: quiet}) // returns only when ctx is canceled
	case "audit":
		e.mu.Lock()
		log, o := e.log, e.owner
		e.mu.Unlock()
		audit.NewWriter(audit.Options{Source: log, Store: auditStore{audit.Open(conn), conn}, Instance: e.instance, Log: quiet, Stop: func(vp int, err error) {
			if !e.sim.plan.skipAuditComparison {
				o.Stop(vp, err)
			}
		}}).Run(ctx)
	case "janitor":
		e.mu.Lock()
		log := e.log
		e.mu.Unlock()
		e.wg.Go(func() { e.sweepLoop(ctx, log, conn, kv) })
		janitor.Run(ctx, janitor.Options{Work: conn, Ext: conn, Log: quiet,
			Mark: func(ctx context.Context) (uint64, error) { return intake.Mark(ctx, kv, conn) }})
	}
}

// Records of finished runs are kept for recordRetention, and the last record of each
// for lastRecordRetention.
const (
	recordRetention     = 10 * time.Second
	lastRecordRetention = 10 * time.Minute
)

// sweepLoop removes records that are in the audit log, more often than a real
// janitor. Its clock is a month ahead, because the janitor keeps last records for a
// month.
func (e *engine) sweepLoop(ctx context.Context, log *journal.Log, conn *fakejs.Client, kv jetstream.KeyValue) {
	const ahead = janitor.KeepLast - lastRecordRetention
	r := &janitor.Records{Audit: auditStore{audit.Open(conn), conn}, Log: conn, Marks: kv, Keep: ahead + recordRetention, Logger: slog.New(slog.DiscardHandler),
		Now:    func() time.Time { return time.Now().Add(ahead) },
		Passed: func(ctx context.Context) (map[int]uint64, error) { return checkpointedSeqs(ctx, log) },
		Note:   func(int) { e.sim.countCoverage("records removed") }}
	for sleepContext(ctx, 7*time.Second) {
		if e.sim.plan.purgeEarly {
			e.sim.purgeUnsafely(ctx, conn)
			continue
		}
		_, _ = r.Sweep(ctx) // the next sweep retries
	}
}

// checkpointedSeqs returns the sequence up to which each partition is processed, as
// package engine does.
func checkpointedSeqs(ctx context.Context, log *journal.Log) (map[int]uint64, error) {
	stored, err := log.LoadCheckpoints(ctx)
	passed := map[int]uint64{}
	for vp, p := range stored {
		var c partition.Checkpoint
		if err := json.Unmarshal(p, &c); err != nil {
			return nil, err
		}
		passed[vp] = c.Seq
	}
	return passed, err
}

// findWaitingRuns returns the runs that are waiting for an event, based on the
// records of all engines.
func (e *engine) findWaitingRuns(ctx context.Context, event []byte) ([]string, error) {
	e.mu.Lock()
	log := e.log
	e.mu.Unlock()
	index := index.New()
	err := log.LastPerSubject(ctx, []string{"penstock.log.>"}, func(entry journal.Entry) error {
		seen, err := partition.EntryOf(entry)
		if err == nil {
			index.Observe(seen)
		}
		return err
	})
	return index.Listening(event), err
}

// ownsPartition reports whether the engine currently serves a partition.
func (e *engine) ownsPartition(vp int) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return !e.dead.Load() && e.owner != nil && e.owner.Owns(vp)
}

// handleCommand executes a command received over the bus. Like cluster.Peers, it
// responds from memory only while its lease is valid.
func (e *engine) handleCommand(agg, id string, in record.Input) (a events.Answer) {
	e.mu.Lock()
	o, l := e.owner, e.lease
	e.mu.Unlock()
	none := events.Answer{Status: events.StatusBusy, Code: events.CodeNotOwner}
	if o == nil || e.dead.Load() || !l.Valid() {
		return none
	}
	ctx, cancel := context.WithTimeout(e.ctx, 10*time.Second)
	defer cancel()
	if in.Kind == kindHeartbeat {
		a = o.Heartbeat(ctx, events.HeartbeatRequest{Run: id, Task: in.Attempt.Task, Worker: in.Attempt.Worker})
	} else {
		a = o.Do(ctx, agg, id, in)
	}
	if a.Record == 0 && !l.Valid() {
		return none
	}
	return a
}

// kindHeartbeat marks an input as a worker's liveness signal rather than a command.
const kindHeartbeat = "heartbeat"

// close stops the components in the same order as package engine.
func (e *engine) close() {
	if e.owner == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 8*time.Second)
	defer cancel()
	if e.ctx.Err() != nil {
		cancel() // a killed engine does not wait for a graceful shutdown
	}
	e.singletonWork.StopAll()
	e.owner.Close(ctx)
	if err := e.log.Close(ctx); err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) {
		e.sim.checker.fail("the journal cannot be closed: %v", err)
	}
}

// auditStore is the audit stream on the fake server. It overrides Append, which
// bypasses jetstream.JetStream in the real implementation.
type auditStore struct {
	*audit.Stream
	conn *fakejs.Client
}

func (s auditStore) Append(ctx context.Context, after uint64, msgs []audit.Out) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	list := make([]*nats.Msg, len(msgs))
	for i, m := range msgs {
		list[i] = &nats.Msg{Subject: m.Subject, Data: m.Data, Header: nats.Header{}}
	}
	list[0].Header.Set(jetstream.ExpectedLastSeqHeader, strconv.FormatUint(after, 10))
	seq, err := s.conn.PublishBatch(ctx, list...)
	refused := new(jetstream.APIError)
	switch {
	case errors.As(err, &refused) && refused.ErrorCode == 10071:
		return fmt.Errorf("%w: %w", audit.ErrBehind, err)
	case err == nil && seq != after+uint64(len(msgs)):
		return audit.ErrBehind
	}
	return err
}
