package engine

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// deployHarness is a real engine for which the test plays all users and workers.
// After every action it waits until the engine is idle, so tests need no timing.
// Each repository has one branch, and its commits are called v1, v2 and so on.
type deployHarness struct {
	t   testing.TB
	dir string
	*testEngine
	requests int

	mu             sync.Mutex
	changed        chan struct{}
	pending        map[string]int        // unanswered messages, by aggregate
	states         map[string]*run.State // by run
	recordedEvents int                   // number of incoming events

	leaveQueued    func(*events.Task) bool           // reports whether to leave a task queued
	leaveRunning   func(*events.Task) bool           // reports whether a task is started and left running
	overrideResult func(*events.Task) *events.Result // may return nil for the default result
	tasks          map[string]*events.Task           // by ID
	started        []*events.Task                    // in order
	deployed       []*events.Task                    // deploy tasks that succeeded, in order
	versionByID    map[string]string                 // the version behind each commit and digest, as "shop/v1"
}

const harnessRolesYAML = `apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {managers: {users: [ana, li]}, oncall: {users: [jonas]}, developers: {users: [dev]}, testers: {users: [tess]}}
  permissions:
    - {roles: [managers, oncall], allow: ['*']}
    - {roles: [developers], allow: [run.start, run.read]}
    - {roles: [testers], allow: [run.retry, run.read]}
    - {roles: [testers], allow: [environment.hold], environments: [staging]}
`

func newDeployHarness(t testing.TB, definitions ...string) *deployHarness {
	t.Helper()
	s := &deployHarness{t: t, dir: t.TempDir(), changed: make(chan struct{}, 1), pending: map[string]int{}, states: map[string]*run.State{},
		tasks: map[string]*events.Task{}, versionByID: map[string]string{}}
	s.startEngine()
	s.apply(append(definitions, harnessRolesYAML)...)
	return s
}

func (s *deployHarness) startEngine() {
	s.testEngine = startStandalone(s.t, func(e *Engine) { e.o.Dir, e.onEntry, e.o.HeartbeatTimeout = s.dir, s.observe, time.Hour })
}

func (s *deployHarness) stopEngine() {
	s.stop()
	if err := <-s.runErr; err != nil {
		s.t.Fatal(err)
	}
}

func (s *deployHarness) restartEngine() {
	s.stopEngine()
	s.startEngine()
	s.runUntilIdle()
}

