package run_test

import (
	"encoding/json"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// longLoopWorkflow loops 200 times and then ends.
const longLoopWorkflow = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: first
  states:
    first: {task: round, next: there, onFail: failed}
    there: {task: round, next: back, onFail: failed}
    back: {task: round, transitions: [{when: 'visits("there") < 200', to: there}], next: done, onFail: failed}
    done: {final: succeeded}
    failed: {final: failed}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: round}
spec: {runs: once}
`

// TestLongHistory_StateSizeIsBounded checks that the state stops growing in a long
// loop. The first visit must be kept, because a retry may start there.
func TestLongHistory_StateSizeIsBounded(t *testing.T) {
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(longLoopWorkflow)}), "w")
	w.startRun("marta", nil)
	size := func() int {
		p, err := json.Marshal(w.state)
		if err != nil {
			t.Fatal(err)
		}
		return len(p)
	}
	after100 := 0
	for n := 0; !w.state.Done(); n++ {
		if n == 100 {
			after100 = size()
		}
		task := w.state.Tasks[0].ID
		w.startAttempt(task, "w1")
		w.reportResult(task, "w1", events.Result{Outcome: events.Succeeded})
	}
	if records, now := len(w.records), size(); records < 700 || now > after100+100 || now > 8<<10 {
		t.Errorf("after %d records the state has %d bytes, after 200 it had %d", records, now, after100)
	}
	if first := w.state.Path[0]; first.State != "first" || len(w.state.Path) != 32 {
		t.Errorf("%d visits are kept, the first is %+v", len(w.state.Path), first)
	}
	w.verifyRecords()
}
