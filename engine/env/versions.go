package env

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	runs "github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workflows"
)

// Every record of an environment holds its whole state, so these lists are bounded.
const (
	maxRolledBack    = 50
	maxTasks         = 50
	maxLiveTasks     = 50                      // run tasks without an artifact, in addition to maxTasks
	maxLiveArtifacts = 50                      // artifacts of different names or repositories
	maxAncestors     = 2 * events.MaxAncestors // per live commit
)

// History holds an environment's live artifacts, recent deployments and rolled-back
// versions.
type History struct {
	Live   []record.LiveArtifact    `json:"live,omitempty"`   // oldest first
	Recent []record.DeploymentEntry `json:"recent,omitempty"` // oldest first; older deployments are archived in Page aggregates
	Count  int64                    `json:"count,omitempty"`  // Seq of the newest deployment
	Pages  int                      `json:"pages,omitempty"`  // number of archived pages; see PageID

	RolledBack []record.RolledBack `json:"rolledBack,omitempty"` // newest first
	Tasks      []record.TaskEntry  `json:"tasks,omitempty"`      // oldest first
	// TasksAfter is a lock grant number. Tasks lists every task of later grants, but may
	// lack those of earlier ones.
	TasksAfter int64 `json:"tasksAfter,omitempty"`
	// Imported is the last deployment that was stored in data format 1. Earlier ones are
	// found through its run.
	Imported *record.Deployment `json:"imported,omitempty"`
}

// clone returns a copy that a step can modify.
func (h *History) clone() *History {
	c := *h
	c.Live, c.Recent = slices.Clone(h.Live), slices.Clone(h.Recent)
	c.RolledBack, c.Tasks = slices.Clone(h.RolledBack), slices.Clone(h.Tasks)
	return &c
}

// ImportedID returns the ID of a deployment that was stored in data format 1.
func ImportedID(run, artifact string) string {
	return record.Derive("imported", run, events.ArtifactDigest(artifact))
}

// Versions returns the history of an environment, which may be nil. If no record
// of data format 2 exists yet, the history is derived from the older fields.
func (e *Environment) Versions(spec *workflows.Environment) *History {
	switch {
	case e == nil:
		return &History{}
	case e.History != nil:
		return e.History
	}
	h := &History{Imported: e.Deployed, TasksAfter: e.Last}
	d := e.Deployed
	if d == nil || d.Artifact == "" {
		return h
	}
	live := func(run, artifact string, source record.Source, since int64) record.LiveArtifact {
		return record.LiveArtifact{Artifact: record.Artifact{Ref: artifact, Source: source}, Deployment: ImportedID(run, artifact), Run: run, Since: since}
	}
	h.Live = append(h.Live, live(d.Run, d.Artifact, d.Source, d.At))
	if targetIs(spec, targets.MatchesImages) { // in data format 1, each deployment reset the other images
		return h
	}
	for i, s := range e.Succeeded { // artifacts from other repositories may be live at the same time
		other := live(s.Run, s.Artifact, s.Source, s.At)
		taken := slices.ContainsFunc(h.Live, func(l record.LiveArtifact) bool { return sharesSlot(spec, l.Artifact, other.Artifact) })
		if e.runningSince(i) > 0 && !taken {
			h.Live = append(h.Live, other)
		}
	}
	slices.Reverse(h.Live)
	return h
}

// sharesSlot reports whether deploying one of two artifacts replaces the other.
func sharesSlot(spec *workflows.Environment, a, b record.Artifact) bool {
	a, b = runs.WithImage(spec, a), runs.WithImage(spec, b)
	replacesManifests := targetIs(spec, targets.MatchesImages) && (a.Image == "" || b.Image == "")
	return replacesManifests || targetIs(spec, targets.SingleArtifact) || runs.SameSlot(a, b)
}