func (s *deployHarness) observe(e partition.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := e.Aggregate + "/" + e.ID
	switch state := e.State.(type) {
	case *run.State:
		s.states[e.ID], s.pending[key] = state, len(state.Outbox)
	case interface{ Messages() []record.Send }:
		if _, known := s.pending[key]; !known && e.Aggregate == record.Event {
			s.recordedEvents++
		}
		s.pending[key] = len(state.Messages())
	}
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// await blocks until a condition on the observed state is true.
func (s *deployHarness) await(what string, condition func() bool) {
	s.t.Helper()
	for deadline := time.After(time.Minute); ; {
		s.mu.Lock()
		ok := condition()
		s.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-s.changed:
		case <-deadline:
			s.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// runUntilIdle performs every task that is not held back, until nothing is left to
// do.
func (s *deployHarness) runUntilIdle() {
	s.t.Helper()
	for progress := true; progress; {
		var states []*run.State
		s.await("all messages to be answered", func() bool {
			states = slices.Collect(maps.Values(s.states))
			return !slices.ContainsFunc(slices.Collect(maps.Values(s.pending)), func(n int) bool { return n > 0 })
		})
		slices.SortFunc(states, func(a, b *run.State) int {
			return cmp.Or(cmp.Compare(a.StartedAt, b.StartedAt), cmp.Compare(a.ID, b.ID))
		})
		progress = slices.ContainsFunc(states, s.advanceOneTask)
	}
}

// advanceOneTask starts or finishes one task of a run, and reports whether there was
// one.
func (s *deployHarness) advanceOneTask(st *run.State) bool {
	for _, t := range st.Tasks {
		if t.Status != "queued" && t.Status != "running" && t.Status != "cancelling" {
			continue
		}
		task := s.publishedTask(st.ID, t.ID)
		switch {
		case t.Status == "queued" && (s.leaveQueued == nil || !s.leaveQueued(task)):
			var started events.Started
			s.decodeResult(s.requestAsWorker(task, events.VerbAttemptStart, events.StartRequest{Task: task.ID, Run: task.Run, Worker: "w", Secrets: true}), &started)
			task.With = task.Unmask(started.Secrets)
			s.started = append(s.started, task)
			return true
		case t.Status != "queued" && (s.leaveRunning == nil || !s.leaveRunning(task)):
			result := s.resultOf(task)
			s.requestAsWorker(task, events.VerbAttemptFinish, events.FinishRequest{Task: task.ID, Run: task.Run, Worker: "w", Result: result})
			if task.Kind == "deploy" && result.Outcome == events.Succeeded {
				s.deployed = append(s.deployed, task)
			}
			return true
		}
	}
	return false
}

// publishedTask returns a task as it was published.
func (s *deployHarness) publishedTask(runID, id string) *events.Task {
	if s.tasks[id] == nil {
		var list events.Records
		s.mustRequest(s.t, events.VerbRecords, events.GetRun{Run: runID}, &list)
		for _, stored := range list.Records {
			r, err := record.Decode(stored.Record)
			if err != nil {
				s.t.Fatal(err)
			}
			for _, t := range r.Tasks {
				s.tasks[t.ID] = cmp.Or(s.tasks[t.ID], t)
			}
		}
	}
	return s.tasks[id]
}

func (s *deployHarness) requestAsWorker(task *events.Task, verb string, req any) events.Answer {
	s.t.Helper()
	body, _ := json.Marshal(req)
	a := s.svc.Handle(s.t.Context(), service.Principal{Kind: "worker", Name: "w", Pool: task.Pool, Via: "bus"}, verb, body)
	if a.Status != events.StatusApplied {
		s.t.Fatalf("%s of %s: %+v", verb, task.State, a)
	}
	return a
}

func (s *deployHarness) resultOf(task *events.Task) events.Result {
	if s.overrideResult != nil {
		if r := s.overrideResult(task); r != nil {
			return *r
		}
	}
	r := events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"exitCode": 0}}
	switch task.Kind {
	case "build":
		return s.buildResult(task)
	case "deploy":
		artifact := task.With["artifact"]
		if task.With["action"] != nil {
			artifact = ""
		}
		previous := ""
		for _, t := range s.deployed {
			if t.Environment.Name == task.Environment.Name && t.Run != task.Run && (t.With["weight"] == nil || t.With["weight"] == 100.0 || t.With["undo"] != nil) {
				previous = t.With["artifact"].(string)
			}
		}
		r.Outputs = map[string]any{"artifact": artifact, "previous": previous, "url": "http://shop.example", "instances": 1, "durationMs": 1}
	}
	return r
}

// buildResult returns what the build worker would report for a commit.
func (s *deployHarness) buildResult(task *events.Task) events.Result {
	commit := task.With["commit"].(string)
	repository, n := s.parseVersion(commit)
	ancestry := events.CommitAncestry{Depth: n, Behind: map[string]int{}, Ahead: map[string]int{}}
	for i := n - 1; i > 0; i-- {
		ancestry.Ancestors += s.commitOf(fmt.Sprintf("%s/v%d", repository, i))[:events.AncestorDigits]
	}
	running, _ := task.With["running"].([]any)
	for _, other := range running {
		if _, m := s.parseVersion(other.(string)); m > n {
			ancestry.Behind[other.(string)] = m - n
		} else if m > 0 && m < n {
			ancestry.Ahead[other.(string)] = n - m
		}
	}
	name, _ := task.With["artifact"].(string)
	return events.Result{Outcome: events.Succeeded,
		Outputs: map[string]any{"digest": s.digestOf(s.versionByID[commit] + name), "size": 1, "durationMs": 1, "name": "app", "commit": commit, "sbom": "", "sbomComponents": 0},
		Facts:   map[string]any{"commit": commit, "branch": "main", "tag": "", "authors": []string{"dev@shop.example"}, events.FactAncestry: ancestry}}
}

// qualifyVersion adds the prefix "shop/" to a version that has no repository.
func qualifyVersion(version string) string {
	if strings.Contains(version, "/") {
		return version
	}
	return "shop/" + version
}

func (s *deployHarness) commitOf(version string) string {
	commit := fmt.Sprintf("%x", sha256.Sum256([]byte("commit "+qualifyVersion(version))))[:40]
	s.versionByID[commit] = qualifyVersion(version)
	return commit
}

func (s *deployHarness) digestOf(version string) string {
	digest := fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(qualifyVersion(version))))
	s.versionByID[digest] = qualifyVersion(version)
	return digest
}

// parseVersion returns the repository and version number of a commit or digest.
func (s *deployHarness) parseVersion(id string) (repository string, n int) {
	repository, number, _ := strings.Cut(s.versionByID[id], "/v")
	n, _ = strconv.Atoi(number)
	return repository, n
}

func (s *deployHarness) versionName(id any) string {
	return strings.TrimPrefix(s.versionByID[id.(string)], "shop/")
}

func (s *deployHarness) nextRequestID() string {
	s.requests++
	return fmt.Sprint("request-", s.requests)
}

