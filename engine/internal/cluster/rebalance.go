package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func newIncarnationID() string { return rand.Text()[:10] }

// applyRegistryEntry updates the lease's view with one entry from the watch.
func (l *Lease) applyRegistryEntry(ctx context.Context, e Entry) {
	switch {
	case e.Caught:
		if !l.watchSawOwn {
			l.revision = 0 // the registry has no entry for this engine
		}
		l.caughtUp = true
		l.requestPut()
		l.putTaskKey(ctx)
	case strings.HasPrefix(e.Key, keyPrefix):
		l.applyTaskKeyEntry(e)
	case strings.HasPrefix(e.Key, enginePrefix):
		l.applyEngineEntry(ctx, e)
	}
}

func (l *Lease) applyEngineEntry(ctx context.Context, e Entry) {
	own := e.Key == l.key
	if own {
		l.watchSawOwn, l.revision = true, e.Revision
		if e.Revision >= l.awaited {
			l.awaited = 0
		}
	}
	if e.Value == nil {
		delete(l.seen, e.Key)
		if own { // another engine considered this one dead and removed its entry, so write it again
			l.requestPut()
		}
		return
	}
	m, err := decodeMember(e.Value)
	if err != nil {
		l.o.Log.Warn("skipped an unreadable engine entry", "key", e.Key, "error", err)
		l.seen[e.Key] = &observedMember{revision: e.Revision, foreign: true}
		return
	}
	s := l.seen[e.Key]
	if s == nil {
		s = &observedMember{changed: l.clock}
		l.seen[e.Key] = s
	}
	if s.m.Counter != m.Counter || s.m.Life != m.Life {
		s.changed = l.clock
	}
	s.m, s.revision, s.at, s.foreign = m, e.Revision, e.At, false
	switch {
	case own && m.Life == l.me.Life:
		l.observeOwnEntry(ctx, e.At)
	case own && l.joined:
		l.failed = ErrReplaced
	}
}

// observeOwnEntry handles our own entry arriving on the watch. That proves that the
// registry works and that our view is at least as recent as the entry.
func (l *Lease) observeOwnEntry(ctx context.Context, at time.Time) {
	if !l.ownEntrySeenAt.IsZero() {
		l.clock += min(l.now.Sub(l.ownEntrySeenAt), 2*l.o.Beat)
	}
	if l.seen[l.key].m.Counter == l.me.Counter {
		l.renewed(l.began)
	}
	if l.Valid() {
		l.ownEntrySeenAt = l.now
	}
	if !l.joined {
		l.joined = true
		l.expireStaleMembers(at)
		l.clearTaskKeys(ctx, at)
	}
	if !l.claims.Empty() && !l.confirmed && l.seen[l.key].m.Counter >= l.claimed {
		l.confirmClaims()
	}
}

// confirmClaims drops the claims that another engine made first.
func (l *Lease) confirmClaims() {
	for key, s := range l.seen {
		if key != l.key && l.alive(s) {
			l.claims = l.claims.Minus(s.m.Holds)
		}
	}
	l.confirmed = !l.claims.Empty()
	if !l.confirmed {
		l.requestPut()
	}
}

// expireStaleMembers immediately marks engines as dead if they had already been silent
// past the expiry when we joined. It uses the server's clock, which timestamps all
// entries. If that clock is wrong, the fence still decides ownership.
func (l *Lease) expireStaleMembers(now time.Time) {
	for key, s := range l.seen {
		if key != l.key && now.Sub(s.at) > l.o.Expiry {
			s.changed = l.clock - l.o.Expiry
		}
	}
}

// alive reports whether an engine counts as alive.
func (l *Lease) alive(s *observedMember) bool { return !s.foreign && l.clock-s.changed < l.o.Expiry }

// members returns the live engines, with what each holds or claims.
func (l *Lease) members() []Member {
	me := l.me
	me.Leaving, me.Holds = l.leave.Load(), l.held.Union(l.claims)
	all := []Member{me}
	for key, s := range l.seen {
		if key != l.key && l.alive(s) {
			all = append(all, s.m)
		}
	}
	return all
}