// targetIs reports whether the target of an environment, which may be nil, has a property.
func targetIs(spec *workflows.Environment, property func(kind string, settings map[string]any) bool) bool {
	if spec == nil {
		return false
	}
	for kind, settings := range spec.Spec.Target {
		if settings, _ := settings.(map[string]any); property(kind, settings) {
			return true
		}
	}
	return false
}

// findRecent returns the recent deployment with the given ID, or nil.
func (h *History) findRecent(id string) *record.DeploymentEntry {
	for i := range h.Recent {
		if h.Recent[i].ID == id {
			return &h.Recent[i]
		}
	}
	return nil
}

// HasLive reports whether an artifact of a deployment is live.
func (h *History) HasLive(deployment string) bool {
	return slices.ContainsFunc(h.Live, func(l record.LiveArtifact) bool { return l.Deployment == deployment })
}

// isLive reports whether an artifact is live.
func (h *History) isLive(artifact string) bool {
	return slices.ContainsFunc(h.Live, func(l record.LiveArtifact) bool { return runs.SameArtifact(l.Ref, artifact) })
}

// versions returns the live and rolled-back artifacts, which a run needs to
// determine whether its own artifacts are outdated.
func (h *History) versions() *record.Versions {
	if h == nil {
		return nil
	}
	return &record.Versions{Live: slices.Clone(h.Live), RolledBack: slices.Clone(h.RolledBack)}
}

// applyReport records a deployment or task that the lock holder reports. It returns
// false if the report is from any other run.
func (e *Environment) applyReport(r *record.Report) bool {
	if h := e.Holder; e.History == nil || h == nil || h.Run != r.Run || h.Grant != r.Grant {
		return false
	}
	if r.Task != nil {
		e.recordTask(*r.Task)
	}
	if r.Deployment != nil {
		e.recordDeployment(*r.Deployment, r.Ancestry)
		for i, l := range e.History.Live { // older records lack Image, and the target may have changed
			e.History.Live[i].Artifact = runs.WithImage(e.spec, l.Artifact)
		}
	}
	return true
}

// recordTask adds a task to the history, sets its outcome, or removes it if it was undone.
func (e *Environment) recordTask(t record.TaskEntry) {
	h := e.History
	isSame := func(o record.TaskEntry) bool { return o.Run == t.Run && o.Path == t.Path }
	if t.Outcome != "" {
		if i := slices.IndexFunc(h.Tasks, isSame); i >= 0 {
			h.Tasks[i].Outcome = t.Outcome
		}
		return
	}
	if h.Tasks = slices.DeleteFunc(h.Tasks, isSame); !t.Undone {
		h.Tasks = append(h.Tasks, t)
		h.trimTasks(t.Live)
	}
}

// trimTasks drops a task if there are too many. Tasks that ran the live version have
// their own limit, so that a scheduled job cannot displace a migration. Among them,
// one whose state ran again is dropped first.
func (h *History) trimTasks(live bool) {
	limit := maxTasks
	if live {
		limit = maxLiveTasks
	}
	count, drop := 0, -1
	later := map[string]bool{}
	dropsRepeat := false
	for i, t := range slices.Backward(h.Tasks) {
		if t.Live != live {
			continue
		}
		if isRepeat := live && later[t.Path]; isRepeat || !dropsRepeat {
			drop, dropsRepeat = i, isRepeat
		}
		later[t.Path] = true
		count++
	}
	if count > limit {
		h.TasksAfter = max(h.TasksAfter, h.Tasks[drop].Grant)
		h.Tasks = slices.Delete(h.Tasks, drop, drop+1)
	}
}

