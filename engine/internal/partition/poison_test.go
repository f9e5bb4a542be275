package partition_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// startAndComplete runs a run from start to finish.
func (f *fixture) startAndComplete(t *testing.T, id string) {
	t.Helper()
	if a := f.startRun(t, id, "job"); a.Status != events.StatusApplied {
		t.Fatalf("start of %s: %+v", id, a)
	}
	f.completeRun(t, id)
}

// completeRun finishes a run that is waiting for a worker.
func (f *fixture) completeRun(t *testing.T, id string) {
	t.Helper()
	task := f.waitForTask(t, id, 1)
	f.startAttempt(t, task, "w1")
	if a := f.finishAttempt(t, task, "w1"); a.Status != events.StatusApplied {
		t.Fatalf("finish of %s: %+v", id, a)
	}
	f.waitForOutcome(t, id, events.Succeeded)
}

// panickingCatalogs provides definitions that make the core panic.
type panickingCatalogs struct {
	partition.Catalogs
	enabled atomic.Bool
}

func (p *panickingCatalogs) Current() *workflows.Catalog {
	if p.enabled.Load() {
		panic("poison")
	}
	return p.Catalogs.Current()
}

// A command that panics the core gets a response, and all runs continue, including its
// own.
func TestCorePanicFailsOnlyThatCommand(t *testing.T) {
	poisoned := &panickingCatalogs{Catalogs: staticCatalogs{compile(t, definitions)}}
	f := startOwnerWith(t, partition.Options{Journal: memory.New().Open(), Catalogs: poisoned, Instance: "e1"})
	f.startRun(t, "r1", "job")
	f.out.waitFor(t, "what has begun is published", f.out.locked(func() bool { return len(f.out.types) > 0 }))
	poisoned.enabled.Store(true)
	a := f.startRun(t, "r2", "job")
	poisoned.enabled.Store(false)
	if a.Status != events.StatusError || a.Code != events.CodeInternal || !strings.Contains(a.Reason, "poison") || !strings.Contains(a.Reason, "r2") {
		t.Errorf("it is answered %+v", a)
	}
	if f.runState(t, "r2") != nil {
		t.Error("something of it is stored")
	}
	for _, kind := range []string{record.InAttemptStart, record.InAttemptFinish, record.InDecide, record.InCancel, record.InGranted, record.InFreed,
		record.InSendAnswer, record.InPause, record.InResume, record.InRetry, record.InBreakGlass, record.InSignal, record.InChildEnded, record.InEnvState,
		record.InProven, record.InKeyGranted, record.InKeyDenied, "no kind at all"} {
		a := f.Do(t.Context(), record.Run, "r1", record.Input{ID: "empty-" + kind, Kind: kind, By: "admin", Admin: true})
		if a.Status == events.StatusApplied || a.Status == events.StatusBusy {
			t.Errorf("%s without what belongs to it is answered %+v", kind, a)
		}
	}
	f.startAndComplete(t, "r3")
	f.completeRun(t, "r1")
	if len(f.Stopped()) > 0 {
		t.Errorf("stopped are %v", f.Stopped())
	}
}

// A command too large to record is rejected with a reason, and its run is unchanged.
func TestOversizedCommandIsRejectedAndRunContinues(t *testing.T) {
	f := startOwner(t, memory.New(), "e1")
	large := strings.Repeat("x", journal.MaxRecord)
	a := f.Do(t.Context(), record.Run, "r1", record.Input{ID: "start", Kind: record.InStart, By: "admin", Admin: true,
		Start: &record.Start{Run: "r1", Workflow: "job", Cause: &events.Cause{ID: large}}})
	if a.Status != events.StatusError || a.Code != events.CodeInvalid || !strings.Contains(a.Reason, "too large to record") {
		t.Errorf("a start is answered %s, %s: %.200s", a.Status, a.Code, a.Reason)
	}
	if f.runState(t, "r1") != nil {
		t.Error("something of it is stored")
	}
	f.startRun(t, "r1", "job")
	a = f.Do(t.Context(), record.Run, "r1", record.Input{ID: "c", Kind: record.InCancel, By: "admin", Admin: true, Cancel: &events.CancelRun{ID: "c", Run: "r1", Reason: large}})
	if a.Status != events.StatusError || a.Code != events.CodeInvalid || !strings.Contains(a.Reason, "too large to record") {
		t.Errorf("a cancel is answered %s, %s: %.200s", a.Status, a.Code, a.Reason)
	}
	f.completeRun(t, "r1")
}

// A run with a long and growing history does not keep other runs from finishing.
func TestLongHistoryDoesNotBlockOtherRuns(t *testing.T) {
	t.Parallel()
	const long = 10_000
	// A run remembers user commands for as long as they may be retried. Speed up the
	// clock so that this period passes instantly.
	begun, passed := time.Now(), new(atomic.Int64)
	f := startOwnerWith(t, partition.Options{Journal: memory.New().Open(), Catalogs: staticCatalogs{compile(t, definitions)}, Instance: "e1",
		Clock: partition.Clock{Wall: func() time.Time { return begun.Add(time.Duration(passed.Load()) * 20 * time.Second) }}})
	f.startRun(t, "long", "job")
	toggle := func(i int) events.Answer {
		passed.Add(1)
		kind := record.InPause
		if i%2 == 1 {
			kind = record.InResume
		}
		id := fmt.Sprint("p", i)
		return f.Do(t.Context(), record.Run, "long", record.Input{ID: id, Kind: kind, By: "admin", Admin: true, Pause: &events.PauseRun{ID: id, Run: "long"}})
	}
	grown, leave, over := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(over)
		for i := 0; ; i++ {
			if a := toggle(i); a.Status != events.StatusApplied {
				t.Errorf("%d: %+v", i, a)
				close(grown)
				return
			}
			if i == long {
				close(grown)
			}
			select {
			case <-leave:
				if i > long && i%2 == 1 {
					return
				}
			default:
			}
		}
	}()
	<-grown
	for i := range 50 {
		f.startAndComplete(t, fmt.Sprint("r", i))
	}
	close(leave)
	<-over
	f.completeRun(t, "long")
}
