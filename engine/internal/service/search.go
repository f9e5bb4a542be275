package service

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// searchTimeBudget is how long one request searches for matching runs. The client
// continues from the returned cursor.
const searchTimeBudget = 2 * time.Second

// listedRun is a run in a list. Its state is nil if it is unreadable.
type listedRun struct {
	view  events.RunView
	state *run.State
}

// searchRuns finds a page of runs. For filters that the index cannot apply, it reads
// each run's last record until the page is full or the time is up.
func (s *Service) searchRuns(ctx context.Context, who Principal, req events.ListRuns) (found []listedRun, next string, err error) {
	limit := min(cmp.Or(req.Limit, 50), 1000)
	matchesTerms := s.newTermsFilter(req)
	matches, reads, until := s.newRunFilter(ctx, who, req, matchesTerms), s.runReadFilter(who), time.Now().Add(searchTimeBudget)
	needle := strings.ToLower(req.Text)
	if searchesBatches(req) {
		needle = abbreviateCommit(needle)
	}
	if req.Environment != "" {
		needle = environmentTerm(req.Environment)
	}
	for {
		page := s.o.Index.Search(req, reads, needle)
		candidates := slices.DeleteFunc(page.Lines, func(line index.Line) bool {
			t, known := s.searchTermCache.get(line.ID)
			ruledOut := known && t.recordCount == line.Records && !matchesTerms(t)
			if ruledOut {
				s.o.Index.SetText(line, t.indexed)
			}
			return ruledOut
		})
		some, err := parallelMap(candidates, func(line index.Line) (listedRun, error) {
			if w, _ := s.waitingRunCache.get(line.ID); w.state != nil && w.recordCount == line.Records && (req.Mine || req.Cached) {
				return listedRun{run.View(w.state, line.Records), w.state}, nil
			}
			view, st, err := s.readAndCacheRun(ctx, line, req.Cached)
			if err == nil && (req.By != "" || needle != "") {
				var t searchTerms
				if st != nil {
					t = searchTermsOf(view, st)
					s.searchTermCache.put(view.ID, t, 1, maxCachedSearchTerms)
				}
				if st == nil || view.Records == line.Records {
					s.o.Index.SetText(line, t.indexed)
				}
			}
			return listedRun{view, st}, err
		})
		if err != nil {
			return nil, "", err
		}
		for _, f := range some {
			if len(found) == limit {
				return found, found[limit-1].view.ID, nil
			}
			if matches(f) {
				found = append(found, f)
			}
		}
		if page.Next == "" || !needsRecordScan(req) || len(found) == limit || time.Now().After(until) {
			return found, page.Next, nil
		}
		req.Cursor, req.Limit = page.Next, min(2*max(req.Limit, 50), 1000)
	}
}

// needsRecordScan reports whether a request has filters that the index cannot apply.
func needsRecordScan(req events.ListRuns) bool {
	return req.Mine || req.By != "" || req.Environment != "" || req.Text != ""
}

// newRunFilter returns a function that reports whether a run matches a request. A
// run may have advanced or been deleted since the index lookup.
func (s *Service) newRunFilter(ctx context.Context, who Principal, req events.ListRuns, matchesTerms func(searchTerms) bool) func(listedRun) bool {
	return func(f listedRun) bool {
		v, st := f.view, f.state
		switch {
		case v.ID == "" || req.Status != "" && v.Status != req.Status && v.Outcome != req.Status:
			return false
		case !needsRecordScan(req):
			return true
		case st == nil:
			return false
		}
		return matchesTerms(searchTermsOf(v, st)) && (req.Environment == "" || st.Concerns(req.Environment)) &&
			(!req.Mine || s.canApprove(ctx, who, st))
	}
}

// canApprove reports whether a principal's approval would count now.
func (s *Service) canApprove(ctx context.Context, who Principal, st *run.State) bool {
	d, known := s.tryLoadDefinitions(ctx, st)
	return known && s.canApproveWith(who, d, st)
}

