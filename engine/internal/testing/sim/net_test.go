package sim

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"hash"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
)

// network holds all events in transit and delivers them one at a time, in an order
// that the seed determines. All goroutines are blocked before each choice.
type network struct {
	rng  *rand.Rand
	hash hash.Hash // digest of all scheduling choices
	log  []string  // the scheduling choices as text, for failure reports

	lastSeq func(stream string) uint64

	mu         sync.Mutex
	queue      []*queuedEvent
	eventCount uint64
	submitted  chan struct{}
	closed     bool

	stalledUntil map[string]time.Time // by process; its events are not delivered before then
	armedFaults  []messageFault       // applied to future events
	faultCounts  map[string]int       // injected faults, by kind
}

type queuedEvent struct {
	*fakejs.Event
	seq      uint64
	queuedAt time.Time
}

// messageFault is a failure that is applied to the next matching event.
type messageFault struct {
	name          string
	matches       func(*fakejs.Event) bool
	drop          bool
	inject        fakejs.Fate
	afterDelivery func(e *fakejs.Event, before uint64) // before is the stream's last sequence prior to the delivery
}

func newNetwork(seed uint64) *network {
	return &network{rng: rand.New(rand.NewPCG(seed, 0x5eed)), hash: sha256.New(), submitted: make(chan struct{}, 1),
		stalledUntil: map[string]time.Time{}, faultCounts: map[string]int{}}
}

// Submit implements fakejs.Net.
func (n *network) Submit(e *fakejs.Event) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return
	}
	n.eventCount++
	n.queue = append(n.queue, &queuedEvent{e, n.eventCount, time.Now()})
	select {
	case n.submitted <- struct{}{}:
	default:
	}
}

// close drops all queued and future events.
func (n *network) close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closed, n.queue = true, nil
}

// processName returns the process that a connection belongs to.
func processName(client string) string {
	name, _, _ := strings.Cut(client, " ")
	return name
}

// stallProcess blocks a process's events for d.
func (n *network) stallProcess(process string, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stalledUntil[process] = time.Now().Add(d)
}

// clearFaults removes all armed faults and stalls.
func (n *network) clearFaults() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.armedFaults, n.stalledUntil = nil, map[string]time.Time{}
}

// armFault applies f to the next matching event.
func (n *network) armFault(f messageFault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.armedFaults = append(n.armedFaults, f)
}

// dropQueued discards all, or a random half, of a process's queued requests and
// responses.
func (n *network) dropQueued(process string, all bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sortQueue()
	n.queue = slices.DeleteFunc(n.queue, func(p *queuedEvent) bool {
		return processName(p.Client) == process && p.Kind != fakejs.Delivery && (all || n.rng.IntN(2) == 0)
	})
}

// sortQueue puts the events in an order that does not depend on goroutine
// scheduling.
func (n *network) sortQueue() {
	slices.SortStableFunc(n.queue, func(a, b *queuedEvent) int {
		return cmp.Or(a.queuedAt.Compare(b.queuedAt), strings.Compare(a.Client, b.Client), strings.Compare(string(a.Kind), string(b.Kind)),
			strings.Compare(a.Stream, b.Stream), strings.Compare(a.Verb, b.Verb), strings.Compare(a.What, b.What), cmp.Compare(a.seq, b.seq))
	})
}

// dequeueRandom removes an event and returns it with its fault. It returns nil if
// none can be delivered now.
func (n *network) dequeueRandom() (*queuedEvent, messageFault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sortQueue()
	now := time.Now()
	var eligible []int
	for i, p := range n.queue {
		if until, held := n.stalledUntil[processName(p.Client)]; held && now.Before(until) {
			continue
		}
		eligible = append(eligible, i)
	}
	if len(eligible) == 0 {
		return nil, messageFault{}
	}
	i := eligible[n.rng.IntN(len(eligible))]
	p := n.queue[i]
	n.queue = slices.Delete(n.queue, i, i+1)
	for j, f := range n.armedFaults {
		if f.matches(p.Event) {
			n.armedFaults = slices.Delete(n.armedFaults, j, j+1)
			n.faultCounts[f.name]++
			return p, f
		}
	}
	return p, messageFault{}
}

// queueLen returns the number of events in transit.
func (n *network) queueLen() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.queue)
}

// step delivers one event. If none can be delivered, it advances time by at most
// idle.
func (n *network) step(idle time.Duration) {
	synctest.Wait()
	if n.rng.IntN(10) == 0 { // simulate network latency
		n.sleep(time.Duration(n.rng.IntN(20)) * time.Millisecond)
	}
	p, f := n.dequeueRandom()
	if p == nil {
		n.logf("nothing moves; on its way: %d", n.queueLen())
		n.waitForEvent(idle)
		return
	}
	n.logf("%d: %s %s %s %s %s %s", n.queueLen(), p.Client, p.Kind, p.Stream, p.Verb, p.What, f.name)
	if f.drop {
		return
	}
	n.sleep(time.Duration(1 + n.rng.IntN(99_999))) // advance to an instant at which nothing else happens
	before := n.lastSeq(p.Stream)
	p.Arrive(f.inject)
	if f.afterDelivery != nil {
		f.afterDelivery(p.Event, before)
	}
	synctest.Wait()
}

func (n *network) sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// waitForEvent advances time until an event is submitted or the timeout expires.
func (n *network) waitForEvent(timeout time.Duration) {
	select { // discard the signal for earlier events
	case <-n.submitted:
	default:
	}
	t := time.NewTimer(timeout)
	defer t.Stop()
	select {
	case <-n.submitted:
	case <-t.C:
	}
	synctest.Wait()
}

// maxLogLines is the number of recent choices retained for failure reports.
const maxLogLines = 40000

func (n *network) logf(format string, args ...any) {
	line := fmt.Sprintf("%12s ", time.Since(simStart).Round(time.Millisecond)) + fmt.Sprintf(format, args...)
	fmt.Fprintln(n.hash, line)
	if n.log = append(n.log, line); len(n.log) > 2*maxLogLines {
		n.log = slices.Clone(n.log[maxLogLines:])
	}
}
