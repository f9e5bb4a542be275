package env

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/adhocore/gronx"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Schedule is the state of a time-based trigger. It fires once for each scheduled
// time. Of the times that passed while no engine was running, it fires only for the
// latest.
type Schedule struct {
	ID       string        `json:"id"` // workflow "/" index of the trigger
	Now      int64         `json:"t"`
	Cron     string        `json:"cron,omitempty"`
	RRule    string        `json:"rrule,omitempty"` // recurrence rule for the days on which it fires
	Timezone string        `json:"zone,omitempty"`
	From     string        `json:"from,omitempty"`    // the first day
	Except   []string      `json:"except,omitempty"`  // days on which it does not fire
	Next     int64         `json:"next,omitempty"`    // next firing time in Unix milliseconds, or 0 if there is none
	Last     int64         `json:"last,omitempty"`    // the scheduled time of the last firing
	Runs     []string      `json:"runs,omitempty"`    // runs started by the last firing
	Reasons  []string      `json:"reasons,omitempty"` // results of the last firing
	Outbox   []record.Send `json:"outbox,omitempty"`

	inputClock int64 // wall-clock time from the input; see wallClock
}

// wallClock returns the wall-clock time, which the schedule uses. Now can be ahead
// of it, because Now never decreases.
func (s *Schedule) wallClock() int64 { return cmp.Or(s.inputClock, s.Now) }

// Summary returns the parts of the state that are stored in the record header.
func (s *Schedule) Summary() record.Summary {
	return record.Summary{Due: s.NextDeadline(), Busy: len(s.Messages()) > 0}
}

// LoadSchedule decodes the state stored in a record.
func LoadSchedule(p []byte) (*Schedule, error) {
	var s Schedule
	return &s, json.Unmarshal(p, &s)
}

// NextDeadline returns the wall-clock time at which the schedule needs a timer
// input, in Unix milliseconds, or 0 if there is none.
func (s *Schedule) NextDeadline() int64 { return s.Next }

// Messages returns the messages that await a response.
func (s *Schedule) Messages() []record.Send { return s.Outbox }

// ScheduleIDs returns the IDs of a catalog's schedules.
func ScheduleIDs(cat *workflows.Catalog) []string {
	var ids []string
	for name, w := range cat.Workflows {
		for i, t := range w.Spec.Triggers {
			if t.Schedule != nil {
				ids = append(ids, fmt.Sprintf("%s/%d", name, i))
			}
		}
	}
	return ids
}

// findScheduleTrigger returns the workflow and trigger index of a schedule, or nil
// if it no longer exists.
func findScheduleTrigger(cat *workflows.Catalog, id string) (*workflows.Workflow, int) {
	at := strings.LastIndexByte(id, '/')
	if at < 0 {
		return nil, 0
	}
	w := cat.Workflows[id[:at]]
	i, err := strconv.Atoi(id[at+1:])
	if w == nil || err != nil || i < 0 || i >= len(w.Spec.Triggers) || w.Spec.Triggers[i].Schedule == nil {
		return nil, 0
	}
	return w, i
}

// StepSchedule applies an input to a schedule. prev is nil if it has no record yet.
func StepSchedule(cat *workflows.Catalog, id string, prev *Schedule, v int64, in record.Input, now int64) Transition {
	s := &Schedule{ID: id}
	if prev != nil {
		s = new(*prev)
	}
	s.Now, s.inputClock = max(now, s.Now), in.Clock
	t := Transition{Record: true, Answer: record.Answer{Status: events.StatusApplied}, State: s}
	skip := func(status, code, reason string) {
		t = Transition{Answer: record.Answer{Status: status, Code: code, Reason: reason}, State: prev}
	}
	switch {
	case !in.Complete():
		skip(events.StatusError, events.CodeInvalid, fmt.Sprintf("incomplete %q request", in.Kind))
	case in.Kind == record.InScheduleSet:
		if !s.syncWithCatalog(cat) {
			skip(events.StatusAlready, "", "")
		}
	case in.Kind == record.InTimer && s.Next > 0 && s.Next <= s.wallClock():
		s.fire(cat, in.Commit, &t, v)
	case in.Kind == record.InTimer:
		skip(events.StatusStale, "", "the schedule is not due")
	case in.Kind == record.InSendAnswer:
		if !s.handleResponse(in.Sent, &t, v) {
			skip(events.StatusAlready, "", "")
		}
	default:
		skip(events.StatusError, events.CodeInvalid, fmt.Sprintf("a schedule does not accept %q requests", in.Kind))
	}
	return t
}

