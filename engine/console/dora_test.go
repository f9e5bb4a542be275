package console

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestDORAMetrics_FormattedAndChartedByWeek(t *testing.T) {
	t.Parallel()
	var q events.ReadMeasures
	total := events.Measure{Deployments: 24, PerWeek: 2, LeadTime: events.Span{Of: 24, Median: 7200, Slow: 90000}, Failed: 3, FailRate: 0.125, Recovery: events.Span{Of: 1, Median: 60, Few: true},
		Weeks: []events.Measure{{Week: "2026-W50", Deployments: 20}, {Week: "2026-W51", Deployments: 4}}}
	m := events.Measures{Total: total, Services: []events.Measure{{Service: "shop", Deployments: 4, Few: true, Failed: 1}},
		Time:  []events.TimeSpent{{Workflow: "release", State: "ask", People: events.Span{Of: 9, Median: 300}, Tasks: events.Span{Of: 9, Median: 100}}},
		Waits: []events.Wait{{What: events.WaitKey, Kind: events.WaitQueue}}}
	h := newTestConsole(fakeService{events.VerbMeasures: func(body []byte) any { captureRequest(&q)(body); return m }})
	w := httpGet(h, "marta's", "/measures?weeks=4&service=shop")
	assertPageShows(t, w, "service shop", `aria-current="true">4 weeks`, "2.0", `height="60.0"`, "2026-W50: 20", `height="12.0"`, ">2h <", "12", "3 of 24", "not enough data", "release ask: 5m, waiting for approval", "Concurrency key", "shop")
	if q.Service != "shop" || q.By != "week" || !q.OnlyTotalByWeek || q.From.IsZero() {
		t.Errorf("asked for %+v", q)
	}
	if w := httpGet(h, "marta's", "/measures?weeks=many"); w.Code != 422 {
		t.Errorf("no number of weeks: %d", w.Code)
	}
	if w := httpGet(newTestConsole(fakeService{}), "marta's", "/measures"); !strings.Contains(w.Body.String(), "No metrics yet") {
		t.Error(w.Body)
	}
}
