package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// activeWorkflowYAML is the workflow that is active on the fake server.
const activeWorkflowYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: checkout-release}
spec:
  initial: build
  states:
    build: {task: build, with: {repository: r, commit: c}, next: verify, onFail: stopped}
    verify: {task: scan, next: approve, onFail: stopped}
    approve: {approval: {environments: [production], quorum: [{role: lead, count: 2}], expires: 4h}, next: production, onFail: stopped}
    production: {deploy: {environment: production, strategy: canary, artifact: '${{ build.digest }}'}, next: released, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
`

const activeEnvironmentYAML = `apiVersion: penstock/v1
kind: Environment
metadata: {name: production, labels: {tier: prod}}
spec:
  require: [{name: four eyes, expression: approvals.size() > 1}]
`

// stubActiveDefinitions serves the active definitions, one per page.
func (f *fakeEngine) stubActiveDefinitions() {
	docs := []events.DefinitionText{
		{Definition: events.Definition{Kind: "Workflow", Name: "checkout-release", Digest: "sha256:" + strings.Repeat("ab", 32), File: "release.yaml",
			Source: "https://git.acme.example/defs.git", Commit: "1f2e3d4c5b6a79880123456789abcdef01234567", Author: "ana@acme.example"}, Line: 3, Text: activeWorkflowYAML},
		{Definition: events.Definition{Kind: "Environment", Name: "production", Digest: "sha256:" + strings.Repeat("12", 32), File: "environments.yaml"}, Line: 1, Text: activeEnvironmentYAML},
	}
	f.handle(events.VerbTexts, func(p json.RawMessage) events.Answer {
		var q events.ReadDefinitions
		if err := json.Unmarshal(p, &q); err != nil {
			f.t.Error(err)
		}
		page := events.DefinitionPage{Catalog: "sha256:cc"}
		switch {
		case q.Digest == docs[0].Digest:
			page.Documents = docs[:1]
		case q.Digest != "":
			return events.Answer{Status: events.StatusError, Code: events.CodeNotFound, Reason: "definitions " + q.Digest + " not found"}
		default:
			page.Documents = docs[q.After : q.After+1]
			if q.After == 0 {
				page.Next = 1
			} else if q.Catalog != page.Catalog {
				f.t.Errorf("the next page is asked for of %q", q.Catalog)
			}
		}
		return appliedAnswer(f.t, page)
	})
}

func TestGraph_ActiveWorkflowAndRunPath(t *testing.T) {
	f := newFakeEngine(t)
	f.stubActiveDefinitions()
	f.stubResults(events.VerbGet, waitingRun())
	for name, args := range map[string][]string{
		"graph":     {"graph", "checkout-release", "--format", "dot"},
		"graph-run": {"graph", "--run", "k3f9"},
	} {
		t.Run(name, func(t *testing.T) { checkGolden(t, name, args, runCLI(t, args...)) })
	}
	done := doneRun("succeeded")
	done.Path = append(done.Path, events.Step{State: "production"})
	f.stubResults(events.VerbGet, done)
	if got := runCLI(t, "graph", "--run", "k3f9"); strings.Contains(got.out, "current state") || !strings.Contains(got.out, "class build,verify,approve,production,released visited") {
		t.Errorf("a run that has ended: %s%s", got.out, got.stderr)
	}
	if got := runCLI(t, "graph", "other", "--run", "k3f9"); got.code != exitUsage || !strings.Contains(got.stderr, "belongs to workflow checkout-release, not other") {
		t.Errorf("the run of another workflow: %+v", got)
	}
	if got := runCLI(t, "graph", "chekout-release"); got.code != exitNotFound || !strings.Contains(got.stderr, "did you mean checkout-release?") {
		t.Errorf("a workflow that is not there: %+v", got)
	}
}

func TestDiff_AgainstActiveDefinitions(t *testing.T) {
	f := newFakeEngine(t)
	f.stubActiveDefinitions()
	changed := strings.NewReplacer("count: 2", "count: 1", "strategy: canary", "strategy: rolling").Replace(activeWorkflowYAML)
	args := []string{"diff", "-f", "-"}
	checkGolden(t, "diff-in-force", args, runCLIWithStdin(t, changed, args...))
	if got := runCLIWithStdin(t, "# as it stands\n"+activeWorkflowYAML, args...); got.code != exitOK || got.out != "" {
		t.Errorf("nothing is other than what stands: %+v", got)
	}
}

func TestShow_ActiveWorkflowWithOrigin(t *testing.T) {
	f := newFakeEngine(t)
	f.stubActiveDefinitions()
	for name, args := range map[string][]string{
		"show":          {"show", "checkout-release"},
		"show-expanded": {"show", "checkout-release", "--expanded"},
	} {
		t.Run(name, func(t *testing.T) { checkGolden(t, name, args, runCLI(t, args...)) })
	}
}
