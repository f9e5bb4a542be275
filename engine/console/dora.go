package console

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// doraBody is the data for the DORA metrics page.
type doraBody struct {
	events.Measures
	Asked        events.ReadMeasures
	Weeks        int
	Periods      []periodOption
	Figures      []doraMetric
	Spent        []timelineBar // a change's time in each state, split into waiting and working
	Pager        listPager     // of the tables by service and by environment
	OmittedTimes bool          // the tables of states and waits have only their first rows
	Whole        int64         // total of Spent, in seconds
}

// periodOption is a link that selects the time range to report on.
type periodOption struct {
	Text, To string
	Here     bool
}

// waitLabels names what runs waited for.
var waitLabels = map[string]string{
	events.WaitApproval: "Approval", events.WaitEvent: "Event", events.WaitHeld: "Run on hold", events.WaitKey: "Concurrency key", events.WaitLock: "Lock",
	events.WaitPaused: "Paused run", events.WaitPool: "Worker pool access", events.WaitPromotion: "Earlier environment", events.WaitRule: "Requirements",
	events.WaitTimer: "Timer", events.WaitWindow: "Deployment window or hold", events.WaitWorker: "Worker",
}

// WaitLabel returns the label of a value of events.Wait.What.
func (doraBody) WaitLabel(what string) string { return cmp.Or(waitLabels[what], what) }

// doraMetric is one of the four DORA metrics, with its weekly chart.
type doraMetric struct {
	Name, Value, Unit, Note string
	Bars                    []weekBar
}

// weekBar is one week's bar in a chart.
type weekBar struct {
	X, Y, W, H float64
	Text       string
	Last       bool
}

// reportingPeriods are the periods that the user can choose from. The second is the
// default.
var reportingPeriods = []struct {
	N    int
	Text string
}{{4, "4 weeks"}, {12, "12 weeks"}, {52, "1 year"}}

func doraPage(v *userRequest) page {
	q, chosen := v.URL.Query(), reportingPeriods[1].N
	if text := q.Get("weeks"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > 520 {
			return v.abortPage(http.StatusUnprocessableEntity, "invalid number of weeks %q: must be between 1 and 520", text)
		}
		chosen = n
	}
	b := doraBody{Weeks: chosen, Asked: events.ReadMeasures{Environment: q.Get("environment"), Service: q.Get("service"), By: "week", OnlyTotalByWeek: true,
		From: time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, -7*chosen)}}
	b.Measures = queryRequired[events.Measures](v, events.VerbMeasures, b.Asked)
	for _, w := range reportingPeriods {
		to := url.Values{"weeks": {strconv.Itoa(w.N)}}
		for name, value := range map[string]string{"environment": b.Asked.Environment, "service": b.Asked.Service} {
			if value != "" {
				to.Set(name, value)
			}
		}
		b.Periods = append(b.Periods, periodOption{w.Text, "?" + to.Encode(), w.N == chosen})
	}
	b.Figures = formatDORAMetrics(&b.Total)
	b.limitTables(v)
	b.buildTimeBreakdown()
	return page{Name: "measures", Title: "DORA metrics", Tab: "/measures", Command: fmt.Sprintf("penstock dora --since %dw", chosen), Body: b}
}

// maxDORARows is the number of rows in each table.
const maxDORARows = 40

// limitTables filters and pages the services and environments, and caps the other tables.
func (b *doraBody) limitTables(v *userRequest) {
	name := func(m events.Measure) string { return m.Service + " " + m.Environment }
	b.Environments, b.Pager = paginate(v, b.Environments, maxDORARows, name)
	var services listPager
	if b.Services, services = paginate(v, b.Services, maxDORARows, name); services.First < b.Pager.First { // there are fewer services than environments
		b.Services = nil
	}
	b.OmittedTimes = len(b.Time) > maxDORARows || len(b.Waits) > maxDORARows
	b.Time, b.Waits = b.Time[:min(len(b.Time), maxDORARows)], b.Waits[:min(len(b.Waits), maxDORARows)]
}

