package console

import (
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestRunPage_ShowsThePlan(t *testing.T) {
	t.Parallel()
	plan := events.PlanView{State: "plan", Environment: "shop", Deleted: 2, Omitted: 1,
		Changes: []events.PlannedChange{{Action: "delete", Object: "ConfigMap <i>", Diff: "-<script>\n", Truncated: true}}}
	run := events.RunView{ID: "r9", Workflow: "release", Status: "waiting", State: "approve",
		Waiting: []events.WaitReason{{State: "approve", What: events.WaitApproval, Plans: []events.PlanView{plan}}}}
	f := fakeService{events.VerbGet: run, events.VerbWhy: events.WhyView{Run: run, Waiting: run.Waiting}}
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/runs/r9"),
		"Plan for shop: 2 to delete", "ConfigMap &lt;i&gt;", "-&lt;script&gt;", "This diff is truncated", "including 1 deletion", "Full plan")
}
