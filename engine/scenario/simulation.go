package scenario

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// mainRunID is the ID of the run under test in every scenario.
const mainRunID = "scenario"

// simulation holds all state while a scenario runs. Times are Unix milliseconds.
type simulation struct {
	catalog         *workflows.Catalog
	scenario        *workflows.Scenario
	spec            *workflows.ScenarioSpec
	start           int64
	now             int64
	until           time.Duration // when to stop; negative runs to the end
	aggregates      []*aggregate
	aggregatesByKey map[[2]string]*aggregate
	jobs            []scheduledJob // sorted by time, priority and sequence number
	jobSeq          int
	inputCount      int
	idleDeadlines   int // consecutive deadlines without progress

	secrets     map[string]string // secret input values by mask
	answersUsed map[string]int    // number of scripted results consumed, by task path
	attempts    map[string]*taskAttempt
	factsSent   map[*aggregate]bool // runs that have received the scenario's facts

	startError      string       // why the run did not start
	rejectedActions map[int]bool // indexes in spec.people of the actions that were rejected

	failures  []Failure
	timeline  []Moment
	effects   []Effect
	notified  map[string]int
	statePath []string
	trace     executionTrace
}

// aggregate is a run, environment or concurrency key in a simulation.
type aggregate struct {
	typ, id         string
	pathPrefix      string // for a child run, the parent's state path followed by a dot
	defs            run.Definitions
	state           any // *run.State, *env.Environment, …; nil before the first input
	version         int64
	ignoredDeadline int64 // a deadline whose timer changed nothing, so it is not fired again
}

// scheduledJob is a function to call at a virtual time.
type scheduledJob struct {
	at       int64
	priority int // among simultaneous jobs, lower runs first
	seq      int
	do       func()
}

// Priorities of simultaneous jobs.
const (
	priorityWorker = iota
	priorityEvent
	priorityUser
)

func newSimulation(c *workflows.Catalog, s *workflows.Scenario) *simulation {
	w := &simulation{scenario: s, spec: &s.Spec, aggregatesByKey: map[[2]string]*aggregate{}, answersUsed: map[string]int{}, attempts: map[string]*taskAttempt{},
		factsSent: map[*aggregate]bool{}, notified: map[string]int{}, trace: executionTrace{states: map[string]bool{}, transitions: map[string]bool{}}, rejectedActions: map[int]bool{}}
	w.catalog = withAuthors(c, s.Spec.Facts.Authors)
	w.start = defaultStartTime.UnixMilli()
	if at, err := events.ParseTime(s.Spec.Start); err == nil {
		w.start = at.UnixMilli()
	}
	w.now = w.start
	return w
}

// withAuthors returns a catalog in which every author's Git identity maps to a user.
func withAuthors(c *workflows.Catalog, authors []string) *workflows.Catalog {
	users := map[string]*workflows.User{}
	for _, name := range authors {
		if c.UserByIdentity("git:"+name) == "" {
			who := c.Person(name)
			if users[who] == nil {
				users[who] = &workflows.User{}
			}
			users[who].Identities = append(users[who].Identities, "git:"+name)
		}
	}
	if len(users) == 0 {
		return c
	}
	extended := *c
	extended.Roles = append(slices.Clone(c.Roles), &workflows.Roles{Metadata: workflows.Metadata{Name: "scenario"}, Spec: workflows.RolesSpec{Users: users}})
	return &extended
}

// scheduleAfterStart schedules do for a time relative to the start of the scenario.
func (w *simulation) scheduleAfterStart(after time.Duration, priority int, do func()) {
	w.scheduleAt(w.start+after.Milliseconds(), priority, do)
}

func (w *simulation) scheduleAt(at int64, priority int, do func()) {
	w.jobSeq++
	j := scheduledJob{at: max(at, w.now), priority: priority, seq: w.jobSeq, do: do}
	i, _ := slices.BinarySearchFunc(w.jobs, j, func(a, b scheduledJob) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.priority, b.priority), cmp.Compare(a.seq, b.seq))
	})
	w.jobs = slices.Insert(w.jobs, i, j)
}

// mainRun returns the aggregate of the run under test, or nil if there is none.
func (w *simulation) mainRun() *aggregate { return w.aggregatesByKey[[2]string{record.Run, mainRunID}] }

func (a *aggregate) runState() *run.State {
	if a == nil {
		return nil
	}
	s, _ := a.state.(*run.State)
	return s
}

