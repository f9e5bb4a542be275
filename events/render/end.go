package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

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
// 3 tests failed". It includes the result of Caveats.
func End(outcome string, e events.EndReason) string {
	text, caveats := endCause(outcome, e), Caveats(e)
	switch {
	case caveats == "":
		return text
	case outcome == events.Succeeded && e.Message == "":
		return text + ", but " + caveats
	}
	return strings.TrimSuffix(text, ".") + "; also, " + caveats
}

// Caveats describes what the outcome of a run does not show, such as "eu and us were
// skipped in rollout; cleanup task finally.1 failed". It returns "" if there is nothing.
func Caveats(e events.EndReason) string {
	var clauses []string
	for _, s := range e.Skipped {
		names, verb := slices.Clone(s.Members), " were"
		if more := s.Count - len(names); more > 0 {
			names = append(names, fmt.Sprintf("%d more", more))
		}
		if s.Count == 1 {
			verb = " was"
		}
		clauses = append(clauses, And(names)+verb+" skipped in "+s.State)
	}
	for _, t := range e.FailedFinally {
		clauses = append(clauses, "cleanup task "+t.Task+" "+Outcome(t.Outcome))
	}
	return strings.Join(clauses, "; ")
}

func endCause(outcome string, e events.EndReason) string {
	label := OutcomeLabel(outcome)
	switch {
	case e.Cause == events.EndedByCancel:
		return label + optional(" by ", e.By, "") + detail(e.Message)
	case e.Cause == events.EndedByState:
		return label + " in " + e.State + detail(cmp.Or(e.Message, "the state "+Outcome(e.Outcome)))
	case e.Cause == events.EndedByExpiry && e.Code == events.Expired:
		return label + optional(" in ", e.State, "") + ": the approval was not given in time"
	case e.Message == "" && outcome != events.Succeeded:
		return label + optional(" in state ", e.State, "")
	}
	return label + detail(e.Message)
}

// KeptLock describes an environment that stays locked after its run has ended.
func KeptLock(l events.KeptLock) string {
	return Target(l.Environment) + " stays locked: " + l.Reason
}
