// Package reference is a second, deliberately simple and slow implementation of run
// semantics. It keeps no state between calls: Tell replays all inputs from the
// beginning, and the run waits wherever they end.
//
// It is written from the specification (docs/semantics.md and the language reference) and is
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

// Tell replays inputs on a run of the workflow w and returns the run's history and
// status. by is the user who started the run, and start is the start time. backoff
// returns the retry time of a failed attempt, which the specification leaves random.
// Attempts are numbered as in Input.Task.
func Tell(w *workflows.Workflow, c *workflows.Catalog, by string, start int64, inputs []Input, backoff func(attempt int) int64) (s *Story) {
	t := &interpreter{workflow: w, catalog: c, startedBy: by, startedAt: start, now: start, inputs: inputs, backoff: backoff, visits: map[string]int{}, stateOutputs: map[string]any{}, story: &Story{}}
	defer func() {
		if r := recover(); r != nil && r != endOfInputs {
			panic(r)
		}
		t.recordWaitReasons()
		s = t.story
	}()
	t.runStates()
	return t.story
}

// endOfInputs is the panic value that stops the replay when no input remains.
var endOfInputs = new(int)

// interpreter holds the state of one call to Tell.
type interpreter struct {
	workflow     *workflows.Workflow
	catalog      *workflows.Catalog
	startedBy    string
	startedAt    int64
	now          int64
	inputs       []Input
	backoff      func(int) int64
	story        *Story
	visits       map[string]int
	stateOutputs map[string]any
	lastError    map[string]any // error of the latest state that did not succeed
	effects      []*effect
	current      *stateVisit // the current state's work, or the finally tasks
	cancelCount  int
	canceling    bool
	paused       bool
	flagOff      bool // the flag has been turned off
}

// effect is a change that may need to be undone.
type effect struct {
	path         string
	state        string
	visit        int
	undo         *workflows.Undo
	startTimeout workflows.Duration
	timeout      workflows.Duration
	// Fields for deployments: the environment, and whether a step has succeeded, the
	// deployment is complete, or its undo has failed.
	env             string
	applied         bool
	firstDeployment bool // there is no previous version
	complete        bool
	undoFailed      bool
}

// nextInput consumes one input. If none remains, it ends the replay by panicking.
func (t *interpreter) nextInput() Input {
	if len(t.inputs) == 0 {
		panic(endOfInputs)
	}
	in := t.inputs[0]
	t.inputs = t.inputs[1:]
	t.now = in.At
	switch may := t.isAllowed(in.By, workflows.ActRunPause); {
	case in.Kind == "pause" && may && !t.canceling && t.story.Outcome == "":
		t.paused = true
		t.current.updateSuspension()
	case in.Kind == "resume" && may && t.paused:
		t.paused = false
		t.current.resume()
	case in.Kind == "off":
		t.flagOff = true
		t.current.updateSuspension()
	case in.Kind == "on":
		t.flagOff = false
		t.current.resume()
	}
	return in
}

// runStates follows transitions until the run ends.
func (t *interpreter) runStates() {
	at := t.workflow.Spec.Initial
	for {
		st := t.workflow.Spec.States[at]
		t.visits[at]++
		delete(t.stateOutputs, at)
		t.story.Path = append(t.story.Path, Step{State: at, Visit: t.visits[at]})
		if st.Final != "" {
			t.finishRun(st.Final)
			return
		}
		outcome, to := t.runState(st)
		t.setVisitOutcome(outcome)
		switch outcome {
		case "succeeded":
		case "cancelled":
			t.lastError = map[string]any{"state": at, "code": outcome, "message": ""}
		default:
			t.lastError = map[string]any{"state": at, "code": t.current.errorCode, "message": ""}
		}
		if to == "" {
			switch outcome {
			case "timedOut", "inconclusive":
				outcome = "failed"
			}
			t.finishRun(outcome)
			return
		}
		at = to
	}
}

// setVisitOutcome records how the current visit ended.
func (t *interpreter) setVisitOutcome(outcome string) {
	t.story.Path[len(t.story.Path)-1].Outcome = outcome
}