// getOrCreateAggregate returns the aggregate with the given type and ID. A new one
// has no state yet.
func (w *simulation) getOrCreateAggregate(typ, id string) *aggregate {
	name := [2]string{typ, id}
	a := w.aggregatesByKey[name]
	if a == nil {
		a = &aggregate{typ: typ, id: id}
		w.aggregatesByKey[name] = a
		w.aggregates = append(w.aggregates, a)
	}
	return a
}

// runToCompletion processes jobs and deadlines in order until none remain or a limit
// is reached.
func (w *simulation) runToCompletion() {
	for w.inputCount < maxInputs {
		a, due := w.nextDeadline()
		next := due
		if len(w.jobs) > 0 && (a == nil || w.jobs[0].at <= due) {
			next = w.jobs[0].at
		} else if a == nil || w.idleDeadlines >= maxIdleDeadlines || len(w.jobs) == 0 && w.mainRunIdle() {
			return
		}
		if w.until >= 0 && next > w.start+w.until.Milliseconds() {
			w.now = w.start + w.until.Milliseconds()
			return
		}
		w.now = max(w.now, next)
		if len(w.jobs) > 0 && w.jobs[0].at <= next {
			do := w.jobs[0].do
			w.jobs = w.jobs[1:]
			w.idleDeadlines = 0
			do()
			continue
		}
		w.idleDeadlines++
		before := a.version
		w.sendInput(a, record.Input{ID: "timer", Kind: record.InTimer, By: "engine"})
		if a.version == before {
			a.ignoredDeadline = due
		}
	}
	w.addFailure("", "the scenario did not finish after %d inputs", maxInputs)
}

// mainRunIdle reports whether the main run has finished and has nothing in progress.
func (w *simulation) mainRunIdle() bool {
	s := w.mainRun().runState()
	return s == nil || s.Idle()
}

// nextDeadline returns the aggregate with the earliest deadline, and that deadline.
func (w *simulation) nextDeadline() (*aggregate, int64) {
	var first *aggregate
	var at int64
	for _, a := range w.aggregates {
		waits, ok := a.state.(interface{ NextDeadline() int64 })
		if !ok {
			continue
		}
		if d := waits.NextDeadline(); d > 0 && d != a.ignoredDeadline && (first == nil || d < at) {
			first, at = a, d
		}
	}
	return first, at
}

// sendInput applies an input to an aggregate and then delivers all resulting
// messages between aggregates.
func (w *simulation) sendInput(a *aggregate, in record.Input) record.Answer {
	answer := w.applyInput(a, in)
	for w.inputCount < maxInputs && w.deliverNextMessage() {
	}
	return answer
}

// applyInput passes one input to an aggregate and records the result.
func (w *simulation) applyInput(a *aggregate, in record.Input) record.Answer {
	w.inputCount++
	var state any
	var emitted []record.Emitted
	var answer record.Answer
	switch a.typ {
	case record.Run:
		return w.applyRunInput(a, in)
	case record.Environment:
		prev, _ := a.state.(*env.Environment)
		t := env.StepEnvironment(w.catalog, a.id, prev, a.version+1, in, w.now)
		if t.Record {
			state = t.State
		}
		emitted, answer = t.Events, t.Answer
	case record.Key:
		prev, _ := a.state.(*env.Key)
		t := env.StepKey(a.id, prev, in, w.now)
		if t.Record {
			state = t.State
		}
		emitted, answer = t.Events, t.Answer
	default:
		return record.Answer{Status: events.StatusError, Code: events.CodeNotFound, Reason: "scenarios do not support aggregates of type " + a.typ}
	}
	if state != nil {
		a.state, a.version, a.ignoredDeadline = state, a.version+1, 0
	}
	w.recordEvents("", emitted)
	return answer
}

func (w *simulation) applyRunInput(a *aggregate, in record.Input) record.Answer {
	if a.defs.Workflow == nil {
		if in.Kind != record.InStart {
			// The other runs in a scenario are stubs without state, so report every message to
			// them as applied.
			return record.Answer{Status: events.StatusApplied}
		}
		wf := w.catalog.Workflows[in.Start.Workflow]
		if wf == nil {
			return record.Answer{Status: events.StatusError, Code: events.CodeNotFound, Reason: fmt.Sprintf("workflow %q not found", in.Start.Workflow)}
		}
		a.defs = run.Definitions{Workflow: wf, Kinds: w.catalog.Kinds, Now: w.catalog}
		if p := in.Start.Parent; p != nil {
			a.pathPrefix = w.getOrCreateAggregate(record.Run, p.Run).pathPrefix + p.Path + "."
		}
	}
	prev := a.runState()
	if in.Start != nil { // fill in the fields of a start input that the real engine would set
		in.Start = new(*in.Start)
		in.Start.Core, in.Start.Quotes = run.CoreVersion, true
	}
	in.Deployed, in.LiveNames = w.liveVersions(a.defs, prev), w.liveNames(a.defs)
	t := run.Step(a.defs, prev, a.version+1, in, w.now)
	if !t.Record {
		return t.Answer
	}
	a.state, a.version, a.ignoredDeadline = t.State, a.version+1, 0
	w.trace.recordStep(a.defs, prev, &t)
	w.recordEvents(a.pathPrefix, t.Events)
	for _, task := range t.Tasks {
		w.idleDeadlines = 0
		w.scheduleAt(w.now, priorityWorker, func() { w.startAttempt(a, task) })
	}
	w.stopUnwantedAttempts(a)
	return t.Answer
}

