package run

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// maxAncestryCommits is the number of commits whose ancestry a run stores.
const maxAncestryCommits = 20

// recordAncestry stores the ancestry that a build reported. A malformed fact is
// ignored.
func (x *step) recordAncestry(commit string, facts map[string]any) {
	var a events.CommitAncestry
	encoded, err := json.Marshal(facts[events.FactAncestry])
	if facts[events.FactAncestry] == nil || err != nil || json.Unmarshal(encoded, &a) != nil {
		return
	}
	a.Ancestors = a.Ancestors[:min(len(a.Ancestors), events.MaxAncestors*events.AncestorDigits)]
	x.addAncestry(map[string]events.CommitAncestry{commit: a})
}

func (x *step) addAncestry(byCommit map[string]events.CommitAncestry) {
	for _, commit := range sortedKeys(byCommit) {
		if len(x.s.Ancestry) < maxAncestryCommits {
			setEntry(&x.s.Ancestry, commit, byCommit[commit])
		}
	}
}

// ancestryOf returns the ancestry of an artifact's commit, as reported by the build
// or else by the environment that the artifact is promoted from.
func (x *step) ancestryOf(a record.Artifact) events.CommitAncestry {
	if ancestry, ok := x.s.Ancestry[a.Source.Commit]; ok {
		return ancestry
	}
	for _, key := range sortedKeys(x.s.Proofs) {
		if p := x.s.Proofs[key]; p.Source.Commit == a.Source.Commit && (p.Ancestors != "" || p.Depth > 0) {
			return events.CommitAncestry{Ancestors: p.Ancestors, Depth: p.Depth}
		}
	}
	return events.CommitAncestry{Depth: a.Depth}
}

// artifactOf returns an artifact with its source.
func (x *step) artifactOf(name, ref string) record.Artifact {
	if r := x.s.Redeploy; r != nil {
		if i := slices.IndexFunc(r.Artifacts, func(a record.Artifact) bool { return a.Name == name }); i >= 0 {
			return record.Artifact{Name: name, Ref: ref, Source: r.Artifacts[i].Source, Depth: r.Artifacts[i].Depth, LabelCommit: r.Artifacts[i].LabelCommit}
		}
	}
	return record.Artifact{Name: name, Ref: ref, Source: x.sourceOf(ref), LabelCommit: x.s.LabelCommits[events.ArtifactDigest(ref)]}
}

// artifactData returns the artifacts that a body deploys, by name. It returns nil
// for other work, including resume and stop.
func artifactData(b *workflows.Body) map[string]*workflows.Data {
	switch d := b.Deploy; {
	case b.Doing().With["action"] != nil:
	case d != nil && len(d.Artifacts) > 0:
		return d.Artifacts
	case d != nil && d.Artifact != nil:
		return map[string]*workflows.Data{"": d.Artifact}
	case b.Task == "deploy" && b.With["artifact"] != nil:
		return map[string]*workflows.Data{"": b.With["artifact"]}
	}
	return nil
}

// plannedWork is the work that a state or one of its branches will do. In a forEach
// state, it is the work for one member.
type plannedWork struct {
	body            *workflows.Body
	env, as, member string
	object          record.Values // the fields of the member, if it is an object
}

// plannedDeployments returns the deployments of a state.
func (x *step) plannedDeployments(st *workflows.State) (planned []plannedWork) {
	for _, b := range st.Bodies() {
		if artifactData(b) != nil {
			planned = append(planned, x.plannedWorkOf(st, b)...)
		}
	}
	return planned
}

// workOf returns the work that a task performs. Its body is nil if no state defines
// it.
func (x *step) workOf(t *Task) plannedWork {
	w := plannedWork{env: t.Env, as: x.memberVariable(t.definitionPath()), member: t.Member, object: t.Object}
	if !t.Closing {
		w.body = x.bodyAt(t.definitionPath())
	} else if f := x.finallySpec(t); f != nil {
		w.body = &workflows.Body{Activity: f.Activity}
	}
	return w
}

func (w plannedWork) scope() map[string]any {
	if w.as == "" {
		return map[string]any{}
	}
	return map[string]any{w.as: memberValue(w.member, w.object)}
}

// candidatesOf returns what a deployment would deploy. The Ref of an artifact that
// is not known yet is "".
func (x *step) candidatesOf(w plannedWork) (candidates []record.Candidate) {
	data, scope := artifactData(w.body), w.scope()
	scope["env"] = x.envScope(w.env)
	for _, name := range sortedKeys(data) {
		c := record.Candidate{Artifact: record.Artifact{Name: name}, Run: x.s.ID, Workflow: x.s.Workflow, Settings: x.settingsFingerprint(w),
			StartedAt: x.s.rootStartedAt(), ByEvent: x.s.Cause != nil, EventAt: x.s.EventAt, Exempt: x.s.Retried || x.s.Redeploy != nil}
		if r := x.s.Redeploy; r != nil && r.Kind == events.KindRollback {
			c.Reverts = r.Current
		}
		if v, err := x.evalData(name, data[name], scope); err == nil && v != nil {
			c.Artifact = x.artifactIn(w.env, name, strings.TrimSpace(record.Text(v)))
			c.Ancestry = x.ancestryOf(c.Artifact)
		}
		candidates = append(candidates, c)
	}
	return candidates
}

