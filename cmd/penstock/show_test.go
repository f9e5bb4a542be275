package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// formatShowDate returns a date in the format of penstock show, followed by rest.
func formatShowDate(year int, month time.Month, day int, rest string) string {
	return time.Date(year, month, day, 0, 0, 0, 0, time.UTC).Format("Mon 2006-01-02 ") + rest
}

func TestShow_UpcomingScheduleTimes(t *testing.T) {
	const trigger = "spec:\n  triggers: [{schedule: {cron: '0 9 1 7 *', timezone: Europe/Helsinki}}]\n"
	got := runCLIWithStdin(t, strings.Replace(activeWorkflowYAML, "spec:\n", trigger, 1), "show", "-")
	want := "# upcoming times for spec.triggers[0].schedule:\n"
	for i := range 5 {
		want += "#   " + formatShowDate(now.Year()+i, 7, 1, "09:00 +03:00\n")
	}
	if got.code != exitOK || !strings.Contains(got.out, want) {
		t.Errorf("got %+v, want %s", got, want)
	}
}

func TestShow_UpcomingBiweeklyTimes(t *testing.T) {
	first := now.AddDate(0, 0, 30)
	for first.Weekday() != time.Friday {
		first = first.AddDate(0, 0, 1)
	}
	for range 2 { // cover both even and odd starting weeks
		trigger := fmt.Sprintf("spec:\n  triggers: [{schedule: {cron: '0 9 * * *', rrule: 'FREQ=WEEKLY;INTERVAL=2;BYDAY=FR', from: '%s'}}]\n", first.Format(time.DateOnly))
		got := runCLIWithStdin(t, strings.Replace(activeWorkflowYAML, "spec:\n", trigger, 1), "show", "-")
		want := "# upcoming times for spec.triggers[0].schedule:\n"
		for i := range 5 {
			want += "#   " + formatShowDate(first.Year(), first.Month(), first.Day()+14*i, "09:00 +00:00\n")
		}
		if got.code != exitOK || !strings.Contains(got.out, want) {
			t.Errorf("got %+v, want %s", got, want)
		}
		first = first.AddDate(0, 0, 7)
	}
}

func TestShow_UpcomingWindowsAndFreezes(t *testing.T) {
	f := newFakeEngine(t)
	year := now.Year()
	text := fmt.Sprintf(`apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  windows:
    timezone: Europe/Helsinki
    allow: [{from: '09:00', to: '16:00'}]
    freeze:
      - {from: '%[1]d-12-18', to: '%[1]d-12-26', reason: Christmas}
      - {rrule: 'FREQ=YEARLY;BYMONTH=7;BYMONTHDAY=1', for: 1d}
`, year)
	shown := events.ShownDefinition{DefinitionText: events.DefinitionText{Text: text, Definition: events.Definition{Kind: "Environment", Name: "production"}}}
	f.stubResults(events.VerbShowDefinition, shown)
	got := runCLI(t, "show", "Environment/production").out
	for _, want := range []string{
		"# upcoming times for spec.windows.allow:\n", " 16:00 +0",
		"# upcoming times for spec.windows.freeze:\n",
		formatShowDate(year, 12, 18, "00:00 +02:00 to ") + formatShowDate(year, 12, 27, "00:00 +02:00: Christmas\n"),
		formatShowDate(year+2, 7, 1, "00:00 +03:00 to ") + formatShowDate(year+2, 7, 2, "00:00 +03:00\n"),
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is not in\n%s", want, got)
		}
	}
	if n := strings.Count(got, "#   "); n != 10 {
		t.Errorf("there are %d times in\n%s", n, got)
	}
	shown.Until = &now
	f.stubResults(events.VerbShowDefinition, shown)
	if got := runCLI(t, "show", "Environment/production").out; strings.Contains(got, "upcoming times") {
		t.Errorf("what is no longer in force has no next times:\n%s", got)
	}
}
