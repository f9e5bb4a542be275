// Package reference is a second, deliberately simple and slow implementation of run
// semantics. It keeps no state between calls: Tell replays all inputs from the
// beginning, and the run waits wherever they end.
//
// It is written from the specification (docs/semantics.md, docs/language.md) and is
// independent of package run, so agreement between the two is unlikely to be an
// accident. It covers tasks and retries, joins, gates, approvals, waits, events,
// forEach, transitions, pauses, cancellation, compensation, stepped deployments and
// their analyses, and flag releases. Locks are assumed to be granted immediately.
// Environment rules, child runs, and notifications are not modeled.
package reference

import (
	"context"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workflows"
)

// Input is an external event applied to a run.
type Input struct {
	Kind      string // take, finish, lost, timer, approve, reject, cancel, pause, resume, event, or off and on for the flag
	At        int64  // milliseconds
	By        string // the worker or user
	Task      int    // for take, finish, and lost: the attempt's index in Story.Tasks
	Outcome   string // for finish
	Code      string // for finish: the error code
	Retryable bool
	Undone    bool           // for finish: the worker reports that it left no changes
	Outputs   map[string]any // for finish
	Type      string         // for event
	Data      map[string]any // for event
}

// Step is one visit to a state.
type Step struct {
	State   string
	Visit   int
	Outcome string
}

// Story is the history and current status of a run.
type Story struct {
	Path    []Step
	Tasks   []string // paths of all published attempts, in order
	Outcome string   // the run's outcome, once it is known
	Done    bool
	Waits   []string // wait reasons: "worker s1", "task s1", "timer s1", "approval s1", "event s1", "held s1"
	Next    int64    // the earliest deadline, or 0 if there is none
}

// Tell replays inputs on a run of w that the user by started at time start, and
// returns the result. backoff returns the retry time of a failed attempt, which the
// specification leaves random. Attempts are numbered as in Input.Task.
func Tell(w *workflows.Workflow, c *workflows.Catalog, by string, start int64, inputs []Input, backoff func(attempt int) int64) (s *Story) {
	t := &teller{w: w, c: c, by: by, start: start, now: start, inputs: inputs, backoff: backoff, visits: map[string]int{}, values: map[string]any{}, story: &Story{}}
	defer func() {
		if r := recover(); r != nil && r != theEnd {
			panic(r)
		}
		t.waits()
		s = t.story
	}()
	t.walk()
	return t.story
}

// endOfInputs is the panic value that stops the replay when no input remains.
var theEnd = new(int)

// interpreter holds the state of one call to Tell.
type teller struct {
	w       *workflows.Workflow
	c       *workflows.Catalog
	by      string
	start   int64
	now     int64
	inputs  []Input
	backoff func(int) int64
	story   *Story
	visits  map[string]int
	values  map[string]any
	failed  map[string]any // error of the latest state that did not succeed
	effects []*effect
	here    *work // the current state's work, or the finally tasks
	cancels int
	stops   bool
	paused  bool
	off     bool // the flag has been turned off
}

// effect is a change that may need to be undone.
type effect struct {
	path  string
	state string
	visit int
	undo  *workflows.Undo
	start workflows.Duration
	limit workflows.Duration
	// Fields for deployments: the environment, and whether a step has succeeded, the
	// deployment is complete, or its undo has failed.
	env   string
	there bool
	first bool // there is no previous version
	done  bool
	stuck bool
}

// nextInput consumes one input. If none remains, it ends the replay by panicking.
func (t *teller) read() Input {
	if len(t.inputs) == 0 {
		panic(theEnd)
	}
	in := t.inputs[0]
	t.inputs = t.inputs[1:]
	t.now = in.At
	switch may := t.may(in.By, workflows.ActRunPause); {
	case in.Kind == "pause" && may && !t.stops && t.story.Outcome == "":
		t.paused = true
		t.here.rest()
	case in.Kind == "resume" && may && t.paused:
		t.paused = false
		t.here.goOn()
	case in.Kind == "off":
		t.off = true
		t.here.rest()
	case in.Kind == "on":
		t.off = false
		t.here.goOn()
	}
	return in
}

