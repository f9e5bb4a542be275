package run

import (
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// namedInput prefixes the named artifacts among the inputs of a deploy task until
// they are evaluated and collected under artifacts.
const namedInput = "artifacts."

func addNamedInputs(with, artifacts map[string]*workflows.Data) {
	for name, d := range artifacts {
		with[namedInput+name] = d
	}
}

// collectNamed replaces the named artifacts in a task's inputs with artifacts, which
// has every name that must be live afterward, and artifact, which is the first of
// those that it deploys. They never change after the first attempt.
func (x *step) collectNamed(t *Task, with map[string]any) {
	d := x.deployOf(t)
	if d == nil || len(d.Artifacts) == 0 {
		return
	}
	names := sortedKeys(d.Artifacts)
	if len(t.Named) == 0 {
		t.Named = map[string]string{}
		for _, name := range names {
			t.Named[name], _ = with[namedInput+name].(string)
		}
	}
	maps.DeleteFunc(with, func(key string, _ any) bool { return strings.HasPrefix(key, namedInput) })
	with["artifact"], with["artifacts"] = t.Named[names[0]], texts(x.namedAfter(t))
}

// restoreNamed makes the undo of a deployment restore the named artifacts that were live before it.
func restoreNamed(e *Effect, with map[string]any) {
	if len(e.PreviousNamed) == 0 {
		return
	}
	with["artifacts"] = texts(e.PreviousNamed)
	for _, name := range slices.Concat(sortedKeys(e.Named), sortedKeys(e.PreviousNamed)) {
		if previous, ok := e.PreviousNamed[name]; ok {
			with["artifact"] = previous
			return
		}
	}
}

// artifacts returns what a deployment has deployed.
func (e *Effect) artifacts() []string {
	if len(e.Named) == 0 {
		return []string{e.Artifact}
	}
	var refs []string
	for _, name := range sortedKeys(e.Named) {
		refs = append(refs, e.Named[name])
	}
	return refs
}
