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

// horizon is how far ahead the next change of windows is looked for.
const horizon = 400 * 24 * time.Hour

// Door says whether an environment lets anything in at a moment.
type Door struct {
	Open    bool
	Reason  string         // why not, in words
	Closure events.Closure // why it is closed; zero if it is open
	Until   time.Time      // when that changes; zero: by itself it never does, as far as can be seen
	Again   time.Time      // when to look again although nothing was foreseen; zero: never
}

func closedDoor(c events.Closure) Door { return Door{Reason: record.EncodeClosure(c), Closure: c} }

// LookAt tells whether windows let anything in at a moment, and until when it
// stays so. Windows are read by the clock on the wall of their time zone: a
// window from 02:15 to 02:45 does not come in the night in which the clock
// skips that time, and comes twice in the night in which it shows it twice.
// Windows that cannot be read let nothing in.
func LookAt(w *workflows.Windows, at time.Time) Door {
	if w == nil {
		return Door{Open: true}
	}
	c, err := readWindows(w, at, horizon)
	if err != nil {
		return closedDoor(events.Closure{Kind: events.ClosedByInvalid, Reason: err.Error()})
	}
	d := closedDoor(c.closed(at))
	d.Open = d.Closure.Kind == ""
	end := at.Add(horizon)
	for t := c.next(at); !t.IsZero() && t.Before(end); t = c.next(t) {
		if (c.closed(t).Kind == "") != d.Open {
			d.Until = t.UTC()
			return d
		}
	}
	if len(w.Allow) > 0 || len(w.Freeze) > 0 {
		d.Again = end.UTC()
	}
	return d
}

// Freeze is a time in which nothing enters.
type Freeze struct {
	From, To time.Time
	Reason   string
}

// NextFreeze gives the freeze that holds at a moment, else the next one.
func NextFreeze(w *workflows.Windows, at time.Time) (next Freeze, ok bool) {
	list := freezes(w, at, horizon)
	if len(list) == 0 {
		return next, false
	}
	return list[0], true
}

// NextFreezes gives the first freezes that are not over at a moment, n at most.
func NextFreezes(w *workflows.Windows, at time.Time, n int) []Freeze {
	list := freezes(w, at, 10*365*24*time.Hour)
	return list[:min(n, len(list))]
}

// freezes are those that are not over at a moment and begin within a time from
// then on, in their order.
func freezes(w *workflows.Windows, at time.Time, within time.Duration) (list []Freeze) {
	if w == nil {
		return nil
	}
	c, err := readWindows(w, at, within)
	if err != nil { // LookAt says so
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

// CheckWindows says what keeps windows from being read, or nil.
func CheckWindows(w *workflows.Windows) error {
	if w == nil {
		return nil
	}
	_, err := readWindows(w, time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), horizon)
	return err
}

// calendar is windows made ready to be looked at from a moment on.
type calendar struct {
	loc     *time.Location
	allow   []allowed
	freezes []freeze
}

// allowed is a time of the week; from and to are minutes of the day.
type allowed struct {
	days     [7]bool // by time.Weekday, of the day on which it begins
	from, to int
	text     string
}

// freeze is a time of the calendar, in which nothing enters.
type freeze struct {
	from, to time.Time
	reason   string
}

func readWindows(w *workflows.Windows, at time.Time, within time.Duration) (*calendar, error) {
	loc, err := workflows.Zone(w.Timezone)
	if err != nil {
		return nil, fmt.Errorf("unknown time zone %q; use a name such as Europe/Helsinki", w.Timezone)
	}
	c := &calendar{loc: loc}
	for _, a := range w.Allow {
		x, err := readAllowed(a)
		if err != nil {
			return nil, err
		}
		c.allow = append(c.allow, x)
	}
	for _, f := range w.Freeze {
		list, err := c.readFreeze(f, at, within)
		if err != nil {
			return nil, err
		}
		c.freezes = append(c.freezes, list...)
	}
	return c, nil
}

var weekdays = []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}