// syncWithCatalog updates the schedule from the active definitions, and reports
// whether anything changed.
func (s *Schedule) syncWithCatalog(cat *workflows.Catalog) bool {
	var is workflows.Schedule
	if w, i := findScheduleTrigger(cat, s.ID); w != nil {
		is = *w.Spec.Triggers[i].Schedule
	}
	if is.Cron == s.Cron && is.RRule == s.RRule && is.Timezone == s.Timezone && is.From == s.From && slices.Equal(is.Except, s.Except) {
		return s.correctNextFiring()
	}
	s.Cron, s.RRule, s.Timezone, s.From, s.Except, s.Next = is.Cron, is.RRule, is.Timezone, is.From, is.Except, 0
	if s.Cron != "" {
		s.Next = s.nextFiringAfter(s.wallClock())
	}
	return true
}

// correctNextFiring recomputes the next firing time from the wall clock, in case it
// was set while the clock was ahead. It reports whether the firing moved earlier.
func (s *Schedule) correctNextFiring() bool {
	if s.inputClock == 0 || s.Cron == "" {
		return false
	}
	next := s.nextFiringAfter(s.inputClock)
	if next == 0 || s.Next > 0 && s.Next <= next {
		return false
	}
	s.Next = next
	return true
}

// nextFiringAfter returns the first firing time after now, in Unix milliseconds, or
// 0 if there is none.
func (s *Schedule) nextFiringAfter(now int64) int64 {
	next, err := NextFiring(s.spec(), time.UnixMilli(now))
	if err != nil {
		return 0 // the schedule never fires, which validation has already reported
	}
	return next.UnixMilli()
}

func (s *Schedule) spec() *workflows.Schedule {
	return &workflows.Schedule{Cron: s.Cron, RRule: s.RRule, Timezone: s.Timezone, From: s.From, Except: s.Except}
}

// CommitOf returns the commit that the workflow of a schedule came from, if any.
func CommitOf(cat *workflows.Catalog, id string) string {
	if w, _ := findScheduleTrigger(cat, id); w != nil {
		return w.Origin.Commit
	}
	return ""
}

// fire fires the trigger for the latest scheduled time that has passed. commit is
// the workflow's commit; if nil, it is taken from the definitions.
func (s *Schedule) fire(cat *workflows.Catalog, commit *string, t *Transition, v int64) {
	at := s.Next
	if last, err := lastFiring(s.spec(), time.UnixMilli(s.wallClock())); err == nil {
		at = max(at, last.UnixMilli())
	}
	missed := at > s.Next
	first := s.Next
	s.Last, s.Next, s.Runs, s.Reasons = at, s.nextFiringAfter(s.wallClock()), nil, nil
	w, i := findScheduleTrigger(cat, s.ID)
	if w == nil {
		s.Next, s.Reasons = 0, []string{"this trigger no longer exists"}
		return
	}
	when := time.UnixMilli(at).UTC()
	if commit == nil {
		commit = &w.Origin.Commit
	}
	ev := scheduleEvent(s.ID, when, *commit)
	m := &triggerMatcher{cat: cat, event: &Event{Now: s.Now, Cause: events.Cause{ID: ev.ID, Source: ev.Source, Type: ev.Type}}, version: v, publisher: "event:" + ev.Source}
	if missed {
		m.event.Reasons = append(m.event.Reasons, fmt.Sprintf("missed its scheduled times since %s because no engine was running; firing once for the most recent one", time.UnixMilli(first).UTC().Format(time.RFC3339)))
	}
	m.fireTrigger(w, i, &ev, Scope(&ev, s.wallClock()))
	m.emitResult()
	s.Runs, s.Reasons = m.event.Runs, m.event.Reasons
	s.Outbox = append(append([]record.Send{}, s.Outbox...), m.event.Outbox...)
	t.Decisions, t.Events = m.transition.Decisions, m.transition.Events
}

// scheduleEvent returns the event that a scheduled trigger's expressions see.
func scheduleEvent(id string, at time.Time, commit string) events.Event {
	data := map[string]string{"at": at.Format(time.RFC3339)}
	if commit != "" {
		data["head"] = commit
	}
	p, _ := json.Marshal(data) // strings always encode
	return events.Event{ID: at.Format(time.RFC3339), Source: "schedule:" + id, Type: events.ScheduleFired, Time: at,
		DataContentType: "application/json", Data: p}
}

