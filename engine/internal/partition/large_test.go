package partition_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// wideWorkflow returns a workflow with n branches that all use one environment and
// output strings, as long as inputs.text if they read it.
func wideWorkflow(n int, with string) string {
	var b strings.Builder
	b.WriteString(`
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: tell}
spec: {runs: repeatable, inputs: {text: string?}, outputs: {text: string}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: prod}
spec: {target: {local: {}}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: broad}
spec:
  inputs: {text: {type: string, default: ""}}
  initial: pause
  states:
    pause: {wait: {for: 1ms}, next: all}
    all:
      next: done
      onFail: stopped
      parallel:
`)
	for i := range n {
		fmt.Fprintf(&b, "        b%d: {task: tell, environment: prod%s}\n", i, with)
	}
	b.WriteString("    done: {final: succeeded}\n    stopped: {final: failed}\n")
	return b.String()
}

// runWithOutputs starts a run whose tasks output strings, admits it to an environment,
// and reports a result for each published task until the run ends.
func (f *fixture) runWithOutputs(t *testing.T, text string, bytes int, after func(done int)) *run.State {
	t.Helper()
	a := f.Do(t.Context(), record.Run, "r1", record.Input{ID: "start", Kind: record.InStart, By: "admin", Admin: true,
		Start: &record.Start{Run: "r1", Workflow: "broad", Inputs: record.Values{"text": text}}})
	if a.Status != events.StatusApplied {
		t.Fatalf("start: %s %.300s", a.Status, a.Reason)
	}
	done, ended := map[string]bool{}, 0
	f.out.waitFor(t, "the run ends", func() bool {
		var next []*events.Task
		f.out.locked(func() bool {
			for _, task := range f.out.tasks {
				if !done[task.ID] {
					done[task.ID] = true
					next = append(next, task)
				}
			}
			return true
		})()
		for _, task := range next {
			f.startAttempt(t, task, "w1")
			a := f.Do(t.Context(), record.Run, task.Run, record.Input{ID: "f", Kind: record.InAttemptFinish, By: "worker:w1",
				Attempt: &record.Attempt{Task: task.ID, Worker: "w1", Result: &events.Result{Outcome: events.Succeeded,
					Outputs: map[string]any{"text": strings.Repeat("x", bytes)}}}})
			if a.Status != events.StatusApplied && a.Status != events.StatusStale {
				t.Errorf("the result of %s: %s %.300s", task.State, a.Status, a.Reason)
			}
			ended++
			after(ended)
		}
		return f.runState(t, "r1").Done()
	})
	return f.runState(t, "r1")
}

// The total size of a run's results is limited by what the run keeps, not by how often
// a record repeats them. A result over the limit is rejected with an error that names
// it. The run always ends and releases its environment.
func TestRunWithLargeResultsEndsAndReleasesEnvironment(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		branches int
		with     string
		input    int
		result   int
		cancel   int // cancel after this many tasks
		outcome  string
		why      string
	}{
		"results that fit once":        {branches: 10, result: 45_000, outcome: events.Succeeded},
		"cancelled in the middle":      {branches: 10, result: 45_000, cancel: 9, outcome: events.Cancelled},
		"more than a run keeps":        {branches: 16, result: 45_000, outcome: events.Failed, why: "the outputs of all.b"},
		"an input that all read":       {branches: 4, with: ", with: {text: '${{ inputs.text }}'}", input: 185_000, result: 1, outcome: events.Succeeded},
		"an input of the largest size": {branches: 2, with: ", with: {text: '${{ inputs.text }}'}", input: run.MaxInputs - 100, result: 45_000, outcome: events.Succeeded},
	} {
		t.Run(name, func(t *testing.T) {
			f := startOwnerWith(t, partition.Options{Journal: memory.New().Open(), Catalogs: staticCatalogs{compile(t, wideWorkflow(c.branches, c.with))}, Instance: "e1"})
			s := f.runWithOutputs(t, strings.Repeat("x", c.input), c.result, func(done int) {
				if c.cancel > 0 && done == c.cancel {
					f.Do(t.Context(), record.Run, "r1", record.Input{ID: "c", Kind: record.InCancel, By: "admin", Admin: true, Cancel: &events.CancelRun{ID: "c", Run: "r1"}})
				}
			})
			if s.Outcome != c.outcome {
				t.Errorf("it ended %s, want %s", s.Outcome, c.outcome)
			}
			if err := s.Path[1].Error; c.why != "" && (err == nil || err.Code != events.CodeResultLarge || !strings.Contains(err.Message, c.why)) {
				t.Errorf("its work ended with %+v", err)
			}
			if len(s.Grants) > 0 || len(s.Kept) > 0 {
				t.Errorf("it still has %v, kept as %v", s.Grants, s.Kept)
			}
		})
	}
}

func TestOversizedInputsAreRejectedByName(t *testing.T) {
	f := startOwnerWith(t, partition.Options{Journal: memory.New().Open(), Catalogs: staticCatalogs{compile(t, wideWorkflow(1, ""))}, Instance: "e1"})
	a := f.Do(t.Context(), record.Run, "r1", record.Input{ID: "start", Kind: record.InStart, By: "admin", Admin: true,
		Start: &record.Start{Run: "r1", Workflow: "broad", Inputs: record.Values{"text": strings.Repeat("x", 700_000)}}})
	if a.Status != events.StatusError || a.Code != events.CodeInvalid || !strings.Contains(a.Reason, `input "text" is too large (700`) || !strings.Contains(a.Reason, "262144") {
		t.Errorf("%s %s: %.400s", a.Status, a.Code, a.Reason)
	}
}

// If not all members fit in one record, those that fit start first, and the rest start
// when those have ended.
func TestMembersTooLargeForOneRecordStartInBatches(t *testing.T) {
	members := make([]any, 1000)
	for i := range members {
		members[i] = fmt.Sprintf("%0150d", i)
	}
	f := startOwnerWith(t, partition.Options{Journal: memory.New().Open(), Instance: "e1", Catalogs: staticCatalogs{compile(t, definitions+`
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: tell}
spec: {runs: repeatable, inputs: {text: string?}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: many}
spec:
  inputs: {all: {type: list(string)}}
  initial: each
  states:
    each: {forEach: {in: inputs.all, as: m, do: {task: tell, with: {text: '${{ m }}'}}}, next: done}
    done: {final: succeeded}
`)}})
	a := f.Do(t.Context(), record.Run, "r1", record.Input{ID: "start", Kind: record.InStart, By: "admin", Admin: true,
		Start: &record.Start{Run: "r1", Workflow: "many", Inputs: record.Values{"all": members}}})
	if a.Status != events.StatusApplied {
		t.Fatalf("start: %s %.300s", a.Status, a.Reason)
	}
	published := func() (tasks []*events.Task) {
		f.out.locked(func() bool { tasks = slices.Clone(f.out.tasks); return true })()
		return tasks
	}
	f.out.waitFor(t, "some begin at once", func() bool { return len(published()) > 0 })
	first := published()
	if len(first) < 20 || len(first) == len(members) {
		t.Fatalf("%d begin at once", len(first))
	}
	for _, task := range first[:3] {
		f.finishAttempt(t, task, "w1")
	}
	f.out.waitFor(t, "others begin when these have ended", func() bool { return len(published()) > len(first) })
}
