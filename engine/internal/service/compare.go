package service

import (
	"context"
	"slices"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// compareEnvironments returns how many commits one environment is behind or ahead of
// another.
func (s *Service) compareEnvironments(ctx context.Context, who Principal, req events.CompareEnvironments) (*events.EnvironmentComparison, error) {
	other := s.o.Definitions.Current().Known(req.With)
	for _, name := range []string{req.Environment, other} {
		if err := s.checkEnvironmentExists(name); err != nil {
			return nil, err
		}
	}
	out := s.compareVersions(req.Environment, other)
	for i := range out.Artifacts {
		c := &out.Artifacts[i]
		if c.Commits > 0 || c.Relation == events.RelationSame || c.Here == nil || c.There == nil {
			continue
		}
		for relation, pair := range map[string][2]*events.ArtifactView{events.RelationBehind: {c.Here, c.There}, events.RelationAhead: {c.There, c.Here}} {
			n, err := s.countFromBuild(ctx, pair[0], pair[1], req.Environment, other)
			if err != nil {
				return nil, err
			}
			if n > 0 {
				c.Relation, c.Commits = relation, n
			}
		}
	}
	s.addUncertainty(&out, req.Environment, other)
	if !req.Commits {
		return &out, nil
	}
	return &out, s.addComparedCommits(ctx, who, &out, req.Environment, other)
}

// addComparedCommits lists the commits that one environment has and the other lacks.
func (s *Service) addComparedCommits(ctx context.Context, who Principal, out *events.EnvironmentComparison, environments ...string) error {
	reads := s.runReadFilter(who)
	for _, c := range out.Artifacts {
		if c.Relation != events.RelationBehind && c.Relation != events.RelationAhead ||
			slices.ContainsFunc(out.Changes, func(v events.ChangeView) bool { return v.Deployed == c.Here.Commit && v.Commit == c.There.Commit }) {
			continue
		}
		v := events.ChangeView{Environment: out.Environment, Repository: c.Here.Repository, Deployed: c.Here.Commit, Commit: c.There.Commit, Back: c.Relation == events.RelationAhead}
		older, newer := c.Here, c.There
		if v.Back {
			older, newer = newer, older
		}
		builders := slices.DeleteFunc(s.findBuilders(newer.Artifact, environments), func(id string) bool {
			line, ok := s.o.Index.Run(id)
			return !ok || !reads(line.Workflow)
		})
		h, err := s.findCommitHistory(ctx, newer.Commit, builders)
		if err != nil {
			return err
		}
		if h != nil && s.fillCommitsSince(&v, h, older.Commit) {
			out.Changes = append(out.Changes, v)
		}
	}
	return nil
}

// findBuilders returns the runs that may have built an artifact, because they deployed
// it to one of the environments. After a rollback, that is not the run that made it live.
func (s *Service) findBuilders(artifact string, environments []string) (runs []string) {
	add := func(id string) {
		if !slices.Contains(runs, id) && len(runs) < maxBuilderRuns {
			runs = append(runs, id)
		}
	}
	for _, name := range environments {
		h := s.o.Index.Environment(name).Versions(nil)
		for _, l := range h.Live {
			if l.Ref == artifact {
				add(l.Run)
			}
		}
		for _, d := range h.Recent {
			if slices.ContainsFunc(d.Artifacts, func(a record.Artifact) bool { return a.Ref == artifact }) {
				add(d.Run)
			}
		}
	}
	return runs
}

// countFromBuild returns the number of commits by which newer is ahead of its
// ancestor older, or 0 if that is unknown. It uses the commit history that newer's
// build reported, and is the fallback for versions that have no stored ancestry.
func (s *Service) countFromBuild(ctx context.Context, older, newer *events.ArtifactView, environments ...string) (int, error) {
	if older.Commit == "" || newer.Commit == "" || older.Repository == "" || newer.Repository == "" { // commits can be compared only if both repositories are known
		return 0, nil
	}
	h, err := s.findCommitHistory(ctx, newer.Commit, s.findBuilders(newer.Artifact, environments))
	if err != nil || h == nil {
		return 0, err
	}
	if since, reported := h.Since[older.Commit]; reported && !slices.Contains(since.Bases, older.Commit) { // older is not an ancestor of newer: the branches have diverged
		return 0, nil
	}
	_, total, _, _ := commitsSince(h, older.Commit)
	return total, nil
}

// compareVersions compares two environments using only their own states.
func (s *Service) compareVersions(name, other string) events.EnvironmentComparison {
	cat := s.o.Definitions.Current()
	here, there := s.o.Index.Environment(name), s.o.Index.Environment(other)
	ours := withSources(here.Versions(cat.Environment(name)).Live, there)
	theirs := withSources(there.Versions(cat.Environment(other)).Live, here)
	if len(ours) == 1 && len(theirs) == 1 { // an application may use another image repository in each environment
		ours[0].Image, theirs[0].Image = "", ""
	}
	out := events.EnvironmentComparison{Environment: cat.Called(name), With: cat.Called(other), Artifacts: []events.ArtifactComparison{}}
	for _, a := range ours {
		c := events.ArtifactComparison{Name: a.Name, Here: new(artifactView(a.Artifact)), Relation: events.RelationUnknown}
		if i := slices.IndexFunc(theirs, func(b record.LiveArtifact) bool { return a.Name == b.Name && run.SameSlot(a.Artifact, b.Artifact) }); i >= 0 {
			c.There = new(artifactView(theirs[i].Artifact))
			c.Relation, c.Commits = compareLiveArtifacts(a, theirs[i])
			theirs = slices.Delete(theirs, i, i+1)
		}
		out.Artifacts = append(out.Artifacts, c)
	}
	for _, b := range theirs {
		out.Artifacts = append(out.Artifacts, events.ArtifactComparison{Name: b.Name, There: new(artifactView(b.Artifact)), Relation: events.RelationUnknown})
	}
	return out
}

// withSources returns a copy of live in which artifacts that were promoted by digest
// have the source and ancestry that the other environment knows.
func withSources(live []record.LiveArtifact, other *env.Environment) []record.LiveArtifact {
	live = slices.Clone(live)
	for i := range live {
		l := &live[i]
		if other != nil && l.Source.Commit == "" {
			l.Source = other.SourceOf(l.Ref)
		}
		if l.Ancestors == "" && l.Depth == 0 {
			ancestry := other.Versions(nil).Ancestry(l.Ref)
			l.Ancestors, l.Depth = ancestry.Ancestors, ancestry.Depth
		}
	}
	return live
}

func compareLiveArtifacts(a, b record.LiveArtifact) (relation string, commits int) {
	order, commits := run.OrderCommits(record.Candidate{Artifact: a.Artifact, Ancestry: events.CommitAncestry{Ancestors: a.Ancestors}}, b)
	switch {
	case order == record.OrderOlder:
		return events.RelationBehind, commits
	case order == record.OrderNewer:
		return events.RelationAhead, commits
	case order == "" || run.SameArtifact(a.Ref, b.Ref):
		return events.RelationSame, 0
	}
	return events.RelationUnknown, 0
}

// addVersionStatus adds to an environment's view how far it is behind the
// environments that it promotes from, and whether a restart is due.
func (s *Service) addVersionStatus(v *events.EnvironmentView, name string) {
	cat := s.o.Definitions.Current()
	spec := cat.Environment(name)
	h := s.o.Index.Environment(name).Versions(spec)
	for _, l := range h.Live {
		if v.Commit == "" && run.SameArtifact(l.Ref, v.Artifact) {
			v.Commit = l.LabelCommit
		}
	}
	if spec == nil {
		return
	}
	v.RestartDue = h.RestartDue(run.TargetFingerprint(spec))
	if p := spec.Spec.Promotes(); p != nil {
		for _, from := range p.Environments {
			c := s.compareVersions(name, cat.Known(from))
			s.addUncertainty(&c, name, cat.Known(from))
			v.Behind = append(v.Behind, c)
		}
	}
}
