package run

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Listens returns the event types that the run currently listens for. A trailing *
// matches any suffix.
func (s *State) Listens() []string { return s.Listen }

// listenedEventTypes returns the event types that a run listens for in a state.
func listenedEventTypes(st *workflows.State) []string {
	types := transitionEventTypes(st)
	if st.Wait != nil && st.Wait.Event != "" {
		types = append(types, st.Wait.Event)
	}
	return types
}

// transitionEventTypes returns the event types that trigger a transition out of a
// state.
func transitionEventTypes(st *workflows.State) []string {
	var types []string
	for _, arm := range st.Events {
		types = append(types, arm.Event)
	}
	return types
}

// handleSignal processes an event that the run listens for. The state's event
// transitions are checked first, in order, and then its wait.
func (x *step) handleSignal(sig *record.Signal) {
	if x.replyIfDuplicate(x.in.ID, "event") {
		return
	}
	var ev events.Event
	if err := json.Unmarshal(sig.Event, &ev); err != nil {
		x.replyWithoutRecord(events.StatusError, events.CodeInvalid, "not a CloudEvent: "+err.Error())
		return
	}
	if x.s.Phase != phaseRunning || x.isCanceling() || x.s.Leaving != nil || x.waitsForKey() || !slices.ContainsFunc(x.s.Listen, func(pattern string) bool { return workflows.Match(pattern, ev.Type) }) {
		x.replyWithoutRecord(events.StatusStale, "", "the run is no longer waiting for this event")
		return
	}
	x.markProcessed(x.in.ID, "event")
	x.matchEvent(&ev, sig.Cause)
}

// matchEvent evaluates an event against the current state and applies the first
// match.
func (x *step) matchEvent(ev *events.Event, cause events.Cause) {
	st, scope := x.currentState(), EventScope(ev)
	extra := map[string]any{"event": scope}
	heard := events.Happening{State: x.s.At, Cause: &cause}
	for i, arm := range st.Events {
		if !workflows.Match(arm.Event, ev.Type) {
			continue
		}
		ok, err := x.evalEventCondition(arm.When, fmt.Sprintf("spec.states.%s.events[%d].when", x.s.At, i), extra)
		if err != nil {
			return
		}
		if ok {
			heard.To = arm.To
			x.emit(events.RunHeard, heard)
			x.s.Leaving = &Leaving{To: arm.To, Cause: cause}
			if o, n := x.s.Over, len(x.s.Path); o != nil && n > 0 { // the state had finished but was not left yet
				x.s.Path[n-1].Outcome, x.s.Path[n-1].Error = o.Outcome, o.Error
			}
			x.stopWork()
			return
		}
	}
	// A wait that has already finished in a held run must not finish again.
	if w := st.Wait; w != nil && w.Event != "" && x.lastOutcome() == "" && workflows.Match(w.Event, ev.Type) {
		ok, err := x.evalEventCondition(w.When, fmt.Sprintf("spec.states.%s.wait.when", x.s.At), extra)
		if err != nil {
			return
		}
		if ok {
			x.emit(events.RunHeard, heard)
			setEntry(&x.s.Values, st.Name, any(map[string]any{"event": storedEventFields(scope)}))
			x.s.Held, x.s.WakeAt, x.s.Listen = nil, 0, transitionEventTypes(st)
			return
		}
	}
	if h := x.s.Held; h != nil && h.Of == heldEvent {
		x.s.Held = nil // this event could be evaluated
	}
	heard.Reason = "it matches no condition"
	if x.lastOutcome() != "" {
		heard.Reason = "the state has already ended"
	}
	x.emit(events.RunHeard, heard)
}

// evalEventCondition reports whether an event satisfies a condition. If the
// condition cannot be evaluated, the run is held.
func (x *step) evalEventCondition(when *workflows.Expr, path string, extra map[string]any) (bool, error) {
	if when == nil {
		return true, nil
	}
	ok, err := x.evalWorkflowRule(when, path, extra)
	if h := x.s.Held; err != nil && (h == nil || h.Of == heldEvent) {
		x.holdRun(heldEvent, err, "")
	}
	return ok, err
}

// storedEventFields returns the fields of an event that a run stores.
func storedEventFields(scope map[string]any) map[string]any {
	out := map[string]any{}
	for _, name := range []string{"id", "source", "type", "subject", "data"} {
		if v, ok := scope[name]; ok {
			out[name] = v
		}
	}
	return out
}

// EventScope returns the event variable for expressions: the event's attributes and
// extensions by name, and its payload as data.
func EventScope(ev *events.Event) map[string]any {
	e := map[string]any{"id": ev.ID, "source": ev.Source, "type": ev.Type, "subject": ev.Subject}
	if !ev.Time.IsZero() {
		e["time"] = ev.Time
	}
	for k, v := range ev.Extensions {
		e[k] = v
	}
	if ev.IsJSON() && len(ev.Data) > 0 {
		var data any
		dec := json.NewDecoder(bytes.NewReader(ev.Data))
		dec.UseNumber()
		if dec.Decode(&data) == nil {
			e["data"] = workflows.Normal(data)
		}
	} else if len(ev.Data) > 0 {
		e["data"] = string(ev.Data)
	}
	return e
}
