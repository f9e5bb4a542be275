package partition_test

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// startInput returns the input that starts a run of the workflow "job".
func startInput(id string) record.Input {
	return record.Input{ID: "start-" + id, Kind: record.InStart, By: "admin", Admin: true, Start: &record.Start{Run: id, Workflow: "job"}}
}

// wantStopped checks that only the run's partition is stopped.
func (n *node) wantStopped(t *testing.T, id, why string) {
	t.Helper()
	vp := events.Partition(record.Run, id)
	got := n.Stopped()
	if err := got[vp]; err == nil || !strings.Contains(err.Error(), why) {
		t.Errorf("the partition of %s: %v, want %q", id, err, why)
	}
	if len(got) != 1 {
		t.Errorf("stopped: %v", got)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	others := func(alarm string) bool { return !strings.Contains(alarm, events.PartitionNames([]int{vp})+":") }
	if len(n.alarms) == 0 || slices.ContainsFunc(n.alarms, others) {
		t.Errorf("subscribers are told %q, want partition %d", n.alarms, vp)
	}
	a := n.Do(t.Context(), record.Run, id, record.Input{ID: "c", Kind: record.InCancel, By: "admin", Admin: true, Cancel: &events.CancelRun{}})
	if a.Final() || a.Code != events.CodeStopped || !strings.Contains(a.Reason, why) {
		t.Errorf("a command for it is answered %+v", a)
	}
}

// handOver releases all partitions and lets a new engine take them.
func (g *engineGroup) handOver(from *node, name string) *node {
	g.t.Helper()
	if err := from.Release(g.t.Context(), allPartitions()); err != nil {
		g.t.Fatal(err)
	}
	return g.addEngine(name)
}

func TestLostTailStopsOnlyItsPartition(t *testing.T) {
	m := memory.New()
	g := newEngineGroup(t, m)
	a := g.addEngine("a")
	a.mustTake(t, allPartitions()...)
	a.Do(t.Context(), record.Run, "r1", startInput("r1"))
	a.Do(t.Context(), record.Run, "r2", startInput("r2"))
	b := g.handOver(a, "b")
	m.LoseTail(1)
	b.mustTake(t, allPartitions()...)
	b.wantStopped(t, "r2", "the newest records were lost")
	if x := b.Do(t.Context(), record.Run, "r1", startInput("r1")); x.Status != events.StatusAlready {
		t.Errorf("another partition: %+v", x)
	}
}

// The newest record of a quiet partition may have expired while the checkpoint still
// names it. If the audit log shows that it ended a run, nothing was lost.
func TestExpiredRecordIsNotALoss(t *testing.T) {
	for name, c := range map[string]struct {
		hash func(string) string
		good bool
	}{
		"the audit log has it":          {func(hash string) string { return hash }, true},
		"the audit log has another one": {func(string) string { return "another" }, false},
		"the audit log has no such end": {nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			m := memory.New()
			g := newEngineGroup(t, m)
			a := g.addEngine("a")
			a.mustTake(t, allPartitions()...)
			g.completeJobRun("r1")
			vp := events.Partition(record.Run, "r1")
			newest := a.Newest(vp)
			g.ended = func(_ context.Context, asked map[int]uint64) (map[int]string, error) {
				if asked[vp] != newest.Seq || len(asked) != 1 || c.hash == nil {
					return nil, nil
				}
				return map[int]string{vp: c.hash(newest.Hash)}, nil
			}
			b := g.handOver(a, "b")
			m.LoseTail(1)
			b.mustTake(t, allPartitions()...)
			if !c.good {
				b.wantStopped(t, "r1", "the newest records were lost")
				return
			}
			if stopped := b.Stopped(); len(stopped) != 0 {
				t.Fatalf("stopped: %v", stopped)
			}
			g.ended = nil // the checkpoint was replaced, so the audit log is no longer needed
			third := g.handOver(b, "c")
			third.mustTake(t, allPartitions()...)
			if stopped := third.Stopped(); len(stopped) != 0 {
				t.Errorf("stopped at the next takeover: %v", stopped)
			}
		})
	}
}