// reconcile starts the next action, if none is in progress. It reports whether this
// engine has left the cluster.
func (l *Lease) reconcile(ctx context.Context) (left bool) {
	switch {
	case l.job != nil:
	case l.lapsed || l.leave.Load():
		l.claims, l.confirmed = Set{}, false
		if !l.held.Empty() {
			l.release(ctx, l.held)
			break
		}
		if l.lapsed = false; !l.leave.Load() {
			l.requestPut()
		}
		return l.leave.Load() && !l.putting
	case l.ownEntrySeenAt.IsZero() || !l.Valid():
	default:
		l.rebalance(ctx)
	}
	return false
}

// rebalance takes the next step toward the desired assignment.
func (l *Lease) rebalance(ctx context.Context) {
	take, release := Decide(l.me.Instance, l.members())
	take, release = take.Minus(l.inCooldown()), release.Intersect(l.held)
	switch {
	case !release.Empty():
		l.release(ctx, release)
	case l.confirmed:
		l.take(ctx)
	case !l.claims.Empty():
	case !take.Empty():
		l.claims, l.claimed = take, l.me.Counter+1
		l.requestPut()
		l.flushPut(ctx)
	default:
		l.markSettled()
	}
}

// markSettled signals that the initial takeover is complete. It publishes the
// snapshot first, because callers that wait on Settled call Held next.
func (l *Lease) markSettled() {
	select {
	case <-l.settled:
	default:
		l.publishSnapshot()
		close(l.settled)
	}
}

// startJob runs do in the background and passes its result to done on Run's goroutine.
func (l *Lease) startJob(ctx context.Context, do func(ctx context.Context) error, done func(error)) {
	ctx, l.job = context.WithCancel(ctx)
	l.work.Go(func() {
		err := do(ctx)
		l.post(func() {
			l.job()
			l.job = nil
			done(err)
		})
	})
}

// slowTakeThreshold is how long a takeover may run before a warning is logged.
const slowTakeThreshold = 30 * time.Second

// take acquires the confirmed claims. Singletons start first, because they do not
// depend on the partitions.
func (l *Lease) take(ctx context.Context) {
	claims := l.claims
	l.taking, l.lost = true, Set{}
	l.startJob(ctx, func(ctx context.Context) error {
		for _, name := range claims.Singletons {
			l.o.Callbacks.Start(name)
		}
		if claims.Partitions.Len() == 0 {
			return nil
		}
		late := time.AfterFunc(slowTakeThreshold, func() {
			l.o.Log.Warn("partition takeover is slow; runs in these partitions are waiting", "partitions", claims.Partitions.Len(), "for", slowTakeThreshold)
		})
		defer late.Stop()
		return l.o.Callbacks.Take(ctx, claims.Partitions.List())
	}, l.finishTake)
}

// finishTake applies the result of take.
func (l *Lease) finishTake(err error) {
	got := l.claims
	if err != nil {
		if !l.leave.Load() && !l.lapsed { // do not log an error caused by leaving the cluster or by an expired lease
			l.o.Log.Error("could not take over partitions; retrying", "partitions", got.Partitions.Len(), "error", err)
		}
		failed := Set{Partitions: got.Partitions}
		l.startCooldown(failed)
		got = got.Minus(failed)
	}
	l.held = l.held.Union(got.Minus(l.lost))
	l.claims, l.confirmed, l.taking = Set{}, false, false
	if !got.Empty() {
		l.o.Log.Info("took over partitions", "partitions", got.Partitions.Len(), "singletons", got.Singletons, "held", l.held.Partitions.Len())
	}
	l.requestPut()
}

// releaseTimeout limits how long in-flight work may delay the release of partitions.
const releaseTimeout = 20 * time.Second

