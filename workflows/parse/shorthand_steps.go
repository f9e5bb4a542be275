package parse

import (
	"fmt"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/workflows"
)

// impliedFinalStates are the final states that a workflow with steps need not define.
// Each is named after its outcome.
var impliedFinalStates = []string{"succeeded", "failed", "rejected", "expired", "cancelled"}

// expandSteps turns spec.steps into states with transitions, and reports whether the
// workflow has steps.
func (x *shorthandExpander) expandSteps() bool {
	taken, index := x.takeKey(x.spec, "spec", "steps")
	steps := taken.value
	if steps == nil {
		return false
	}
	if steps.Kind != yaml.MappingNode || len(steps.Content) == 0 {
		x.incomplete = true
		x.errorAt(taken.key, "spec.steps", "wrong-type", "steps must be a mapping with at least one step", "write each step under its name, as in build: {task: build}")
		x.invalidPaths = append(x.invalidPaths, "spec.initial", "spec.states")
		return true
	}
	x.warnFailureHandlerSteps(steps)
	for i := 0; i+1 < len(steps.Content); i += 2 {
		name, next := steps.Content[i], "succeeded"
		if i+2 < len(steps.Content) {
			next = steps.Content[i+2].Value
		}
		if slices.Contains(impliedFinalStates, name.Value) { // a step named failed would continue to succeeded
			x.errorAt(name, workflows.Join("spec.states", name.Value), "bad-name", fmt.Sprintf("a step cannot be named %q, which is the name of a final state", name.Value), "rename it, or move it under states")
		}
		addTransitions(name, steps.Content[i+1], next)
		x.warnUngatedTests(name, steps.Content[i+1])
	}
	states := *taken.key
	states.Value = "states"
	x.spec.Content = slices.Insert(x.spec.Content, index, &states, steps)
	x.appendOtherStates(steps)
	if valueOf(x.spec, "initial") == nil {
		first := textAt(steps.Content[0], steps.Content[0].Value)
		setLineComment(first, "the first step")
		insertBeforeStates(x.spec, textAt(first, "initial"), first)
	}
	targets := transitionTargets(steps)
	targets[textOf(valueOf(x.spec, "onCancel"))] = true
	for _, outcome := range impliedFinalStates {
		if targets[outcome] {
			setDefault(steps, outcome, mappingAt(taken.key, "final", outcome), "steps")
		}
	}
	return true
}

// appendOtherStates moves the states that the user wrote under states behind the steps.
func (x *shorthandExpander) appendOtherStates(steps *yaml.Node) {
	for i := 0; i+1 < len(x.spec.Content); i += 2 {
		if other := x.spec.Content[i+1]; x.spec.Content[i].Value == "states" && other != steps {
			if other.Kind != yaml.MappingNode && !isNull(other) {
				x.reportWrongType(other, other, "spec.states", "a mapping", "")
			} else {
				steps.Content = append(steps.Content, other.Content...)
			}
			x.spec.Content = slices.Delete(x.spec.Content, i, i+2)
			return
		}
	}
}

// addTransitions adds the transitions that a step does not set itself. A step with
// conditional transitions gets none, because continuing when no condition is true would
// bypass them.
func addTransitions(name, step *yaml.Node, next string) {
	if hasAnyKey(step, "final", "transitions") {
		return
	}
	add := func(key, to string) { setDefault(step, key, textAt(name, to), "steps") }
	add("next", next)
	switch approval, wait := valueOf(step, "approval"), valueOf(step, "wait"); {
	case hasAnyKey(step, "onFail", "emit"):
	case approval != nil:
		add("onReject", "rejected")
		if hasDuration(approval, "expires") {
			add("onExpire", "expired")
		}
	case wait == nil || hasDuration(wait, "timeout") && !hasAnyKey(step, "onTimeout"):
		add("onFail", "failed")
	}
	if textOf(valueOf(step, "task")) == "test" { // the task succeeds even if it reports failed tests
		failure := mappingAt(name, "when", `outcome == "succeeded" && `+name.Value+".failed > 0", "to", textOf(valueOf(step, "onFail")))
		setDefault(step, "transitions", listAt(name, failure), "steps")
	}
}

