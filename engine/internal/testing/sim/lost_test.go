package sim

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// A power cut truncates LOG, and the lost sequences are reused. Partitions that lost
// records must stop recording, granting, and issuing anything. All others keep
// working (I19).
func TestLostTail_StopsOnlyAffectedPartitions(t *testing.T) {
	cats := newCatalogs(t)
	for lost := 1; lost <= 3; lost += 2 {
		p := faultFreePlan()
		p.seed, p.runPastRetention = uint64(lost), false // disable cleanup, because a deleted last record looks like a lost one
		o := simulateAndInspect(t, p, cats, func(w *simulation) { loseTailAndCheck(t, w, lost) })
		if o.err != nil {
			t.Fatal(o.err)
		}
	}
}

// loseTailAndCheck drops the last n records of an idle simulation and checks the
// result.
func loseTailAndCheck(t *testing.T, w *simulation, n int) {
	all := w.server.Messages(events.StreamLog, 0)
	hurt := map[int]bool{}
	for _, m := range all[len(all)-n:] {
		if e, err := decodeLogEntry(m); err != nil || e.rec == nil {
			t.Fatalf("the last messages are to be records: %v %v", e, err)
		} else {
			hurt[e.partitionID] = true
		}
	}
	tasks := w.server.Last(events.StreamTasks)
	for _, e := range w.runningEngines() {
		e.kill()
		<-e.exited
	}
	w.server.LoseTail(events.StreamLog, n)
	w.server.Restart(0)
	w.server.Reconnect()
	for _, name := range engineNames[:2] {
		w.startEngine(name)
	}
	healthyRun, damagedRun := runIDInPartition(func(vp int) bool { return !hurt[vp] }), runIDInPartition(func(vp int) bool { return hurt[vp] })
	w.startRun("ana", healthyRun, "job")
	w.startRun("ana", damagedRun, "job")
	for end := time.Now().Add(3 * time.Minute); time.Now().Before(end); {
		w.net.step(5 * time.Second)
	}
	assertOnlyStopped(t, w, hurt)
	var s *run.State
	for _, m := range w.server.Messages(events.StreamLog, all[len(all)-n].Seq) {
		e, err := decodeLogEntry(m)
		switch {
		case isProbe(m):
		case err != nil:
			t.Error(err)
		case e.rec != nil && hurt[e.partitionID]:
			t.Errorf("recorded in a partition that has lost records: %v", e)
		case e.rec != nil && e.rec.Aggregate == record.Run && e.rec.ID == healthyRun:
			s, _ = e.state.(*run.State)
		}
	}
	if s == nil || !s.Done() && s.Open == nil {
		t.Errorf("the run of a partition that has lost nothing does not go on: %+v", s)
	}
	for _, m := range w.server.Messages(events.StreamTasks, tasks+1) {
		var task events.Task
		if err := json.Unmarshal(m.Data, &task); err != nil {
			t.Error(err)
		}
		if id := task.Run; hurt[events.Partition(record.Run, id)] {
			t.Errorf("a task of %s is issued, whose partition has lost records", id)
		}
	}
}

// assertOnlyStopped checks that exactly the damaged partitions are stopped.
func assertOnlyStopped(t *testing.T, w *simulation, damaged map[int]bool) {
	stopped := map[int]error{}
	for _, e := range w.runningEngines() {
		e.mu.Lock()
		for vp, why := range e.owner.Stopped() {
			stopped[vp] = why
		}
		e.mu.Unlock()
	}
	for vp := range damaged {
		if stopped[vp] == nil {
			t.Errorf("partition %d has lost records and goes on", vp)
		}
	}
	for vp, why := range stopped {
		if !damaged[vp] {
			t.Errorf("partition %d has lost nothing and is stopped: %v", vp, why)
		}
	}
}

// runIDInPartition returns a run ID whose partition satisfies match.
func runIDInPartition(match func(vp int) bool) string {
	for i := 0; ; i++ {
		if id := fmt.Sprint("later", i); match(events.Partition(record.Run, id)) {
			return id
		}
	}
}
