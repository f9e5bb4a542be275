package service_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

const deployWorkflowYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: bring}
spec:
  inputs: {version: {type: string}}
  title: bring ${{ inputs.version }}
  initial: ship
  states:
    ship: {deploy: {environment: place, strategy: recreate, artifact: '${{ inputs.version }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: place}
spec: {target: {local: {}}}
`

// fakeDeployWorker acts as the deploy worker of a test engine.
type fakeDeployWorker struct {
	*testEngine
	cred     bus.Credential
	asWorker func(verb string, req any) events.Answer
}

func (s *testEngine) newDeployWorker() *fakeDeployWorker {
	s.asAdmin(events.VerbApply, events.Apply{ID: "place", Files: []events.SourceFile{{Name: "place.yaml", Content: deployWorkflowYAML}}}, nil)
	d := &fakeDeployWorker{testEngine: s, cred: s.addPrincipal("worker", "w1", "")}
	nc := s.connect(d.cred)
	d.asWorker = func(verb string, req any) events.Answer {
		return s.request(nc, events.WorkerSubject("default", "default", "w1", verb), req)
	}
	return d
}

// completeDeploy performs the deploy task that a run is waiting for, and reports
// artifact as deployed.
func (d *fakeDeployWorker) completeDeploy(run, artifact string) {
	d.Helper()
	d.awaitWaitReason(run, "worker")
	var r events.RunView
	d.asAdmin(events.VerbGet, events.GetRun{Run: run}, &r)
	task := r.Tasks[len(r.Tasks)-1].ID
	d.asWorker(events.VerbAttemptStart, events.StartRequest{Task: task, Run: run, Worker: "w"})
	a := d.asWorker(events.VerbAttemptFinish, events.FinishRequest{Task: task, Run: run, Worker: "w", Result: events.Result{Outcome: events.Succeeded,
		Outputs: map[string]any{"artifact": artifact, "previous": "", "url": "http://place", "instances": 1, "durationMs": 1}}})
	if a.Status != events.StatusApplied {
		d.Fatalf("%+v", a)
	}
}

// awaitHistory waits until newest is the latest deployment and its run has released
// the lock. It returns the history and its artifacts, newest first.
func (d *fakeDeployWorker) awaitHistory(newest string) (artifacts []string, h events.History) {
	d.Helper()
	return d.awaitHistoryOf("place", newest)
}

func (d *fakeDeployWorker) awaitHistoryOf(environment, newest string) (artifacts []string, h events.History) {
	d.Helper()
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		d.asAdmin(events.VerbEnvHistory, events.ReadHistory{Environment: environment}, &h)
		if len(h.Deployments) == 0 || h.Deployments[0].Artifact != newest {
			continue
		}
		var list events.Environments
		d.asAdmin(events.VerbEnvironments, struct{}{}, &list)
		if !slices.ContainsFunc(list.Environments, func(e events.EnvironmentView) bool { return e.Holder == h.Deployments[0].Run }) {
			break
		}
	}
	for _, v := range h.Deployments {
		artifacts = append(artifacts, v.Artifact)
	}
	return artifacts, h
}

func TestHistory_IncludesRetryAndStop(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	d := s.newDeployWorker()
	runs := map[string]string{}
	for _, version := range []string{"v1", "v2"} {
		var r events.RunView
		s.asAdmin(events.VerbStart, events.StartRun{ID: version, Workflow: "bring", Inputs: map[string]any{"version": version}}, &r)
		d.completeDeploy(r.ID, version)
		d.awaitHistory(version)
		runs[version] = r.ID
	}
	s.asAdmin(events.VerbRetry, events.RetryRun{ID: "back", Run: runs["v1"], From: "ship"}, nil)
	d.completeDeploy(runs["v1"], "v1")
	got, h := d.awaitHistory("v1")
	if diff := cmp.Diff(got, []string{"v1", "v2", "v1"}); diff != "" {
		t.Fatalf("after a way back (-got +want):\n%s", diff)
	}
	if v := h.Deployments[1]; v.Run != runs["v2"] || v.State != "ship" || v.Title != "bring v2" || v.StartedBy != "admin" || v.Workflow != "bring" {
		t.Errorf("the one before: %+v", v)
	}

	marta := s.connect(s.addPrincipal("user", "marta", ""))
	stop := events.StopEnvironment{ID: "s1", Environment: "place", Reason: "holidays"}
	if a := s.request(marta, events.UserSubject("marta", events.VerbEnvStop), stop); a.Code != events.CodeDenied {
		t.Errorf("marta stops it: %+v", a)
	}
	var r events.RunView
	s.asAdmin(events.VerbEnvStop, stop, &r)
	if r.Workflow != "bring" || r.Title != "stop place" || r.Inputs["reason"] != "holidays" {
		t.Errorf("the run that stops it: %+v", r)
	}
	d.completeDeploy(r.ID, "")
	if got, _ := d.awaitHistory(""); !slices.Equal(got, []string{"", "v1", "v2", "v1"}) {
		t.Errorf("after it was stopped: %q", got)
	}
	s.asAdmin(events.VerbGet, events.GetRun{Run: r.ID}, &r)
	if r.Outcome != events.Succeeded {
		t.Errorf("it ended %s", r.Outcome)
	}
	stop.ID = "s2"
	if a := s.request(s.admin, events.AdminSubject("admin", events.VerbEnvStop), stop); a.Code != events.CodeConflict || !strings.Contains(a.Reason, "nothing is deployed in place") {
		t.Errorf("stopped again: %+v", a)
	}
}

func TestWorker_ReportsTargetStatusAndOutput(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	d := s.newDeployWorker()
	var r events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "v1", Workflow: "bring", Inputs: map[string]any{"version": "v1"}}, &r)
	d.completeDeploy(r.ID, "v1")
	d.awaitHistory("v1")
	hello := events.Hello{Worker: "w", Kinds: []string{"deploy"}, Slots: 1, Targets: []events.TargetInfo{
		{Environment: "place", Run: r.ID, Instances: 2, Healthy: 1, Restarts: 7}, {Environment: "other", Run: "of another installation"}}}
	var info, again events.ServerInfo
	if a := d.asWorker(events.VerbWorkerHello, hello); json.Unmarshal(a.Result, &info) != nil || !slices.Equal(info.Deployed, []string{"place"}) || info.Installation == "" {
		t.Errorf("the engine says %+v", info)
	}
	if s.asAdmin(events.VerbServer, nil, &again); again.Installation != info.Installation {
		t.Errorf("it is installation %s, and then %s", info.Installation, again.Installation)
	}
	var list events.Environments
	s.asAdmin(events.VerbEnvironments, nil, &list)
	i := slices.IndexFunc(list.Environments, func(e events.EnvironmentView) bool { return e.Name == "place" })
	if e := list.Environments[i]; e.Instances != 2 || e.Healthy != 1 || e.Restarts != 7 {
		t.Errorf("the environment is shown as %+v", e)
	}

	conn, err := bus.Connect(t.Context(), &d.cred)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	go conn.Answer(t.Context(), events.TopicDeployed, func(question []byte) []byte {
		var q events.ReadDeployed
		if json.Unmarshal(question, &q) != nil || q.Environment != "place" {
			return nil
		}
		p, _ := json.Marshal(events.DeployedOutput{Chunks: []events.DeployedChunk{{Instance: "1", Text: "after " + q.After}}, Next: "there"})
		return p
	})
	ask := events.ReadDeployed{Environment: "place", After: "here"}
	var out events.DeployedOutput
	for deadline := time.Now().Add(30 * time.Second); len(out.Chunks) == 0 && time.Now().Before(deadline); { // retry until the worker has subscribed to output requests
		a := s.request(s.admin, events.AdminSubject("admin", events.VerbEnvOutput), ask)
		_ = json.Unmarshal(a.Result, &out)
	}
	if len(out.Chunks) != 1 || out.Chunks[0].Text != "after here" || out.Next != "there" {
		t.Errorf("the application has printed %+v", out)
	}
	s.asAdmin(events.VerbApply, events.Apply{ID: "moved", Files: []events.SourceFile{{Name: "place.yaml",
		Content: strings.Replace(deployWorkflowYAML, "spec: {target: {local: {}}}", "spec: {target: {kubernetes: {path: shop}}}", 1)}}}, nil)
	if a := s.request(s.admin, events.AdminSubject("admin", events.VerbEnvOutput), ask); !strings.Contains(a.Reason, "use kubectl logs") {
		t.Errorf("of an application in Kubernetes: %+v", a)
	}
}

func TestHistory_ShowsEmergencyOverride(t *testing.T) {
	t.Parallel()
	d := newTestEngine(t).newDeployWorker()
	d.asAdmin(events.VerbApply, events.Apply{ID: "glass", Files: []events.SourceFile{{Name: "place.yaml",
		Content: strings.Replace(deployWorkflowYAML, "spec: {target: {local: {}}}", "spec: {target: {local: {}}, breakGlass: {roles: [managers]}}", 1)}}}, nil)
	var r events.RunView
	d.asAdmin(events.VerbStart, events.StartRun{ID: "s", Workflow: "bring", Inputs: map[string]any{"version": "v1"}}, &r)
	marta := d.connect(d.addPrincipal("user", "marta", ""))
	if a := d.testEngine.request(marta, events.UserSubject("marta", events.VerbBreakGlass), events.BreakGlass{ID: "g", Run: r.ID, Environment: "place", Reason: "it burns"}); a.Status != events.StatusApplied {
		t.Fatalf("%+v", a)
	}
	d.completeDeploy(r.ID, "v1")
	if _, h := d.awaitHistory("v1"); len(h.Deployments) != 1 || h.Deployments[0].Glass == nil || h.Deployments[0].Glass.By != "marta" || h.Deployments[0].Glass.Reason != "it burns" {
		t.Errorf("the history is %+v", h)
	}
}
