package service

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// explainRun explains what a run is waiting for or how it ended. With req.At, it
// explains one record.
func (s *Service) explainRun(ctx context.Context, who Principal, req events.GetRun) (*events.WhyView, error) {
	if req.At != 0 {
		return s.explainRecord(ctx, who, req)
	}
	line, err := s.resolveReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	st, v, d, err := s.loadRun(ctx, line.ID)
	if err != nil {
		return nil, err
	}
	view := run.Explain(d, st, v, s.o.Owner.Now())
	view.You = s.o.Definitions.Current().Person(who.Name)
	tasks := run.Details(d, st, v, s.o.Owner.Now()).Tasks
	s.addTaskProgress(ctx, st.ID, tasks)
	for i, r := range view.Waiting {
		for _, t := range tasks {
			if r.What == events.WaitTask && t.State == r.State && t.Progress != "" {
				view.Waiting[i].Progress = t.Progress
			}
		}
	}
	s.completeWaitReasons(ctx, s.lazyTaskKeys(ctx), d, st, view.Waiting)
	s.fillRunSummary(who, d, st, &view.Run, view.Waiting)
	view.Short = view.Run.Short
	if !line.Archived {
		s.addActions(ctx, who, d, st, v, &view.Run, view.Waiting)
	}
	return &view, nil
}

// explainRecord explains a record of a run, and what the run waited for after it.
func (s *Service) explainRecord(ctx context.Context, who Principal, req events.GetRun) (*events.WhyView, error) {
	line, err := s.resolveReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	id, n := line.ID, req.At
	list, err := s.loadRunRecords(ctx, id)
	if err != nil {
		return nil, err
	}
	if n < 1 || n > int64(len(list)) {
		return nil, notFoundErrorf(events.MissingRecord, "run %s has records 1 to %d; record %d not found", id, len(list), n)
	}
	r, st, err := decodeRunRecord(list[n-1].Data)
	if err != nil {
		return nil, err
	}
	if r.V != n {
		return nil, notFoundErrorf(events.MissingRecord, "records of run %s are missing; see penstock audit verify %s for details", id, id)
	}
	d, err := s.Definitions(st.Catalog, r.Catalog, st.Workflow)
	if err != nil {
		return nil, err
	}
	view := run.Explain(d.For(st), st, n, r.T)
	view.At = run.ExplainRecord(d, r)
	for _, e := range slices.Backward(list[max(0, n-1-int64(req.Earlier)) : n-1]) {
		if r, st, err = decodeRunRecord(e.Data); err != nil {
			return nil, err
		}
		if d, err = s.Definitions(st.Catalog, r.Catalog, st.Workflow); err != nil {
			return nil, err
		}
		view.Earlier = append(view.Earlier, *run.ExplainRecord(d, r))
	}
	return &view, nil
}

// completeWaitReasons adds what the run itself does not know, such as who has a lock
// and whether a worker is alive. keys returns the task signing keys.
func (s *Service) completeWaitReasons(ctx context.Context, keys func() []string, d run.Definitions, st *run.State, waiting []events.WaitReason) {
	id := st.ID
	held := s.o.TimersHeld(id)
	childCtx, cancel := context.WithTimeout(ctx, childStartTimeout)
	defer cancel()
	for i := range waiting {
		w := &waiting[i]
		if held != "" && w.Until != nil && w.What != events.WaitWindow {
			w.Notes = append(w.Notes, render.Capitalize(held))
		}
		switch w.What {
		case events.WaitApproval:
			s.excludeUsersWithoutLogin(w)
			s.addUnservedWarning(d, st, w)
			s.addMarkWarnings(d, st, w)
		case events.WaitChild:
			if !s.awaitChildRun(childCtx, w.Run) {
				w.Code, w.Next = events.WaitCodeStarting, nil
			}
		case events.WaitLock, events.WaitWindow:
			if e := s.o.Index.Environment(s.o.Definitions.Current().Known(w.Environment)); e != nil {
				s.addQueuePosition(id, &e.Line, w)
				s.addKeptLockAdvice(ctx, w)
			}
		case events.WaitKey:
			state, _, err := s.o.Owner.State(ctx, record.Key, w.Key)
			if k, ok := state.(*env.Key); ok && err == nil && k != nil {
				s.addQueuePosition(id, &k.Line, w)
			}
		case events.WaitWorker:
			n := s.workers.countServing(w.Pool, w.Kind)
			w.Workers = &n
			if untrusting := s.untrustingWorkers(keys, w.Pool, w.Kind); n > 0 && len(untrusting) == n {
				w.Code, w.Reason = events.WaitCodeUntrustedKey, render.And(untrusting)
				w.Next = []string{"penstock auth worker add NAME --out NAME.json"}
			} else if n > 0 {
				w.Next = nil
			}
		}
	}
	render.Summarize(waiting, render.Clock{Now: time.UnixMilli(s.o.Owner.Now())})
}

