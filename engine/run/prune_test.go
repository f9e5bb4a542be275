package run_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const largeOutputsWorkflow = `
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: look}
spec: {runs: repeatable, outputs: {n: int, text: string, list: list(string), report: list(string)}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: look
  states:
    look: {task: look, next: both}
    both:
      parallel: {a: {task: look}, b: {task: look}}
      next: ask
    ask:
      approval: {rule: 'size(approvals) > 0 && size(look.list) > 1', binds: [both.b.text], expires: 1h}
      transitions: [{when: 'outcome == "succeeded" && visits("look") < 2', to: look}]
      next: done
      onFail: stopped
    done: {final: succeeded}
    stopped: {final: failed}
`

// The parts of a large result that the workflow does not read are stored in only one
// record, which State.Whole points to.
func TestLargeResult_StoredInFullOnlyOnce(t *testing.T) {
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "workflow.yaml", Content: []byte(largeOutputsWorkflow)}), "w")
	w.applyInput(record.Input{ID: "start", Kind: record.InStart, By: "marta", Start: &record.Start{Core: run.CoreVersion, Slim: true, Run: w.id, Workflow: "w"}})
	outputs := map[string]any{"n": int64(3), "text": strings.Repeat("x", 2000), "list": []any{strings.Repeat("y", 2000), "z"}, "report": []any{"sha256:" + strings.Repeat("a", 1000)}}
	finish := func() {
		for _, task := range slices.Clone(w.published) {
			if w.state.At == strings.Split(task.State, ".")[0] {
				w.reportResult(task.ID, "w1", events.Result{Outcome: events.Succeeded, Outputs: outputs})
			}
		}
	}
	has := func(state string, want map[string]any) {
		t.Helper()
		if d := cmp.Diff(want, w.state.Values[state]); d != "" {
			t.Errorf("record %d has of %s (-want +got):\n%s", len(w.records), state, d)
		}
		v := w.state.Whole[state]
		r, err := record.Decode(w.records[v-1])
		if err != nil {
			t.Fatal(err)
		}
		then, err := run.Load(r.State)
		if err != nil {
			t.Fatal(err)
		}
		if all, _ := then.Values[state].(map[string]any); !cmp.Equal(all, outputs) && !cmp.Equal(all, map[string]any{"a": outputs, "b": outputs}) {
			t.Errorf("record %d does not have all of %s", v, state)
		}
	}
	without := func(keys ...string) map[string]any {
		some := maps.Clone(outputs)
		for _, key := range keys {
			delete(some, key)
		}
		return some
	}
	finish()
	if !cmp.Equal(w.state.Values["look"], any(outputs)) || len(w.state.Whole) > 0 {
		t.Errorf("the record in which a state is left has not all of it: %v", w.state.Whole)
	}
	finish()
	w.applyInput(record.Input{ID: "pause", Kind: record.InPause, By: "marta", Pause: &events.PauseRun{ID: "p", Run: w.id}})
	has("look", without("text"))
	has("both", map[string]any{"a": without("text", "list"), "b": without("list")})
	w.applyInput(record.Input{ID: "resume", Kind: record.InResume, By: "marta", Pause: &events.PauseRun{ID: "r", Run: w.id}})
	w.submitDecision("1", "marta", events.Approve, events.Decide{Content: w.openApprovalContent()})
	if w.state.At != "look" || w.state.Whole["look"] != 0 || w.state.Values["look"] != nil {
		t.Errorf("in %s again it has %v, %v", w.state.At, w.state.Values["look"], w.state.Whole)
	}
	w.verifyRecords()
}
