package run

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// artifactsFor returns the sorted artifacts that the run would deploy to an
// environment or execute there with a run task.
func (x *step) artifactsFor(env string) []string {
	artifacts := slices.Concat(x.artifactsToDeploy(env), x.artifactsToRun(env), x.finallyArtifacts(env))
	slices.Sort(artifacts)
	return slices.Compact(artifacts)
}

// artifactsToDeploy returns the sorted artifacts that the run would deploy to an
// environment. An unknown artifact is "", and the result is nil if none is known
// yet. It uses the current state if that deploys there, and otherwise the first such
// state in the file, so that an approval of one artifact cannot admit another.
func (x *step) artifactsToDeploy(env string) []string {
	if st := x.currentState(); st != nil {
		if artifacts := x.artifactsIn(st, env); len(artifacts) > 0 {
			return artifacts
		}
	}
	for _, st := range x.d.Workflow.Ordered() {
		if artifacts := x.artifactsIn(st, env); len(artifacts) > 0 && artifacts[0] != "" {
			return artifacts
		}
	}
	return nil
}

// rolloutsIn returns a state's rollouts to an environment, across all of its
// branches or members.
func (x *step) rolloutsIn(st *workflows.State, env string) []plannedWork {
	return x.workIn(st, env, func(b *workflows.Body) bool { return b.Rollout() != nil })
}

// artifactsIn returns the artifacts that a state deploys to an environment.
func (x *step) artifactsIn(st *workflows.State, env string) []string {
	var artifacts []string
	for _, w := range x.rolloutsIn(st, env) {
		d := w.body.Rollout()
		data := slices.Collect(maps.Values(d.Artifacts))
		if d.Artifact != nil {
			data = append(data, d.Artifact)
		}
		extra := w.scope()
		extra["env"] = x.envScope(env)
		for _, artifact := range data {
			text := ""
			if v, err := x.evalData("artifact", artifact, extra); err == nil {
				text = strings.TrimSpace(record.Text(v))
			}
			artifacts = append(artifacts, text)
		}
	}
	artifacts = append(artifacts, x.deployInputArtifacts(st, env)...)
	slices.Sort(artifacts)
	return slices.Compact(artifacts)
}

// artifactDigests returns the digest of each artifact.
func artifactDigests(artifacts []string) []string {
	digests := make([]string, len(artifacts))
	for i, a := range artifacts {
		digests[i] = events.ArtifactDigest(a)
	}
	return digests
}

// membersOf returns the members of a forEach state and the fields of those that are
// objects, if they are known.
func (x *step) membersOf(st *workflows.State) (members []string, objects map[string]record.Values) {
	f := st.ForEach
	if x.s.Each != nil && x.s.At == st.Name {
		return x.s.Each.Members, x.s.Each.Objects
	}
	if f.Environments != nil && f.In == nil {
		return x.d.Now.Selected(f.Environments), nil
	}
	defer func(mute bool) { x.dryRun = mute }(x.dryRun)
	x.dryRun = true
	if f.HasObjects() {
		members, objects, _ = x.evalObjects(st)
	} else {
		members, _ = x.evalMembers(f.In)
	}
	return members, objects
}

// abbreviate shortens digests and long strings for display on one line.
func abbreviate(s string) string {
	return render.Truncate(events.ShortArtifact(s), 60)
}

// artifactsText formats a list of artifacts for display on one line.
func artifactsText(artifacts []string) string {
	if len(artifacts) == 0 {
		return "nothing yet"
	}
	var short []string
	for _, a := range artifacts[:min(len(artifacts), maxListedItems)] {
		short = append(short, cmp.Or(abbreviate(a), "an artifact that is not known yet"))
	}
	if more := len(artifacts) - maxListedItems; more > 0 {
		short = append(short, fmt.Sprintf("%d more", more))
	}
	return joinWords(short)
}

// maxListedItems is the number of artifacts or warnings that a message lists.
const maxListedItems = 5

// reviewableLookup returns a variable lookup function that exposes only inputs and
// outputs, which are the values that approvers review.
func (x *step) reviewableLookup(a *Approval) func(name string) (any, bool) {
	return func(name string) (any, bool) {
		if v, ok := x.guardScope(a)[name]; ok {
			return v, true
		}
		if name == "inputs" {
			return map[string]any(x.s.Inputs), true
		}
		return x.stateOutputs(name)
	}
}

// maxBoundValues is the number of values that an approval stores to report what
// changed.
const maxBoundValues = 60

// flattenValues stores the abbreviated leaves of v in into, keyed by dotted path.
func flattenValues(into map[string]string, path string, v any) {
	if m, ok := v.(map[string]any); ok && len(m) > 0 {
		for _, name := range sortedKeys(m) {
			flattenValues(into, strings.TrimPrefix(path+"."+name, "."), m[name])
		}
		return
	}
	if path != "" && len(into) < maxBoundValues {
		into[path] = abbreviate(record.Text(v))
	}
}

// describeChanges describes the differences between two sets of values.
func describeChanges(before, after map[string]string) []string {
	var out []string
	all := map[string]bool{}
	for path := range before {
		all[path] = true
	}
	for path := range after {
		all[path] = true
	}
	for _, path := range sortedKeys(all) {
		was, had := before[path]
		is, has := after[path]
		switch {
		case !had:
			out = append(out, fmt.Sprintf("%s was added with the value %s", path, is))
		case !has:
			out = append(out, fmt.Sprintf("%s was removed (it was %s)", path, was))
		case was != is:
			out = append(out, fmt.Sprintf("%s changed from %s to %s", path, was, is))
		}
	}
	if len(out) == 0 {
		out = []string{"a value covered by the approval has changed"}
	}
	return out
}

func valuesDigest(v record.Values) string {
	p, _ := json.Marshal(v) // plain values always encode
	sum := sha256.Sum256(p)
	return "sha256:" + hex.EncodeToString(sum[:])
}
