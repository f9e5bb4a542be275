package env

import (
	"cmp"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	runs "github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

const (
	maxSucceededArtifacts = 200  // artifacts whose success is stored
	maxPendingProofs      = 1000 // pending queries for artifacts that have not succeeded yet
)

// Success is an artifact that was deployed to the environment and not undone.
type Success struct {
	Artifact string `json:"artifact"`
	Run      string `json:"run"`
	At       int64  `json:"t"`
	Since    int64  `json:"since,omitempty"` // when the artifact's current uninterrupted uptime began; 0 once it is replaced
	Ran      int64  `json:"ran,omitempty"`   // the artifact's longest earlier uptime, in milliseconds

	Source record.Source `json:"source,omitzero"` // the repository and commit that the artifact was built from, if known
	// Revoked is record.RevokedRolledBack or record.RevokedFailed if the artifact no
	// longer counts as succeeded.
	Revoked string `json:"revoked,omitempty"`
}

// SourceOf returns the source of an artifact that was deployed here, if known.
func (e *Environment) SourceOf(artifact string) record.Source {
	for _, s := range e.Succeeded {
		if runs.SameArtifact(s.Artifact, artifact) {
			return s.Source
		}
	}
	return record.Source{}
}

// Sources returns the sources of the artifacts that were deployed here, newest
// first.
func (e *Environment) Sources() []record.Source {
	var found []record.Source
	for _, s := range e.Succeeded {
		if s.Source.Commit != "" {
			found = append(found, s.Source)
		}
	}
	return found
}

// handleProofRequest responds to a run's query whether an artifact has succeeded or
// soaked here. If it has not, the run is notified as soon as it has. It returns
// false if the same query is already pending.
func (e *Environment) handleProofRequest(p *record.Proof) bool {
	q := record.Proof{Run: p.Run, Environment: e.Name, Artifact: p.Artifact, Soak: p.Soak}
	if slices.ContainsFunc(e.Asked, func(a record.Proof) bool { a.Until, a.Revoked = 0, ""; return a == q }) {
		return false
	}
	a := e.evaluateProof(q)
	if !a.Proven {
		q.Until, q.Revoked = a.Until, a.Revoked
		if e.Asked = append(e.Asked, q); len(e.Asked) > maxPendingProofs {
			e.Asked = e.Asked[1:]
		}
	}
	e.sendToRun(p.Run, record.Input{Kind: record.InProven, Proof: &a})
	return true
}

// evaluateProof returns the current response to a query about whether an artifact
// has succeeded or soaked in this environment.
func (e *Environment) evaluateProof(q record.Proof) record.Proof {
	for i, s := range e.Succeeded {
		if !runs.SameArtifact(s.Artifact, q.Artifact) {
			continue
		}
		q.Source, q.Until, q.Revoked = s.Source, 0, s.Revoked
		if s.Revoked != "" {
			return q
		}
		if since := e.runningSince(i); since > 0 && q.Soak > 0 {
			q.Until = since + q.Soak
		}
		if q.Soak <= s.Ran || q.Until > 0 && q.Until <= e.wallClock() {
			ancestry := e.Versions(e.spec).Ancestry(s.Artifact)
			q.Proven, q.By, q.Until, q.Ancestors, q.Depth = true, s.Run, 0, ancestry.Ancestors, ancestry.Depth
		}
		return q
	}
	q.Until, q.Revoked = 0, ""
	return q
}

// runningSince returns the time at which the i-th succeeded artifact started
// running, or 0 if it is no longer running.
func (e *Environment) runningSince(i int) int64 {
	s := e.Succeeded[i]
	if i == 0 && s.Since == 0 && s.Ran == 0 { // older records lack Since and Ran, and their newest artifact is the running one
		return s.At
	}
	return s.Since
}

// updateProofs reevaluates the pending queries about artifacts and notifies each run
// whose result has changed.
func (e *Environment) updateProofs() {
	e.Asked = slices.DeleteFunc(e.Asked, func(q record.Proof) bool { return e.evaluateProof(q).Proven && e.sendProof(q) })
	for i, q := range e.Asked {
		if a := e.evaluateProof(q); a.Until != q.Until || a.Revoked != q.Revoked {
			e.Asked[i].Until, e.Asked[i].Revoked = a.Until, a.Revoked
			e.sendProof(q)
		}
	}
}

func (e *Environment) sendProof(q record.Proof) bool {
	a := e.evaluateProof(q)
	e.sendToRun(q.Run, record.Input{Kind: record.InProven, Proof: &a})
	return true
}

// endSoaksReplacedBy ends the soak time of the artifacts that a deployment replaces.
// A nil deployment means that the contents are unknown. Artifacts that are still
// live alongside it keep soaking.
func (e *Environment) endSoaksReplacedBy(by *record.Deployment) {
	e.Succeeded = slices.Clone(e.Succeeded)
	for i := range e.Succeeded {
		s, since := &e.Succeeded[i], e.runningSince(i)
		beside := by != nil && e.History != nil && e.History.isLive(s.Artifact)
		if since > 0 && !beside && (by == nil || !runs.SameArtifact(s.Artifact, by.Artifact)) {
			s.Since, s.Ran = 0, max(s.Ran, e.Now-since, 1)
		}
	}
}

// recordSuccesses records the artifacts that a run leaves live when it releases the
// lock.
func (e *Environment) recordSuccesses(r *record.EnvRelease) {
	d := r.Deployed
	if known := e.SourceOf(d.Artifact); d.Artifact != "" && (d.Source.Commit == "" || known.Located && !d.Source.Located) { // the run did not build the artifact, so use the source that is already known
		d = new(*d)
		d.Source = known
		e.Deployed = d
	}
	e.endSoaksReplacedBy(d)
	redeployed := d.Run != r.Run // true if an undo restored another run's deployment
	for _, entry := range e.Versions(e.spec).Recent {
		if entry.Grant != r.Grant || entry.Status != events.DeploymentLive {
			continue
		}
		redeployed = redeployed || entry.Restores != nil
		for _, a := range entry.Artifacts {
			if !runs.SameArtifact(a.Ref, d.Artifact) && e.History.isLive(a.Ref) {
				e.recordSuccess(r.Run, a.Ref, a.Source, entry.Restores != nil)
			}
		}
	}
	if d.Artifact != "" {
		e.recordSuccess(d.Run, d.Artifact, d.Source, redeployed)
	}
}

// recordSuccess records that an artifact succeeded. A redeployment repeats no
// checks, so an artifact that failed them stays revoked.
func (e *Environment) recordSuccess(run, artifact string, source record.Source, redeployed bool) {
	now := Success{Artifact: artifact, Run: run, At: e.Now, Source: source, Since: e.Now}
	for i, s := range e.Succeeded {
		switch {
		case !runs.SameArtifact(s.Artifact, artifact):
		case s.Revoked == "":
			now.Since, now.Ran = cmp.Or(e.runningSince(i), e.Now), s.Ran
		case s.Revoked == record.RevokedFailed && redeployed:
			now.Revoked = s.Revoked
		}
	}
	kept := slices.DeleteFunc(slices.Clone(e.Succeeded), func(s Success) bool { return runs.SameArtifact(s.Artifact, artifact) })
	e.Succeeded = append([]Success{now}, kept...)
	if len(e.Succeeded) > maxSucceededArtifacts {
		e.Succeeded = e.Succeeded[:maxSucceededArtifacts]
	}
}

// applyChecks applies the results of the checks that ran after a deployment. An
// artifact that failed them no longer counts as succeeded, and a live artifact that
// passes them counts again.
func (e *Environment) applyChecks(r *record.EnvRelease) {
	for _, artifact := range r.Checks.Failed {
		e.revokeSuccess(artifact, record.RevokedFailed)
	}
	for _, artifact := range r.Checks.Passed {
		if e.Revoked(artifact) == record.RevokedFailed && e.Versions(e.spec).isLive(artifact) {
			e.recordSuccess(r.Run, artifact, e.SourceOf(artifact), false)
		}
	}
}

// revokeSuccess makes an artifact no longer count as succeeded. Its source stays
// known.
func (e *Environment) revokeSuccess(artifact, reason string) {
	e.Succeeded = slices.Clone(e.Succeeded)
	for i, s := range e.Succeeded {
		if runs.SameArtifact(s.Artifact, artifact) && s.Revoked != record.RevokedFailed {
			e.Succeeded[i].Revoked = reason
		}
	}
}

// Revoked returns why an artifact no longer counts as succeeded here, or "".
func (e *Environment) Revoked(artifact string) string {
	for _, s := range e.Succeeded {
		if runs.SameArtifact(s.Artifact, artifact) {
			return s.Revoked
		}
	}
	return ""
}

// removeUndoneSuccesses removes the artifacts that a run has undone from the list of
// successes. The undone deployment interrupted the other running artifacts, so their
// soak time restarts.
func (e *Environment) removeUndoneSuccesses(run string, artifacts []string, grantedAt int64) {
	kept := []Success{}
	for i, s := range e.Succeeded {
		if since := e.runningSince(i); since > 0 {
			s.Since, s.Ran = e.Now, max(s.Ran, grantedAt-since)
		}
		if s.Run != run || !slices.ContainsFunc(artifacts, func(a string) bool { return runs.SameArtifact(a, s.Artifact) }) {
			kept = append(kept, s)
		}
	}
	e.Succeeded = kept
}
