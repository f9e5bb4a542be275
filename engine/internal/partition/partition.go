package partition

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// partition holds all in-memory state for one continuous period of ownership. It is
// discarded when the partition is released or lost, and rebuilt from the journal when
// the partition is taken again.
type partition struct {
	o           *Owner
	vp          int
	out         outbox
	due         *deadlines // deadlines in logical time
	calendarDue *deadlines // deadlines in wall-clock time, for environments and schedules
	beats       *beats
	floor       int64         // logical time of the newest record when the partition was acquired
	lead        atomic.Int64  // accepted offset by which the partition's time is ahead of the engine's clock
	resolving   chan struct{} // semaphore for resolving unknown append outcomes; concurrent attempts would invalidate each other

	ctx        context.Context // ends when the partition is dropped
	cancel     context.CancelFunc
	activeCtx  context.Context // ends when the release starts; no new work starts after that
	deactivate context.CancelFunc

	mu      sync.Mutex
	skip    []uint64 // sequences of unreadable records whose loss an administrator has confirmed
	queues  map[key]*queue
	sending map[string]bool       // IDs of in-flight messages to other aggregates
	queued  map[string][]run.Wait // tasks that wait for a worker, by run
	closing error                 // why new commands are rejected; queued ones still run
	stopErr error                 // why all commands are rejected: stopped, or no longer owned
	working sync.WaitGroup
	sends   sync.WaitGroup // tracks the goroutines that fire timers and send messages
	idle    chan struct{}  // closed once the partition is closing and no queue is running
}

func (o *Owner) newPartition(vp int) *partition {
	p := &partition{o: o, vp: vp, due: newDeadlines(), calendarDue: newDeadlines(), beats: newBeats(), queues: map[key]*queue{}, sending: map[string]bool{}, queued: map[string][]run.Wait{}, idle: make(chan struct{}), resolving: make(chan struct{}, 1)}
	p.ctx, p.cancel = context.WithCancel(o.ctx)
	p.activeCtx, p.deactivate = context.WithCancel(p.ctx)
	return p
}

// Reasons for rejecting a command. Nothing was decided or stored.
var (
	// ErrNotOwner means that the partition belongs to another engine or has no owner yet.
	ErrNotOwner = errors.New("this engine does not own the partition")
	// ErrStopped means that the partition was stopped because its records were lost or
	// changed.
	ErrStopped = errors.New("the partition is stopped")

	errClosing    = errors.New("the engine is stopping")
	errTaken      = errors.New("another engine has taken over")
	errQueueFull  = errors.New("too many commands are queued for this run, environment or key")
	errOverloaded = errors.New("too many commands are queued on this engine")

	errUnreadable = errors.New("its record is unreadable and an administrator has confirmed the loss, so it accepts no more commands")
)

// close rejects new commands. Queued commands still run.
func (p *partition) close(why error) {
	p.mu.Lock()
	if p.closing != nil {
		p.mu.Unlock()
		return
	}
	p.closing = why
	p.mu.Unlock()
	p.deactivate()
	go func() {
		p.working.Wait()
		close(p.idle)
	}()
}

// end shuts the partition down and rejects queued commands.
func (p *partition) end(why error) {
	p.mu.Lock()
	p.stopErr = why
	p.mu.Unlock()
	p.close(why)
	p.cancel()
}

// stopReason returns why the partition rejects all commands, or nil.
func (p *partition) stopReason() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stopErr
}

// partitionFor returns the partition of an aggregate, if it is held.
func (o *Owner) partitionFor(agg, id string) (*partition, error) {
	vp := events.Partition(agg, id)
	if p := o.parts[vp].Load(); p != nil {
		return p, nil
	}
	if o.closed.Load() {
		return nil, errClosing
	}
	return nil, fmt.Errorf("partition %d: %w", vp, ErrNotOwner)
}

// held iterates over the held partitions, including stopped ones.
func (o *Owner) held(yield func(*partition) bool) {
	for vp := range o.parts {
		if p := o.parts[vp].Load(); p != nil && !yield(p) {
			return
		}
	}
}

// remove removes p from the held partitions. It returns false if p was already
// removed.
func (o *Owner) remove(p *partition, why error) bool {
	o.mu.Lock()
	there := o.parts[p.vp].CompareAndSwap(p, nil)
	if there {
		o.o.Journal.Disown([]int{p.vp})
		p.out.open.Store(false)
	}
	o.mu.Unlock()
	p.end(why)
	return there
}

