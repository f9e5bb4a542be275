package main

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestApprove_ShowsThePlan(t *testing.T) {
	f := newFakeWithWaitingRun(t)
	why := whyPendingApproval()
	why.Waiting[0].Plans = []events.PlanView{{State: "plan", Environment: "shop", Deleted: 2, Omitted: 1,
		Changes: []events.PlannedChange{{Action: "delete", Object: "ConfigMap\nshop/legacy", Diff: "-  a: \x1b[2J1\n\n-  b: 2", Truncated: true}}}}
	f.stubResults(events.VerbWhy, why)
	f.stubResults(events.VerbDecide, nil)
	got := runCLI(t, "approve", runID, "--yes").stderr
	for _, want := range []string{"Plan for shop: 2 to delete", "\n  delete ConfigMap shop/legacy\n", "\n    -  b: 2\n", "truncated", "including 1 deletion", "penstock logs " + runID + " plan"} {
		if !strings.Contains(got, want) || strings.Contains(got, "\x1b") {
			t.Errorf("the output lacks %q, or has an escape sequence:\n%s", want, got)
		}
	}
	if got := runCLI(t, "why", runID).out; !strings.Contains(got, "delete ConfigMap shop/legacy") {
		t.Errorf("why does not list the objects:\n%s", got)
	}
}
