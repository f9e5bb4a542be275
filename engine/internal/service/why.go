package service

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// why says what a run waits for or how it ended; of a record, why it says what
// it says.
func (s *Service) why(ctx context.Context, who Principal, req events.GetRun) (*events.WhyView, error) {
	if req.At != 0 {
		return s.whyAt(ctx, who, req)
	}
	st, v, d, err := s.readState(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	view := run.Explain(d, st, v, s.o.Owner.Now())
	view.You = s.o.Definitions.Current().Person(who.Name)
	s.complete(ctx, s.taskKeys(ctx), d, st, view.Waiting)
	s.brief(who, d, st, &view.Run, view.Waiting)
	view.Short = view.Run.Short
	tasks := run.Details(d, st, v, s.o.Owner.Now()).Tasks
	s.progress(ctx, st.ID, tasks)
	for i, r := range view.Waiting {
		for _, t := range tasks {
			if r.What == "task" && t.State == r.State && t.Progress != "" {
				view.Waiting[i].Summary += ": " + t.Progress
			}
		}
	}
	return &view, nil
}

// whyAt explains a record of a run, and what the run waited for after it.
func (s *Service) whyAt(ctx context.Context, who Principal, req events.GetRun) (*events.WhyView, error) {
	line, err := s.readable(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	id, n := line.ID, req.At
	list, err := s.history(ctx, id)
	if err != nil {
		return nil, err
	}
	if n < 1 || n > int64(len(list)) {
		return nil, refuse(events.CodeNotFound, "run %s has the records 1 to %d, and no %d", id, len(list), n)
	}
	r, st, err := stateIn(list[n-1].Data)
	if err != nil {
		return nil, err
	}
	if r.V != n {
		return nil, refuse(events.CodeNotFound, "records of run %s are missing; penstock audit verify %s tells more", id, id)
	}
	d, err := s.Definitions(st.Catalog, r.Catalog, st.Workflow)
	if err != nil {
		return nil, err
	}
	view := run.Explain(d.For(st), st, n, r.T)
	view.At = run.ExplainRecord(d, r)
	return &view, nil
}

// complete adds what the run itself does not know: who holds a lock, whether
// a worker is alive. keys are those that sign tasks.
func (s *Service) complete(ctx context.Context, keys func() []string, d run.Definitions, st *run.State, waiting []events.WaitReason) {
	id := st.ID
	held := s.o.TimersHeld(id)
	brief, cancel := context.WithTimeout(ctx, soon)
	defer cancel()
	for i := range waiting {
		w := &waiting[i]
		if held != "" && w.Until != nil && w.What != "window" {
			w.Summary += "; no time comes for it now: " + held
		}
		switch w.What {
		case "approval":
			s.withoutLogin(w)
			s.inVain(d, st, w)
			s.warnOfMarks(d, st, w)
		case "child":
			if !s.begun(brief, w.Run) {
				w.Summary, w.Next = w.Summary+"; it has not begun yet", nil
			}
		case "lock", "window":
			if e := s.o.Index.Environment(s.o.Definitions.Current().Known(w.Environment)); e != nil {
				s.inLine(id, &e.Line, w)
				s.keptBy(ctx, w)
			}
		case "key":
			state, _, err := s.o.Owner.State(ctx, record.Key, w.Key)
			if k, ok := state.(*env.Key); ok && err == nil && k != nil {
				s.inLine(id, &k.Line, w)
			}
		case "worker":
			n := s.workers.serving(w.Pool, w.Kind)
			w.Workers = &n
			if refuse := s.refusing(keys, w.Pool, w.Kind); n > 0 && len(refuse) == n {
				w.Summary += fmt.Sprintf("; the live workers that serve it take no task, since the engine has got another key than their credentials have: %s. "+
					"Put the former task-key.pem back into the server's data directory and restart it, or give them new credentials", strings.Join(refuse, ", "))
				w.Next = []string{"penstock auth worker add NAME --out NAME.json"}
				continue
			}
			switch n {
			case 0:
				w.Summary += "; no live worker serves it"
			case 1:
				w.Summary, w.Next = w.Summary+"; one live worker serves it, busy or about to take it", nil
			default:
				w.Summary, w.Next = fmt.Sprintf("%s; %d live workers serve it, all busy or about to take it", w.Summary, n), nil
			}
		}
	}
}

// soon is how long an answer waits for all runs that another one has just started.
const soon = time.Second

// begun reports whether there is a child run, which its parent names a moment earlier.
func (s *Service) begun(ctx context.Context, id string) bool {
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

// taskKeys gives the engines' keys, which are looked up once and only when needed.
func (s *Service) taskKeys(ctx context.Context) func() []string {
	return sync.OnceValue(func() []string { return s.o.Info(ctx).TaskKeys })
}

// refusing names the live workers that would serve a kind and refuse what the
// engine signs.
func (s *Service) refusing(keys func() []string, pool, kind string) (names []string) {
	for _, w := range s.workers.live() {
		if w.Pool == pool && slices.Contains(w.Kinds, kind) && !w.Trusts(keys()) {
			names = append(names, w.Worker)
		}
	}
	return names
}

// withoutLogin moves those who have no credential, since they have left for
// example, from those who could approve to those who could not.
func (s *Service) withoutLogin(w *events.WaitReason) {
	cat := s.o.Definitions.Current()
	w.Can = slices.DeleteFunc(w.Can, func(who string) bool {
		if strings.HasPrefix(who, "members of ") || slices.ContainsFunc(cat.NamesOf(who), s.o.Broker.HasLogin) || s.inChat(cat, who) {
			return false
		}
		why := who + " has no credential"
		w.Cannot = append(w.Cannot, why)
		for i := range w.People {
			if p := &w.People[i]; p.User == who {
				p.Can, p.Code, p.Reason = false, events.CannotCredential, why
			}
		}
		return true
	})
}

// inVain says of an approval what would not go on after it, since no live worker
// would do it.
func (s *Service) inVain(d run.Definitions, st *run.State, w *events.WaitReason) {
	for _, p := range s.unserved(d.Now, d.Workflow) {
		state, _, _ := strings.Cut(strings.TrimPrefix(p.Path, "spec.states."), ".")
		if st.Visits[state] == 0 {
			w.Summary += "; after it " + p.Message
			w.Next = append(w.Next, "penstock status")
			return
		}
	}
}

// keptBy says what to do about the lock of an environment that a run has kept
// beyond its end, since nobody knows what it has left there.
func (s *Service) keptBy(ctx context.Context, w *events.WaitReason) {
	if w.Holder == "" {
		return
	}
	st, err := s.lastState(ctx, w.Holder)
	if err != nil || st == nil || !st.Done() {
		return
	}
	why, kept := st.Kept[s.o.Definitions.Current().Known(w.Environment)]
	if !kept {
		return // it is about to be given back
	}
	w.Summary += fmt.Sprintf("; that run has ended and keeps it, because %s", why)
	w.Next = append(w.Next, "look at what is there, then penstock environments free "+w.Environment)
}

// inLine says who has what a run waits for, and which place it has in the queue.
func (s *Service) inLine(id string, l *env.Line, w *events.WaitReason) {
	w.Place = l.Place(id)
	if h := l.Holder; h != nil && h.Run != id {
		w.Holder = h.Run
		w.Summary += fmt.Sprintf(", which run %s has since %s", h.Run, run.Moment(h.Since, s.o.Owner.Now()))
		w.Next = append(w.Next, "penstock why "+h.Run)
	}
	if w.Place > 0 {
		w.Summary += fmt.Sprintf("; number %d in the queue", w.Place)
	}
}
