package run

import (
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func init() {
	stateKinds["wait"] = stateKind{begin: (*step).beginWait, outcome: (*step).waitOutcome, beginErrorText: "its wait time cannot be evaluated",
		expressions: func(st *workflows.State) []*workflows.Expr { return []*workflows.Expr{st.Wait.Until, st.Wait.When} }}
}

// beginWait starts a sleep or a wait for an event. If the end time cannot be
// evaluated, the run is held.
func (x *step) beginWait(st *workflows.State) {
	switch w := st.Wait; {
	case w.Event != "":
		if w.Timeout > 0 {
			x.s.WakeAt = x.now + w.Timeout.D().Milliseconds()
		}
	case w.Until != nil:
		until, err := x.evalWaitUntil(w.Until)
		if err != nil {
			x.holdRun(heldBegin, err, "")
			return
		}
		if until > x.now {
			x.s.WakeAt = until
		}
	default:
		x.s.WakeAt = x.now + w.For.D().Milliseconds()
	}
}

// evalWaitUntil evaluates the end time of a sleep, in Unix milliseconds.
func (x *step) evalWaitUntil(e *workflows.Expr) (int64, error) {
	v, err := x.evalValue(e, fmt.Sprintf("spec.states.%s.wait.until", x.s.At), nil)
	if err != nil {
		return 0, err
	}
	t, ok := v.(time.Time)
	if !ok {
		return 0, fmt.Errorf("%s: %q returned %v, but must return a timestamp", e.Pos, e.Source, v)
	}
	return t.UnixMilli(), nil
}

// waitOutcome returns the outcome of a wait state and whether it has finished.
func (x *step) waitOutcome(st *workflows.State) (string, *events.TaskError, bool) {
	w := st.Wait
	if w.Event == "" {
		return events.Succeeded, nil, x.s.WakeAt == 0
	}
	if _, came := x.s.Values[st.Name]; came {
		return events.Succeeded, nil, true
	}
	if w.Timeout > 0 && x.s.WakeAt == 0 {
		return events.TimedOut, &events.TaskError{Code: events.CodeTimeout, Message: fmt.Sprintf("no event of type %s arrived within %v", w.Event, w.Timeout.D())}, true
	}
	return "", nil, false
}

// explainWait returns the wait reason of a run that is sleeping or waiting for an
// event. ok is false if it is doing neither.
func (x *step) explainWait() (r events.WaitReason, ok bool) {
	r = events.WaitReason{State: x.s.At, What: events.WaitTimer, Until: timePtr(x.s.WakeAt)}
	st := x.currentState()
	_, came := x.s.Values[x.s.At]
	switch {
	case st == nil || x.lastOutcome() != "" || x.s.Leaving != nil || x.isCanceling():
		return r, false
	case st.Wait != nil && st.Wait.Event != "" && !came && x.s.Leaving == nil:
		r.What, r.Event = events.WaitEvent, st.Wait.Event
		if st.Wait.When != nil {
			r.Rule = st.Wait.When.Source
		}
		return r, true
	case x.s.WakeAt == 0:
		return r, false
	case x.s.Each != nil:
		r.Code, r.Wave = events.WaitCodeWave, x.s.Each.Wave+1
	}
	return r, true
}
