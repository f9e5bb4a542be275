package env

import (
	"cmp"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	runs "github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

const (
	maxSucceeded = 200  // artifacts that are remembered to have succeeded here
	maxAsked     = 1000 // questions that wait for an artifact to succeed here
)

// Success is an artifact that was deployed here and not taken back.
type Success struct {
	Artifact string `json:"artifact"`
	Run      string `json:"run"`
	At       int64  `json:"t"`
	Since    int64  `json:"since,omitempty"` // since when it runs here without a break, 0 when another one has taken its place
	Ran      int64  `json:"ran,omitempty"`   // how long it ran here before, at the longest, in milliseconds

	Source record.Source `json:"source,omitzero"` // what it was built from, as far as known
	// Revoked is record.RevokedRolledBack or record.RevokedFailed if it no longer counts.
	Revoked string `json:"revoked,omitempty"`
}

// SourceOf tells what an artifact that was deployed here was built from, as far
// as that is known.
func (e *Environment) SourceOf(artifact string) record.Source {
	for _, s := range e.Succeeded {
		if runs.SameArtifact(s.Artifact, artifact) {
			return s.Source
		}
	}
	return record.Source{}
}

// Sources are what artifacts that were deployed here were built from, newest first.
func (e *Environment) Sources() []record.Source {
	var found []record.Source
	for _, s := range e.Succeeded {
		if s.Source.Commit != "" {
			found = append(found, s.Source)
		}
	}
	return found
}

// prove answers a run that wants to know whether an artifact succeeded here, or
// has run here for long enough. Where not, the run is told as soon as it has.
// False when the same question waits already.
func (e *Environment) prove(p *record.Proof) bool {
	q := record.Proof{Run: p.Run, Environment: e.Name, Artifact: p.Artifact, Soak: p.Soak}
	if slices.ContainsFunc(e.Asked, func(a record.Proof) bool { a.Until, a.Revoked = 0, ""; return a == q }) {
		return false
	}
	a := e.answer(q)
	if !a.Proven {
		q.Until, q.Revoked = a.Until, a.Revoked
		if e.Asked = append(e.Asked, q); len(e.Asked) > maxAsked {
			e.Asked = e.Asked[1:]
		}
	}
	e.tell(p.Run, record.Input{Kind: record.InProven, Proof: &a})
	return true
}

// answer tells how it stands with what a run wants to know.
func (e *Environment) answer(q record.Proof) record.Proof {
	for i, s := range e.Succeeded {
		if !runs.SameArtifact(s.Artifact, q.Artifact) {
			continue
		}
		q.Source, q.Until, q.Revoked = s.Source, 0, s.Revoked
		if s.Revoked != "" {
			return q
		}
		if since := e.since(i); since > 0 && q.Soak > 0 {
			q.Until = since + q.Soak
		}
		if q.Soak <= s.Ran || q.Until > 0 && q.Until <= e.onWall() {
			ancestry := e.Versions(e.spec).Ancestry(s.Artifact)
			q.Proven, q.By, q.Until, q.Ancestors, q.Depth = true, s.Run, 0, ancestry.Ancestors, ancestry.Depth
		}
		return q
	}
	q.Until, q.Revoked = 0, ""
	return q
}

// since tells since when an artifact runs here, 0 for one that does not.
func (e *Environment) since(i int) int64 {
	s := e.Succeeded[i]
	if i == 0 && s.Since == 0 && s.Ran == 0 { // the latest one, of a time when this was not noted
		return s.At
	}
	return s.Since
}

// updateProofs notifies the runs that wait for an artifact whose answer has changed.
func (e *Environment) updateProofs() {
	e.Asked = slices.DeleteFunc(e.Asked, func(q record.Proof) bool { return e.answer(q).Proven && e.tellProof(q) })
	for i, q := range e.Asked {
		if a := e.answer(q); a.Until != q.Until || a.Revoked != q.Revoked {
			e.Asked[i].Until, e.Asked[i].Revoked = a.Until, a.Revoked
			e.tellProof(q)
		}
	}
}

func (e *Environment) tellProof(q record.Proof) bool {
	a := e.answer(q)
	e.tell(q.Run, record.Input{Kind: record.InProven, Proof: &a})
	return true
}

// replaced notes that something else runs here now; nil is something unknown.
// Artifacts that are still live alongside it keep soaking.
func (e *Environment) replaced(by *record.Deployment) {
	e.Succeeded = slices.Clone(e.Succeeded)
	for i := range e.Succeeded {
		s, since := &e.Succeeded[i], e.since(i)
		beside := by != nil && e.History != nil && e.History.isLive(s.Artifact)
		if since > 0 && !beside && (by == nil || !runs.SameArtifact(s.Artifact, by.Artifact)) {
			s.Since, s.Ran = 0, max(s.Ran, e.Now-since, 1)
		}
	}
}

// succeedAll remembers the artifacts that a run leaves live when it releases the lock.
func (e *Environment) succeedAll(r *record.EnvRelease) {
	d := r.Deployed
	if known := e.SourceOf(d.Artifact); d.Artifact != "" && (d.Source.Commit == "" || known.Located && !d.Source.Located) { // a run that did not build it brought it back
		d = new(*d)
		d.Source = known
		e.Deployed = d
	}
	e.replaced(d)
	redeployed := d.Run != r.Run // an undo has restored it
	for _, entry := range e.Versions(e.spec).Recent {
		if entry.Grant != r.Grant || entry.Status != events.DeploymentLive {
			continue
		}
		redeployed = redeployed || entry.Restores != nil
		for _, a := range entry.Artifacts {
			if !runs.SameArtifact(a.Ref, d.Artifact) && e.History.isLive(a.Ref) {
				e.succeed(r.Run, a.Ref, a.Source, entry.Restores != nil)
			}
		}
	}
	if d.Artifact != "" {
		e.succeed(d.Run, d.Artifact, d.Source, redeployed)
	}
}

// succeed remembers an artifact. A redeployment repeats no checks, so an artifact
// that failed them stays revoked.
func (e *Environment) succeed(run, artifact string, source record.Source, redeployed bool) {
	now := Success{Artifact: artifact, Run: run, At: e.Now, Source: source, Since: e.Now}
	for i, s := range e.Succeeded {
		switch {
		case !runs.SameArtifact(s.Artifact, artifact):
		case s.Revoked == "":
			now.Since, now.Ran = cmp.Or(e.since(i), e.Now), s.Ran
		case s.Revoked == record.RevokedFailed && redeployed:
			now.Revoked = s.Revoked
		}
	}
	kept := slices.DeleteFunc(slices.Clone(e.Succeeded), func(s Success) bool { return runs.SameArtifact(s.Artifact, artifact) })
	e.Succeeded = append([]Success{now}, kept...)
	if len(e.Succeeded) > maxSucceeded {
		e.Succeeded = e.Succeeded[:maxSucceeded]
	}
}

// applyChecks revokes or restores artifacts by the states that followed their deployment.
func (e *Environment) applyChecks(r *record.EnvRelease) {
	for _, artifact := range r.Checks.Failed {
		e.revoke(artifact, record.RevokedFailed)
	}
	for _, artifact := range r.Checks.Passed {
		if e.Revoked(artifact) == record.RevokedFailed && e.Versions(e.spec).isLive(artifact) {
			e.succeed(r.Run, artifact, e.SourceOf(artifact), false)
		}
	}
}

// revoke makes an artifact no longer count as succeeded. Its source stays known.
func (e *Environment) revoke(artifact, reason string) {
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

// takeBack forgets that artifacts of a run have succeeded here. What else runs
// here had to make room for them since the lock was granted, and begins anew.
func (e *Environment) takeBack(run string, artifacts []string, granted int64) {
	kept := []Success{}
	for i, s := range e.Succeeded {
		if since := e.since(i); since > 0 {
			s.Since, s.Ran = e.Now, max(s.Ran, granted-since)
		}
		if s.Run != run || !slices.ContainsFunc(artifacts, func(a string) bool { return runs.SameArtifact(a, s.Artifact) }) {
			kept = append(kept, s)
		}
	}
	e.Succeeded = kept
}
