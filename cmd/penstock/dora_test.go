package main

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

func TestDora_PrintsMetrics(t *testing.T) {
	f := newFakeEngine(t)
	monday := time.Date(2026, 2, 22, 23, 0, 0, 0, time.UTC)
	m := events.Measures{From: now.AddDate(0, 0, -90), To: now, Zone: "Europe/Stockholm",
		Environments: []events.Measure{
			{Service: "shop", Environment: "production", Production: true, Deployments: 41, PerWeek: 3.188, LeadTime: events.Span{Of: 40, Median: 19_190, Slow: 90_000}, FromStart: 2,
				Failed: 2, FailRate: 0.049, Recovery: events.Span{Of: 2, Median: 1080, Slow: 1500, Few: true}, Rework: 1, ReworkRate: 0.024, NeverLive: 1},
			{Environment: "new", Deployments: 3, Failed: 1, FailRate: 0.333, Few: true, LeadTime: events.Span{Of: 3, Median: 200_000, Slow: 200_000, Few: true}},
			{Environment: "unused"}},
		Time: []events.TimeSpent{
			{Workflow: "release", State: "approve", Environment: "production", People: events.Span{Of: 41, Median: 10_260, Slow: 64_800}},
			{Workflow: "release", State: "build", Tasks: events.Span{Of: 41, Median: 45, Slow: 45}},
			{Workflow: "release", State: "moment"}},
		Hidden: 3, Pending: 1}
	f.stubResults(events.VerbMeasures, m)
	got := runCLI(t, "dora", "--since", "2w", "--zone", "Europe/Stockholm", "-e", "production")
	want := `2025-12-02 to 2026-03-02

SERVICE  ENVIRONMENT  DEPLOYMENTS       LEAD TIME  FAILED  TIME TO RESTORE  REWORK
shop     production   41 (3.19 per week)  5h19m  2 of 41 (5%)  18m (small sample)  1 of 41 (2%)
–        new          3                 2d7h (small sample)  1 of 3        –              0
–        unused       none              –               –              –              –

Time spent (median, p90)
WORKFLOW  STATE    ENVIRONMENT  PEOPLE      QUEUE  TASKS
release   approve  production   2h51m, 18h  –      –
release   build    –            –           –      45s
`
	squeeze := func(s string) []string {
		var lines []string
		for line := range strings.Lines(s) {
			lines = append(lines, strings.Join(strings.Fields(line), " "))
		}
		return lines
	}
	if diff := cmp.Diff(squeeze(want), squeeze(got.out)); diff != "" || got.code != 0 {
		t.Errorf("exit %d (-want +got):\n%s", got.code, diff)
	}
	for _, text := range []string{"2 lead times measured", "1 attempt failed", "3 deployments omitted", "1 run not counted yet"} {
		if !strings.Contains(got.stderr, text) {
			t.Errorf("nothing says %q:\n%s", text, got.stderr)
		}
	}
	if q := lastRequest[events.ReadMeasures](f, events.VerbMeasures); q.Environment != "production" || q.Zone != m.Zone || !q.From.Equal(time.Date(2026, 2, 16, 0, 0, 0, 0, time.UTC)) {
		t.Errorf("asked %+v", q)
	}

	m.Total.Weeks = []events.Measure{{Week: "2026-W09", Begins: &monday, Deployments: 12, Failed: 3, FailRate: 0.25}}
	f.stubResults(events.VerbMeasures, m)
	if got := runCLI(t, "dora", "--by", "week"); !strings.Contains(got.out, "2026-W09  2026-02-23  12 ") || strings.Contains(got.out, "unused") {
		t.Errorf("by week:\n%s", got.out)
	}
	if got := runCLI(t, "dora", "-o", "csv"); got.code != 0 || !strings.Contains(got.out, "total,,,,2026-W09,2026-02-22T23:00:00Z,12,") {
		t.Errorf("exit %d:\n%s", got.code, got.out)
	}
	if got := runCLI(t, "dora", "--since", "soon"); got.code != exitUsage || !strings.Contains(got.stderr, "90d") {
		t.Errorf("exit %d:\n%s", got.code, got.stderr)
	}
}
