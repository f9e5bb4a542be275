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

// list gives a page of runs. The index knows which ones; what is shown of them
// stands in their last records.
func (s *Service) list(ctx context.Context, who Principal, req events.ListRuns) (*events.RunList, error) {
	found, next, err := s.search(ctx, who, req)
	if err != nil {
		return nil, err
	}
	brief, cancel := context.WithTimeout(ctx, briefly)
	defer cancel()
	keys := s.taskKeys(brief)
	views, err := each(found, func(f listed) (events.RunView, error) {
		if f.state != nil {
			s.sum(brief, keys, who, f.state, &f.view)
		}
		return f.view, nil
	})
	return &events.RunList{Runs: views, Next: next}, err
}

// briefly is how long a list waits for what other engines and the store know of
// its runs. A run of which that is not known by then is listed without it.
const briefly = 300 * time.Millisecond

// sum says in short what a run does, if that is known in time.
func (s *Service) sum(ctx context.Context, keys func() []string, who Principal, st *run.State, view *events.RunView) {
	d, known := s.decidedBy(ctx, st)
	if !known && !st.Done() {
		return
	}
	waiting := run.WhyBriefly(d, st, s.o.Owner.Now())
	s.complete(ctx, keys, d, st, waiting)
	s.brief(who, d, st, view, waiting)
}

// decidedBy finds what a run is decided by, if that does not take long: of a run whose
// workflow is still the same, the definitions in force say enough.
func (s *Service) decidedBy(ctx context.Context, st *run.State) (run.Definitions, bool) {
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

// brief says what a run does, as whoever asks sees it.
func (s *Service) brief(who Principal, d run.Definitions, st *run.State, view *events.RunView, waiting []events.WaitReason) {
	run.Brief(d, st, view, waiting)
	s.bound(st, waiting)
	if i := slices.IndexFunc(waiting, func(w events.WaitReason) bool { return w.What == "approval" }); i >= 0 && view.Doing == events.DoingPeople {
		view.Seats, view.SeatsFor = waiting[i].Seats, waiting[i].Environments
	}
	if d.Workflow != nil {
		view.Step, view.Steps = run.Progress(d.Workflow, st)
	}
	view.You = s.counts(who, d, st)
}

// viewing is how many records are read at a time for a list.
const viewing = 32

// each reads something of every run, several at a time.
func each[S, T any](lines []S, read func(S) (T, error)) ([]T, error) {
	found, errs := make([]T, len(lines)), make([]error, len(lines))
	turns := make(chan struct{}, viewing)
	var reading sync.WaitGroup
	for i, line := range lines {
		turns <- struct{}{}
		reading.Go(func() {
			defer func() { <-turns }()
			found[i], errs[i] = read(line)
		})
	}
	reading.Wait()
	return found, errors.Join(errs...)
}

// last reads a run from its last record. One that is not stored any more has no
// id, and one that cannot be read no state.
func (s *Service) last(ctx context.Context, line index.Line) (events.RunView, *run.State, error) {
	e, err := s.o.Journal.Last(ctx, events.LogSubject(record.Run, line.ID))
	if errors.Is(err, journal.ErrNotFound) {
		return events.RunView{}, nil, nil
	}
	if err != nil {
		return events.RunView{}, nil, fmt.Errorf("run %s cannot be read: %w", line.ID, err)
	}
	r, state, err := stateIn(e.Data)
	if err != nil { // its partition is stopped, which is told elsewhere
		return events.RunView{ID: line.ID, Workflow: line.Workflow, Status: line.Status, Outcome: line.Outcome, StartedAt: line.StartedAt, Records: line.Records}, nil, nil
	}
	if state.Open != nil {
		if known, _ := s.waits.get(state.ID); known.records != r.V {
			s.waits.keep(state.ID, waitingRun{r.V, state}, len(e.Data), mostWaits)
		}
	}
	return run.View(state, r.V), state, nil
}
