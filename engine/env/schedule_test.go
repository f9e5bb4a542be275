package env_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func TestNextTime_UsesLocalTime(t *testing.T) {
	for _, c := range []struct {
		what, cron, zone, after string
		want                    []string
	}{
		{"every day", "0 2 * * *", "", "2027-03-01T00:00:00Z", []string{"2027-03-01T02:00:00Z", "2027-03-02T02:00:00Z"}},
		{"working days", "0 2 * * 1-5", "Europe/Helsinki", "2027-03-05T00:00:00Z", []string{"2027-03-08T00:00:00Z", "2027-03-09T00:00:00Z"}},
		{"a time that the clock skips is the first one behind", "30 3 * * *", "Europe/Helsinki", "2027-03-27T12:00:00Z",
			[]string{"2027-03-28T01:00:00Z", "2027-03-29T00:30:00Z"}},
		{"several that it skips are one", "*/20 3 * * *", "Europe/Helsinki", "2027-03-27T12:00:00Z",
			[]string{"2027-03-28T01:00:00Z", "2027-03-29T00:00:00Z"}},
		{"repeated hour fires once", "30 3 * * *", "Europe/Helsinki", "2027-10-30T12:00:00Z",
			[]string{"2027-10-31T00:30:00Z", "2027-11-01T01:30:00Z"}},
		{"every hour also when the clock shows one twice", "0 * * * *", "Europe/Helsinki", "2027-10-30T23:30:00Z",
			[]string{"2027-10-31T00:00:00Z", "2027-10-31T01:00:00Z", "2027-10-31T02:00:00Z"}},
		{"every ten minutes then", "*/10 * * * *", "Europe/Berlin", "2026-10-25T00:45:00Z",
			[]string{"2026-10-25T00:50:00Z", "2026-10-25T01:00:00Z", "2026-10-25T01:10:00Z"}},
		{"every half hour where the clock goes back by half an hour", "0,30 * * * *", "Australia/Lord_Howe", "2026-04-04T14:40:00Z",
			[]string{"2026-04-04T15:00:00Z", "2026-04-04T15:30:00Z", "2026-04-04T16:00:00Z"}},
		{"every hour when the clock skips one", "0 * * * *", "Europe/Berlin", "2026-03-29T00:30:00Z",
			[]string{"2026-03-29T01:00:00Z", "2026-03-29T02:00:00Z"}},
		{"a day that a place has skipped", "0 12 30 12 *", "Pacific/Apia", "2011-12-01T00:00:00Z",
			[]string{"2011-12-30T10:00:00Z", "2012-12-29T22:00:00Z"}},
		{"the last day of a leap year", "*/15 * * * *", "Europe/Helsinki", "2028-12-31T00:07:00Z", []string{"2028-12-31T00:15:00Z", "2028-12-31T00:30:00Z"}},
		{"from that day to the next summer", "0 * 1 4 *", "Europe/Helsinki", "2028-12-31T00:07:00Z", []string{"2029-03-31T21:00:00Z", "2029-03-31T22:00:00Z"}},
		{"a leap day", "0 0 29 2 *", "", "2025-01-01T00:00:00Z", []string{"2028-02-29T00:00:00Z", "2032-02-29T00:00:00Z"}},
	} {
		after, _ := time.Parse(time.RFC3339, c.after)
		for _, want := range c.want {
			at, err := env.NextTime(c.cron, c.zone, after)
			if err != nil || at.UTC().Format(time.RFC3339) != want {
				t.Errorf("%s: behind %s comes %s (%v), want %s", c.what, after, at.UTC().Format(time.RFC3339), err, want)
			}
			if last, err := env.LastTime(c.cron, c.zone, at.Add(time.Second)); err != nil || !last.Equal(at) {
				t.Errorf("%s: the latest up to %s is %s (%v)", c.what, at, last, err)
			}
			after = at
		}
	}
}

