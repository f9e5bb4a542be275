// Package cluster tracks which engine holds what (Lease) and routes requests to the
// owner of a partition (Peers).
//
// Each of the 256 partitions, and each of a few singletons (the router, the janitor
// and so on), belongs to one of the engines that are alive.
//
// Once a second, each engine writes a heartbeat with what it holds to its entry in a
// registry (a key-value bucket). The bitmap in that entry is the claim; there are no
// per-partition entries. An engine is considered dead when its counter has not changed
// for six seconds of the observer's own time, so clocks are never compared. Time
// during which the observer received nothing does not count, so a registry outage or a
// paused process does not make every engine look dead.
//
// Each engine computes the desired assignment from the live engines by rendezvous
// hashing (Decide), so only the share of an engine that joins or leaves moves. The old
// holder first releases and announces that. The new one then writes a claim to the
// registry, waits until it sees that claim with no earlier competing one, and takes
// over. Nothing has two holders as long as all heartbeats arrive; otherwise there may
// briefly be two. This package decides which engine tries. The partition's fence
// (package journal) decides which one wins, and the loser is notified through Lost.
//
// An engine that cannot store its entry for six seconds considers itself dead before
// the others do. Valid becomes false, and the engine releases everything and rejoins
// when the registry responds. On shutdown, an engine announces that it is leaving,
// releases everything, and removes its entry.
//
// Engine names must be unique. An engine whose name is taken by a later process exits
// with ErrReplaced. A process that is killed and restarted under the same name does
// not have to wait for its old lease to expire.
package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
)

// Callbacks take and release partitions and singletons. They are called by one
// goroutine at a time. Take and Release must return soon after their context ends.
type Callbacks interface {
	// Take makes this engine the owner of partitions, all of them or none.
	Take(ctx context.Context, vps []int) error
	// Release gives up partitions. They are no longer held afterward, even on error.
	Release(ctx context.Context, vps []int) error
	// Start starts a singleton and returns immediately. Stop stops it and waits until it
	// has finished.
	Start(name string)
	Stop(name string)
}

// Keeper acquires and holds partitions and singletons for an engine. Lease
// implements it for a cluster, and Single for a standalone engine.
type Keeper interface {
	// Run runs until Leave completes or ctx ends; the latter behaves as if the process
	// were killed. An error is fatal to the engine.
	Run(ctx context.Context) error
	// Settled is closed when the initial takeover is complete.
	Settled() <-chan struct{}
	// Leave releases all partitions and singletons so that other engines can take them.
	// It gives up when ctx ends.
	Leave(ctx context.Context)
	// Valid reports whether this engine's lease is still valid.
	Valid() bool
	// Lost tells the Keeper that another engine has taken a partition. It never blocks.
	Lost(vp int)
	// Held returns the partitions and singletons that this engine has fully acquired.
	Held() Set
	// Told returns the partitions and singletons that this engine has announced to other
	// engines as its own, including pending claims.
	Told() Set
	// Members returns the live engines: this one first, then the others by name.
	Members() []Member
	// TaskKeys returns the public keys of this engine and of all recently seen engines.
	TaskKeys() []string
}

// Options configure a Lease.
type Options struct {
	Registry  Registry
	Callbacks Callbacks
	Self      Member        // describes this engine; set Instance, Version, Core, Record, TaskKey, HTTP and Offers
	Health    func() Health // sent with each heartbeat; may be nil
	Beat      time.Duration // heartbeat interval; defaults to 1s
	Expiry    time.Duration // time without a heartbeat after which an engine is considered dead; defaults to six heartbeats
	Log       *slog.Logger
}

// ErrReplaced means that a later process has taken this engine's name.
var ErrReplaced = errors.New("another engine was started with this engine's name")

// Lease is the Keeper of an engine in a cluster. Only Run's goroutine may access the
// field named now and the fields after it.
type Lease struct {
	o       Options
	key     string
	base    time.Time
	settled chan struct{}
	done    chan struct{}
	leave   atomic.Bool
	until   atomic.Int64 // expiry time of the lease, in nanoseconds since base

	mu             sync.Mutex
	mailbox        []func() // functions for Run to call
	wake           chan struct{}
	memberSnapshot []Member
	holding        Set
	announced      Set
	keys           []string

	now            time.Time // start of the current loop iteration
	me             Member
	held           Set    // partitions and singletons that this engine has acquired
	claims         Set    // partitions and singletons that this engine has claimed but not yet acquired
	claimed        uint64 // Counter of the first registry entry that announced the claims
	confirmed      bool   // the entry with the claims was seen on the watch, with no earlier competing claim
	taking         bool   // acquisition of the claims is in progress
	lost           Set    // partitions lost to another engine during the current acquisition
	cooling        map[int]time.Time
	job            context.CancelFunc         // cancels the running callback; nil if there is none
	lapsed         bool                       // the lease has expired, and not everything is released yet
	seen           map[string]*observedMember // engines seen in the registry, by registry key
	clock          time.Duration              // elapsed time, counted only while the registry is responding
	ownEntrySeenAt time.Time                  // when our entry was last seen; zero before that and after the lease expires
	joined         bool                       // our entry has been seen at least once
	revision       uint64                     // last known revision of our entry
	putting        bool
	began          time.Time // when the latest write of our entry started
	putPending     bool      // write our entry again once the in-flight write has finished
	stored         time.Time // when we started waiting to see a stored revision
	awaited        uint64    // newest revision not yet seen on the watch; 0 if none
	watchSawOwn    bool      // the current watch has delivered our entry
	caughtUp       bool      // a watch has delivered all existing entries
	cancelWatch    context.CancelFunc
	taskKeys       map[string]taskKey
	keyPut         time.Time
	failed         error
	work           sync.WaitGroup
}

