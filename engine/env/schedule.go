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

// Schedule is the state of a trigger that fires by the clock. It fires for each
// time once; of times that passed while no engine ran, for the latest one only.
type Schedule struct {
	ID       string        `json:"id"` // workflow "/" index of the trigger
	Now      int64         `json:"t"`
	Cron     string        `json:"cron,omitempty"`
	RRule    string        `json:"rrule,omitempty"` // the days on which it fires
	Timezone string        `json:"zone,omitempty"`
	From     string        `json:"from,omitempty"`    // the first day
	Except   []string      `json:"except,omitempty"`  // days on which it does not fire
	Next     int64         `json:"next,omitempty"`    // when it fires next, milliseconds; 0 when it does not
	Last     int64         `json:"last,omitempty"`    // the latest time for which it fired
	Runs     []string      `json:"runs,omitempty"`    // that were started then
	Reasons  []string      `json:"reasons,omitempty"` // what came of it then
	Outbox   []record.Send `json:"outbox,omitempty"`

	clock int64 // of the input; see onWall
}

// onWall is the time on the wall, by which a schedule fires. Now may be ahead of
// it, since Now never goes back.
func (s *Schedule) onWall() int64 { return cmp.Or(s.clock, s.Now) }

// Summary is what stands of the state in the head of its record.
func (s *Schedule) Summary() record.Summary {
	return record.Summary{Due: s.NextDeadline(), Busy: len(s.Messages()) > 0}
}

// LoadSchedule reads a state from a record.
func LoadSchedule(p []byte) (*Schedule, error) {
	var s Schedule
	return &s, json.Unmarshal(p, &s)
}

// NextDeadline is the time on the wall at which the schedule wants a timer input, in milliseconds; 0
// for none.
func (s *Schedule) NextDeadline() int64 { return s.Next }

// Messages are those that wait for an answer.
func (s *Schedule) Messages() []record.Send { return s.Outbox }

// ScheduleIDs lists the identities of a catalog's schedules.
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

