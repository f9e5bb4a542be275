package env_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/teambition/rrule-go"
	"pgregory.net/rapid"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func mustParseTime(t testing.TB, s string) time.Time {
	t.Helper()
	at, err := time.Parse(time.RFC3339, s)
	if err != nil {
		t.Fatal(err)
	}
	return at
}

func allowWindow(days, from, to string) *workflows.AllowWindow {
	w := &workflows.AllowWindow{From: from, To: to}
	if days != "" {
		w.Days = strings.Split(days, " ")
	}
	return w
}

func TestLookAt_OpenAndClosed(t *testing.T) {
	office := &workflows.Windows{Timezone: "Europe/Helsinki", Allow: []*workflows.AllowWindow{allowWindow("mon tue wed thu", "09:00", "16:00")}}
	frozen := &workflows.Windows{Timezone: "Europe/Helsinki", Allow: office.Allow, Freeze: []*workflows.FreezeWindow{
		{From: "2026-12-18", To: "2027-01-04", Reason: "year end"},
		{RRule: "FREQ=MONTHLY;BYMONTHDAY=-1", For: workflows.Duration(24 * time.Hour), Reason: "month-end close"}}}
	night := &workflows.Windows{Timezone: "Europe/Helsinki", Allow: []*workflows.AllowWindow{allowWindow("sat", "23:00", "05:00")}}
	gap := &workflows.Windows{Timezone: "Europe/Helsinki", Allow: []*workflows.AllowWindow{allowWindow("", "03:15", "03:45")}}
	weekend := func(zone, rule string, d time.Duration) *workflows.Windows {
		return &workflows.Windows{Timezone: zone, Freeze: []*workflows.FreezeWindow{{RRule: rule, For: workflows.Duration(d)}}}
	}
	fridays := func(from string, except ...string) *workflows.Windows {
		return &workflows.Windows{Freeze: []*workflows.FreezeWindow{{RRule: "FREQ=WEEKLY;INTERVAL=2;BYDAY=FR", For: workflows.Duration(24 * time.Hour), From: from, Except: except}}}
	}
	for _, c := range []struct {
		name    string
		windows *workflows.Windows
		at      string
		reason  string // a substring of the reason; "" if open
		until   string
	}{
		{"no windows", nil, "2026-01-05T00:00:00Z", "", ""},
		{"none at all", &workflows.Windows{}, "2026-01-05T00:00:00Z", "", ""},
		{"in the window", office, "2026-01-05T08:00:00Z", "", "2026-01-05T14:00:00Z"},
		{"the end is outside", office, "2026-01-05T14:00:00Z", "outside its windows (mon,tue,wed,thu 09:00–16:00 Europe/Helsinki)", "2026-01-06T07:00:00Z"},
		{"over the weekend", office, "2026-01-08T14:00:00Z", "outside", "2026-01-12T07:00:00Z"},
		{"over the change to summer", office, "2026-03-26T15:00:00Z", "outside", "2026-03-30T06:00:00Z"},
		{"a freeze has its reason", frozen, "2026-12-20T10:00:00Z", "frozen: year end", "2027-01-05T07:00:00Z"},
		{"both days are frozen", frozen, "2027-01-04T21:59:00Z", "frozen", "2027-01-05T07:00:00Z"},
		{"recurring freeze", frozen, "2026-09-30T10:00:00Z", "frozen: month-end close", "2026-10-01T06:00:00Z"},
		{"a freeze ends a window", frozen, "2026-03-30T06:30:00Z", "", "2026-03-30T13:00:00Z"},
		{"a window over midnight", night, "2026-01-10T22:00:00Z", "", "2026-01-11T03:00:00Z"},
		{"overnight window belongs to its first day", night, "2026-01-09T22:00:00Z", "outside", "2026-01-10T21:00:00Z"},
		{"window in a skipped hour does not open", gap, "2026-03-28T22:00:00Z", "outside", "2026-03-30T00:15:00Z"},
		{"a window the clock shows twice comes twice", gap, "2026-10-25T00:20:00Z", "", "2026-10-25T00:45:00Z"},
		{"and once more", gap, "2026-10-25T00:45:00Z", "outside", "2026-10-25T01:15:00Z"},
		{"a day of 25 hours is frozen whole", weekend("Europe/Berlin", "FREQ=WEEKLY;BYDAY=SA,SU", 24*time.Hour), "2026-10-25T22:30:00Z", "frozen", "2026-10-25T23:00:00Z"},
		{"two days, the second of 25 hours", weekend("Europe/Berlin", "FREQ=WEEKLY;BYDAY=SA", 48*time.Hour), "2026-10-25T22:30:00Z", "frozen", "2026-10-25T23:00:00Z"},
		{"a day of 23 hours and no more", weekend("Europe/Berlin", "FREQ=WEEKLY;BYDAY=SU", 24*time.Hour), "2026-03-29T21:59:00Z", "frozen", "2026-03-29T22:00:00Z"},
		{"hours behind whole days", weekend("Europe/Berlin", "FREQ=WEEKLY;BYDAY=SU", 30*time.Hour), "2026-10-26T04:00:00Z", "frozen", "2026-10-26T05:00:00Z"},
		{"UNTIL in UTC ends with the zone's day", weekend("Europe/Berlin", "FREQ=WEEKLY;BYDAY=SA;UNTIL=20261218T230000Z", 24*time.Hour), "2026-12-19T12:00:00Z", "frozen", "2026-12-19T23:00:00Z"},
		{"and not with one more", weekend("America/New_York", "FREQ=DAILY;UNTIL=20261007T000000Z", 24*time.Hour), "2026-10-07T12:00:00Z", "", ""},
		{"every second Friday from a day on", fridays("2026-01-02"), "2026-01-03T12:00:00Z", "", "2026-01-16T00:00:00Z"},
		{"and from a week later", fridays("2026-01-09"), "2026-01-10T12:00:00Z", "", "2026-01-23T00:00:00Z"},
		{"not before the first day", fridays("2026-02-04"), "2026-01-10T12:00:00Z", "", "2026-02-06T00:00:00Z"},
		{"excluded day", fridays("2026-01-02", "2026-01-16", "2026-01-30"), "2026-01-03T12:00:00Z", "", "2026-02-13T00:00:00Z"},
		{"never again", &workflows.Windows{Freeze: []*workflows.FreezeWindow{{From: "2026-01-01", To: "2030-01-01"}}}, "2026-01-05T00:00:00Z", "no reason is given", ""},
		{"unknown time zone", &workflows.Windows{Timezone: "Mars/Base"}, "2026-01-05T00:00:00Z", `its windows cannot be read: unknown time zone "Mars/Base"; use a name such as Europe/Helsinki`, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := env.LookAt(c.windows, mustParseTime(t, c.at))
			if d.Open != (c.reason == "") || !strings.Contains(d.Reason, c.reason) {
				t.Errorf("open %v, because %q; want %q", d.Open, d.Reason, c.reason)
			}
			until := ""
			if !d.Until.IsZero() {
				until = d.Until.Format(time.RFC3339)
			}
			if until != c.until {
				t.Errorf("until %s, want %s", until, c.until)
			}
		})
	}
}

