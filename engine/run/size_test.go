package run_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// A run whose records cannot be made to fit must still end. Its large results are
// dropped, the engine cancels it with a reason, and it releases its lock.
func TestOversizedRun_IsCanceled(t *testing.T) {
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "workflow.yaml", Content: []byte(`
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: tell}
spec: {runs: repeatable, outputs: {text: string}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: tell
  states:
    tell: {task: tell, next: work}
    work: {task: tell, environment: staging, timeout: 1m, next: done}
    done: {final: succeeded}
`)}), "w")
	w.startRun("marta", nil)
	w.reportResult(w.tasks["tell"][0].ID, "w1", events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"text": strings.Repeat("x", 40_000)}})
	w.answerAll()
	w.grantLock("staging", 1)
	w.startAttempt(w.tasks["work"][0].ID, "w1")
	tr := w.applyInput(record.Input{ID: "timer", Kind: record.InTimer, By: "engine", Large: 2})
	if !tr.Record || len(w.records[len(w.records)-1]) > 5_000 {
		t.Fatalf("the record has %d bytes: %+v", len(w.records[len(w.records)-1]), tr.Answer)
	}
	w.reportResult(w.tasks["work"][0].ID, "w1", events.Result{Outcome: events.Cancelled})
	s := w.state
	if !s.Done() || s.Outcome != events.Cancelled || s.Cancel.By != "engine" || !strings.Contains(s.Cancel.Reason, "leaves no room in a record") || len(s.Grants) > 0 {
		t.Errorf("it ended %q, cancelled %+v, and has %v", s.Outcome, s.Cancel, s.Grants)
	}
	w.verifyRecords()
}
