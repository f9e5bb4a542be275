package slack

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestDescribePlans_EscapesNamesAndOmitsDiffs(t *testing.T) {
	plan := events.PlanView{Environment: "shop", Deleted: 1, Changes: []events.PlannedChange{{Action: "delete", Object: "Role <!channel>", Diff: "-verbs\n"}}}
	got := strings.Join(describePlans(&events.RunView{ID: "r1"}, []events.PlanView{plan}), "\n")
	if !strings.Contains(got, "delete Role &lt;!channel&gt;") || strings.Contains(got, "verbs") {
		t.Errorf("got %s", got)
	}
}
