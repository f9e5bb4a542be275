package partition

import (
	"context"
	"encoding/json"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// publisher publishes the messages of stored records. Tasks are signed by the engine
// and go to the workers' account; events go to the subscribers' account.
//
// It works from memory, right after a record is stored. Everything is published at
// least once: a repeated task has the same id and is granted once, a repeated event
// has the same id and is the same event.
type publisher struct {
	o         *Options
	ready     readyQueue
	publishMu sync.Mutex   // held while publishing, to preserve order
	inFlight  atomic.Int64 // number of appends that may be in flight
	retryLog  retryLogger

	mu    sync.Mutex
	kinds map[[2]string]bool // pool and kind pairs that have been prepared

	ctx    context.Context
	cancel context.CancelFunc
	work   sync.WaitGroup
}

func newPublisher(o *Options) *publisher {
	p := &publisher{o: o, ready: readyQueue{wake: make(chan struct{}, 1)}, kinds: map[[2]string]bool{}}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// readyQueue holds stored records that await publishing. It is unbounded because
// producers must not block; the limit is enforced where commands are accepted.
type readyQueue struct {
	mu      sync.Mutex
	waiting []*entry
	wake    chan struct{}
}

func (q *readyQueue) put(entries ...*entry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(q.waiting, entries...)
}

func (q *readyQueue) nudge() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// all reports whether every queued entry satisfies the predicate.
func (q *readyQueue) all(holds func(*entry) bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !slices.ContainsFunc(q.waiting, func(e *entry) bool { return !holds(e) })
}

// take removes and returns all queued entries.
func (q *readyQueue) take() []*entry {
	q.mu.Lock()
	defer q.mu.Unlock()
	entries := q.waiting
	q.waiting = nil
	return entries
}

// maxGroup is the maximum number of records published in one batch.
const maxGroup = 512

// appendFinished is called when the outcome of an append is known. If no other append
// is in flight, it publishes in the calling goroutine: nothing else waits for that
// goroutine, and this avoids waking another.
func (p *publisher) appendFinished() {
	if p.inFlight.Add(-1) > 0 || !p.ready.all(func(e *entry) bool { return p.prepared(e.r) }) || !p.publishMu.TryLock() {
		p.ready.nudge()
		return
	}
	defer p.publishMu.Unlock()
	p.publishAll()
}

// run publishes ready records in batches that are as large as possible, so that one
// signature covers many tasks.
func (p *publisher) run() {
	for {
		select {
		case <-p.ready.wake:
		case <-p.ctx.Done():
			return
		}
		// Records are stored in batches. Yield so that the whole batch arrives, because one
		// large batch costs far less than many small ones.
		runtime.Gosched()
		p.publishMu.Lock()
		p.publishAll()
		p.publishMu.Unlock()
	}
}

func (p *publisher) publishAll() {
	for group := range slices.Chunk(p.ready.take(), maxGroup) {
		p.publish(group)
	}
}

// prebuiltMessages holds the signed tasks and the events of a record.
type prebuiltMessages struct{ tasks, out []journal.Message }

// prebuild builds a record's messages while its append is in flight. It does nothing
// if other appends are in flight, because signing them together is cheaper.
func (p *publisher) prebuild(e *entry, rec *record.Record) {
	if len(rec.Tasks) == 0 || p.inFlight.Load() > 1 || !p.prepared(rec) {
		return
	}
	runtime.Gosched() // yield so that the record is sent to the journal first
	whole := true
	none := func() { whole = false }
	m := &prebuiltMessages{p.tasksOf(rec, e.p.vp, none), p.eventsOf(rec, none)}
	if p.sign(m.tasks); whole {
		e.prebuilt.Store(m)
	}
}

// outgoing holds messages and the outbox entry of each.
type outgoing struct {
	msgs []journal.Message
	of   []*entry
}

func (o *outgoing) add(e *entry, msgs ...journal.Message) {
	o.msgs = append(o.msgs, msgs...)
	for range msgs {
		o.of = append(o.of, e)
	}
}

// publish sends the tasks of a batch first, then the events, which are less urgent.
func (p *publisher) publish(group []*entry) {
	group = slices.DeleteFunc(group, func(e *entry) bool { return !e.p.out.open.Load() }) // skip partitions that are no longer owned; the new owner publishes their messages
	var tasks, out outgoing
	for _, e := range group {
		e.unpublished = len(e.r.Tasks) + len(e.r.Events)
		if m := e.prebuilt.Load(); m != nil {
			tasks.add(e, m.tasks...)
		} else {
			tasks.add(e, p.tasksOf(e.r, e.p.vp, e.published)...)
		}
	}
	p.sign(tasks.msgs)
	p.send(p.o.Tasks, tasks)
	if len(group) == 1 {
		runtime.Gosched() // yield so that the task is sent before the events are built
	}
	for _, e := range group {
		for _, ev := range e.r.Events {
			if p.o.Happened != nil {
				p.o.Happened(e.r, ev)
			}
		}
		if m := e.prebuilt.Load(); m != nil {
			out.add(e, m.out...)
		} else {
			out.add(e, p.eventsOf(e.r, e.published)...)
		}
	}
	p.send(p.o.Out, out)
}

// tasksOf builds the unsigned messages for a record's tasks. If one cannot be encoded,
// it logs the error and calls none.
func (p *publisher) tasksOf(rec *record.Record, vp int, none func()) (msgs []journal.Message) {
	var traces []string
	if p.o.Traces != nil {
		traces = p.o.Traces(rec)
	}
	for i, task := range rec.Tasks {
		p.ensureConsumer(task.Pool, task.Kind)
		if traces != nil {
			task = new(*task) // copy the task, so that the stored record is not modified
			task.Trace = traces[i]
		}
		body, err := task.AppendJSON(make([]byte, 0, 512))
		if err != nil { // should not happen: the same values were encoded in the record
			p.o.Log.Error("cannot encode a task", "task", task.ID, "error", err)
			none()
			continue
		}
		msgs = append(msgs, journal.Message{Subject: events.TaskSubject(task.Pool, task.Kind, vp), Data: body})
	}
	return msgs
}

// eventsOf builds the messages for a record's events; see tasksOf.
func (p *publisher) eventsOf(rec *record.Record, none func()) (msgs []journal.Message) {
	for i, ev := range rec.Events {
		e, environment, err := rec.Told(i, p.currentEnvironmentName)
		var m journal.Message
		if err == nil {
			m, err = eventMessage(e, environment, ev.Data.Workflow)
		}
		if err != nil {
			p.o.Log.Error("cannot encode an event", "run", rec.ID, "error", err)
			none()
			continue
		}
		msgs = append(msgs, m)
	}
	return msgs
}

// currentEnvironmentName returns the current name of a possibly renamed environment.
func (p *publisher) currentEnvironmentName(name string) string {
	return p.o.Catalogs.Current().Called(name)
}

// outHeader is shared by all event messages and must not be modified.
var outHeader = map[string][]string{"Content-Type": {events.ContentType}}

func eventMessage(e events.Event, environment, workflow string) (journal.Message, error) {
	body, err := e.MarshalJSON()
	return journal.Message{Subject: events.OutSubject(events.DefaultTenant, environment, workflow, events.ShortType(e.Type)), Header: outHeader, Data: body}, err
}

// sign signs the tasks that are not signed yet, with one signature.
func (p *publisher) sign(tasks []journal.Message) {
	bodies := make([][]byte, 0, len(tasks))
	for i := range tasks {
		if tasks[i].Header == nil {
			bodies = append(bodies, tasks[i].Data)
		}
	}
	sigs := events.SignGroup(p.o.Key, bodies)
	for i := range tasks {
		if tasks[i].Header == nil {
			tasks[i].Header = map[string][]string{events.HeaderSignature: {sigs[0]}}
			sigs = sigs[1:]
		}
	}
}

// send publishes messages and retries each with backoff until it is stored.
func (p *publisher) send(to journal.Publisher, out outgoing) {
	for i, e := range out.of {
		m := &out.msgs[i]
		m.Done = func(_ uint64, err error) {
			if err == nil {
				e.published()
				return
			}
			again := &resend{p: p, to: to, m: *m, e: e, i: i, wait: 100 * time.Millisecond}
			again.m.Done = again.done
			again.done(0, err)
		}
	}
	if len(out.msgs) > 0 {
		to.Publish(out.msgs...)
	}
}

// resend is a message of a record that is published again until it is stored.
type resend struct {
	p    *publisher
	to   journal.Publisher
	m    journal.Message
	e    *entry
	i    int // index of the message in its batch
	wait time.Duration
}

func (x *resend) done(_ uint64, err error) {
	if err == nil {
		x.e.published()
		return
	}
	if x.p.ctx.Err() != nil || !x.e.p.out.open.Load() {
		return
	}
	x.p.retryLog.log(x.p.o, x.m.Subject, err)
	// Offset by index to preserve order when several messages of a batch are retried.
	time.AfterFunc(x.wait+time.Duration(x.i)*time.Microsecond, func() { x.to.Publish(x.m) })
	x.wait = min(2*x.wait, 10*time.Second)
}

// retryLogger rate-limits the log of republished messages, which are numerous while a
// stream is unavailable.
type retryLogger struct {
	mu       sync.Mutex
	n        int
	loggedAt time.Time
}

// retryLogInterval is the minimum time between log lines about retries.
const retryLogInterval = 5 * time.Second

func (a *retryLogger) log(o *Options, subject string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.n++
	if time.Since(a.loggedAt) < retryLogInterval {
		return
	}
	o.Log.Warn("republishing messages", "messages", a.n, "the last of them", subject, "error", err)
	a.n, a.loggedAt = 0, time.Now()
}

// prepared reports whether ensureConsumer has been called for all of a record's tasks.
func (p *publisher) prepared(rec *record.Record) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !slices.ContainsFunc(rec.Tasks, func(t *events.Task) bool { return !p.kinds[[2]string{t.Pool, t.Kind}] })
}

// ensureConsumer creates the consumer for a pool and task kind, and retries in the
// background on failure.
func (p *publisher) ensureConsumer(pool, kind string) {
	k := [2]string{pool, kind}
	p.mu.Lock()
	known := p.kinds[k]
	p.kinds[k] = true
	p.mu.Unlock()
	if known || p.o.Workers == nil {
		return
	}
	err := p.o.Workers.Prepare(p.ctx, pool, kind)
	if err == nil {
		return
	}
	p.o.Log.Error("cannot create the consumer for a task kind yet", "pool", pool, "kind", kind, "error", err)
	p.work.Go(func() {
		for wait := 250 * time.Millisecond; err != nil && repeat.Pause(p.ctx, wait); wait = min(2*wait, 30*time.Second) {
			err = p.o.Workers.Prepare(p.ctx, pool, kind)
		}
	})
}

// Again republishes tasks of a record whose messages are gone or about to expire. A
// worker must ask the engine before starting one, because the original message may
// have been picked up in the meantime.
func (o *Owner) Again(rec *record.Record, ids []string) {
	again := &record.Record{ID: rec.ID, T: rec.T, State: rec.State}
	for _, t := range rec.Tasks {
		if slices.Contains(ids, t.ID) {
			t := *t
			t.AtOnce = false
			again.Tasks = append(again.Tasks, &t)
		}
	}
	msgs := o.pub.tasksOf(again, events.Partition(record.Run, rec.ID), func() {})
	o.pub.sign(msgs)
	for i := range msgs {
		msgs[i].Done = func(_ uint64, err error) {
			if err != nil {
				o.o.Log.Warn("could not republish a pending task; retrying later", "run", rec.ID, "error", err)
			}
		}
	}
	if len(msgs) > 0 {
		o.o.Tasks.Publish(msgs...)
	}
}

// Tell publishes an event that is not part of any record. It does not block.
func (o *Owner) Tell(source, typ string, at time.Time, h events.Happening) {
	data, err := json.Marshal(h)
	var m journal.Message
	if err == nil {
		m, err = eventMessage(events.Event{ID: record.Derive(typ, o.o.Instance, at.UnixNano(), data), Source: source, Type: typ,
			Time: at, DataContentType: "application/json", Data: data}, "", "")
	}
	if err != nil {
		o.o.Log.Error("could not send an event", "type", typ, "error", err)
		return
	}
	m.Done = func(_ uint64, err error) {
		if err != nil {
			o.o.Log.Warn("could not publish an event", "type", typ, "error", err)
		}
	}
	o.o.Out.Publish(m)
}

// alarm publishes an event about this engine.
func (o *Owner) alarm(typ, reason string) {
	o.Tell("/penstock/engine", typ, time.Now().UTC(), events.Happening{Reason: reason})
}