// rootStartedAt returns when the run, or its topmost parent, started.
func (s *State) rootStartedAt() int64 {
	if s.Parent != nil {
		return cmp.Or(s.Parent.StartedAt, s.StartedAt)
	}
	return s.StartedAt
}

// settingsFingerprint returns a fingerprint of a deployment's settings: their text
// and the inputs and outputs that they read. Values that a rollback does not
// restore, or that differ in every run, are left out.
func (x *step) settingsFingerprint(w plannedWork) string {
	if x.s.Redeploy != nil {
		return x.s.Redeploy.Settings
	}
	if w.body == nil {
		return ""
	}
	a, settings := w.body.Doing(), record.Values{}
	for name, d := range a.With {
		if !isDeploySetting(name) {
			continue
		}
		refs := slices.DeleteFunc(slices.Clone(d.Refs()), func(ref []string) bool {
			return ref[0] == "env" || ref[0] == "run" || ref[0] == "now" || ref[0] == workflows.DeployedScope || readsSecret(x.d.Workflow, ref)
		})
		settings[name] = []any{workflows.Normal(d.Value), map[string]any(record.Cut(x.scopeLookup(w.scope()), refs))}
	}
	return record.Derive(valuesDigest(settings), strings.Join(a.Secrets, ","))
}

// isDeploySetting reports whether an input of a deployment is a setting, which a
// rollback or restart restores.
func isDeploySetting(input string) bool {
	return input != "artifact" && input != "strategy" && input != planInput
}

// readsSecret reports whether a reference can reach a secret input.
func readsSecret(w *workflows.Workflow, ref []string) bool {
	if ref[0] != "inputs" {
		return false
	}
	for name, input := range w.Spec.Inputs {
		if input.Secret && (len(ref) == 1 || ref[1] == name) {
			return true
		}
	}
	return false
}

// TargetFingerprint identifies the target, config and secret references of an environment.
func TargetFingerprint(e *workflows.Environment) string {
	if e == nil {
		return ""
	}
	return record.Derive(valuesDigest(record.Values{"target": workflows.Normal(orEmptyMap(e.Spec.Target)), "config": workflows.Normal(orEmptyMap(e.Spec.Config)), "secrets": toAnyMap(e.Spec.Secrets)}))
}

// reachableStates returns the current state and those that it can lead to, nearest
// first. With successOnly, only transitions after success are followed.
func (x *step) reachableStates(successOnly bool) []*workflows.State {
	var states []*workflows.State
	seen := map[string]bool{}
	visit := func(name string) {
		if st := x.d.Workflow.Spec.States[name]; st != nil && !seen[name] {
			seen[name], states = true, append(states, st)
		}
	}
	visit(x.s.At)
	for i := 0; i < len(states); i++ { // the loop appends to states, so range cannot be used
		for _, arm := range states[i].Arms() {
			if !successOnly || arm.Takes(events.Succeeded) {
				visit(arm.To)
			}
		}
		for _, arm := range states[i].Events {
			visit(arm.To)
		}
	}
	return states
}

// LockedArtifacts returns the digests that a run could deploy to the environments
// whose lock it holds or receives with the input. The partition owner uses them to
// look up marks.
func LockedArtifacts(d Definitions, s *State, in record.Input) []string {
	if s == nil || len(s.Grants) == 0 && in.Granted == nil {
		return nil
	}
	x := &step{ctx: context.Background(), d: d.For(s), s: s.clone(), in: in, now: s.Now, dryRun: true}
	digests := map[string]bool{}
	for _, st := range x.reachableStates(false) {
		for _, w := range x.plannedDeployments(st) {
			if s.Grants[w.env] > 0 || in.Granted != nil && in.Granted.Environment == w.env {
				for _, c := range x.candidatesOf(w) {
					digests[events.ArtifactDigest(c.Ref)] = true
				}
			}
		}
	}
	locked := slices.Collect(maps.Keys(s.Grants))
	if in.Granted != nil {
		locked = append(locked, in.Granted.Environment)
	}
	for _, env := range locked {
		for _, ref := range x.artifactsToRun(env) {
			digests[events.ArtifactDigest(ref)] = true
		}
	}
	for _, e := range s.Effects { // include started deployments, because another state may resume a canary
		for _, ref := range e.artifacts() {
			digests[events.ArtifactDigest(ref)] = true
		}
	}
	if a := in.Attempt; a != nil && a.Result != nil { // include an artifact that was just built while the run holds the lock
		digests[events.ArtifactDigest(record.Text(a.Result.Outputs["digest"]))] = true
	}
	return slices.Sorted(maps.Keys(digests))
}
