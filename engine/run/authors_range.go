package run

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// A build determines the authors of a range of commits. The run keeps that range, because
// two things can change until it deploys: an event can report who opened the pull request
// of one of the commits, and a rollback can make more commits new.

// maxRanges is the number of commit ranges that a run stores. Together they list at most
// events.MaxNewCommits commits in addition to those that were built.
const maxRanges = 50

// reportedCommits returns the abbreviated commits whose authors a build reports.
func reportedCommits(facts map[string]any) (commits []string) {
	list, _ := facts[events.FactNewCommits].([]any)
	for _, e := range slices.Concat([]any{facts["commit"]}, list[:min(len(list), events.MaxNewCommits)]) {
		if commit, _ := e.(string); commit != "" && !slices.Contains(commits, events.NewCommitPrefix(commit)) {
			commits = append(commits, events.NewCommitPrefix(commit))
		}
	}
	return commits
}

// recordRange stores the range of commits that a build reported on.
func (x *step) recordRange(t *Task, built record.Source, facts map[string]any) {
	if x.s.Core < coreVersionIdentifiedAuthors || built.Commit == "" || !x.needsAuthors() {
		return
	}
	r := record.CommitRange{Repository: built.Repository, Commit: built.Commit, New: reportedCommits(facts)}
	live, first := x.liveCommits(t, built.Repository)
	if wholeHistory := first && x.taskActivity(t).With["since"] == nil; !wholeHistory && len(live) > 0 {
		r.Since = live
	}
	x.addRanges(r)
}

// addRanges stores the ranges that the run does not have yet, and adds their openers.
func (x *step) addRanges(ranges ...record.CommitRange) {
	for _, r := range ranges {
		room, known := events.MaxNewCommits, false
		for _, o := range x.s.Ranges {
			room -= len(o.New)
			known = known || o.Commit == r.Commit && maps.Equal(o.Since, r.Since)
		}
		if !known && len(x.s.Ranges) < maxRanges {
			r.New = r.New[:min(len(r.New), max(room, 1))]
			x.s.Ranges = append(slices.Clip(x.s.Ranges), r)
		}
	}
	x.addOpeners()
}

// acceptRanges records that a user has named the authors for the versions that are live
// now. Unless the names add to the reported authors, they replace the openers too.
func (x *step) acceptRanges(keepOpeners bool) {
	x.s.Ranges = slices.Clone(x.s.Ranges)
	for i := range x.s.Ranges {
		r := &x.s.Ranges[i]
		r.Since = maps.Clone(r.Since)
		for _, g := range x.s.Regressions {
			if r.Since[g.Environment] == g.Was {
				r.Since[g.Environment] = g.Live
			}
		}
		if !keepOpeners {
			r.New = nil
		}
	}
	x.s.Regressions = nil
}

// MissingMerges returns the merges among the new commits that a run has, or that an input
// gives it, whose openers are not yet its authors. prev is nil for a new run. openers
// looks up an abbreviated commit.
func MissingMerges(d Definitions, prev *State, in record.Input, openers func(commit string) []string) (merges []record.Merge) {
	var ranges []record.CommitRange
	var authors []string
	if prev != nil {
		if prev.Core < coreVersionIdentifiedAuthors || prev.Done() {
			return nil
		}
		ranges, authors = slices.Clip(prev.Ranges), prev.Authors
	}
	switch {
	case in.Attempt != nil && in.Attempt.Result != nil:
		ranges = append(ranges, record.CommitRange{New: reportedCommits(in.Attempt.Result.Facts)})
	case in.Child != nil:
		ranges = append(ranges, in.Child.Ranges...)
	case in.Start != nil && in.Start.Parent != nil:
		ranges = append(ranges, in.Start.Parent.Ranges...)
	}
	for _, r := range ranges {
		for _, commit := range r.New {
			for _, opener := range openers(commit) {
				if !slices.Contains(authors, cmp.Or(d.Now.UserByAuthor(opener), opener)) {
					merges = append(merges, record.Merge{Commit: commit, Opener: opener})
				}
			}
		}
	}
	return merges
}