// warnUngatedTests warns about a step that runs tests in a branch or for each member, and
// ignores their results.
func (x *shorthandExpander) warnUngatedTests(name, step *yaml.Node) {
	isTest := func(body *yaml.Node) bool { return textOf(valueOf(body, "task")) == "test" }
	warn := func(hint string) {
		x.warnAt(name, workflows.Join("spec.states", name.Value), "ungated-tests", fmt.Sprintf("step %q continues even if tests fail", name.Value), hint)
	}
	if hasAnyKey(step, "transitions") {
		return
	}
	if isTest(valueOf(valueOf(step, "forEach"), "do")) {
		warn("use parallel with a gate, or add transitions that read the failed output of each member")
	}
	branches := valueOf(step, "parallel")
	if branches == nil || branches.Kind != yaml.MappingNode {
		return
	}
	for branch := range slices.Chunk(branches.Content, 2) {
		reads := regexp.MustCompile(`\b` + regexp.QuoteMeta(branch[0].Value) + `\b`)
		isRead := func(condition *yaml.Node) bool { return reads.MatchString(textOf(valueOf(condition, "require"))) }
		if isTest(branch[1]) && textOf(valueOf(branch[1], "optional")) != "true" && !slices.ContainsFunc(itemsOf(valueOf(step, "gate")), isRead) {
			warn(fmt.Sprintf("add a gate, such as [{name: tests, require: %s.failed == 0}]", branch[0].Value))
			return
		}
	}
}

// warnFailureHandlerSteps warns about a later step that handles a failure and then
// continues as if nothing had failed.
func (x *shorthandExpander) warnFailureHandlerSteps(steps *yaml.Node) {
	failedStep := map[string]string{} // by handler
	for step := range slices.Chunk(steps.Content, 2) {
		name := step[0]
		if from := failedStep[name.Value]; from != "" && !hasAnyKey(step[1], "next", "final", "transitions") {
			x.warnAt(name, workflows.Join("spec.states", name.Value), "failure-succeeds", fmt.Sprintf("if step %q does not succeed, the run continues at %q and can still succeed", from, name.Value),
				"move it under states with next: failed, or set its next if that is intended")
		}
		for _, key := range []string{"onFail", "onReject", "onExpire", "onTimeout", "onInconclusive"} {
			failedStep[textOf(valueOf(step[1], key))] = name.Value
		}
	}
}

// hasDuration reports whether a key of a mapping is a duration other than zero.
func hasDuration(n *yaml.Node, key string) bool {
	var d workflows.Duration
	return d.UnmarshalText([]byte(textOf(valueOf(n, key)))) == nil && d != 0
}

// transitionTargets returns the names of the states that any transition leads to.
func transitionTargets(states *yaml.Node) map[string]bool {
	targets := map[string]bool{}
	for _, state := range valuesOf(states) {
		for _, key := range transitionKeys {
			value := valueOf(state, key)
			targets[textOf(value)] = true
			for _, transition := range itemsOf(value) {
				targets[textOf(valueOf(transition, "to"))] = true
			}
		}
	}
	return targets
}

// orderSteps returns the merged steps of a template and a patch, with each new step moved
// before the next inherited step that the patch lists. Other new steps stay last.
func orderSteps(merged, template, patch *yaml.Node) *yaml.Node {
	if merged == patch { // nothing was merged
		return merged
	}
	inherited := map[string]bool{}
	for i := 0; i < len(template.Content); i += 2 {
		inherited[template.Content[i].Value] = true
	}
	var pending []*yaml.Node
	before, moved := map[*yaml.Node][]*yaml.Node{}, map[*yaml.Node]bool{}
	for pair := range slices.Chunk(patch.Content, 2) {
		if !inherited[pair[0].Value] {
			pending = append(pending, pair...)
		} else if !isNull(pair[1]) {
			for _, n := range pending {
				moved[n] = true
			}
			before[pair[0]], pending = pending, nil // merge keeps the key nodes of the patch
		}
	}
	out := *merged
	out.Content = nil
	for pair := range slices.Chunk(merged.Content, 2) {
		if !moved[pair[0]] {
			out.Content = append(append(out.Content, before[pair[0]]...), pair...)
		}
	}
	return &out
}
