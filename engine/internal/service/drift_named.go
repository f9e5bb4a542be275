package service

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/targets"
)

// compareNamedArtifacts compares each live named artifact with a worker's report. It
// describes the first difference, or returns "". compared is false if either side
// has no names. An unnamed image counts if the report lists images by repository.
func compareNamedArtifacts(t *events.TargetInfo, v *events.EnvironmentView) (difference string, compared bool) {
	byRepository := slices.ContainsFunc(v.Live, func(a events.ArtifactView) bool {
		return a.Name == "" && t.Named(targets.ImageRepository(a.Artifact)) != ""
	})
	if t.Artifacts == "" || !byRepository && !slices.ContainsFunc(v.Live, func(a events.ArtifactView) bool { return a.Name != "" }) {
		return "", false
	}
	for _, live := range v.Live {
		if byRepository && live.Name == "" {
			live.Name = targets.ImageRepository(live.Artifact)
		}
		switch running := t.Named(live.Name); {
		case live.Name == "":
		case running == "" && t.Run == v.Run: // a missing name is drift only if the report is about the current deployment
			return live.Name + " is not running", true
		case running != "" && artifactDigest(running) != artifactDigest(live.Artifact):
			return live.Name + " is running " + events.ShortArtifact(running) + " instead", true
		}
	}
	return "", true
}