func TestCheckWindows_InvalidWindows(t *testing.T) {
	day := workflows.Duration(24 * time.Hour)
	for _, c := range []struct {
		windows workflows.Windows
		want    string
	}{
		{workflows.Windows{Timezone: "Nowhere"}, "unknown time zone"},
		{workflows.Windows{Allow: []*workflows.AllowWindow{{From: "9am"}}}, "not a time of day"},
		{workflows.Windows{Allow: []*workflows.AllowWindow{{Days: []string{"funday"}}}}, "unknown day"},
		{workflows.Windows{Freeze: []*workflows.FreezeWindow{{From: "soon", To: "2026-01-01"}}}, "not a date such as"},
		{workflows.Windows{Freeze: []*workflows.FreezeWindow{{From: "2026-01-02", To: "2026-01-01"}}}, "before it starts"},
		{workflows.Windows{Freeze: []*workflows.FreezeWindow{{RRule: "FREQ=WEEKLY"}}}, "needs a duration in for"},
		{workflows.Windows{Freeze: []*workflows.FreezeWindow{{RRule: "FREQ=HOURLY", For: day}}}, "daily, weekly, monthly or yearly"},
		{workflows.Windows{Freeze: []*workflows.FreezeWindow{{RRule: "FREQ=DAILY;COUNT=3", For: day}}}, "COUNT is not supported"},
		{workflows.Windows{Freeze: []*workflows.FreezeWindow{{RRule: "FREQ=DAILY;BYHOUR=3", For: day}}}, "start at midnight"},
		{workflows.Windows{Freeze: []*workflows.FreezeWindow{{RRule: "whenever", For: day}}}, "cannot parse rrule"},
		{workflows.Windows{Freeze: []*workflows.FreezeWindow{{From: "2026-01-01", To: "2026-01-02", RRule: "FREQ=DAILY", For: day}}}, "either from and to, or rrule and for"},
	} {
		err := env.CheckWindows(&c.windows)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %q", c.windows, err, c.want)
		}
	}
	if env.CheckWindows(nil) != nil || env.CheckWindows(&workflows.Windows{}) != nil {
		t.Error("no windows are not read")
	}
}