// recordDeployment adds a deployment to the history or updates its status. A
// repeated report changes nothing.
func (e *Environment) recordDeployment(report record.DeploymentEntry, ancestry map[string]events.CommitAncestry) {
	h := e.History
	d := h.findRecent(report.ID)
	if report.Status == events.DeploymentRolledBack {
		if d != nil && d.Status != report.Status {
			e.undoDeployment(d)
		}
		return
	}
	if d == nil {
		h.Count++
		h.Recent = append(h.Recent, record.DeploymentEntry{Seq: h.Count, StartedAt: report.StartedAt})
		d = &h.Recent[len(h.Recent)-1]
	}
	if d.LiveAt > 0 || d.Undone {
		return
	}
	report.Seq, report.StartedAt, report.ServedAt = d.Seq, d.StartedAt, cmp.Or(d.ServedAt, report.ServedAt)
	*d = report
	if d.Kind == events.KindRollback && d.Restores == nil && len(d.Artifacts) > 0 {
		d.Restores = new(h.firstDeployment(d))
	}
	if d.Status == events.DeploymentLive {
		e.makeLive(d, ancestry)
	}
}

// firstDeployment returns the deployment in which d's run first made its version
// live. It is used when a retry of the run deploys that version again.
func (h *History) firstDeployment(d *record.DeploymentEntry) record.Origin {
	for _, first := range h.Recent {
		if first.Run == d.Run && first.LiveAt > 0 && first.ID != d.ID {
			return first.Origin()
		}
	}
	return record.Origin{ID: ImportedID(d.Run, d.Artifacts[0].Ref)}
}

// makeLive puts the artifacts of a completed deployment in place of the ones that
// they replace.
func (e *Environment) makeLive(d *record.DeploymentEntry, ancestry map[string]events.CommitAncestry) {
	h := e.History
	requested := d.Replaces // for a rollback, the deployment that the user asked to revert
	d.Replaces, d.Artifacts = nil, slices.Clone(d.Artifacts)
	changesAny := false
	for i := range d.Artifacts {
		a := &d.Artifacts[i]
		if known := e.SourceOf(a.Ref); a.Source.Commit == "" || known.Located && !a.Source.Located { // the run did not build the artifact, so use the source that is already known
			a.Source = known
		}
		a.Unchanged = slices.ContainsFunc(h.Live, func(l record.LiveArtifact) bool { return l.Name == a.Name && runs.SameArtifact(l.Ref, a.Ref) })
		changesAny = changesAny || !a.Unchanged
	}
	var added, removed []record.LiveArtifact
	for i := range d.Artifacts {
		a := &d.Artifacts[i]
		if a.Unchanged && changesAny { // an unchanged artifact stays attributed to the deployment that last changed it
			continue
		}
		replaced := h.removeLive(func(l record.LiveArtifact) bool { return sharesSlot(e.spec, l.Artifact, *a) })
		added, removed = append(added, e.newLiveArtifact(d, a, replaced, ancestry[a.Source.Commit])), append(removed, replaced...)
	}
	if d.Kind == events.KindStop {
		removed, h.Live = h.Live, nil
	}
	for i := range h.Recent {
		if stop := &h.Recent[i]; stop.Kind == events.KindStop && stop.Status == events.DeploymentLive && stop.ID != d.ID {
			stop.Status, stop.EndedAt, stop.EndedBy = events.DeploymentReplaced, d.LiveAt, d.Run
		}
	}
	h.Live = append(h.Live, added...)
	h.Live = h.Live[max(0, len(h.Live)-maxLiveArtifacts):]
	h.RolledBack = slices.DeleteFunc(h.RolledBack, func(r record.RolledBack) bool {
		return slices.ContainsFunc(d.Artifacts, func(a record.Artifact) bool { return r.Matches(a.Ref, d.Settings) })
	})
	for _, l := range removed {
		e.retireArtifact(l, d)
	}
	for _, id := range requested {
		if old := h.findRecent(id); old != nil && !h.HasLive(id) && revertsOrigin(d, old.Origin()) {
			e.rollBackEntry(old, d)
		}
	}
}

// removeLive removes and returns the live artifacts that match.
func (h *History) removeLive(match func(record.LiveArtifact) bool) (removed []record.LiveArtifact) {
	h.Live = slices.DeleteFunc(h.Live, func(l record.LiveArtifact) bool {
		if !match(l) {
			return false
		}
		removed = append(removed, l)
		return true
	})
	return removed
}

