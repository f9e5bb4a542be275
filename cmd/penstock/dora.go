package main

import (
	"cmp"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/events/sheet"
	"github.com/penstock-cd/penstock/workflows"
)

func (a *app) doraCommand() *cobra.Command {
	var q events.ReadMeasures
	var since, until string
	c := &cobra.Command{
		Use:   "dora",
		Short: "Show DORA metrics for each environment",
		Long: `Shows the five DORA metrics for each environment: deployment frequency, lead
time from commit to live, failed deployments, time to restore, and rework. A
second table shows where changes spent their time: waiting for people, in queues
(locks, deployment windows, holds, workers) or in tasks.

--by week shows weekly metrics for one environment, or for all of production. A
period in days starts at midnight UTC, and weeks start on Monday in --zone.
docs/dora.md explains how each metric is calculated.`,
		Example: `  penstock dora
  penstock dora --environment production --since 12w --by week
  penstock dora --service checkout --since 2026-10-01 --until 2026-12-31 -o csv > checkout.csv`,
		Annotations: map[string]string{outputsAnnotation: "text,csv,json"},
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if q.From, q.To, err = events.Since(since, until, a.now()); err != nil {
				return usagef("%v", err)
			}
			m, err := fetch[events.Measures](cmd.Context(), a, events.VerbMeasures, q)
			if err != nil {
				return err
			}
			return a.printDORAMetrics(m)
		},
	}
	f := c.Flags()
	f.StringVarP(&q.Environment, "environment", "e", "", "only this `ENVIRONMENT`")
	f.StringVar(&q.Service, "service", "", "only environments with the label service: `NAME`")
	f.StringVar(&since, "since", "90d", "`LENGTH` of the period (90d, 12w), or its first day")
	f.StringVar(&until, "until", "", "last `DAY` of the period (default today)")
	f.StringVar(&q.By, "by", "", "`week`: show each week")
	f.StringVar(&q.Zone, "zone", "", "time `ZONE` in which weeks start, such as Europe/Stockholm (default UTC)")
	_ = c.RegisterFlagCompletionFunc("by", cobra.FixedCompletions([]string{"week"}, cobra.ShellCompDirectiveNoFileComp))
	return c
}

func (a *app) printDORAMetrics(m events.Measures) error {
	switch a.output {
	case "json":
		return a.printJSON(m)
	case "csv":
		if err := sheet.Measures(a.stdout, m); err != nil {
			return err
		}
		a.printDORACaveats(m)
		return nil
	}
	zone := reportTimeZone(m)
	fmt.Fprintf(a.stdout, "%s to %s\n\n", m.From.In(zone).Format(time.DateOnly), m.To.In(zone).Format(time.DateOnly))
	t := table{header: []string{"SERVICE", "ENVIRONMENT", "DEPLOYMENTS", "LEAD TIME", "FAILED", "TIME TO RESTORE", "REWORK"}}
	for _, e := range m.Environments {
		t.addRow(append([]string{cmp.Or(e.Service, "–"), e.Environment}, doraMetricCells(e)...)...)
	}
	if len(m.Total.Weeks) > 0 {
		t = table{header: append([]string{"WEEK", "STARTS"}, t.header[2:]...)}
		for _, w := range m.Total.Weeks {
			t.addRow(append([]string{w.Week, w.Begins.In(zone).Format(time.DateOnly)}, doraMetricCells(w)...)...)
		}
	}
	t.print(a.stdout, "")
	a.printTimeSpent(m)
	a.printDORACaveats(m)
	return nil
}

// reportTimeZone returns the time zone in which the report's weeks start.
func reportTimeZone(m events.Measures) *time.Location {
	loc, err := workflows.Zone(m.Zone)
	if err != nil { // the server may know zones that this binary does not
		return time.UTC
	}
	return loc
}

// doraMetricCells returns the table cells for the five DORA metrics.
func doraMetricCells(m events.Measure) []string {
	if m.Deployments == 0 {
		return []string{"none", "–", "–", "–", "–"}
	}
	frequency := fmt.Sprint(m.Deployments)
	if m.Week == "" && !m.Few {
		frequency += fmt.Sprintf(" (%.3g per week)", m.PerWeek)
	}
	return []string{frequency, formatMedian(m.LeadTime), formatDeploymentRatio(m.Failed, m.FailRate, m), formatMedian(m.Recovery), formatDeploymentRatio(m.Rework, m.ReworkRate, m)}
}

func formatDeploymentRatio(n int, rate float64, m events.Measure) string {
	if n == 0 {
		return "0"
	}
	text := fmt.Sprintf("%d of %d", n, m.Deployments)
	if !m.Few {
		text += fmt.Sprintf(" (%.0f%%)", rate*100)
	}
	return text
}

// formatMedian formats the median of s, with a note if the sample is too small.
func formatMedian(s events.Span) string {
	if s.Of == 0 {
		return "–"
	}
	text := render.Duration(time.Duration(s.Median) * time.Second)
	if s.Few {
		text += " (small sample)"
	}
	return text
}

// printTimeSpent prints the time spent in each state, omitting states that took no
// time.
func (a *app) printTimeSpent(m events.Measures) {
	t := table{header: []string{"WORKFLOW", "STATE", "ENVIRONMENT", "PEOPLE", "QUEUE", "TASKS"}}
	for _, s := range m.Time {
		if s.People.Slow+s.Queue.Slow+s.Tasks.Slow == 0 {
			continue
		}
		cells := []string{s.Workflow, s.State, cmp.Or(s.Environment, "–")}
		for _, of := range []events.Span{s.People, s.Queue, s.Tasks} {
			cells = append(cells, formatMedianAndP90(of))
		}
		t.addRow(cells...)
	}
	if len(t.rows) == 0 {
		return
	}
	fmt.Fprintln(a.stdout, "\nTime spent (median, p90)")
	t.print(a.stdout, "")
}

func formatMedianAndP90(s events.Span) string {
	switch {
	case s.Slow == 0:
		return "–"
	case s.Slow == s.Median:
		return render.Duration(time.Duration(s.Median) * time.Second)
	}
	return fmt.Sprintf("%s, %s", render.Duration(time.Duration(s.Median)*time.Second), render.Duration(time.Duration(s.Slow)*time.Second))
}

// printDORACaveats prints notes about data that is estimated or missing from the
// metrics.
func (a *app) printDORACaveats(m events.Measures) {
	started, never, untimed := 0, 0, 0
	for _, e := range m.Environments {
		started, never, untimed = started+e.FromStart, never+e.NeverLive, untimed+e.UntimedCommits
	}
	if started > 0 {
		a.printNote("%s measured from the start of the run, because no build reported a commit time", render.Count(started, "lead time"))
	}
	if untimed > 0 {
		a.printNote("lead time omits %s with no reported commit time, so the actual value may be longer", render.Count(untimed, "older commit"))
	}
	if never > 0 {
		a.printNote("%s failed without changing anything and did not count as deployments", render.Count(never, "attempt"))
	}
	if m.Hidden > 0 {
		a.printNote("%s omitted: you do not have permission to read their runs", render.Count(m.Hidden, "deployment"))
	}
	if m.Pending > 0 {
		a.printNote("%s not counted yet; try again in a moment", render.Count(m.Pending, "run"))
	}
}
