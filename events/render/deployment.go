package render

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// orderOlder is the DeploymentView.Order of a downgrade.
const orderOlder = "older"

// ArtifactsOf returns the artifacts of a deployment. A stop has none.
func ArtifactsOf(d *events.DeploymentView) []events.ArtifactView {
	if len(d.Artifacts) > 0 || d.Artifact == "" {
		return d.Artifacts
	}
	return []events.ArtifactView{{Artifact: d.Artifact, Repository: d.Repository, Commit: d.Commit}}
}

// Digests lists artifacts by short digest: "web=sha256:2c26b46b68ff, worker=sha256:fcde2b2edba5".
func Digests(artifacts []events.ArtifactView) string {
	var parts []string
	for _, a := range artifacts {
		text := events.ShortArtifact(a.Artifact)
		if a.Name != "" {
			text = a.Name + "=" + text
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, ", ")
}

// Artifact describes an artifact and its source: "commit 1f2e3d4c5b6a (web=sha256:2c26b46b68ff)".
func Artifact(a events.ArtifactView) string {
	return Version([]events.ArtifactView{a})
}

// Version describes artifacts and their sources. Adjacent artifacts that were
// built from the same commit name it once.
func Version(artifacts []events.ArtifactView) string {
	var parts []string
	for len(artifacts) > 0 {
		commit, n := artifacts[0].Commit, 1
		for n < len(artifacts) && artifacts[n].Commit == commit {
			n++
		}
		text := Digests(artifacts[:n])
		if commit != "" {
			text = "commit " + shortCommit(commit) + " (" + text + ")"
		}
		parts, artifacts = append(parts, text), artifacts[n:]
	}
	return strings.Join(parts, ", ")
}

// Status returns the status of a deployment in words.
func Status(status string) string {
	switch status {
	case events.DeploymentInProgress:
		return "in progress"
	case events.DeploymentRolledBack:
		return "rolled back"
	}
	return status
}

// Kind returns the kind of a deployment. An ordinary deployment of an older
// commit is a "downgrade".
func Kind(d *events.DeploymentView) string {
	kind := cmp.Or(d.Kind, events.KindDeploy)
	switch {
	case d.Kind == "" && d.Artifact == "":
		return events.KindStop
	case kind == events.KindDeploy && d.Order == orderOlder:
		return "downgrade"
	}
	return kind
}

// Mark says who marked an artifact as bad, and why.
func Mark(m events.MarkView) string {
	return fmt.Sprintf("%s marked %s as bad: %s", m.By, events.ShortArtifact(m.Artifact), m.Reason)
}

// Relation says how an artifact relates to its version in the other
// environment: "3 commits behind staging".
func Relation(c events.ArtifactComparison, other string) string {
	distance := ""
	if c.Commits > 0 {
		distance = Count(c.Commits, "commit") + " "
	}
	switch {
	case c.HereUncertain != "":
		return "running version uncertain, not compared with " + other
	case c.ThereUncertain != "":
		return "not compared with " + other + ", whose running version is uncertain"
	case c.Relation == events.RelationSame && c.Here != nil && c.There != nil && events.ArtifactDigest(c.Here.Artifact) != events.ArtifactDigest(c.There.Artifact):
		return "same commit as " + other + ", different artifact"
	case c.Relation == events.RelationSame:
		return "same as " + other
	case c.Relation == events.RelationBehind:
		return distance + "behind " + other
	case c.Relation == events.RelationAhead:
		return distance + "ahead of " + other
	case c.Here == nil:
		return "deployed only in " + other
	case c.There == nil:
		return "not deployed in " + other
	}
	return "differs from " + other + ", order unknown"
}

// Differences returns one line for each artifact that is live in both
// environments and differs between them.
func Differences(comparisons []events.EnvironmentComparison) (lines []string) {
	for _, c := range comparisons {
		for _, a := range c.Artifacts {
			if a.Relation == events.RelationSame || a.Here == nil || a.There == nil {
				continue
			}
			line := Relation(a, c.With)
			if a.Name != "" {
				line = a.Name + ": " + line
			}
			lines = append(lines, line)
		}
	}
	return lines
}

func shortCommit(commit string) string { return commit[:min(len(commit), 12)] }
