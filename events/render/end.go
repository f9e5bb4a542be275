package render

import (
	"cmp"

	"github.com/penstock-cd/penstock/events"
)

var outcomePhrases = map[string]string{
	events.Rejected:     "was rejected",
	events.Cancelled:    "was canceled",
	events.Superseded:   "was superseded",
	events.TimedOut:     "timed out",
	events.Inconclusive: "was inconclusive",
	"skipped":           "was skipped",
	"":                  "ended",
}

// Outcome returns an outcome as a predicate, such as "failed" or "was canceled".
func Outcome(outcome string) string { return cmp.Or(outcomePhrases[outcome], outcome) }

var outcomeLabels = map[string]string{events.Cancelled: "Canceled", events.TimedOut: "Timed out"}

// OutcomeLabel returns an outcome as a label, such as "Failed" or "Timed out".
func OutcomeLabel(outcome string) string { return cmp.Or(outcomeLabels[outcome], Capitalize(outcome)) }

// End describes how a run with the given outcome ended, such as "Failed in verify:
// 3 tests failed".
func End(outcome string, e events.EndReason) string {
	label := OutcomeLabel(outcome)
	switch {
	case e.Cause == events.EndedByCancel:
		return label + optional(" by ", e.By, "") + detail(e.Message)
	case e.Cause == events.EndedByState:
		return label + " in " + e.State + detail(cmp.Or(e.Message, "the state "+Outcome(e.Outcome)))
	case e.Message == "" && outcome != events.Succeeded:
		return label + optional(" in state ", e.State, "")
	}
	return label + detail(e.Message)
}

// KeptLock describes an environment that stays locked after its run has ended.
func KeptLock(l events.KeptLock) string {
	return Target(l.Environment) + " stays locked: " + l.Reason
}
