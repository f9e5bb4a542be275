package service

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// patience is how long the list of environments waits for what their runs know.
// It is for times of trouble, too, when some of them cannot be read.
const patience = 2 * time.Second

func (s *Service) environments(ctx context.Context, who Principal, _ none) (*events.Environments, error) {
	reads := s.reads(who)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	list, err := each(s.o.Index.Environments(s.o.Definitions.Current()), func(name string) (events.EnvironmentView, error) {
		v := s.environment(name)
		for _, do := range []string{workflows.ActEnvHold, workflows.ActEnvFree} {
			if s.permits(who, do, workflows.EnvironmentOf(name)) {
				v.May = append(v.May, strings.TrimPrefix(do, "environment."))
			}
		}
		s.tellRuns(ctx, name, &v, reads)
		s.addVersions(&v, name)
		return v, nil
	})
	if err != nil {
		return nil, err
	}
	out := events.Environments{Environments: list}
	slices.SortFunc(out.Environments, func(a, b events.EnvironmentView) int { return strings.Compare(a.Name, b.Name) })
	return &out, nil
}

// environment is one as people see it now.
func (s *Service) environment(name string) events.EnvironmentView {
	e := s.o.Index.Environment(name)
	v := environmentView(name, e)
	d := s.door(name, e)
	v.Open, v.Closed, v.Until = d.Open, d.Reason, moment(d.Until)
	v.Name, v.Undefined = s.called(name), s.o.Definitions.Current().Environments[name] == nil
	if def := s.o.Definitions.Current().Environments[name]; def != nil {
		v.Description, v.Labels = def.Metadata.Description, def.Metadata.Labels
		if f, ok := env.NextFreeze(def.Spec.Windows, time.UnixMilli(s.o.Partitions.OnWall())); ok {
			v.Freeze = &events.FreezeView{From: f.From, To: f.To, Reason: f.Reason}
		}
	}
	for _, l := range e.Versions(s.o.Definitions.Current().Environment(name)).Live {
		v.Live = append(v.Live, artifactView(l.Artifact))
	}
	slices.SortStableFunc(v.Live, func(a, b events.ArtifactView) int { return strings.Compare(a.Name, b.Name) })
	if t := s.workers.target(name, &v); t != nil {
		v.Instances, v.Healthy, v.Restarts = t.Instances, t.Healthy, t.Restarts
	}
	v.Drift = s.workers.drift(name, &v)
	return v
}

// tellRuns adds what the runs know that an environment has to do with, as far as
// they can be read.
func (s *Service) tellRuns(ctx context.Context, name string, v *events.EnvironmentView, reads func(workflow string) bool) {
	e := s.o.Index.Environment(name)
	if e == nil {
		return
	}
	v.Deployed = s.deploymentLog(ctx, name, e).deployedView(reads)
	for _, id := range v.Queue[:min(len(v.Queue), maxQueued)] {
		if line, ok := s.o.Index.Run(id); ok && reads(line.Workflow) {
			if r, _, err := s.last(ctx, line); err == nil && r.ID != "" {
				v.Queued = append(v.Queued, r)
			}
		}
	}
	if line, ok := s.o.Index.Run(v.Holder); ok && line.Status == run.StatusDone {
		if _, st, err := s.last(ctx, line); err == nil && st != nil {
			v.Kept = st.Kept[e.Name]
		}
	}
}

// maxQueued is how many runs of a queue are described.
const maxQueued = 20

// runsLeft names the runs that use environments which a change removes.
func (s *Service) runsLeft(changes []events.Definition, known func(string) string) (texts []string) {
	for _, def := range changes {
		if def.Kind != "Environment" || def.Change != "removed" {
			continue
		}
		v := environmentView(def.Name, s.o.Index.Environment(known(def.Name)))
		if v.Holder != "" {
			texts = append(texts, fmt.Sprintf("Environment %s is removed while run %s has it: what the run began there goes on there, and nothing new begins", def.Name, v.Holder))
		}
		if len(v.Queue) > 0 {
			texts = append(texts, fmt.Sprintf("Environment %s is removed, and these runs wait for it and fail when their turn comes: %s", def.Name, strings.Join(v.Queue, ", ")))
		}
	}
	return texts
}

// door tells whether an environment lets anything in now.
func (s *Service) door(name string, e *env.Environment) env.Door {
	at := env.Environment{Name: name, Now: s.o.Partitions.OnWall()}
	if e != nil {
		at.Holds = slices.DeleteFunc(slices.Clone(e.Holds), func(h env.Hold) bool { return h.Until > 0 && h.Until <= at.Now })
	}
	return at.Door(s.o.Definitions.Current().Environments[name])
}

func moment(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(t.UTC())
}

func milli(ms int64) *time.Time {
	if ms == 0 {
		return nil
	}
	return new(time.UnixMilli(ms).UTC())
}