func TestSchedule_StartDateAndExceptions(t *testing.T) {
	s := &workflows.Schedule{Cron: "*/30 9 * * 5", Timezone: "Europe/Helsinki", From: "2027-01-08", Except: []string{"2027-01-15", "2027-01-22"}}
	at := mustParseTime(t, "2026-12-24T00:00:00Z")
	for _, want := range []string{"2027-01-08T07:00:00Z", "2027-01-08T07:30:00Z", "2027-01-29T07:00:00Z"} {
		next, err := env.NextFiring(s, at)
		if err != nil || next.UTC().Format(time.RFC3339) != want {
			t.Errorf("behind %v comes %v (%v), want %s", at, next, err, want)
		}
		at = next
	}
	c := newScheduleFixture(t, "2027-03-05T12:00:00Z")
	c.applyDefinitions(strings.ReplaceAll(nightlyWorkflow, "cron: '0 2 * * 1-5'", "cron: '0 2 * * 1-5', from: '2027-03-09', except: ['2027-05-05']"), "")
	c.applyInput(record.Input{Kind: record.InScheduleSet})
	if c.nextFiring() != "2027-03-09T00:00:00Z" {
		t.Errorf("it fires first at %s", c.nextFiring())
	}
	c.now = c.now.AddDate(0, 2, 0)
	c.applyInput(record.Input{Kind: record.InTimer})
	if len(c.state.Outbox) != 1 || c.state.Outbox[0].Input.Start.Inputs["at"] != "2027-05-03T23:00:00Z" {
		t.Errorf("the latest of the missed times is left out: %+v", c.state.Outbox)
	}
}

func TestSchedule_RecurrenceRule(t *testing.T) {
	fridays := workflows.Schedule{Cron: "0,30 9 * * *", RRule: "FREQ=WEEKLY;INTERVAL=2;BYDAY=FR", Timezone: "Europe/Helsinki"}
	first, second, except := fridays, fridays, fridays
	first.From, second.From = "2027-01-08", "2027-01-15"
	except.From, except.Except = "2027-01-08", []string{"2027-01-08", "2027-01-22"}
	for _, c := range []struct {
		s    workflows.Schedule
		from string
		want []string
	}{
		{first, "2026-12-24T00:00:00Z", []string{"2027-01-08T07:00:00Z", "2027-01-08T07:30:00Z", "2027-01-22T07:00:00Z"}},
		{second, "2026-12-24T00:00:00Z", []string{"2027-01-15T07:00:00Z", "2027-01-15T07:30:00Z", "2027-01-29T07:00:00Z"}},
		{except, "2026-12-24T00:00:00Z", []string{"2027-02-05T07:00:00Z"}},
		{first, "2027-03-20T00:00:00Z", []string{"2027-04-02T06:00:00Z"}}, // a daylight saving change does not shift the interval
		{workflows.Schedule{Cron: "0 9 * * *", RRule: "FREQ=MONTHLY;BYDAY=MO,TU,WE,TH,FR;BYSETPOS=-1"}, "2027-01-08T00:00:00Z", []string{"2027-01-29T09:00:00Z", "2027-02-26T09:00:00Z"}},
		{workflows.Schedule{Cron: "0 9 13 * *", RRule: "FREQ=WEEKLY;BYDAY=FR"}, "2027-01-08T00:00:00Z", []string{"2027-08-13T09:00:00Z"}},
		{workflows.Schedule{Cron: "0 9 * * 1", RRule: "FREQ=WEEKLY;BYDAY=FR"}, "2027-01-08T00:00:00Z", []string{"never"}},
	} {
		at := mustParseTime(t, c.from)
		for _, want := range c.want {
			next, err := env.NextFiring(&c.s, at)
			got := next.UTC().Format(time.RFC3339)
			if err != nil {
				got = "never"
			}
			if got != want {
				t.Errorf("%+v: behind %v comes %s (%v), want %s", c.s, at, got, err, want)
			}
			at = next
		}
	}
	c := newScheduleFixture(t, "2027-03-05T12:00:00Z")
	c.applyDefinitions(strings.ReplaceAll(nightlyWorkflow, "cron: '0 2 * * 1-5'", "cron: '0 2 * * *', rrule: 'FREQ=WEEKLY;INTERVAL=2;BYDAY=FR', from: '2027-03-12'"), "")
	c.applyInput(record.Input{Kind: record.InScheduleSet})
	if c.nextFiring() != "2027-03-12T00:00:00Z" {
		t.Errorf("it fires first at %s", c.nextFiring())
	}
	c.now = mustParseTime(t, "2027-05-05T12:00:00Z")
	c.applyInput(record.Input{Kind: record.InTimer})
	if len(c.state.Outbox) != 1 || c.state.Outbox[0].Input.Start.Inputs["at"] != "2027-04-22T23:00:00Z" || c.nextFiring() != "2027-05-06T23:00:00Z" {
		t.Errorf("of the missed times it fires for %+v, and next at %s", c.state.Outbox, c.nextFiring())
	}
}

