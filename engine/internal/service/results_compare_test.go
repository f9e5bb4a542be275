package service_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

const comparedWorkflowsYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: members}
spec:
  inputs: {artifact: {type: string}, parts: {type: string}}
  initial: scans
  states:
    scans:
      forEach: {in: 'inputs.parts.split(",")', as: part, do: {task: scan, with: {artifact: '${{ inputs.artifact }}'}}}
      next: ask
      onFail: stopped
    ask: {approval: {environments: [place], quorum: [{role: lead, count: 1}], expires: 1h}, next: ship, onFail: stopped}
    ship: {deploy: {environment: place, strategy: recreate, artifact: '${{ inputs.artifact }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: both}
spec:
  inputs: {artifact: {type: string}}
  initial: scan
  states:
    scan: {task: scan, with: {artifact: '${{ inputs.artifact }}'}, next: ask, onFail: stopped}
    ask: {approval: {environments: [staging, place], quorum: [{role: lead, count: 1}], expires: 1h}, next: stage, onFail: stopped}
    stage: {deploy: {environment: staging, strategy: recreate, artifact: '${{ inputs.artifact }}'}, next: ship, onFail: stopped}
    ship: {deploy: {environment: place, strategy: recreate, artifact: '${{ inputs.artifact }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: pair}
spec:
  inputs: {api: {type: string}, web: {type: string}}
  initial: scans
  states:
    scans:
      parallel:
        api: {task: scan, with: {artifact: '${{ inputs.api }}'}}
        web: {task: scan, with: {artifact: '${{ inputs.web }}'}}
      next: ask
      onFail: stopped
    ask: {approval: {environments: [site], quorum: [{role: lead, count: 1}], expires: 1h}, next: ship, onFail: stopped}
    ship: {deploy: {environment: site, strategy: recreate, artifacts: {api: '${{ inputs.api }}', web: '${{ inputs.web }}'}}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: site}
spec: {target: {command: {apply: [sh, deploy.sh], status: [sh, status.sh]}}}
`

func newComparisonFixture(t *testing.T) *resultsFixture {
	f := newResultsFixture(t)
	var applied events.Applied
	f.asAdmin(events.VerbApply, events.Apply{ID: "compared", Files: []events.SourceFile{{Name: "results.yaml", Content: resultsYAML}, {Name: "compared.yaml", Content: comparedWorkflowsYAML}}}, &applied)
	if len(applied.Problems) > 0 {
		t.Fatalf("%s", applied.Problems)
	}
	return f
}

// finishScans completes the scans of a run's current state, which then waits for approval.
// rules has the findings of each member or branch.
func (f *resultsFixture) finishScans(run string, rules map[string][]string) string {
	f.Helper()
	f.awaitWaitReason(run, "worker")
	var r events.RunView
	f.asAdmin(events.VerbGet, events.GetRun{Run: run}, &r)
	for _, task := range r.Tasks {
		_, member, _ := strings.Cut(task.State, ".")
		f.asWorker(events.VerbAttemptStart, events.StartRequest{Task: task.ID, Run: run, Worker: "w"})
		result := events.Result{Outcome: events.Succeeded, Outputs: scanOutputs(rules[member]...)}
		if a := f.asWorker(events.VerbAttemptFinish, events.FinishRequest{Task: task.ID, Run: run, Worker: "w", Result: result}); a.Status != events.StatusApplied {
			f.Fatalf("%s: %+v", task.State, a)
		}
	}
	f.awaitWaitReason(run, "approval")
	return run
}

func TestRunResults_ComparesEachForEachMember(t *testing.T) {
	t.Parallel()
	f := newComparisonFixture(t)
	release := func(version, parts string, rules map[string][]string) string {
		return f.finishScans(f.start("members", map[string]any{"artifact": digestOf(version), "parts": parts}), rules)
	}
	f.ship(release("v1", "api,web", map[string][]string{"api": {"A"}, "web": {"B"}}), "v1")
	f.assertFindings("marta", release("reordered", "web,api", map[string][]string{"api": {"A", "B"}, "web": {"B"}}), "A live, B new, B live")
	f.assertFindings("marta", release("added", "api,jobs,web", map[string][]string{"api": {"A"}, "jobs": {"A"}}), "A live, A unknown, noBaseline")

	f.ship(release("v2", "api", map[string][]string{"api": {"A"}}), "v2")
	f.assertFindings("marta", release("other member", "web", map[string][]string{"web": {"A"}}), "A unknown, noBaseline")
}

func TestRunResults_FindingMustBeLiveInEveryEnvironment(t *testing.T) {
	t.Parallel()
	f := newComparisonFixture(t)
	f.ship(f.release("v1", scanOutputs("A", "B")), "v1")
	run := f.finishScans(f.start("both", map[string]any{"artifact": digestOf("v3")}), map[string][]string{"": {"A", "B", "C", "D"}})
	f.assertFindings("marta", run, "A unknown, B unknown, C new, D new, noBaseline") // nothing is live in staging

	staged := f.start("stage", nil)
	f.completeBuild(staged, digestOf("v2"), map[string]any{"commit": "c"})
	f.finish(f.awaitWaitReason(staged, "child").Run, "scan", scanOutputs("B", "C"))
	f.completeDeploy(staged, digestOf("v2"))
	f.awaitHistoryOf("staging", digestOf("v2"))
	if r := f.assertFindings("marta", run, "A new, B live, C new, D new, staging has changed since this run started, and is now on c"); !slices.Contains(r.Environments, "staging") || !slices.Contains(r.Environments, "place") {
		t.Errorf("compared with %q", r.Environments)
	}
}

func TestRunResults_ComparesEachArtifact(t *testing.T) {
	t.Parallel()
	f := newComparisonFixture(t)
	release := func(version string, rules map[string][]string) string {
		return f.finishScans(f.start("pair", map[string]any{"api": digestOf("api " + version), "web": digestOf("web " + version)}), rules)
	}
	live := release("v1", map[string][]string{"api": {"A"}, "web": {"B"}})
	f.approve(live, f.asUser["marta"])
	f.completeDeploy(live, digestOf("api v1"))
	f.awaitHistoryOf("site", digestOf("api v1"))
	f.assertFindings("marta", release("v2", map[string][]string{"api": {"A", "B"}, "web": {"A", "B"}}), "A live, B new, A new, B live")

	var r events.RunView
	if f.asAdmin(events.VerbGet, events.GetRun{Run: live}, &r); !slices.Equal(r.Environments, []string{"site"}) {
		t.Errorf("the run's environments are %q", r.Environments)
	}
}
