package parse

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/workflows"
)

const deployedEnvironments = `
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging, formerly: [stage]}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: payroll}
`

// promotionYAML also uses deployed as the name of a state, a branch and a member.
const promotionYAML = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: promote}
spec:
  initial: deployed
  states:
    deployed:
      deploy: {environment: production, strategy: recreate, artifact: '${{ deployed("staging").artifact }}'}
      transitions:
        - {when: 'outcome == "succeeded" && deployed.artifact == deployed("staging").artifact', to: verify}
        - {to: stopped}
    verify:
      parallel: {deployed: {task: test, with: {repository: r, commit: '${{ deployed("staging").commit }}'}}}
      gate: [{name: same, require: 'deployed.passed > 0 && has(deployed("stage").artifacts.web)'}]
      next: done
      onFail: stopped
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: each}
spec:
  initial: all
  states:
    all:
      forEach: {in: '["a"]', as: deployed, do: {task: command, with: {run: ['${{ deployed + deployed("staging").commit }}']}}}
      next: done
      onFail: done
    done: {final: succeeded}
`

func promotionCatalog(t *testing.T, more ...File) *workflows.Catalog {
	t.Helper()
	set, problems := Files(append(more, File{Name: "environments.yaml", Content: []byte(deployedEnvironments)}, File{Name: "promote.yaml", Content: []byte(promotionYAML)}))
	if Failed(problems) {
		t.Fatal(Text(problems))
	}
	return set.Catalog()
}

func TestDeployed_ListedInReads(t *testing.T) {
	c := promotionCatalog(t)
	w := c.Workflows["promote"]
	got := slices.DeleteFunc(slices.Clone(w.Reads), func(ref []string) bool { return !readsDeployed(ref) })
	want := [][]string{{"deployed__", "stage", "artifacts", "web"}, {"deployed__", "staging", "artifact"}, {"deployed__", "staging", "commit"}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("want -, got +:\n%s", diff)
	}
	need := workflows.Need{Kind: workflows.KindEnvironment, Name: "staging", Path: "spec.states.deployed.deploy.artifact"}
	if needs := workflows.Needs(c, w); !slices.Contains(needs, need) {
		t.Errorf("needs %v, want %v among them", needs, need)
	}
}

var liveScope = map[string]any{"inputs": map[string]any{}, workflows.DeployedScope: map[string]any{
	"staging":    map[string]any{"artifact": "sha256:a", "artifacts": map[string]any{"web": "sha256:a"}, "at": "2026-01-02T03:04:05Z"},
	"production": map[string]any{},
}}

func TestDeployed_Eval(t *testing.T) {
	c := promotionCatalog(t)
	for source, want := range map[string]any{
		`deployed("staging").artifact`:                     "sha256:a",
		`deployed("staging").artifacts.web`:                "sha256:a",
		`deployed("staging").at.getFullYear()`:             int64(2026),
		`has(deployed("production").artifact)`:             false,
		`deployed("production").?artifact.orValue("none")`: "none",
		`deployed("production").artifact`:                  nil, // fails because nothing is deployed in production
		`has(deployed("stage").artifact)`:                  nil, // fails because the scope has no entry for stage, which differs from an empty environment
	} {
		p, problems := Expression(c, c.Workflows["promote"], source)
		if p == nil {
			t.Fatalf("%s: %s", source, Text(problems))
		}
		if got, err := p.Eval(t.Context(), liveScope); got != want || (err != nil) != (want == nil) {
			t.Errorf("%s = %v, %v; want %v", source, got, err, want)
		}
	}
}

func TestDeployed_ExplanationShowsSource(t *testing.T) {
	c := promotionCatalog(t)
	for _, source := range []string{
		`deployed("staging").artifact == "sha256:a" && size(approvals) > 0`,
		`approvals.exists(a, a.comment == deployed("staging").artifact)`,
		`approvals.exists(a, a.at > deployed("staging").at && has(deployed("staging").tag))`,
		`size(approvals) > 0 || deployed("production").artifact == "x"`,
		`size(approvals) > 0 || deployed("stage").artifact == "x"`,
		`size(approvals) > 0 && now > deployed("staging").at`,
		`approvals[0].comment == deployed("production").?tag.orValue("")`,
	} {
		p, problems := Expression(c, c.Workflows["promote"], source)
		if p == nil {
			t.Fatalf("%s: %s", source, Text(problems))
		}
		scope := map[string]any{"approvals": []any{}, workflows.DeployedScope: liveScope[workflows.DeployedScope]}
		x := p.(workflows.Explainer).Explain(t.Context(), scope, "approvals", "now")
		text := x.Error + "\n" + x.Residual
		for _, part := range x.Parts {
			text += "\n" + part.Source + " " + part.Error
		}
		t.Log(text)
		if strings.Contains(text, workflows.DeployedScope) || len(x.Parts) == 0 || x.Parts[0].Source != source {
			t.Errorf("%s is explained as:\n%s", source, text)
		}
	}
}

func TestExpression_HidesOtherEnvironments(t *testing.T) {
	c := promotionCatalog(t)
	for _, source := range []string{`deployed("payroll")`, `deployed("payrol")`, `deployed__`, `deployed__["pay" + "roll"]`, `[1].map(x, deployed__.payroll)`} {
		p, problems := Expression(c, c.Workflows["promote"], source)
		if p != nil || len(problems) == 0 || strings.Contains(problems[0].Hint, "payroll") {
			t.Errorf("%s: program %v, problems:\n%s", source, p, Text(problems))
		}
	}
}

func TestDeployed_NeedsPermissionToEnter(t *testing.T) {
	c := promotionCatalog(t, File{Name: "roles.yaml", Content: []byte(`
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {operator: {users: [ana]}}
  permissions:
    - {sources: [narrow], workflows: ['*'], environments: [production]}
    - {sources: [wide], workflows: ['*'], environments: [production, staging]}
    - {roles: [operator], allow: [run.start], environments: [production]}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: parent}
