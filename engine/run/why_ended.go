package run

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// maxReasonBytes limits the message of an end reason.
const maxReasonBytes = 500

// causeByOutcome has the outcomes that have an end cause of their own.
var causeByOutcome = map[string]string{
	events.Rejected:   events.EndedByRejection,
	events.Expired:    events.EndedByExpiry,
	events.Superseded: events.EndedByNewerRun,
}

// endReason returns why the run ended. It prefers the final state's message, then
// the run's own error, then a cancellation, then the last state that had an error.
func (s *State) endReason() events.EndReason {
	e := events.EndReason{Cause: events.EndedInState, State: s.At, Message: s.Message}
	switch {
	case s.Message != "" || s.Outcome == events.Succeeded:
	case s.Error != nil:
		e.Cause, e.Code, e.Message = cmp.Or(causeByOutcome[s.Outcome], events.EndedByError), s.Error.Code, s.Error.Message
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
	e.Message, e.Skipped, e.FailedFinally = firstLine(e.Message), s.skippedMembers(), s.failedFinallyTasks()
	return e
}

// skippedMembers returns the members that were skipped in the last visit to each
// forEach state.
func (s *State) skippedMembers() (list []events.SkippedMembers) {
	for _, p := range s.Path {
		if p.Skips > 0 && p.Visit == s.Visits[p.State] {
			list = append(list, events.SkippedMembers{State: p.State, Count: p.Skips, Members: p.Skipped})
		}
	}
	return list
}

// failedFinallyTasks returns the finally tasks that ended without succeeding.
func (s *State) failedFinallyTasks() (list []events.FailedTask) {
	for _, t := range s.Tasks {
		if !t.Closing || t.Detached || t.Of != "" || t.Status != taskDone || t.Outcome == events.Succeeded {
			continue
		}
		failed := events.FailedTask{Task: t.Path, Outcome: t.Outcome}
		if t.Error != nil {
			failed.Message = firstLine(t.Error.Message)
		}
		list = append(list, failed)
	}
	return list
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

// selfDescribingErrors are the codes of the errors whose message states the outcome.
var selfDescribingErrors = []string{"rejected", "expired", "analysis_failed", "analysis_inconclusive"}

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
		if p.Outcome != "" && (p.Error == nil || !slices.Contains(selfDescribingErrors, p.Error.Code)) {
			line += " " + render.Outcome(p.Outcome)
		}
		if p.Error != nil {
			line += ": " + strings.Replace(p.Error.Message, "\n", ": ", 1) // a command's output follows the first line
		}
		if p.Visit == s.Visits[p.State] {
			line += prefixIfSet(" with ", render.Inputs(s.Collected[p.State]))
		}
		if p.Skips > 0 {
			line += " (" + render.Count(p.Skips, "member") + " skipped because of a hold, freeze or deployment window)"
		}
		v.Ended = append(v.Ended, line)
		for _, d := range v.Run.Decisions {
			if d.State == p.State && d.Visit == p.Visit && d.Decision == events.Approve {
				v.Ended = append(v.Ended, fmt.Sprintf("%s (%s) approved at %s%s", d.By, rolesText(d.Roles), render.Clock{}.Time(d.At), prefixIfSet(": ", d.Comment)))
			}
		}
	}
	for _, t := range v.Run.End.FailedFinally {
		v.Ended = append(v.Ended, t.Task+" "+render.Outcome(t.Outcome)+prefixIfSet(": ", t.Message))
	}
	if c := s.Cancel; c != nil {
		v.Ended = append(v.Ended, c.text())
	}
	v.Ended = append(v.Ended, (&step{d: d.For(s), s: s}).orderWarnings()...)
	v.Ended = append(v.Ended, s.toleratedWarnings()...)
	for _, env := range sortedKeys(s.Kept) {
		lock := events.KeptLock{Environment: d.Now.Called(env), Reason: s.Kept[env]}
		v.Locks, v.Ended = append(v.Locks, lock), append(v.Ended, render.KeptLock(lock))
	}
	return v
}
