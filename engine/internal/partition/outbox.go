package partition

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/record"
)

// outbox tracks which of a partition's records still have messages to publish, and
// therefore how far dispatch has progressed.
//
// The position never passes a record that may be stored but is not yet dispatched. To
// ensure that, every record gets an entry before it is appended, and the position
// stays below any sequence that the entry could receive.
type outbox struct {
	open atomic.Bool // whether this engine publishes the partition's messages

	mu             sync.Mutex
	oldest, newest *entry        // ends of the list of entries, which is ordered by age
	stored         Mark          // newest record known to be stored
	ckpt           Checkpoint    // the last stored checkpoint; its sequences only increase
	replace        bool          // overwrite the stored checkpoint unconditionally
	pinned         bool          // a record was abandoned with an unknown outcome
	limit          uint64        // highest allowed position while pinned
	halted         string        // why the partition has to stay stopped
	empty          chan struct{} // closed when the last entry is removed; nil without a waiter
}

// entry tracks a record that is being appended, or whose tasks and events are not all
// published.
type entry struct {
	p           *partition
	floor       uint64 // the record's sequence will be greater than this
	r           *record.Record
	prebuilt    atomic.Pointer[prebuiltMessages] // messages built before the record was stored
	unpublished int                              // messages that are not published yet
	done        bool
	prev, next  *entry
}

// begin adds an outbox entry for a record that is about to be appended.
func (p *partition) begin() *entry {
	p.o.pub.inFlight.Add(1)
	p.out.mu.Lock()
	defer p.out.mu.Unlock()
	return p.out.add(p, p.out.stored.Seq)
}

func (b *outbox) add(p *partition, floor uint64) *entry {
	e := &entry{p: p, floor: floor, prev: b.newest}
	if b.newest != nil {
		b.newest.next = e
	} else {
		b.oldest = e
	}
	b.newest = e
	return e
}

// acknowledged marks a record as stored and queues its messages for publishing.
func (e *entry) acknowledged(at Mark, r *record.Record) {
	b := &e.p.out
	nothing := len(r.Tasks)+len(r.Events) == 0
	b.mu.Lock()
	e.r = r
	if at.Seq > b.stored.Seq {
		b.stored = at
	}
	if nothing {
		b.finish(e)
	}
	b.mu.Unlock()
	if !nothing {
		e.p.o.pub.ready.put(e)
	}
	e.p.o.pub.appendFinished()
}

// drop removes the entry of a record that was definitely not stored.
func (e *entry) drop() {
	b := &e.p.out
	b.mu.Lock()
	b.finish(e)
	b.mu.Unlock()
	e.p.o.pub.appendFinished()
}

// abandon removes the entry of a record whose outcome this owner will never learn.
// The dispatch position stays below the record, so that the next owner dispatches it
// if it was stored.
func (e *entry) abandon() {
	b := &e.p.out
	b.mu.Lock()
	if !b.pinned {
		b.pinned, b.limit = true, e.floor
	}
	b.limit = min(b.limit, e.floor)
	b.finish(e)
	b.mu.Unlock()
	e.p.o.pub.appendFinished()
}

// published notes that a message of the record is stored.
func (e *entry) published() {
	b := &e.p.out
	b.mu.Lock()
	defer b.mu.Unlock()
	if e.unpublished--; e.unpublished > 0 {
		return
	}
	e.p.o.trace("record relayed", key{e.r.Aggregate, e.r.ID}, e.r.V)
	b.finish(e)
}

// finish takes an entry off the list.
func (b *outbox) finish(e *entry) {
	if e.done {
		return
	}
	e.done = true
	if e.prev != nil {
		e.prev.next = e.next
	} else {
		b.oldest = e.next
	}
	if e.next != nil {
		e.next.prev = e.prev
	} else {
		b.newest = e.prev
	}
	if b.oldest == nil && b.empty != nil {
		close(b.empty)
		b.empty = nil
	}
}

// position returns the sequence up to which all records have been dispatched.
func (b *outbox) position() uint64 {
	pos := b.stored.Seq
	if b.pinned {
		pos = min(pos, b.limit)
	}
	for e := b.oldest; e != nil; e = e.next {
		pos = min(pos, e.floor)
	}
	return pos
}

// last returns the newest record known to be stored.
func (b *outbox) last() Mark {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.stored
}

// halt sets the stop reason to be saved in the next checkpoint.
func (b *outbox) halt(why string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.halted = why
}

// waitDrained waits until no entries remain or ctx ends.
func (b *outbox) waitDrained(ctx context.Context) error {
	b.mu.Lock()
	if b.oldest == nil {
		b.mu.Unlock()
		return nil
	}
	if b.empty == nil {
		b.empty = make(chan struct{})
	}
	empty := b.empty
	b.mu.Unlock()
	select {
	case <-empty:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// nextCheckpoint returns the up-to-date checkpoint and whether it needs to be stored.
func (b *outbox) nextCheckpoint() (Checkpoint, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c := b.ckpt
	c.Seq = max(c.Seq, b.position())
	if b.stored.Seq >= c.Last {
		c.Last, c.Hash = b.stored.Seq, b.stored.Hash
	}
	c.Stop = cmp.Or(c.Stop, b.halted)
	return c, b.replace || c.Stop != b.ckpt.Stop || c.Seq != b.ckpt.Seq || c.Last != b.ckpt.Last || c.Hash != b.ckpt.Hash
}

// flushAndCheckpoint waits until the partitions' pending messages are published or ctx
// ends, and stores their checkpoints.
func (o *Owner) flushAndCheckpoint(ctx context.Context, parts []*partition) (err error) {
	for _, p := range parts {
		if !p.out.open.Load() {
			continue
		}
		if err = p.out.waitDrained(ctx); err != nil {
			break // the next owner publishes the rest
		}
	}
	if err != nil { // waiting was cut short, but still store the checkpoints
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
		defer cancel()
		ctx = last
	}
	return errors.Join(err, o.checkpoint(ctx, slices.Values(parts)))
}

// checkpoint stores the checkpoints that have changed.
func (o *Owner) checkpoint(ctx context.Context, parts iter.Seq[*partition]) error {
	o.storing <- struct{}{}
	defer func() { <-o.storing }()
	data := map[int][]byte{}
	moved := map[*partition]Checkpoint{}
	for p := range parts {
		if !p.out.open.Load() {
			continue
		}
		if c, ok := p.out.nextCheckpoint(); ok {
			data[p.vp], _ = json.Marshal(c) // numbers and a hash always encode
			moved[p] = c
		}
	}
	if len(data) == 0 {
		return nil
	}
	if err := o.o.Journal.Checkpoint(ctx, data); err != nil {
		return err
	}
	for p, c := range moved {
		p.out.mu.Lock()
		p.out.ckpt, p.out.replace = c, false
		p.out.mu.Unlock()
	}
	return nil
}

// checkpointLoop stores changed checkpoints every second.
func (o *Owner) checkpointLoop(ctx context.Context) {
	for repeat.Pause(ctx, time.Second) {
		if err := o.checkpoint(ctx, o.held); err != nil && ctx.Err() == nil {
			o.o.Log.Warn("could not store checkpoints", "error", err)
		}
	}
}
