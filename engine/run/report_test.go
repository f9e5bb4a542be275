package run_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const retryLoopWorkflow = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: build
  states:
    build: {task: compile, pool: trusted, retry: {attempts: 2, backoff: 1s}, transitions: [{when: outcome == "succeeded", to: both}, {when: visits("build") < 9, to: build}, {to: stopped}]}
    both:
      parallel:
        a: {task: compile}
        b: {task: compile}
      transitions: [{when: outcome == "succeeded", to: released}, {when: visits("build") < 9, to: build}, {to: stopped}]
    released: {final: succeeded}
    stopped: {final: failed}
  finally:
    - {task: compile}
`

func startRetryLoopRun(t *testing.T) *runFixture {
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(retryLoopWorkflow)}), "w")
	w.startRun("marta", nil)
	return w
}

func (w *runFixture) startAttemptAs(task string, a record.Attempt) startAttemptResult {
	a.Task = task
	tr := w.applyInput(record.Input{ID: "take:" + task + a.Worker, Kind: record.InAttemptStart, By: "worker:" + a.Worker, Attempt: &a})
	return startAttemptResult{tr.Answer, tr.Record}
}

type startAttemptResult struct {
	record.Answer
	recorded bool
}

func TestAttemptStart_RequiresMatchingPoolAndKind(t *testing.T) {
	w := startRetryLoopRun(t)
	task := w.tasks["build"][0].ID
	for _, c := range []struct {
		a          record.Attempt
		wantReason string
	}{
		{record.Attempt{Worker: "low/w1", Pool: "default"}, "for pool trusted, but this worker is in pool default"},
		{record.Attempt{Worker: "t/w1", Pool: "trusted", Kinds: []string{"test", "scan"}}, "has kind compile, but this worker is allowed to run only test, scan"},
	} {
		if got := w.startAttemptAs(task, c.a); got.Status != events.StatusRefused || got.Code != events.CodeDenied || got.recorded || !strings.Contains(got.Reason, c.wantReason) {
			t.Errorf("%+v: %+v", c.a, got)
		}
	}
	if got := w.startAttemptAs(task, record.Attempt{Worker: "t/w1", Pool: "trusted", Kinds: []string{"compile"}}); got.Status != events.StatusApplied {
		t.Errorf("%+v", got)
	}
	w.verifyRecords()
}

// While a kind's definition changes, a worker must be able to distinguish tasks of
// the two versions.
func TestTask_IncludesPinnedKindDigest(t *testing.T) {
	w := startRetryLoopRun(t)
	first := w.activeCatalog.Kinds["compile"].Origin.Digest
	w.activateCatalog(loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(retryLoopWorkflow)}, parse.File{Name: "kind.yaml",
		Content: []byte("apiVersion: penstock/v1\nkind: TaskKind\nmetadata: {name: compile}\nspec: {runs: repeatable, inputs: {other: int?}}\n")}))
	id := w.tasks["build"][0].ID
	w.startAttempt(id, "w1")
	w.reportResult(id, "w1", resultWithOutputs(events.Succeeded))
	for _, path := range []string{"build", "both.a"} {
		if got := w.tasks[path][0].KindDigest; got != first || got == w.activeCatalog.Kinds["compile"].Origin.Digest {
			t.Errorf("%s names %q; the run began with %q", path, got, first)
		}
	}
}

// A worker may report a single author as a string instead of a list.
func TestAuthors_AcceptsSingleString(t *testing.T) {
	w := startRetryLoopRun(t)
	id := w.tasks["build"][0].ID
	w.startAttempt(id, "w1")
	r := resultWithOutputs(events.Succeeded)
	r.Facts["authors"] = "ana@acme.example"
	w.reportResult(id, "w1", r)
	if got := w.state.Authors; len(got) != 1 || got[0] != "ana" {
		t.Errorf("the authors are %q", got)
	}
}

func TestStaleResult_RecordedOnlyForKnownAttempts(t *testing.T) {
	w := startRetryLoopRun(t)
	lose := func(path string, n int) string {
		t.Helper()
		id := w.tasks[path][n].ID
		w.startAttempt(id, "w1")
		w.applyInput(record.Input{Kind: record.InAttemptLost, Attempt: &record.Attempt{Task: id, Worker: "w1"}})
		return id
	}
	var late []string
	for n := range 3 { // exhaust the attempts, so that the state is entered again
		late = append(late, lose("build", n))
		w.clock += 10_000
		w.applyInput(record.Input{Kind: record.InTimer})
	}
	w.startAttempt(w.tasks["build"][3].ID, "w1")
	w.reportResult(w.tasks["build"][3].ID, "w1", resultWithOutputs(events.Succeeded))
	late = append(late, lose("both.a", 0), lose("both.b", 0))
	for _, id := range late {
		if tr := w.reportResult(id, "w1", resultWithOutputs(events.Succeeded)); tr.Answer.Status != events.StatusStale || !tr.Record {
			t.Errorf("the late result of %s: %+v", id, tr.Answer)
		}
	}
	for _, id := range []string{"invented", "", late[0] + "x", record.Derive("task", w.id, "build", 9, 1, "", 0)} {
		if tr := w.reportResult(id, "w1", resultWithOutputs(events.Succeeded)); tr.Answer.Status != events.StatusStale || tr.Record {
			t.Errorf("the result of the invented task %q: %+v, recorded %v", id, tr.Answer, tr.Record)
		}
	}
	recorded := 0
	for i := range 200 {
		if w.reportResult(late[0], fmt.Sprint("w", i+2), resultWithOutputs(events.Succeeded)).Record {
			recorded++
		}
	}
	if recorded == 0 || recorded > 32 {
		t.Errorf("200 invented workers made %d records", recorded)
	}
	w.verifyRecords()
}