// canApproveWith is canApprove with definitions that are already loaded.
func (s *Service) canApproveWith(who Principal, d run.Definitions, st *run.State) bool {
	in := record.Input{}
	s.setSender(&in, who)
	return run.CanApprove(d, st, in, s.o.Owner.Now())
}

// searchTerms holds the users and the text by which a run can be found. They are
// cached, so that only the first search reads the records of runs that do not match.
type searchTerms struct {
	recordCount int64
	users       []string
	text        string // lowercase
	batch       string // see batchTerms
	indexed     string // text and batch, followed by a term for each environment of the run
}

func searchTermsOf(v events.RunView, st *run.State) searchTerms {
	commit, _ := st.Inputs["commit"].(string)
	text := strings.ToLower(strings.Join([]string{v.Title, v.ID, st.Source.Commit, commit}, "\n"))
	batch := batchTerms(st)
	indexed := text + batch
	for _, name := range st.ConcernedEnvironments() {
		indexed += environmentTerm(name)
	}
	return searchTerms{v.Records, append([]string{v.RequestedBy}, v.Authors...), indexed[:len(text)], indexed[len(text):][:len(batch)], indexed}
}

func searchesBatches(req events.ListRuns) bool {
	return req.Batches && commitHashPattern.MatchString(strings.ToLower(req.Text))
}

const (
	batchSeparator  = "\x01"
	maxBatchCommits = 64 // per built commit; bounds the size of the index
)

// batchTerms returns the abbreviated commits that a run deploys in addition to those that
// it built, each after batchSeparator.
func batchTerms(st *run.State) string {
	var terms strings.Builder
	for commit, ancestry := range st.Ancestry {
		n := min(batchSize(st, commit, ancestry), maxBatchCommits, len(ancestry.Ancestors)/events.AncestorDigits)
		for i := range n {
			terms.WriteString(batchSeparator + ancestry.Ancestors[i*events.AncestorDigits:][:events.AncestorDigits])
		}
	}
	return terms.String()
}

// batchSize returns how many ancestors of a built commit may be new to an environment.
func batchSize(st *run.State, commit string, ancestry events.CommitAncestry) (n int) {
	if len(st.Ran) == 0 {
		return maxBatchCommits
	}
	for _, live := range st.Ran {
		if live.Commit == commit || ancestry.Behind[live.Commit] > 0 {
			continue
		}
		position := ancestorIndex(ancestry.Ancestors, live.Commit)
		if position < 0 {
			return maxBatchCommits
		}
		n = max(n, position)
		if ahead := ancestry.Ahead[live.Commit]; ahead-1 > position { // a merge added commits that are older than the live one
			return maxBatchCommits
		}
	}
	return n
}

// environmentTerm returns the text by which the runs of an environment are indexed.
func environmentTerm(name string) string { return "\x00" + name + "\x00" }

// newTermsFilter returns a function that reports whether search terms match a
// request.
func (s *Service) newTermsFilter(req events.ListRuns) func(searchTerms) bool {
	names, text := append(s.o.Definitions.Current().NamesOf(req.By), req.By), strings.ToLower(req.Text)
	batches, term := searchesBatches(req), batchSeparator+abbreviateCommit(text)
	return func(t searchTerms) bool {
		return (strings.Contains(t.text, text) || batches && strings.Contains(t.batch, term)) &&
			(req.By == "" || slices.ContainsFunc(t.users, func(by string) bool { return slices.Contains(names, by) }))
	}
}

const (
	maxCachedSearchTerms    = 50_000   // runs; about 20 MB
	maxWaitingRunCacheBytes = 32 << 20 // total size of the cached runs' records
)

// waitingRun is the cached state of a run that has an open approval or was in a cached
// list, so that users who poll do not cause all records to be read again.
type waitingRun struct {
	recordCount int64
	state       *run.State // read-only
}
