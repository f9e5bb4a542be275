package service_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

const manageYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: manage}
spec:
  initial: command
  states:
    command: {task: run, environment: shop, with: {args: [reindex]}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: shop}
spec: {target: {local: {}}}
`

func TestWhy_CanceledCommandLeavesVersionKnown(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	s.asAdmin(events.VerbApply, events.Apply{ID: "shop", Files: []events.SourceFile{{Name: "shop.yaml", Content: manageYAML}}}, nil)
	var first, second events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "s1", Workflow: "manage"}, &first)
	s.awaitWaitReason(first.ID, "worker")
	s.asAdmin(events.VerbGet, events.GetRun{Run: first.ID}, &first)
	worker, task := s.connect(s.addPrincipal("worker", "w1", "")), first.Tasks[0].ID
	report := func(verb string, req any) {
		t.Helper()
		if a := s.request(worker, events.WorkerSubject("default", "default", "w1", verb), req); a.Status != events.StatusApplied && a.Status != events.StatusAlready {
			t.Fatalf("%s: %+v", verb, a)
		}
	}
	report(events.VerbAttemptStart, events.StartRequest{Task: task, Run: first.ID, Worker: "w1"})
	s.asAdmin(events.VerbCancel, map[string]any{"id": "c1", "run": first.ID}, nil)
	report(events.VerbAttemptFinish, events.FinishRequest{Task: task, Run: first.ID, Worker: "w1",
		Result: events.Result{Outcome: events.Cancelled, Error: &events.TaskError{Code: "cancelled", Message: "the task was canceled"}}})

	s.asAdmin(events.VerbStart, events.StartRun{ID: "s2", Workflow: "manage"}, &second)
	why := s.awaitWaitReason(second.ID, "lock")
	text := why.Summary + "\n" + strings.Join(why.Next, "\n")
	if !strings.Contains(text, "its work may be half done") || !strings.Contains(text, "check what the command changed") || strings.Contains(text, "deployed") {
		t.Errorf("why says %s", text)
	}
}
