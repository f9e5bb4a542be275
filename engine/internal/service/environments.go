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

// environmentListTimeout is how long the environment list waits for details from
// runs. The list must also work during an outage, when some runs are unreadable.
const environmentListTimeout = 2 * time.Second

func (s *Service) listEnvironments(ctx context.Context, who Principal, req events.ListEnvironments) (*events.Environments, error) {
	reads := s.runReadFilter(who)
	names, next := s.selectEnvironments(req)
	if req.Brief {
		list := make([]events.EnvironmentView, len(names))
		for i, name := range names {
			list[i] = s.summarizeEnvironment(name)
		}
		return &events.Environments{Environments: list, Next: next}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, environmentListTimeout)
	defer cancel()
	list, err := parallelMap(names, func(name string) (events.EnvironmentView, error) {
		v := s.describeEnvironment(name)
		for _, do := range []string{workflows.ActEnvHold, workflows.ActEnvFree} {
			if s.hasPermission(who, do, workflows.EnvironmentOf(name)) {
				v.May = append(v.May, strings.TrimPrefix(do, "environment."))
			}
		}
		s.addRunDetails(ctx, name, &v, reads)
		s.addVersionStatus(&v, name)
		if v.Canary != nil {
			s.addCanaryStatus(ctx, name, v.Canary)
		}
		return v, nil
	})
	if err != nil {
		return nil, err
	}
	return &events.Environments{Environments: list, Next: next}, nil
}

// selectEnvironments returns the original names of a page of environments, sorted by
// their current names, and the cursor of the next page.
func (s *Service) selectEnvironments(req events.ListEnvironments) (names []string, next string) {
	cat := s.o.Definitions.Current()
	switch name := req.Environment; {
	case !isExactName(name):
		names = slices.DeleteFunc(s.o.Index.Environments(cat), func(known string) bool { return name != "" && !workflows.Match(name, cat.Called(known)) })
	case !strings.Contains(name, "@") && (cat.Environments[name] != nil || s.o.Index.Environment(name) != nil):
		names = []string{name}
	}
	wanted := slices.Sorted(strings.SplitSeq(req.Names, ","))
	names = slices.DeleteFunc(names, func(name string) bool {
		_, isWanted := slices.BinarySearch(wanted, cat.Called(name))
		return cat.Called(name) <= req.Cursor || req.Names != "" && !isWanted
	})
	slices.SortFunc(names, func(a, b string) int { return strings.Compare(cat.Called(a), cat.Called(b)) })
	if req.Limit > 0 && len(names) > req.Limit {
		return names[:req.Limit], cat.Called(names[req.Limit-1])
	}
	return names, ""
}

// summarizeEnvironment returns the brief view of an environment: its labels, lock,
// holds and canary, whether it is open, its live artifacts without their sources, and
// whether those are uncertain.
func (s *Service) summarizeEnvironment(name string) events.EnvironmentView {
	e, def := s.o.Index.Environment(name), s.o.Definitions.Current().Environments[name]
	full, door, history := s.environmentView(name, e), s.admissionStatus(name, e), e.Versions(def)
	v := events.EnvironmentView{Name: s.displayName(name), Undefined: def == nil, Holder: full.Holder, Holds: full.Holds, Open: door.Open, Canary: newCanaryView(history)}
	if !door.Open {
		v.Closure, v.Until = &door.Closure, optionalTime(door.Until)
	}
	if def != nil {
		v.Labels = def.Metadata.Labels
	}
	for _, l := range history.Live {
		v.Live = append(v.Live, events.ArtifactView{Name: l.Name, Artifact: l.Ref})
	}
	full.Live = v.Live
	v.Uncertain = s.workers.uncertainty(name, &full, history)
	return v
}

