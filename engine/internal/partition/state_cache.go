package partition

import (
	"cmp"
	"container/list"
	"sync"
	"time"
)

// Limits on the cache of idle states: their number, the total size of their records,
// and their idle time. An evicted state is read again when needed.
const (
	residentStates = 100_000
	residentBytes  = 256 << 20
	residentTTL    = time.Minute
)

// resident is an LRU list of idle queues, oldest first. It may include queues that are
// running again or gone, so forget checks before evicting.
type resident struct {
	states int
	bytes  int64

	mu    sync.Mutex
	order *list.List    // of *idleQueue; each queue points to its element
	held  int64         // total size in bytes of the entries in order
	over  chan struct{} // signaled when a limit is exceeded
}

// idleQueue is an entry in the LRU list.
type idleQueue struct {
	p     *partition
	k     key
	q     *queue
	size  int64
	since time.Time
}

func newResident(o Options) *resident {
	return &resident{states: residentStates, bytes: cmp.Or(o.Resident, residentBytes), order: list.New(), over: make(chan struct{}, 1)}
}

// markIdle notes that a queue has just become idle. The caller holds the partition's
// mu.
func (r *resident) markIdle(p *partition, k key, q *queue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if q.cacheElem == nil {
		q.cacheElem = r.order.PushBack(&idleQueue{p: p, k: k, q: q})
	}
	r.order.MoveToBack(q.cacheElem)
	x := q.cacheElem.Value.(*idleQueue)
	r.held += int64(q.size) - x.size
	if x.size, x.since = int64(q.size), q.used; r.overLimit() {
		select {
		case r.over <- struct{}{}:
		default:
		}
	}
}

// drop removes a queue from the list.
func (r *resident) drop(q *queue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remove(q)
}

func (r *resident) remove(q *queue) {
	if q.cacheElem != nil {
		r.held -= r.order.Remove(q.cacheElem).(*idleQueue).size
		q.cacheElem = nil
	}
}

func (r *resident) overLimit() bool { return r.order.Len() > r.states || r.held > r.bytes }

// next removes and returns the longest-idle queue if it has expired or the cache is
// over a limit.
func (r *resident) next(now time.Time) *idleQueue {
	r.mu.Lock()
	defer r.mu.Unlock()
	first := r.order.Front()
	if first == nil {
		return nil
	}
	x := first.Value.(*idleQueue)
	if !r.overLimit() && now.Sub(x.since) <= residentTTL {
		return nil
	}
	r.remove(x.q)
	return x
}

// evict evicts idle states until the owner is closed.
func (o *Owner) evict() {
	tick := time.NewTicker(residentTTL / 6)
	defer tick.Stop()
	for {
		select {
		case <-o.ctx.Done():
			return
		case <-tick.C:
		case <-o.resident.over:
		}
		for x := o.resident.next(time.Now()); x != nil; x = o.resident.next(time.Now()) {
			x.p.forget(x.k, x.q)
		}
	}
}

// forget drops the cached state of an aggregate, unless it is in use.
func (p *partition) forget(k key, q *queue) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.queues[k] == q && !q.running && len(q.jobs) == 0 {
		delete(p.queues, k)
	}
}
