package console

import (
	"cmp"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// windowCalendar is a chart of an environment's deployment windows for the next
// calendarDays days.
type windowCalendar struct {
	Days  []calendarDay
	Bars  []timelineBar // open, closed or frozen
	Words []string      // a description of each window and freeze
}

// calendarDay is the axis label of one day in the chart.
type calendarDay struct {
	X            float64
	Letter, Date string // Date is set only for today, Mondays and the first of a month
}

// Dimensions of the calendar chart.
const (
	calendarDays = 21
	dayWidth     = 17.6
	dayStep      = 19.1
)

// newWindowCalendar builds the chart for w. It returns nil if there are no windows
// or freezes.
func newWindowCalendar(w *workflows.Windows, now time.Time) *windowCalendar {
	if w == nil || len(w.Allow)+len(w.Freeze) == 0 {
		return nil
	}
	c := &windowCalendar{Words: describeWindows(w)}
	zone, err := workflows.Zone(w.Timezone)
	if err != nil {
		return c // the engine reports the invalid time zone in the environment's status
	}
	first := now.In(zone)
	for i := range calendarDays {
		day := time.Date(first.Year(), first.Month(), first.Day()+i, 0, 0, 0, 0, zone)
		x := float64(i) * dayStep
		d := calendarDay{X: x + dayWidth/2, Letter: day.Weekday().String()[:1]}
		if i == 0 || day.Day() == 1 || day.Weekday() == time.Monday {
			d.Date = day.Format("2")
		}
		c.Days = append(c.Days, d)
		c.addDayBars(w, x, day, day.AddDate(0, 0, 1))
	}
	return c
}

// addDayBars adds a bar for each open, closed or frozen interval of one day.
func (c *windowCalendar) addDayBars(w *workflows.Windows, x float64, from, to time.Time) {
	whole := to.Sub(from).Hours()
	for at := from; at.Before(to); {
		window, end := env.LookAt(w, at), to
		if !window.Until.IsZero() && window.Until.Before(to) {
			end = window.Until
		}
		class := "f-water"
		if !window.Open {
			class = "f-well"
			if window.Closure.Kind == events.ClosedByFreeze {
				class = "f-still"
			}
		}
		c.Bars = append(c.Bars, timelineBar{X: x + dayWidth*at.Sub(from).Hours()/whole, W: dayWidth * end.Sub(at).Hours() / whole, Class: class})
		at = end
	}
}

// describeWindows returns one line of text for each deployment window and freeze.
func describeWindows(w *workflows.Windows) (lines []string) {
	in := " UTC"
	if w.Timezone != "" {
		in = " in " + w.Timezone
	}
	for _, a := range w.Allow {
		days, hours := strings.Join(a.Days, ", "), ""
		if len(a.Days) == 0 {
			days = "every day"
		}
		if a.From != "" || a.To != "" {
			hours = " " + cmp.Or(a.From, "0:00") + "–" + cmp.Or(a.To, "24:00")
		}
		lines = append(lines, "Open "+days+hours+in)
	}
	for _, f := range w.Freeze {
		when := "from " + f.From + " to " + f.To
		if f.RRule != "" {
			when = "on schedule " + f.RRule + " for " + f.For.String()
			if f.From != "" {
				when += " from " + f.From
			}
			if len(f.Except) > 0 {
				when += " except " + strings.Join(f.Except, ", ")
			}
		}
		if f.Reason != "" {
			when += ": " + f.Reason
		}
		lines = append(lines, "Frozen "+when)
	}
	return lines
}
