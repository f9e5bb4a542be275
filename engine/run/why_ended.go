package run

import (
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// maxReasonBytes limits the message of an end reason.
const maxReasonBytes = 500

// endReason returns why the run ended. It prefers the final state's message, then
// the run's own error, then a cancellation, then the last state that had an error.
func (s *State) endReason() events.EndReason {
	e := events.EndReason{Cause: events.EndedInState, State: s.At, Message: s.Message}
	switch {
	case s.Message != "" || s.Outcome == events.Succeeded:
	case s.Error != nil:
		e.Cause, e.Code, e.Message = events.EndedByError, s.Error.Code, s.Error.Message
	case s.Cancel != nil:
		e.Cause, e.By, e.Message = events.EndedByCancel, s.Cancel.By, s.Cancel.Reason
	default:
		for _, p := range slices.Backward(s.Path) {
			if p.Error != nil {
				e = events.EndReason{Cause: events.EndedByState, State: p.State, Outcome: p.Outcome, Code: p.Error.Code, Message: p.Error.Message}
				break
			}
		}
	}
	e.Message = firstLine(e.Message)
	return e
}

// firstLine returns the first line of text, truncated to maxReasonBytes.
func firstLine(text string) string {
	text, _, _ = strings.Cut(strings.TrimSpace(text), "\n")
	if len(text) > maxReasonBytes {
		text = render.TruncateBytes(text, maxReasonBytes) + "…"
	}
	return text
}

// text describes who canceled the run, and why.
func (c *Cancelled) text() string {
	if c == nil { // a retry of the run has cleared the cancellation
		return "the run was canceled"
	}
	return c.By + " canceled the run" + prefixIfSet(": ", c.Reason)
}

// alreadyEndedText is the reason for rejecting a request to a run that has ended.
func (x *step) alreadyEndedText() string {
	return "the run has already ended (it " + render.Outcome(x.s.Outcome) + ")"
}

// Explain returns what a run is waiting for or, if it has ended, how it ended.
func Explain(d Definitions, s *State, records, now int64) events.WhyView {
	v := events.WhyView{Run: View(s, records)}
	v.Run.Untold, v.Run.Glass, v.Run.Decisions = s.undeliveredNotifications(now), overrideViews(d, s), s.decisionViews()
	if !s.Done() {
		v.Waiting = Why(d, s, now)
		v.Short = render.Waiting(v.Waiting)
		return v
	}
	v.Short = render.End(s.Outcome, *v.Run.End)
	for _, p := range s.Path {
		line := p.State
		if p.Outcome != "" {
			line += " " + render.Outcome(p.Outcome)
		}
		if p.Error != nil {
			line += ": " + p.Error.Message
		}
		v.Ended = append(v.Ended, line)
		for _, d := range v.Run.Decisions {
			if d.State == p.State && d.Visit == p.Visit && d.Decision == events.Approve {
				v.Ended = append(v.Ended, fmt.Sprintf("%s (%s) approved at %s%s", d.By, rolesText(d.Roles), render.Clock{}.Time(d.At), prefixIfSet(": ", d.Comment)))
			}
		}
	}
	if c := s.Cancel; c != nil {
		v.Ended = append(v.Ended, c.text())
	}
	v.Ended = append(v.Ended, (&step{d: d.For(s), s: s}).orderWarnings()...)
	for _, env := range sortedKeys(s.Kept) {
		lock := events.KeptLock{Environment: d.Now.Called(env), Reason: s.Kept[env]}
		v.Locks, v.Ended = append(v.Locks, lock), append(v.Ended, render.KeptLock(lock))
	}
	return v
}
