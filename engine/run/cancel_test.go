package run_test

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"
	"pgregory.net/rapid"

	_ "github.com/penstock-cd/penstock/engine/internal/testing/seeded"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// cancelDeadlineMillis is the time within which a run must end after its last
// accepted cancellation, given the timeouts of the simulated definitions.
const cancelDeadlineMillis = int64(12 * time.Hour / time.Millisecond)

// TestCancel_EndsRunsInAnySimulatedState drives runs into random states, as
// TestSimulation_RandomHistories does, and cancels them all. After that, no user
// acts: messages arrive, time passes, and workers are silent, lost, late or failing.
func TestCancel_EndsRunsInAnySimulatedState(t *testing.T) {
	cats := simCatalogs(t)
	setRapidChecks(t, 60)
	rapid.Check(t, func(t *rapid.T) {
		s := newSim(t, cats)
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			s.randomAction()
		}
		worker := rapid.SampledFrom([]string{"silent", "lost", "late", "refusing"}).Draw(t, "worker")
		began := s.clock
		for n := 1; ; n++ {
			s.cancelAll()
			s.runUnattended(worker)
			if !slices.ContainsFunc(s.runs, func(w *runFixture) bool { return !w.state.Done() }) {
				break
			}
			// Cancel again, because onCancel states and finally tasks may also wait for users or
			// workers.
			for _, w := range s.runs {
				again := n == 1 && (w.defs.Workflow.Spec.OnCancel != "" || w.state.Phase != "running") || n == 2 && w.state.Phase != "running"
				if !w.state.Done() && !again {
					t.Fatalf("%s of %s has not ended %s after cancel %d, with workers that are %s: it is %s at %s, waits for %+v, cancelled %+v; tasks: %s outbox: %+v",
						w.id, w.state.Workflow, time.Duration(s.clock-began)*time.Millisecond, n, worker, w.state.Phase, w.state.At, w.waitReasons(), w.state.Cancel, tasksText(w.state), w.state.Outbox)
				}
			}
		}
		for _, w := range s.runs {
			w.verifyRecords()
		}
	})
}

func tasksText(s *run.State) (text string) {
	for _, t := range s.Tasks {
		text += fmt.Sprintf("%s is %s; ", t.Path, t.Status)
	}
	return text
}

// cancelAll cancels every run on behalf of a user.
func (s *sim) cancelAll() {
	for _, w := range s.runs {
		s.seq++
		id := fmt.Sprint("c", s.seq)
		done := w.state.Done()
		a := s.stepRun(w, record.Input{ID: id, Kind: record.InCancel, By: "marta", Cancel: &events.CancelRun{ID: id, Run: w.id}})
		if !done && a.Status != events.StatusApplied && w.state.Cancel == nil {
			s.t.Fatalf("a cancel of %s is answered %+v", w.id, a)
		}
	}
}

// runUnattended delivers messages and advances time until every run has ended or no
// more progress is possible.
func (s *sim) runUnattended(worker string) {
	for until := s.clock + cancelDeadlineMillis; s.clock < until; {
		s.deliverAll()
		if worker == "refusing" {
			s.failRunningTasks()
		}
		next := int64(0)
		soonest := func(due int64) {
			if due > 0 && (next == 0 || due < next) {
				next = due
			}
		}
		for _, w := range s.runs {
			if worker == "lost" {
				for _, task := range slices.Sorted(maps.Keys(w.state.Running())) {
					s.stepRun(w, attemptInput(record.InAttemptLost, task, w.state.Running()[task], nil))
				}
			}
			if !w.state.Done() {
				soonest(w.state.NextDeadline())
			}
		}
		if next == 0 {
			if from, _ := s.pendingMessages(); len(from) > 0 {
				continue
			}
			break
		}
		if next > until {
			break
		}
		s.clock = max(s.clock, next)
		for _, w := range s.runs {
			if due := w.state.NextDeadline(); due > 0 && due <= s.clock {
				s.stepRun(w, record.Input{ID: "timer", Kind: record.InTimer, By: "engine"})
			}
		}
		s.fireEnvironmentTimers()
		s.checkInvariants()
	}
	if worker == "late" {
		s.failRunningTasks()
		s.deliverAll()
	}
}

// deliverAll delivers the pending messages between runs and environments.
func (s *sim) deliverAll() {
	for range 50 {
		from, what := s.pendingMessages()
		if len(from) == 0 {
			return
		}
		for i := range from {
			s.deliver(from[i], what[i], true)
		}
	}
}

// failRunningTasks reports every running task as failed.
func (s *sim) failRunningTasks() {
	for _, w := range s.runs {
		for _, task := range slices.Sorted(maps.Keys(w.state.Running())) {
			r := resultWithOutputs(events.Failed)
			s.stepRun(w, attemptInput(record.InAttemptFinish, task, w.state.Running()[task], &r))
		}
	}
}

