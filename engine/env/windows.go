package env

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/teambition/rrule-go"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// windowSearchHorizon is how far ahead to search for the next time that a window
// opens or closes.
const windowSearchHorizon = 400 * 24 * time.Hour

// Door is whether an environment is open to deployments at a given time.
type Door struct {
	Open    bool
	Reason  string         // why it is closed
	Closure events.Closure // why it is closed; zero if it is open
	Until   time.Time      // when Open changes; zero if no change is foreseeable
	Again   time.Time      // when to check again because the search horizon was reached; zero for never
}

func closedDoor(c events.Closure) Door { return Door{Reason: record.EncodeClosure(c), Closure: c} }

// LookAt returns whether deployment windows are open at a given time, and until
// when. Windows use the local time of their zone: a window from 02:15 to 02:45 does
// not occur on the night when the clock skips that time, and occurs twice when the
// clock repeats it. Invalid windows are closed.
func LookAt(w *workflows.Windows, at time.Time) Door {
	if w == nil {
		return Door{Open: true}
	}
	c, err := parseWindows(w, at, windowSearchHorizon)
	if err != nil {
		return closedDoor(events.Closure{Kind: events.ClosedByInvalid, Reason: err.Error()})
	}
	d := closedDoor(c.closedReason(at))
	d.Open = d.Closure.Kind == ""
	end := at.Add(windowSearchHorizon)
	for t := c.nextBoundary(at); !t.IsZero() && t.Before(end); t = c.nextBoundary(t) {
		if (c.closedReason(t).Kind == "") != d.Open {
			d.Until = t.UTC()
			return d
		}
	}
	if len(w.Allow) > 0 || len(w.Freeze) > 0 {
		d.Again = end.UTC()
	}
	return d
}

// Freeze is a period during which no deployments are allowed.
type Freeze struct {
	From, To time.Time
	Reason   string
}

// NextFreeze returns the freeze that is active at a given time, or else the next
// one.
func NextFreeze(w *workflows.Windows, at time.Time) (next Freeze, ok bool) {
	list := upcomingFreezes(w, at, windowSearchHorizon)
	if len(list) == 0 {
		return next, false
	}
	return list[0], true
}

// NextFreezes returns the first n freezes that have not ended at a given time.
func NextFreezes(w *workflows.Windows, at time.Time, n int) []Freeze {
	list := upcomingFreezes(w, at, 10*365*24*time.Hour)
	return list[:min(n, len(list))]
}

// upcomingFreezes returns the freezes that have not ended at a given time and that
// start within a duration of it, in order.
func upcomingFreezes(w *workflows.Windows, at time.Time, within time.Duration) (list []Freeze) {
	if w == nil {
		return nil
	}
	c, err := parseWindows(w, at, within)
	if err != nil { // LookAt reports the error
		return nil
	}
	for _, f := range c.freezes {
		if f.to.After(at) && f.from.Before(at.Add(within)) {
			list = append(list, Freeze{f.from.UTC(), f.to.UTC(), f.reason})
		}
	}
	slices.SortStableFunc(list, func(a, b Freeze) int { return a.From.Compare(b.From) })
	return list
}

// CheckWindows returns an error if the windows are invalid.
func CheckWindows(w *workflows.Windows) error {
	if w == nil {
		return nil
	}
	_, err := parseWindows(w, time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), windowSearchHorizon)
	return err
}

// calendar is a set of deployment windows, parsed and expanded for a time range.
type calendar struct {
	loc     *time.Location
	allow   []weeklyWindow
	freezes []freezePeriod
}

// weeklyWindow is a weekly period in which deployments are allowed. from and to are
// minutes since midnight.
type weeklyWindow struct {
	days        [7]bool // indexed by the time.Weekday on which the window starts
	from, to    int
	description string
}

// freezePeriod is one occurrence of a freeze.
type freezePeriod struct {
	from, to time.Time
	reason   string
}

func parseWindows(w *workflows.Windows, at time.Time, within time.Duration) (*calendar, error) {
	loc, err := workflows.Zone(w.Timezone)
	if err != nil {
		return nil, fmt.Errorf("unknown time zone %q; use a name such as Europe/Helsinki", w.Timezone)
	}
	c := &calendar{loc: loc}
	for _, a := range w.Allow {
		x, err := parseWeeklyWindow(a)
		if err != nil {
			return nil, err
		}
		c.allow = append(c.allow, x)
	}
	for _, f := range w.Freeze {
		list, err := c.expandFreeze(f, at, within)
		if err != nil {
			return nil, err
		}
		c.freezes = append(c.freezes, list...)
	}
	return c, nil
}

var weekdays = []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}