// runStates follows transitions until the run ends.
func (t *teller) walk() {
	at := t.w.Spec.Initial
	for {
		st := t.w.Spec.States[at]
		t.visits[at]++
		delete(t.values, at)
		t.story.Path = append(t.story.Path, Step{State: at, Visit: t.visits[at]})
		if st.Final != "" {
			t.close(st.Final)
			return
		}
		outcome, to := t.stay(st)
		t.left(outcome)
		switch outcome {
		case "succeeded":
		case "cancelled":
			t.failed = map[string]any{"state": at, "code": outcome, "message": ""}
		default:
			t.failed = map[string]any{"state": at, "code": t.here.code, "message": ""}
		}
		if to == "" {
			switch outcome {
			case "timedOut", "inconclusive":
				outcome = "failed"
			}
			t.close(outcome)
			return
		}
		at = to
	}
}

// setVisitOutcome records how the current visit ended.
func (t *teller) left(outcome string) { t.story.Path[len(t.story.Path)-1].Outcome = outcome }

// finishRun sets the outcome and runs the finally tasks. A canceled run always ends
// as canceled.
func (t *teller) close(outcome string) {
	if t.cancels > 0 {
		outcome = "cancelled"
	}
	t.story.Outcome = outcome
	t.paused = false
	t.here = &work{t: t}
	for i, f := range t.w.Spec.Finally {
		if f.When != nil {
			if holds, err := t.holds(f.When, nil); err == nil && !holds {
				continue
			}
		}
		t.here.begin(finally(i), &f.Activity)
	}
	for !t.here.quiet() {
		in := t.read()
		if in.Kind == "cancel" && t.may(in.By, workflows.ActRunCancel) {
			t.here.stop()
		}
		t.here.take(in)
	}
	t.here = nil
	t.story.Done = true
}

// runState executes a state and returns its outcome and the next state.
func (t *teller) stay(st *workflows.State) (outcome, to string) {
	w := &work{t: t, st: st}
	t.here = w
	w.start()
	for {
		if outcome == "" && (w.asks || !w.doubt && !t.paused) { // an approval can be decided even while the run is paused or held
			if o, code, over := w.over(); over {
				outcome, w.code = o, code
				if w.asks && o == "succeeded" {
					t.values[st.Name] = map[string]any{"approvals": w.words(true)}
				}
				w.asks, w.due = false, 0
			}
		}
		w.held = w.doubt || w.noWay
		if outcome != "" && !w.doubt && !t.paused {
			w.held, w.noWay = false, false
			to, ok := t.arm(st, outcome, w.code)
			if ok {
				return outcome, to
			}
			w.held, w.noWay = true, true // held until an event or a cancellation arrives
			t.left(outcome)
		}
		in := t.read()
		switch arm := t.eventArm(w, in, outcome != ""); {
		case in.Kind == "cancel" && t.may(in.By, workflows.ActRunCancel):
			return "cancelled", t.cancel(w)
		case arm != "":
			t.left(outcome) // keep an outcome that the state had already reached
			if t.leave(w) {
				return "cancelled", t.cancel(w)
			}
			if outcome == "" {
				outcome = "cancelled"
			}
			return outcome, arm
		}
		if outcome == "" {
			w.take(in)
		}
	}
}

// interruptState stops a state's work and waits for it to end. It reports whether
// the run was canceled in the meantime.
func (t *teller) leave(w *work) (cancelled bool) {
	w.stop()
	for !w.quiet() || t.paused {
		in := t.read()
		if in.Kind == "cancel" && t.may(in.By, workflows.ActRunCancel) {
			return true
		}
		w.take(in)
	}
	return false
}

// handleCancel stops a state's work and returns the next state: the onCancel state,
// if there is one and this is the first cancellation.
func (t *teller) cancel(w *work) string {
	t.cancels++
	t.stops, t.paused = true, false
	w.stop()
	for !w.quiet() {
		w.take(t.read()) // a second cancellation is rejected here
	}
	to := t.w.Spec.OnCancel
	if t.cancels > 1 {
		to = ""
	}
	if to == "" {
		w.undoUnfinished()
	}
	t.stops = false
	return to
}

// selectTransition returns the target of the first matching transition, or "" if
// none matches. ok is false if a condition fails to evaluate first.
func (t *teller) arm(st *workflows.State, outcome, code string) (to string, ok bool) {
	for _, a := range st.Arms() {
		if !a.Takes(outcome) {
			continue
		}
		if a.When == nil {
			return a.To, true
		}
		holds, err := t.holds(a.When, map[string]any{"outcome": outcome, "error": map[string]any{"code": code, "message": "", "retryable": false}})
		if err != nil {
			return "", false
		}
		if holds {
			return a.To, true
		}
	}
	return "", true
}