// newLiveArtifact returns the live entry for an artifact of d. It compares the
// artifact's commit with those of the replaced artifacts, and inherits their known
// ancestors if it descends from them.
func (e *Environment) newLiveArtifact(d *record.DeploymentEntry, a *record.Artifact, replaced []record.LiveArtifact, ancestry events.CommitAncestry) record.LiveArtifact {
	ancestors, since := ancestry.Ancestors, d.LiveAt
	a.Depth, a.Descends = cmp.Or(ancestry.Depth, a.Depth), false
	for _, l := range replaced {
		if l.Source.Commit == "" || a.Source.Commit == "" {
			continue
		}
		switch order, _ := runs.OrderCommits(record.Candidate{Artifact: *a, Ancestry: ancestry}, l); order {
		case "":
			a.Descends, a.Depth, ancestors = true, cmp.Or(a.Depth, l.Depth), mergeAncestors(ancestors, l.Ancestors)
			since = l.Since // the commit has not changed
		case record.OrderNewer:
			a.Descends, ancestors = true, mergeAncestors(ancestors, runs.AncestorPrefix(l.Source.Commit)+l.Ancestors)
		}
	}
	return record.LiveArtifact{Artifact: *a, Deployment: d.ID, Run: d.Run, Workflow: d.Workflow, Since: since, EventAt: d.EventAt, Ancestors: ancestors}
}

// mergeAncestors appends the older ancestors that are missing, up to maxAncestors.
func mergeAncestors(newer, older string) string {
	const digits = events.AncestorDigits
	for ; len(older) >= digits && len(newer) < maxAncestors*digits; older = older[digits:] {
		if !runs.HasAncestor(newer, older[:digits]) {
			newer += older[:digits]
		}
	}
	return newer
}

// revertsOrigin reports whether d restores a version that first went live before
// origin. Rolling forward again reverts nothing.
func revertsOrigin(d *record.DeploymentEntry, origin record.Origin) bool {
	return d.Kind == events.KindRollback && d.Restores != nil && d.Restores.ID != origin.ID && d.Restores.Seq <= origin.Seq
}

// retireArtifact records that d has replaced or rolled back a live artifact.
func (e *Environment) retireArtifact(l record.LiveArtifact, d *record.DeploymentEntry) {
	h := e.History
	if !slices.Contains(d.Replaces, l.Deployment) {
		d.Replaces = append(d.Replaces, l.Deployment)
	}
	old := h.findRecent(l.Deployment)
	if old == nil { // the deployment was imported from data format 1
		old = &record.DeploymentEntry{ID: l.Deployment, Artifacts: []record.Artifact{l.Artifact}}
	}
	switch {
	case revertsOrigin(d, old.Origin()):
		e.rollBackEntry(old, d)
	case old.Status == events.DeploymentLive && !h.HasLive(old.ID):
		old.Status, old.EndedAt, old.EndedBy = events.DeploymentReplaced, d.LiveAt, d.Run
	}
}

// rollBackEntry records that the rollback d has reverted old.
func (e *Environment) rollBackEntry(old, d *record.DeploymentEntry) {
	h := e.History
	for entry := old; entry != nil && entry.LiveAt > 0 && !h.HasLive(entry.ID); entry = h.findRecent(entry.Replaces[0]) {
		if entry.Status != events.DeploymentRolledBack {
			entry.Status, entry.EndedAt, entry.EndedBy = events.DeploymentRolledBack, d.LiveAt, d.Run
		}
		if entry.Kind != events.KindRestart || len(entry.Replaces) == 0 { // rolling back a restart also rolls back the deployment that was restarted
			break
		}
	}
	for _, a := range old.Artifacts {
		restored := slices.ContainsFunc(d.Artifacts, func(b record.Artifact) bool { return sharesSlot(e.spec, a, b) })
		settingsOnly := h.isLive(a.Ref)
		if !restored || settingsOnly && old.Settings == d.Settings {
			continue
		}
		h.addRolledBack(record.RolledBack{Deployment: old.ID, Name: a.Name, Image: a.Image, Digest: events.ArtifactDigest(a.Ref), Commit: a.Source.Commit, Depth: a.Depth,
			Settings: old.Settings, SettingsOnly: settingsOnly, By: d.Run, At: d.LiveAt})
		if !settingsOnly {
			e.revokeSuccess(a.Ref, record.RevokedRolledBack)
		}
	}
}

