package measures

import (
	"cmp"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// importer reconstructs deployments from the effects and events of a run. It is
// needed for runs of earlier releases, which did not report their deployments.
type importer struct {
	deployments []Deployment
	grants      []grant        // the lock grant of each entry in deployments
	known       map[effect]int // index into deployments
	unsure      map[int]int64  // when the result of a deployment became unknown, by index into deployments
}

// effect identifies a deployment of a run.
type effect struct {
	path  string
	visit int
}

// grant identifies one period in which a run held the lock of an environment.
type grant struct {
	environment string
	number      int64
}

func (r *importer) add(rec *record.Record, st *run.State) {
	r.trackEffects(rec.T, st)
	for i := range rec.Events {
		r.applyEvent(rec.T, st, rec.Events[i].Type, &rec.Events[i].Data)
	}
	r.trackUnknown(rec, st)
}

// trackEffects records the deployments that a worker has started and those that
// have received traffic.
func (r *importer) trackEffects(at int64, st *run.State) {
	for _, e := range st.Effects {
		if _, _, flag := workflows.CutFlagPlace(e.Env); !e.Deploys || flag { // a flag release is not a deployment
			continue
		}
		id := effect{e.Path, e.Visit}
		i, known := r.known[id]
		if !known {
			i = len(r.deployments)
			r.known[id] = i
			r.grants = append(r.grants, grant{e.Env, e.Grant})
			source := sourceOf(st, e.Artifact)
			r.deployments = append(r.deployments, Deployment{Environment: e.Env, Artifact: events.ArtifactDigest(e.Artifact), Began: at,
				Repository: source.Repository, Commit: source.Commit, Glass: st.GlassOf(e.Env, at) != nil})
		}
		if e.Weight > 0 {
			r.deployments[i].Served = cmp.Or(r.deployments[i].Served, at)
		}
	}
}

// applyEvent processes an event about a deployment.
func (r *importer) applyEvent(at int64, st *run.State, kind string, h *events.Happening) {
	if kind != events.EnvironmentDeployed && kind != events.EffectUndone {
		return
	}
	i, found := r.latest(h.State, h.Environment)
	if !found {
		return
	}
	d := &r.deployments[i]
	delete(r.unsure, i)
	if kind == events.EffectUndone {
		d.Served, d.Failed, d.Restored = cmp.Or(d.Served, d.Began), true, at
		return
	}
	source := sourceOf(st, h.Artifact)
	d.Artifact, d.Repository, d.Commit = events.ArtifactDigest(h.Artifact), source.Repository, source.Commit
	d.Served, d.Live = cmp.Or(d.Served, at), at
}

// latest returns the index of the latest deployment at a path.
func (r *importer) latest(path, environment string) (index int, found bool) {
	visit := -1
	for id, i := range r.known {
		if id.path == path && id.visit > visit && r.deployments[i].Environment == environment {
			index, visit, found = i, id.visit, true
		}
	}
	return index, found
}

// trackUnknown records the deployments whose result is unknown, and when a user
// unlocked their environment.
func (r *importer) trackUnknown(rec *record.Record, st *run.State) {
	for _, e := range st.Effects {
		i, known := r.known[effect{e.Path, e.Visit}]
		if !known || r.deployments[i].Live > 0 || st.Kept[e.Env] == "" {
			continue
		}
		if _, noted := r.unsure[i]; !noted {
			r.unsure[i] = rec.T
		}
	}
	if freed := rec.In.Freed; freed != nil {
		for i := range r.unsure {
			if d := &r.deployments[i]; d.Environment == freed.Environment && d.Restored == 0 {
				d.Restored = rec.T
			}
		}
	}
}

// result returns the reconstructed deployments, except those that only stopped the
// application and those whose lock grant is in reported. A run that was active
// during an upgrade can have both reported and unreported grants.
func (r *importer) result(reported map[grant]bool) (list []Deployment) {
	for i, d := range r.deployments {
		if since, unsure := r.unsure[i]; unsure {
			d.Served, d.Failed = cmp.Or(d.Served, since), true
		}
		if d.Artifact != "" && !reported[r.grants[i]] {
			list = append(list, d)
		}
	}
	return list
}