// describeEnvironment returns the current view of an environment.
func (s *Service) describeEnvironment(name string) events.EnvironmentView {
	e := s.o.Index.Environment(name)
	v := s.environmentView(name, e)
	d := s.admissionStatus(name, e)
	v.Open, v.Closed, v.Until = d.Open, d.Reason, optionalTime(d.Until)
	if !d.Open {
		v.Closure = &d.Closure
	}
	v.Name, v.Undefined = s.displayName(name), s.o.Definitions.Current().Environments[name] == nil
	if def := s.o.Definitions.Current().Environments[name]; def != nil {
		v.Description, v.Labels = def.Metadata.Description, def.Metadata.Labels
		if f, ok := env.NextFreeze(def.Spec.Windows, time.UnixMilli(s.o.Partitions.OnWall())); ok {
			v.Freeze = &events.FreezeView{From: f.From, To: f.To, Reason: f.Reason}
		}
	}
	history := e.Versions(s.o.Definitions.Current().Environment(name))
	v.Canary = newCanaryView(history)
	for _, l := range history.Live {
		v.Live = append(v.Live, artifactView(l.Artifact))
	}
	slices.SortStableFunc(v.Live, func(a, b events.ArtifactView) int { return strings.Compare(a.Name, b.Name) })
	if t := s.workers.findDeployedTarget(name, &v); t != nil && !t.Unobserved {
		v.Instances, v.Healthy, v.Restarts = t.Instances, t.Healthy, t.Restarts
		v.SupervisorOutdated = t.SupervisorOutdated
	}
	v.Drift, v.Uncertain = s.workers.describeDrift(name, &v), s.workers.uncertainty(name, &v, history)
	return v
}

// addRunDetails adds details from the runs that deployed to, wait for or have locked
// an environment, as far as they are readable.
func (s *Service) addRunDetails(ctx context.Context, name string, v *events.EnvironmentView, reads func(workflow string) bool) {
	e := s.o.Index.Environment(name)
	if e == nil {
		return
	}
	v.Deployed = s.newDeploymentLog(ctx, name, e).deployedView(reads)
	for _, id := range v.Queue[:min(len(v.Queue), maxDescribedQueuedRuns)] {
		if line, ok := s.o.Index.Run(id); ok && reads(line.Workflow) {
			if r, _, err := s.readLastRecord(ctx, line); err == nil && r.ID != "" {
				v.Queued = append(v.Queued, r)
			}
		}
	}
	if line, ok := s.o.Index.Run(v.Holder); ok && line.Status == run.StatusDone {
		if _, st, err := s.readLastRecord(ctx, line); err == nil && st != nil {
			v.Kept = st.Kept[e.Name]
		}
	}
}

// maxDescribedQueuedRuns is how many runs in a queue are described.
const maxDescribedQueuedRuns = 20

// removedEnvironmentWarnings returns warnings about the runs that use environments
// that a change removes.
func (s *Service) removedEnvironmentWarnings(changes []events.Definition, known func(string) string) (texts []string) {
	for _, def := range changes {
		if def.Kind != "Environment" || def.Change != "removed" {
			continue
		}
		v := s.environmentView(def.Name, s.o.Index.Environment(known(def.Name)))
		if v.Holder != "" {
			texts = append(texts, fmt.Sprintf("Environment %s is removed while run %s has its lock: work in progress there continues, and nothing new starts", def.Name, v.Holder))
		}
		if len(v.Queue) > 0 {
			texts = append(texts, fmt.Sprintf("Environment %s is removed, so these runs that wait for it will fail when their turn comes: %s", def.Name, strings.Join(v.Queue, ", ")))
		}
	}
	return texts
}

// admissionStatus returns whether an environment is open for deployments now.
func (s *Service) admissionStatus(name string, e *env.Environment) env.Door {
	at := env.Environment{Name: name, Now: s.o.Partitions.OnWall()}
	if e != nil {
		at.Holds = slices.DeleteFunc(slices.Clone(e.Holds), func(h env.Hold) bool { return h.Until > 0 && h.Until <= at.Now })
	}
	return at.Door(s.o.Definitions.Current().Environments[name])
}

func optionalTime(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(t.UTC())
}

func optionalTimeFromMillis(ms int64) *time.Time {
	if ms == 0 {
		return nil
	}
	return new(time.UnixMilli(ms).UTC())
}

// queuedRuns returns the runs that wait in a lock queue, in order. It omits runs that
// have ended, whose requests stay in the queue until they decline the grant.
func (s *Service) queuedRuns(l *env.Line) (ids []string) {
	for _, q := range l.Queue {
		if line, ok := s.o.Index.Run(q.Run); !ok || line.Status != run.StatusDone {
			ids = append(ids, q.Run)
		}
	}
	return ids
}

func (s *Service) environmentView(name string, e *env.Environment) events.EnvironmentView {
	v := events.EnvironmentView{Name: name}
	if e == nil {
		return v
	}
	if h := e.Holder; h != nil {
		v.Holder, v.Grant, v.Since = h.Run, h.Grant, optionalTimeFromMillis(h.Since)
	}
	v.Queue = s.queuedRuns(&e.Line)
	for _, h := range e.Holds {
		v.Holds = append(v.Holds, events.HoldView{ID: h.ID, By: h.By, Reason: h.Reason, At: *optionalTimeFromMillis(h.At), Until: optionalTimeFromMillis(h.Until)})
	}
	if d := e.Deployed; d != nil {
		v.Artifact, v.Run, v.URL, v.At, v.Commit = d.Artifact, d.Run, d.URL, optionalTimeFromMillis(d.At), d.Source.Commit
		if d.Artifact == "" { // a stopped application has no URL
			v.URL = ""
		}
	}
	return v
}

