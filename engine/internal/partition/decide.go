package partition

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/wire"
)

// decide runs a command through the aggregate's state machine and appends the
// resulting record. It reports whether an append is in flight; if not, the job has
// received its response.
func (p *partition) decide(k key, q *queue, j *job) (waits bool) {
	r, next, answer, err := p.step(k, q, j.in)
	if poison := new(panicError); errors.As(err, &poison) && j.in.Kind == record.InEvent && j.in.Bad == "" {
		// A bad event must not block the events after it.
		j.in.Event, j.in.Bad = nil, err.Error()
		r, next, answer, err = p.step(k, q, j.in)
	}
	if err != nil {
		j.reply(errorAnswer(err))
		return false
	}
	if r == nil {
		if j.in.Kind == record.InTimer { // the deadline was removed from the heap, and a later one may be pending
			if s, ok := q.state.(summarized); ok {
				p.watchAndDeliver(k, s.Summary(), q.state)
			}
		}
		j.reply(answer)
		return false
	}
	stored, err := r.Encode()
	if err != nil {
		j.reply(events.Answer{Status: events.StatusError, Code: events.CodeInternal, Reason: err.Error()})
		return false
	}
	p.append(&write{k: k, q: q, j: j, r: r, next: next, answer: answer,
		subject: q.subject, stored: stored, hash: record.Hash(stored), v: q.v, head: q.head})
	return true
}

// handleStoreError returns the response for a record that could not be stored, and
// drops the partition if it was taken over.
func (p *partition) handleStoreError(err error) events.Answer {
	switch {
	case errors.Is(err, errTaken):
		p.o.dropLost(p, err)
	case errors.Is(err, journal.ErrFull):
		err = p.o.full(err)
	case errors.Is(err, journal.ErrTooLarge):
		err = fmt.Errorf("the command is too large to record: %w", err)
	}
	return errorAnswer(err)
}

// full returns a human-readable error for a full store.
func (o *Owner) full(err error) error {
	if o.o.Full != nil {
		if why := o.o.Full(); why != nil {
			return &fullError{why}
		}
	}
	return &fullError{err}
}

// fullError reports that nothing was stored because the store is full.
type fullError struct{ why error }

func (e *fullError) Error() string {
	return "nothing was stored: " + e.why.Error()
}
func (e *fullError) Unwrap() error { return journal.ErrFull }

// panicError reports that the core panicked on a command.
type panicError struct{ what string }

func (e *panicError) Error() string { return e.what }

