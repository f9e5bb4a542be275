package partition_test

import (
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// A server power failure loses the newest record while its owner keeps running. The
// owner detects that on reconnect and stops only that partition.
func TestRunningOwnerDetectsLostTail(t *testing.T) {
	t.Parallel()
	for name, since := range map[string]string{"nothing was stored since": "", "the sequence was used again": "r3"} {
		t.Run(name, func(t *testing.T) {
			m := memory.New()
			g := newEngineGroup(t, m)
			n := g.addEngine("a")
			n.mustTake(t, allPartitions()...)
			n.Do(t.Context(), record.Run, "r1", startInput("r1"))
			n.Do(t.Context(), record.Run, "r2", startInput("r2"))
			m.LoseTail(1)
			if since != "" {
				n.Do(t.Context(), record.Run, since, startInput(since))
			}
			vp := events.Partition(record.Run, "r2")
			n.waitFor(t, "the partition is stopped", func() bool { return len(n.alarms) > 0 })
			if stopped := n.Stopped(); len(stopped) != 1 || stopped[vp] == nil {
				t.Errorf("stopped: %v, want partition %d", stopped, vp)
			}
			if x := n.Do(t.Context(), record.Run, "r1", startInput("r1")); x.Status != events.StatusAlready {
				t.Errorf("another partition: %+v", x)
			}
			if x := n.Do(t.Context(), record.Run, "r2", startInput("r2")); x.Code != events.CodeStopped {
				t.Errorf("the partition that has lost a record: %+v", x)
			}
		})
	}
}

// waitFor waits until ok returns true. ok is called with the node's lock held.
func (n *node) waitFor(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(2 * time.Millisecond) {
		held := false
		n.withLock(func() { held = ok() })
		if held {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal("never: " + what)
		}
	}
}