// finishRun sets the outcome and runs the finally tasks. A canceled run always ends
// as canceled.
func (t *interpreter) finishRun(outcome string) {
	if t.cancelCount > 0 {
		outcome = "cancelled"
	}
	t.story.Outcome = outcome
	t.paused = false
	t.current = &stateVisit{interp: t}
	for i, f := range t.workflow.Spec.Finally {
		if f.When != nil {
			if holds, err := t.evalCondition(f.When, nil); err == nil && !holds {
				continue
			}
		}
		t.current.startJob(finallyPath(i), &f.Activity)
	}
	for !t.current.allJobsDone() {
		in := t.nextInput()
		if in.Kind == "cancel" && t.isAllowed(in.By, workflows.ActRunCancel) {
			t.current.stop()
		}
		t.current.handleInput(in)
	}
	t.current = nil
	t.story.Done = true
}

// runState executes a state and returns its outcome and the next state.
func (t *interpreter) runState(st *workflows.State) (outcome, to string) {
	w := &stateVisit{interp: t, state: st}
	t.current = w
	w.start()
	for {
		if outcome == "" && (w.awaitingApproval || !w.eventError && !t.paused) { // an approval can be decided even while the run is paused or held
			if o, code, over := w.checkFinished(); over {
				outcome, w.errorCode = o, code
				if w.awaitingApproval && o == "succeeded" {
					t.stateOutputs[st.Name] = map[string]any{"approvals": w.votesForExpr(true)}
				}
				w.awaitingApproval, w.deadline = false, 0
			}
		}
		w.held = w.eventError || w.transitionError
		if outcome != "" && !w.eventError && !t.paused {
			w.held, w.transitionError = false, false
			to, ok := t.selectTransition(st, outcome, w.errorCode)
			if ok {
				return outcome, to
			}
			w.held, w.transitionError = true, true // hold the run until an event or a cancellation arrives
			t.setVisitOutcome(outcome)
		}
		in := t.nextInput()
		switch arm := t.handleEvent(w, in, outcome != ""); {
		case in.Kind == "cancel" && t.isAllowed(in.By, workflows.ActRunCancel):
			return "cancelled", t.handleCancel(w)
		case arm != "":
			t.setVisitOutcome(outcome) // keep an outcome that the state had already reached
			if t.interruptState(w) {
				return "cancelled", t.handleCancel(w)
			}
			if outcome == "" {
				outcome = "cancelled"
			}
			return outcome, arm
		}
		if outcome == "" {
			w.handleInput(in)
		}
	}
}

// interruptState stops a state's work and waits for it to end. It reports whether
// the run was canceled in the meantime.
func (t *interpreter) interruptState(w *stateVisit) (cancelled bool) {
	w.stop()
	for !w.allJobsDone() || t.paused {
		in := t.nextInput()
		if in.Kind == "cancel" && t.isAllowed(in.By, workflows.ActRunCancel) {
			return true
		}
		w.handleInput(in)
	}
	return false
}

// handleCancel stops a state's work and returns the next state: the onCancel state,
// if there is one and this is the first cancellation.
func (t *interpreter) handleCancel(w *stateVisit) string {
	t.cancelCount++
	t.canceling, t.paused = true, false
	w.stop()
	for !w.allJobsDone() {
		w.handleInput(t.nextInput()) // while jobs are stopping, a second cancellation is rejected
	}
	to := t.workflow.Spec.OnCancel
	if t.cancelCount > 1 {
		to = ""
	}
	if to == "" {
		w.undoUnfinished()
	}
	t.canceling = false
	return to
}