spec:
  initial: child
  states:
    child: {workflow: {name: promote}, next: done, onFail: done}
    done: {final: succeeded}
`)})
	for _, name := range []string{"promote", "each", "parent"} {
		doc := workflows.DocumentOf(c.Workflows[name])
		if !c.SourceBrings("wide", doc) {
			t.Errorf("a source that may enter staging cannot apply %s", name)
		}
		access := c.Explain(workflows.Question{Who: "narrow", Source: true, Action: workflows.ActApply, On: doc})
		if c.SourceBrings("narrow", doc) || access.Allowed || !strings.Contains(access.Why, "reads what is deployed in stag") {
			t.Errorf("a source that may not enter staging applies %s: %s", name, access)
		}
	}
	if !c.Permits([]string{"operator"}, workflows.ActRunStart, workflows.RunOf(c.Workflows["promote"])) {
		t.Error("starting a run needs permission for an environment that it only reads")
	}
}

func TestCache_RechecksDeployedEnvironments(t *testing.T) {
	var cache Cache
	var sets []*Set // keep the sets alive, because the cache holds its entries weakly
	for i, present := range []bool{false, true, false, true, true, false} {
		environments := deployedEnvironments + "---\napiVersion: penstock/v1\nkind: Channel\nmetadata: {name: c" + string(rune('a'+i)) + "}\n"
		if !present {
			environments = strings.Replace(environments, "name: staging, formerly: [stage]", "name: other", 1)
		}
		set, problems := cache.Lay(nil, []File{{Name: "environments.yaml", Content: []byte(environments)}, {Name: "promote.yaml", Content: []byte(promotionYAML)}}, nil)
		sets = append(sets, set)
		if got := sets[i].Catalog().Workflows["promote"] != nil; got != present {
			t.Errorf("step %d: workflow accepted: %t, environment present: %t\n%s", i, got, present, Text(problems))
		}
	}
}