func environmentView(name string, e *env.Environment) events.EnvironmentView {
	v := events.EnvironmentView{Name: name}
	if e == nil {
		return v
	}
	if h := e.Holder; h != nil {
		v.Holder, v.Grant, v.Since = h.Run, h.Grant, milli(h.Since)
	}
	for _, q := range e.Queue {
		v.Queue = append(v.Queue, q.Run)
	}
	for _, h := range e.Holds {
		v.Holds = append(v.Holds, events.HoldView{ID: h.ID, By: h.By, Reason: h.Reason, At: *milli(h.At), Until: milli(h.Until)})
	}
	if d := e.Deployed; d != nil {
		v.Artifact, v.Run, v.URL, v.At, v.Commit = d.Artifact, d.Run, d.URL, milli(d.At), d.Source.Commit
		if d.Artifact == "" { // it was stopped
			v.URL = ""
		}
	}
	return v
}

func (s *Service) freeEnvironment(ctx context.Context, who Principal, req events.FreeEnvironment) (a events.Answer, err error) {
	if err := s.mayWithOwner(who, workflows.ActEnvFree, req.Environment); err != nil {
		return a, err
	}
	state, _, err := s.o.Owner.State(ctx, record.Environment, req.Environment)
	if err != nil {
		return a, err
	}
	e, _ := state.(*env.Environment)
	if e == nil && s.o.Definitions.Current().Environment(req.Environment) == nil {
		return a, s.noEnvironment(req.Environment)
	}
	if e == nil {
		return a, refuse(events.CodeConflict, "nobody holds the environment %s", s.called(req.Environment))
	}
	// Without a holder the environment itself knows whether this is a repeat, and it refuses who may not.
	if h := e.Holder; h != nil && s.permits(who, workflows.ActEnvFree, workflows.EnvironmentOf(req.Environment)) {
		st, err := s.lastState(ctx, h.Run)
		if err != nil {
			return a, err
		}
		if st != nil && !st.Done() {
			return a, refuse(events.CodeConflict, "run %s holds the environment %s and goes on; cancel it first", h.Run, s.called(req.Environment))
		}
	}
	return s.command(ctx, who, record.Environment, req.Environment, record.Input{ID: who.Name + ":" + req.ID, Kind: record.InEnvFree,
		Hold: &events.HoldEnvironment{ID: req.ID, Environment: req.Environment, Reason: req.Reason}}), nil
}

// hold is the command that holds an environment, or takes holds away.
func hold(kind string) func(*Service, context.Context, Principal, events.HoldEnvironment) (events.Answer, error) {
	return func(s *Service, ctx context.Context, who Principal, req events.HoldEnvironment) (a events.Answer, err error) {
		if err := s.mayWithOwner(who, workflows.ActEnvHold, req.Environment); err != nil {
			return a, err
		}
		if err := s.known(req.Environment); err != nil {
			return a, err
		}
		return s.command(ctx, who, record.Environment, req.Environment, record.Input{ID: who.Name + ":" + req.ID, Kind: kind, Hold: &req}), nil
	}
}

// known refuses an environment that is neither defined nor was ever used.
func (s *Service) known(environment string) error {
	if s.o.Index.Environment(environment) == nil && s.o.Definitions.Current().Environment(environment) == nil {
		return s.noEnvironment(environment)
	}
	return nil
}

func (s *Service) noEnvironment(name string) error {
	return missing("environment", name, s.o.Definitions.Current().Environments)
}

// missing refuses a name that is not among the definitions of a kind, and says which
// one was probably meant.
func missing[T any](kind, name string, defined map[string]T) error {
	near := workflows.Nearest(name, slices.Sorted(maps.Keys(defined)))
	if near != "" {
		near = "; did you mean " + near + "?"
	}
	return refuse(events.CodeNotFound, "there is no %s %q%s", kind, name, near)
}

// mayWithOwner refuses what the environment itself would not: it does not know
// the owner of the installation, and reads lines as widely as without one.
func (s *Service) mayWithOwner(who Principal, action, environment string) error {
	if s.o.Definitions.Owner() == "" || s.permits(who, action, workflows.EnvironmentOf(environment)) {
		return nil
	}
	do := strings.TrimPrefix(action, "environment.") + " the environment"
	if _, _, flag := workflows.CutFlagPlace(environment); flag && action == workflows.ActEnvHold {
		do = "switch the flag"
	}
	return refuse(events.CodeDenied, "%s may not %s %s: %s", who.Name, do, s.called(environment), s.whyNot(who, action, workflows.EnvironmentOf(environment)))
}

func (s *Service) breakGlass(ctx context.Context, who Principal, req events.BreakGlass) (events.Answer, error) {
	return s.toRun(ctx, who, req.ID, &req.Run, record.Input{Kind: record.InBreakGlass, Glass: &req})
}
