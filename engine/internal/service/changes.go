package service

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// getRunChanges returns the commits that a run deploys to each environment, compared
// with what is live there or was live before the run deployed.
func (s *Service) getRunChanges(ctx context.Context, who Principal, req events.AskChanges) (*events.Changes, error) {
	st, _, d, err := s.loadReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	names := []string{req.Environment}
	switch {
	case req.Environment != "":
		if err := s.checkEnvironmentExists(req.Environment); err != nil {
			return nil, err
		}
	case st.Open != nil && len(st.Open.Envs) > 0:
		names = st.Open.Envs
	default:
		names = run.Enters(d.Workflow, d.Now)
	}
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, _, flag := workflows.CutFlagPlace(name) // flags have no commits
		return flag
	})
	out := events.Changes{Run: st.ID, Changes: []events.ChangeView{}}
	for _, name := range names {
		v, err := s.changeForEnvironment(ctx, d, st, name)
		if err != nil {
			return nil, err
		}
		out.Changes = append(out.Changes, v)
	}
	return &out, nil
}

// changeForEnvironment returns the commits that a run deploys to one environment.
func (s *Service) changeForEnvironment(ctx context.Context, d run.Definitions, st *run.State, environment string) (v events.ChangeView, err error) {
	v.Environment = s.displayName(environment)
	incoming, by := s.incomingSource(d, st, environment)
	deployed, before := s.deployedSource(st, environment, incoming.Repository)
	v.Repository, v.Commit, v.Deployed = incoming.Repository, incoming.Commit, deployed.Commit
	switch {
	case v.Commit == "":
		v.Note = "the commit that the run's artifact was built from is unknown"
		return v, nil
	case v.Commit == v.Deployed:
		v.Complete = true
		return v, nil
	}
	h, err := s.findCommitHistory(ctx, v.Commit, by)
	if err != nil {
		return v, err
	}
	known := h != nil && s.fillCommitsSince(&v, h, v.Deployed)
	if !known && h != nil && v.Deployed != "" {
		if known, err = s.fillCommitsAcrossBuilds(ctx, &v, h, environment); err != nil {
			return v, err
		}
	}
	if known && v.Total+len(v.Commits) > 0 {
		if ran, reported := h.Since[v.Deployed]; reported && !slices.Contains(ran.Bases, v.Deployed) {
			v.Note = shortCommit(v.Deployed) + " is on another branch, so its unmerged changes will be removed"
		}
		return v, nil
	}
	v.Complete, v.Back = false, known // the run adds no commits, so the deployed version is newer than the run's
	if v.Deployed == "" {
		v.Note = "no commit of this repository is known to be deployed there"
		return v, nil
	}
	later, err := s.findCommitHistory(ctx, v.Deployed, before)
	if err != nil {
		return v, err
	}
	if later != nil && s.fillCommitsSince(&v, later, v.Commit) {
		v.Back = true
		return v, nil
	}
	v.Note = "no build has reported the commits between " + shortCommit(v.Deployed) + " and " + shortCommit(v.Commit)
	return v, nil
}

// fillCommitsSince fills v with the commits in the history h that are newer than
// commit. It reports whether h has enough information to determine them.
func (s *Service) fillCommitsSince(v *events.ChangeView, h *events.CommitHistory, commit string) bool {
	fresh, total, complete, known := commitsSince(h, commit)
	if !known {
		return false
	}
	v.Commits, v.Total, v.Complete, v.Note = nil, total, complete, ""
	for _, i := range fresh {
		c := h.Commits[i]
		v.Commits = append(v.Commits, events.Commit{Commit: c.Commit, Subject: c.Subject,
			Author: cmp.Or(s.o.Definitions.Current().UserByAuthor("git:"+c.Author), "git:"+c.Author)})
	}
	if !complete {
		v.Note = "only the newest commits are known"
	}
	return true
}

