package service

import (
	"context"
	"maps"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// longest is how long a person's command may stay valid.
const longest = 15 * time.Minute

func (s *Service) start(ctx context.Context, who Principal, req events.StartRun) (*events.RunView, error) {
	inputs, _ := workflows.Normal(req.Inputs).(map[string]any)
	start := record.Start{Run: record.Derive("start", who.Kind, who.Name, req.ID, req.Workflow), Workflow: req.Workflow, Inputs: inputs, Text: true}
	if wf := s.o.Definitions.Current().Workflows[req.Workflow]; wf != nil {
		if missing := run.MissingSecrets(wf, inputs); len(missing) > 0 {
			return nil, needed("workflow "+req.Workflow+" needs secret inputs", missing)
		}
		hidden, err := s.hide(ctx, who, workflows.ActRunStart, start.Run, wf, start.Inputs)
		if err != nil {
			return nil, err
		}
		start.Inputs = hidden
	}
	return s.startRun(ctx, who, req.ID, start)
}

// startRun starts a run and gives it as it stands.
func (s *Service) startRun(ctx context.Context, who Principal, key string, start record.Start) (*events.RunView, error) {
	a := s.command(ctx, who, record.Run, start.Run, record.Input{ID: key, Kind: record.InStart, Start: &start})
	if err := applied(a); err != nil {
		return nil, err
	}
	return s.details(ctx, who, start.Run)
}

func (s *Service) get(ctx context.Context, who Principal, req events.GetRun) (*events.RunView, error) {
	line, err := s.readable(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	return s.details(ctx, who, line.ID)
}

// readState reads a run that a principal may read, and what it is decided by.
func (s *Service) readState(ctx context.Context, who Principal, prefix string) (*run.State, int64, run.Definitions, error) {
	line, err := s.readable(ctx, who, prefix)
	if err != nil {
		return nil, 0, run.Definitions{}, err
	}
	return s.state(ctx, line.ID)
}

// state reads a run and what it is decided by.
func (s *Service) state(ctx context.Context, id string) (*run.State, int64, run.Definitions, error) {
	state, v, err := s.o.Owner.State(ctx, record.Run, id)
	if err != nil {
		return nil, 0, run.Definitions{}, err
	}
	st, _ := state.(*run.State)
	if st == nil {
		if st, v, err = s.archived(ctx, id); err != nil {
			return nil, 0, run.Definitions{}, err
		}
	}
	if st == nil {
		return nil, 0, run.Definitions{}, refuse(events.CodeNotFound, "there is no run %s", id)
	}
	d, err := s.Definitions(st.Catalog, s.o.Definitions.Current().Digest, st.Workflow)
	return st, v, d.For(st), err
}

// Definitions finds what a run is decided by; it is a run.Lookup.
func (s *Service) Definitions(started, inForce, workflow string) (run.Definitions, error) {
	return audit.Lookup(s.o.Definitions)(started, inForce, workflow)
}

func (s *Service) details(ctx context.Context, who Principal, id string) (*events.RunView, error) {
	st, v, d, err := s.state(ctx, id)
	if err != nil {
		return nil, err
	}
	if st, err = s.whole(ctx, st); err != nil {
		return nil, err
	}
	view := run.Details(d, st, v, s.o.Owner.Now())
	s.progress(ctx, id, view.Tasks)
	view.Children = s.o.Index.Children(id)
	if view.Source, err = s.sourceOf(ctx, d, st); err != nil {
		return nil, err
	}
	s.complete(ctx, s.taskKeys(ctx), d, st, view.Waiting)
	s.brief(who, d, st, &view, view.Waiting)
	laidOut(d.Workflow, st, &view)
	return &view, nil
}

// progress gives running tasks the last line that their workers have told.
func (s *Service) progress(ctx context.Context, run string, tasks []events.TaskView) {
	var working []string
	for _, t := range tasks {
		if t.Status == "running" {
			working = append(working, t.ID)
		}
	}
	lines := s.o.Owner.Progress(ctx, run, working...)
	for i := range tasks {
		tasks[i].Progress = lines[tasks[i].ID]
	}
}

func (s *Service) decide(ctx context.Context, who Principal, req events.Decide) (events.Answer, error) {
	if req.Via == "" {
		req.Via = who.Via
	}
	if at := time.UnixMilli(s.o.Owner.Now()).Add(longest); req.NotAfter.IsZero() || req.NotAfter.After(at) {
		req.NotAfter = at
	}
	return s.toRun(ctx, who, req.ID, &req.Run, record.Input{Kind: record.InDecide, Decide: &req})
}

// toRun gives a command to a run. name is where the command names the run, and gets its
// whole id; id is what the command is known by.
func (s *Service) toRun(ctx context.Context, who Principal, id string, name *string, in record.Input) (events.Answer, error) {
	line, err := s.toChange(ctx, *name)
	if err != nil {
		return events.Answer{}, err
	}
	*name, in.ID = line.ID, who.Name+":"+id
	return s.command(ctx, who, record.Run, line.ID, in), nil
}

func (s *Service) cancel(ctx context.Context, who Principal, req events.CancelRun) (events.Answer, error) {
	return s.toRun(ctx, who, req.ID, &req.Run, record.Input{Kind: record.InCancel, Cancel: &req})
}

// pause is the command that pauses a run, or lets it go on.
func pause(kind string) func(*Service, context.Context, Principal, events.PauseRun) (events.Answer, error) {
	return func(s *Service, ctx context.Context, who Principal, req events.PauseRun) (events.Answer, error) {
		return s.toRun(ctx, who, req.ID, &req.Run, record.Input{Kind: kind, Pause: &req})
	}
}

// run finds a run by its id or the beginning of it.
func (s *Service) run(ctx context.Context, prefix string) (index.Line, error) {
	id, fits := s.o.Index.Resolve(prefix)
	switch {
	case prefix == "":
		return index.Line{}, refuse(events.CodeInvalid, "the request names no run")
	case fits > 1:
		return index.Line{}, refuse(events.CodeInvalid, "%d runs begin with %q; give more of the id", fits, prefix)
	case fits == 1:
		line, _ := s.o.Index.Run(id)
		return line, nil
	}
	return s.unseen(ctx, prefix)
}

// unseen finds a run that the index does not know, by its whole id: one that
// another engine started a moment ago, which its owner knows, or one that ended
// so long ago that only the audit log has it.
func (s *Service) unseen(ctx context.Context, id string) (index.Line, error) {
	none := refuse(events.CodeNotFound, "there is no run %q", id)
	if !record.IsDerived(id) {
		return index.Line{}, none
	}
	state, v, err := s.o.Owner.State(ctx, record.Run, id)
	if err != nil {
		return index.Line{}, err
	}
	st, _ := state.(*run.State)
	archived := st == nil
	if archived {
		if st, v, err = s.archived(ctx, id); err != nil {
			return index.Line{}, err
		}
	}
	if st == nil {
		return index.Line{}, none
	}
	view := run.View(st, v)
	return index.Line{ID: id, Workflow: view.Workflow, Status: view.Status, Outcome: view.Outcome, StartedAt: view.StartedAt, Records: v, Archived: archived}, nil
}

// archived reads the last state of a run that the store does not have, from the
// audit log. The state is nil when the audit log has no such run either.
func (s *Service) archived(ctx context.Context, id string) (*run.State, int64, error) {
	if !record.IsDerived(id) {
		return nil, 0, nil
	}
	list, err := s.history(ctx, id)
	if err != nil || len(list) == 0 {
		return nil, 0, err
	}
	r, st, err := stateIn(list[len(list)-1].Data)
	if err != nil {
		return nil, 0, err
	}
	return st, r.V, nil
}

// toChange finds the run that a command is for. A run that only the audit log
// has can be read and not changed.
func (s *Service) toChange(ctx context.Context, prefix string) (index.Line, error) {
	line, err := s.run(ctx, prefix)
	if err == nil && line.Archived {
		err = refuse(events.CodeConflict, "run %s ended long ago, and only the audit log has it: it can be read, and nothing can be done with it any more; penstock run %s starts a new one", line.ID, line.Workflow)
	}
	return line, err
}

// whole gives a run with the results that its last record leaves out: each
// stands in an earlier one.
func (s *Service) whole(ctx context.Context, st *run.State) (*run.State, error) {
	if len(st.Whole) == 0 {
		return st, nil
	}
	list, err := s.history(ctx, st.ID)
	if err != nil {
		return nil, err
	}
	full := new(*st)
	full.Values = maps.Clone(st.Values)
	for _, entry := range list {
		h, err := record.DecodeHead(entry.Data)
		if err != nil {
			return nil, err
		}
		var then *run.State
		for name, v := range st.Whole {
			if v != h.V {
				continue
			}
			if then == nil {
				if _, then, err = stateIn(entry.Data); err != nil {
					return nil, err
				}
			}
			full.Values[name] = then.Values[name]
		}
	}
	return full, nil
}