// dropLost drops a partition that another engine has taken over.
func (o *Owner) dropLost(p *partition, err error) {
	if !o.remove(p, fmt.Errorf("partition %d: %w", p.vp, ErrNotOwner)) {
		return
	}
	o.o.Log.Warn("lost a partition", "partition", p.vp, "error", err)
	if o.o.Lost != nil {
		o.o.Lost(p.vp, err)
	}
}

// stop stops a partition until an administrator intervenes, and reports it.
func (p *partition) stop(err error) {
	if p.halt(err) {
		p.o.reportStopped([]int{p.vp}, err)
	}
}

// reportStopped logs and publishes an alarm for partitions that stopped for the same
// reason.
func (o *Owner) reportStopped(vps []int, err error) {
	if !errors.Is(err, ErrStopped) {
		err = fmt.Errorf("%w: %w", ErrStopped, err)
	}
	if len(vps) == 1 {
		o.o.Log.Error("a partition is stopped", "partition", vps[0], "error", err)
	} else {
		o.o.Log.Error("partitions are stopped", "partitions", events.PartitionNames(vps), "error", err)
	}
	o.alarm(events.PartitionStopped, fmt.Sprintf("%s: %v", events.PartitionNames(vps), err))
}

// halt stops a partition without reporting it. It returns false if the partition was
// already stopped.
func (p *partition) halt(err error) bool {
	if !errors.Is(err, ErrStopped) {
		err = fmt.Errorf("%w: %w", ErrStopped, err)
	}
	p.mu.Lock()
	again := p.stopErr != nil
	if !again {
		p.stopErr = fmt.Errorf("partition %d: %w", p.vp, err)
	}
	p.mu.Unlock()
	if again {
		return false
	}
	p.deactivate()
	p.o.disown(p)
	if !isNewerFormat(err) { // not persisted, so that a newer version can continue
		p.out.halt(err.Error())
	}
	return true
}

// disown gives up the fence of a partition, unless it has since been taken again.
func (o *Owner) disown(p *partition) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if now := o.parts[p.vp].Load(); now == p || now == nil && o.changing[p.vp] == p {
		o.o.Journal.Disown([]int{p.vp})
	}
}

// Stop stops a partition because of a problem detected outside this package.
func (o *Owner) Stop(vp int, err error) {
	if p := o.parts[vp].Load(); p != nil {
		p.stop(err)
	}
}

// Stopped returns the stopped partitions and their reasons.
func (o *Owner) Stopped() map[int]error {
	o.mu.Lock()
	stopped := maps.Clone(o.resuming)
	o.mu.Unlock()
	if stopped == nil {
		stopped = map[int]error{}
	}
	for p := range o.held {
		if why := p.stopReason(); errors.Is(why, ErrStopped) {
			stopped[p.vp] = why
		}
	}
	return stopped
}

// Owns reports whether a partition is held, stopped ones included.
func (o *Owner) Owns(vp int) bool { return o.parts[vp].Load() != nil }

// errorAnswer builds the response to a command that did not reach the core or that the
// core could not handle. Transient errors map to busy, so that callers do not mistake
// them for a decision.
func errorAnswer(err error) events.Answer {
	a := events.Answer{Status: events.StatusBusy, Reason: err.Error(), RetryAfter: 250}
	unknown, poison := new(unknownWorkflow), new(panicError)
	switch {
	case errors.Is(err, ErrNotOwner), errors.Is(err, errTaken):
		a.Code, a.RetryAfter = events.CodeNotOwner, 100
	case errors.Is(err, ErrStopped):
		a.Code, a.RetryAfter = events.CodeStopped, 5000
	case errors.Is(err, journal.ErrFull):
		a.Code, a.RetryAfter = events.CodeFull, 2000
	case errors.Is(err, journal.ErrTooLarge):
		return events.Answer{Status: events.StatusError, Code: events.CodeInvalid, Reason: err.Error()}
	case errors.Is(err, errUnreadable):
		return events.Answer{Status: events.StatusError, Code: events.CodeInternal, Reason: err.Error()}
	case errors.As(err, &unknown):
		return events.Answer{Status: events.StatusError, Code: events.CodeNotFound, Reason: err.Error()}
	case errors.As(err, &poison):
		return events.Answer{Status: events.StatusError, Code: events.CodeInternal, Reason: err.Error()}
	}
	a.RetryAfter = jittered(time.Duration(a.RetryAfter) * time.Millisecond).Milliseconds()
	return a
}
