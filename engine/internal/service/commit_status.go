package service

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// Limits of a commit's status.
const (
	maxCommitRuns         = 30 // runs that are found by the commit
	maxCommitWorkflows    = 10 // workflows whose newest runs are checked in addition
	newestRunsPerWorkflow = 5
	maxCommitEnvironments = 100
)

var commitHashPattern = regexp.MustCompile(`^[0-9a-f]{7,64}$`)

// abbreviateCommit returns the digits by which a commit is listed as an ancestor.
func abbreviateCommit(hash string) string { return hash[:min(len(hash), events.AncestorDigits)] }

// ancestorIndex returns the position of a commit in events.CommitAncestry.Ancestors, or
// -1. hash may be shorter than the entries.
func ancestorIndex(ancestors, hash string) int {
	prefix := abbreviateCommit(hash)
	for at := 0; prefix != ""; {
		i := strings.Index(ancestors[at:], prefix)
		if i < 0 {
			break
		}
		if at += i; at%events.AncestorDigits == 0 && at+events.AncestorDigits <= len(ancestors) {
			return at / events.AncestorDigits
		}
		at++
	}
	return -1
}

// commitSearch collects the evidence about one commit. The engine has no access to Git,
// so it knows only the commits and the ancestors that builds have reported.
type commitSearch struct {
	s    *Service
	hash string // as requested, then the longest known form

	runs         []listedRun     // readable runs that include the commit, newest first
	matches      map[string]bool // full and abbreviated hashes that start like hash
	repositories []string        // where the commit was seen
	digests      map[string]bool // artifacts that include the commit
	descendants  map[string]bool // built commits that include the commit
	older        map[string]bool // abbreviated commits that are known not to include it
}

// getCommitStatus reports where a commit is live, and why it is not live elsewhere.
func (s *Service) getCommitStatus(ctx context.Context, who Principal, req events.FindCommit) (*events.CommitStatus, error) {
	c := &commitSearch{s: s, hash: strings.ToLower(req.Commit), matches: map[string]bool{}, digests: map[string]bool{}, descendants: map[string]bool{}, older: map[string]bool{}}
	if !commitHashPattern.MatchString(c.hash) {
		return nil, requestErrorf(events.CodeInvalid, "%q is not a commit hash; enter at least 7 hexadecimal digits", req.Commit)
	}
	found, next, err := s.searchRuns(ctx, who, events.ListRuns{Text: abbreviateCommit(c.hash), Batches: true, Limit: maxCommitRuns})
	if err != nil {
		return nil, err
	}
	names := s.o.Index.Environments(s.o.Definitions.Current())
	workflowNames := c.collectMatches(names, found)
	out := &events.CommitStatus{Commit: c.hash, MoreRuns: next != ""}
	if out.Candidates = c.candidates(); len(out.Candidates) != 1 {
		return out, nil
	}
	if out.Abbreviated = len(out.Candidates[0]) == events.AncestorDigits; len(out.Candidates[0]) > len(c.hash) {
		c.hash = out.Candidates[0]
	}
	newest, err := c.loadNewestRuns(ctx, who, workflowNames)
	if err != nil {
		return nil, err
	}
	c.addRuns(append(newest, found...))
	out.Commit, out.Candidates = c.hash, nil
	if !c.describeCommit(ctx, out) {
		return &events.CommitStatus{Commit: c.hash}, nil
	}
	out.Environments = c.environmentStatuses(ctx, names)
	out.Total, out.Environments = len(out.Environments), out.Environments[:min(len(out.Environments), maxCommitEnvironments)]
	out.Runs, err = c.runViews(ctx, who, found, out.Environments)
	return out, err
}

