package service_test

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

const resultsYAML = `apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {lead: {users: [marta]}, promoter: {users: [kofi]}}
  permissions:
    - {roles: [lead], allow: [run.approve]}
    - {roles: [promoter], allow: [run.read], workflows: [promote]}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  initial: make
  states:
    make: {task: build, with: {repository: /srv/shop, commit: c}, next: verify, onFail: stopped}
    verify:
      parallel:
        scan: {task: scan, with: {artifact: '${{ make.digest }}'}}
        test: {task: test, with: {repository: /srv/shop, commit: c}}
      next: ask
      onFail: ask
    ask: {approval: {environments: [place], quorum: [{role: lead, count: 1}], expires: 1h}, next: ship, onFail: stopped}
    ship: {deploy: {environment: place, strategy: recreate, artifact: '${{ make.digest }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: check}
spec:
  inputs: {artifact: {type: string}}
  initial: scan
  states:
    scan: {task: scan, with: {artifact: '${{ inputs.artifact }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: stage}
spec:
  initial: make
  states:
    make: {task: build, with: {repository: /srv/shop, commit: c}, next: check, onFail: stopped}
    check: {workflow: {name: check, inputs: {artifact: '${{ make.digest }}'}}, next: ship, onFail: stopped}
    ship: {deploy: {environment: staging, strategy: recreate, artifact: '${{ make.digest }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: promote}
spec:
  inputs: {artifact: {type: string}}
  initial: ask
  states:
    ask: {approval: {environments: [place], quorum: [{role: lead, count: 1}], expires: 1h}, next: ship, onFail: stopped}
    ship: {deploy: {environment: place, strategy: recreate, artifact: '${{ inputs.artifact }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`

// resultsFixture runs the workflows of resultsYAML and plays their worker.
type resultsFixture struct {
	*fakeDeployWorker
	starts int
	asUser map[string]func(verb string, req any) events.Answer
}

func newResultsFixture(t *testing.T) *resultsFixture {
	f := &resultsFixture{fakeDeployWorker: startTestEngine(t, t.TempDir()).newDeployWorker(), asUser: map[string]func(string, any) events.Answer{}}
	f.asAdmin(events.VerbApply, events.Apply{ID: "results", Files: []events.SourceFile{{Name: "results.yaml", Content: resultsYAML}}}, nil)
	for _, name := range []string{"marta", "kofi"} {
		nc := f.connect(f.addPrincipal("user", name, ""))
		f.asUser[name] = func(verb string, req any) events.Answer { return f.request(nc, events.UserSubject(name, verb), req) }
	}
	return f
}

func digestOf(text string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(text))) }

// scanOutputs returns the outputs of a scan with high findings. They are large enough to
// be left out of the run's later records.
func scanOutputs(rules ...string) map[string]any {
	findings := []any{}
	for _, rule := range rules {
		findings = append(findings, map[string]any{"tool": "trivy", "rule": rule, "severity": "high", "title": strings.Repeat("long ", 500), "fingerprint": "f" + rule})
	}
	return map[string]any{"critical": 0, "high": len(rules), "medium": 0, "low": 0, "total": len(rules), "findings": findings, "tools": []any{"trivy"},
		"report": digestOf(fmt.Sprint(rules)), "checked": true}
}

func (f *resultsFixture) start(workflow string, inputs map[string]any) string {
	f.Helper()
	var r events.RunView
	f.starts++
	f.asAdmin(events.VerbStart, events.StartRun{ID: fmt.Sprint(f.starts), Workflow: workflow, Inputs: inputs}, &r)
	return r.ID
}

// finish completes a queued task. It fails the task if outputs is nil.
func (f *resultsFixture) finish(run, kind string, outputs map[string]any) {
	f.Helper()
	f.awaitWaitReason(run, "worker")
	var r events.RunView
	f.asAdmin(events.VerbGet, events.GetRun{Run: run}, &r)
	task := r.Tasks[slices.IndexFunc(r.Tasks, func(t events.TaskView) bool { return t.Kind == kind })].ID
	result := events.Result{Outcome: events.Succeeded, Outputs: outputs}
	if outputs == nil {
		result = events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "scan_failed", Message: "no"}}
	}
	f.asWorker(events.VerbAttemptStart, events.StartRequest{Task: task, Run: run, Worker: "w"})
	if a := f.asWorker(events.VerbAttemptFinish, events.FinishRequest{Task: task, Run: run, Worker: "w", Result: result}); a.Status != events.StatusApplied {
		f.Fatalf("%s: %+v", kind, a)
	}
}

// verify builds, tests and scans a version, until its run waits for approval.
func (f *resultsFixture) verify(run, version string, scan map[string]any) string {
	f.Helper()
	f.completeBuild(run, digestOf(version), map[string]any{"commit": "c"})
	f.finish(run, "test", map[string]any{"passed": 3, "failed": 1, "skipped": 0, "coverage": 0, "durationMs": 1, "failures": []any{"TestRound"}})
	f.finish(run, "scan", scan)
	f.awaitWaitReason(run, "approval")
	return run
}

func (f *resultsFixture) release(version string, scan map[string]any) string {
	f.Helper()
	return f.verify(f.start("release", nil), version, scan)
}

func (f *resultsFixture) ship(run, version string) {
	f.Helper()
	f.approve(run, f.asUser["marta"])
	f.completeDeploy(run, digestOf(version))
	f.awaitHistory(digestOf(version))
}