// handleResponse processes the response of a started run. It returns false if no
// message awaits the response.
func (s *Schedule) handleResponse(sent *record.Sent, t *Transition, v int64) bool {
	i := slices.IndexFunc(s.Outbox, func(m record.Send) bool { return m.Input.ID == sent.ID })
	if i < 0 {
		return false
	}
	m := s.Outbox[i]
	s.Outbox = slices.Delete(slices.Clone(s.Outbox), i, i+1)
	if sent.Status != events.StatusApplied && sent.Status != events.StatusAlready {
		s.Reasons = append(append([]string{}, s.Reasons...), fmt.Sprintf("run %s was not started: %s", m.ID, sent.Reason))
		t.Events = append(t.Events, record.Emitted{Type: events.EventRefused, Data: events.Happening{
			Cause: m.Input.Start.Cause, Reasons: s.Reasons, Record: v}})
	}
	return true
}

// NextFiring returns the first time after the given one at which a schedule fires.
func NextFiring(s *workflows.Schedule, after time.Time) (time.Time, error) {
	loc, err := workflows.Zone(s.Timezone)
	if err != nil {
		return time.Time{}, err
	}
	c := calendar{loc: loc}
	if s.From != "" {
		first, err := parseDate(s.From)
		if err != nil {
			return time.Time{}, err
		}
		if begins := c.startOfDay(first); after.Before(begins) {
			after = begins.Add(-1)
		}
	}
	if s.RRule != "" {
		return c.findRuleFiring(s, after, true)
	}
	for {
		at, err := NextTime(s.Cron, s.Timezone, after)
		if err != nil || !isExceptedDay(s, at.In(loc)) {
			return at, err
		}
		after = c.startOfDay(civilDate(at.In(loc)).AddDate(0, 0, 1)).Add(-1)
	}
}

// lastFiring returns the latest firing time at or before now. It may precede the
// schedule's first day.
func lastFiring(s *workflows.Schedule, now time.Time) (time.Time, error) {
	loc, err := workflows.Zone(s.Timezone)
	if err != nil {
		return time.Time{}, err
	}
	c := calendar{loc: loc}
	if s.RRule != "" {
		return c.findRuleFiring(s, now, false)
	}
	for {
		at, err := LastTime(s.Cron, s.Timezone, now)
		if err != nil || !isExceptedDay(s, at.In(loc)) {
			return at, err
		}
		now = c.startOfDay(civilDate(at.In(loc))).Add(-1)
	}
}

// findRuleFiring returns the next firing after from on a day of the schedule's
// recurrence rule or, if forward is false, the latest one at or before from.
func (c *calendar) findRuleFiring(s *workflows.Schedule, from time.Time, forward bool) (time.Time, error) {
	const span, years = 400, 40 // days per batch, and the search limit
	first := civilDate(from.In(c.loc))
	if !forward {
		first = first.AddDate(0, 0, 1-span)
	}
	for range years * 366 / span {
		days, err := c.recurrenceDays(s.RRule, s.From, first, first.AddDate(0, 0, span-1))
		if err != nil {
			return time.Time{}, err
		}
		first = first.AddDate(0, 0, span)
		if !forward {
			first = first.AddDate(0, 0, -2*span)
			slices.Reverse(days)
		}
		for _, day := range days {
			if slices.Contains(s.Except, day.Format(time.DateOnly)) {
				continue
			}
			var at time.Time
			if begins, ends := c.startOfDay(day), c.startOfDay(day.AddDate(0, 0, 1)); forward {
				at, err = NextTime(s.Cron, s.Timezone, slices.MaxFunc([]time.Time{from, begins.Add(-1)}, time.Time.Compare))
			} else {
				at, err = LastTime(s.Cron, s.Timezone, slices.MinFunc([]time.Time{from, ends.Add(-1)}, time.Time.Compare))
			}
			if err != nil || civilDate(at.In(c.loc)).Equal(day) {
				return at, err
			}
		}
	}
	return time.Time{}, fmt.Errorf("the cron expression %s never matches a day of the rule %s", s.Cron, s.RRule)
}

func isExceptedDay(s *workflows.Schedule, local time.Time) bool {
	return slices.Contains(s.Except, local.Format(time.DateOnly))
}

