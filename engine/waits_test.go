package engine

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/engine/api"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

func TestSummarizeQueues_MatchesWorkersByPool(t *testing.T) {
	worker := func(pool string, busy int, kinds ...string) events.WorkerInfo {
		return events.WorkerInfo{Pool: pool, Hello: events.Hello{Kinds: kinds, Busy: busy, Slots: 2}}
	}
	got := summarizeQueues([]run.Wait{{Pool: "a", Kind: "build", Since: 2000}, {Pool: "a", Kind: "build", Since: 1000}, {Pool: "b", Kind: "build", Since: 3000}, {Pool: "b", Kind: "test", Since: 4000}},
		[]events.WorkerInfo{worker("a", 2, "build"), worker("b", 1, "test"), worker("c", 0, "build")})
	want := []api.Queue{{Kind: "build", Workers: "busy", Tasks: 2, Since: time.UnixMilli(1000)}, {Kind: "build", Workers: "none", Tasks: 1, Since: time.UnixMilli(3000)},
		{Kind: "test", Workers: "free", Tasks: 1, Since: time.UnixMilli(4000)}}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestWaitStats_TracksOldestApproval(t *testing.T) {
	m := startStandalone(t)
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: approvalWorkflowYAML}}}, nil)
	began := time.Now().Truncate(time.Millisecond)
	var r events.RunView
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "s", Workflow: "asking"}, &r)
	m.scanWaitingRuns(t.Context())
	if asked, _ := m.waitStats.snapshot(); asked.Before(began) || asked.After(time.Now()) {
		t.Errorf("the approval was asked for at %v, not at %v", asked, began)
	}
	m.mustRequest(t, events.VerbCancel, events.CancelRun{ID: "c", Run: r.ID}, nil)
	m.awaitOutcome(t, r.ID, events.Cancelled)
	m.scanWaitingRuns(t.Context())
	if asked, _ := m.waitStats.snapshot(); !asked.IsZero() {
		t.Errorf("an approval still waits since %v", asked)
	}
}