// collectMatches notes the hashes that the environments and runs know and that start like
// the requested one. It returns the workflows that have handled them.
func (c *commitSearch) collectMatches(environments []string, runs []listedRun) (workflowNames []string) {
	prefix := abbreviateCommit(c.hash)
	note := func(workflow, commit, ancestors string) {
		if i := ancestorIndex(ancestors, prefix); i >= 0 {
			commit = ancestors[i*events.AncestorDigits:][:events.AncestorDigits]
		}
		if !strings.HasPrefix(commit, prefix) {
			return
		}
		if c.matches[commit] = true; workflow != "" && len(workflowNames) < maxCommitWorkflows && !slices.Contains(workflowNames, workflow) {
			workflowNames = append(workflowNames, workflow)
		}
	}
	for _, r := range runs {
		for _, source := range builtSources(r.state) {
			note(r.state.Workflow, source.Commit, r.state.Ancestry[source.Commit].Ancestors)
		}
	}
	for _, name := range environments {
		h := c.s.o.Index.Environment(name).Versions(nil)
		for _, l := range h.Live {
			note(l.Workflow, l.Source.Commit, l.Ancestors)
		}
		for i := range h.Recent {
			for _, a := range h.Recent[i].Artifacts {
				note(h.Recent[i].Workflow, a.Source.Commit, "")
			}
		}
	}
	return workflowNames
}

// builtSources returns the commits that a run has built or, before that, was asked to.
func builtSources(st *run.State) (sources []record.Source) {
	for _, source := range st.Built {
		sources = append(sources, source)
	}
	if st.Source.Commit != "" {
		return append(sources, st.Source)
	}
	if commit, _ := st.Inputs["commit"].(string); commitHashPattern.MatchString(commit) {
		sources = append(sources, record.Source{Commit: commit})
	}
	return sources
}

// candidates returns the distinct known commits that the requested hash can refer to. An
// abbreviation is dropped if a longer form of it is known, even one that does not match.
func (c *commitSearch) candidates() (list []string) {
	for hash := range c.matches {
		superseded := false
		for other := range c.matches {
			superseded = superseded || len(other) > len(hash) && strings.HasPrefix(other, hash)
		}
		if !superseded && (strings.HasPrefix(hash, c.hash) || strings.HasPrefix(c.hash, hash)) {
			list = append(list, hash)
		}
	}
	slices.Sort(list)
	return list
}

// isCommit reports whether a full or abbreviated hash is that of the commit.
func (c *commitSearch) isCommit(hash string) bool {
	return len(hash) >= 7 && (strings.HasPrefix(hash, c.hash) || strings.HasPrefix(c.hash, hash))
}

// loadNewestRuns returns the newest readable runs of workflows. They can include the
// commit although it was already live when they started.
func (c *commitSearch) loadNewestRuns(ctx context.Context, who Principal, workflowNames []string) ([]listedRun, error) {
	var lines []index.Line
	reads := c.s.runReadFilter(who)
	for _, name := range workflowNames {
		lines = append(lines, c.s.o.Index.List(events.ListRuns{Workflow: name, Limit: newestRunsPerWorkflow}, reads).Lines...)
	}
	return parallelMap(lines, func(line index.Line) (listedRun, error) {
		view, st, err := c.s.readLastRecord(ctx, line)
		return listedRun{view, st}, err
	})
}

// addRuns keeps the runs that include the commit, and what they prove.
func (c *commitSearch) addRuns(runs []listedRun) {
	for _, r := range runs {
		if r.state == nil || c.findRun(r.view.ID) != nil {
			continue
		}
		includes := false
		for _, source := range builtSources(r.state) {
			includes = c.addSource(source, r.state.Ancestry[source.Commit].Ancestors) || includes
		}
		for digest, source := range r.state.Built {
			c.digests[digest] = c.digests[digest] || c.descendants[source.Commit]
		}
		if includes {
			c.runs = append(c.runs, r)
		}
	}
	slices.SortFunc(c.runs, func(a, b listedRun) int {
		return cmp.Or(b.view.StartedAt.Compare(a.view.StartedAt), cmp.Compare(b.view.ID, a.view.ID))
	})
}

