package engine

import (
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/events"
)

// startStandalone starts an engine with the embedded server and lazy syncing.
func startStandalone(t testing.TB, prepare ...func(*Engine)) *testEngine {
	return startEngineAndWait(t, "", "one", append([]func(*Engine){func(e *Engine) { e.o.Listen, e.o.Sync = "127.0.0.1:0", "lazy" }}, prepare...)...)
}

// readAllEvents reads all pages of events, and returns the ID and type of each.
func (m *testEngine) readAllEvents(t *testing.T, q events.ReadEvents) (list []string) {
	t.Helper()
	for {
		var page events.EventPage
		m.mustRequest(t, events.VerbEvents, q, &page)
		for i, e := range page.Events {
			list = append(list, e.ID+" "+events.ShortType(e.Type))
			if i < len(page.Cursors)-1 && page.Cursors[i] >= page.Next {
				t.Errorf("the cursor %d of an event stands behind that of its page, %d", page.Cursors[i], page.Next)
			}
		}
		if page.Next == q.After {
			return list
		}
		q.After = page.Next
	}
}

func TestRunEvents_CompleteInBusyStream(t *testing.T) {
	t.Parallel()
	m := startStandalone(t)
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: approvalWorkflowYAML}}}, nil)
	var r events.RunView
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "s", Workflow: "asking"}, &r)
	for i := range 10_500 {
		if _, err := m.js.notify.PublishAsync("penstock.out.default.=.=.other", []byte(`{"specversion":"1.0","id":"x","source":"y","type":"z"}`), jetstream.WithStallWait(time.Minute)); err != nil {
			t.Fatal(i, err)
		}
	}
	<-m.js.notify.PublishAsyncComplete()
	m.mustRequest(t, events.VerbCancel, events.CancelRun{ID: "c", Run: r.ID}, nil)
	m.awaitOutcome(t, r.ID, events.Cancelled)

	var want []string
	eventually(t, "the end of the run is published", func() bool {
		want = m.readAllEvents(t, events.ReadEvents{Run: r.ID})
		return len(want) > 0 && want[len(want)-1][len(want[len(want)-1])-len("run.finished"):] == "run.finished"
	})
	for _, limit := range []int{1, 3, 0} {
		if got := m.readAllEvents(t, events.ReadEvents{Run: r.ID, Whole: true, Limit: limit}); !slices.Equal(got, want) {
			t.Errorf("in pages of %d: %q, want %q", limit, got, want)
		}
	}
	finished := m.readAllEvents(t, events.ReadEvents{Run: r.ID, Whole: true, Types: []string{"run.finished"}})
	if !slices.Equal(finished, want[len(want)-1:]) {
		t.Errorf("of one type: %q", finished)
	}

	// Simulate the store a day later, when the older records remain only in the audit
	// log.
	subject := events.LogSubject("run", r.ID)
	eventually(t, "the audit log has the run", func() bool {
		last, err := m.log.Last(t.Context(), subject)
		at, unknown := audit.Position(t.Context(), m.audit)
		return err == nil && unknown == nil && at >= last.Seq
	})
	log, err := m.js.engine.Stream(t.Context(), events.StreamLog)
	if err != nil {
		t.Fatal(err)
	}
	if err := log.Purge(t.Context(), jetstream.WithPurgeSubject(subject), jetstream.WithPurgeKeep(1)); err != nil {
		t.Fatal(err)
	}
	for _, limit := range []int{1, 0} {
		if got := m.readAllEvents(t, events.ReadEvents{Run: r.ID, Whole: true, Limit: limit}); !slices.Equal(got, want) {
			t.Errorf("from the audit log, in pages of %d: %q, want %q", limit, got, want)
		}
	}
}
