package audit

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
)

// slowLog is a LOG that delays every read and tracks the total time.
type slowLog struct {
	delay      time.Duration
	totalDelay time.Duration
	reads      int
}

func (s *slowLog) Select(ctx context.Context, _ string, _ uint64, _ func(journal.Entry) error) error {
	s.totalDelay, s.reads = s.totalDelay+s.delay, s.reads+1
	repeat.Pause(ctx, s.delay)
	return ctx.Err()
}

// Watch waits longer between partitions when reads are slow, and adds no extra delay
// when they are fast.
func TestWatch_LimitsStoreLoad(t *testing.T) {
	t.Parallel()
	const share, span = 0.05, 24 * time.Hour
	for name, takes := range map[string]time.Duration{"large": 5 * time.Second, "small": time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := &slowLog{delay: takes}
				ctx, cancel := context.WithTimeout(t.Context(), span)
				defer cancel()
				Watch(ctx, WatchOptions{Verifier: &Verifier{Log: log, Store: NewMemory(nil)}, Share: share, Owns: func(int) bool { return true }})
				if part := log.totalDelay.Seconds() / span.Seconds(); part > share*1.01 {
					t.Errorf("the store is read for %.3f of the time", part)
				}
				if log.reads < 2*events.Partitions {
					t.Errorf("%d readings in %v", log.reads, span)
				}
			})
		})
	}
}

// corruptedLog is a LOG whose records change after a given time.
type corruptedLog struct {
	journal.Journal
	since time.Time
}

func (r corruptedLog) Select(ctx context.Context, filter string, seq uint64, fn func(journal.Entry) error) error {
	return r.Journal.Select(ctx, filter, seq, func(e journal.Entry) error {
		if time.Now().After(r.since) {
			e.Data[len(e.Data)/2] ^= 2
		}
		return fn(e)
	})
}

// A running engine keeps verifying the partitions that it owns, and stops one whose
// records change. It leaves other partitions to their owners.
func TestWatch_StopsPartitionWithChangedRecords(t *testing.T) {
	t.Parallel()
	l := newLogFixture(t)
	f := newRecordBuilder(t, l)
	vp := f.populate()
	f.startRun("elsewhere")
	l.runUntilCaughtUp(l.newWriter("a"))
	synctest.Test(t, func(t *testing.T) {
		const good, span = 10 * time.Minute, 12 * time.Minute
		changed := time.Now().Add(good)
		stopped := map[int]bool{}
		ctx, cancel := context.WithTimeout(t.Context(), span)
		defer cancel()
		Watch(ctx, WatchOptions{Verifier: &Verifier{Log: corruptedLog{l.log, changed}, Store: l.audit, Definitions: f}, Share: 0.05,
			Owns: func(of int) bool { return of == vp }, Stop: func(of int, err error) {
				if stopped[of] = true; of != vp || err == nil || time.Now().Before(changed) {
					t.Errorf("partition %d is stopped %v before anything was changed: %v", of, time.Until(changed), err)
				}
			}})
		if !stopped[vp] {
			t.Error("nothing was found")
		}
	})
}
