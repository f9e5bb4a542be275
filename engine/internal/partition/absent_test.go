package partition_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/events"
)

// Starting a new run does not read from the store. A run that this engine or the
// previous one already started is recognized as a duplicate.
func TestStart_SkipsStoreReadAndDetectsDuplicate(t *testing.T) {
	m := memory.New()
	begin := func() (*fixture, *sync.Map) {
		asked, seen := &sync.Map{}, &sync.Map{}
		j := &hookedJournal{Journal: m.Open(), onLast: func(subject string) error { asked.Store(subject, true); return nil }}
		f := startOwnerWith(t, partition.Options{Journal: j, Catalogs: staticCatalogs{compile(t, definitions)}, Instance: "e",
			Index: fakeDeps{observe: func(e partition.Entry) { seen.Store(e.Aggregate+e.ID, true) },
				absent: func(agg, id string) bool { _, there := seen.Load(agg + id); return !there }}})
		return f, asked
	}
	f, asked := begin()
	if a := f.startRun(t, "r1", "job"); a.Status != events.StatusApplied {
		t.Fatalf("the start: %+v", a)
	}
	if _, ok := asked.Load(events.LogSubject("run", "r1")); ok {
		t.Error("the store was asked for a run that there cannot be")
	}
	if a := f.startRun(t, "r1", "job"); a.Status != events.StatusAlready {
		t.Errorf("the start repeated: %+v", a)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	f.Close(ctx)
	f, asked = begin()
	if a := f.startRun(t, "r1", "job"); a.Status != events.StatusAlready {
		t.Errorf("the start repeated after a restart: %+v", a)
	}
	if _, ok := asked.Load(events.LogSubject("run", "r1")); !ok {
		t.Error("the store was not asked for a run that there is")
	}
}
