package service

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// maxDecisionValidity is the longest time that a user's decision may take to be
// recorded.
const maxDecisionValidity = 15 * time.Minute

func (s *Service) createRun(ctx context.Context, who Principal, req events.StartRun) (*events.RunView, error) {
	inputs, _ := workflows.Normal(req.Inputs).(map[string]any)
	start := record.Start{Run: record.Derive("start", who.Kind, who.Name, req.ID, req.Workflow), Workflow: req.Workflow, Inputs: inputs, Text: true}
	wf := s.o.Definitions.Current().Workflows[req.Workflow]
	if wf != nil {
		if missing := run.MissingSecrets(wf, inputs); len(missing) > 0 {
			return nil, missingSecretsError("workflow "+req.Workflow+" requires secret inputs", missing)
		}
		if problems := SecretInputErrors(wf, inputs); len(problems) > 0 {
			if cat := s.o.Definitions.Current(); cat.Permits(s.principalRoles(who, cat), workflows.ActRunStart, workflows.RunOf(wf)) {
				problems = append(problems, plainInputErrors(wf, inputs)...)
			}
			return nil, invalidInputsError(wf, problems)
		}
		hidden, err := s.maskSecretInputs(ctx, who, workflows.ActRunStart, start.Run, wf, start.Inputs)
		if err != nil {
			return nil, err
		}
		start.Inputs = hidden
	}
	view, err := s.startRun(ctx, who, req.ID, start)
	// The rejection carries only a message, so validate the inputs again to attach
	// structured errors.
	if rejected, ok := errors.AsType[*answerError](err); ok && rejected.Code() == events.CodeInvalid && wf != nil {
		_, readErr := run.ReadInputs(wf, start.Inputs, start.Text)
		if invalid, ok := errors.AsType[*events.InputErrors](readErr); ok {
			rejected.answer = withResult(rejected.answer, *invalid)
		}
	}
	return view, err
}

// startRun starts a run and returns its current view.
func (s *Service) startRun(ctx context.Context, who Principal, key string, start record.Start) (*events.RunView, error) {
	a := s.sendCommand(ctx, who, record.Run, start.Run, record.Input{ID: key, Kind: record.InStart, Start: &start})
	if err := errorUnlessApplied(a); err != nil {
		return nil, err
	}
	return s.runDetails(ctx, who, start.Run, false)
}

func (s *Service) getRun(ctx context.Context, who Principal, req events.GetRun) (*events.RunView, error) {
	line, err := s.resolveReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	return s.runDetails(ctx, who, line.ID, !line.Archived)
}

// loadReadableRun finds a run that the principal may read, and returns its state,
// version and definitions.
func (s *Service) loadReadableRun(ctx context.Context, who Principal, prefix string) (*run.State, int64, run.Definitions, error) {
	line, err := s.resolveReadableRun(ctx, who, prefix)
	if err != nil {
		return nil, 0, run.Definitions{}, err
	}
	return s.loadRun(ctx, line.ID)
}

// loadRun returns the state, version and definitions of a run.
func (s *Service) loadRun(ctx context.Context, id string) (*run.State, int64, run.Definitions, error) {
	state, v, err := s.o.Owner.State(ctx, record.Run, id)
	if err != nil {
		return nil, 0, run.Definitions{}, err
	}
	st, _ := state.(*run.State)
	if st == nil {
		if st, v, err = s.loadArchivedRun(ctx, id); err != nil {
			return nil, 0, run.Definitions{}, err
		}
	}
	if st == nil {
		return nil, 0, run.Definitions{}, notFoundErrorf(events.MissingRun, "run %s not found", id)
	}
	d, err := s.Definitions(st.Catalog, s.o.Definitions.Current().Digest, st.Workflow)
	return st, v, d.For(st), err
}

// Definitions returns the definitions that govern a run. It is a run.Lookup.
func (s *Service) Definitions(started, active, workflow string) (run.Definitions, error) {
	return audit.Lookup(s.o.Definitions)(started, active, workflow)
}

func (s *Service) runDetails(ctx context.Context, who Principal, id string, withActions bool) (*events.RunView, error) {
	stored, v, d, err := s.loadRun(ctx, id)
	if err != nil {
		return nil, err
	}
	st, err := s.withFullResults(ctx, stored)
	if err != nil {
		return nil, err
	}
	view := run.Details(d, st, v, s.o.Owner.Now())
	s.addTaskProgress(ctx, id, view.Tasks)
	view.Children = s.o.Index.Children(id)
	entered := slices.AppendSeq(st.ConcernedEnvironments(), maps.Keys(st.Taken)) // Taken also has deployments that failed or were undone
	slices.Sort(entered)
	for _, name := range slices.Compact(entered) {
		view.Environments = append(view.Environments, s.displayName(name))
	}
	if view.Source, err = s.findRunSource(ctx, d, st); err != nil {
		return nil, err
	}
	s.completeWaitReasons(ctx, s.lazyTaskKeys(ctx), d, st, view.Waiting)
	s.fillRunSummary(who, d, st, &view, view.Waiting)
	addUpcomingStates(d.Workflow, st, &view)
	if withActions {
		s.addActions(ctx, who, d, stored, v, &view, view.Waiting)
	}
	return &view, nil
}