// The engine must be able to parse every rule that validation accepts, or the
// environment would stay closed forever.
func TestCheckWindows_AcceptsValidatedRules(t *testing.T) {
	part := func(r *rapid.T, key string, values ...string) string {
		if v := rapid.SampledFrom(append(values, "")).Draw(r, key); v != "" {
			return ";" + key + "=" + v
		}
		return ""
	}
	rapid.Check(t, func(r *rapid.T) {
		rule := "FREQ=" + rapid.SampledFrom([]string{"DAILY", "WEEKLY", "MONTHLY", "YEARLY", "HOURLY"}).Draw(r, "freq") +
			part(r, "INTERVAL", "0", "2", "1001") + part(r, "COUNT", "10") + part(r, "UNTIL", "20270101", "20270101T120000Z") +
			part(r, "BYMONTH", "12") + part(r, "BYMONTHDAY", "1", "-1") + part(r, "BYDAY", "MO", "1FR") + part(r, "BYWEEKNO", "1") +
			part(r, "BYYEARDAY", "100") + part(r, "BYSETPOS", "-1") + part(r, "BYHOUR", "3")
		f := fmt.Sprintf("{rrule: '%s', for: %s}", rule, rapid.SampledFrom([]string{"1h", "1d", "400d"}).Draw(r, "for"))
		text := "apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: prod}\nspec: {target: {local: {}}, windows: {freeze: [" + f + "]}}\n"
		set, problems := parse.Files([]parse.File{{Name: "e.yaml", Content: []byte(text)}})
		if parse.Failed(problems) {
			return
		}
		if err := env.CheckWindows(set.Catalog().Environments["prod"].Spec.Windows); err != nil {
			r.Fatalf("check accepts %s, and the engine says: %v", f, err)
		}
	})
}

// A rule with a start date must give the same days as that rule with DTSTART.
func TestNextFreezes_CountsFromStartDate(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		rule := rapid.SampledFrom([]string{"FREQ=DAILY", "FREQ=WEEKLY;BYDAY=MO,FR", "FREQ=WEEKLY;WKST=SU;BYDAY=SU,TU", "FREQ=MONTHLY;BYMONTHDAY=1,-1", "FREQ=MONTHLY;BYDAY=2TU", "FREQ=YEARLY;BYMONTH=2,7;BYMONTHDAY=28"}).Draw(r, "rule")
		rule += fmt.Sprintf(";INTERVAL=%d", rapid.IntRange(1, 7).Draw(r, "interval"))
		from := utcDate(2020, 1, 1).AddDate(0, 0, rapid.IntRange(0, 3000).Draw(r, "from"))
		at := utcDate(2020, 1, 1).AddDate(0, 0, rapid.IntRange(0, 3000).Draw(r, "at"))
		o, err := rrule.StrToROption(rule)
		if err != nil {
			t.Fatal(err)
		}
		o.Dtstart = from
		whole, err := rrule.NewRRule(*o)
		if err != nil {
			t.Fatal(err)
		}
		var want []time.Time
		for next := whole.Iterator(); len(want) < 5; {
			day, _ := next()
			if !day.Before(at.Add(10 * 365 * 24 * time.Hour)) { // beyond the search horizon
				break
			}
			if !day.Before(at) {
				want = append(want, day)
			}
		}
		w := &workflows.Windows{Freeze: []*workflows.FreezeWindow{{RRule: rule, From: from.Format(time.DateOnly), For: workflows.Duration(24 * time.Hour)}}}
		var got []time.Time
		for _, f := range env.NextFreezes(w, at, 5) {
			got = append(got, f.From)
		}
		if !slices.EqualFunc(got, want, time.Time.Equal) {
			r.Fatalf("%s from %v, behind %v: %v, want %v", rule, from, at, got, want)
		}
	})
}

