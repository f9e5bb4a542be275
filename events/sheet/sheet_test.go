package sheet_test

import (
	"encoding/csv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/sheet"
)

func TestMeasures_CSV(t *testing.T) {
	t.Parallel()
	monday := time.Date(2026, 12, 21, 0, 0, 0, 0, time.UTC)
	week := events.Measure{Week: "2026-W52", Begins: &monday, Deployments: 4, PerWeek: 4, LeadTime: events.Span{Of: 3, Median: 40, Slow: 97}, FromStart: 1,
		Failed: 1, FailRate: 0.25, Recovery: events.Span{Of: 1, Median: 9, Slow: 9}, Rework: 2, ReworkRate: 0.5, NeverLive: 3}
	place := events.Measure{Service: "=cmd()", Stage: "a;+b", Environment: "@production", Weeks: []events.Measure{week}}
	var b strings.Builder
	if err := sheet.Measures(&b, events.Measures{From: monday, Total: events.Measure{}, Environments: []events.Measure{place}}); err != nil {
		t.Fatal(err)
	}
	rows, err := csv.NewReader(strings.NewReader(b.String())).ReadAll() // ReadAll requires rows of equal length
	if err != nil || len(rows) != 3 {
		t.Fatalf("%v\n%s", err, b.String())
	}
	at := "2026-12-21T00:00:00Z"
	want := [][]string{
		{"total", "", "", "", "", at, "0", "0", "", "", "0", "0", "0", "", "", "", "0", "0", "", "0"},
		{"environment", "'=cmd()", "a;'+b", "'@production", "2026-W52", at, "4", "4", "40", "97", "3", "1", "1", "0.25", "9", "9", "1", "2", "0.5", "3"},
	}
	if diff := cmp.Diff(want, rows[1:]); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
