package journal

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// sendPolicy controls batching and pipelining. It depends on the server.
type sendPolicy struct {
	minBatch   int // queue length at which records are sent as an atomic batch
	maxGroups  int // maximum groups in flight
	minOverlap int // queue length required to send a group while another is in flight
	window     int // maximum records in flight
}

// policyFor returns the policy for a sync mode and replica count. A batch has a fixed
// cost of a few milliseconds on the server and saves one sync per record; the
// thresholds are the break-even points.
func policyFor(sync string, replicas int) sendPolicy {
	switch {
	case replicas > 1:
		// The leader rejects a write that refers to the same subject as another write in
		// progress, so commit one group at a time.
		return sendPolicy{minBatch: 2, maxGroups: 1, window: maxBatch}
	case sync == SyncLazy:
		// Without a sync per record, batching is pure overhead.
		return sendPolicy{minBatch: math.MaxInt, maxGroups: math.MaxInt, window: 1000}
	default:
		// Splitting a batch in two costs an extra sync, which outweighs the gain.
		return sendPolicy{minBatch: batchThreshold, maxGroups: 2, minOverlap: maxBatch, window: 2 * maxBatch}
	}
}

const (
	batchThreshold = 16      // record count at which a batch pays off
	maxBatch       = 500     // records; the server's limit is 1,000
	maxBatchBytes  = 4 << 20 // record data only
	maxAttempts    = 10      // retries of a batch that is rejected because of some of its records
)

// committer queues records while others are in flight and sends them in groups: small
// groups one record at a time, large ones as an atomic batch.
type committer struct {
	sender      *sender
	policy      sendPolicy
	maxQueue    int
	gatherDelay time.Duration
	ordered     bool // preserve the order within each subject, even on failure
	check       func(*record) error
	splitFenced func([]*record) (rest, stale []*record, err error) // identifies the records that were fenced

	wake chan struct{}
	stop chan struct{}
	wg   sync.WaitGroup

	mu            sync.Mutex
	queue         []*record
	head          int
	inFlightGroup map[string]uint64    // subject → group, when ordered
	held          map[string][]*record // waiting for an in-flight record of the same subject
	heldCount     int
	lastGroupID   uint64
	activeGroups  int
	inFlight      int
	failingSince  time.Time // first failure since the last success; zero if none
	lastErr       error
	closing       bool
	idle          chan struct{} // closed once the committer is closing and drained
	batches       atomic.Uint64 // batches sent, for tests and benchmarks
}

func newCommitter(w *sender, p sendPolicy, o Options) *committer {
	return &committer{
		sender: w, policy: p, maxQueue: o.MaxQueue, gatherDelay: o.Gather,
		wake: make(chan struct{}, 1), stop: make(chan struct{}), idle: make(chan struct{}),
		inFlightGroup: map[string]uint64{}, held: map[string][]*record{},
	}
}

func (c *committer) start() { c.wg.Go(c.run) }

func (c *committer) add(records ...*record) {
	c.mu.Lock()
	if c.closing {
		c.mu.Unlock()
		go func() {
			for _, r := range records {
				r.done(0, fmt.Errorf("%s: %w", r.subject, ErrClosed))
			}
		}()
		return
	}
	for _, r := range records {
		if r.err == nil && len(c.queue)-c.head+c.heldCount >= c.maxQueue {
			// The rejected record still goes through the queue, so that later records of its
			// subject fail too instead of being stored without it.
			r.err = fmt.Errorf("%s: %d records are already queued: %w", r.subject, c.maxQueue, ErrFull)
			r.data, r.header = nil, nil
		}
		c.queue = append(c.queue, r)
	}
	c.mu.Unlock()
	c.wakeUp()
}

func (c *committer) wakeUp() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *committer) run() {
	for {
		select {
		case <-c.stop:
			return
		case <-c.wake:
		}
		for {
			if c.shouldWaitForMore() {
				select {
				case <-time.After(c.gatherDelay):
				case <-c.stop:
					return
				}
			}
			group, id, batch, failed := c.nextGroup()
			c.failUnsent(failed)
			if len(group) == 0 {
				if len(failed) == 0 {
					break
				}
				continue
			}
			c.sendGroup(group, id, batch)
		}
	}
}