func TestNextTime_ConsistentWithLastTime(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		cron := rapid.SampledFrom([]string{"* * * * *", "*/7 * * * *", "30 1-3 * * *", "0 3 * * 0", "15 2 1,15 * *", "5 4 * 3,10 *"}).Draw(t, "cron")
		zone := rapid.SampledFrom([]string{"", "Europe/Helsinki", "America/New_York", "Australia/Lord_Howe", "Asia/Kathmandu"}).Draw(t, "zone")
		now := time.Unix(rapid.Int64Range(1_700_000_000, 1_900_000_000).Draw(t, "now"), 0)
		next, err := env.NextTime(cron, zone, now)
		if err != nil || !next.After(now) {
			t.Fatalf("%s after %s: %s, %v", cron, now, next, err)
		}
		if last, err := env.LastTime(cron, zone, next.Add(-time.Second)); err != nil || last.After(now) {
			t.Fatalf("%s: between %s and %s there is %s (%v)", cron, now, next, last, err)
		}
		if last, err := env.LastTime(cron, zone, next); err != nil || !last.Equal(next) {
			t.Fatalf("%s: up to %s it is %s (%v)", cron, next, last, err)
		}
	})
}

const nightlyWorkflow = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: nightly}
spec:
  inputs: {at: {type: string}, commit: {type: string, default: none}}
  triggers:
    - event: com.acme.now
      inputs: {at: '${{ event.data.at }}'}
    - schedule: {cron: '0 2 * * 1-5', timezone: Europe/Helsinki}
      inputs: {at: '${{ event.data.at }}', commit: '${{ event.data.head }}'}
  initial: nap
  states:
    nap: {wait: {for: 1m}, next: released}
    released: {final: succeeded}