// assertFindings compares the findings, unknown comparisons and warnings that a user sees.
func (f *resultsFixture) assertFindings(user, run, want string) (results events.RunResults) {
	f.Helper()
	if a := f.asUser[user](events.VerbResults, events.GetResults{Run: run}); events.DecodeJSON(a.Result, &results) != nil {
		f.Fatalf("%+v", a)
	}
	var got []string
	for _, s := range results.Scans {
		for _, finding := range s.Findings {
			got = append(got, finding.Rule+" "+cmp.Or(finding.Status, "-"))
		}
		if s.Unknown != "" {
			got = append(got, s.Unknown)
		}
	}
	if text := strings.Join(append(got, results.Warnings...), ", "); text != want {
		f.Errorf("got %q, want %q", text, want)
	}
	return results
}

func TestRunResults_ComparesFindingsWithLiveVersion(t *testing.T) {
	t.Parallel()
	f := newResultsFixture(t)
	first := f.release("v1", scanOutputs("A", "B"))
	r := f.assertFindings("marta", first, "A unknown, B unknown, noBaseline")
	if len(r.Tests) != 1 || r.Tests[0].State != "verify.test" || !slices.Equal(r.Tests[0].Failures, []string{"TestRound"}) || len(r.Reports) != 1 {
		t.Errorf("tests %+v, reports %+v", r.Tests, r.Reports)
	}
	f.ship(first, "v1")
	f.assertFindings("marta", first, "A -, B -")

	otherTool := scanOutputs("C")
	otherTool["tools"] = []any{"grype"}
	f.assertFindings("marta", f.release("other tool", otherTool), "C unknown, otherScanner")
	worse := scanOutputs("A")
	worse["findings"].([]any)[0].(map[string]any)["severity"] = "critical"
	f.assertFindings("marta", f.release("worse", worse), "A new")
	f.assertFindings("marta", f.release("twice", scanOutputs("A", "A")), "A live, A new")
	f.assertFindings("marta", f.release("failed scan", nil), "The live version was scanned, but this version has no scan result, State verify failed")

	truncated := scanOutputs("B", "C")
	truncated["high"], truncated["total"] = 300, 300
	second := f.release("v2", truncated)
	f.assertFindings("marta", second, "B live, C new")
	f.ship(second, "v2")
	waiting := f.release("v3", scanOutputs("B", "D"))
	f.assertFindings("marta", waiting, "B live, D unknown, baselineTruncated")

	var rollback events.Redeployment
	f.asAdmin(events.VerbEnvRollback, events.RollbackEnvironment{ID: "back", Environment: "place"}, &rollback)
	f.awaitWaitReason(rollback.Run.ID, "approval")
	f.assertFindings("marta", rollback.Run.ID, "A unknown, B live, baselineTruncated")
	f.ship(rollback.Run.ID, "v1")
	f.assertFindings("marta", waiting, "B live, D new")
}

func TestRunResults_RetryOfLiveRunIsNoBaseline(t *testing.T) {
	t.Parallel()
	f := newResultsFixture(t)
	live := f.release("v1", scanOutputs("A"))
	f.ship(live, "v1")
	f.asAdmin(events.VerbRetry, events.RetryRun{ID: "again", Run: live, From: "make"}, nil)
	f.verify(live, "v2", scanOutputs("B"))
	f.assertFindings("marta", live, "B unknown, noBaseline, place has changed since this run started, and is now on c")
}

func TestRunResults_PromotionFindsScanOfAnotherRun(t *testing.T) {
	t.Parallel()
	f := newResultsFixture(t)
	promote := func(version string, scan map[string]any) string {
		run := f.start("stage", nil)
		f.completeBuild(run, digestOf(version), map[string]any{"commit": "c"})
		f.finish(f.awaitWaitReason(run, "child").Run, "scan", scan)
		f.completeDeploy(run, digestOf(version))
		f.awaitHistoryOf("staging", digestOf(version))
		run = f.start("promote", map[string]any{"artifact": digestOf(version)})
		f.awaitWaitReason(run, "approval")
		return run
	}
	f.ship(promote("v1", scanOutputs("A", "B")), "v1")
	run := promote("v2", scanOutputs("B", "C"))
	r := f.assertFindings("marta", run, "B live, C new")
	if d := r.Deployments; len(d) != 1 || d[0].Environment != "staging" || d[0].Deployment.Status != events.DeploymentLive {
		t.Errorf("deployments: %+v", d)
	}
	if hidden := f.assertFindings("kofi", run, "Results may be missing because you do not have access to a related run"); len(hidden.Reports) > 0 {
		t.Errorf("kofi sees reports: %+v", hidden.Reports)
	}
	for user, want := range map[string]string{"kofi": events.CodeDenied, "marta": events.CodeNotFound} { // the report was never stored
		if a := f.asUser[user](events.VerbArtifact, events.ReadArtifact{Digest: r.Reports[0].Digest, Run: r.Reports[0].Run}); a.Code != want {
			t.Errorf("%s reads the report: %+v", user, a)
		}
	}
}

func TestRunResults_ComparesToolsBehindSARIF(t *testing.T) {
	t.Parallel()
	f := newResultsFixture(t)
	report := func(tool string, rules ...string) map[string]any {
		o := scanOutputs(rules...)
		o["tools"] = []any{"sarif"}
		for _, finding := range o["findings"].([]any) {
			finding.(map[string]any)["tool"] = tool
		}
		return o
	}
	f.ship(f.release("v1", report("ESLint", "A", "B")), "v1")
	f.assertFindings("marta", f.release("fixed one", report("ESLint", "A")), "A live")
	f.assertFindings("marta", f.release("other tool", report("CodeScanner", "A")), "A unknown, otherScanner")
	f.assertFindings("marta", f.release("empty", report("CodeScanner")), "All findings from ESLint are gone in verify.scan, so its SARIF report may come from a different tool")
}