// fillCommitsAcrossBuilds fills v from two builds: h, which goes back to a commit that
// was live in the environment, and the build of that commit, which goes back to the one
// that is live now. This is the case after a rollback.
func (s *Service) fillCommitsAcrossBuilds(ctx context.Context, v *events.ChangeView, h *events.CommitHistory, environment string) (bool, error) {
	versions := s.o.Index.Environment(environment).Versions(nil)
	for _, middle := range slices.Sorted(maps.Keys(h.Since)) {
		if !slices.Contains(h.Since[middle].Bases, middle) {
			continue
		}
		earlier, err := s.findCommitHistory(ctx, middle, runsThatDeployed(versions, middle))
		if err != nil {
			return false, err
		}
		var newer, older events.ChangeView
		if earlier == nil || !slices.Contains(earlier.Since[v.Deployed].Bases, v.Deployed) ||
			!s.fillCommitsSince(&newer, h, middle) || !s.fillCommitsSince(&older, earlier, v.Deployed) {
			continue
		}
		v.Commits, v.Total, v.Complete, v.Note = newer.Commits, newer.Total+older.Total, newer.Complete && older.Complete, cmp.Or(newer.Note, older.Note)
		if newer.Complete {
			v.Commits = append(v.Commits, older.Commits...)
		}
		return true, nil
	}
	return false, nil
}

// runsThatDeployed returns the runs that recently deployed a commit, other than by a
// rollback or restart.
func runsThatDeployed(h *env.History, commit string) (runs []string) {
	for _, d := range h.Recent {
		if d.Kind == events.KindDeploy && len(runs) < maxBuilderRuns && slices.ContainsFunc(d.Artifacts, func(a record.Artifact) bool { return a.Source.Commit == commit }) {
			runs = append(runs, d.Run)
		}
	}
	return runs
}

// maxBuilderRuns is how many child runs are searched for a build.
const maxBuilderRuns = 10

// incomingSource returns the source of what a run deploys to an environment, and the
// runs that may have built it.
func (s *Service) incomingSource(d run.Definitions, st *run.State, environment string) (source record.Source, builders []string) {
	children := s.o.Index.Children(st.ID)
	builders = append([]string{st.ID}, children[:min(len(children), maxBuilderRuns)]...)
	if st.Parent != nil {
		builders = append(builders, st.Parent.Run)
	}
	source = st.Source
	for _, artifact := range run.GoesTo(d, st, environment, s.o.Owner.Now()) {
		if built, ok := st.Built[events.ArtifactDigest(artifact)]; ok {
			return built, builders
		}
		if st.Source.Commit != "" {
			break
		}
		if built, run := s.findArtifactSource(artifact); built.Commit != "" {
			return built, append(builders, run)
		}
	}
	return source, builders
}

// findArtifactSource returns the source of an artifact that succeeded in some
// environment, and the run that deployed it there.
func (s *Service) findArtifactSource(artifact string) (source record.Source, runID string) {
	for _, name := range s.o.Index.Environments(s.o.Definitions.Current()) {
		e := s.o.Index.Environment(name)
		if e == nil {
			continue
		}
		for _, a := range e.Succeeded {
			if run.SameArtifact(a.Artifact, artifact) && a.Source.Commit != "" {
				return a.Source, a.Run
			}
		}
	}
	return source, runID
}

// deployedSource returns the commit of a repository that is live in an environment,
// or was live before st deployed its current version, and the runs that may have built it.
func (s *Service) deployedSource(st *run.State, environment, repository string) (source record.Source, builders []string) {
	e := s.o.Index.Environment(environment)
	if e == nil {
		return source, nil
	}
	at, versions := e.Deployed, e.Versions(nil)
	if f := s.settledDeployment(st, environment); f != nil {
		at = f.Before
	} else {
		for _, l := range slices.Backward(versions.Live) {
			if l.Source.Commit != "" && run.SameRepository(l.Source.Repository, repository) {
				return l.Source, append(runsThatDeployed(versions, l.Source.Commit), l.Run)
			}
		}
	}
	if at == nil || at.Artifact == "" {
		return source, nil
	}
	source, builders = at.Source, []string{at.Run}
	if source.Commit == "" {
		var run string
		source, run = s.findArtifactSource(at.Artifact)
		builders = append(builders, run)
	}
	if repository == "" || run.SameRepository(source.Repository, repository) {
		return source, builders
	}
	for _, a := range e.Succeeded { // one environment may run several repositories
		if a.Run != st.ID && run.SameRepository(a.Source.Repository, repository) {
			return a.Source, []string{a.Run}
		}
	}
	return record.Source{}, nil
}

// shortCommit abbreviates a commit hash.
func shortCommit(commit string) string { return commit[:min(7, len(commit))] }