func (h *History) addRolledBack(r record.RolledBack) {
	h.RolledBack = slices.DeleteFunc(h.RolledBack, func(o record.RolledBack) bool { return o.Deployment == r.Deployment && o.Digest == r.Digest })
	h.RolledBack = slices.Insert(h.RolledBack, 0, r)
	h.RolledBack = h.RolledBack[:min(len(h.RolledBack), maxRolledBack)]
}

// undoDeployment records that a deployment's own run has rolled it back, which
// makes the deployments that it replaced live again.
func (e *Environment) undoDeployment(d *record.DeploymentEntry) {
	h := e.History
	d.Status, d.Undone, d.Unknown, d.EndedAt, d.EndedBy = events.DeploymentRolledBack, true, false, e.Now, d.Run
	removed := h.removeLive(func(l record.LiveArtifact) bool { return l.Deployment == d.ID })
	for _, id := range d.Replaces {
		old := h.findRecent(id)
		if old == nil {
			old = h.importedEntry(id)
		}
		if old != nil && (len(removed) > 0 || d.Kind == events.KindStop) {
			e.restoreLive(old)
		}
	}
	for _, a := range d.Artifacts {
		if !h.isLive(a.Ref) && d.Kind == events.KindDeploy {
			h.addRolledBack(record.RolledBack{Deployment: d.ID, Name: a.Name, Image: a.Image, Digest: events.ArtifactDigest(a.Ref), Commit: a.Source.Commit, Depth: a.Depth,
				Settings: d.Settings, Undone: true, By: d.Run, At: e.Now})
			e.revokeSuccess(a.Ref, record.RevokedRolledBack)
		}
	}
}

// importedEntry returns the last deployment of data format 1 if it has this ID.
func (h *History) importedEntry(id string) *record.DeploymentEntry {
	d := h.Imported
	if d == nil || ImportedID(d.Run, d.Artifact) != id {
		return nil
	}
	return &record.DeploymentEntry{ID: id, Run: d.Run, LiveAt: d.At, Artifacts: []record.Artifact{{Ref: d.Artifact, Source: d.Source}}}
}

// restoreLive makes the artifacts of an earlier deployment live again, unless
// another live artifact occupies their slot.
func (e *Environment) restoreLive(d *record.DeploymentEntry) {
	h := e.History
	others := slices.Clone(h.Live)
	for _, a := range d.Artifacts {
		if slices.ContainsFunc(others, func(l record.LiveArtifact) bool { return sharesSlot(e.spec, l.Artifact, a) }) {
			continue
		}
		h.Live = append(h.Live, record.LiveArtifact{Artifact: a, Deployment: d.ID, Run: d.Run, Workflow: d.Workflow, Since: d.LiveAt, EventAt: d.EventAt,
			Ancestors: h.Ancestry(a.Ref).Ancestors})
		d.Status, d.EndedAt, d.EndedBy = events.DeploymentLive, 0, ""
	}
}