// recurrenceCase is a recurrence rule and an equivalent Go predicate.
type recurrenceCase struct {
	rrule      string
	matchesDay func(time.Time) bool // takes a date as midnight UTC
}

var recurrenceCases = []recurrenceCase{
	{"FREQ=MONTHLY;BYMONTHDAY=-1", func(d time.Time) bool { return d.AddDate(0, 0, 1).Day() == 1 }},
	{"FREQ=WEEKLY;BYDAY=FR,SU", func(d time.Time) bool { return d.Weekday() == time.Friday || d.Weekday() == time.Sunday }},
	{"FREQ=DAILY;INTERVAL=3", func(d time.Time) bool { return int(d.Sub(utcDate(2000, 1, 1)).Hours())/24%3 == 0 }},
	{"FREQ=WEEKLY;INTERVAL=2;BYDAY=TU", func(d time.Time) bool {
		return d.Weekday() == time.Tuesday && int(d.Sub(utcDate(2000, 1, 3)).Hours())/24/7%2 == 0
	}},
	{"FREQ=YEARLY;BYMONTH=3,10;BYDAY=-1SU", func(d time.Time) bool {
		return (d.Month() == 3 || d.Month() == 10) && d.Weekday() == time.Sunday && d.AddDate(0, 0, 7).Month() != d.Month()
	}},
}

func utcDate(y, m, d int) time.Time { return time.Date(y, time.Month(m), d, 0, 0, 0, 0, time.UTC) }

// windowOracle is a brute-force implementation of windows that checks the local time
// of every minute.
type windowOracle struct {
	loc       *time.Location
	windows   *workflows.Windows
	rules     []recurrenceCase // one per freeze; the zero value for a date range
	dayStarts map[string]time.Time
	minute    time.Time
}

// advanceTo moves to a minute and records when each day starts.
func (o *windowOracle) advanceTo(t time.Time) {
	o.minute = t
	day := t.In(o.loc).Format(time.DateOnly)
	if _, known := o.dayStarts[day]; !known {
		o.dayStarts[day] = t
	}
}

func (o *windowOracle) isOpen() bool {
	local := o.minute.In(o.loc)
	for i, f := range o.windows.Freeze {
		if o.rules[i].matchesDay == nil {
			if day := local.Format(time.DateOnly); day >= f.From && day <= f.To {
				return false
			}
			continue
		}
		whole, rest := int(f.For.D()/(24*time.Hour)), f.For.D()%(24*time.Hour)
		for day, began := range o.dayStarts {
			d, _ := time.Parse(time.DateOnly, day)
			if !o.rules[i].matchesDay(d) || o.minute.Before(began) {
				continue
			}
			last, seen := o.dayStarts[d.AddDate(0, 0, whole).Format(time.DateOnly)]
			if !seen || o.minute.Before(last.Add(rest)) { // the freeze has not ended yet
				return false
			}
		}
	}
	if len(o.windows.Allow) == 0 {
		return true
	}
	names := []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}
	today, yesterday := names[local.Weekday()], names[(local.Weekday()+6)%7]
	clock := local.Format("15:04")
	for _, a := range o.windows.Allow {
		on := func(day string) bool { return len(a.Days) == 0 || slices.Contains(a.Days, day) }
		if a.To > a.From && on(today) && clock >= a.From && clock < a.To {
			return true
		}
		if a.To <= a.From && (on(today) && clock >= a.From || on(yesterday) && clock < a.To) {
			return true
		}
	}
	return false
}