// selectTransition returns the target of the first matching transition, or "" if
// none matches. ok is false if a condition fails to evaluate first.
func (t *interpreter) selectTransition(st *workflows.State, outcome, code string) (to string, ok bool) {
	for _, a := range st.Arms() {
		if !a.Takes(outcome) {
			continue
		}
		if a.When == nil {
			return a.To, true
		}
		holds, err := t.evalCondition(a.When, map[string]any{"outcome": outcome, "error": map[string]any{"code": code, "message": "", "retryable": false}})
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
func (t *interpreter) handleEvent(w *stateVisit, in Input, over bool) string {
	if in.Kind != "event" || !w.acceptsEventType(in.Type) {
		return ""
	}
	doubt := w.eventError
	w.eventError = false
	for _, a := range w.state.Events {
		if !workflows.Match(a.Event, in.Type) {
			continue
		}
		if a.When == nil {
			return a.To
		}
		holds, err := t.evalCondition(a.When, map[string]any{"event": eventForExpr(in)})
		if err != nil {
			w.eventError = doubt || !w.transitionError
			return ""
		}
		if holds {
			return a.To
		}
	}
	if w.awaitingEvent && !w.eventReceived && !over && workflows.Match(w.state.Wait.Event, in.Type) {
		w.handleAwaitedEvent(in)
	}
	return ""
}

func eventForExpr(in Input) map[string]any {
	return map[string]any{"type": in.Type, "data": workflows.Normal(in.Data)}
}

// isAllowed reports whether a user has permission for an action.
func (t *interpreter) isAllowed(user, action string) bool {
	return t.catalog.Allows(t.catalog.RolesOf(user), action, t.workflow.Metadata.Name)
}

// evalCondition evaluates e with the standard variables plus extra.
func (t *interpreter) evalCondition(e *workflows.Expr, extra map[string]any) (bool, error) {
	return e.Bool(context.Background(), t.exprScope(extra))
}

func (t *interpreter) exprScope(extra map[string]any) map[string]any {
	last := t.story.Path[len(t.story.Path)-1]
	run := map[string]any{"startedAt": fromUnixMillis(t.startedAt), "requestedBy": t.startedBy, "outcome": t.story.Outcome, "visit": int64(last.Visit), "labels": map[string]any{}}
	if t.lastError != nil {
		run["error"] = t.lastError
	}
	scope := map[string]any{"inputs": map[string]any{}, "now": fromUnixMillis(t.now), "run": run}
	visits := map[string]any{}
	for name := range t.workflow.Spec.States {
		visits[name] = int64(t.visits[name])
		scope[name] = map[string]any{}
		if v, ok := t.stateOutputs[name]; ok {
			scope[name] = v
		}
	}
	scope["visits__"] = visits
	for k, v := range extra {
		scope[k] = v
	}
	return scope
}

func fromUnixMillis(ms int64) time.Time { return time.UnixMilli(ms).UTC() }

// recordWaitReasons fills in what the run is waiting for when the inputs end.
func (t *interpreter) recordWaitReasons() {
	if t.current == nil {
		return
	}
	add := func(what, where string, due int64) {
		t.story.Waits = append(t.story.Waits, what+" "+where)
		if due > 0 && (t.story.Next == 0 || due < t.story.Next) {
			t.story.Next = due
		}
	}
	w := t.current
	if t.paused {
		add("paused", w.state.Name, 0)
	}
	for _, j := range w.jobs {
		if w.waitsForFlag(j) && (j.status == statusPauseStep || j.status == statusAnalysisStep || j.status == statusBetweenSteps) {
			add("held", j.path, 0)
			continue
		}
		switch j.status {
		case statusQueued:
			add("worker", j.path, j.deadline)
		case statusRunning, statusStopping:
			add("task", j.path, j.deadline)
		case statusBackoff, statusPauseStep:
			add("timer", j.path, j.deadline)
		case statusAnalysisStep:
			add("analysis", j.path, j.deadline)
		case statusBetweenSteps:
			what := "held"
			if !t.paused && w.waitsForSample(j) {
				what = "analysis"
			}
			add(what, j.path, 0)
		case statusUndoing:
			add("undo", j.path, 0)
		}
		if d := w.nextWatchSampleTime(j); d > 0 && (t.story.Next == 0 || d < t.story.Next) {
			t.story.Next = d
		}
	}
	if w.held {
		add("held", w.state.Name, 0)
	}
	switch {
	case w.held && !w.eventError, w.stopped:
	case w.awaitingApproval:
		add("approval", w.state.Name, w.deadline)
	case w.awaitingEvent && !w.eventReceived:
		add("event", w.state.Name, w.deadline)
	case w.deadline > 0:
		add("timer", w.state.Name, w.deadline)
	}
	if len(t.story.Waits) > 0 {
		for _, e := range t.effects {
			if e.env != "" && !e.complete && !w.hasActiveJob(e) {
				add("claim", e.path, 0)
			}
		}
	}
	slices.Sort(t.story.Waits)
}
