package parse_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workflows/parse"
)

const plannedRelease = `
apiVersion: penstock/v1
kind: Environment
metadata: {name: shop}
spec: {target: {kubernetes: {}}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: plan
  states:
    plan: {task: plan, environment: shop, with: {artifact: a, strategy: rolling}, next: approve, onFail: stopped}
    approve: {approval: {rule: 'size(approvals) > 0', binds: [plan.digest], expires: 1h}, next: release, onFail: stopped}
    release: {deploy: {environment: shop, strategy: rolling, artifact: a, with: {plan: '${{ plan.digest }}'}}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`

func TestPlanTask_Checks(t *testing.T) {
	const takesPlan = ", with: {plan: '${{ plan.digest }}'}"
	const customKind = "apiVersion: penstock/v1\nkind: TaskKind\nmetadata: {name: plan}\nspec: {runs: repeatable, outputs: {digest: string}}\n---\napiVersion: penstock/v1\nkind: Workflow"
	for _, c := range []struct {
		want  string
		edits []string
	}{
		{"", nil},
		{"", []string{"artifact: a", "artifacts: {web: '${{ run.id }}'}"}},
		{"", []string{"apiVersion: penstock/v1\nkind: Workflow", customKind, "kubernetes", "local", takesPlan, "", ", with: {artifact: a, strategy: rolling}", ""}},
		{"the local target does not support plans", []string{"kubernetes", "local", takesPlan, ""}},
		{"needs the environment", []string{"plan, environment: shop", "plan"}},
		{"needs artifact or artifacts", []string{"{artifact: a, ", "{"}},
		{`no input "weight"`, []string{"{artifact: a, ", "{artifact: a, weight: 5, "}},
		{"does not take it", []string{takesPlan, ""}},
		{"does not take it", []string{"${{ plan.digest }}", "${{ run.id }}"}},
		{"differ in instances", []string{"{artifact: a, ", "{artifact: a, instances: 2, "}},
		{"cannot wait before its first weight", []string{"rolling, artifact", "canary, steps: [{pause: 1m}, {weight: 100}], artifact"}},
	} {
		_, problems := parse.Files([]parse.File{{Name: "w.yaml", Content: []byte(strings.NewReplacer(c.edits...).Replace(plannedRelease))}})
		got := ""
		for _, p := range problems {
			got += p.Message + "\n"
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("with the edits %q: got %q, want %q", c.edits, got, c.want)
		}
	}
}
