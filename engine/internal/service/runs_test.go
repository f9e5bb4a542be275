package service_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// Users see a large task result in full, even though later records omit the parts
// that the workflow does not read.
func TestGetRun_ShowsLargeResultInFull(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	s.asAdmin(events.VerbApply, events.Apply{ID: "2", Files: []events.SourceFile{{Name: "w.yaml", Content: `apiVersion: penstock/v1
kind: TaskKind
metadata: {name: tell}
spec: {runs: once, outputs: {text: string, n: int}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: tells}
spec:
  initial: first
  states:
    first: {task: tell, next: second, onFail: done}
    second: {task: tell, next: done, onFail: done}
    done: {final: succeeded}
`}}}, nil)
	var r events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "1", Workflow: "tells"}, &r)
	worker, text := s.connect(s.addPrincipal("worker", "w", "")), strings.Repeat("x", 4000)
	for range 2 {
		s.asAdmin(events.VerbGet, events.GetRun{Run: r.ID}, &r)
		ask := func(verb string, req any) {
			t.Helper()
			if a := s.request(worker, events.WorkerSubject("default", "default", "w", verb), req); a.Status != events.StatusApplied && a.Status != events.StatusAlready {
				t.Fatalf("%s: %+v", verb, a)
			}
		}
		ask(events.VerbAttemptStart, events.StartRequest{Task: r.Tasks[0].ID, Run: r.ID, Worker: "w"})
		ask(events.VerbAttemptFinish, events.FinishRequest{Task: r.Tasks[0].ID, Run: r.ID, Worker: "w",
			Result: events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"text": text, "n": 7}}})
	}
	var list events.Records
	s.asAdmin(events.VerbRecords, events.GetRun{Run: r.ID}, &list)
	last, err := record.Decode(list.Records[len(list.Records)-1].Record)
	if err != nil {
		t.Fatal(err)
	}
	if st, err := run.Load(last.State); err != nil || st.Whole["first"] == 0 {
		t.Errorf("the last record repeats all of it: %v, %v", st.Whole, err)
	}
	s.asAdmin(events.VerbGet, events.GetRun{Run: r.ID}, &r)
	if out := r.Path[0].Outputs; out["text"] != text || out["n"] != 7.0 {
		t.Errorf("of the first state it shows %v", out)
	}
	var e events.Evaluation
	s.asAdmin(events.VerbEval, events.EvalRun{Run: r.ID, Expression: "first.text.size()"}, &e)
	if v, _ := json.Marshal(e.Value); string(v) != "4000" {
		t.Errorf("%+v", e)
	}
}
