package partition_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// countingJournal counts calls to Last.
type countingJournal struct {
	journal.Journal
	n atomic.Int64
}

func (l *countingJournal) Last(ctx context.Context, subject string) (journal.Entry, error) {
	l.n.Add(1)
	return l.Journal.Last(ctx, subject)
}

// States over the size limit are evicted and reload unchanged. Small states stay
// cached.
func TestStatesOverLimitAreEvictedAndReloaded(t *testing.T) {
	const runs = 40
	for name, limit := range map[string]int64{"small": 0, "large": 4096} {
		t.Run(name, func(t *testing.T) {
			log := &countingJournal{Journal: memory.New().Open()}
			f := startOwnerWith(t, partition.Options{Journal: log, Catalogs: staticCatalogs{compile(t, definitions)}, Instance: "e1", Resident: limit})
			for i := range runs {
				if a := f.startRun(t, fmt.Sprint("r", i), "job"); a.Status != events.StatusApplied {
					t.Fatalf("%+v", a)
				}
			}
			begun := log.n.Load()
			readAll := func() {
				for i := range runs {
					if s := f.runState(t, fmt.Sprint("r", i)); s == nil || s.Done() {
						t.Fatalf("run %d is %+v", i, s)
					}
				}
			}
			readAll()
			if limit == 0 {
				if n := log.n.Load(); n != begun {
					t.Errorf("%d states were read again", n-begun)
				}
				return
			}
			for deadline := time.Now().Add(20 * time.Second); log.n.Load() == begun && time.Now().Before(deadline); {
				readAll()
			}
			if log.n.Load() == begun {
				t.Fatal("no state was read again")
			}
			// An evicted run continues normally.
			for i := range runs {
				in := record.Input{ID: "c", Kind: record.InCancel, By: "admin", Admin: true, Cancel: &events.CancelRun{ID: "c", Run: fmt.Sprint("r", i)}}
				if a := f.Do(t.Context(), record.Run, in.Cancel.Run, in); a.Status != events.StatusApplied || a.Record != 2 {
					t.Errorf("run %d: %+v", i, a)
				}
			}
		})
	}
}
