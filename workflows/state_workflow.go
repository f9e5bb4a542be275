package workflows

import (
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows/internal/paths"
)

// Child runs another workflow and waits for it. Canceling the parent cancels the
// child.
type Child struct {
	Name   string           `yaml:"name" json:"name" validate:"required"` // the workflow to run
	Inputs map[string]*Data `yaml:"inputs" json:"inputs,omitempty"`
}

func (k *docChecker) checkChild(path string, c *Child) {
	if c.Name == "" || !requireKnownKey(k, path+".name", refWorkflow, c.Name, k.catalog.Workflows) {
		return
	}
	inputs := k.catalog.Workflows[c.Name].Spec.Inputs
	rejectUndeclared(k, path+".inputs", "input", fmt.Sprintf("workflow %q", c.Name), c.Inputs, inputs)
	k.rejectSecretsInInputs(path+".inputs", c.Inputs)
	var missing []string
	for _, name := range sortedKeys(inputs) {
		if inputs[name].Default == nil && c.Inputs[name] == nil {
			missing = append(missing, name)
		}
	}
	if len(missing) > 0 {
		at := path + ".inputs"
		if c.Inputs == nil {
			at = path + ".name"
		}
		k.errorAtKey(at, "missing-input", "add it under inputs", "missing required input for workflow %q: %s", c.Name, strings.Join(missing, ", "))
	}
}

// childCalls returns the child runs that the states start.
func childCalls(states []*State) (found []childCall) {
	for _, s := range states {
		for path, b := range s.Bodies() {
			if b.Workflow != nil && b.Workflow.Name != "" {
				found = append(found, childCall{workflow: b.Workflow.Name, path: path + ".workflow.name"})
			}
		}
	}
	return found
}

// childCall is a reference to a child workflow, with its path.
type childCall struct{ workflow, path string }

// checkRecursion rejects a workflow that starts itself, directly or indirectly.
func (k *docChecker) checkRecursion(w *Workflow) {
	reported := map[string]bool{}
	for _, c := range childCalls(w.Ordered()) {
		if reported[c.workflow] || len(reported) == maxReportedCycles || !k.inSameCycle(w.Metadata.Name, c.workflow) {
			continue
		}
		reported[c.workflow] = true
		way := append([]string{w.Metadata.Name}, k.shortestCallChain(c.workflow, w.Metadata.Name)...)
		if len(way) > 8 {
			way = slices.Concat(way[:3], []string{"…"}, way[len(way)-2:])
		}
		k.errorAtValue(c.path, "starts-itself", "remove one of the child runs to break the cycle", "these workflows start each other in a cycle: %s", strings.Join(way, " starts "))
	}
}

// inSameCycle reports whether a workflow and one that it starts are in the same
// cycle.
func (ck *Checker) inSameCycle(from, to string) bool {
	circle := ck.cycleIDs()
	return from == to || circle[from] != 0 && circle[from] == circle[to]
}

// maxReportedCycles is the maximum number of cycles reported for one workflow.
const maxReportedCycles = 5

// maxChainSearch is the maximum number of workflows that shortestCallChain visits.
const maxChainSearch = 1000

// shortestCallChain returns the shortest chain of child runs from one workflow to
// another, inclusive. If the search limit is reached, it returns only the two ends.
func (ck *Checker) shortestCallChain(from, to string) []string {
	before := map[string]string{from: ""}
	for queue := []string{from}; len(queue) > 0 && len(before) < maxChainSearch; queue = queue[1:] {
		name := queue[0]
		if name == to {
			var way []string
			for ; name != ""; name = before[name] {
				way = append(way, name)
			}
			slices.Reverse(way)
			return way
		}
		for _, next := range ck.childWorkflows()[name] {
			if _, seen := before[next]; !seen && ck.inSameCycle(name, next) {
				before[next] = name
				queue = append(queue, next)
			}
		}
	}
	return []string{from, "…", to}
}

// findCycles assigns a cycle ID to each workflow in a cycle of two or more.
func (ck *Checker) findCycles() map[string]int {
	all := sortedKeys(ck.catalog.Workflows)
	number := map[string]int{}
	for i, name := range all {
		number[name] = i
	}
	to := make([][]int, len(all))
	for name, starts := range ck.childWorkflows() {
		for _, other := range starts {
			if j, ok := number[other]; ok {
				to[number[name]] = append(to[number[name]], j)
			}
		}
	}
	circle := map[string]int{}
	for i, part := range paths.Components(to) {
		if len(part) > 1 {
			for _, at := range part {
				circle[all[at]] = i + 1
			}
		}
	}
	return circle
}

// findChildWorkflows returns the workflows that each workflow starts, in file order.
func (ck *Checker) findChildWorkflows() map[string][]string {
	out := map[string][]string{}
	for name, w := range ck.catalog.Workflows {
		if TooLarge(w) {
			continue
		}
		for _, c := range childCalls(w.Ordered()) {
			if !slices.Contains(out[name], c.workflow) {
				out[name] = append(out[name], c.workflow)
			}
		}
	}
	return out
}
