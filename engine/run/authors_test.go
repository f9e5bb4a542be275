package run_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const releaseWorkflow = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: build
  states:
    build: {task: build, with: {repository: 'https://git.acme.example/shop', commit: main}, next: staging, onFail: stopped}
    staging: {deploy: {environment: staging, strategy: recreate, artifact: '${{ build.digest }}'}, next: production, onFail: stopped}
    production: {deploy: {environment: production, strategy: recreate, artifact: '${{ build.digest }}'}, next: released, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
`

func TestBuild_ReceivesLiveCommitsOfItsRepository(t *testing.T) {
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(releaseWorkflow)}), "w")
	if got := run.Enters(w.defs.Workflow, w.defs.Now); !cmp.Equal(got, []string{"production", "staging"}) {
		t.Errorf("it deploys to %q", got)
	}
	shop := "https://git.acme.example/shop"
	w.applyInput(record.Input{ID: "start", Kind: record.InStart, By: "marta", Start: &record.Start{Run: w.id, Workflow: "w", Running: map[string]record.Source{
		"staging": {Repository: shop, Commit: "c2"}, "production": {Repository: shop, Commit: "c1"}, "guarded": {Repository: "https://else.example", Commit: "c9"}}}})
	task := w.published[0]
	if d := cmp.Diff([]any{"c1", "c2"}, task.With["running"]); d != "" {
		t.Errorf("the build is told (-want +got):\n%s", d)
	}
	w.startAttempt(task.ID, "w1")
	w.reportResult(task.ID, "w1", events.Result{Outcome: events.Succeeded, Facts: map[string]any{"commit": "c3"}, Outputs: map[string]any{"digest": "sha256:aa", "size": 1,
		"durationMs": 1, "name": "shop", "commit": "c3", "sbom": "sha256:bb", "sbomComponents": 1}})
	w.grantLock("staging", 1)
	deploy := w.published[1]
	w.startAttempt(deploy.ID, "w1")
	w.reportResult(deploy.ID, "w1", events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"url": "u", "artifact": "sha256:aa", "previous": "", "instances": 1, "durationMs": 1}})
	for _, m := range w.state.Outbox {
		if m.Input.Release != nil && m.Input.Release.Deployed.Source != (record.Source{Repository: shop, Commit: "c3"}) {
			t.Errorf("deployed is %+v", m.Input.Release.Deployed)
		}
	}
	if len(w.state.Outbox) == 0 {
		t.Error("nothing was released")
	}
}

// buildRunningInput starts a run and returns the running input of its build task.
func buildRunningInput(t *testing.T, definitions, workflow string, start record.Start) any {
	t.Helper()
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(definitions)}), workflow)
	start.Run, start.Workflow = w.id, workflow
	w.applyInput(record.Input{ID: "start", Kind: record.InStart, By: "marta", Start: &start})
	return w.published[0].With["running"]
}

func TestBuild_LiveCommitsCoverAllTargetEnvironments(t *testing.T) {
	const child = `
---
apiVersion: penstock/v1
kind: Policy
metadata: {name: four-eyes}
spec: {environments: [production], require: [{name: four eyes, expression: 'approvals.exists(a, !(a.user in run.authors))'}]}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: put}
spec:
  inputs: {digest: {type: string}}
  initial: put
  states:
    put: {deploy: {environment: production, strategy: recreate, artifact: '${{ inputs.digest }}'}, next: done, onFail: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: by-child}
spec:
  initial: build
  states:
    build: {task: build, with: {repository: 'https://git.acme.example/shop', commit: main}, next: put, onFail: stopped}
    put: {workflow: {name: put, inputs: {digest: '${{ build.digest }}'}}, next: released, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
`
	shop := func(commit string) record.Source {
		return record.Source{Repository: "ssh://git@Git.acme.example/shop.git/", Commit: commit}
	}
	other := record.Source{Repository: "https://git.acme.example/blog", Commit: "b1"}
	type sources = map[string]record.Source
	for name, tt := range map[string]struct {
		workflow string
		start    record.Start
		want     any
	}{
		"spelled otherwise":              {"w", record.Start{Running: sources{"staging": shop("c2"), "production": shop("c1")}}, []any{"c1", "c2"}},
		"first release to production":    {"w", record.Start{Running: sources{"staging": shop("c2")}}, []any{events.NoCommit, "c2"}},
		"something else runs there":      {"w", record.Start{Running: sources{"staging": shop("c2"), "production": other}}, []any{events.NoCommit, "c2"}},
		"something else was put beside":  {"w", record.Start{Running: sources{"staging": shop("c2"), "production": other}, Beside: map[string][]record.Source{"production": {shop("c1")}}}, []any{"c1", "c2"}},
		"a child deploys":                {"by-child", record.Start{Running: sources{"production": shop("c1")}}, []any{"c1"}},
		"a child that deploys, at first": {"by-child", record.Start{}, []any{events.NoCommit}},
		"a child builds for its parent":  {"w", record.Start{Running: sources{"staging": shop("c2"), "production": shop("c1"), "guarded": shop("c0")}, Parent: &record.Parent{Run: "p", Deploys: [][]string{{"guarded"}}}}, []any{"c0", "c1", "c2"}},
	} {
		if d := cmp.Diff(tt.want, buildRunningInput(t, releaseWorkflow+child, tt.workflow, tt.start)); d != "" {
			t.Errorf("%s: the build is told (-want +got):\n%s", name, d)
		}
	}
}

func TestSameRepository(t *testing.T) {
	same := [][]string{
		{"https://git.acme.example/team/shop", "https://git.acme.example/team/shop/", "https://Git.Acme.Example/team/shop.git", "ssh://git@git.acme.example/team/shop.git", "git@git.acme.example:team/shop.git", "https://ana:secret@git.acme.example:443/team/shop"},
		{"/srv/git/shop.git", "/srv/git/shop.git/", "/srv/git/shop", "file:///srv/git/shop.git", "file://localhost/srv/git/shop"},
		{"https://git.acme.example/team/blog"}, {"https://git.other.example/team/shop"}, {"https://git.acme.example:8443/team/shop"}, {"/srv/git/shop2"}, {""},
	}
	for i, some := range same {
		for j, others := range same {
			for _, a := range some {
				for _, b := range others {
					if run.SameRepository(a, b) != (i == j) {
						t.Errorf("%q and %q: the same is %v", a, b, i != j)
					}
				}
			}
		}
	}
}