// release gives up the given partitions and singletons, and announces the release
// once it is complete.
func (l *Lease) release(ctx context.Context, gone Set) {
	limit := releaseTimeout
	if l.lapsed {
		limit = l.o.Beat // do not wait long: either other engines own the partitions by now, or no engine can write
	}
	l.startJob(ctx, func(ctx context.Context) error {
		for _, name := range gone.Singletons {
			l.o.Callbacks.Stop(name)
		}
		if gone.Partitions.Len() == 0 {
			return nil
		}
		ctx, cancel := context.WithTimeout(ctx, limit) // the timeout starts only after the singletons have stopped
		defer cancel()
		return l.o.Callbacks.Release(ctx, gone.Partitions.List())
	}, func(err error) {
		if err != nil {
			l.o.Log.Warn("could not release partitions cleanly; the next owner will finish their work", "error", err)
		}
		l.held = l.held.Minus(gone)
		l.o.Log.Info("released partitions", "partitions", gone.Partitions.Len(), "singletons", gone.Singletons, "held", l.held.Partitions.Len())
		l.requestPut()
	})
}

// startCooldown keeps this engine from retaking the partitions immediately.
func (l *Lease) startCooldown(s Set) {
	for _, vp := range s.Partitions.List() {
		l.cooling[vp] = l.now.Add(2 * l.o.Beat)
	}
}

func (l *Lease) inCooldown() (s Set) {
	for vp, until := range l.cooling {
		if l.now.After(until) {
			delete(l.cooling, vp)
			continue
		}
		s = s.Union(Partitions(vp))
	}
	return s
}

// removeDeadEntries removes the entries of engines that have been dead for a long
// time.
func (l *Lease) removeDeadEntries(ctx context.Context) {
	for key, s := range l.seen {
		if key == l.key || s.foreign || s.removing || l.clock-s.changed < 20*l.o.Expiry {
			continue
		}
		s.removing = true
		l.deleteEntry(ctx, key, s.revision)
	}
}

// deleteEntry deletes an entry if it is still at the given revision.
func (l *Lease) deleteEntry(ctx context.Context, key string, revision uint64) {
	l.work.Go(func() {
		one, cancel := context.WithTimeout(ctx, l.o.Expiry)
		defer cancel()
		if err := l.o.Registry.Delete(one, key, revision); err != nil && !errors.Is(err, ErrConflict) && ctx.Err() == nil {
			l.o.Log.Warn("could not remove an unused registry entry", "key", key, "error", err)
		}
	})
}

// Task keys outlive their engine, because tasks that it signed may still be waiting
// for a worker.
const (
	keyPrefix   = "key."
	keyRefresh  = 24 * time.Hour
	keyLifetime = 30 * keyRefresh
)

type taskKey struct {
	public   string
	revision uint64
	at       time.Time
}

func (l *Lease) applyTaskKeyEntry(e Entry) {
	if e.Value == nil {
		delete(l.taskKeys, e.Key)
		return
	}
	l.taskKeys[e.Key] = taskKey{string(e.Value), e.Revision, e.At}
}

// putTaskKey publishes this engine's public task key.
func (l *Lease) putTaskKey(ctx context.Context) {
	if l.me.TaskKey == "" {
		return
	}
	l.keyPut = l.now
	key, known := keyPrefix+events.Token(l.me.TaskKey), uint64(0)
	if k, ok := l.taskKeys[key]; ok {
		known = k.revision
	}
	l.work.Go(func() {
		one, cancel := context.WithTimeout(ctx, l.o.Expiry)
		defer cancel()
		if _, err := l.o.Registry.Put(one, key, []byte(l.me.TaskKey), known); err != nil && ctx.Err() == nil {
			l.o.Log.Warn("could not send the task signing key to the other engines", "error", err)
		}
	})
}

// clearTaskKeys removes keys that have been unused for so long that no task signed
// with them can still be queued.
func (l *Lease) clearTaskKeys(ctx context.Context, now time.Time) {
	for key, k := range l.taskKeys {
		if now.Sub(k.at) > keyLifetime && k.public != l.me.TaskKey {
			l.deleteEntry(ctx, key, k.revision)
		}
	}
}

// publicKeys returns our key, then the keys in the registry and those of live engines.
func (l *Lease) publicKeys(others []Member) []string {
	var list []string
	for _, k := range l.taskKeys {
		list = append(list, k.public)
	}
	for _, m := range others {
		list = append(list, m.TaskKey)
	}
	slices.Sort(list)
	list = slices.DeleteFunc(slices.Compact(list), func(k string) bool { return k == "" || k == l.me.TaskKey })
	return append([]string{l.me.TaskKey}, list...)
}