// handleEvent returns the target of the transition that an event triggers, or lets
// the event end a wait. A condition that fails to evaluate holds the run until
// another event is evaluated.
func (t *teller) eventArm(w *work, in Input, over bool) string {
	if in.Kind != "event" || !w.hears(in.Type) {
		return ""
	}
	doubt := w.doubt
	w.doubt = false
	for _, a := range w.st.Events {
		if !workflows.Match(a.Event, in.Type) {
			continue
		}
		if a.When == nil {
			return a.To
		}
		holds, err := t.holds(a.When, map[string]any{"event": event(in)})
		if err != nil {
			w.doubt = doubt || !w.noWay
			return ""
		}
		if holds {
			return a.To
		}
	}
	if w.listens && !w.heard && !over && workflows.Match(w.st.Wait.Event, in.Type) {
		w.hearEvent(in)
	}
	return ""
}

func event(in Input) map[string]any {
	return map[string]any{"type": in.Type, "data": workflows.Normal(in.Data)}
}

// isAllowed reports whether a user has permission for an action.
func (t *teller) may(user, action string) bool {
	return t.c.Allows(t.c.RolesOf(user), action, t.w.Metadata.Name)
}

// evalCondition evaluates e with the standard variables plus extra.
func (t *teller) holds(e *workflows.Expr, extra map[string]any) (bool, error) {
	return e.Bool(context.Background(), t.scope(extra))
}

func (t *teller) scope(extra map[string]any) map[string]any {
	last := t.story.Path[len(t.story.Path)-1]
	run := map[string]any{"startedAt": at(t.start), "requestedBy": t.by, "outcome": t.story.Outcome, "visit": int64(last.Visit), "labels": map[string]any{}}
	if t.failed != nil {
		run["error"] = t.failed
	}
	scope := map[string]any{"inputs": map[string]any{}, "now": at(t.now), "run": run}
	visits := map[string]any{}
	for name := range t.w.Spec.States {
		visits[name] = int64(t.visits[name])
		scope[name] = map[string]any{}
		if v, ok := t.values[name]; ok {
			scope[name] = v
		}
	}
	scope["visits__"] = visits
	for k, v := range extra {
		scope[k] = v
	}
	return scope
}

func at(ms int64) time.Time { return time.UnixMilli(ms).UTC() }

// recordWaitReasons fills in what the run is waiting for when the inputs end.
func (t *teller) waits() {
	if t.here == nil {
		return
	}
	add := func(what, where string, due int64) {
		t.story.Waits = append(t.story.Waits, what+" "+where)
		if due > 0 && (t.story.Next == 0 || due < t.story.Next) {
			t.story.Next = due
		}
	}
	w := t.here
	if t.paused {
		add("paused", w.st.Name, 0)
	}
	for _, j := range w.jobs {
		if w.rests(j) && (j.status == pausing || j.status == analyzing || j.status == between) {
			add("held", j.path, 0)
			continue
		}
		switch j.status {
		case queued:
			add("worker", j.path, j.due)
		case running, stopping:
			add("task", j.path, j.due)
		case backoff, pausing:
			add("timer", j.path, j.due)
		case analyzing:
			add("analysis", j.path, j.due)
		case between:
			what := "held"
			if !t.paused && w.waitsForSample(j) {
				what = "analysis"
			}
			add(what, j.path, 0)
		case undoing:
			add("undo", j.path, 0)
		}
		if d := w.watchDue(j); d > 0 && (t.story.Next == 0 || d < t.story.Next) {
			t.story.Next = d
		}
	}
	if w.held {
		add("held", w.st.Name, 0)
	}
	switch {
	case w.held && !w.doubt, w.stopped:
	case w.asks:
		add("approval", w.st.Name, w.due)
	case w.listens && !w.heard:
		add("event", w.st.Name, w.due)
	case w.due > 0:
		add("timer", w.st.Name, w.due)
	}
	if len(t.story.Waits) > 0 {
		for _, e := range t.effects {
			if e.env != "" && !e.done && !w.worksOn(e) {
				add("claim", e.path, 0)
			}
		}
	}
	slices.Sort(t.story.Waits)
}
