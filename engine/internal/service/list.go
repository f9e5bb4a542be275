package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// listRuns returns a page of runs. The index selects them, and their last records
// supply the details.
func (s *Service) listRuns(ctx context.Context, who Principal, req events.ListRuns) (*events.RunList, error) {
	found, next, err := s.searchRuns(ctx, who, req)
	if err != nil {
		return nil, err
	}
	detailsCtx, cancel := context.WithTimeout(ctx, listDetailsTimeout)
	defer cancel()
	keys := s.lazyTaskKeys(detailsCtx)
	views, err := parallelMap(found, func(f listedRun) (events.RunView, error) {
		if f.state != nil {
			s.addListSummary(detailsCtx, keys, who, f.state, &f.view)
		}
		return f.view, nil
	})
	return &events.RunList{Runs: views, Next: next}, err
}

// listDetailsTimeout is how long a list waits for details from other engines and the
// store. Runs whose details are late are listed without them.
const listDetailsTimeout = 300 * time.Millisecond

// addListSummary adds a short status to a listed run, if it is available in time.
func (s *Service) addListSummary(ctx context.Context, keys func() []string, who Principal, st *run.State, view *events.RunView) {
	d, known := s.tryLoadDefinitions(ctx, st)
	if !known && !st.Done() {
		return
	}
	waiting := run.WhyBriefly(d, st, s.o.Owner.Now())
	s.completeWaitReasons(ctx, keys, d, st, waiting)
	s.fillRunSummary(who, d, st, view, waiting)
}

// tryLoadDefinitions returns the definitions of a run unless loading them outlasts
// ctx. If the run's workflow is unchanged, the active definitions suffice.
func (s *Service) tryLoadDefinitions(ctx context.Context, st *run.State) (run.Definitions, bool) {
	now := s.o.Definitions.Current()
	if w := now.Workflows[st.Workflow]; w != nil && w.Origin.Digest == st.Def && st.Redeploy == nil {
		return run.Definitions{Workflow: w, Kinds: now.Kinds, Now: now}, true
	}
	if st.Done() || ctx.Err() != nil {
		return run.Definitions{Now: now}, false
	}
	found := make(chan run.Definitions, 1)
	go func() {
		defer close(found)
		if d, err := s.Definitions(st.Catalog, now.Digest, st.Workflow); err == nil {
			found <- d.For(st)
		}
	}()
	select {
	case d, ok := <-found:
		return d, ok
	case <-ctx.Done():
		return run.Definitions{}, false
	}
}

// fillRunSummary adds a run's status, progress and open approval to its view, from
// the caller's perspective.
func (s *Service) fillRunSummary(who Principal, d run.Definitions, st *run.State, view *events.RunView, waiting []events.WaitReason) {
	run.Brief(d, st, view, waiting)
	s.addApprovalScope(st, waiting)
	if i := slices.IndexFunc(waiting, func(w events.WaitReason) bool { return w.What == "approval" }); i >= 0 && view.Doing == events.DoingPeople {
		view.Seats, view.SeatsFor = waiting[i].Seats, waiting[i].Environments
	}
	if d.Workflow != nil {
		view.Step, view.Steps = run.Progress(d.Workflow, st)
	}
	view.You = s.canApproveWith(who, d, st)
}

// maxConcurrentReads is how many records are read in parallel for a list.
const maxConcurrentReads = 32

// parallelMap calls read for each item, up to maxConcurrentReads at a time, and
// returns the results in order.
func parallelMap[S, T any](items []S, read func(S) (T, error)) ([]T, error) {
	found, errs := make([]T, len(items)), make([]error, len(items))
	turns := make(chan struct{}, maxConcurrentReads)
	var reading sync.WaitGroup
	for i, line := range items {
		turns <- struct{}{}
		reading.Go(func() {
			defer func() { <-turns }()
			found[i], errs[i] = read(line)
		})
	}
	reading.Wait()
	return found, errors.Join(errs...)
}

// readLastRecord reads a run from its last record. The view has no ID if the run is
// no longer stored, and the state is nil if the record is unreadable.
func (s *Service) readLastRecord(ctx context.Context, line index.Line) (events.RunView, *run.State, error) {
	return s.readAndCacheRun(ctx, line, false)
}

// readAndCacheRun is readLastRecord. It caches the state if keep is set or an approval
// is open.
func (s *Service) readAndCacheRun(ctx context.Context, line index.Line, keep bool) (events.RunView, *run.State, error) {
	e, err := s.o.Journal.Last(ctx, events.LogSubject(record.Run, line.ID))
	if errors.Is(err, journal.ErrNotFound) {
		return events.RunView{}, nil, nil
	}
	if err != nil {
		return events.RunView{}, nil, fmt.Errorf("cannot read run %s: %w", line.ID, err)
	}
	r, state, err := decodeRunRecord(e.Data)
	if err != nil { // its partition is stopped, which is reported elsewhere
		return events.RunView{ID: line.ID, Workflow: line.Workflow, Status: line.Status, Outcome: line.Outcome, StartedAt: line.StartedAt, Records: line.Records}, nil, nil
	}
	if state.Open != nil || keep {
		if known, _ := s.waitingRunCache.get(state.ID); known.recordCount != r.V {
			s.waitingRunCache.put(state.ID, waitingRun{r.V, state}, len(e.Data), maxWaitingRunCacheBytes)
		}
	}
	return run.View(state, r.V), state, nil
}
