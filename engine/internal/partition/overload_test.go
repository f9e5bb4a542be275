package partition_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// This test is not parallel, because its callers would delay the timers of other tests.
func TestCommandBurstAfterTakeoverIsServed(t *testing.T) {
	g := newEngineGroup(t, memory.New())
	a, b := g.addEngine("a"), g.addEngine("b")
	a.mustTake(t, allPartitions()...)
	const callers = 5000
	var wg sync.WaitGroup
	wg.Go(func() { // engine b takes over as if engine a had died without releasing its partitions
		if err := b.Take(t.Context(), allPartitions()); err != nil {
			t.Error(err)
		}
	})
	var first atomic.Int64
	for i := range callers {
		wg.Go(func() {
			id := fmt.Sprintf("storm%d", i%(callers/2)) // each run is requested twice
			if x := g.sendUntilFinal(record.Run, id, startInput(id)); x.Status == events.StatusApplied {
				first.Add(1)
			} else if x.Status != events.StatusAlready && !t.Failed() {
				t.Errorf("%s: %+v", id, x)
			}
		})
	}
	wg.Wait()
	if first.Load() != callers/2 {
		t.Errorf("%d of %d runs were started", first.Load(), callers/2)
	}
}

func TestFullQueueReturnsBusyAndOtherRunsContinue(t *testing.T) {
	m := memory.New()
	w := &hookedJournal{Journal: m.Open()}
	goOn := make(chan struct{})
	w.onLast = func(subject string) error {
		if strings.HasSuffix(subject, ".slow") {
			<-goOn
		}
		return nil
	}
	f := startOwnerOn(t, w, staticCatalogs{compile(t, definitions)}, nil)
	var wg sync.WaitGroup
	var busy, done atomic.Int64
	crowded := make(chan struct{})
	for range 1101 {
		wg.Go(func() {
			x := f.startRun(t, "slow", "job")
			if x.Final() {
				done.Add(1)
				return
			}
			if x.Status != events.StatusBusy || x.RetryAfter == 0 {
				t.Errorf("%+v", x)
			}
			if busy.Add(1) == 100 {
				close(crowded)
			}
		})
	}
	<-crowded // wait until one command is in flight and a thousand are queued
	if x := f.startRun(t, "quick", "job"); x.Status != events.StatusApplied {
		t.Errorf("another run: %+v", x)
	}
	close(goOn)
	wg.Wait()
	if done.Load() < 1000 || busy.Load() < 100 {
		t.Errorf("%d were answered, %d told to come again", done.Load(), busy.Load())
	}
}
