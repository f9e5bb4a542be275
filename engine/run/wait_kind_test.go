package run_test

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
)

// compatibleWaitReasons maps each result of Spends to the wait reasons that are
// consistent with it.
var compatibleWaitReasons = map[string][]string{
	"task":     {"task", "timer", "analysis", "undo", "child"},
	"approval": {"approval", "people"},
	"rule":     {"rule", "approval"}, // the approval has not been requested yet
	"window":   {"window", "environment", "held"},
	"timer":    {"timer", "event"}, // an event wait with a timeout
}

// checkSpendsMatchesWhy checks that Spends is consistent with the run's wait
// reasons. It runs in every transcript.
func checkSpendsMatchesWhy(w *runFixture) {
	w.t.Helper()
	if w.state == nil {
		return
	}
	what, environment := w.state.Spends()
	if w.state.Phase != "running" {
		if what != "" {
			w.t.Errorf("a run that is through spends time on %s", what)
		}
		return
	}
	fits := compatibleWaitReasons[what]
	if fits == nil {
		fits = []string{what}
	}
	why := w.waitReasons()
	if !slices.ContainsFunc(why, func(r events.WaitReason) bool { return slices.Contains(fits, r.What) }) {
		w.t.Errorf("it spends its time on %s %s, and waits for %+v", what, environment, why)
	}
}