// childStartTimeout is how long a response waits in total for child runs that were
// just started.
const childStartTimeout = time.Second

// awaitChildRun reports whether a child run exists, waiting for it until ctx is
// done. A parent names its child slightly before the child is recorded.
func (s *Service) awaitChildRun(ctx context.Context, id string) bool {
	changed, end := s.o.Index.Changed()
	defer end()
	for !s.o.Index.Has(id) {
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// lazyTaskKeys returns a function that looks up the engines' task signing keys on
// first use.
func (s *Service) lazyTaskKeys(ctx context.Context) func() []string {
	return sync.OnceValue(func() []string { return s.o.Info(ctx).TaskKeys })
}

// untrustingWorkers returns the live workers for a kind that do not trust the
// engine's signing keys.
func (s *Service) untrustingWorkers(keys func() []string, pool, kind string) (names []string) {
	for _, w := range s.workers.liveWorkers() {
		if w.Pool == pool && slices.Contains(w.Kinds, kind) && !w.Trusts(keys()) {
			names = append(names, w.Worker)
		}
	}
	return names
}

// excludeUsersWithoutLogin moves users who have no credential, such as those who
// left, from the eligible approvers to the ineligible ones.
func (s *Service) excludeUsersWithoutLogin(w *events.WaitReason) {
	cat := s.o.Definitions.Current()
	for i := range w.People {
		p := &w.People[i]
		if !p.Can || p.User == "" || slices.ContainsFunc(cat.NamesOf(p.User), s.o.Broker.HasLogin) || s.canActInChat(cat, p.User) {
			continue
		}
		p.Can, p.Code, p.Reason = false, events.CannotCredential, p.User+" has no credential"
		w.Can = slices.DeleteFunc(w.Can, func(who string) bool { return who == p.User })
		w.Cannot = append(w.Cannot, p.Reason)
	}
}

// addUnservedWarning warns on an approval if a later state has no live worker to run
// it.
func (s *Service) addUnservedWarning(d run.Definitions, st *run.State, w *events.WaitReason) {
	for _, p := range s.unservedTaskWarnings(d.Now, d.Workflow) {
		state, _, _ := strings.Cut(strings.TrimPrefix(p.Path, "spec.states."), ".")
		if st.Visits[state] == 0 {
			w.Notes = append(w.Notes, "After the approval, "+p.Message)
			w.Next = append(w.Next, "penstock status")
			return
		}
	}
}

// addKeptLockAdvice explains what to do if a finished run kept an environment's lock
// because it left the environment in an unknown state.
func (s *Service) addKeptLockAdvice(ctx context.Context, w *events.WaitReason) {
	if w.Holder == "" {
		return
	}
	st, err := s.loadRunState(ctx, w.Holder)
	if err != nil || st == nil || !st.Done() {
		return
	}
	name := s.o.Definitions.Current().Known(w.Environment)
	why, kept := st.Kept[name]
	if !kept {
		return // the lock is about to be released
	}
	w.Reason = why
	check := "check what is deployed"
	if st.HalfDone[name] {
		check = "check what the command changed"
	}
	w.Next = append(w.Next, check+", then run penstock environments free "+w.Environment)
}

// addQueuePosition adds to a wait reason the run that holds the awaited lock or key,
// and the waiting run's position in the queue.
func (s *Service) addQueuePosition(id string, l *env.Line, w *events.WaitReason) {
	w.Place = 1 + slices.Index(s.queuedRuns(l), id)
	if h := l.Holder; h != nil && h.Run != id {
		w.Holder = h.Run
		w.HolderSince = new(time.UnixMilli(h.Since).UTC())
		w.Next = append(w.Next, "penstock why "+h.Run)
	}
}
