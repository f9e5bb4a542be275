package parse

import (
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// takeRepository removes spec.repository from the tree and keeps its value.
func (x *shorthandExpander) takeRepository() {
	taken, _ := x.takeKey(x.spec, "spec", "repository")
	if taken.value == nil {
		return
	}
	if x.repository = taken.value; taken.value.ShortTag() != "!!str" || textOf(taken.value) == "" {
		x.reportWrongType(taken.value, taken.value, "spec.repository", "a URL or an absolute path", "")
		x.repository = textAt(taken.value, "/invalid") // avoids an error for each task and trigger
	}
}

// bodies returns the states, branches, forEach bodies and finally tasks of the workflow.
func (x *shorthandExpander) bodies() []*yaml.Node {
	var all []*yaml.Node
	for _, state := range valuesOf(valueOf(x.spec, "states")) {
		all = append(append(all, state), valuesOf(valueOf(state, "parallel"))...)
		if do := valueOf(valueOf(state, "forEach"), "do"); do != nil {
			all = append(all, do)
		}
	}
	return append(all, itemsOf(valueOf(x.spec, "finally"))...)
}

// inheritSource gives spec.repository and the input commit to the built-in tasks that
// check out source code. A task that names a repository itself inherits nothing.
func (x *shorthandExpander) inheritSource(workflow string) {
	if x.repository == nil {
		return
	}
	tasks := x.bodies()
	for _, body := range tasks {
		if undo := valueOf(body, "undo"); undo != nil {
			tasks = append(tasks, undo)
		}
	}
	usesCommit, usesImage := false, false
	for _, task := range tasks {
		kind, with := valueOf(task, "task"), valueOf(task, "with")
		scansSource := textOf(kind) == "scan" && (!hasAnyKey(with, "artifact") || hasAnyKey(with, "sarif", "commit"))
		if hasAnyKey(with, "repository") || !scansSource && !slices.Contains([]string{"build", "test", "command", "image"}, textOf(kind)) {
			continue
		}
		with = ensureMapping(task, "with", kind)
		setDefault(with, "repository", textAt(x.repository, x.repository.Value), "spec.repository")
		if kind.Value == "image" { // its commit comes from the image's label
			usesImage = true
		} else if !hasAnyKey(with, "commit") {
			usesCommit = true
			setDefault(with, "commit", textAt(kind, "${{ inputs.commit }}"), "spec.repository")
			if kind.Value == "build" && !hasAnyKey(with, "branch") {
				x.buildInputs = append(x.buildInputs, with)
			}
		}
	}
	if usesCommit || !usesImage {
		x.declareCommit(workflow)
	}
}

// declareCommit adds the input commit and a title that shows it, unless the workflow
// declares that input.
func (x *shorthandExpander) declareCommit(workflow string) {
	inputs := ensureMapping(x.spec, "inputs", x.repository)
	if hasAnyKey(inputs, "commit") || inputs.Kind != yaml.MappingNode {
		return
	}
	setDefault(inputs, "commit", mappingAt(x.repository, "type", "string", "pattern", "^[0-9a-f]{40}$", "description", "full commit hash"), "spec.repository")
	if !hasAnyKey(x.spec, "title") {
		title := textAt(x.repository, workflow+" ${{ inputs.commit.substring(0, 7) }}")
		setLineComment(title, "spec.repository")
		insertBeforeStates(x.spec, textAt(title, "title"), title)
	}
}

// inheritSecrets sets the secrets of each deployment, and of each task with an
// environment, that lists none: those in spec.secrets and, if followReferences is set,
// those that its own inputs refer to as secret:NAME.
func (x *shorthandExpander) inheritSecrets(followReferences bool) {
	taken, _ := x.takeKey(x.spec, "spec", "secrets")
	if taken.value != nil {
		before := len(x.problems)
		if x.decodeValue(taken.value, reflect.ValueOf(new([]string)).Elem(), "spec.secrets"); Failed(x.problems[before:]) {
			return
		}
	}
	for _, body := range x.bodies() {
		work := body
		if deploy := valueOf(body, "deploy"); deploy != nil {
			work = deploy
		}
		if !hasAnyKey(work, "environment") || hasAnyKey(body, "secrets") {
			continue
		}
		names := slices.Clone(itemsOf(taken.value))
		if followReferences {
			names = append(names, secretReferences(valueOf(work, "with"))...)
		}
		list := listAt(body)
		seen := map[string]bool{}
		for _, name := range names {
			if !seen[name.Value] {
				seen[name.Value], list.Content = true, append(list.Content, textAt(name, name.Value))
			}
		}
		if x.nodesLeft -= len(list.Content); x.nodesLeft < 0 {
			return
		}
		if len(list.Content) > 0 {
			setDefault(body, "secrets", list, "inherited")
		}
	}
}

// secretReferences returns the names of the secrets that a task's inputs refer to.
func secretReferences(with *yaml.Node) (names []*yaml.Node) {
	for _, value := range slices.Concat(valuesOf(valueOf(with, "env")), valuesOf(valueOf(with, "buildSecrets"))) {
		if name, ok := strings.CutPrefix(textOf(value), "secret:"); ok && !strings.Contains(name, " ") && !strings.Contains(name, "${{") {
			names = append(names, textAt(value, name))
		}
	}
	return names
}