func readAllowed(a *workflows.AllowWindow) (x allowed, err error) {
	if x.from, err = readClock(a.From, 0); err != nil {
		return x, err
	}
	if x.to, err = readClock(a.To, 24*60); err != nil {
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
	x.text = cmp.Or(strings.Join(a.Days, ","), "every day") + " " + cmp.Or(a.From, "00:00") + "–" + cmp.Or(a.To, "24:00")
	return x, nil
}

// readClock reads a time of the day in minutes.
func readClock(s string, missing int) (int, error) {
	if s == "" {
		return missing, nil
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

// readFreeze gives the times of a freeze around a moment and within a time from then on.
func (c *calendar) readFreeze(f *workflows.FreezeWindow, at time.Time, within time.Duration) ([]freeze, error) {
	switch {
	case f.RRule != "" && f.To != "":
		return nil, errors.New("a freeze takes either from and to, or rrule and for")
	case f.RRule != "":
		return c.readRecurring(f, at, within)
	}
	from, err := readDay(f.From)
	if err != nil {
		return nil, err
	}
	to, err := readDay(f.To)
	if err != nil {
		return nil, err
	}
	if to.Before(from) {
		return nil, fmt.Errorf("the freeze ends on %s, before it starts on %s", f.To, f.From)
	}
	return []freeze{{c.beginning(from), c.beginning(to.AddDate(0, 0, 1)), f.Reason}}, nil
}

func readDay(s string) (time.Time, error) {
	t, err := time.Parse(time.DateOnly, s)
	if err != nil {
		return t, fmt.Errorf("%q is not a date such as 2026-12-18", s)
	}
	return t, nil
}

// readRecurring gives the occurrences of a rule that matter from a moment on.
// Days are counted without a zone, so that no clock change moves one.
func (c *calendar) readRecurring(f *workflows.FreezeWindow, at time.Time, within time.Duration) ([]freeze, error) {
	if f.For <= 0 || f.For.D() > 366*24*time.Hour {
		return nil, fmt.Errorf("the freeze %s needs a duration in for, up to 366d", f.RRule)
	}
	first := civil(at.In(c.loc)).Add(-f.For.D()).AddDate(0, 0, -2)
	days, err := c.ruleDays(f.RRule, f.From, first, civil(at.In(c.loc)).Add(within))
	if err != nil {
		return nil, err
	}
	var list []freeze
	for _, day := range days {
		if !slices.Contains(f.Except, day.Format(time.DateOnly)) {
			list = append(list, freeze{c.beginning(day), c.later(day, f.For.D()), f.Reason})
		}
	}
	return list, nil
}

// ruleDays gives the days of a rule between two days, both included. begins is
// the first day of all, if there is one.
func (c *calendar) ruleDays(rule, begins string, first, last time.Time) ([]time.Time, error) {
	o, err := rrule.StrToROption(rule)
	if err != nil {
		return nil, fmt.Errorf("cannot parse rrule %q: %w", rule, err)
	}
	if err := soundRule(o); err != nil {
		return nil, fmt.Errorf("unsupported rrule %q: %w", rule, err)
	}
	var from time.Time
	if begins != "" {
		if from, err = readDay(begins); err != nil {
			return nil, err
		}
	}
	o.Dtstart = anchor(o.Freq, max(o.Interval, 1), from, first.AddDate(0, 0, -7)) // a week may have begun before the day it counts from
	if o.Dtstart.Before(from) {
		o.Dtstart = from
	}
	if utcUntil.MatchString(rule) { // a moment, whose day depends on the zone
		o.Until = civil(o.Until.In(c.loc))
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

// utcUntil finds the end of a rule that calendars write as a moment in UTC.
var utcUntil = regexp.MustCompile(`(?i)UNTIL=\d{8}T\d{6}Z`)

// later is the end of what begins with a civil day and lasts for d: whole days
// are of the calendar, however long the clock makes them.
func (c *calendar) later(day time.Time, d time.Duration) time.Time {
	const whole = 24 * time.Hour
	return c.beginning(day.AddDate(0, 0, int(d/whole))).Add(d % whole)
}

// soundRule refuses what has no meaning for whole days without a beginning.
func soundRule(o *rrule.ROption) error {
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

// anchor is the beginning of a period that a rule counts, not after day.
// Intervals are counted from a first day, or else from the first Monday, month
// or day of 2000.
func anchor(freq rrule.Frequency, interval int, zero, day time.Time) time.Time {
	length := 1
	if freq == rrule.WEEKLY {
		length = 7
	}
	if zero.IsZero() {
		zero = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
		if freq == rrule.WEEKLY {
			zero = zero.AddDate(0, 0, 2)
		}
	}
	switch freq {
	case rrule.YEARLY:
		year := day.Year() - mod(day.Year()-zero.Year(), interval)
		return time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
	case rrule.MONTHLY:
		months := (day.Year()-zero.Year())*12 + int(day.Month()-zero.Month())
		return time.Date(zero.Year(), zero.Month()+time.Month(months-mod(months, interval)), 1, 0, 0, 0, 0, time.UTC)
	}
	days := int((day.Unix() - zero.Unix()) / (24 * 60 * 60))
	return zero.AddDate(0, 0, days-mod(days, interval*length))
}

func mod(a, b int) int { return ((a % b) + b) % b }

// civil is the day that a clock shows, as midnight UTC.
func civil(t time.Time) time.Time {
	y, m, d := t.Date()
	return time.Date(y, m, d, 0, 0, 0, 0, time.UTC)
}

// beginning is the first moment of a civil day. Where the clock skips midnight, that
// is the one at which it jumps.
func (c *calendar) beginning(day time.Time) time.Time { return shown(day, c.loc) }

// closed returns the closure in effect at t, or the zero value if there is none.
func (c *calendar) closed(t time.Time) events.Closure {
	for _, f := range c.freezes {
		if !t.Before(f.from) && t.Before(f.to) {
			return events.Closure{Kind: events.ClosedByFreeze, Reason: f.reason}
		}
	}
	if len(c.allow) == 0 || slices.ContainsFunc(c.allow, func(a allowed) bool { return a.covers(t.In(c.loc)) }) {
		return events.Closure{}
	}
	texts := make([]string, len(c.allow))
	for i, a := range c.allow {
		texts[i] = a.text
	}
	return events.Closure{Kind: events.ClosedByWindow, Reason: strings.Join(texts, "; ") + " " + c.loc.String()}
}

// covers reports whether the window is open at what a clock shows.
func (a allowed) covers(local time.Time) bool {
	minute := local.Hour()*60 + local.Minute()
	today, yesterday := a.days[local.Weekday()], a.days[(local.Weekday()+6)%7]
	if a.to > a.from {
		return today && minute >= a.from && minute < a.to
	}
	return today && minute >= a.from || yesterday && minute < a.to
}

// next is the next moment at which something may change; zero when there is none.
func (c *calendar) next(at time.Time) time.Time {
	var found time.Time
	see := func(t time.Time) {
		if t.After(at) && (found.IsZero() || t.Before(found)) {
			found = t
		}
	}
	for _, f := range c.freezes {
		if !at.Before(f.from) && at.Before(f.to) {
			return f.to // until then it is closed, whatever else changes
		}
		see(f.from)
		see(f.to)
	}
	if len(c.allow) == 0 {
		return found
	}
	if _, change := at.In(c.loc).ZoneBounds(); !change.IsZero() {
		see(change)
	}
	today := civil(at.In(c.loc))
	for _, day := range []time.Time{today, today.AddDate(0, 0, 1), today.AddDate(0, 0, 2)} {
		for _, a := range c.allow {
			for _, minutes := range []int{0, a.from, a.to} {
				for _, t := range moments(day.Add(time.Duration(minutes)*time.Minute), c.loc) {
					see(t)
				}
			}
		}
	}
	return found
}