// deliverNextMessage delivers the first pending outbox message and its response. It
// returns false if there is none.
func (w *simulation) deliverNextMessage() bool {
	for _, a := range w.aggregates {
		var out []record.Send
		switch s := a.state.(type) {
		case *run.State:
			out = s.Outbox
		case *env.Environment:
			out = s.Outbox
		case *env.Key:
			out = s.Outbox
		}
		if len(out) == 0 {
			continue
		}
		m := out[0]
		answer := record.Answer{Status: events.StatusError, Reason: fmt.Sprintf("the scenario exceeds the limit of %d runs", maxRuns)}
		if len(w.aggregates) < maxRuns || w.aggregatesByKey[[2]string{m.To, m.ID}] != nil {
			answer = w.applyInput(w.getOrCreateAggregate(m.To, m.ID), m.Input)
		}
		w.applyInput(a, record.Input{ID: m.Input.ID + "/answer", Kind: record.InSendAnswer, By: "engine",
			Sent: &record.Sent{ID: m.Input.ID, Status: answer.Status, Reason: answer.Reason}})
		return true
	}
	return false
}

// recordEvents adds events to the timeline, and updates the state path and the
// notification counts.
func (w *simulation) recordEvents(path string, emitted []record.Emitted) {
	for _, e := range emitted {
		if isNotificationTaskEvent(e) {
			continue // the notification has its own event
		}
		w.timeline = append(w.timeline, Moment{At: w.elapsed(), Run: strings.TrimSuffix(path, "."), Event: e})
		switch e.Type {
		case events.StateEntered:
			w.idleDeadlines = 0
			if path == "" {
				w.statePath = append(w.statePath, e.Data.State)
			}
		case events.Notification, events.NotificationCollected:
			if e.Data.Reason == "" { // reminders are not counted, because workflows do not guarantee their number
				w.notified[e.Data.Channel]++
			}
		}
	}
}

// isNotificationTaskEvent reports whether an event belongs to the task that delivers
// a notification.
func isNotificationTaskEvent(e record.Emitted) bool {
	n, ok := strings.CutPrefix(e.Data.State, "notify.")
	_, err := strconv.Atoi(n)
	return ok && err == nil && e.Data.Kind == "notify"
}

// addNote adds a timeline entry for something that has no event.
func (w *simulation) addNote(path, format string, args ...any) {
	w.timeline = append(w.timeline, Moment{At: w.elapsed(), Run: strings.TrimSuffix(path, "."), Text: fmt.Sprintf(format, args...)})
}

func (w *simulation) elapsed() time.Duration { return time.Duration(w.now-w.start) * time.Millisecond }

// addFailure records a failure at the given YAML path of the scenario.
func (w *simulation) addFailure(path, format string, args ...any) {
	w.failures = append(w.failures, Failure{Pos: w.scenario.Origin.Place(path), Text: fmt.Sprintf(format, args...)})
}

// buildResult summarizes the current state of the simulation.
func (w *simulation) buildResult() *Result {
	r := &Result{Scenario: w.scenario, Story: w.timeline, Path: w.statePath, Effects: w.effects, Notified: w.notified, Took: w.elapsed(),
		trace: w.trace, sim: w}
	for _, a := range w.aggregates {
		s := a.runState()
		if s == nil || s.Done() {
			continue
		}
		for _, reason := range run.Why(a.defs, s, w.now) {
			reason.State = a.pathPrefix + reason.State
			r.Waiting = append(r.Waiting, reason)
		}
	}
	if s := w.mainRun().runState(); s != nil {
		r.At, r.Outputs = s.At, s.Outputs
		if s.Done() {
			r.Outcome, r.Took = s.Outcome, time.Duration(s.EndedAt-w.start)*time.Millisecond
		}
	}
	r.Failures = w.failures
	return r
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