func parseWeeklyWindow(a *workflows.AllowWindow) (x weeklyWindow, err error) {
	if x.from, err = parseTimeOfDay(a.From, 0); err != nil {
		return x, err
	}
	if x.to, err = parseTimeOfDay(a.To, 24*60); err != nil {
		return x, err
	}
	for _, d := range a.Days {
		i := slices.Index(weekdays, d)
		if i < 0 {
			return x, fmt.Errorf("unknown day %q; use mon, tue, wed, thu, fri, sat or sun", d)
		}
		x.days[i] = true
	}
	if len(a.Days) == 0 {
		x.days = [7]bool{true, true, true, true, true, true, true}
	}
	x.description = cmp.Or(strings.Join(a.Days, ","), "every day") + " " + cmp.Or(a.From, "00:00") + "–" + cmp.Or(a.To, "24:00")
	return x, nil
}

// parseTimeOfDay parses a time of day as minutes since midnight. It returns fallback
// for an empty string.
func parseTimeOfDay(s string, fallback int) (int, error) {
	if s == "" {
		return fallback, nil
	}
	if s == "24:00" {
		return 24 * 60, nil
	}
	t, err := time.Parse("15:04", s)
	if err != nil {
		return 0, fmt.Errorf("%q is not a time of day such as 09:00", s)
	}
	return t.Hour()*60 + t.Minute(), nil
}

// expandFreeze returns the occurrences of a freeze around a given time and within a
// duration after it.
func (c *calendar) expandFreeze(f *workflows.FreezeWindow, at time.Time, within time.Duration) ([]freezePeriod, error) {
	switch {
	case f.RRule != "" && f.To != "":
		return nil, errors.New("a freeze takes either from and to, or rrule and for")
	case f.RRule != "":
		return c.expandRecurringFreeze(f, at, within)
	}
	from, err := parseDate(f.From)
	if err != nil {
		return nil, err
	}
	to, err := parseDate(f.To)
	if err != nil {
		return nil, err
	}
	if to.Before(from) {
		return nil, fmt.Errorf("the freeze ends on %s, before it starts on %s", f.To, f.From)
	}
	return []freezePeriod{{c.startOfDay(from), c.startOfDay(to.AddDate(0, 0, 1)), f.Reason}}, nil
}

func parseDate(s string) (time.Time, error) {
	t, err := time.Parse(time.DateOnly, s)
	if err != nil {
		return t, fmt.Errorf("%q is not a date such as 2026-12-18", s)
	}
	return t, nil
}

// expandRecurringFreeze returns the relevant occurrences of a recurring freeze from
// a given time onward. Days are computed without a time zone, so that clock changes
// cannot shift them.
func (c *calendar) expandRecurringFreeze(f *workflows.FreezeWindow, at time.Time, within time.Duration) ([]freezePeriod, error) {
	if f.For <= 0 || f.For.D() > 366*24*time.Hour {
		return nil, fmt.Errorf("the freeze %s needs a duration in for, up to 366d", f.RRule)
	}
	first := civilDate(at.In(c.loc)).Add(-f.For.D()).AddDate(0, 0, -2)
	days, err := c.recurrenceDays(f.RRule, f.From, first, civilDate(at.In(c.loc)).Add(within))
	if err != nil {
		return nil, err
	}
	var list []freezePeriod
	for _, day := range days {
		if !slices.Contains(f.Except, day.Format(time.DateOnly)) {
			list = append(list, freezePeriod{c.startOfDay(day), c.addCalendarDuration(day, f.For.D()), f.Reason})
		}
	}
	return list, nil
}

// recurrenceDays returns the days of a recurrence rule from first to last,
// inclusive. begins is the rule's start date, if it has one.
func (c *calendar) recurrenceDays(rule, begins string, first, last time.Time) ([]time.Time, error) {
	o, err := rrule.StrToROption(rule)
	if err != nil {
		return nil, fmt.Errorf("cannot parse rrule %q: %w", rule, err)
	}
	if err := validateRecurrenceRule(o); err != nil {
		return nil, fmt.Errorf("unsupported rrule %q: %w", rule, err)
	}
	var from time.Time
	if begins != "" {
		if from, err = parseDate(begins); err != nil {
			return nil, err
		}
	}
	o.Dtstart = recurrencePeriodStart(o.Freq, max(o.Interval, 1), from, first.AddDate(0, 0, -7)) // start a week early, to include the week that contains the first day
	if o.Dtstart.Before(from) {
		o.Dtstart = from
	}
	if utcUntilPattern.MatchString(rule) { // UNTIL is an instant, whose date depends on the zone
		o.Until = civilDate(o.Until.In(c.loc))
	}
	if o.Until.IsZero() || o.Until.After(last) {
		o.Until = last
	}
	r, err := rrule.NewRRule(*o)
	if err != nil {
		return nil, fmt.Errorf("unsupported rrule %q: %w", rule, err)
	}
	return r.Between(first, last, true), nil
}

// utcUntilPattern matches an UNTIL value that is written as a UTC instant, as
// calendar applications do.
var utcUntilPattern = regexp.MustCompile(`(?i)UNTIL=\d{8}T\d{6}Z`)