func TestReusedSequenceStopsPartition(t *testing.T) {
	for name, later := range map[string]func(g *engineGroup, n *node){
		"by a record of the same run": func(g *engineGroup, n *node) { n.Do(g.t.Context(), record.Run, "r2", startInput("r2")) },
		"by a record of another partition": func(g *engineGroup, n *node) {
			n.Do(g.t.Context(), record.Run, "r3", startInput("r3"))
			n.Do(g.t.Context(), record.Run, "r2", startInput("r2"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := memory.New()
			g := newEngineGroup(t, m)
			a := g.addEngine("a")
			a.mustTake(t, allPartitions()...)
			a.Do(t.Context(), record.Run, "r1", startInput("r1"))
			a.Do(t.Context(), record.Run, "r2", startInput("r2"))
			b := g.handOver(a, "b")
			m.LoseTail(1)
			withoutCheckpoints(t, m, func() { // an engine that sees no checkpoints writes new records after the loss
				c := startOwnerWith(t, partition.Options{Journal: m.Open(), Catalogs: staticCatalogs{compile(t, definitions)}, Instance: "c", Beat: time.Second, BeatOut: time.Minute})
				later(g, &node{Owner: c.Owner})
				c.Close(t.Context())
			})
			b.mustTake(t, allPartitions()...)
			b.wantStopped(t, "r2", "does not match the checkpoint")
		})
	}
}

// withoutCheckpoints runs f as if there were no checkpoints.
func withoutCheckpoints(t *testing.T, m *memory.Store, f func()) {
	t.Helper()
	j := m.Open()
	stored, err := j.LoadCheckpoints(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	none := map[int][]byte{}
	for vp := range stored {
		none[vp] = []byte("{}")
	}
	if err := j.Checkpoint(t.Context(), none); err != nil {
		t.Fatal(err)
	}
	f()
	if err := m.Open().Checkpoint(t.Context(), stored); err != nil {
		t.Fatal(err)
	}
}

// appendModified appends a modified copy of a run's last record.
func appendModified(t *testing.T, m *memory.Store, id string, change func(fields map[string]any)) {
	t.Helper()
	j := m.Open()
	subject := events.LogSubject(record.Run, id)
	last, err := j.Last(t.Context(), subject)
	if err != nil {
		t.Fatal(err)
	}
	var fields map[string]any
	if err := json.Unmarshal(last.Data, &fields); err != nil {
		t.Fatal(err)
	}
	fields["v"], fields["prev"] = fields["v"].(float64)+1, record.Hash(last.Data)
	change(fields)
	p, err := json.Marshal(fields)
	if err != nil {
		t.Fatal(err)
	}
	appendRaw(t, m, id, p)
}

// appendRaw stores bytes as a record of a run.
func appendRaw(t *testing.T, m *memory.Store, id string, p []byte) {
	t.Helper()
	j := m.Open()
	vp := events.Partition(record.Run, id)
	if err := j.Own(t.Context(), []int{vp}, []byte("meddler")); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	j.Append(vp, events.LogSubject(record.Run, id), p, func(_ uint64, err error) { done <- err })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func TestTake_InvalidRecordStopsPartition(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(fields map[string]any)
		why    string
	}{
		"newer format":          {func(f map[string]any) { f["f"] = record.FormatVersion + 1 }, "upgrade Penstock"},
		"unknown aggregate":     {func(f map[string]any) { f["agg"] = "novel" }, ""},
		"of another run":        {func(f map[string]any) { f["id"] = "r9" }, "the record belongs to run r9"},
		"with a hole before it": {func(f map[string]any) { f["v"] = 9 }, "version 9 does not follow the previous record, version 1"},
		"that follows another":  {func(f map[string]any) { f["prev"] = "00" }, "version 2 does not follow the previous record, version 1"},
		"that follows none":     {func(f map[string]any) { delete(f, "prev") }, "inconsistent with its previous hash"},
		"unreadable state":      {func(f map[string]any) { f["state"] = "x" }, "cannot unmarshal"},
	} {
		t.Run(name, func(t *testing.T) {
			m := memory.New()
			g := newEngineGroup(t, m)
			a := g.addEngine("a")
			a.mustTake(t, allPartitions()...)
			a.Do(t.Context(), record.Run, "r1", startInput("r1"))
			appendModified(t, m, "r1", c.change)
			b := g.addEngine("b") // engine a never released its partitions, so its checkpoint may be stale
			b.mustTake(t, allPartitions()...)
			b.wantStopped(t, "r1", c.why)
		})
	}
	t.Run("that is no record at all", func(t *testing.T) {
		m := memory.New()
		g := newEngineGroup(t, m)
		appendRaw(t, m, "r1", []byte{0, 1, 2})
		b := g.addEngine("b")
		b.mustTake(t, allPartitions()...)
		b.wantStopped(t, "r1", "record")
	})
}

func TestUnreadableCheckpointStopsPartition(t *testing.T) {
	m := memory.New()
	vp := events.Partition(record.Run, "r1")
	if err := m.Open().Checkpoint(t.Context(), map[int][]byte{vp: []byte("{")}); err != nil {
		t.Fatal(err)
	}
	n := newEngineGroup(t, m).addEngine("a")
	n.mustTake(t, allPartitions()...)
	n.wantStopped(t, "r1", "cannot parse the checkpoint")
}

// A partition stops if a record that its owner has read disappears before any
// checkpoint refers to it. Only a running owner can detect this loss.
func TestRecordOlderThanCachedStopsPartition(t *testing.T) {
	m := memory.New()
	g := newEngineGroup(t, m)
	a := g.addEngine("a")
	a.mustTake(t, allPartitions()...)
	a.Do(t.Context(), record.Run, "r1", startInput("r1"))
	a.Do(t.Context(), record.Run, "r1", record.Input{ID: "s", Kind: record.InAttemptStart, By: "worker:w", Attempt: &record.Attempt{Task: g.firstTaskID("r1"), Worker: "w"}})
	m.LoseTail(1)
	injectFaultOnce(m, "r1", memory.UnknownLost)
	if x := a.Do(t.Context(), record.Run, "r1", record.Input{ID: "f", Kind: record.InCancel, By: "admin", Admin: true, Cancel: &events.CancelRun{}}); x.Final() {
		t.Errorf("it is decided on what is not there: %+v", x)
	}
	a.wantStopped(t, "r1", "the last record is not the last one acknowledged")
}

// A partition restored from a backup stays stopped until an administrator confirms it.
func TestRestoredPartitionIsStoppedUntilNewEpoch(t *testing.T) {
	m := memory.New()
	g := newEngineGroup(t, m)
	a := g.addEngine("a")
	a.mustTake(t, allPartitions()...)
	a.Do(t.Context(), record.Run, "r1", startInput("r1"))
	b := g.handOver(a, "b")
	vp := events.Partition(record.Run, "r1")
	own := m.Open()
	if err := own.Own(t.Context(), []int{vp}, []byte("restore")); err != nil {
		t.Fatal(err)
	}
	if err := own.Checkpoint(t.Context(), map[int][]byte{vp: []byte(`{"stop":"restored from a backup"}`)}); err != nil {
		t.Fatal(err)
	}
	b.mustTake(t, allPartitions()...)
	b.wantStopped(t, "r1", "restored from a backup")
	meanwhile := func(partition.Epoch) error { // the partition must stay stopped until the new epoch has started
		if b.Stopped()[vp] == nil {
			t.Error("it is not said to be stopped any more, and does not go on yet")
		}
		again := b.NewEpoch(t.Context(), vp, func(partition.Epoch) error { return nil })
		if again == nil || !strings.Contains(again.Error(), "already starting") {
			t.Errorf("a second epoch meanwhile: %v", again)
		}
		return nil
	}
	if err := b.NewEpoch(t.Context(), vp, meanwhile); err != nil {
		t.Fatal(err)
	}
	if got := b.Stopped(); len(got) != 0 {
		t.Errorf("still stopped: %v", got)
	}
}

// Older versions stopped a partition when a decision replayed differently. Such a
// partition resumes automatically; one that was stopped for a loss does not.
func TestPartitionStoppedForReplayMismatchResumes(t *testing.T) {
	m := memory.New()
	g := newEngineGroup(t, m)
	a := g.addEngine("a")
	a.mustTake(t, allPartitions()...)
	a.Do(t.Context(), record.Run, "r1", startInput("r1"))
	a.Do(t.Context(), record.Run, "r2", startInput("r2"))
	differs, lost := events.Partition(record.Run, "r1"), events.Partition(record.Run, "r2")
	a.Stop(differs, errors.New("run r1: record 1: decided again, its state differ: stored …ship.yaml…, again …release.yaml…"))
	a.Stop(lost, errors.New("run r2: the audit log has version 2, the newest in the store is 1: records were lost"))
	b := g.handOver(a, "b")
	b.mustTake(t, allPartitions()...)
	b.wantStopped(t, "r2", "records were lost")
	if x := b.Do(t.Context(), record.Run, "r1", cancelInput()); x.Status != events.StatusApplied {
		t.Errorf("a command for the other: %+v", x)
	}
}
