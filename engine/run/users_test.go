package run_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func TestApproval_AdministratorDecidesWhenNoRolesExist(t *testing.T) {
	cat := *loadCatalog(t, parse.File{Name: "workflow.yaml", Content: []byte(`apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: approve
  states:
    approve: {approval: {rule: size(approvals) > 0, expires: 24h}, next: released, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
`)})
	cat.Roles = nil
	w := newRunFixture(t, &cat, "w")
	w.applyInput(record.Input{ID: "start", Kind: record.InStart, By: "admin", Admin: true, Named: true,
		Start: &record.Start{Core: run.CoreVersion, Run: w.id, Workflow: "w"}})
	w.applyInput(record.Input{ID: "yes", Kind: record.InDecide, By: "admin", Admin: true, Named: true,
		Decide: &events.Decide{ID: "yes", Run: w.id, Decision: events.Approve, Content: w.openApprovalContent()}})
	if w.state.Outcome != events.Succeeded {
		t.Errorf("the approval is answered %+v", w.lastTransition.Answer)
	}
	w.verifyRecords()
}

// TestVerify_IgnoresMovedRoleLines verifies records that cite a line number after
// the document has moved within its file.
func TestVerify_IgnoresMovedRoleLines(t *testing.T) {
	roles := `apiVersion: penstock/v1
kind: Roles
metadata: {name: pools}
spec: {permissions: [{pools: [trusted], environments: [production]}]}
`
	cat := *loadCatalog(t, parse.File{Name: "workflow.yaml", Content: []byte(`apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: build
  states:
    build: {task: compile, pool: trusted, startTimeout: 1m, next: released, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
`)})
	lines := func(before string) []*workflows.Roles {
		return loadCatalog(t, parse.File{Name: "pools.yaml", Content: []byte(before + roles)}).Roles
	}
	cat.Roles = lines("")
	w := newRunFixture(t, &cat, "w")
	w.startRun("marta", nil)
	w.clock += 60_000
	w.applyInput(record.Input{Kind: record.InTimer, By: "engine"})
	if e := w.state.Path[0].Error; e == nil || !strings.Contains(e.Message, "(pools.yaml:4)") {
		t.Fatalf("the task ended with %+v", e)
	}
	cat.Roles = lines("# Who works for production\n---\n")
	w.verifyRecords()
}
