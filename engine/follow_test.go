package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/bench"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// The newest message in the log may be something other than a record, such as a
// write probe that readers never receive. The follower must not wait for it.
func TestLogFollower_LastSequenceIgnoresNonRecords(t *testing.T) {
	log := memory.New().Open()
	defer log.Close(t.Context())
	vp := events.Partition(record.Run, "one")
	if err := log.Own(t.Context(), []int{vp}, []byte("first")); err != nil {
		t.Fatal(err)
	}
	stored := make(chan uint64, 1)
	log.Append(vp, events.LogSubject(record.Run, "one"), []byte("{}"), func(seq uint64, err error) {
		if err != nil {
			t.Error(err)
		}
		stored <- seq
	})
	want := <-stored
	if err := log.Own(t.Context(), []int{vp}, []byte("second")); err != nil {
		t.Fatal(err)
	}
	f := newLogFollower(log, func(partition.Entry) {}, slog.New(slog.DiscardHandler))
	if got, err := f.lastSequence(t.Context()); err != nil || got != want {
		t.Errorf("the last record is %d, %v; want %d", got, err, want)
	}
}

// countingJournal counts the records that are read from each partition.
type countingJournal struct {
	journal.Journal
	read map[int]int
}

func (c *countingJournal) LastPerSubject(ctx context.Context, filters []string, fn func(journal.Entry) error) error {
	return c.Journal.LastPerSubject(ctx, filters, func(e journal.Entry) error {
		c.read[events.LogPartition(e.Subject)]++
		return fn(e)
	})
}

// newTestFollower returns a follower of a log with the given number of runs, the
// log, and how often each run was indexed.
func newTestFollower(t *testing.T, runs int) (*logFollower, *countingJournal, map[string]int) {
	log := &countingJournal{memory.New().Open(), map[int]int{}}
	t.Cleanup(func() { log.Close(context.Background()) })
	if _, err := bench.Fill(t.Context(), log, runs, 1024); err != nil {
		t.Fatal(err)
	}
	indexed := map[string]int{}
	f := newLogFollower(log, func(e partition.Entry) { indexed[e.ID]++ }, slog.New(slog.DiscardHandler))
	if err := f.markStart(t.Context()); err != nil {
		t.Fatal(err)
	}
	return f, log, indexed
}

func partitionRange(first, end int) (vps []int) {
	for vp := first; vp < end; vp++ {
		vps = append(vps, vp)
	}
	return vps
}

// The engine reads a partition's records when it acquires the partition, so the
// follower must not read them again.
func TestLogFollower_SkipsPartitionsBeingAcquired(t *testing.T) {
	for _, taken := range []int{events.Partitions, events.Partitions - 10, 10} {
		f, log, told := newTestFollower(t, 600)
		if err := f.loadInitial(t.Context(), partitionRange(0, taken), func() error { return nil }); err != nil || f.isLoading() {
			t.Fatalf("%v, and something is owed: %v", err, f.isLoading())
		}
		want := 0
		for vp, n := range log.read {
			if vp >= taken {
				want += n
			} else if events.Partitions-taken < 128 { // a follower that needs half of the partitions or more reads the whole log
				t.Errorf("%d records of partition %d are read, which is taken", n, vp)
			}
		}
		if len(told) != want || taken < events.Partitions && want == 0 {
			t.Errorf("%d partitions are taken: %d runs are told, want %d", taken, len(told), want)
		}
		if err := f.awaitCatchUp(t.Context()); err != nil {
			t.Error(err)
		}
	}
}

// Partitions that could not be acquired are still indexed, exactly once.
func TestLogFollower_IndexesPartitionsAfterFailedAcquire(t *testing.T) {
	const runs = 600
	f, _, told := newTestFollower(t, runs)
	failed := errors.New("not taken")
	if err := f.loadInitial(t.Context(), partitionRange(0, 100), func() error { return failed }); !errors.Is(err, failed) || !f.isLoading() {
		t.Fatalf("%v, and something is owed: %v", err, f.isLoading())
	}
	if len(told) == 0 || len(told) == runs {
		t.Fatalf("%d runs are told", len(told))
	}
	if err := f.loadInitial(t.Context(), nil, nil); err != nil || f.isLoading() {
		t.Fatalf("%v, and something is owed: %v", err, f.isLoading())
	}
	if len(told) != runs {
		t.Errorf("%d runs are told, of %d", len(told), runs)
	}
	for id, n := range told {
		if n != 1 {
			t.Errorf("%s is told %d times", id, n)
		}
	}
}

// wantRunCount fails unless the engine lists exactly that many runs.
func (m *testEngine) wantRunCount(t *testing.T, runs int) {
	t.Helper()
	var list events.RunList
	m.mustRequest(t, events.VerbList, events.ListRuns{Limit: 1000}, &list)
	if len(list.Runs) != runs {
		t.Errorf("%s lists %d runs, want %d", m.o.Instance, len(list.Runs), runs)
	}
}

func TestStartup_IndexesAllRuns(t *testing.T) {
	t.Parallel()
	const runs = 24
	external := startExternalNATS(t)
	a := startEngineAndWait(t, external, "a")
	a.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: approvalWorkflowYAML}}}, nil)
	for i := range runs {
		a.mustRequest(t, events.VerbStart, events.StartRun{ID: fmt.Sprint("s", i), Workflow: "asking"}, nil)
	}
	a.stop()
	if err := <-a.runErr; err != nil {
		t.Fatal(err)
	}
	first := startEngineAndWait(t, external, "first") // acquires all partitions
	first.wantRunCount(t, runs)
	second := startEngineAndWait(t, external, "second") // acquires some partitions
	second.wantRunCount(t, runs)
	awaitPartitionsShared(t, first, second)
	first.wantRunCount(t, runs)
}
