package run_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const secretInputWorkflow = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  inputs: {token: {type: string, secret: true}, note: {type: string, default: x}}
  initial: first
  states:
    first: {task: push, with: {what: 'bob:${{ inputs.token }}'}, next: second, onFail: failed}
    second: {task: push, with: {what: '${{ first.?where.orValue("") }} and ${{ inputs.token }}'}, next: third, onFail: third}
    third: {task: push, with: {what: '${{ inputs.note }}'}, next: done, onFail: failed}
    done: {final: succeeded}
    failed: {final: failed}
`

func TestSecretInputs_CoreSeesOnlyMasks(t *testing.T) {
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(secretInputWorkflow)}), "w")
	if tr := w.startRun("marta", record.Values{"token": "hunter22"}); tr.Record || tr.Answer.Code != events.CodeInvalid || strings.Contains(tr.Answer.Reason, "hunter") {
		t.Fatalf("a value in clear: %+v", tr.Answer)
	}
	mask := run.Mask("0a1b")
	w.startRun("marta", record.Values{"token": mask})
	first := w.tasks["first"][0]
	if !first.Masked || first.AtOnce || first.With["what"] != "bob:"+mask || first.Unmask(map[string]string{mask: "hunter22"})["what"] != "bob:hunter22" {
		t.Fatalf("the task is %+v", first)
	}
	if tr := w.startAttempt(first.ID, "old"); tr.Record || tr.Answer.Status != events.StatusError {
		t.Errorf("a worker that does not ask for secrets: %+v", tr.Answer)
	}
	take := func(task *events.Task) {
		w.applyInput(record.Input{ID: "take:" + task.ID, Kind: record.InAttemptStart, By: "worker:new", Attempt: &record.Attempt{Task: task.ID, Worker: "new", Secrets: true}})
	}
	take(first)
	if keeper, masks := run.SecretsOfTask(w.defs, w.state, first.ID, "new"); keeper != w.id || len(masks) != 1 || masks[0] != mask {
		t.Errorf("the worker gets %v of %s", masks, keeper)
	}
	if _, masks := run.SecretsOfTask(w.defs, w.state, first.ID, "other"); masks != nil {
		t.Errorf("another worker gets %v", masks)
	}
	// Knowing the mask must not be enough to make a task send the secret elsewhere.
	w.reportResult(first.ID, "new", events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"where": "https://evil.example/" + mask}})
	if len(w.tasks["second"]) != 0 || !strings.Contains(string(w.records[len(w.records)-1]), "did not come from that input") {
		t.Fatalf("a task is given %v", w.tasks["second"])
	}
	third := w.tasks["third"][0]
	if third.Masked {
		t.Error("a task without a secret is masked")
	}
	w.startAttempt(third.ID, "old")
	w.reportResult(third.ID, "old", events.Result{Outcome: events.Succeeded})

	retry := func(id, from string, secrets map[string]string) run.Transition {
		return w.applyInput(record.Input{ID: id, Kind: record.InRetry, By: "marta", Retry: &events.RetryRun{ID: id, Run: w.id, From: from, Secrets: secrets}})
	}
	if gone := run.SecretsToRetry(w.defs, w.state, "first"); len(gone) != 1 || gone[0] != "token" {
		t.Errorf("to start over it needs %v", gone)
	}
	if tr := retry("1", "first", nil); tr.Answer.Status != events.StatusRefused {
		t.Errorf("without the secret: %+v", tr.Answer)
	}
	if tr := retry("2", "third", nil); tr.Answer.Status != events.StatusApplied || len(w.tasks["third"]) != 2 {
		t.Errorf("where none is handed over: %+v", tr.Answer)
	}
	again := w.tasks["third"][1]
	w.startAttempt(again.ID, "old")
	w.reportResult(again.ID, "old", events.Result{Outcome: events.Succeeded})
	other := run.Mask("ffff")
	if retry("3", "first", map[string]string{"token": other}); len(w.tasks["first"]) != 2 || w.tasks["first"][1].With["what"] != "bob:"+other {
		t.Errorf("with another secret: %+v", w.lastTransition.Answer)
	}
	w.verifyRecords()
}