// Ancestry returns what the environment knows about the commit of an artifact. Once
// the artifact is no longer live, only the ancestors that were deployed here are known.
func (h *History) Ancestry(artifact string) (ancestry events.CommitAncestry) {
	for _, l := range h.Live {
		if runs.SameArtifact(l.Ref, artifact) {
			return events.CommitAncestry{Ancestors: l.Ancestors, Depth: l.Depth}
		}
	}
	var child *record.Artifact
	for _, d := range slices.Backward(h.Recent) {
		for _, a := range d.Artifacts {
			switch {
			case d.LiveAt == 0:
			case child == nil && runs.SameArtifact(a.Ref, artifact):
				child, ancestry.Depth = &a, a.Depth
			case child == nil || d.Undone || !runs.SameSlot(*child, a):
			case !child.Descends:
				return ancestry
			case child.Source.Commit == a.Source.Commit:
				child = &a
			default:
				child, ancestry.Ancestors = &a, mergeAncestors(ancestry.Ancestors, runs.AncestorPrefix(a.Source.Commit))
			}
		}
	}
	return ancestry
}

// recordUnreportedDeployment records a deployment that a run names when it releases
// the lock but has not reported. That happens if the run got the lock under an
// earlier version of Penstock.
func (e *Environment) recordUnreportedDeployment(d *record.Deployment) {
	h := e.History
	if h == nil || d.Artifact == "" && len(h.Live) == 0 || h.isLive(d.Artifact) {
		return
	}
	entry := record.DeploymentEntry{ID: record.Derive("unreported", e.Name, h.Count), Kind: events.KindStop, Status: events.DeploymentLive,
		Run: d.Run, Grant: d.Grant, URL: d.URL, StartedAt: d.At, ServedAt: d.At, LiveAt: cmp.Or(d.At, e.Now)}
	if d.Artifact != "" {
		entry.Kind, entry.Artifacts = events.KindDeploy, []record.Artifact{{Ref: d.Artifact, Source: d.Source}}
	}
	e.recordDeployment(entry, nil)
}

// closeDeployments marks the deployments that are still in progress as failed when
// the lock is released. If a user unlocked the environment (freed), their result is
// marked as unknown. The run then never reports its completed deployment either, so
// that deployment is recorded here.
func (e *Environment) closeDeployments(grant int64, freed bool) {
	if e.History == nil {
		return
	}
	for i := range e.History.Recent {
		switch d := &e.History.Recent[i]; {
		case d.Status == events.DeploymentInProgress:
			d.Status, d.Unknown, d.EndedAt = events.DeploymentFailed, freed, e.Now
		case freed && d.Grant == grant && d.Status == events.DeploymentLive && len(d.Artifacts) > 0:
			e.Deployed = &record.Deployment{Run: d.Run, Artifact: d.Artifacts[0].Ref, URL: d.URL, Grant: grant, At: d.LiveAt, Source: d.Artifacts[0].Source}
		}
	}
}

// Scope returns the live version as deployed() shows it to expressions. e may be nil.
func (e *Environment) Scope() record.Values {
	scope, live := record.Values{}, e.Versions(nil).Live
	if len(live) == 0 {
		return scope
	}
	named, artifacts := map[string]any{}, map[string]any{}
	for _, l := range live {
		if l.Name != "" {
			named[l.Name] = l.Ref
		} else if l.Image != "" {
			artifacts[targets.ImageRepository(l.Ref)] = l.Ref
		}
	}
	maps.Copy(artifacts, named)
	l := live[len(live)-1]
	scope["artifact"], scope["artifacts"], scope["run"], scope["at"] = l.Ref, artifacts, l.Run, time.UnixMilli(l.Since).UTC()
	if len(named) > 1 { // "artifact" would be ambiguous with several named artifacts
		delete(scope, "artifact")
	}
	mixed := len(named) > 1 && slices.ContainsFunc(live, func(o record.LiveArtifact) bool { return o.Source != l.Source })
	if s := l.Source; s.Commit != "" && !mixed {
		scope["repository"], scope["commit"] = s.Repository, s.Commit
		if s.Located {
			scope["branch"], scope["tag"] = s.Branch, s.Tag
		}
	}
	return scope
}