func (s *Service) freeEnvironment(ctx context.Context, who Principal, req events.FreeEnvironment) (a events.Answer, err error) {
	if err := s.checkScopedPermission(who, record.InEnvFree, req.Environment); err != nil {
		return a, err
	}
	state, _, err := s.o.Owner.State(ctx, record.Environment, req.Environment)
	if err != nil {
		return a, err
	}
	e, _ := state.(*env.Environment)
	if e == nil && s.o.Definitions.Current().Environment(req.Environment) == nil {
		return a, s.environmentNotFound(req.Environment)
	}
	if e == nil {
		return a, requestErrorf(events.CodeConflict, "environment %s is not locked", s.displayName(req.Environment))
	}
	// Check the lock holder only if there is one and the caller has permission.
	// Otherwise pass the command on, so that the environment can recognize a retry or
	// deny the command.
	if h := e.Holder; h != nil && s.hasPermission(who, workflows.ActEnvFree, workflows.EnvironmentOf(req.Environment)) {
		st, err := s.loadRunState(ctx, h.Run)
		if err != nil {
			return a, err
		}
		if st != nil && !st.Done() {
			return a, requestErrorf(events.CodeConflict, "run %s has the lock of environment %s and is still running; cancel it first", h.Run, s.displayName(req.Environment))
		}
	}
	return s.sendCommand(ctx, who, record.Environment, req.Environment, record.Input{ID: who.Name + ":" + req.ID, Kind: record.InEnvFree,
		Hold: &events.HoldEnvironment{ID: req.ID, Environment: req.Environment, Reason: req.Reason}}), nil
}

// holdHandler returns the handler that sets or removes holds on an environment.
func holdHandler(kind string) func(*Service, context.Context, Principal, events.HoldEnvironment) (events.Answer, error) {
	return func(s *Service, ctx context.Context, who Principal, req events.HoldEnvironment) (a events.Answer, err error) {
		if err := s.checkScopedPermission(who, kind, req.Environment); err != nil {
			return a, err
		}
		if err := s.checkEnvironmentExists(req.Environment); err != nil {
			return a, err
		}
		return s.sendCommand(ctx, who, record.Environment, req.Environment, record.Input{ID: who.Name + ":" + req.ID, Kind: kind, Hold: &req}), nil
	}
}

// checkEnvironmentExists returns an error if an environment is not defined and was
// never used.
func (s *Service) checkEnvironmentExists(environment string) error {
	if s.o.Index.Environment(environment) == nil && s.o.Definitions.Current().Environment(environment) == nil {
		return s.environmentNotFound(environment)
	}
	return nil
}

func (s *Service) environmentNotFound(name string) error {
	return unknownNameError(events.MissingEnvironment, name, s.o.Definitions.Current().Environments)
}

// unknownNameError returns the error for an undefined name, and suggests the closest
// defined one.
func unknownNameError[T any](kind, name string, defined map[string]T) error {
	near := workflows.Nearest(name, slices.Sorted(maps.Keys(defined)))
	if near != "" {
		near = "; did you mean " + near + "?"
	}
	return notFoundErrorf(kind, "%s %q not found%s", kind, name, near)
}

// checkScopedPermission enforces the stricter environment permissions that apply
// when a source of definitions owns the installation. The environment aggregate
// cannot enforce them, because it does not know the owner and always uses the broad
// legacy scope. kind is the kind of command.
func (s *Service) checkScopedPermission(who Principal, kind, environment string) error {
	action := actionByInputKind[kind]
	if s.o.Definitions.Owner() == "" || s.hasPermission(who, action, workflows.EnvironmentOf(environment)) {
		return nil
	}
	return requestErrorf(events.CodeDenied, "%s is not allowed to %s %s: %s", who.Name, commandPhrases[kind], s.displayName(environment), s.denialReason(who, action, workflows.EnvironmentOf(environment)))
}

func (s *Service) breakGlass(ctx context.Context, who Principal, req events.BreakGlass) (events.Answer, error) {
	return s.sendRunCommand(ctx, who, req.ID, &req.Run, record.Input{Kind: record.InBreakGlass, Glass: &req})
}
