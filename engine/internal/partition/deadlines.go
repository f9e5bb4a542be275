package partition

import (
	"context"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/index/compact"
	"github.com/penstock-cd/penstock/engine/record"
)

// deadlines tracks the next deadline of each aggregate, as a heap of indexes into
// stable slots. A deadline takes about 40 bytes.
type deadlines struct {
	mu     sync.Mutex
	ids    compact.IDs
	slots  []due
	free   []uint32 // slots without a deadline
	heap   []uint32 // slot indexes, as a binary min-heap ordered by deadline
	where  *compact.Table
	alarm  int64         // when wait will next wake up
	change chan struct{} // signals an earlier deadline
}

type due struct {
	at        int64
	heapIndex uint32 // position of this slot in heap
	id        compact.ID
}

const never = math.MaxInt64

func newDeadlines() *deadlines {
	d := &deadlines{alarm: never, change: make(chan struct{}, 1)}
	d.where = compact.NewTable(func(slot uint32) compact.ID { return d.slots[slot].id })
	return d
}

// id returns the compact ID of an aggregate. It is optimized for runs, which have
// nearly all deadlines.
func (d *deadlines) id(k key) compact.ID {
	if id, ok := compact.Pack(k.id); ok && k.agg == record.Run {
		return id
	}
	return d.ids.Of(k.agg + "/" + k.id)
}

func (d *deadlines) key(id compact.ID) key {
	text := d.ids.Text(id)
	if agg, id, ok := strings.Cut(text, "/"); ok {
		return key{agg, id}
	}
	return key{record.Run, text}
}

// set replaces an aggregate's deadline; 0 is none.
func (d *deadlines) set(k key, at int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if at == 0 && len(d.heap) == 0 {
		return
	}
	id := d.id(k)
	slot, known := d.where.Get(id)
	switch {
	case known && at == 0:
		d.remove(slot)
	case known:
		d.slots[slot].at = at
		d.fixHeap(int(d.slots[slot].heapIndex))
	case at != 0:
		d.add(id, at)
	}
	if first := d.earliest(); first < d.alarm {
		d.alarm = first
		d.poke()
	}
}

func (d *deadlines) earliest() int64 {
	if len(d.heap) == 0 {
		return never
	}
	return d.slots[d.heap[0]].at
}

// take removes and returns the earliest deadline if it is due. Otherwise it returns
// the time to wait for, which is never if there are no deadlines.
func (d *deadlines) take(now int64) (k key, at int64, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if at = d.earliest(); at > now {
		d.alarm = at
		return key{}, at, false
	}
	first := d.heap[0]
	k = d.key(d.slots[first].id)
	d.remove(first)
	return k, at, true
}

// poke wakes wait so that it checks again.
func (d *deadlines) poke() {
	select {
	case d.change <- struct{}{}:
	default:
	}
}

// timeSource is the clock that deadlines are compared with. No deadline fires while
// holds returns true.
type timeSource interface {
	now() int64
	holds() bool
}

// heldPollInterval is how often a due deadline is rechecked while timers are held.
const heldPollInterval = time.Second

// wait blocks until the next deadline is due and returns it. It returns false when ctx
// ends.
func (d *deadlines) wait(ctx context.Context, c timeSource) (key, int64, bool) {
	for {
		now := c.now()
		until, held := now, c.holds()
		if held {
			until = math.MinInt64
		}
		k, at, ok := d.take(until)
		if ok {
			return k, at, true
		}
		var due <-chan time.Time // nil without a deadline, so only a change wakes the loop
		if at != never {
			sleep := time.Duration(min(at-now, time.Minute.Milliseconds())) * time.Millisecond
			if held {
				sleep = max(sleep, heldPollInterval)
			}
			due = time.After(sleep)
		}
		select {
		case <-due:
		case <-d.change:
		case <-ctx.Done():
			return key{}, 0, false
		}
	}
}

func (d *deadlines) add(id compact.ID, at int64) {
	var slot uint32
	if n := len(d.free); n > 0 {
		slot, d.free = d.free[n-1], d.free[:n-1]
	} else {
		slot = uint32(len(d.slots))
		d.slots = append(d.slots, due{})
	}
	d.slots[slot] = due{at: at, id: id}
	d.where.Add(slot)
	d.heap = append(d.heap, 0)
	d.put(slot, len(d.heap)-1)
	d.fixHeap(len(d.heap) - 1)
}

func (d *deadlines) remove(slot uint32) {
	d.where.Delete(d.slots[slot].id)
	d.free = append(d.free, slot)
	hole, last := int(d.slots[slot].heapIndex), len(d.heap)-1
	moved := d.heap[last]
	d.heap = d.heap[:last]
	if hole < last {
		d.put(moved, hole)
		d.fixHeap(hole)
	}
}

func (d *deadlines) put(slot uint32, i int) { d.heap[i], d.slots[slot].heapIndex = slot, uint32(i) }

// fixHeap restores heap order after the element at i has changed.
func (d *deadlines) fixHeap(i int) {
	slot := d.heap[i]
	at := d.slots[slot].at
	for i > 0 && at < d.slots[d.heap[(i-1)/2]].at {
		d.put(d.heap[(i-1)/2], i)
		i = (i - 1) / 2
	}
	for {
		child := 2*i + 1
		if child+1 < len(d.heap) && d.slots[d.heap[child+1]].at < d.slots[d.heap[child]].at {
			child++
		}
		if child >= len(d.heap) || at <= d.slots[d.heap[child]].at {
			break
		}
		d.put(d.heap[child], i)
		i = child
	}
	d.put(slot, i)
}
