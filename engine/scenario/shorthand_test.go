package scenario_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/engine/scenario"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const shortWorkflow = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop}
spec:
  repository: https://git.acme.example/acme/shop.git
  steps:
    build: {task: build, timeout: 20m}
    unit: {task: test}
    verify:
      parallel: {scan: {task: scan}, lint: {task: command, with: {run: [lint]}}}
      gate: [{name: vulnerabilities, require: scan.critical == 0}]
    approve: {approval: {quorum: [{role: manager, count: 1}], binds: [build.digest], expires: 1d}}
    ship: {deploy: {environment: live, strategy: recreate, artifact: '${{ build.digest }}'}, timeout: 5m}
`

// The output of penstock show --expanded gives the same runs as the short workflow.
func TestExpandedWorkflow_BehavesIdentically(t *testing.T) {
	const approves = "people: [{at: 1h, user: ana, approves: approve}]"
	others := "---\napiVersion: penstock/v1\nkind: Environment\nmetadata: {name: live}\n" +
		"---\napiVersion: penstock/v1\nkind: Roles\nmetadata: {name: people}\nspec: {roles: {manager: {users: [ana]}}, permissions: [{roles: [manager], allow: [run.approve]}]}\n"
	for i, spec := range []string{
		approves + ", expect: {outcome: succeeded, path: [build, unit, verify, approve, ship, succeeded]}",
		approves + ", tasks: {build: [{workerLost: true}, {}]}, expect: {outcome: succeeded}",
		approves + ", tasks: {ship: {fails: {code: unhealthy}}}, expect: {outcome: failed}",
		approves + ", tasks: {ship: {timesOut: true}}, expect: {outcome: failed}",
		"tasks: {build: {fails: {code: busy, retryable: true}}}, expect: {outcome: failed}",
		"tasks: {unit: {outputs: {failed: 1}}}, expect: {outcome: failed, path: [build, unit, failed]}",
		"tasks: {verify.scan: {outputs: {critical: 1}}}, expect: {outcome: failed}",
		"tasks: {verify.lint: {workerLost: true}}, expect: {outcome: failed}",
		"people: [{at: 1h, user: ana, rejects: approve}], expect: {outcome: rejected}",
		"expect: {outcome: expired}",
	} {
		others += "---\napiVersion: penstock/v1\nkind: Scenario\nmetadata: {name: " + string(rune('a'+i)) + "}\n" +
			"spec: {workflow: shop, inputs: {commit: " + strings.Repeat("a", 40) + "}, " + spec + "}\n"
	}
	play := func(workflow string) (*parse.Set, string) {
		set, problems := parse.Files([]parse.File{{Name: "shop.yaml", Content: []byte(workflow + others)}})
		if parse.Failed(problems) {
			t.Fatal(parse.Text(problems))
		}
		var transcript strings.Builder
		for _, s := range set.Catalog().Scenarios {
			result := scenario.Play(set.Catalog(), s)
			if writeTranscript(&transcript, result); len(result.Failures) > 0 {
				t.Errorf("scenario %s: %+v", s.Metadata.Name, result.Failures)
			}
		}
		return set, transcript.String()
	}
	set, want := play(shortWorkflow)
	expanded, err := set.Annotate(set.Documents[0], workflows.Expand(set.Catalog(), set.Catalog().Workflows["shop"]))
	if err != nil {
		t.Fatal(err)
	}
	if _, got := play(string(expanded)); got != want {
		t.Errorf("short -, expanded +:\n%s", cmp.Diff(want, got))
	}
}
