package janitor_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit/janitor"
	"github.com/penstock-cd/penstock/events/bus"
)

// Needed artifacts are kept forever. Others are kept until space is low or, in a store
// without a limit, until they are old. A removed artifact is marked as such and can be
// stored again.
func TestUnusedArtifactsAreRemoved(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	w := newBrokerFixture(t, 40<<20) // artifacts get a quarter of the store, or 10 MiB
	store, err := bus.NewArtifacts(w.b.Work)
	if err != nil {
		t.Fatal(err)
	}
	put := func(text string) string {
		t.Helper()
		digest, _, err := store.Put(t.Context(), "x", strings.NewReader(strings.Repeat(text, 3<<20)))
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		return digest
	}
	needed, later := map[string]bool{}, time.Duration(0)
	// Use a new janitor for each sweep, because one janitor checks ages only once an hour.
	sweep := func() {
		t.Helper()
		a := &janitor.Artifacts{Work: w.work, Needed: func(context.Context) (map[string]bool, error) { return needed, nil },
			Now: func() time.Time { return time.Now().Add(later) }, Log: slog.New(slog.DiscardHandler)}
		if err := a.Sweep(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	is := func(digest string, there bool) {
		t.Helper()
		var out strings.Builder
		err := store.Get(t.Context(), digest, &out)
		if there && err != nil || !there && (!errors.Is(err, bus.ErrNoArtifact) || !strings.Contains(err.Error(), "it was deleted at 20")) {
			t.Errorf("%s after %v: %v, want it there: %t", digest, later, err, there)
		}
	}
	live, idle := put("a"), put("b")
	needed[live] = true
	later = 400 * day
	sweep()
	is(idle, true) // an unused artifact is kept while there is space
	stream, err := w.work.Stream(t.Context(), "OBJ_PENSTOCK_ARTIFACTS")
	if err != nil {
		t.Fatal(err)
	}
	limit := func(bytes int64) {
		t.Helper()
		c := stream.CachedInfo().Config
		c.MaxBytes = bytes
		if _, err := w.work.UpdateStream(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	limit(-1)
	later = 89 * day
	sweep()
	is(idle, true)
	later = 91 * day
	sweep()
	is(idle, false)
	is(live, true)
	limit(stream.CachedInfo().Config.MaxBytes)

	put("b")
	is(idle, true)
	full := put("c") // the artifacts now use 9 of the 10 MiB
	later = 0
	sweep()
	is(full, true) // a new artifact is kept, because a record may be about to refer to it
	if _, _, err := store.Put(t.Context(), "x", strings.NewReader(strings.Repeat("d", 3<<20))); err == nil || !strings.Contains(err.Error(), "penstock server --max-store") {
		t.Errorf("a full store: %v", err)
	}
	later = 2 * time.Hour
	sweep()
	is(idle, false) // the oldest unused artifact is removed first
	is(live, true)
	put("e")
}
