package run

import (
	"cmp"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// SameSlot reports whether two artifacts are versions of the same component. Named
// artifacts are compared by name, and images by their repository on a target that
// matches images. Others are compared by source repository if both are known.
func SameSlot(a, b record.Artifact) bool {
	if a.Name != "" && b.Name != "" {
		return a.Name == b.Name
	}
	if (a.Image != "" || b.Image != "") && imageOf(a) != "" && imageOf(b) != "" {
		return sameImage(a, b)
	}
	return a.Source.Repository == "" || b.Source.Repository == "" || SameRepository(a.Source.Repository, b.Source.Repository)
}

// AncestorPrefix abbreviates a commit hash to the form used in
// events.CommitAncestry.Ancestors. It returns "" if the hash is too short.
func AncestorPrefix(commit string) string {
	if len(commit) < events.AncestorDigits {
		return ""
	}
	return commit[:events.AncestorDigits]
}

// HasAncestor reports whether events.CommitAncestry.Ancestors lists a commit.
func HasAncestor(ancestors, commit string) bool {
	prefix := AncestorPrefix(commit)
	for ; prefix != "" && len(ancestors) >= len(prefix); ancestors = ancestors[len(prefix):] {
		if ancestors[:len(prefix)] == prefix {
			return true
		}
	}
	return false
}

// OrderCommits reports whether a candidate's commit is older or newer than the live
// commit. order is "" if they are the same. commits is the distance between them, or
// 0 if that is unknown.
func OrderCommits(c record.Candidate, live record.LiveArtifact) (order string, commits int) {
	own, other := c.Source.Commit, live.Source.Commit
	depth := cmp.Or(c.Ancestry.Depth, c.Depth)
	distance, counted := live.Depth-depth, depth > 0 && live.Depth > 0
	if !counted {
		distance = 0
	}
	switch {
	case own == "" || other == "":
	case own == other:
		return "", 0
	case c.Ancestry.Behind[other] > 0:
		return record.OrderOlder, c.Ancestry.Behind[other]
	case c.Ancestry.Ahead[other] > 0:
		return record.OrderNewer, c.Ancestry.Ahead[other]
	case HasAncestor(live.Ancestors, own) && (!counted || distance > 0): // ancestors are abbreviated, so compare depths too to rule out most hash prefix collisions
		return record.OrderOlder, distance
	case HasAncestor(c.Ancestry.Ancestors, other) && (!counted || distance < 0):
		return record.OrderNewer, -distance
	}
	return record.OrderUnknown, 0
}

// Judge compares a candidate with the versions of an environment and reports whether
// it is outdated.
func Judge(c record.Candidate, versions *record.Versions) record.Verdict {
	v := record.Verdict{Name: c.Name, Ref: c.Ref}
	if c.Ref == "" {
		return v
	}
	if i := slices.IndexFunc(versions.RolledBack, func(r record.RolledBack) bool { return wouldRestore(c, r) }); i >= 0 {
		v.Outdated, v.RolledBack, v.Run = true, true, versions.RolledBack[i].By
		return v
	}
	for _, r := range versions.RolledBack {
		if !c.Exempt && !r.Undone && r.By != c.Run && sameVersion(c, r) {
			v.RolledBackBy = cmp.Or(v.RolledBackBy, r.By)
		}
	}
	for _, live := range slices.Backward(versions.Live) {
		if live.Name != c.Name || !SameSlot(c.Artifact, live.Artifact) {
			continue
		}
		v.Live, v.Run = cmp.Or(live.Source.Commit, live.Ref), live.Run
		v.Unplanned = c.Reverts != "" && live.Deployment != c.Reverts && live.Since > c.StartedAt && !SameArtifact(c.Ref, live.Ref)
		comparable := true
		switch {
		case c.Source.Commit != "" && live.Source.Commit != "":
			v.Order, v.Commits = OrderCommits(c, live)
			comparable = !c.Source.Located || !live.Source.Located || c.Source.Branch == live.Source.Branch
		case c.Workflow == live.Workflow && 0 < c.EventAt && c.EventAt < live.EventAt && !SameArtifact(c.Ref, live.Ref):
			v.Order = record.OrderOlder
		}
		v.Outdated = v.Order == record.OrderOlder && comparable && !c.Exempt && live.Run != c.Run && (c.ByEvent || live.Since > c.StartedAt)
		break
	}
	return v
}

// wouldRestore reports whether an event would restore a version that was rolled
// back. After a run has undone its own deployment, only an event that is not newer
// than the undo counts as a redelivery; a newer one is a new attempt.
func wouldRestore(c record.Candidate, r record.RolledBack) bool {
	return c.ByEvent && !c.Exempt && r.By != c.Run && (!r.Undone || c.EventAt <= r.At) && sameVersion(c, r) && !isLaterCommit(c, r)
}

// isLaterCommit reports whether a candidate is a new commit, such as a revert, even
// though a reproducible build may give it the digest that was rolled back.
func isLaterCommit(c record.Candidate, r record.RolledBack) bool {
	if c.Source.Commit == "" || r.Commit == "" || c.Source.Commit == r.Commit {
		return false
	}
	if depth := cmp.Or(c.Ancestry.Depth, c.Depth); depth > 0 && r.Depth > 0 {
		return depth > r.Depth
	}
	return c.EventAt > r.At
}

// sameVersion reports whether a candidate is the version that was rolled back, or a rebuild of it.
func sameVersion(c record.Candidate, r record.RolledBack) bool {
	if r.Name != c.Name || r.Image != "" && !SameSlot(c.Artifact, record.Artifact{Name: r.Name, Image: r.Image, Ref: r.Digest}) {
		return false
	}
	sameCommit := r.Commit != "" && r.Commit == c.Source.Commit && !r.SettingsOnly
	return sameCommit || r.Digest == events.ArtifactDigest(c.Ref) && (r.Settings == c.Settings || r.Settings == "")
}
