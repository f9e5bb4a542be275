package run

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

func TestDetails_ListsDecisionsWithRoles(t *testing.T) {
	hour := int64(3_600_000)
	s := &State{Phase: phaseDone, Outcome: events.Succeeded, At: "done", Path: []Visited{{State: "approve", Visit: 2, Outcome: events.Succeeded}},
		Given: []*Approval{{State: "approve", Visit: 2, Said: []Decision{
			{User: "ana", Roles: []string{"lead"}, Decision: events.RequestChanges, Comment: "a typo", At: hour, Via: "http"},
			{User: "li", Roles: []string{"lead", "oncall"}, Decision: events.Approve, Comment: "fine", At: 2 * hour, Via: "cli"}}}}}
	want := []events.DecisionView{
		{By: "ana", Roles: []string{"lead"}, Decision: events.RequestChanges, Comment: "a typo", At: fromMillis(hour), Via: "http", State: "approve", Visit: 2},
		{By: "li", Roles: []string{"lead", "oncall"}, Decision: events.Approve, Comment: "fine", At: fromMillis(2 * hour), Via: "cli", State: "approve", Visit: 2}}
	if diff := cmp.Diff(want, Details(Definitions{}, s, 1, 0).Decisions); diff != "" {
		t.Errorf("get (-want +got):\n%s", diff)
	}
	why := Explain(Definitions{}, s, 1, 0)
	if diff := cmp.Diff(want, why.Run.Decisions); diff != "" {
		t.Errorf("why (-want +got):\n%s", diff)
	}
	if lines := []string{"approve succeeded", "li (lead and oncall) approved at Jan 1, 1970 02:00 UTC: fine"}; !slices.Equal(why.Ended, lines) {
		t.Errorf("why says %q", why.Ended)
	}
	s.Given, s.Open, s.Phase = nil, s.Given[0], phaseRunning
	if got := View(s, 1).Decisions; got != nil {
		t.Errorf("a list has %v", got)
	}
	if got := s.decisionViews(); len(got) != 2 {
		t.Errorf("of an approval that is open: %v", got)
	}
}
