package service_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/evidence"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

const parentChildYAML = `apiVersion: penstock/v1
kind: TaskKind
metadata: {name: examine}
spec: {runs: once, outputs: {report: string, oldReport: string}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: part}
spec:
  initial: look
  states:
    look: {task: examine, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: whole}
spec:
  initial: part
  states:
    part: {workflow: {name: part}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`

func TestExport_IncludesChildRunsAndReports(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	s.asAdmin(events.VerbApply, events.Apply{ID: "2", Files: []events.SourceFile{{Name: "e.yaml", Content: parentChildYAML}}}, nil)
	cred := s.addPrincipal("worker", "w1", "")
	conn, err := bus.Connect(t.Context(), &cred)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	there, _, err := conn.Artifacts().Put(t.Context(), "report", strings.NewReader("all is well"))
	if err != nil {
		t.Fatal(err)
	}
	gone := "sha256:" + strings.Repeat("a", 64)

	var run, child events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "s1", Workflow: "whole"}, &run)
	for deadline := time.Now().Add(30 * time.Second); child.ID == "" && time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		var list events.RunList
		if s.asAdmin(events.VerbList, events.ListRuns{Workflow: "part"}, &list); len(list.Runs) > 0 {
			s.asAdmin(events.VerbGet, events.GetRun{Run: list.Runs[0].ID}, &child)
		}
	}
	task := child.Tasks[0].ID
	if _, err := conn.Request(t.Context(), events.VerbAttemptStart, events.StartRequest{Task: task, Run: child.ID, Worker: "w"}, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Request(t.Context(), events.VerbAttemptFinish, events.FinishRequest{Task: task, Run: child.ID, Worker: "w",
		Result: events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"report": there, "oldReport": gone}}}, nil); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(30 * time.Second); run.Status != "done" && time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		s.asAdmin(events.VerbGet, events.GetRun{Run: run.ID}, &run)
	}

	marta := s.connect(s.addPrincipal("user", "marta", ""))
	if a := s.request(marta, events.UserSubject("marta", events.VerbExport), events.ExportRun{Run: run.ID}); a.Status != events.StatusApplied {
		t.Errorf("who may read all runs: %+v", a)
	}
	zoe := s.connect(s.addPrincipal("user", "zoe", ""))
	if a := s.request(zoe, events.UserSubject("zoe", events.VerbExport), events.ExportRun{Run: run.ID}); a.Code != events.CodeDenied {
		t.Errorf("who may read none: %+v", a)
	}
	var made events.Exported
	s.asAdmin(events.VerbExport, events.ExportRun{Run: run.ID[:8]}, &made)
	var archive bytes.Buffer
	if err := conn.Artifacts().Get(t.Context(), made.Digest, &archive); err != nil {
		t.Fatal(err)
	}
	var info events.ServerInfo
	s.asAdmin(events.VerbServer, struct{}{}, &info)
	r, err := evidence.Verify(archive.Bytes(), info.TaskKeys...)
	if err != nil || !r.OK || r.Run != run.ID {
		t.Fatalf("%+v, %v", r, err)
	}
	if holds := strings.Join(r.Holds, "\n"); !strings.Contains(holds, "run "+run.ID) || !strings.Contains(holds, "run "+child.ID) {
		t.Errorf("it does not have both runs: %s", holds)
	}
	if unproven := strings.Join(r.Unproven, "\n"); !strings.Contains(unproven, gone) || strings.Contains(unproven, there) {
		t.Errorf("it does not say which report is gone: %s", unproven)
	}
}