// step applies an input to the aggregate's state machine. r is nil if there is
// nothing to store. A panic becomes an error, so that one bad command does not
// affect others.
func (p *partition) step(k key, q *queue, in record.Input) (r *record.Record, next any, answer events.Answer, err error) {
	defer func() {
		if x := recover(); x != nil {
			p.o.o.Log.Error("panic while processing a command", "aggregate", k.agg, "id", k.id, "input", in.Kind, "panic", x, "stack", string(debug.Stack()))
			r, next, err = nil, nil, &panicError{fmt.Sprintf("the engine failed to process %s for %s %s: %v", in.Kind, k.agg, k.id, x)}
		}
	}()
	o, now := p.o, p.now()
	r = &record.Record{Aggregate: k.agg, ID: k.id, V: q.v + 1, Prev: q.head, T: now, Engine: o.o.Instance, Core: run.CoreVersion, In: in}
	if wall := o.clock.wallTime(); onCalendar(k.agg) && now-wall > maxDrift.Milliseconds() {
		r.In.Clock = wall
	}
	var ans record.Answer
	var recorded bool
	var at int64
	switch k.agg {
	case record.Run:
		prev, _ := q.state.(*run.State)
		if prev == nil && in.Kind != record.InStart {
			return nil, nil, events.Answer{Status: events.StatusError, Code: events.CodeNotFound, Reason: "run " + k.id + " not found"}, nil
		}
		d, err := o.definitions(prev, in)
		if err != nil {
			return nil, nil, answer, err
		}
		if in.Start != nil {
			r.In.Start = new(*in.Start)
			r.In.Start.Core, r.In.Start.URL, r.In.Start.Slim, r.In.Start.Quotes = run.CoreVersion, o.o.URL, true, true
			if in.Start.Beat == 0 {
				r.In.Start.Beat, r.In.Start.BeatLimit = o.o.Beat.Milliseconds(), o.o.BeatOut.Milliseconds()
			}
		}
		if in.Start != nil && prev == nil && o.o.Index != nil {
			r.In.Start.Running, r.In.Start.Beside = o.deployedSources(d, in.Start.Parent)
		}
		if in.Kind == record.InRetry && prev != nil && o.o.Index != nil {
			r.In.Live = o.liveDeployments(d)
		}
		if o.o.Versions != nil {
			o.addVersions(d, prev, &r.In)
			r.In.Merges = run.MissingMerges(d, prev, r.In, o.o.Versions.Openers)
			r.In.Regressions = run.FindRegressions(d, prev, r.In, o.liveVersions)
			o.addIdentifications(prev, &r.In)
		}
		if prev != nil {
			r.T = max(now, prev.Now)
		}
		if prev != nil && in.Kind == record.InTimer {
			r.In.Workers = o.countWorkers(prev.NotTaken(r.T))
		}
		t := run.Step(d, prev, r.V, r.In, r.T)
		r.Catalog = d.Now.Digest
		r.Decisions, r.Events, r.Tasks = t.Decisions, t.Events, t.Tasks
		ans, recorded, at, next = t.Answer, t.Record, t.At, t.State
	default:
		cat := o.o.Catalogs.Current()
		if k.agg == record.Schedule && in.Kind == record.InTimer {
			r.In.Commit = new(env.CommitOf(cat, k.id))
		}
		r.In.StoreMerge = in.Kind == record.InEvent
		t, err := env.Step(cat, k.agg, k.id, q.state, r.V, r.In, now)
		if err != nil {
			return nil, nil, answer, err
		}
		if k.agg != record.Key {
			r.Catalog = cat.Digest
		}
		r.Decisions, r.Events = t.Decisions, t.Events
		ans, recorded, next = t.Answer, t.Record, t.State
	}
	answer = events.Answer{Status: ans.Status, Code: ans.Code, Reason: ans.Reason, Record: at}
	if !recorded {
		return nil, nil, answer, nil
	}
	r.Answer = ans
	r.Summary = new(next.(summarized).Summary())
	r.State, err = encode(next)
	return r, next, answer, err
}

// encode returns the JSON encoding of a state.
func encode(state any) ([]byte, error) {
	if a, ok := state.(wire.Appender); ok {
		return a.AppendJSON(make([]byte, 0, 2048))
	}
	return json.Marshal(state)
}

// deployedSources returns the source deployed in each environment that a workflow or
// its parent run deploys to, and the sources deployed there from other repositories.
func (o *Owner) deployedSources(d run.Definitions, parent *record.Parent) (found map[string]record.Source, beside map[string][]record.Source) {
	found, beside = map[string]record.Source{}, map[string][]record.Source{}
	names := run.Enters(d.Workflow, d.Now)
	if parent != nil {
		names = slices.Concat(append(parent.Deploys, names)...)
	}
	for _, name := range names {
		dep := o.o.Index.Deployed(name)
		if dep == nil || dep.Source.Commit == "" {
			continue
		}
		found[name] = dep.Source
		if beside[name] != nil {
			continue
		}
		for _, s := range o.o.Index.Sources(name) {
			known := func(k record.Source) bool { return run.SameRepository(k.Repository, s.Repository) }
			if !known(dep.Source) && !slices.ContainsFunc(beside[name], known) && len(beside[name]) < maxOtherRepositories {
				beside[name] = append(beside[name], s)
			}
		}
	}
	return found, beside
}

// maxOtherRepositories limits how many other repositories are listed per environment.
const maxOtherRepositories = 20

// liveDeployments returns the current deployments of the environments that a workflow
// deploys to.
func (o *Owner) liveDeployments(d run.Definitions) map[string]*record.Deployment {
	found := map[string]*record.Deployment{}
	for _, name := range run.Enters(d.Workflow, d.Now) {
		if dep := o.o.Index.Deployed(name); dep != nil {
			found[name] = dep
		}
	}
	return found
}

