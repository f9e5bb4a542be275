package parse

import (
	"fmt"
	"strings"
	"testing"
)

// templateChain returns a chain of templates that each override an input, and workflows
// that extend the last one.
func templateChain(depth, workflows int) []File {
	var text strings.Builder
	add := func(kind, name, spec string) {
		fmt.Fprintf(&text, "---\napiVersion: penstock/v1\nkind: %s\nmetadata: {name: %s}\nspec: %s\n", kind, name, spec)
	}
	add("WorkflowTemplate", "t0", "{initial: a, states: {a: {wait: {for: 1s}, next: done}, done: {final: succeeded}}}")
	for i := 1; i <= depth; i++ {
		add("WorkflowTemplate", fmt.Sprint("t", i), fmt.Sprintf("{extends: t%d, inputs: {n: {type: int, default: %d}}}", i-1, i))
	}
	for i := range workflows {
		add("Workflow", fmt.Sprint("w", i), fmt.Sprintf("{extends: t%d}", depth))
	}
	return []File{{Name: "chain.yaml", Content: []byte(text.String())}}
}

func TestTemplates_LongChainIsMergedOnce(t *testing.T) {
	const depth = 100
	allocations := func(workflows int) float64 {
		return testing.AllocsPerRun(1, func() {
			set, problems := Files(templateChain(depth, workflows))
			if w := set.Catalog().Workflows["w0"]; Failed(problems) || w.Origin.Place("spec.initial").Line != 5 {
				t.Fatalf("the chain was rejected or has wrong positions:\n%s", Text(problems))
			}
		})
	}
	// Parsing one template takes about a hundred allocations.
	if perTemplate := (allocations(21) - allocations(1)) / 20 / depth; perTemplate > 30 {
		t.Errorf("each further workflow takes %.0f allocations per template", perTemplate)
	}
}
