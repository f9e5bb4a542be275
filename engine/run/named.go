package run

import (
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/workflows"
)

// namedInputPrefix prefixes the named artifacts among the inputs of a deploy task
// until they are evaluated and collected under artifacts.
const namedInputPrefix = "artifacts."

func addNamedInputs(with, artifacts map[string]*workflows.Data) {
	for name, d := range artifacts {
		with[namedInputPrefix+name] = d
	}
}

// collectNamedArtifacts replaces the named artifacts in a task's inputs with two
// inputs: artifacts, which has every name that must be live afterward, and artifact,
// which is the first one that the task deploys. They never change after the first
// attempt.
func (x *step) collectNamedArtifacts(t *Task, with map[string]any) {
	d := x.deploySpec(t)
	if d == nil || len(d.Artifacts) == 0 {
		return
	}
	names := sortedKeys(d.Artifacts)
	if len(t.Named) == 0 {
		t.Named = map[string]string{}
		for _, name := range names {
			t.Named[name], _ = with[namedInputPrefix+name].(string)
		}
	}
	maps.DeleteFunc(with, func(key string, _ any) bool { return strings.HasPrefix(key, namedInputPrefix) })
	after := x.namedAfterDeploy(t)
	with["artifact"], with["artifacts"] = t.Named[names[0]], toAnyMap(after)
	x.addKeepInput(with, after, t.Named)
}

// addKeepInput sets the keep input to the named artifacts that the worker must leave
// unchanged.
func (x *step) addKeepInput(with map[string]any, all, listed map[string]string) {
	var kept []any
	for _, name := range sortedKeys(all) {
		if _, ok := listed[name]; !ok && (x.s.Redeploy == nil || !slices.Contains(x.s.Redeploy.Restarts, name)) {
			kept = append(kept, name)
		}
	}
	if len(kept) > 0 {
		with["keep"] = kept
	}
}

// namedAfterUndo returns the named artifacts that are live once a deployment is undone.
// Names that it did not list may have been deployed since.
func (x *step) namedAfterUndo(e *Effect) map[string]string {
	if len(e.Named) == 0 {
		return e.PreviousNamed
	}
	named := map[string]string{}
	maps.Copy(named, x.s.Tracked[e.Env].Named)
	for name := range e.Named {
		if delete(named, name); e.PreviousNamed[name] != "" {
			named[name] = e.PreviousNamed[name]
		}
	}
	return named
}

// restoreNamed makes the undo of a deployment restore the named artifacts that it replaced.
func (x *step) restoreNamed(e *Effect, with map[string]any) {
	named := x.namedAfterUndo(e)
	if len(named) == 0 {
		return
	}
	with["artifacts"], with["artifact"] = toAnyMap(named), primaryArtifact(e, named)
	if len(e.Named) > 0 {
		x.addKeepInput(with, named, e.Named)
	}
}

// primaryArtifact chooses which of the named artifacts to use as the single artifact
// when a deployment is undone. It prefers a name that the deployment itself listed.
func primaryArtifact(e *Effect, named map[string]string) string {
	for _, name := range slices.Concat(sortedKeys(e.Named), sortedKeys(named)) {
		if artifact, ok := named[name]; ok {
			return artifact
		}
	}
	return ""
}

// recordRestoredNamed records which artifact to report as live when the lock is
// released. It applies when a deployment is undone under a later lock grant than the
// one that it was made under. It returns false if the caller should report the
// deployment that preceded the effect instead.
func (x *step) recordRestoredNamed(e *Effect) bool {
	named := x.s.Tracked[e.Env].Named
	live := func(d *record.Deployment) bool {
		return d != nil && slices.ContainsFunc(slices.Collect(maps.Values(named)), func(a string) bool { return SameArtifact(a, d.Artifact) })
	}
	switch {
	case live(x.currentDeployment(e.Env)):
	case live(e.Before) || len(named) == 0 && e.Before == nil:
		return false
	default:
		setEntry(&x.s.Put, e.Env, &record.Deployment{Run: x.s.ID, Artifact: primaryArtifact(e, named), Grant: x.s.Grants[e.Env], At: x.now})
	}
	return true
}

// namesStillLive reports whether every named artifact of a deployment is live.
func (x *step) namesStillLive(e *Effect) bool {
	for name, artifact := range e.Named {
		if !SameArtifact(x.s.Tracked[e.Env].Named[name], artifact) {
			return false
		}
	}
	return len(e.Named) > 0
}

// artifacts returns the artifacts that a deployment has deployed.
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