// addVersions adds to a run's input the live versions that the run may read, and the
// marks that flag any artifacts it could deploy as bad.
func (o *Owner) addVersions(d run.Definitions, prev *run.State, in *record.Input) {
	in.Deployed, in.Marks, in.LiveNames = nil, nil, nil
	for _, name := range d.Now.PlannedWithNames(d.Workflow, d.Kinds) {
		if in.LiveNames == nil {
			in.LiveNames = map[string]map[string]string{}
		}
		in.LiveNames[name] = o.o.Versions.Environment(name).LiveNames()
	}
	for _, name := range run.UnreadEnvironments(d, prev) {
		if in.Deployed == nil {
			in.Deployed = map[string]record.Values{}
		}
		in.Deployed[name] = o.o.Versions.Environment(d.Now.Known(name)).Scope()
	}
	if o.o.Versions.HasMarks() {
		for _, digest := range run.LockedArtifacts(d, prev, *in) {
			in.Marks = append(in.Marks, o.o.Versions.MarksOn(digest)...)
		}
	}
}

// liveVersions returns the versions of an environment, or nil if it has none.
func (o *Owner) liveVersions(name string) *record.Versions {
	e := o.o.Versions.Environment(name)
	if e == nil || e.History == nil {
		return nil
	}
	return &record.Versions{Live: e.History.Live, RolledBack: e.History.RolledBack}
}

// addIdentifications adds to a run's input the identifications of its authors that are
// newer than those that it has.
func (o *Owner) addIdentifications(prev *run.State, in *record.Input) {
	if in.Kind == record.InIdentify {
		return
	}
	in.Identified = nil
	for _, author := range run.AuthorsToLookUp(prev, *in) {
		if id := o.o.Versions.Identification(author); id.V > 0 && (prev == nil || id.V > prev.Identified[author].V) {
			in.Identified = append(in.Identified, id)
		}
	}
}

// countWorkers returns the number of live workers for each pool and kind whose tasks
// were not picked up in time.
func (o *Owner) countWorkers(late [][2]string) map[string]int {
	if len(late) == 0 || o.o.Workers == nil {
		return nil
	}
	found := map[string]int{}
	for _, t := range late {
		if n, known := o.o.Workers.Serving(t[0], t[1]); known {
			found[t[0]+"/"+t[1]] = n
		}
	}
	return found
}

// trace logs a record's progress at debug level. Tests kill the engine at these
// points.
func (o *Owner) trace(what string, k key, v int64) {
	o.o.Log.LogAttrs(o.ctx, slog.LevelDebug, what, slog.String("aggregate", k.agg), slog.String("id", k.id), slog.Int64("record", v))
}

// definitions returns the definitions that apply to a run. prev is nil for a new run.
func (o *Owner) definitions(prev *run.State, in record.Input) (run.Definitions, error) {
	now := o.o.Catalogs.Current()
	pinned, name := now, ""
	if prev != nil {
		name = prev.Workflow
		if prev.Catalog != now.Digest {
			var err error
			if pinned, err = o.o.Catalogs.ByDigest(prev.Catalog); err != nil {
				return run.Definitions{}, fmt.Errorf("load the definitions that the run started with: %w", err)
			}
		}
	} else if in.Start != nil {
		name = in.Start.Workflow
		if pin := in.Start.Catalog; pin != "" && pin != now.Digest { // a child run uses the same definitions as its parent
			var err error
			if pinned, err = o.o.Catalogs.ByDigest(pin); err != nil {
				return run.Definitions{}, fmt.Errorf("load the definitions for the new run: %w", err)
			}
		}
	}
	wf := pinned.Workflows[name]
	if wf == nil {
		return run.Definitions{}, &unknownWorkflow{name}
	}
	return run.Definitions{Workflow: wf, Kinds: pinned.Kinds, Now: now, Pinned: pinned}, nil
}

type unknownWorkflow struct{ name string }

func (e *unknownWorkflow) Error() string {
	return fmt.Sprintf("workflow %q not found; list the available workflows with penstock definitions", e.name)
}