// TestCancel_EndsRunAtEveryTranscriptLine cancels the run of each transcript after
// each line of its script, and advances time.
func TestCancel_EndsRunAtEveryTranscriptLine(t *testing.T) {
	names, err := filepath.Glob("testdata/*.txtar")
	if err != nil || len(names) == 0 {
		t.Fatalf("no transcripts: %v", err)
	}
	tried := map[string]bool{} // statuses that tasks had when their run was canceled
	for _, name := range names {
		t.Run(strings.TrimSuffix(filepath.Base(name), ".txtar"), func(t *testing.T) {
			ar, err := txtar.ParseFile(name)
			if err != nil {
				t.Fatal(err)
			}
			p := &scriptPlayer{runFixture: newRunFixture(t, loadCatalog(t, parse.File{Name: "workflow.yaml", Content: []byte(archiveFile(ar, "workflow.yaml"))}), "w"), archive: ar}
			for i, line := range strings.Split(strings.TrimSpace(archiveFile(ar, "script")), "\n") {
				p.runCommand(splitWords(line))
				if p.state == nil || p.state.Done() {
					continue
				}
				for _, task := range p.state.Tasks {
					tried[task.Status] = true
				}
				for _, worker := range []string{"silent", "lost", "late", "refusing"} {
					w := p.fork()
					for n := 1; !w.state.Done(); n++ {
						w.cancelAsAdmin(n)
						w.runUnattended(worker)
						again := n == 1 && (w.defs.Workflow.Spec.OnCancel != "" || w.state.Phase != "running") || n == 2 && w.state.Phase != "running"
						if !w.state.Done() && !again {
							t.Fatalf("line %d (%s), then cancel %d with workers that are %s: at %s it is %s at %s, waits for %+v; tasks: %s", i+1, line, n, worker, clockText(w.clock),
								w.state.Phase, w.state.At, w.waitReasons(), tasksText(w.state))
						}
					}
				}
			}
		})
	}
	for _, status := range []string{"locked", "queued", "running", "backoff", "cancelling", "pausing", "analyzing", "undoing", "paused", "child", "stopping"} {
		if !tried[status] {
			t.Errorf("no run was cancelled with a task that is %s", status)
		}
	}
}

// fork returns an independent copy of the fixture.
func (w *runFixture) fork() *runFixture {
	f := *w
	f.records, f.published, f.tasks = slices.Clip(w.records), slices.Clip(w.published), maps.Clone(w.tasks)
	for path := range f.tasks {
		f.tasks[path] = slices.Clip(f.tasks[path])
	}
	return &f
}

func (w *runFixture) cancelAsAdmin(n int) {
	w.t.Helper()
	id := fmt.Sprint("last", n)
	a := w.applyInput(record.Input{ID: id, Kind: record.InCancel, By: "root", Admin: true, Cancel: &events.CancelRun{ID: id, Run: w.id}}).Answer
	if a.Status != events.StatusApplied && w.state.Cancel == nil {
		w.t.Fatalf("a cancel is answered %+v", a)
	}
}

// runUnattended advances time until the run has ended or no more progress is
// possible. The run's messages are answered, and its children end when they are told
// to.
func (w *runFixture) runUnattended(worker string) {
	until := w.clock + cancelDeadlineMillis
	for turn := 0; ; turn++ {
		if turn > 200 {
			w.t.Fatalf("at %s it goes round and round at %s, with workers that are %s: %+v; tasks: %s", clockText(w.clock), w.state.At, worker, w.waitReasons(), tasksText(w.state))
		}
		w.simulatePeers()
		for _, task := range slices.Sorted(maps.Keys(w.state.Running())) {
			switch r := resultWithOutputs(events.Failed); worker {
			case "lost":
				w.applyInput(attemptInput(record.InAttemptLost, task, w.state.Running()[task], nil))
			case "refusing":
				w.applyInput(attemptInput(record.InAttemptFinish, task, w.state.Running()[task], &r))
			}
		}
		next := w.state.NextDeadline()
		if w.state.Done() || len(w.state.Outbox) == 0 && (next == 0 || next > until) {
			break
		}
		if next > 0 && next <= until {
			w.clock = max(w.clock, next)
			w.applyInput(record.Input{ID: "timer", Kind: record.InTimer, By: "engine"})
		}
	}
	for _, task := range slices.Sorted(maps.Keys(w.state.Running())) {
		if r := resultWithOutputs(events.Failed); worker == "late" {
			w.applyInput(attemptInput(record.InAttemptFinish, task, w.state.Running()[task], &r))
		}
	}
	w.simulatePeers()
}

// simulatePeers answers the run's messages, grants the locks that it waits for, and
// ends the children that it has told to stop.
func (w *runFixture) simulatePeers() {
	for len(w.state.Outbox) > 0 {
		m := w.state.Outbox[0]
		w.applyInput(record.Input{ID: m.Input.ID + "/answer", Kind: record.InSendAnswer, By: "engine", Sent: &record.Sent{ID: m.Input.ID, Status: events.StatusApplied}})
	}
	for _, task := range w.state.Tasks {
		switch {
		case task.Status == "locked" && task.Before == "" && w.state.Grants[task.Env] == 0:
			w.grantLock(task.Env, w.state.Taken[task.Env]+1)
		case task.Status == "stopping":
			w.applyInput(record.Input{ID: "ended:" + task.ID, Kind: record.InChildEnded, By: "run:" + task.Child,
				Child: &record.ChildEnded{Run: task.Child, Task: task.ID, Outcome: events.Cancelled}})
		}
	}
}