func (s *deployHarness) decodeResult(a events.Answer, into any) {
	s.t.Helper()
	if into != nil && len(a.Result) > 0 {
		if err := json.Unmarshal(a.Result, into); err != nil {
			s.t.Fatal(err)
		}
	}
}

// tryRequest sends a request as a user and waits until the engine is idle.
func (s *deployHarness) tryRequest(user, verb string, req, result any) events.Answer {
	s.t.Helper()
	a := s.requestAs(s.t, user, verb, req)
	s.decodeResult(a, result)
	s.runUntilIdle()
	return a
}

// mustSucceed is tryRequest for a request that must succeed.
func (s *deployHarness) mustSucceed(user, verb string, req, result any) {
	s.t.Helper()
	if a := s.tryRequest(user, verb, req, result); a.Status != events.StatusApplied {
		s.t.Fatalf("%s by %s: %+v", verb, user, a)
	}
}

// wantRejected checks that a request fails with a code and a reason that contains
// text.
func (s *deployHarness) wantRejected(user, verb string, req any, code, text string) {
	s.t.Helper()
	if a := s.tryRequest(user, verb, req, nil); a.Code != code || !strings.Contains(a.Reason, text) {
		s.t.Errorf("%s by %s: got %s %s %q, want %s with %q", verb, user, a.Status, a.Code, a.Reason, code, text)
	}
}

func (s *deployHarness) apply(definitions ...string) {
	s.t.Helper()
	var applied events.Applied
	s.mustRequest(s.t, events.VerbApply, events.Apply{ID: s.nextRequestID(), Files: []events.SourceFile{{Name: "definitions.yaml", Content: strings.Join(definitions, "\n---\n")}}}, &applied)
	if slices.ContainsFunc(applied.Definitions, func(d events.Definition) bool { return d.Change == "refused" }) {
		s.t.Fatalf("cannot apply the definitions:\n%s", applied.Text)
	}
}

// startRelease starts a run manually. inputs alternates names and values.
func (s *deployHarness) startRelease(workflow, version string, inputs ...string) string {
	s.t.Helper()
	req := events.StartRun{ID: s.nextRequestID(), Workflow: workflow, Inputs: map[string]any{"commit": s.commitOf(version)}}
	for pair := range slices.Chunk(inputs, 2) {
		req.Inputs[pair[0]] = pair[1]
	}
	var view events.RunView
	s.mustSucceed("dev", events.VerbStart, req, &view)
	return view.ID
}

// publishMerge publishes an event that triggers a workflow, and returns the new run,
// if there is one.
func (s *deployHarness) publishMerge(workflow, version string, at time.Time) string {
	s.t.Helper()
	id := s.nextRequestID()
	data, _ := json.Marshal(map[string]string{"commit": s.commitOf(version), "artifact": s.digestOf(version)})
	s.mu.Lock()
	before := s.recordedEvents
	s.mu.Unlock()
	s.mustRequest(s.t, events.VerbPublish, events.Event{ID: id, Source: "/git", Type: "example.merged." + workflow, Time: at, DataContentType: "application/json", Data: data}, nil)
	s.await("the event", func() bool { return s.recordedEvents > before })
	s.runUntilIdle()
	for _, st := range s.runStates() {
		if st.Cause != nil && st.Cause.ID == id && st.Parent == nil {
			return st.ID
		}
	}
	return ""
}

func (s *deployHarness) runStates() map[string]*run.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.states)
}

func (s *deployHarness) runState(id string) *run.State { return s.runStates()[id] }

func (s *deployHarness) approve(user, id string) {
	s.t.Helper()
	open := s.runState(id).Open
	if open == nil {
		s.t.Fatalf("run %s waits for no approval: %s", id, s.explainRun(id).Short)
	}
	s.mustSucceed(user, events.VerbDecide, events.Decide{ID: s.nextRequestID(), Run: id, Decision: events.Approve, Content: open.Content}, nil)
}

func (s *deployHarness) rollBack(user string, req events.RollbackEnvironment) (started events.Redeployment) {
	s.t.Helper()
	req.ID = s.nextRequestID()
	s.mustSucceed(user, events.VerbEnvRollback, req, &started)
	return started
}

func (s *deployHarness) restart(user, environment string) (started events.Redeployment) {
	s.t.Helper()
	s.mustSucceed(user, events.VerbEnvRestart, events.RestartEnvironment{ID: s.nextRequestID(), Environment: environment}, &started)
	return started
}

func (s *deployHarness) explainRun(id string) (view events.WhyView) {
	s.t.Helper()
	s.mustRequest(s.t, events.VerbWhy, events.GetRun{Run: id}, &view)
	return view
}