// observedMember is an engine, possibly this one, as last seen in the registry.
type observedMember struct {
	m        Member
	revision uint64
	at       time.Time     // when the entry was stored, by the server's clock
	changed  time.Duration // value of Lease.clock when the entry last changed
	foreign  bool          // not a valid engine entry
	removing bool
}

// New returns a Lease. Call Run to join the cluster.
func New(o Options) *Lease {
	o.Beat = cmp.Or(o.Beat, beat)
	o.Expiry = cmp.Or(o.Expiry, expiry/beat*o.Beat)
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Health == nil {
		o.Health = func() Health { return Health{} }
	}
	l := &Lease{o: o, key: engineKey(o.Self.Instance), base: time.Now(), settled: make(chan struct{}), done: make(chan struct{}),
		wake: make(chan struct{}, 1), cooling: map[int]time.Time{}, seen: map[string]*observedMember{}, taskKeys: map[string]taskKey{}}
	l.me = o.Self
	l.me.Format, l.me.Life, l.me.Since = formatVersion, newIncarnationID(), time.Now().UTC()
	l.me.Offers = Singletons(o.Self.Offers...).Singletons
	l.publishSnapshot()
	return l
}

// Defaults for the heartbeat interval and for the silence after which an engine is
// considered dead.
const (
	beat   = time.Second
	expiry = 6 * beat
)

const enginePrefix = "engine."

func engineKey(instance string) string { return enginePrefix + events.Token(instance) }

// post schedules f on Run's goroutine.
func (l *Lease) post(f func()) {
	l.mu.Lock()
	l.mailbox = append(l.mailbox, f)
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *Lease) drainMailbox() []func() {
	l.mu.Lock()
	defer l.mu.Unlock()
	box := l.mailbox
	l.mailbox = nil
	return box
}

// TaskKeys implements Keeper.
func (l *Lease) TaskKeys() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.keys)
}

// Settled implements Keeper.
func (l *Lease) Settled() <-chan struct{} { return l.settled }

// Valid implements Keeper.
func (l *Lease) Valid() bool { return int64(time.Since(l.base)) < l.until.Load() }

// Lost implements Keeper.
func (l *Lease) Lost(vp int) {
	l.post(func() {
		gone := Partitions(vp)
		l.lost = l.lost.Union(gone)
		l.startCooldown(gone)
		l.held = l.held.Minus(gone)
		l.requestPut()
	})
}

// Held implements Keeper.
func (l *Lease) Held() Set {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.holding
}

// Told implements Keeper.
func (l *Lease) Told() Set {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.announced
}

// Members implements Keeper.
func (l *Lease) Members() []Member {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.memberSnapshot)
}

// Leave implements Keeper.
func (l *Lease) Leave(ctx context.Context) {
	l.leave.Store(true)
	l.post(func() {
		if l.taking {
			l.job() // cancel the acquisition, since partitions that were never acquired need no release
		}
		l.requestPut()
	})
	select {
	case <-l.done:
	case <-ctx.Done():
	}
}

// Run implements Keeper.
func (l *Lease) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer close(l.done)
	defer l.work.Wait()
	defer cancel()
	tick := time.NewTicker(l.o.Beat)
	defer tick.Stop()
	entries := l.watch(ctx)
	for ctx.Err() == nil {
		l.publishSnapshot()
		select {
		case <-ctx.Done():
			return nil
		case e, open := <-entries:
			if !open {
				entries = l.watch(ctx)
				continue
			}
			l.beginIteration()
			l.applyRegistryEntry(ctx, e)
		case <-l.wake:
			l.beginIteration()
			for _, f := range l.drainMailbox() {
				f()
			}
		case <-tick.C:
			l.beginIteration()
			l.beat(ctx)
		}
		l.flushPut(ctx)
		if l.failed != nil {
			return l.failed
		}
		if l.reconcile(ctx) {
			l.remove(ctx)
			l.publishSnapshot()
			return nil
		}
	}
	return nil
}

