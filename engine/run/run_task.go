package run

import (
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// A task of the built-in kind "run" executes an artifact with an environment's
// secrets. An artifact that it names must therefore pass the same checks as one that
// is deployed there. The live version has already passed them.

// isRunTask reports whether a task has the built-in kind "run".
func (x *step) isRunTask(t *Task) bool { return x.d.Kinds[t.Kind].IsBuiltinRun() }

// workIn returns the branches or members of a state that use an environment.
func (x *step) workIn(st *workflows.State, env string, include func(*workflows.Body) bool) (work []plannedWork) {
	for _, b := range st.Bodies() {
		if !include(b) {
			continue
		}
		for _, w := range x.plannedWorkOf(st, b) {
			if w.env == env {
				work = append(work, w)
			}
		}
	}
	return work
}

// artifactsToRun returns the artifacts that the workflow's run tasks name for an
// environment. One that is not known yet is "" in the current state, and is omitted
// in other states.
func (x *step) artifactsToRun(env string) (artifacts []string) {
	namesArtifact := func(b *workflows.Body) bool { return b.With["artifact"] != nil && x.d.Kinds[b.Task].IsBuiltinRun() }
	for _, st := range x.d.Workflow.Ordered() {
		for _, w := range x.workIn(st, env, namesArtifact) {
			artifact, scope := "", w.scope()
			scope["env"] = x.envScope(env)
			if v, err := x.evalData("artifact", w.body.With["artifact"], scope); err == nil && v != nil {
				artifact = strings.TrimSpace(record.Text(v))
			}
			if artifact != "" || st.Name == x.s.At {
				artifacts = append(artifacts, artifact)
			}
		}
	}
	return artifacts
}

// onlyRunsLive reports whether all that the workflow does in an environment is to run
// its live version.
func (x *step) onlyRunsLive(env string) bool {
	runsLive := func(b *workflows.Body) bool { return b.RunsLive(x.d.Kinds) }
	found, states := false, x.d.Workflow.Ordered()
	for _, st := range states {
		found = found || len(x.workIn(st, env, runsLive)) > 0
	}
	return found && !slices.ContainsFunc(states, func(st *workflows.State) bool {
		return len(x.workIn(st, env, func(b *workflows.Body) bool { return !runsLive(b) })) > 0
	}) && !slices.ContainsFunc(x.d.Workflow.Spec.Finally, func(f *workflows.Finally) bool {
		return x.d.Now.Known(f.Environment) == env && !f.RunsLive(x.d.Kinds)
	})
}

// readsOnlyArtifact reports whether a rule judges the incoming artifact and nothing
// else about the run.
func (r envRule) readsOnlyArtifact() bool {
	refs := r.Expression.Program.Refs()
	ofArtifact := func(ref []string) bool { return ref[0] == "artifact" || ref[0] == "attestations" }
	return slices.ContainsFunc(refs, ofArtifact) && !slices.ContainsFunc(refs, func(ref []string) bool { return !ofArtifact(ref) && ref[0] != "env" })
}

// addRunArtifact fixes the artifact of a run task. Retries keep the one that the
// environment's rules checked, and an undo gets that of the task that it undoes.
func (x *step) addRunArtifact(t *Task, a workflows.Activity, with map[string]any) error {
	if !x.isRunTask(t) {
		return nil
	}
	if e := x.effectUndoneBy(t); e != nil {
		t.Artifact = e.Artifact
	} else if t.Artifact == "" && a.With["artifact"] != nil {
		text, _ := with["artifact"].(string)
		if t.Artifact = strings.TrimSpace(text); t.Artifact == "" {
			return fmt.Errorf("%s, input \"artifact\": the value is empty; omit the input to run the live version", t.Path)
		}
	}
	if t.Artifact != "" {
		with["artifact"] = t.Artifact
	}
	return nil
}

// blockMarkedRun ends a run task whose artifact is marked as bad, and reports whether
// it did.
func (x *step) blockMarkedRun(t *Task) bool {
	if !x.isRunTask(t) || t.Artifact == "" || t.Of != "" || t.Lost != "" {
		return false
	}
	err := x.checkMarks(t.Env, t.Artifact)
	if err != nil {
		x.dropTask(t, events.Failed, err)
	}
	return err != nil
}
