package service

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// legacyImporter reconstructs an environment's deployment history from data format
// 1, newest first. Each run records which deployment it replaced, so the importer
// follows those links from run to run. When the links end, it takes the remaining
// entries from the environment's list of successful artifacts.
type legacyImporter struct {
	log  *deploymentLog
	next replacedDeployment
	done bool

	seq      int64 // sequence number for the next imported deployment
	newer    record.DeploymentEntry
	ids      []string
	restored *run.State // the run that was retried as a rollback; cleared when the import reaches its first deployment
}

// importNext adds at least one deployment to the log, or sets done.
func (im *legacyImporter) importNext() error {
	if im.next.deployment == nil {
		im.importSucceededArtifacts()
		im.done = true
		return nil
	}
	at := im.next
	st, err := im.log.runState(at.deployment.Run)
	if err != nil {
		return err
	}
	d := importedEntry(at.deployment)
	im.next = replacedDeployment{}
	if st != nil {
		d.Workflow = st.Workflow
		if effect, i := at.findEffect(st, im.log.name); effect != nil {
			d.Path, im.next = effect.Path, replacedDeployment{effect.Before, st.ID, i}
			im.findRollback(&d, st, st.Effects[:i])
		}
	}
	im.add(d)
	return nil
}

// findRollback detects rollbacks in legacy data and marks the deployments that they
// reverted. Earlier Penstock releases rolled back by retrying the run of the older
// version. earlier holds the run's effects that precede d.
func (im *legacyImporter) findRollback(d *record.DeploymentEntry, st *run.State, earlier []*run.Effect) {
	if im.restored != nil && st.StartedAt > im.restored.StartedAt {
		d.Status = events.DeploymentRolledBack
	} else {
		im.restored = nil
	}
	repeated := len(d.Artifacts) > 0 && slices.ContainsFunc(earlier, func(e *run.Effect) bool {
		return e.Deploys && e.Env == im.log.name && run.SameArtifact(e.Artifact, d.Artifacts[0].Ref)
	})
	if repeated && im.restored == nil {
		im.restored = st
	}
}

func (im *legacyImporter) importSucceededArtifacts() {
	for _, s := range im.log.state.Succeeded {
		if s.At < im.newer.LiveAt {
			im.add(importedEntry(&record.Deployment{Run: s.Run, Artifact: s.Artifact, At: s.At, Source: s.Source}))
		}
	}
}

// add assigns a sequence number and a status to an imported deployment and adds it
// to the log.
func (im *legacyImporter) add(d record.DeploymentEntry) {
	h := im.log.history
	if slices.Contains(im.ids, d.ID) { // the run deployed the same artifact twice, so make the ID unique
		d.ID = record.Derive(d.ID, fmt.Sprint(im.seq))
	}
	d.Seq, d.EndedAt, d.EndedBy = im.seq, im.newer.LiveAt, im.newer.Run
	i := slices.IndexFunc(h.RolledBack, func(r record.RolledBack) bool { return r.Deployment == d.ID })
	switch {
	case h.HasLive(d.ID) || d.Kind == events.KindStop && d.Seq == 0 && h.Count == 0:
		d.Status, d.EndedAt, d.EndedBy = events.DeploymentLive, 0, ""
	case i >= 0:
		d.Status, d.EndedAt, d.EndedBy = events.DeploymentRolledBack, h.RolledBack[i].At, h.RolledBack[i].By
	}
	im.log.add([]record.DeploymentEntry{d})
	im.seq, im.newer, im.ids = im.seq-1, d, append(im.ids, d.ID)
}

func importedEntry(d *record.Deployment) record.DeploymentEntry {
	entry := record.DeploymentEntry{ID: env.ImportedID(d.Run, d.Artifact), Kind: events.KindStop, Status: events.DeploymentReplaced,
		Run: d.Run, Grant: d.Grant, URL: d.URL, ServedAt: d.At, LiveAt: d.At}
	if d.Artifact != "" {
		entry.Kind, entry.Artifacts = events.KindDeploy, []record.Artifact{{Ref: d.Artifact, Source: d.Source}}
	}
	return entry
}

// replacedDeployment is a deployment that was replaced by the i-th effect of a run.
type replacedDeployment struct {
	deployment *record.Deployment
	run        string
	i          int
}

// findEffect returns the effect with which st made the deployment, and its index.
func (r replacedDeployment) findEffect(st *run.State, environment string) (*run.Effect, int) {
	effects := st.Effects
	if st.ID == r.run { // the run deployed more than once, so the replaced deployment is an earlier effect
		effects = effects[:r.i]
	}
	for i, e := range slices.Backward(effects) {
		if e.Deploys && e.Env == environment && e.Grant == r.deployment.Grant {
			return e, i
		}
	}
	return nil, 0
}