// addOpeners adds to the authors the openers in the input whose merges are among the
// run's new commits.
func (x *step) addOpeners() {
	var names []string
	for _, m := range x.in.Merges {
		isNew := slices.ContainsFunc(x.s.Ranges, func(r record.CommitRange) bool { return slices.Contains(r.New, m.Commit) })
		if name := cmp.Or(x.userByAuthor(m.Opener), m.Opener); isNew && !slices.Contains(names, name) && !slices.Contains(x.s.Authors, name) {
			names = append(names, name)
		}
	}
	switch {
	case len(names) == 0:
	case x.s.AuthorsSet:
		x.addAuthors(names, "")
	default: // the other authors are still unknown
		x.s.Authors = slices.Concat(x.s.Authors, names)
		x.recordIdentities(names...)
	}
}

// FindRegressions returns the environments that a run can still deploy to and that have
// lost commits since it determined its authors. versions returns the versions of an
// environment, or nil; those that come with a lock take precedence.
func FindRegressions(d Definitions, s *State, in record.Input, versions func(env string) *record.Versions) (found []record.Regression) {
	if s == nil || s.Phase != phaseRunning {
		return nil
	}
	for _, r := range s.Ranges {
		for _, env := range sortedKeys(r.Since) {
			v := versions(env)
			if g := in.Granted; g != nil && g.Environment == env && g.Versions != nil {
				v = g.Versions
			}
			live, ok := newestLive(v, r.Repository)
			if g := (record.Regression{Environment: env, Was: r.Since[env], Live: live.Source.Commit}); ok && !coversLive(r, g.Was, live, v) && !slices.Contains(found, g) {
				found = append(found, g)
			}
		}
	}
	if len(found) == 0 {
		return nil
	}
	x := &step{ctx: context.Background(), d: d.For(s), s: s}
	ahead := targetEnvironments(d.Now, x.reachableStates(false))
	if s.Parent != nil {
		ahead = slices.Concat(ahead, slices.Concat(s.Parent.Deploys...))
	}
	return slices.DeleteFunc(found, func(g record.Regression) bool { return !slices.Contains(ahead, g.Environment) })
}

// newestLive returns the artifact from a repository that went live last.
func newestLive(v *record.Versions, repository string) (newest record.LiveArtifact, ok bool) {
	if v == nil {
		return newest, false
	}
	for _, live := range v.Live {
		if live.Source.Commit != "" && SameRepository(live.Source.Repository, repository) && live.Since >= newest.Since {
			newest, ok = live, true
		}
	}
	return newest, ok
}

// coversLive reports whether a range has all commits that are new relative to a live
// artifact, which replaced the commit was. If the artifact's build reported no ancestry,
// only a recorded rollback shows that it does not.
func coversLive(r record.CommitRange, was string, live record.LiveArtifact, v *record.Versions) bool {
	for _, since := range r.Since {
		if since == live.Source.Commit || HasAncestor(live.Ancestors, since) {
			return true
		}
	}
	if live.Ancestors != "" || live.Depth > 0 {
		return live.Source.Commit == r.Commit
	}
	return live.Source.Commit == r.Commit || !slices.ContainsFunc(v.RolledBack, func(b record.RolledBack) bool { return b.Commit == was })
}

// regressionReason explains why the authors are no longer known well enough for an
// approval, or returns "".
func (x *step) regressionReason(a *Approval) string {
	if len(x.s.Regressions) == 0 || !x.dependsOnAuthors(a) {
		return ""
	}
	g := x.s.Regressions[0]
	return fmt.Sprintf("%s went from commit %s to %s after this run started, so the change may have more authors",
		x.d.Now.Called(g.Environment), shortVersion(g.Was), shortVersion(g.Live))
}