// shouldWaitForMore reports whether it is worth waiting for more records: the queue is
// long enough for a batch, but the batch would not be full.
func (c *committer) shouldWaitForMore() bool {
	if c.gatherDelay == 0 {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	waiting := len(c.queue) - c.head
	return waiting >= max(batchThreshold, c.policy.minBatch) && waiting < maxBatch && !c.closing
}

// nextGroup dequeues the next group, along with any records that failed before being
// sent.
func (c *committer) nextGroup() (group []*record, id uint64, batch bool, failed []*record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	room := min(c.policy.window-c.inFlight, maxBatch)
	waiting := len(c.queue) - c.head
	if waiting == 0 || room <= 0 || c.activeGroups >= c.policy.maxGroups || c.activeGroups > 0 && waiting < c.policy.minOverlap {
		return nil, 0, false, nil
	}
	c.lastGroupID++
	id = c.lastGroupID
	batch = waiting >= c.policy.minBatch
	bytes := 0
	for c.head < len(c.queue) && len(group) < room {
		r := c.queue[c.head]
		if bytes += len(r.data); bytes > maxBatchBytes && len(group) > 0 {
			break
		}
		c.queue[c.head] = nil
		c.head++
		if r.err == nil && c.check != nil {
			r.err = c.check(r)
		}
		if c.holdBack(r, id, batch && r.err == nil) {
			bytes -= len(r.data)
			continue
		}
		if r.err != nil {
			// Fail this record and its successors before handling any other record of its
			// subject.
			failed = append(failed, r)
			c.inFlight++
			break
		}
		group = append(group, r)
	}
	c.compactQueue()
	c.inFlight += len(group)
	if len(group) > 0 {
		c.activeGroups++
	}
	// Holding records back may have left too few to send as a batch.
	return group, id, batch && len(group) > 1, failed
}

// holdBack sets r aside and returns true if a record of its subject is in flight,
// unless both are in the same batch. Otherwise it marks the subject as in flight.
func (c *committer) holdBack(r *record, id uint64, sameBatch bool) bool {
	if !c.ordered {
		return false
	}
	_, hasHeld := c.held[r.subject]
	if other, ok := c.inFlightGroup[r.subject]; hasHeld || ok && (other != id || !sameBatch) {
		c.held[r.subject] = append(c.held[r.subject], r)
		c.heldCount++
		return true
	}
	c.inFlightGroup[r.subject] = id
	return false
}

func (c *committer) compactQueue() {
	if c.head == len(c.queue) {
		c.queue, c.head = c.queue[:0], 0
	} else if c.head > 1024 && c.head > len(c.queue)/2 {
		n := copy(c.queue, c.queue[c.head:])
		clear(c.queue[n:])
		c.queue, c.head = c.queue[:n], 0
	}
}

// activeGroup is a group in flight. It completes when all its records have.
type activeGroup struct {
	id        uint64
	remaining int // guarded by committer.mu
	attempts  atomic.Int32
}

func (c *committer) sendGroup(group []*record, id uint64, batch bool) {
	s := &activeGroup{id: id, remaining: len(group)}
	if batch {
		c.sendBatch(s, group)
		return
	}
	for _, r := range group {
		c.sendSingle(s, r, nil)
	}
}

func (c *committer) sendBatch(s *activeGroup, group []*record) {
	c.batches.Add(1)
	c.sender.send(group, true, func(first uint64, err error) {
		if err == nil {
			c.finish(s, group, first, nil)
			return
		}
		_, rejected := errors.AsType[*rejectionError](err)
		switch {
		case isSequenceConflict(err):
			go c.resendUnfenced(s, group, err)
		case !rejected, errors.Is(err, ErrUnknown), errors.Is(err, ErrFull):
			c.finish(s, group, 0, err)
		default:
			// One record caused the rejection, but the response does not say which. Resend the
			// records individually, in order.
			c.sendSingle(s, group[0], group[1:])
		}
	})
}

// resendUnfenced resends a rejected batch without the records of partitions that
// another engine now owns. If there are none, the rejection came from a deposed leader
// that does not know it yet, and the current leader may have stored the batch.
func (c *committer) resendUnfenced(s *activeGroup, group []*record, rejected error) {
	if c.splitFenced == nil || !isStaleSequence(rejected) || s.attempts.Add(1) > maxAttempts {
		c.finish(s, group, 0, fmt.Errorf("%w: %w", rejected, ErrUnknown))
		return
	}
	rest, stale, err := c.splitFenced(group)
	if err != nil {
		c.finish(s, group, 0, fmt.Errorf("%w, and cannot read the partition owners: %w: %w", rejected, err, ErrUnknown))
		return
	}
	if len(stale) == 0 {
		c.finish(s, group, 0, fmt.Errorf("%w, but no other engine owns the partitions: %w", rejected, ErrUnknown))
		return
	}
	c.finish(s, stale, 0, fmt.Errorf("%w: %w", rejected, ErrFenced))
	good := rest[:0]
	for _, r := range rest {
		if fenceErr := c.check(r); fenceErr != nil {
			c.finish(s, []*record{r}, 0, fenceErr)
		} else {
			good = append(good, r)
		}
	}
	switch len(good) {
	case 0:
	case 1:
		c.sendSingle(s, good[0], nil)
	default:
		c.sendBatch(s, good)
	}
}

// sendSingle sends r and then each record in rest, one at a time. A rejected record is
// not resent, because it may have been stored anyway.
func (c *committer) sendSingle(s *activeGroup, r *record, rest []*record) {
	c.sender.send([]*record{r}, false, func(seq uint64, err error) {
		finished := []*record{r}
		if err != nil && c.ordered {
			finished, rest = splitBySubject(r, rest)
		}
		c.finish(s, finished, seq, err)
		c.sendNext(s, rest)
	})
}

func (c *committer) sendNext(s *activeGroup, rest []*record) {
	if len(rest) > 0 {
		c.sendSingle(s, rest[0], rest[1:])
	}
}

// splitBySubject returns r plus the records in rest with the same subject, and the
// other records.
func splitBySubject(r *record, rest []*record) (same, others []*record) {
	same = []*record{r}
	for _, x := range rest {
		if x.subject == r.subject {
			same = append(same, x)
		} else {
			others = append(others, x)
		}
	}
	return same, others
}

// failUnsent fails records that were never sent.
func (c *committer) failUnsent(records []*record) {
	for _, r := range records {
		c.finish(nil, []*record{r}, 0, r.err)
	}
}

// finish reports the outcome of records: stored starting at sequence first, or failed
// with err. On failure, later records of the same subjects are dequeued before any done
// callback runs, so records that a callback appends do not fail with them.
func (c *committer) finish(s *activeGroup, records []*record, first uint64, err error) {
	var followers []*record
	if c.ordered {
		c.mu.Lock()
		followers = c.releaseSubjects(records, err != nil)
		c.mu.Unlock()
	}

	for i, r := range records {
		if err != nil {
			r.done(0, fmt.Errorf("%s: %w", r.subject, err))
		} else {
			r.done(first+uint64(i), nil)
		}
	}
	for _, r := range followers {
		r.done(0, fmt.Errorf("%s: not sent because the previous record failed: %w", r.subject, err))
	}
	// Release the in-flight slots only after the callbacks have run. The records that
	// they append are then sent as one group, instead of the first alone and the rest
	// later.
	c.mu.Lock()
	if c.lastErr = err; err == nil {
		c.failingSince = time.Time{}
	} else if c.failingSince.IsZero() {
		c.failingSince = time.Now()
	}
	c.inFlight -= len(records)
	if s != nil {
		if s.remaining -= len(records); s.remaining == 0 {
			c.activeGroups--
		}
	}
	c.mu.Unlock()
	c.signalIfDrained()
	c.wakeUp()
}

// releaseSubjects marks the subjects of records as no longer in flight and moves the
// records held behind them to the front of the queue. If records failed, it instead
// returns the held records and all queued records of those subjects.
func (c *committer) releaseSubjects(records []*record, failed bool) (followers []*record) {
	var front []*record
	for _, r := range records {
		delete(c.inFlightGroup, r.subject)
		if held, ok := c.held[r.subject]; ok {
			delete(c.held, r.subject)
			c.heldCount -= len(held)
			if failed {
				followers = append(followers, held...)
			} else {
				front = append(front, held...)
			}
		}
	}
	if failed && c.head < len(c.queue) {
		followers = append(followers, c.removeQueued(records)...)
	}
	if len(front) > 0 {
		c.queue = append(front, c.queue[c.head:]...)
		c.head = 0
	}
	return followers
}

func (c *committer) removeQueued(records []*record) (removed []*record) {
	subjects := make(map[string]bool, len(records))
	for _, r := range records {
		subjects[r.subject] = true
	}
	kept := c.queue[:0:0]
	for _, r := range c.queue[c.head:] {
		if subjects[r.subject] {
			removed = append(removed, r)
		} else {
			kept = append(kept, r)
		}
	}
	c.queue, c.head = kept, 0
	return removed
}

// signalIfDrained wakes close once no records remain.
func (c *committer) signalIfDrained() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closing && c.head == len(c.queue) && c.heldCount == 0 && c.inFlight == 0 {
		select {
		case <-c.idle:
		default:
			close(c.idle)
		}
	}
}

func (c *committer) close(ctx context.Context) error {
	c.mu.Lock()
	was := c.closing
	c.closing = true
	c.mu.Unlock()
	if was {
		return nil
	}
	c.signalIfDrained()
	var err error
	select {
	case <-c.idle:
	case <-ctx.Done():
		err = fmt.Errorf("stream %s: closed before all records were stored: %w", c.sender.stream, ctx.Err())
	}
	close(c.stop)
	c.wg.Wait()
	c.sender.close()
	c.failQueued()
	return err
}

// failQueued fails all queued and held records with ErrClosed.
func (c *committer) failQueued() {
	c.mu.Lock()
	left := c.queue[c.head:]
	c.queue, c.head = nil, 0
	for _, held := range c.held {
		left = append(left, held...)
	}
	clear(c.held)
	c.heldCount = 0
	c.mu.Unlock()
	for _, r := range left {
		r.done(0, fmt.Errorf("%s: %w", r.subject, ErrClosed))
	}
}
