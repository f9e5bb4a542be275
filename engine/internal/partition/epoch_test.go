package partition_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// cancelInput returns the input that cancels a run.
func cancelInput() record.Input {
	return record.Input{ID: "c", Kind: record.InCancel, By: "admin", Admin: true, Cancel: &events.CancelRun{}}
}

func TestNewEpoch_ResumesPartitionPermanently(t *testing.T) {
	m := memory.New()
	g := newEngineGroup(t, m)
	a := g.addEngine("a")
	a.mustTake(t, allPartitions()...)
	a.Do(t.Context(), record.Run, "r1", startInput("r1"))
	b := g.handOver(a, "b")
	m.LoseTail(1)
	b.mustTake(t, allPartitions()...)
	b.wantStopped(t, "r1", "the newest records were lost")
	vp := events.Partition(record.Run, "r1")

	no := errors.New("the audit log cannot be written")
	if err := b.NewEpoch(t.Context(), vp, func(partition.Epoch) error { return no }); !errors.Is(err, no) {
		t.Fatalf("a loss that is not recorded: %v", err)
	}
	b.wantStopped(t, "r1", "the newest records were lost")

	var told partition.Epoch
	if err := b.NewEpoch(t.Context(), vp, func(e partition.Epoch) error { told = e; return nil }); err != nil {
		t.Fatal(err)
	}
	if told.Partition != vp || told.Known.Last == 0 || told.Known.Hash == "" || told.Newest.Seq != 0 || !strings.Contains(told.Stopped, "lost") {
		t.Errorf("told: %+v", told)
	}
	if x := b.Do(t.Context(), record.Run, "r1", startInput("r1")); x.Status != events.StatusApplied {
		t.Errorf("the run that was lost is started again: %+v", x)
	}
	c := g.handOver(b, "c")
	c.mustTake(t, allPartitions()...)
	if s := c.Stopped(); len(s) > 0 {
		t.Errorf("the next engine stops %v", s)
	}
	if err := c.NewEpoch(t.Context(), vp, func(partition.Epoch) error { return nil }); err == nil || !strings.Contains(err.Error(), "not stopped") {
		t.Errorf("a new epoch of a running partition: %v", err)
	}
}

func TestNewEpoch_ConfirmedGapIsNotReportedAgain(t *testing.T) {
	m := memory.New()
	g := newEngineGroup(t, m)
	a := g.addEngine("a")
	a.mustTake(t, allPartitions()...)
	a.Do(t.Context(), record.Run, "r1", startInput("r1"))
	appendModified(t, m, "r1", func(f map[string]any) { f["v"] = 9 })
	b := g.addEngine("b")
	b.mustTake(t, allPartitions()...)
	b.wantStopped(t, "r1", "version 9 does not follow the previous record, version 1")
	if err := b.NewEpoch(t.Context(), events.Partition(record.Run, "r1"), func(partition.Epoch) error { return nil }); err != nil {
		t.Fatal(err)
	}
	c := g.addEngine("c") // engine c takes over without a release, as if engine b had been killed
	c.mustTake(t, allPartitions()...)
	if x := c.Do(t.Context(), record.Run, "r1", cancelInput()); x.Status != events.StatusApplied || x.Record != 10 {
		t.Errorf("the run goes on: %+v; stopped: %v", x, c.Stopped())
	}
}

func TestNewEpoch_ClosesUnreadableRunAndOthersContinue(t *testing.T) {
	m := memory.New()
	g := newEngineGroup(t, m)
	a := g.addEngine("a")
	a.mustTake(t, allPartitions()...)
	neighbour := idInSamePartition("r1")
	a.Do(t.Context(), record.Run, neighbour, startInput(neighbour))
	appendRaw(t, m, "r1", []byte("{"))
	b := g.addEngine("b")
	b.mustTake(t, allPartitions()...)
	b.wantStopped(t, "r1", "record")
	var told partition.Epoch
	if err := b.NewEpoch(t.Context(), events.Partition(record.Run, "r1"), func(e partition.Epoch) error { told = e; return nil }); err != nil {
		t.Fatal(err)
	}
	if len(told.Unreadable) != 1 || told.Unreadable[0].Subject != events.LogSubject(record.Run, "r1") || told.Unreadable[0].Why == "" {
		t.Errorf("told: %+v", told)
	}
	c := g.handOver(b, "c")
	c.mustTake(t, allPartitions()...)
	if x := c.Do(t.Context(), record.Run, neighbour, cancelInput()); x.Status != events.StatusApplied {
		t.Errorf("its neighbour: %+v", x)
	}
	if x := c.Do(t.Context(), record.Run, "r1", cancelInput()); x.Status != events.StatusError || !strings.Contains(x.Reason, "is unreadable") {
		t.Errorf("the unreadable run: %+v", x)
	}
	if s := c.Stopped(); len(s) > 0 {
		t.Errorf("stopped: %v", s)
	}
}

func TestNewEpoch_RejectsNewerFormat(t *testing.T) {
	for name, change := range map[string]func(map[string]any){
		"a newer form": func(f map[string]any) { f["f"] = record.FormatVersion + 1 },
		"an unknown aggregate": func(f map[string]any) {
			f["agg"] = "moon"
			delete(f, "h")
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := memory.New()
			g := newEngineGroup(t, m)
			a := g.addEngine("a")
			a.mustTake(t, allPartitions()...)
			a.Do(t.Context(), record.Run, "r1", startInput("r1"))
			appendModified(t, m, "r1", change)
			b := g.addEngine("b")
			b.mustTake(t, allPartitions()...)
			err := b.NewEpoch(t.Context(), events.Partition(record.Run, "r1"), func(partition.Epoch) error {
				t.Error("a loss is recorded")
				return nil
			})
			if err == nil || !strings.Contains(err.Error(), "upgrade Penstock") {
				t.Errorf("%v", err)
			}
			if s := b.Stopped(); len(s) != 1 {
				t.Errorf("stopped: %v", s)
			}
		})
	}
}