// NextTime returns the first time after the given one at which a five-field cron
// expression fires in a time zone ("" is UTC). The fields refer to local time.
// Across a clock change, expressions with fixed hours fire once: a skipped time
// fires at the end of the gap, and a repeated time fires at its first occurrence.
// Expressions that fire every hour are unaffected.
func NextTime(cron, zone string, after time.Time) (time.Time, error) {
	if firesEveryHour(cron) {
		return findHourlyFiring(cron, zone, after, true)
	}
	return findFixedHourFiring(cron, zone, after, -maxClockShift, gronx.NextTickAfter, func(at time.Time) bool { return at.After(after) })
}

// LastTime returns the latest firing time at or before now, by the same rules as
// NextTime.
func LastTime(cron, zone string, now time.Time) (time.Time, error) {
	if firesEveryHour(cron) {
		return findHourlyFiring(cron, zone, now, false)
	}
	return findFixedHourFiring(cron, zone, now, maxClockShift, gronx.PrevTickBefore, func(at time.Time) bool { return !at.After(now) })
}

// firesEveryHour reports whether the hour field of a cron expression is * or a step
// such as */2.
func firesEveryHour(cron string) bool {
	fields := strings.Fields(cron)
	return len(fields) > 1 && strings.HasPrefix(fields[1], "*")
}

// findHourlyFiring returns the next firing after from or, if forward is false, the
// latest one at or before it. It searches one UTC offset period at a time, so that
// every elapsed hour counts.
func findHourlyFiring(cron, zone string, from time.Time, forward bool) (time.Time, error) {
	loc, err := workflows.Zone(zone)
	if err != nil {
		return time.Time{}, err
	}
	step := gronx.PrevTickBefore
	if forward {
		step = gronx.NextTickAfter
	}
	for included := !forward; ; included = true {
		wall, minute := localTimeAsUTC(from.In(loc)), from.Truncate(time.Minute)
		next, err := step(cron, wall, included)
		if err != nil {
			return time.Time{}, err
		}
		at := minute.Add(next.Sub(wall))
		start, end := from.In(loc).ZoneBounds()
		if !end.IsZero() && !end.After(from) { // ZoneBounds can return an end that is not in the future on the last day of a leap year
			end = from.Add(24 * time.Hour)
		}
		switch {
		case forward && !end.IsZero() && !at.Before(end):
			from = end
		case !forward && !start.IsZero() && at.Before(start):
			from = start.Add(-time.Minute)
		default:
			return at, nil
		}
	}
}

// maxClockShift is larger than any change of a time zone's UTC offset.
const maxClockShift = 26 * time.Hour

// findFixedHourFiring steps through firing times, starting at from shifted by
// offset, until wanted accepts one.
func findFixedHourFiring(cron, zone string, from time.Time, offset time.Duration, step func(string, time.Time, bool) (time.Time, error), wanted func(time.Time) bool) (time.Time, error) {
	loc, err := workflows.Zone(zone)
	if err != nil {
		return time.Time{}, err
	}
	wall := localTimeAsUTC(from.In(loc)).Add(offset)
	for {
		if wall, err = step(cron, wall, false); err != nil {
			return time.Time{}, err
		}
		if at := resolveLocalTime(wall, loc); wanted(at) {
			return at, nil
		}
	}
}

// resolveLocalTime returns the first instant at which a time zone has the given
// local time or, if that time is skipped, the instant of the clock change.
func resolveLocalTime(wall time.Time, loc *time.Location) time.Time {
	if at := instantsOfLocalTime(wall, loc); len(at) > 0 {
		return at[0]
	}
	_, before := wall.Add(-maxClockShift).In(loc).Zone()
	jump, _ := wall.Add(-time.Duration(before) * time.Second).In(loc).ZoneBounds()
	return jump
}

// instantsOfLocalTime returns the zero, one or two instants at which a time zone has
// the given local time, in order.
func instantsOfLocalTime(wall time.Time, loc *time.Location) []time.Time {
	var found []time.Time
	for _, near := range []time.Time{wall.Add(-maxClockShift), wall.Add(maxClockShift)} {
		_, offset := near.In(loc).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(loc)
		if _, there := t.Zone(); there == offset && !slices.ContainsFunc(found, t.Equal) {
			found = append(found, t)
		}
	}
	slices.SortFunc(found, time.Time.Compare)
	return found
}

// localTimeAsUTC returns the local date and time of at, to the minute, as a UTC
// time.
func localTimeAsUTC(at time.Time) time.Time {
	return time.Date(at.Year(), at.Month(), at.Day(), at.Hour(), at.Minute(), 0, 0, time.UTC)
}
