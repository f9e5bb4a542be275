package driver

import (
	"fmt"
	"maps"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// Without returns a copy of the version that lacks some names.
func (v Version) Without(names []string) Version {
	rest := maps.Clone(v)
	for _, name := range names {
		delete(rest, name)
	}
	return rest
}

// Listed returns the artifacts that r sets: all but those that it keeps.
func Listed(r deploy.Request) Version { return Requested(r).Without(r.Keep) }

// Primary returns the name of r.Artifact. A listed name has precedence over a kept
// one with the same artifact.
func Primary(r deploy.Request) string {
	name, ok := Listed(r).NameOf(r.Artifact)
	if !ok {
		name, _ = Requested(r).NameOf(r.Artifact)
	}
	return name
}

// NoteDrift logs one line if the target has another artifact for a kept name than
// the record.
func NoteDrift(to deploy.Reporter, r deploy.Request, name, found string) {
	if recorded := r.Artifacts[name]; !Same(found, recorded) {
		to.Note(fmt.Sprintf("leaving %s at %s instead of the recorded %s because this deployment does not list it", name, events.ShortArtifact(found), events.ShortArtifact(recorded)))
	}
}
