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

// artifactsFor are the artifacts that this run would deploy to an
// environment, sorted; one that is not known is "", and before anything is
// known there is none. In a state that deploys there it is what that state
// deploys, else what the first one in the file does: an approval that showed
// one artifact does not let another one in.
func (x *step) artifactsFor(env string) []string {
	if st := x.state(); st != nil {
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

// rollout is a deployment or a release of a state to an environment; as and member
// are set for one below forEach.
type rollout struct {
	*workflows.Deploy
	as, member string
}

// rolloutsIn gives those of a state to an environment, by all its branches or members.
func (x *step) rolloutsIn(st *workflows.State, env string) (found []rollout) {
	for _, b := range st.Bodies() {
		d := b.Rollout()
		if d == nil {
			continue
		}
		as, members := "", []string{""}
		if st.ForEach != nil {
			as, members = st.ForEach.As, x.membersOf(st)
		}
		for _, member := range members {
			if x.d.Now.Known(workflows.MemberName(d.Environment, as, member)) == env {
				found = append(found, rollout{d, as, member})
			}
		}
	}
	return found
}

// artifactsIn is what a state deploys to an environment.
func (x *step) artifactsIn(st *workflows.State, env string) []string {
	var artifacts []string
	for _, d := range x.rolloutsIn(st, env) {
		data := slices.Collect(maps.Values(d.Artifacts))
		if d.Artifact != nil {
			data = append(data, d.Artifact)
		}
		extra := map[string]any{"env": x.envScope(env)}
		if d.as != "" {
			extra[d.as] = d.member
		}
		for _, artifact := range data {
			text := ""
			if v, err := x.data("artifact", artifact, extra); err == nil {
				text = strings.TrimSpace(record.Text(v))
			}
			artifacts = append(artifacts, text)
		}
	}
	slices.Sort(artifacts)
	return slices.Compact(artifacts)
}

// digestsOf are the digests of artifacts.
func digestsOf(artifacts []string) []string {
	digests := make([]string, len(artifacts))
	for i, a := range artifacts {
		digests[i] = events.ArtifactDigest(a)
	}
	return digests
}

// membersOf are the members of a forEach state, as far as they are known.
func (x *step) membersOf(st *workflows.State) []string {
	f := st.ForEach
	if x.s.Each != nil && x.s.At == st.Name {
		return x.s.Each.Members
	}
	if f.In == nil {
		return x.d.Now.Selected(f.Environments)
	}
	defer func(mute bool) { x.mute = mute }(x.mute)
	x.mute = true
	members, err := x.members(f.In)
	if err != nil {
		return nil
	}
	return members
}

// shortText is a value as a line shows it: digests and long texts are cut.
func shortText(s string) string {
	return render.Truncate(events.ShortArtifact(s), 60)
}

// artifactsText is what goes to an environment as a line shows it.
func artifactsText(artifacts []string) string {
	if len(artifacts) == 0 {
		return "nothing yet"
	}
	var short []string
	for _, a := range artifacts[:min(len(artifacts), maxShown)] {
		short = append(short, cmp.Or(shortText(a), "an artifact that is not known yet"))
	}
	if more := len(artifacts) - maxShown; more > 0 {
		short = append(short, fmt.Sprintf("%d more", more))
	}
	return joinWords(short)
}

// maxShown is how many artifacts a line shows.
const maxShown = 5

// changeable finds what a rule reads and people see: inputs and outputs.
func (x *step) changeable(a *Approval) func(name string) (any, bool) {
	return func(name string) (any, bool) {
		if v, ok := x.guardScope(a)[name]; ok {
			return v, true
		}
		if name == "inputs" {
			return map[string]any(x.s.Inputs), true
		}
		return x.results(name)
	}
}

// maxBound is how many values an approval keeps to say what changed.
const maxBound = 60

// flatten writes values in short by their paths.
func flatten(into map[string]string, path string, v any) {
	if m, ok := v.(map[string]any); ok && len(m) > 0 {
		for _, name := range sortedKeys(m) {
			flatten(into, strings.TrimPrefix(path+"."+name, "."), m[name])
		}
		return
	}
	if path != "" && len(into) < maxBound {
		into[path] = shortText(record.Text(v))
	}
}

// changes tells in words what differs between two sets of values.
func changes(before, after map[string]string) []string {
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

func digestOf(v record.Values) string {
	p, _ := json.Marshal(v) // plain values always encode
	sum := sha256.Sum256(p)
	return "sha256:" + hex.EncodeToString(sum[:])
}