// scheduled finds the trigger that a schedule is; nil when there is none.
func scheduled(cat *workflows.Catalog, id string) (*workflows.Workflow, int) {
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

// StepSchedule decides what an input does to a schedule; prev is nil for one
// that was not set yet.
func StepSchedule(cat *workflows.Catalog, id string, prev *Schedule, v int64, in record.Input, now int64) Transition {
	s := &Schedule{ID: id}
	if prev != nil {
		s = new(*prev)
	}
	s.Now, s.clock = max(now, s.Now), in.Clock
	t := Transition{Record: true, Answer: record.Answer{Status: events.StatusApplied}, State: s}
	skip := func(status, code, reason string) {
		t = Transition{Answer: record.Answer{Status: status, Code: code, Reason: reason}, State: prev}
	}
	switch {
	case !in.Complete():
		skip(events.StatusError, events.CodeInvalid, fmt.Sprintf("incomplete %q request", in.Kind))
	case in.Kind == record.InScheduleSet:
		if !s.set(cat) {
			skip(events.StatusAlready, "", "")
		}
	case in.Kind == record.InTimer && s.Next > 0 && s.Next <= s.onWall():
		s.fire(cat, in.Commit, &t, v)
	case in.Kind == record.InTimer:
		skip(events.StatusStale, "", "the schedule is not due")
	case in.Kind == record.InSendAnswer:
		if !s.answered(in.Sent, &t, v) {
			skip(events.StatusAlready, "", "")
		}
	default:
		skip(events.StatusError, events.CodeInvalid, fmt.Sprintf("a schedule does not accept %q requests", in.Kind))
	}
	return t
}

// set takes over what the definitions say now; false when nothing changed.
func (s *Schedule) set(cat *workflows.Catalog) bool {
	var is workflows.Schedule
	if w, i := scheduled(cat, s.ID); w != nil {
		is = *w.Spec.Triggers[i].Schedule
	}
	if is.Cron == s.Cron && is.RRule == s.RRule && is.Timezone == s.Timezone && is.From == s.From && slices.Equal(is.Except, s.Except) {
		return s.early()
	}
	s.Cron, s.RRule, s.Timezone, s.From, s.Except, s.Next = is.Cron, is.RRule, is.Timezone, is.From, is.Except, 0
	if s.Cron != "" {
		s.Next = s.after(s.onWall())
	}
	return true
}

// early sets the next time anew where a clock that was ahead has put it off;
// false when it has not.
func (s *Schedule) early() bool {
	if s.clock == 0 || s.Cron == "" {
		return false
	}
	next := s.after(s.clock)
	if next == 0 || s.Next > 0 && s.Next <= next {
		return false
	}
	s.Next = next
	return true
}

// after is the first time behind now, in milliseconds; 0 when there is none.
func (s *Schedule) after(now int64) int64 {
	next, err := NextFiring(s.plan(), time.UnixMilli(now))
	if err != nil {
		return 0 // a time that never comes, which the check of the file has told
	}
	return next.UnixMilli()
}

func (s *Schedule) plan() *workflows.Schedule {
	return &workflows.Schedule{Cron: s.Cron, RRule: s.RRule, Timezone: s.Timezone, From: s.From, Except: s.Except}
}

// CommitOf gives the commit that the workflow of a schedule came from, if any.
func CommitOf(cat *workflows.Catalog, id string) string {
	if w, _ := scheduled(cat, id); w != nil {
		return w.Origin.Commit
	}
	return ""
}

// fire starts what the trigger starts, for the latest time that has come.
// commit is where the workflow came from, nil where the definitions say it.
func (s *Schedule) fire(cat *workflows.Catalog, commit *string, t *Transition, v int64) {
	at := s.Next
	if last, err := lastFiring(s.plan(), time.UnixMilli(s.onWall())); err == nil {
		at = max(at, last.UnixMilli())
	}
	missed := at > s.Next
	first := s.Next
	s.Last, s.Next, s.Runs, s.Reasons = at, s.after(s.onWall()), nil, nil
	w, i := scheduled(cat, s.ID)
	if w == nil {
		s.Next, s.Reasons = 0, []string{"this trigger no longer exists"}
		return
	}
	when := time.UnixMilli(at).UTC()
	if commit == nil {
		commit = &w.Origin.Commit
	}
	ev := scheduleEvent(s.ID, when, *commit)
	m := &matcher{cat: cat, e: &Event{Now: s.Now, Cause: events.Cause{ID: ev.ID, Source: ev.Source, Type: ev.Type}}, v: v, by: "event:" + ev.Source}
	if missed {
		m.e.Reasons = append(m.e.Reasons, fmt.Sprintf("missed its scheduled times since %s because no engine was running; firing once for the most recent one", time.UnixMilli(first).UTC().Format(time.RFC3339)))
	}
	m.fire(w, i, &ev, Scope(&ev, s.onWall()))
	m.conclude()
	s.Runs, s.Reasons = m.e.Runs, m.e.Reasons
	s.Outbox = append(append([]record.Send{}, s.Outbox...), m.e.Outbox...)
	t.Decisions, t.Events = m.t.Decisions, m.t.Events
}

// scheduleEvent is what the trigger's expressions see as event.
func scheduleEvent(id string, at time.Time, commit string) events.Event {
	data := map[string]string{"at": at.Format(time.RFC3339)}
	if commit != "" {
		data["head"] = commit
	}
	p, _ := json.Marshal(data) // texts always encode
	return events.Event{ID: at.Format(time.RFC3339), Source: "schedule:" + id, Type: events.ScheduleFired, Time: at,
		DataContentType: "application/json", Data: p}
}

// answered takes the answer of a run that was started; false when nothing
// waits for it.
func (s *Schedule) answered(sent *record.Sent, t *Transition, v int64) bool {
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

// NextFiring is the first time behind after at which a schedule fires.
func NextFiring(s *workflows.Schedule, after time.Time) (time.Time, error) {
	loc, err := workflows.Zone(s.Timezone)
	if err != nil {
		return time.Time{}, err
	}
	c := calendar{loc: loc}
	if s.From != "" {
		first, err := readDay(s.From)
		if err != nil {
			return time.Time{}, err
		}
		if begins := c.beginning(first); after.Before(begins) {
			after = begins.Add(-1)
		}
	}
	if s.RRule != "" {
		return c.onDays(s, after, true)
	}
	for {
		at, err := NextTime(s.Cron, s.Timezone, after)
		if err != nil || !leavesOut(s, at.In(loc)) {
			return at, err
		}
		after = c.beginning(civil(at.In(loc)).AddDate(0, 0, 1)).Add(-1)
	}
}

// lastFiring is the latest time up to now. It may be before the first day.
func lastFiring(s *workflows.Schedule, now time.Time) (time.Time, error) {
	loc, err := workflows.Zone(s.Timezone)
	if err != nil {
		return time.Time{}, err
	}
	c := calendar{loc: loc}
	if s.RRule != "" {
		return c.onDays(s, now, false)
	}
	for {
		at, err := LastTime(s.Cron, s.Timezone, now)
		if err != nil || !leavesOut(s, at.In(loc)) {
			return at, err
		}
		now = c.beginning(civil(at.In(loc))).Add(-1)
	}
}

// onDays is the next time behind from on a day of the schedule's rule, or the
// latest one up to it.
func (c *calendar) onDays(s *workflows.Schedule, from time.Time, forward bool) (time.Time, error) {
	const span, years = 400, 40 // days that are looked at together; what has not come by then never comes
	first := civil(from.In(c.loc))
	if !forward {
		first = first.AddDate(0, 0, 1-span)
	}
	for range years * 366 / span {
		days, err := c.ruleDays(s.RRule, s.From, first, first.AddDate(0, 0, span-1))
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
			if begins, ends := c.beginning(day), c.beginning(day.AddDate(0, 0, 1)); forward {
				at, err = NextTime(s.Cron, s.Timezone, slices.MaxFunc([]time.Time{from, begins.Add(-1)}, time.Time.Compare))
			} else {
				at, err = LastTime(s.Cron, s.Timezone, slices.MinFunc([]time.Time{from, ends.Add(-1)}, time.Time.Compare))
			}
			if err != nil || civil(at.In(c.loc)).Equal(day) {
				return at, err
			}
		}
	}
	return time.Time{}, fmt.Errorf("the cron expression %s never matches a day of the rule %s", s.Cron, s.RRule)
}

func leavesOut(s *workflows.Schedule, local time.Time) bool {
	return slices.Contains(s.Except, local.Format(time.DateOnly))
}

// NextTime is the first time behind after at which a cron expression of five
// fields fires in a time zone ("" is UTC). Fields are of the clock on the wall.
// When the clock changes, fixed hours fire once: a time that the clock skips
// counts as the first one behind, and one that it shows twice counts the first
// time. What fires in every hour goes on as ever.
func NextTime(cron, zone string, after time.Time) (time.Time, error) {
	if everyHour(cron) {
		return tickOn(cron, zone, after, true)
	}
	return tick(cron, zone, after, -leeway, gronx.NextTickAfter, func(at time.Time) bool { return at.After(after) })
}

// LastTime is the latest time up to now, by the same rules.
func LastTime(cron, zone string, now time.Time) (time.Time, error) {
	if everyHour(cron) {
		return tickOn(cron, zone, now, false)
	}
	return tick(cron, zone, now, leeway, gronx.PrevTickBefore, func(at time.Time) bool { return !at.After(now) })
}

// everyHour reports whether the hour of a cron expression is * or a step of it.
func everyHour(cron string) bool {
	fields := strings.Fields(cron)
	return len(fields) > 1 && strings.HasPrefix(fields[1], "*")
}

// tickOn is the next time behind from, or the latest one up to it. It reads the
// clock on the wall from one change of it to the next, so that every hour counts
// that passes.
func tickOn(cron, zone string, from time.Time, forward bool) (time.Time, error) {
	loc, err := workflows.Zone(zone)
	if err != nil {
		return time.Time{}, err
	}
	step := gronx.PrevTickBefore
	if forward {
		step = gronx.NextTickAfter
	}
	for included := !forward; ; included = true {
		wall, minute := wallOf(from.In(loc)), from.Truncate(time.Minute)
		next, err := step(cron, wall, included)
		if err != nil {
			return time.Time{}, err
		}
		at := minute.Add(next.Sub(wall))
		start, end := from.In(loc).ZoneBounds()
		if !end.IsZero() && !end.After(from) { // so package time has it on the last day of a leap year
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

// leeway is more than a clock on the wall is ever set by.
const leeway = 26 * time.Hour

// tick goes from one time to the next, beginning well before or behind from,
// until one is wanted.
func tick(cron, zone string, from time.Time, by time.Duration, step func(string, time.Time, bool) (time.Time, error), wanted func(time.Time) bool) (time.Time, error) {
	loc, err := workflows.Zone(zone)
	if err != nil {
		return time.Time{}, err
	}
	wall := wallOf(from.In(loc)).Add(by)
	for {
		if wall, err = step(cron, wall, false); err != nil {
			return time.Time{}, err
		}
		if at := shown(wall, loc); wanted(at) {
			return at, nil
		}
	}
}

// shown is the first moment at which a clock on the wall shows a time, or else
// the one at which it skips it.
func shown(wall time.Time, loc *time.Location) time.Time {
	if at := moments(wall, loc); len(at) > 0 {
		return at[0]
	}
	_, before := wall.Add(-leeway).In(loc).Zone()
	jump, _ := wall.Add(-time.Duration(before) * time.Second).In(loc).ZoneBounds()
	return jump
}

// moments are those at which a clock on the wall shows a time: none, one or two, in order.
func moments(wall time.Time, loc *time.Location) []time.Time {
	var found []time.Time
	for _, near := range []time.Time{wall.Add(-leeway), wall.Add(leeway)} {
		_, offset := near.In(loc).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(loc)
		if _, there := t.Zone(); there == offset && !slices.ContainsFunc(found, t.Equal) {
			found = append(found, t)
		}
	}
	slices.SortFunc(found, time.Time.Compare)
	return found
}

// wallOf is what the clock on the wall shows, read as UTC.
func wallOf(at time.Time) time.Time {
	return time.Date(at.Year(), at.Month(), at.Day(), at.Hour(), at.Minute(), 0, 0, time.UTC)
}