// formatDORAMetrics formats the four DORA metrics of a period for display.
func formatDORAMetrics(m *events.Measure) []doraMetric {
	rate := func(share float64) string { return fmt.Sprintf("%.0f", 100*share) }
	lead := doraMetric{Name: "Lead time", Bars: buildWeekBars(m.Weeks, func(w *events.Measure) float64 { return float64(w.LeadTime.Median) }, func(w *events.Measure) string { return formatMedian(w.LeadTime) })}
	lead.Value, lead.Unit, lead.Note = formatSpanMetric(m.LeadTime)
	if m.FromStart > 0 {
		lead.Note = fmt.Sprintf("%d of %d are measured from the start of the run, because the commit time is unknown", m.FromStart, m.LeadTime.Of)
	}
	if m.UntimedCommits > 0 {
		lead.Note = fmt.Sprintf("Covers %d of %d commits. No build reported the times of the others.", m.LeadTime.Of, m.LeadTime.Of+m.UntimedCommits)
	}
	restore := doraMetric{Name: "Time to restore", Bars: buildWeekBars(m.Weeks, func(w *events.Measure) float64 { return float64(w.Recovery.Median) }, func(w *events.Measure) string { return formatMedian(w.Recovery) })}
	restore.Value, restore.Unit, restore.Note = formatSpanMetric(m.Recovery)
	if m.Recovery.Of == 0 {
		restore.Note = "no failures to recover from"
	}
	all := []doraMetric{
		{Name: "Deployment frequency", Value: fmt.Sprintf("%.1f", m.PerWeek), Unit: "per week", Note: fmt.Sprint(m.Deployments, " in total"),
			Bars: buildWeekBars(m.Weeks, func(w *events.Measure) float64 { return float64(w.Deployments) }, func(w *events.Measure) string { return fmt.Sprint(w.Deployments) })},
		lead,
		{Name: "Change failure rate", Value: rate(m.FailRate), Unit: "%", Note: fmt.Sprintf("%d of %d failed; %d counted as rework", m.Failed, m.Deployments, m.Rework),
			Bars: buildWeekBars(m.Weeks, func(w *events.Measure) float64 { return w.FailRate }, func(w *events.Measure) string { return rate(w.FailRate) + "%" })},
		restore,
	}
	if m.Few { // a rate from so few deployments would mislead
		failed := &all[2]
		failed.Value, failed.Unit = "–", "not enough data"
	}
	return all
}

// formatSpanMetric returns the value, unit and note that display a duration metric.
func formatSpanMetric(s events.Span) (value, unit, note string) {
	switch {
	case s.Of == 0:
		return "–", "", ""
	case s.Few:
		return "–", "not enough data", "only " + render.Count(s.Of, "sample")
	}
	return formatMedian(s), "median", "p90: " + render.Duration(time.Duration(s.Slow)*time.Second)
}

func formatMedian(s events.Span) string { return formatSpanValue(s, s.Median) }

// formatSpanValue formats seconds, a statistic of s. It returns a dash if s has no
// samples.
func formatSpanValue(s events.Span, seconds int64) string {
	if s.Of == 0 {
		return "–"
	}
	return render.Duration(time.Duration(seconds) * time.Second)
}

// Dimensions of a weekly chart.
const (
	chartWidth, chartTop, chartHeight = 260.0, 12.0, 60.0
)

func buildWeekBars(weeks []events.Measure, value func(*events.Measure) float64, text func(*events.Measure) string) (bars []weekBar) {
	peak := 0.0
	for i := range weeks {
		peak = max(peak, value(&weeks[i]))
	}
	step := chartWidth / float64(max(len(weeks), 1))
	for i := range weeks {
		w, h := &weeks[i], 1.0 // an empty week still gets a visible bar
		if peak > 0 {
			h = max(h, chartHeight*value(w)/peak)
		}
		bars = append(bars, weekBar{float64(i) * step, chartTop + chartHeight - h, step * 0.8, h, w.Week + ": " + text(w), i == len(weeks)-1})
	}
	return bars
}

// buildTimeBreakdown fills in the chart of median time per state, in workflow order,
// and sorts the waits longest first.
func (b *doraBody) buildTimeBreakdown() {
	const width = 1000.0
	type part struct {
		class, text string
		seconds     int64
	}
	var parts []part
	for _, t := range b.Time {
		for _, p := range []part{{"f-people", "waiting for approval", t.People.Median}, {"f-still", "queued", t.Queue.Median}, {"f-water", "running", t.Tasks.Median}} {
			if p.seconds > 0 {
				p.text = fmt.Sprintf("%s %s: %s, %s", t.Workflow, t.State, render.Duration(time.Duration(p.seconds)*time.Second), p.text)
				parts = append(parts, p)
				b.Whole += p.seconds
			}
		}
	}
	x := 0.0
	for _, p := range parts {
		w := width * float64(p.seconds) / float64(b.Whole)
		b.Spent = append(b.Spent, timelineBar{x, w, p.class, p.text})
		x += w
	}
	slices.SortStableFunc(b.Waits, func(a, c events.Wait) int { return int(c.Median - a.Median) })
}