`

// scheduleFixture drives a schedule. Its state is encoded and decoded after every
// input.
type scheduleFixture struct {
	t       *testing.T
	cat     *workflows.Catalog
	state   *env.Schedule
	version int64
	now     time.Time
}

func newScheduleFixture(t *testing.T, now string) *scheduleFixture {
	c := &scheduleFixture{t: t}
	c.now, _ = time.Parse(time.RFC3339, now)
	c.applyDefinitions(nightlyWorkflow, "a1b2c3")
	return c
}

func (c *scheduleFixture) applyDefinitions(text, commit string) {
	set, problems := parse.Files([]parse.File{{Name: "w.yaml", Content: []byte(text), Commit: commit}})
	if parse.Failed(problems) {
		c.t.Fatal(parse.Text(problems))
	}
	c.cat = set.Catalog()
}

func (c *scheduleFixture) applyInput(in record.Input) env.Transition {
	c.t.Helper()
	tr := env.StepSchedule(c.cat, "nightly/1", c.state, c.version+1, in, c.now.UnixMilli())
	if tr.Record {
		c.version++
		c.state = roundTripState(c.t, tr.State, env.LoadSchedule)
	}
	return tr
}

func (c *scheduleFixture) nextFiring() string {
	if c.state.NextDeadline() == 0 {
		return "never"
	}
	return time.UnixMilli(c.state.NextDeadline()).UTC().Format(time.RFC3339)
}

func TestSchedule_StartsRunWhenDue(t *testing.T) {
	c := newScheduleFixture(t, "2027-03-05T12:00:00Z")
	c.applyInput(record.Input{Kind: record.InScheduleSet})
	if c.nextFiring() != "2027-03-08T00:00:00Z" {
		t.Fatalf("it fires at %s", c.nextFiring())
	}
	if tr := c.applyInput(record.Input{Kind: record.InScheduleSet}); tr.Record || tr.Answer.Status != events.StatusAlready {
		t.Errorf("set again: %+v", tr.Answer)
	}
	if tr := c.applyInput(record.Input{Kind: record.InTimer}); tr.Record {
		t.Errorf("too early: %+v", tr.Answer)
	}
	c.now = time.UnixMilli(c.state.NextDeadline())
	tr := c.applyInput(record.Input{Kind: record.InTimer})
	if len(tr.Events) != 1 || tr.Events[0].Type != events.EventMatched || len(c.state.Outbox) != 1 {
		t.Fatalf("%+v", tr)
	}
	start := c.state.Outbox[0].Input.Start
	if start.Workflow != "nightly" || start.Inputs["at"] != "2027-03-08T00:00:00Z" || start.Inputs["commit"] != "a1b2c3" ||
		c.state.Outbox[0].Input.By != "event:schedule:nightly/1" || start.Cause.Type != events.ScheduleFired {
		t.Errorf("it starts %+v, cause %+v", start, start.Cause)
	}
	if c.nextFiring() != "2027-03-09T00:00:00Z" {
		t.Errorf("then it fires at %s", c.nextFiring())
	}
	c.applyInput(record.Input{Kind: record.InSendAnswer, Sent: &record.Sent{ID: c.state.Outbox[0].Input.ID, Status: events.StatusError, Reason: "no room"}})
	if len(c.state.Outbox) != 0 || !slices.ContainsFunc(c.state.Reasons, func(r string) bool { return strings.Contains(r, "was not started: no room") }) {
		t.Errorf("%+v", c.state)
	}
}

func TestSchedule_MissedTimesFireOnce(t *testing.T) {
	c := newScheduleFixture(t, "2027-03-05T12:00:00Z")
	c.applyInput(record.Input{Kind: record.InScheduleSet})
	c.now = c.now.AddDate(0, 2, 0)
	c.applyInput(record.Input{Kind: record.InTimer})
	if len(c.state.Outbox) != 1 || c.state.Outbox[0].Input.Start.Inputs["at"] != "2027-05-04T23:00:00Z" ||
		!strings.Contains(strings.Join(c.state.Reasons, "\n"), "missed its scheduled times since 2027-03-08T00:00:00Z") {
		t.Errorf("%+v\n%v", c.state.Outbox, c.state.Reasons)
	}
	if tr := c.applyInput(record.Input{Kind: record.InTimer}); tr.Record {
		t.Errorf("it fires again: %+v", tr)
	}
}

func TestSchedule_FollowsDefinitionChanges(t *testing.T) {
	c := newScheduleFixture(t, "2027-03-05T12:00:00Z")
	c.applyInput(record.Input{Kind: record.InScheduleSet})
	c.applyDefinitions(strings.ReplaceAll(nightlyWorkflow, "0 2 * * 1-5", "30 4 * * *"), "")
	c.applyInput(record.Input{Kind: record.InScheduleSet})
	if c.nextFiring() != "2027-03-06T02:30:00Z" {
		t.Errorf("changed, it fires at %s", c.nextFiring())
	}
	at := strings.Index(nightlyWorkflow, "    - schedule")
	c.applyDefinitions(nightlyWorkflow[:at]+nightlyWorkflow[strings.Index(nightlyWorkflow, "  initial"):], "")
	c.applyInput(record.Input{Kind: record.InScheduleSet})
	if c.nextFiring() != "never" {
		t.Errorf("taken away, it fires at %s", c.nextFiring())
	}
}

func TestScheduleIDs(t *testing.T) {
	c := newScheduleFixture(t, "2027-03-05T12:00:00Z")
	if ids := env.ScheduleIDs(c.cat); !slices.Equal(ids, []string{"nightly/1"}) {
		t.Error(ids)
	}
}

// If the next firing time was computed while the clock was ahead, it is corrected
// the next time that definitions are applied.
func TestSchedule_UsesWallClock(t *testing.T) {
	c := newScheduleFixture(t, "2027-03-25T12:00:00Z")
	c.applyInput(record.Input{Kind: record.InScheduleSet})
	wall := mustParseTime(t, "2027-03-05T12:00:00Z")
	c.applyInput(record.Input{Kind: record.InScheduleSet, Clock: wall.UnixMilli()})
	if c.nextFiring() != "2027-03-08T00:00:00Z" {
		t.Fatalf("it fires at %s", c.nextFiring())
	}
	if tr := c.applyInput(record.Input{Kind: record.InTimer, Clock: wall.UnixMilli()}); tr.Record {
		t.Errorf("too early: %+v", tr.Answer)
	}
	c.applyInput(record.Input{Kind: record.InTimer, Clock: c.state.NextDeadline()})
	if len(c.state.Outbox) != 1 || c.nextFiring() != "2027-03-09T00:00:00Z" {
		t.Errorf("%d runs start, and the next time is %s", len(c.state.Outbox), c.nextFiring())
	}
}
