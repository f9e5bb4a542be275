package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// settledDeployment returns the effect with which a run began to deploy its current
// version to an environment. It returns nil if the run has yet to deploy there, for the
// first time or again.
func (s *Service) settledDeployment(st *run.State, environment string) *run.Effect {
	var first *run.Effect // of those under the latest lock
	succeeded := st.Done() && st.Outcome == events.Succeeded
	for _, f := range st.Effects {
		if f.Deploys && f.Env == environment && (succeeded || !wentBackBefore(st, f)) && (first == nil || f.Grant > first.Grant) {
			first = f
		}
	}
	if a := st.Open; first != nil && a != nil && a.Step == 0 && slices.Contains(a.Envs, environment) {
		if e := s.o.Index.Environment(environment); e == nil || e.Holder == nil || e.Holder.Run != st.ID {
			return nil // the approval is for the next deployment
		}
	}
	return first
}

// wentBackBefore reports whether a retry or a loop has taken a run back to the state of
// an effect, or to an earlier one.
func wentBackBefore(st *run.State, f *run.Effect) bool {
	i := slices.IndexFunc(st.Path, func(p run.Visited) bool { return p.State == f.State && p.Visit == f.Visit })
	if i < 0 {
		return f.Visit < st.Visits[f.State]
	}
	return slices.ContainsFunc(st.Path[i+1:], func(later run.Visited) bool {
		return later.Visit > 1 && slices.ContainsFunc(st.Path[:i+1], func(p run.Visited) bool { return p.State == later.State })
	})
}

// liveVersionWarnings tells approvers which environments have changed since the run
// started, which would lose commits, and which rolled-back versions would come back.
func (s *Service) liveVersionWarnings(ctx context.Context, reads func(string) bool, d run.Definitions, st *run.State, environments []string) (warnings []string, err error) {
	if st.Open == nil {
		return nil, nil
	}
	startedAt := st.StartedAt
	if st.Parent != nil {
		startedAt = cmp.Or(st.Parent.StartedAt, startedAt)
	}
	histories := map[string]*events.CommitHistory{} // by commit
	for _, name := range environments {
		versions := s.o.Index.Environment(name).Versions(d.Now.Environment(name))
		live := replacedArtifacts(st, versions.Live)
		if len(warnings) > maxEvidenceWarnings || s.settledDeployment(st, name) != nil {
			continue
		}
		if s.uncertainty(name) != "" {
			warnings = append(warnings, fmt.Sprintf("The version that runs in %s is unknown, so the commits and findings are compared with its last known version", s.displayName(name)))
		} else if i := slices.IndexFunc(live, func(l record.LiveArtifact) bool { return l.Since > startedAt }); i >= 0 {
			warnings = append(warnings, fmt.Sprintf("%s has changed since this run started, and is now on %s", s.displayName(name), shortVersion(live[i].Source.Commit, live[i].Ref)))
		}
		source, builders := s.incomingSource(d, st, name)
		h, loaded := histories[source.Commit]
		if !loaded && source.Commit != "" && len(live) > 0 {
			if h, err = s.findCommitHistory(ctx, source.Commit, builders); err != nil {
				return nil, err
			}
			histories[source.Commit] = h
		}
		if i := slices.IndexFunc(live, func(l record.LiveArtifact) bool { return hasDiverged(h, l.Source.Commit) }); i >= 0 {
			warnings = append(warnings, fmt.Sprintf("This change does not contain %s, so it removes commits from %s", shortCommit(live[i].Source.Commit), s.displayName(name)))
		}
		if len(versions.RolledBack) == 0 {
			continue
		}
		incoming := record.Candidate{Artifact: record.Artifact{Source: source}, Ancestry: st.Ancestry[source.Commit]}
		artifacts, seen := run.GoesTo(d, st, name, s.o.Owner.Now()), map[string]bool{}
		for _, r := range versions.RolledBack {
			version := shortVersion(r.Commit, r.Digest)
			includes, possibly := bringsBack(incoming, artifacts, live, r)
			if seen[version] || !includes && (!possibly || st.Redeploy != nil) {
				continue
			}
			seen[version] = true
			verb := "includes"
			if !includes {
				verb = "may include"
			}
			text := fmt.Sprintf("This change %s %s, which was rolled back in %s", verb, version, s.displayName(name))
			by, err := s.loadRunState(ctx, r.By)
			if err != nil {
				return nil, err
			}
			if by != nil && by.Redeploy != nil && by.Redeploy.Reason != "" && reads(by.Workflow) {
				text += ": " + render.Truncate(by.Redeploy.Reason, maxFindingText)
			}
			warnings = append(warnings, text)
		}
	}
	return warnings, nil
}

// hasDiverged reports whether a built commit and a live one each have commits that the
// other lacks, as after a force push. h may be nil.
func hasDiverged(h *events.CommitHistory, live string) bool {
	return h != nil && h.Since[live].Commits > 0 && !slices.Contains(h.Since[live].Bases, live)
}

// bringsBack reports whether a change includes a rolled-back version that is not live
// again. If the ancestry does not tell, that is possible until the next deployment.
func bringsBack(incoming record.Candidate, artifacts []string, live []record.LiveArtifact, r record.RolledBack) (includes, possibly bool) {
	if !r.SettingsOnly && slices.ContainsFunc(artifacts, func(a string) bool { return events.ArtifactDigest(a) == r.Digest }) {
		return true, true
	}
	if r.SettingsOnly || r.Commit == "" || incoming.Source.Commit == "" ||
		slices.ContainsFunc(live, func(l record.LiveArtifact) bool {
			return l.Source.Commit == r.Commit || run.HasAncestor(l.Ancestors, r.Commit)
		}) {
		return false, false
	}
	switch order, _ := run.OrderCommits(incoming, record.LiveArtifact{Artifact: record.Artifact{Source: record.Source{Commit: r.Commit}, Depth: r.Depth}}); order {
	case "", record.OrderNewer:
		return true, true
	case record.OrderOlder:
		return false, false
	}
	return false, !slices.ContainsFunc(live, func(l record.LiveArtifact) bool { return l.Since > r.At })
}

// shortVersion abbreviates a commit, or the artifact if there is no commit.
func shortVersion(commit, artifact string) string {
	return cmp.Or(shortCommit(commit), events.ShortArtifact(artifact))
}