// beginIteration records the current time for use throughout one iteration of Run,
// even if the process pauses during it, and detects an expired lease.
func (l *Lease) beginIteration() {
	l.now = time.Now()
	if l.lapsed || l.ownEntrySeenAt.IsZero() || int64(l.now.Sub(l.base)) < l.until.Load() {
		return
	}
	l.o.Log.Error("this engine's lease expired because NATS did not respond or the process was suspended; releasing all partitions",
		"partitions", l.held.Partitions.Len(), "singletons", l.held.Singletons)
	l.lapsed = true
	l.ownEntrySeenAt = time.Time{} // acquire nothing until our view of the registry is current again
	if l.job != nil {
		l.job()
	}
}

// beat does the periodic work of each heartbeat.
func (l *Lease) beat(ctx context.Context) {
	l.requestPut()
	if l.watchStalled() {
		l.cancelWatch() // closes the channel, so Run restarts the watch
	}
	l.removeDeadEntries(ctx)
	if l.caughtUp && l.now.Sub(l.keyPut) > keyRefresh {
		l.putTaskKey(ctx)
	}
}

// publishSnapshot updates the copy of the state that other goroutines read.
func (l *Lease) publishSnapshot() {
	var others []Member
	for key, s := range l.seen {
		if key != l.key && l.alive(s) {
			others = append(others, s.m)
		}
	}
	slices.SortFunc(others, func(a, b Member) int { return strings.Compare(a.Instance, b.Instance) })
	me, told := l.me, l.me.Holds
	me.Holds, me.Leaving, me.Health = l.held, l.leave.Load(), l.o.Health()
	keys := l.publicKeys(others)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.memberSnapshot, l.holding, l.announced, l.keys = append([]Member{me}, others...), l.held, told, keys
}

// encode increments the counter and returns this engine's current entry.
func (l *Lease) encode() ([]byte, error) {
	l.me.Counter++
	l.me.Leaving = l.leave.Load()
	l.me.Holds = l.held.Union(l.claims)
	l.me.Health = l.o.Health().bounded()
	return json.Marshal(l.me)
}

// requestPut schedules a write of this engine's entry.
func (l *Lease) requestPut() { l.putPending = true }

// flushPut writes the entry if a write was requested and none is in flight.
func (l *Lease) flushPut(ctx context.Context) {
	if !l.putPending || l.putting || !l.caughtUp {
		return
	}
	value, err := l.encode()
	if err != nil { // unreachable: strings and numbers always encode
		l.failed = err
		return
	}
	l.putPending, l.putting = false, true
	last, began := l.revision, l.now
	l.began = began
	l.work.Go(func() {
		one, cancel := context.WithTimeout(ctx, l.o.Expiry/2)
		defer cancel()
		revision, err := l.o.Registry.Put(one, l.key, value, last)
		l.post(func() { l.putDone(revision, began, err) })
	})
}

func (l *Lease) putDone(revision uint64, began time.Time, err error) {
	l.putting = false
	if err != nil {
		if !errors.Is(err, ErrConflict) { // a conflict is not logged: either an earlier write of ours succeeded, or the watch will report ErrReplaced
			l.o.Log.Warn("could not renew this engine's lease; retrying", "error", err)
		}
		l.await(1) // the watch will deliver the current entry
		return
	}
	l.renewed(began)
	l.revision = max(l.revision, revision)
	if s := l.seen[l.key]; s == nil || s.revision < revision {
		l.await(revision)
	}
}

// renewed extends the lease after a successful put that started at began.
func (l *Lease) renewed(began time.Time) {
	if !l.lapsed {
		l.until.Store(max(l.until.Load(), int64(began.Add(l.o.Expiry).Sub(l.base))))
	}
}

// await notes that the watch should soon deliver our entry at this revision or later.
func (l *Lease) await(revision uint64) {
	if l.awaited == 0 {
		l.stored = time.Now()
	}
	l.awaited = revision
}

// watchStalled reports whether a stored entry is overdue on the watch. That means that
// the server has lost the watch, as it does when it restarts.
func (l *Lease) watchStalled() bool {
	return l.awaited > 0 && time.Since(l.stored) > 2*l.o.Beat
}

// remove deletes this engine's entry after it has left.
func (l *Lease) remove(ctx context.Context) {
	one, cancel := context.WithTimeout(ctx, l.o.Expiry/2)
	defer cancel()
	if err := l.o.Registry.Delete(one, l.key, l.revision); err != nil {
		l.o.Log.Warn("could not remove this engine's lease, which will expire", "error", err)
	}
}

// watch streams registry entries until ctx ends. The channel is closed when the watch
// must be restarted.
func (l *Lease) watch(ctx context.Context) <-chan Entry {
	ctx, l.cancelWatch = context.WithCancel(ctx)
	l.awaited, l.watchSawOwn = 0, false
	out := make(chan Entry)
	l.work.Go(func() {
		defer close(out)
		defer repeat.Pause(ctx, l.o.Beat/4)
		in, err := l.o.Registry.Watch(ctx)
		if err != nil {
			if ctx.Err() == nil {
				l.o.Log.Warn("cannot watch the other engines; retrying", "error", err)
			}
			return
		}
		for e := range in {
			select {
			case out <- e:
			case <-ctx.Done():
				return
			}
		}
	})
	return out
}