func (s *deployHarness) history(environment string, all bool) []events.DeploymentView {
	s.t.Helper()
	var h events.History
	s.mustRequest(s.t, events.VerbEnvHistory, events.ReadHistory{Environment: environment, Limit: 1000, All: all}, &h)
	return h.Deployments
}

// wantDeployed checks the sequence of deploy tasks that an environment's target
// executed, written as in "v1 v2@10 undo:v1".
func (s *deployHarness) wantDeployed(environment, want string) {
	s.t.Helper()
	var got []string
	for _, t := range s.deployed {
		if t.Environment.Name != environment {
			continue
		}
		text := s.versionName(t.With["artifact"])
		switch {
		case t.With["action"] != nil:
			text = "stop"
		case t.With["undo"] != nil:
			text = "undo:" + text
		case t.With["weight"] != nil:
			text += fmt.Sprint("@", t.With["weight"])
		}
		got = append(got, text)
	}
	if strings.Join(got, " ") != want {
		s.t.Errorf("%s got %q, want %q", environment, strings.Join(got, " "), want)
	}
}

// wantHistory checks the whole history, oldest first, such as "v1:replaced v2:live".
func (s *deployHarness) wantHistory(environment, want string) {
	s.t.Helper()
	var got []string
	for _, d := range slices.Backward(s.history(environment, true)) {
		got = append(got, s.versionName(d.Artifact)+":"+d.Status)
	}
	if strings.Join(got, " ") != want {
		s.t.Errorf("the history of %s is %q, want %q", environment, strings.Join(got, " "), want)
	}
}

// wantRun checks that a run has the given outcome ("" for an active run) and that
// the explanation of its status contains text.
func (s *deployHarness) wantRun(id, outcome, text string) {
	s.t.Helper()
	why := s.explainRun(id)
	said := why.Short + "\n" + strings.Join(why.Ended, "\n")
	if why.Run.Outcome != outcome || !strings.Contains(said, text) {
		s.t.Errorf("run %s has the outcome %q and says %q, want %q and %q", id, why.Run.Outcome, said, outcome, text)
	}
}

// verifyRecords replays every record of the installation.
func (s *deployHarness) verifyRecords() {
	s.t.Helper()
	var report events.AuditReport
	s.mustRequest(s.t, events.VerbAuditVerify, events.VerifyAudit{All: true, ID: s.nextRequestID(), Wait: 60_000}, &report)
	if !report.OK || report.OtherCore > 0 {
		s.t.Errorf("the records do not verify: %+v", report)
	}
}

func environmentDoc(name string, spec ...string) string {
	return fmt.Sprintf("apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: %s}\nspec:\n  target: {command: {apply: [deploy], shift: [shift]}}\n  %s", name, strings.Join(spec, "\n  "))
}

// workflowDoc returns a workflow that builds a commit of shop and continues at the first of states.
func workflowDoc(name, spec string, states ...string) string {
	first, _, _ := strings.Cut(states[0], ":")
	return fmt.Sprintf(`apiVersion: penstock/v1
kind: Workflow
metadata: {name: %[1]s}
spec:
  inputs: {commit: {type: string}, mode: {type: string, default: ''}, token: {type: string, secret: true, default: ''}}
  triggers: [{event: example.merged.%[1]s, inputs: {commit: '${{ event.data.commit }}'}}]
  %[2]s
  initial: build
  states:
    build: {task: build, with: {repository: /shop, commit: '${{ inputs.commit }}'}, next: %[3]s, onFail: stopped}
    %[4]s
    done: {final: succeeded}
    stopped: {final: failed}`, name, spec, first, strings.Join(states, "\n    "))
}

func deployState(environment, next string) string {
	return fmt.Sprintf("%[1]s: {deploy: {environment: %[1]s, strategy: blue-green, artifact: '${{ build.digest }}'}, next: %[2]s, onFail: stopped}", environment, next)
}

// canaryState is a canary that waits at 10% for an approval.
func canaryState(environment, next string) string {
	return fmt.Sprintf("%[1]s: {deploy: {environment: %[1]s, strategy: canary, artifact: '${{ build.digest }}', "+
		"steps: [{weight: 10}, {approval: {quorum: [{role: managers, count: 1}]}}, {weight: 100}]}, next: %[2]s, onFail: stopped}", environment, next)
}

func approveState(environment, next string) string {
	return fmt.Sprintf("approve: {approval: {environments: [%s], quorum: [{role: managers, count: 1}], exclude: [starter], binds: [build.digest]}, next: %s, onFail: stopped}", environment, next)
}

func commandState(name, environment, next string) string {
	return fmt.Sprintf("%s: {task: command, environment: %s, with: {run: [%[1]s]}, next: %[3]s, onFail: stopped}", name, environment, next)
}

func failedResult(code string) *events.Result {
	return &events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: code, Message: "it broke"}}
}