// addTaskProgress sets the latest progress line of each running task.
func (s *Service) addTaskProgress(ctx context.Context, run string, tasks []events.TaskView) {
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

func (s *Service) decideApproval(ctx context.Context, who Principal, req events.Decide) (events.Answer, error) {
	if req.Via == "" {
		req.Via = who.Via
	}
	if at := time.UnixMilli(s.o.Owner.Now()).Add(maxDecisionValidity); req.NotAfter.IsZero() || req.NotAfter.After(at) {
		req.NotAfter = at
	}
	var err error
	if req.Inputs, err = storableInputs(req.Inputs); err != nil {
		return events.Answer{}, err
	}
	return s.sendRunCommand(ctx, who, req.ID, &req.Run, record.Input{Kind: record.InDecide, Decide: &req})
}

// storableInputs returns the inputs of a decision as a replay will read them from its
// record, where all numbers are floating-point. Larger integers can be sent as strings.
func storableInputs(inputs map[string]any) (stored map[string]any, err error) {
	encoded, err := json.Marshal(inputs)
	if err == nil {
		err = json.Unmarshal(encoded, &stored)
	}
	switch {
	case err != nil:
		return nil, requestErrorf(events.CodeInvalid, "invalid inputs: %v", err)
	case len(encoded) > maxDecisionInputBytes:
		return nil, requestErrorf(events.CodeInvalid, "the inputs are too large (%d bytes of JSON; the limit is %d)", len(encoded), maxDecisionInputBytes)
	}
	return stored, nil
}

// maxDecisionInputBytes limits the inputs of a decision, which every later record of
// the run repeats.
const maxDecisionInputBytes = 4 << 10

// sendRunCommand sends a command to a run. name points to the command's run field,
// which is expanded to the full ID. id is the command's idempotency key.
func (s *Service) sendRunCommand(ctx context.Context, who Principal, id string, name *string, in record.Input) (events.Answer, error) {
	line, err := s.resolveMutableRun(ctx, *name)
	if err != nil {
		return events.Answer{}, err
	}
	*name, in.ID = line.ID, who.Name+":"+id
	return s.sendCommand(ctx, who, record.Run, line.ID, in), nil
}

func (s *Service) cancelRun(ctx context.Context, who Principal, req events.CancelRun) (events.Answer, error) {
	return s.sendRunCommand(ctx, who, req.ID, &req.Run, record.Input{Kind: record.InCancel, Cancel: &req})
}

// pauseHandler returns the handler that pauses or resumes a run.
func pauseHandler(kind string) func(*Service, context.Context, Principal, events.PauseRun) (events.Answer, error) {
	return func(s *Service, ctx context.Context, who Principal, req events.PauseRun) (events.Answer, error) {
		return s.sendRunCommand(ctx, who, req.ID, &req.Run, record.Input{Kind: kind, Pause: &req})
	}
}

// resolveRun finds a run by its ID or a prefix of it.
func (s *Service) resolveRun(ctx context.Context, prefix string) (index.Line, error) {
	id, matches := s.o.Index.Resolve(prefix)
	switch {
	case prefix == "":
		return index.Line{}, requestErrorf(events.CodeInvalid, "a run ID is required")
	case matches > 1:
		return index.Line{}, requestErrorf(events.CodeInvalid, "%d runs start with %q; use more characters of the ID", matches, prefix)
	case matches == 1:
		line, _ := s.o.Index.Run(id)
		return line, nil
	}
	return s.findUnindexedRun(ctx, prefix)
}

// findUnindexedRun finds a run that is not in the index, by its full ID. Either
// another engine has just started it, or it finished so long ago that only the audit
// log has it.
func (s *Service) findUnindexedRun(ctx context.Context, id string) (index.Line, error) {
	notFound := notFoundErrorf(events.MissingRun, "run %q not found", id)
	if !record.IsDerived(id) {
		return index.Line{}, notFound
	}
	state, v, err := s.o.Owner.State(ctx, record.Run, id)
	if err != nil {
		return index.Line{}, err
	}
	st, _ := state.(*run.State)
	archived := st == nil
	if archived {
		if st, v, err = s.loadArchivedRun(ctx, id); err != nil {
			return index.Line{}, err
		}
	}
	if st == nil {
		return index.Line{}, notFound
	}
	view := run.View(st, v)
	return index.Line{ID: id, Workflow: view.Workflow, Status: view.Status, Outcome: view.Outcome, StartedAt: view.StartedAt, Records: v, Archived: archived}, nil
}

// loadArchivedRun reads the last state of a run from the audit log. The state is nil
// if the run is not there.
func (s *Service) loadArchivedRun(ctx context.Context, id string) (*run.State, int64, error) {
	if !record.IsDerived(id) {
		return nil, 0, nil
	}
	list, err := s.loadRunRecords(ctx, id)
	if err != nil || len(list) == 0 {
		return nil, 0, err
	}
	r, st, err := decodeRunRecord(list[len(list)-1].Data)
	if err != nil {
		return nil, 0, err
	}
	return st, r.V, nil
}

// resolveMutableRun finds the run that a command is for. It rejects archived runs,
// which are read-only.
func (s *Service) resolveMutableRun(ctx context.Context, prefix string) (index.Line, error) {
	line, err := s.resolveRun(ctx, prefix)
	if err == nil && line.Archived {
		err = requestErrorf(events.CodeConflict, "run %s is archived in the audit log and is read-only; start a new run with penstock run %s", line.ID, line.Workflow)
	}
	return line, err
}

// withFullResults returns a run's state with the results that its last record omits,
// loading each from an earlier record.
func (s *Service) withFullResults(ctx context.Context, st *run.State) (*run.State, error) {
	if len(st.Whole) == 0 {
		return st, nil
	}
	list, err := s.loadRunRecords(ctx, st.ID)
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
				if _, then, err = decodeRunRecord(entry.Data); err != nil {
					return nil, err
				}
			}
			full.Values[name] = then.Values[name]
		}
	}
	return full, nil
}
