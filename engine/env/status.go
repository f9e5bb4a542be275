package env

import (
	"fmt"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Looker is a run that is notified whenever the environment opens or closes.
type Looker struct {
	Run   string `json:"run"`
	State string `json:"state,omitempty"`
	Told  string `json:"told,omitempty"`  // the status that was last sent to the run
	Rules bool   `json:"rules,omitempty"` // rules block the run, so it is notified only of definition changes
	Defs  string `json:"defs,omitempty"`  // digest of the active definitions when the run was last notified
}

// subscribe adds a status subscriber. It returns false for a duplicate request.
func (e *Environment) subscribe(r *record.EnvRequest) bool {
	i := slices.IndexFunc(e.Lookers, func(l Looker) bool { return l.Run == r.Run })
	if i >= 0 && (e.Lookers[i].Rules == r.Rules || r.Rules) {
		return false
	}
	if i >= 0 {
		e.Lookers[i].Rules = false
		return true
	}
	e.Lookers = append(e.Lookers, Looker{Run: r.Run, State: r.State, Rules: r.Rules})
	return true
}

// unsubscribe removes a status subscriber and returns the status last sent to it.
func (e *Environment) unsubscribe(run string) (lastStatus string) {
	e.Lookers = slices.DeleteFunc(e.Lookers, func(l Looker) bool {
		if l.Run == run {
			lastStatus = l.Told
		}
		return l.Run == run
	})
	return lastStatus
}

// unsubscribeIfDeclined stops notifying a run that declined a notification, because
// that run is no longer waiting to enter the environment.
func (e *Environment) unsubscribeIfDeclined(sent *record.Sent) {
	i := slices.IndexFunc(e.Outbox, func(m record.Send) bool { return m.Input.ID == sent.ID })
	taken := sent.Status == events.StatusApplied || sent.Status == events.StatusAlready
	if i >= 0 && !taken && e.Outbox[i].Input.EnvState != nil {
		e.unsubscribe(e.Outbox[i].ID)
	}
	if i >= 0 && !taken && e.Outbox[i].Input.Watch != nil {
		e.removeWatcher(e.Outbox[i].ID)
	}
}

// Door returns whether the environment is open now, which requires that it has no
// holds and its windows are open. spec is its definition, and may be nil.
func (e *Environment) Door(spec *workflows.Environment) Door {
	var windows *workflows.Windows
	if spec != nil {
		windows = spec.Spec.Windows
	}
	now := time.UnixMilli(e.wallClock()).UTC()
	d := LookAt(windows, now)
	if len(e.Holds) == 0 {
		return d
	}
	over, ends := now, true
	for _, h := range e.Holds {
		ends = ends && h.Until > 0
		if at := time.UnixMilli(h.Until).UTC(); at.After(over) {
			over = at
		}
	}
	closed := closedDoor(e.Holds[0].closure())
	closed.Again = d.Again
	if !ends {
		return closed // closed until a user removes the hold, regardless of the windows
	}
	if then := LookAt(windows, over); then.Open {
		closed.Until = over
	} else {
		closed.Until = then.Until
	}
	return closed
}

// statusMessage converts d to the message for a run. It also returns a key that
// changes only when the status does.
func (e *Environment) statusMessage(d Door) (*record.EnvState, string) {
	s := &record.EnvState{Environment: e.Name, Open: d.Open, Reason: d.Reason, Closure: d.Closure}
	if d.Open {
		return s, "open"
	}
	if !d.Until.IsZero() {
		s.Until = d.Until.UnixMilli()
	}
	return s, fmt.Sprintf("%s, until %d", s.Reason, s.Until)
}

// broadcastStatus sends the environment's status to the waiting runs for which it
// has changed, and schedules the next check. Subscribers are also notified of
// definition changes.
func (e *Environment) broadcastStatus(spec *workflows.Environment, d Door, defs string) {
	e.NextAt = 0
	state, text := e.statusMessage(d)
	for i := range e.Lookers {
		l := &e.Lookers[i]
		news := !l.Rules && l.Told != text || l.Defs != "" && l.Defs != defs
		l.Defs = defs
		if news {
			e.sendStatus(l.Run, *state)
		}
		if !l.Rules {
			l.Told = text
		}
	}
	for i := range e.Queue {
		q := &e.Queue[i]
		door := e.statusFor(*q, d)
		if state, text := e.statusMessage(door); !q.Glass && q.Told != text && (!door.Open || q.Told != "") {
			q.Told = text
			e.sendStatus(q.Run, *state)
		}
		if q.Priority != nil {
			e.scheduleTimer(door.Until)
		}
	}
	ends := e.notifyHolder(spec)
	if len(e.Queue) > 0 || slices.ContainsFunc(e.Lookers, func(l Looker) bool { return !l.Rules }) {
		e.scheduleTimer(d.Until)
		e.scheduleTimer(d.Again)
	}
	e.scheduleTimer(ends)
	for _, h := range e.Holds {
		if h.Until > 0 {
			e.scheduleTimer(time.UnixMilli(h.Until))
		}
	}
	for _, q := range e.Asked {
		if q.Until > 0 {
			e.scheduleTimer(time.UnixMilli(q.Until))
		}
	}
}

// notifyHolder tells the lock holder when its window closes, if that affects it, and
// when the next one opens. It also reports when the flag being released is turned
// off or on. It returns the time of the next change.
func (e *Environment) notifyHolder(spec *workflows.Environment) time.Time {
	h := e.Holder
	if h == nil {
		return time.Time{}
	}
	d, atEnd := Door{Open: true}, ""
	if spec != nil && spec.Spec.Windows != nil && !h.Glass && (h.Priority == nil || !h.Priority.SkipWindows) {
		if atEnd = spec.Spec.Windows.AtEnd; atEnd == "hold" || atEnd == "undo" {
			d = LookAt(spec.Spec.Windows, time.UnixMilli(e.wallClock())) // a hold blocks new runs but does not stop the holder
		}
	}
	state, text := e.statusMessage(d)
	if !d.Open {
		state.AtEnd = atEnd
	}
	state.Off = e.flagOffReason()
	if h.Told != text && (!d.Open || h.Told != "") || h.Off != state.Off {
		h.Told, h.Off = text, state.Off
		e.sendStatus(h.Run, *state)
	}
	if d.Until.IsZero() {
		return d.Again
	}
	return d.Until
}

func (e *Environment) sendStatus(run string, s record.EnvState) {
	s.N = e.Sent + 1
	e.sendToRun(run, record.Input{Kind: record.InEnvState, EnvState: &s})
}

// changedSince reports whether a timer input had any effect: a deadline has passed,
// or new definitions have opened or closed the environment.
func (e *Environment) changedSince(prev *Environment) bool {
	return prev != nil && (prev.NextAt > 0 && prev.NextAt <= e.wallClock() || prev.NextAt != e.NextAt || prev.Sent != e.Sent)
}

// Waited reports whether any run is waiting to enter.
func (e *Environment) Waited() bool { return len(e.Lookers) > 0 || len(e.Queue) > 0 }

// scheduleTimer requests a timer input at a time, unless an earlier one is
// scheduled.
func (e *Environment) scheduleTimer(at time.Time) {
	if ms := at.UnixMilli(); !at.IsZero() && ms > e.wallClock() && (e.NextAt == 0 || ms < e.NextAt) {
		e.NextAt = ms
	}
}

// NextDeadline returns the wall-clock time at which the environment needs a timer
// input, in Unix milliseconds, or 0 if there is none.
func (e *Environment) NextDeadline() int64 { return e.NextAt }