// addCalendarDuration returns the time d after the start of a day. Whole days are
// calendar days, regardless of clock changes.
func (c *calendar) addCalendarDuration(day time.Time, d time.Duration) time.Time {
	const whole = 24 * time.Hour
	return c.startOfDay(day.AddDate(0, 0, int(d/whole))).Add(d % whole)
}

// validateRecurrenceRule rejects rules that make no sense for whole days without a
// start date.
func validateRecurrenceRule(o *rrule.ROption) error {
	switch {
	case o.Freq > rrule.DAILY:
		return errors.New("the frequency must be daily, weekly, monthly or yearly")
	case o.Count > 0:
		return errors.New("COUNT is not supported; use UNTIL")
	case !o.Dtstart.IsZero():
		return errors.New("DTSTART is not supported; set the first day with from")
	case len(o.Byhour)+len(o.Byminute)+len(o.Bysecond) > 0:
		return errors.New("occurrences start at midnight, so hours, minutes and seconds are not supported")
	case o.Interval > 1000:
		return errors.New("the interval must be at most 1000")
	}
	return nil
}

// recurrencePeriodStart returns the start of the latest period of a rule that is not
// after day. Intervals are counted from the start date if there is one, and
// otherwise from the first Monday, month or day of 2000.
func recurrencePeriodStart(freq rrule.Frequency, interval int, start, day time.Time) time.Time {
	length := 1
	if freq == rrule.WEEKLY {
		length = 7
	}
	if start.IsZero() {
		start = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
		if freq == rrule.WEEKLY {
			start = start.AddDate(0, 0, 2)
		}
	}
	switch freq {
	case rrule.YEARLY:
		year := day.Year() - mod(day.Year()-start.Year(), interval)
		return time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
	case rrule.MONTHLY:
		months := (day.Year()-start.Year())*12 + int(day.Month()-start.Month())
		return time.Date(start.Year(), start.Month()+time.Month(months-mod(months, interval)), 1, 0, 0, 0, 0, time.UTC)
	}
	days := int((day.Unix() - start.Unix()) / (24 * 60 * 60))
	return start.AddDate(0, 0, days-mod(days, interval*length))
}

func mod(a, b int) int { return ((a % b) + b) % b }

// civilDate returns the local date of t as midnight UTC.
func civilDate(t time.Time) time.Time {
	y, m, d := t.Date()
	return time.Date(y, m, d, 0, 0, 0, 0, time.UTC)
}

// startOfDay returns the first instant of a local date. If the clock skips midnight,
// that is the instant of the change.
func (c *calendar) startOfDay(day time.Time) time.Time { return resolveLocalTime(day, c.loc) }

// closedReason returns the closure in effect at t, or the zero value if there is none.
func (c *calendar) closedReason(t time.Time) events.Closure {
	for _, f := range c.freezes {
		if !t.Before(f.from) && t.Before(f.to) {
			return events.Closure{Kind: events.ClosedByFreeze, Reason: f.reason}
		}
	}
	if len(c.allow) == 0 || slices.ContainsFunc(c.allow, func(a weeklyWindow) bool { return a.covers(t.In(c.loc)) }) {
		return events.Closure{}
	}
	texts := make([]string, len(c.allow))
	for i, a := range c.allow {
		texts[i] = a.description
	}
	return events.Closure{Kind: events.ClosedByWindow, Reason: strings.Join(texts, "; ") + " " + c.loc.String()}
}

// covers reports whether the window is open at a local time.
func (a weeklyWindow) covers(local time.Time) bool {
	minute := local.Hour()*60 + local.Minute()
	today, yesterday := a.days[local.Weekday()], a.days[(local.Weekday()+6)%7]
	if a.to > a.from {
		return today && minute >= a.from && minute < a.to
	}
	return today && minute >= a.from || yesterday && minute < a.to
}

// nextBoundary returns the next time at which the status may change, or zero if
// there is none.
func (c *calendar) nextBoundary(at time.Time) time.Time {
	var found time.Time
	consider := func(t time.Time) {
		if t.After(at) && (found.IsZero() || t.Before(found)) {
			found = t
		}
	}
	for _, f := range c.freezes {
		if !at.Before(f.from) && at.Before(f.to) {
			return f.to // the environment stays closed until the freeze ends
		}
		consider(f.from)
		consider(f.to)
	}
	if len(c.allow) == 0 {
		return found
	}
	if _, change := at.In(c.loc).ZoneBounds(); !change.IsZero() {
		consider(change)
	}
	today := civilDate(at.In(c.loc))
	for _, day := range []time.Time{today, today.AddDate(0, 0, 1), today.AddDate(0, 0, 2)} {
		for _, a := range c.allow {
			for _, minutes := range []int{0, a.from, a.to} {
				for _, t := range instantsOfLocalTime(day.Add(time.Duration(minutes)*time.Minute), c.loc) {
					consider(t)
				}
			}
		}
	}
	return found
}