func TestLookAt_MatchesMinuteByMinuteOracle(t *testing.T) {
	// Times around clock changes.
	changes := []struct{ zone, around string }{
		{"UTC", "2026-02-28T00:00:00Z"}, {"Europe/Helsinki", "2026-03-29T00:00:00Z"}, {"Europe/Helsinki", "2026-10-25T00:00:00Z"},
		{"America/New_York", "2026-11-01T05:00:00Z"}, {"Australia/Lord_Howe", "2026-04-04T15:00:00Z"}, {"Asia/Beirut", "2026-03-28T22:00:00Z"},
		{"America/Sao_Paulo", "2018-11-04T03:00:00Z"}, {"Asia/Kathmandu", "2026-06-01T00:00:00Z"},
	}
	clock := rapid.SampledFrom([]string{"00:00", "00:30", "01:15", "02:00", "02:30", "03:15", "03:45", "09:00", "16:00", "23:00", "23:30"})
	rapid.Check(t, func(r *rapid.T) {
		c := rapid.SampledFrom(changes).Draw(r, "zone")
		loc, err := workflows.Zone(c.zone)
		if err != nil {
			t.Fatal(err)
		}
		around := mustParseTime(t, c.around)
		w := &workflows.Windows{Timezone: c.zone}
		o := &windowOracle{loc: loc, windows: w, dayStarts: map[string]time.Time{}}
		for range rapid.IntRange(0, 2).Draw(r, "allow") {
			a := &workflows.AllowWindow{From: clock.Draw(r, "from"), To: clock.Draw(r, "to")}
			a.Days = rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"sun", "mon", "fri", "sat"}), 0, 3, rapid.ID).Draw(r, "days")
			w.Allow = append(w.Allow, a)
		}
		for range rapid.IntRange(0, 2).Draw(r, "freeze") {
			f, rule := &workflows.FreezeWindow{}, recurrenceCase{}
			if rapid.Bool().Draw(r, "recurs") {
				rule = rapid.SampledFrom(recurrenceCases).Draw(r, "rule")
				f.RRule, f.For = rule.rrule, workflows.Duration(time.Duration(rapid.IntRange(1, 40).Draw(r, "hours"))*time.Hour)
			} else {
				from := around.AddDate(0, 0, rapid.IntRange(-2, 2).Draw(r, "day"))
				f.From, f.To = from.Format(time.DateOnly), from.AddDate(0, 0, rapid.IntRange(0, 2).Draw(r, "long")).Format(time.DateOnly)
			}
			w.Freeze, o.rules = append(w.Freeze, f), append(o.rules, rule)
		}
		at := around.Add(time.Duration(rapid.IntRange(-48*60, 48*60).Draw(r, "at")) * time.Minute)
		for m := at.Add(-5 * 24 * time.Hour); !m.After(at); m = m.Add(time.Minute) {
			o.advanceTo(m)
		}
		delete(o.dayStarts, at.Add(-5*24*time.Hour).In(loc).Format(time.DateOnly)) // the oracle did not see the start of that day
		d := env.LookAt(w, at)
		if d.Open != o.isOpen() {
			r.Fatalf("at %v open is %v (%s), by the clock %v", at.In(loc), d.Open, d.Reason, o.isOpen())
		}
		end := at.Add(4 * 24 * time.Hour)
		for m := at.Add(time.Minute); m.Before(end); m = m.Add(time.Minute) {
			if o.advanceTo(m); o.isOpen() != d.Open {
				if !d.Until.Equal(m) {
					r.Fatalf("at %v open is %v until %v, by the clock until %v", at.In(loc), d.Open, d.Until.In(loc), m.In(loc))
				}
				return
			}
		}
		if !d.Until.IsZero() && d.Until.Before(end) {
			r.Fatalf("at %v open is %v until %v; the clock sees no change then", at.In(loc), d.Open, d.Until.In(loc))
		}
	})
}

func TestNextFreeze(t *testing.T) {
	w := &workflows.Windows{Timezone: "Europe/Helsinki", Freeze: []*workflows.FreezeWindow{
		{From: "2026-12-18", To: "2027-01-04", Reason: "year end"}, {From: "2026-11-27", To: "2026-11-27", Reason: "sales"}}}
	for at, want := range map[string]string{"2026-11-01": "sales", "2026-11-27": "sales", "2026-11-28": "year end", "2027-01-04": "year end", "2027-01-05": ""} {
		noon, err := time.Parse(time.DateOnly, at)
		if err != nil {
			t.Fatal(err)
		}
		f, ok := env.NextFreeze(w, noon.Add(12*time.Hour))
		if ok != (want != "") || f.Reason != want {
			t.Errorf("on %s: %+v, want %q", at, f, want)
		}
	}
	if f, _ := env.NextFreeze(w, time.Date(2026, 11, 1, 0, 0, 0, 0, time.UTC)); f.From.Format(time.RFC3339) != "2026-11-26T22:00:00Z" || f.To.Format(time.RFC3339) != "2026-11-27T22:00:00Z" {
		t.Errorf("it is from %v to %v", f.From, f.To)
	}
}
