package env

import (
	"errors"
	"iter"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	runs "github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Errors that Selector methods return.
var (
	ErrNoVersion = errors.New("no such version")
	ErrAmbiguous = errors.New("several runs or deployments match")
)

// Selection is the version that a rollback or restart deploys.
type Selection struct {
	Current *record.DeploymentEntry // what is rolled back or restarted; nil if the environment is stopped
	// Sources are the deployments that the artifacts come from, newest first. The
	// first one provides the settings.
	Sources   []record.DeploymentEntry
	Artifacts []record.Artifact // sorted by name
	Unmatched []string          // names of artifacts that Current added, which have no earlier version

	// For a restart, Restarts names the other live artifacts that have the same settings
	// and are restarted too. Skipped lists the live artifacts that are not restarted.
	Restarts []string
	Skipped  []record.LiveArtifact
}

// Selector chooses versions from the history of an environment.
type Selector struct {
	Spec    *workflows.Environment
	History *History
	// Deployments yields the whole history, newest first. It is read only as far as needed.
	Deployments iter.Seq[record.DeploymentEntry]
	Marked      func(artifact string) bool // reports whether an artifact is marked as bad
}

// Previous selects the version for a plain rollback. During a deployment, or after
// one with an unknown result, that is the live version. It never selects a version
// that was rolled back or is marked as bad.
func (s Selector) Previous() (Selection, error) {
	current := s.deploymentToRevert()
	if current == nil {
		return s.selectBeforeStop()
	}
	changed, replaced := current.Artifacts, current.Replaces
	for d := range s.Deployments {
		if d.ID == current.Origin().ID {
			changed, replaced = d.Artifacts, d.Replaces
		}
		if d.Seq <= current.Origin().Seq {
			break
		}
	}
	if slices.ContainsFunc(changed, func(a record.Artifact) bool { return !a.Unchanged }) {
		changed = slices.DeleteFunc(slices.Clone(changed), func(a record.Artifact) bool { return a.Unchanged })
	}
	if len(changed) == 1 && changed[0].Name == "" {
		if named := s.namesReplacedBy(current, changed[0], replaced); len(named) > 0 {
			changed = named
		}
	}
	return s.selectBefore(current, changed)
}

// selectBeforeStop selects what was live before the environment was stopped.
func (s Selector) selectBeforeStop() (Selection, error) {
	for _, d := range slices.Backward(s.History.Recent) {
		if d.Kind == events.KindStop && d.LiveAt > 0 && !d.Undone && len(d.Replaces) > 0 {
			return s.selectBefore(nil, s.namesReplacedBy(&d, record.Artifact{}, d.Replaces))
		} else if d.Kind != events.KindStop && d.LiveAt > 0 && !d.Undone {
			break
		}
	}
	return s.selectBefore(nil, nil)
}

// namesReplacedBy returns the named artifacts, one per name, that an unnamed
// artifact of current replaces. If current went live, it searches the deployments
// with the given IDs. Otherwise it searches the live artifacts.
func (s Selector) namesReplacedBy(current *record.DeploymentEntry, unnamed record.Artifact, ids []string) (named []record.Artifact) {
	add := func(a record.Artifact) {
		if a.Name != "" && sharesSlot(s.Spec, unnamed, a) && !slices.ContainsFunc(named, func(n record.Artifact) bool { return n.Name == a.Name }) {
			named = append(named, a)
		}
	}
	if current.LiveAt == 0 {
		for _, l := range s.History.Live {
			add(l.Artifact)
		}
		return named
	}
	missing := len(ids)
	for d := range s.Deployments {
		if slices.Contains(ids, d.ID) {
			missing--
			for _, a := range d.Artifacts {
				add(a)
			}
		}
		if missing == 0 || d.Seq <= 1 { // older deployments are imported from data format 1, which has no artifact names
			break
		}
	}
	return named
}

// deploymentToRevert returns the deployment that a rollback reverts: an unfinished
// one, or else the live one whose version is newest.
func (s Selector) deploymentToRevert() *record.DeploymentEntry {
	for _, d := range slices.Backward(s.History.Recent) {
		if d.LiveAt > 0 && !d.Undone {
			break
		}
		if d.Kind == events.KindDeploy && (d.Status == events.DeploymentInProgress || d.Unknown) {
			return &d
		}
	}
	var newest *record.DeploymentEntry
	for _, d := range s.liveDeployments() {
		if newest == nil || d.Origin().Seq > newest.Origin().Seq {
			newest = &d
		}
	}
	return newest
}

// liveDeployments returns the deployments that have a live artifact, newest first.
func (s Selector) liveDeployments() (live []record.DeploymentEntry) {
	missing := map[string]bool{}
	for _, l := range s.History.Live {
		missing[l.Deployment] = true
	}
	for _, d := range slices.Backward(s.History.Recent) {
		if missing[d.ID] {
			live = append(live, d)
			delete(missing, d.ID)
		}
	}
	if len(missing) == 0 {
		return live
	}
	for d := range s.Deployments { // search the full history for live deployments imported from data format 1
		if missing[d.ID] {
			live = append(live, d)
			delete(missing, d.ID)
		}
		if len(missing) == 0 {
			break
		}
	}
	return live
}

// selectBefore selects the artifacts that the changed artifacts of current replaced.
// If no artifact changed, it selects the last version that was live.
func (s Selector) selectBefore(current *record.DeploymentEntry, changed []record.Artifact) (Selection, error) {
	sel := Selection{Current: current}
	changed = slices.Clone(changed)
	needsNames := len(changed) > 1 // one task deploys several artifacts only by name
	for d := range s.Deployments {
		if d.LiveAt == 0 || d.Status == events.DeploymentRolledBack || current != nil && d.Origin().Seq >= current.Origin().Seq {
			continue
		}
		restored := slices.DeleteFunc(slices.Clone(d.Artifacts), func(a record.Artifact) bool {
			return len(changed) > 0 && !slices.ContainsFunc(changed, func(c record.Artifact) bool { return sharesSlot(s.Spec, c, a) })
		})
		if len(restored) == 0 || slices.ContainsFunc(restored, func(a record.Artifact) bool { return s.isExcluded(a, d) }) || sameVersion(current, d, restored) {
			continue
		}
		if needsNames {
			s.nameImages(restored, changed)
		}
		sel.Sources, sel.Artifacts = append(sel.Sources, d), append(sel.Artifacts, restored...)
		changed = slices.DeleteFunc(changed, func(c record.Artifact) bool {
			return slices.ContainsFunc(restored, func(a record.Artifact) bool { return sharesSlot(s.Spec, c, a) })
		})
		if len(changed) == 0 {
			break
		}
	}
	if len(sel.Sources) == 0 {
		return sel, ErrNoVersion
	}
	if sel.Artifacts[0].Name != "" { // one task deploys either named artifacts or an unnamed one
		sel.Artifacts = slices.DeleteFunc(sel.Artifacts, func(a record.Artifact) bool { return a.Name == "" })
	} else {
		sel.Artifacts = sel.Artifacts[:1]
	}
	slices.SortFunc(sel.Artifacts, func(a, b record.Artifact) int { return strings.Compare(a.Name, b.Name) })
	for _, c := range changed {
		sel.Unmatched = append(sel.Unmatched, c.Name)
	}
	return sel, nil
}

// nameImages gives each unnamed image in restored the name of the changed artifact
// that replaced it.
func (s Selector) nameImages(restored, changed []record.Artifact) {
	for i, a := range restored {
		j := slices.IndexFunc(changed, func(c record.Artifact) bool { return sharesSlot(s.Spec, c, a) })
		if j >= 0 && a.Name == "" && runs.WithImage(s.Spec, a).Image != "" {
			restored[i].Name = changed[j].Name
		}
	}
}

// isExcluded reports whether an artifact of d was rolled back or is marked as bad.
func (s Selector) isExcluded(a record.Artifact, d record.DeploymentEntry) bool {
	return s.Marked(a.Ref) || slices.ContainsFunc(s.History.RolledBack, func(r record.RolledBack) bool { return r.Matches(a.Ref, d.Settings) })
}

// sameVersion reports whether restoring artifacts of d would change nothing.
// Imported deployments have no settings on record, so only their digests count.
func sameVersion(current *record.DeploymentEntry, d record.DeploymentEntry, restored []record.Artifact) bool {
	if current == nil || current.LiveAt == 0 || current.Settings != d.Settings && current.Settings != "" && d.Settings != "" {
		return false
	}
	return !slices.ContainsFunc(restored, func(a record.Artifact) bool {
		return !slices.ContainsFunc(current.Artifacts, func(c record.Artifact) bool { return c.Name == a.Name && runs.SameArtifact(c.Ref, a.Ref) })
	})
}

// ByID selects the newest completed deployment whose ID, or whose run's ID, starts with prefix.
func (s Selector) ByID(prefix string) (Selection, error) {
	sel := Selection{Current: s.deploymentToRevert()}
	for d := range s.Deployments {
		if d.LiveAt == 0 || len(d.Artifacts) == 0 || !strings.HasPrefix(d.ID, prefix) && !strings.HasPrefix(d.Run, prefix) {
			continue
		}
		if len(sel.Sources) == 0 {
			sel.Sources, sel.Artifacts = []record.DeploymentEntry{d}, d.Artifacts
		} else if d.Run != sel.Sources[0].Run {
			return sel, ErrAmbiguous
		}
		if d.ID == prefix || d.Run == prefix {
			break
		}
	}
	if len(sel.Sources) == 0 {
		return sel, ErrNoVersion
	}
	if sel.Current != nil && sel.Current.LiveAt > 0 && !s.losesArtifact(*sel.Current, sel.Artifacts) {
		live := s.liveDeployments()
		if i := slices.IndexFunc(live, func(d record.DeploymentEntry) bool { return s.losesArtifact(d, sel.Artifacts) }); i >= 0 {
			sel.Current = &live[i]
		}
	}
	return sel, nil
}

// losesArtifact reports whether deploying artifacts would replace a live artifact of
// d.
func (s Selector) losesArtifact(d record.DeploymentEntry, artifacts []record.Artifact) bool {
	return slices.ContainsFunc(s.History.Live, func(l record.LiveArtifact) bool {
		return l.Deployment == d.ID && slices.ContainsFunc(artifacts, func(a record.Artifact) bool { return sharesSlot(s.Spec, l.Artifact, a) })
	})
}

// Live selects the version for a restart: the newest live deployment, or the last
// version that was live if the environment is stopped.
func (s Selector) Live() (Selection, error) {
	live := s.liveDeployments()
	if len(live) == 0 {
		s.Marked = func(string) bool { return false } // an artifact that is marked as bad can still be restarted
		return s.selectBeforeStop()
	}
	d := live[0]
	artifacts := slices.DeleteFunc(slices.Clone(d.Artifacts), func(a record.Artifact) bool {
		return !slices.ContainsFunc(s.History.Live, func(l record.LiveArtifact) bool { return l.Deployment == d.ID && l.Name == a.Name })
	})
	sel := Selection{Current: &d, Sources: []record.DeploymentEntry{d}, Artifacts: artifacts}
	for _, l := range s.History.Live {
		switch last := s.History.lastDeployed(l.Name); {
		case l.Name == "" || l.Deployment == d.ID:
		case last != nil && last.Settings == d.Settings:
			sel.Restarts = append(sel.Restarts, l.Name)
		default:
			sel.Skipped = append(sel.Skipped, l)
		}
	}
	return sel, nil
}

// lastDeployed returns the newest completed deployment that includes the named
// artifact, or nil.
func (h *History) lastDeployed(name string) *record.DeploymentEntry {
	for _, d := range slices.Backward(h.Recent) {
		if d.LiveAt > 0 && !d.Undone && slices.ContainsFunc(d.Artifacts, func(a record.Artifact) bool { return a.Name == name }) {
			return &d
		}
	}
	return nil
}

// RestartDue reports whether the target's settings have changed since a live
// artifact was last deployed or restarted. target is the fingerprint of the current
// settings.
func (h *History) RestartDue(target string) bool {
	return slices.ContainsFunc(h.Live, func(l record.LiveArtifact) bool {
		last := h.lastDeployed(l.Name)
		return last != nil && last.Target != "" && last.Target != target && !slices.ContainsFunc(h.Recent, func(d record.DeploymentEntry) bool {
			return d.Seq > last.Seq && d.Kind == events.KindRestart && d.LiveAt > 0 && d.Settings == last.Settings && d.Target == target
		})
	})
}
