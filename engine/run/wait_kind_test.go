package run_test

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
)

// spentOn are the reasons of why that fit what a run spends its time on.
var spentOn = map[string][]string{
	"task":     {"task", "timer", "analysis", "undo", "child"},
	"approval": {"approval", "people"},
	"rule":     {"rule", "approval"}, // people are not asked yet
	"window":   {"window", "environment", "held"},
	"timer":    {"timer", "event"}, // one that is not waited for forever
}

// spendsAsItWaits checks, in every transcript, that a run spends its time on
// something that it also says it waits for.
func spendsAsItWaits(w *world) {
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
	fits := spentOn[what]
	if fits == nil {
		fits = []string{what}
	}
	why := w.why()
	if !slices.ContainsFunc(why, func(r events.WaitReason) bool { return slices.Contains(fits, r.What) }) {
		w.t.Errorf("it spends its time on %s %s, and waits for %+v", what, environment, why)
	}
}