// addSource reports whether a built commit is the commit or descends from it, and if so
// notes what its ancestors prove.
func (c *commitSearch) addSource(source record.Source, ancestors string) bool {
	position := ancestorIndex(ancestors, c.hash)
	if position < 0 && !c.isCommit(source.Commit) {
		return false
	}
	c.descendants[source.Commit] = true
	if source.Repository != "" && !c.inRepository(source) {
		c.repositories = append(c.repositories, source.Repository)
	}
	// Builds list children before their parents, so no later entry descends from the commit.
	for rest := ancestors[(position+1)*events.AncestorDigits:]; len(rest) >= events.AncestorDigits; rest = rest[events.AncestorDigits:] {
		c.older[rest[:events.AncestorDigits]] = true
	}
	return true
}

func (c *commitSearch) inRepository(source record.Source) bool {
	return source.Repository != "" && slices.ContainsFunc(c.repositories, func(r string) bool { return run.SameRepository(r, source.Repository) })
}

func (c *commitSearch) findRun(id string) *listedRun {
	if i := slices.IndexFunc(c.runs, func(r listedRun) bool { return r.view.ID == id }); i >= 0 {
		return &c.runs[i]
	}
	return nil
}

// describeCommit adds the commit's full hash, subject and author from the history that
// its oldest known run reported. It returns false if that history has another commit
// with the same abbreviation.
func (c *commitSearch) describeCommit(ctx context.Context, out *events.CommitStatus) bool {
	if len(c.runs) == 0 {
		return true
	}
	st := c.runs[len(c.runs)-1].state
	if c.isCommit(st.Source.Commit) {
		out.Subject = st.Subject
	}
	h, _ := c.s.findCommitHistory(ctx, st.Source.Commit, []string{st.ID}) // the status is useful without these details
	if h == nil {
		return true
	}
	if i := slices.IndexFunc(h.Commits, func(known events.HistoryCommit) bool { return c.isCommit(known.Commit) }); i >= 0 {
		known := h.Commits[i]
		out.Commit, out.Abbreviated, out.Subject = known.Commit, false, known.Subject
		out.Author = cmp.Or(c.s.o.Definitions.Current().UserByAuthor("git:"+known.Author), known.Author)
		return true
	}
	return !slices.ContainsFunc(h.Commits, func(known events.HistoryCommit) bool {
		return strings.HasPrefix(known.Commit, abbreviateCommit(c.hash))
	})
}

// runViews returns the runs that were found by the commit, and those that an
// environment's status refers to.
func (c *commitSearch) runViews(ctx context.Context, who Principal, found []listedRun, statuses []events.CommitEnvironment) ([]events.CommitRun, error) {
	listed := slices.DeleteFunc(slices.Clone(c.runs), func(r listedRun) bool {
		return !slices.ContainsFunc(found, func(f listedRun) bool { return f.view.ID == r.view.ID }) &&
			!slices.ContainsFunc(statuses, func(e events.CommitEnvironment) bool { return e.Run == r.view.ID })
	})
	detailsCtx, cancel := context.WithTimeout(ctx, listDetailsTimeout)
	defer cancel()
	keys := c.s.lazyTaskKeys(detailsCtx)
	return parallelMap(listed, func(r listedRun) (out events.CommitRun, err error) {
		out.RunView = r.view
		if c.s.addListSummary(detailsCtx, keys, who, r.state, &out.RunView); r.state.Outcome == events.Superseded {
			out.SupersededBy, err = c.s.findSupersedingRun(ctx, r.state.ID)
		}
		return out, err
	})
}

// findSupersedingRun returns the run that took a run's concurrency key or made its
// deployments outdated, or "" if its records do not say.
func (s *Service) findSupersedingRun(ctx context.Context, id string) (string, error) {
	list, err := s.loadRunRecords(ctx, id)
	if err != nil {
		return "", err
	}
	for _, e := range slices.Backward(list) {
		r, err := record.Decode(e.Data)
		if err != nil {
			return "", err
		}
		if key := r.In.Key; key != nil && key.Reason == record.Superseded {
			return key.Holder, nil
		}
		if watch := r.In.Watch; watch != nil {
			if i := slices.IndexFunc(watch.Verdicts, func(v record.Verdict) bool { return v.Outdated }); i >= 0 {
				return watch.Verdicts[i].Run, nil
			}
		}
	}
	return "", nil
}
