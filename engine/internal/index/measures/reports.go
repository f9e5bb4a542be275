package measures

import (
	"cmp"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// reports collects the deployments that a run reports to environments. The
// deployment history is made from the same reports.
type reports struct {
	deployments []reported
	grants      map[grant]bool  // the lock grants for which the run reported deployments
	seen        map[string]bool // input IDs; a report stays in the outbox until it is answered
}

// reported is the latest report of one deployment.
type reported struct {
	record.DeploymentEntry
	environment string
	glass       bool
	unlockedAt  int64 // when a person unlocked the environment after an unknown result
}

func (r *reports) add(rec *record.Record, st *run.State) {
	for _, m := range st.Outbox {
		if report := m.Input.Report; report != nil && report.Deployment != nil && !r.seen[m.Input.ID] {
			r.seen[m.Input.ID] = true
			r.update(m.ID, report, rec.T, st)
		}
	}
	if freed := rec.In.Freed; freed != nil {
		for i := range r.deployments {
			if d := &r.deployments[i]; d.environment == freed.Environment && d.Unknown {
				d.unlockedAt = cmp.Or(d.unlockedAt, rec.T)
			}
		}
	}
}

// update applies a report in the same way as the environment does.
func (r *reports) update(environment string, report *record.Report, at int64, st *run.State) {
	entry := *report.Deployment
	i := slices.IndexFunc(r.deployments, func(d reported) bool { return d.ID == entry.ID })
	if entry.Status == events.DeploymentRolledBack {
		if i >= 0 {
			d := &r.deployments[i]
			d.Status, d.Unknown, d.EndedAt = entry.Status, false, at
		}
		return
	}
	if i < 0 {
		i = len(r.deployments)
		r.deployments = append(r.deployments, reported{environment: environment, glass: st.GlassOf(environment, at) != nil})
		r.grants[grant{environment, report.Grant}] = true
	}
	if d := &r.deployments[i]; d.LiveAt == 0 {
		entry.StartedAt, entry.ServedAt = cmp.Or(d.StartedAt, entry.StartedAt, at), cmp.Or(d.ServedAt, entry.ServedAt)
		if entry.Status == events.DeploymentFailed {
			entry.EndedAt = cmp.Or(entry.EndedAt, at)
		}
		d.DeploymentEntry = entry
	}
}

// result returns the deployments, without restarts and stops.
func (r *reports) result() (list []Deployment) {
	for _, e := range r.deployments {
		if e.Kind == events.KindRestart || e.Kind == events.KindStop || len(e.Artifacts) == 0 {
			continue
		}
		d := Deployment{ID: e.ID, Environment: e.environment, Began: e.StartedAt, Served: cmp.Or(e.ServedAt, e.LiveAt), Live: e.LiveAt,
			Glass: e.glass, Rollback: e.Kind == events.KindRollback, Order: e.Order}
		if d.Rollback && len(e.Replaces) > 0 {
			d.Reverts = e.Replaces[0]
		}
		var artifacts []Artifact
		for _, a := range e.Artifacts {
			artifacts = append(artifacts, Artifact{cmp.Or(a.Name, a.Image), events.ArtifactDigest(a.Ref), a.Source.Repository, a.Source.Commit})
		}
		d.setArtifacts(artifacts)
		switch ended := e.Status == events.DeploymentFailed || e.Status == events.DeploymentRolledBack; {
		case e.Unknown: // a deployment with an unknown result may have served traffic
			d.Served, d.Failed, d.Restored = cmp.Or(d.Served, e.EndedAt), true, e.unlockedAt
		case ended && d.Served > 0:
			d.Failed, d.Restored = true, e.EndedAt
		}
		list = append(list, d)
	}
	return list
}
