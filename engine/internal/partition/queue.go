package partition

import (
	"container/list"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// maxQueue is how many commands may wait for one aggregate.
const maxQueue = 1000

// maxWaiting limits the commands in flight across all partitions.
const maxWaiting = 32768

// job is a command to an aggregate or a read of its state. reply or onState is called
// once and must not block.
type job struct {
	in      record.Input
	reply   func(events.Answer)
	onState func(state any, v int64, err error)
}

// refuse fails a job without running it.
func (j *job) refuse(err error) {
	if j.onState != nil {
		j.onState(nil, 0, err)
		return
	}
	j.reply(errorAnswer(err))
}

// queue is the job queue of one aggregate. The partition's mu guards jobs and running.
// The other fields belong to the goroutine that runs the queue: one at a time, and
// none while an append is in flight.
type queue struct {
	jobs      []*job
	running   bool
	used      time.Time
	cacheElem *list.Element // position in the list of idle queues; owned by resident

	subject string // NATS subject of the aggregate's records
	loaded  bool
	state   any // *run.State, *env.Environment, *env.Event, *env.Key, *env.Schedule; nil when there is none
	v       int64
	head    string // hash of the last record
	size    int    // size of the last record, in bytes
}

// submit queues a job, and runs it in the caller's goroutine if that would not block.
// It returns an error if the job is rejected.
func (p *partition) submit(k key, j *job) error {
	q, ours, err := p.enqueue(k, j)
	switch {
	case err != nil:
		return err
	case ours && p.ready(q):
		p.run(k, q)
	case ours:
		go p.run(k, q)
	}
	return nil
}

// enqueue adds a job to its aggregate's queue. ours reports that the queue was not
// running, so the caller must run it.
func (p *partition) enqueue(k key, j *job) (q *queue, ours bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopErr != nil {
		return nil, false, p.stopErr
	}
	if p.closing != nil {
		return nil, false, p.closing
	}
	q = p.queues[k]
	if q == nil {
		q = &queue{subject: events.LogSubject(k.agg, k.id)}
		p.queues[k] = q
	}
	if len(q.jobs) >= maxQueue {
		return nil, false, errQueueFull
	}
	if p.o.waiting.Add(1) > maxWaiting {
		p.o.waiting.Add(-1)
		return nil, false, errOverloaded
	}
	q.jobs = append(q.jobs, j)
	if q.running {
		return q, false, nil
	}
	q.running = true
	p.working.Add(1)
	return q, true, nil
}

// ready reports whether a command can be decided without reading from the store.
func (p *partition) ready(q *queue) bool {
	if !q.loaded {
		return false
	}
	s, ok := q.state.(*run.State)
	return !ok || s == nil || s.Catalog == p.o.o.Catalogs.Current().Digest
}

// run processes jobs until the queue is empty or an append is in flight. The queue
// resumes when that record is stored.
func (p *partition) run(k key, q *queue) {
	for {
		j, why := p.next(k, q)
		switch {
		case j == nil:
			return
		case why != nil:
			j.refuse(why)
		case p.runJob(k, q, j):
			return
		}
		p.o.waiting.Add(-1)
	}
}

// next removes and returns the next job, or nil if the queue is empty.
func (p *partition) next(k key, q *queue) (j *job, why error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.parkIfEmptyLocked(k, q) {
		return nil, nil
	}
	j, q.jobs[0] = q.jobs[0], nil
	q.jobs = q.jobs[1:]
	return j, p.stopErr
}

// parkIfEmpty marks a queue as not running if it has no jobs, and reports whether it
// did.
func (p *partition) parkIfEmpty(k key, q *queue) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.parkIfEmptyLocked(k, q)
}

// parkIfEmptyLocked is parkIfEmpty with mu held.
func (p *partition) parkIfEmptyLocked(k key, q *queue) bool {
	if len(q.jobs) > 0 {
		return false
	}
	q.jobs, q.running, q.used = nil, false, time.Now()
	if idle(q.state) {
		delete(p.queues, k)
		p.o.resident.drop(q)
	} else {
		p.o.resident.markIdle(p, k, q)
	}
	p.working.Done()
	return true
}

// idle reports whether an aggregate has no pending work, so that its state need not
// stay in memory.
func idle(state any) bool {
	switch s := state.(type) {
	case *run.State:
		return s.Idle()
	case *env.Event:
		return len(s.Messages()) == 0
	case nil:
		return true
	}
	return false
}

// runJob runs one job. It reports whether an append is in flight, in which case the
// append callback resumes the queue.
func (p *partition) runJob(k key, q *queue, j *job) (waits bool) {
	err := p.load(k, q)
	switch {
	case err != nil:
		if !errors.Is(err, ErrStopped) && !errors.Is(err, ErrNotOwner) && !errors.Is(err, errUnreadable) {
			p.o.o.Log.Error("cannot read an aggregate", "aggregate", k.agg, "id", k.id, "error", err)
		}
		j.refuse(err)
	case j.onState != nil:
		j.onState(q.state, q.v, nil)
	default:
		return p.decide(k, q, j)
	}
	return false
}

// jittered returns d plus or minus 25%, so that callers do not all retry at once.
func jittered(d time.Duration) time.Duration {
	return d*3/4 + rand.N(d/2+1)
}

// deterministicJitter is like jittered, but derives the offset from who and d so that
// simulations are reproducible.
func deterministicJitter(d time.Duration, who string) time.Duration {
	h := fnv.New64a()
	fmt.Fprint(h, who, d)
	return d*3/4 + time.Duration(h.Sum64()%uint64(d/2+1))
}
