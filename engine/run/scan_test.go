package run_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// scanThenApprove returns a run whose gate was evaluated on a scan without findings,
// and the gate's event.
func scanThenApprove(t *testing.T, core int, require string, reported map[string]any) (*runFixture, events.Happening) {
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(`apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: verify
  states:
    verify:
      parallel: {scan: {task: scan, with: {artifact: 'sha256:aa'}}}
      gate: [{name: vulnerabilities, require: ` + require + `}]
      next: approve
      onFail: stopped
    approve: {approval: {quorum: [{role: release-manager, count: 1}], expires: 24h}, next: released, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
`)}), "w")
	w.applyInput(record.Input{ID: "start", Kind: record.InStart, By: "jonas", Start: &record.Start{Core: core, Run: w.id, Workflow: "w"}})
	outputs := map[string]any{"critical": 0, "high": 0, "medium": 0, "low": 0, "total": 0, "findings": []any{}, "tools": []any{"builtin"}, "report": "sha256:bb"}
	maps.Copy(outputs, reported)
	task := w.tasks["verify.scan"][0].ID
	w.startAttempt(task, "w1")
	emitted := w.reportResult(task, "w1", events.Result{Outcome: events.Succeeded, Outputs: outputs}).Events
	i := slices.IndexFunc(emitted, func(e record.Emitted) bool { return e.Type == events.GateEvaluated })
	if i < 0 {
		t.Fatalf("the gate was not evaluated: %+v", emitted)
	}
	return w, emitted[i].Data
}

func TestUncheckedScan_WarnsAndCanFailGate(t *testing.T) {
	for name, c := range map[string]struct {
		reported map[string]any
		warning  string
	}{
		"checked":      {map[string]any{"checked": true}, ""},
		"no database":  {map[string]any{"checked": false, "unchecked": "no database"}, "Vulnerabilities were not checked in verify.scan: no database"},
		"older worker": {nil, "Vulnerabilities were not checked in verify.scan: the worker did not report whether it had a vulnerability database; upgrade it"},
	} {
		t.Run(name, func(t *testing.T) {
			w, gate := scanThenApprove(t, run.CoreVersion, "scan.critical == 0", c.reported)
			if gate.Outcome != events.Succeeded || strings.Join(gate.Warnings, "|") != c.warning {
				t.Errorf("the gate %s with warnings %q", gate.Outcome, gate.Warnings)
			}
			if r := w.waitReasons()[0]; strings.Join(r.Warnings, "|") != c.warning || !strings.Contains(r.Summary, c.warning) {
				t.Errorf("the approval has warnings %q and summary %q", r.Warnings, r.Summary)
			}
			w.verifyRecords()
			if _, gate := scanThenApprove(t, run.CoreVersion, "scan.checked && scan.critical == 0", c.reported); (gate.Outcome == events.Succeeded) != (c.warning == "") {
				t.Errorf("a gate that requires scan.checked %s", gate.Outcome)
			}
		})
	}
}

func TestUncheckedScan_OlderRunKeepsItsRecords(t *testing.T) {
	w, gate := scanThenApprove(t, 17, "scan.critical == 0", map[string]any{"checked": false, "unchecked": "no database"})
	scan := w.state.Values["verify"].(map[string]any)["scan"].(map[string]any)
	if len(gate.Warnings) > 0 || scan["checked"] != nil || scan["unchecked"] != nil {
		t.Errorf("the record changed: warnings %q, outputs %v", gate.Warnings, scan)
	}
	if r := w.waitReasons()[0]; len(r.Warnings) != 1 {
		t.Errorf("the approval has warnings %q, want one", r.Warnings)
	}
}
