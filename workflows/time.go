package workflows

import (
	"archive/zip"
	"bytes"
	_ "embed" // for zoneinfo.zip
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/adhocore/gronx"
	"github.com/teambition/rrule-go"
)

// referenceDate is the fixed date from which schedules are tested, so that check
// results do not depend on the current time.
var referenceDate = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// checkTimezone checks the name of a time zone. Empty means UTC.
func (k *docChecker) checkTimezone(path, name string) {
	if name == "" {
		return
	}
	if _, err := Zone(name); err != nil || name == "Local" {
		k.errorAtValue(path, "unknown-timezone", "use an IANA name, such as Europe/Helsinki or UTC", "unknown time zone %q", name)
	}
}

var cronFields = []string{"minute", "hour", "day", "month", "weekday"}

// checkCron checks the five fields of a cron expression, and that it fires at some
// point.
func (k *docChecker) checkCron(path, text string) {
	if text == "" {
		return
	}
	fields := strings.Fields(text)
	if len(fields) != len(cronFields) {
		k.errorAtValue(path, "bad-cron", "use minute hour day month weekday; '0 2 * * 1-5' is 02:00 on weekdays", "a cron expression must have five fields, but %q has %d", text, len(fields))
		return
	}
	for i, field := range fields {
		alone := []string{"*", "*", "*", "*", "*"}
		alone[i] = field
		if !cronFieldPattern.MatchString(field) || !gronx.IsValid(strings.Join(alone, " ")) {
			k.errorAtValue(path, "bad-cron", "use a number, a list such as 1,15, a range such as 1-5, a step such as */10, or *", "invalid %s field in the cron expression: %q", cronFields[i], field)
			return
		}
	}
	if _, err := gronx.NextTickAfter(text, referenceDate, true); err != nil {
		k.errorAtValue(path, "never-comes", "", "cron expression %q never fires", text)
	}
}

// checkScheduleRRule checks a schedule's rrule, and that its cron expression fires
// on one of the rule's days.
func (k *docChecker) checkScheduleRRule(path string, s *Schedule) {
	if s.RRule == "" {
		return
	}
	before := len(k.problems)
	k.checkRRule(path, s.RRule, s.From)
	o, err := rrule.StrToROption(s.RRule)
	if _, bad := gronx.NextTickAfter(s.Cron, referenceDate, true); len(k.problems) > before || err != nil || bad != nil {
		return // an invalid rule or cron expression has already been reported
	}
	// Searching 28 years is enough, because every date falls on every weekday within
	// that time.
	o.Dtstart, o.Until, o.Interval = referenceDate, referenceDate.AddDate(28, 0, 0), 1
	rule, err := rrule.NewRRule(*o)
	if err != nil || k.rrulesExpanded > maxRRulesExpanded {
		return
	}
	next := referenceDate
	for _, day := range rule.All() {
		if day.Before(next.Truncate(24 * time.Hour)) {
			continue
		}
		if next, err = gronx.NextTickAfter(s.Cron, day, true); err != nil || next.Before(day.AddDate(0, 0, 1)) {
			return
		}
	}
	k.errorAtValue(path, "never-comes", "use cron only for the time of day: '0 9 * * *'", "cron expression %q never fires on a day that matches %s", s.Cron, s.RRule)
}

var cronFieldPattern = regexp.MustCompile(`^[0-9A-Za-z*,/-]+$`)

// checkWindows checks the deployment windows and freezes of an environment.
func (k *docChecker) checkWindows(path string, w *Windows) {
	if w == nil {
		return
	}
	k.checkTimezone(path+".timezone", w.Timezone)
	if len(w.Allow) == 0 && len(w.Freeze) == 0 {
		k.errorAtKey(path, "missing", "add allow or freeze", "windows has no effect without allow or freeze")
	}
	if n := len(w.Allow) + len(w.Freeze); n > maxWindows {
		k.errorAtKey(path, "too-many", "", "an environment can have at most %d windows, but this one has %d", maxWindows, n)
		return
	}
	for i, a := range w.Allow {
		at := indexPath(path+".allow", i)
		if len(a.Days) == 0 && a.From == "" && a.To == "" {
			k.errorAtKey(at, "missing", "add days, from or to", "this window is always open")
		}
		k.checkTimeOfDay(at+".from", a.From)
		k.checkTimeOfDay(at+".to", a.To)
	}
	for i, f := range w.Freeze {
		k.checkFreeze(indexPath(path+".freeze", i), f)
	}
}

// Limits on the work done to check a file.
const (
	maxRRulesExpanded = 10 // recurrence rules that are expanded to see whether they ever match
	maxWindows        = 100
	maxTriggers       = 100
	maxExcludedDays   = 100
)

var clockPattern = regexp.MustCompile(`^([01][0-9]|2[0-3]):[0-5][0-9]$`)

func (k *docChecker) checkTimeOfDay(path, text string) {
	if text == "" || clockPattern.MatchString(text) {
		return
	}
	hint := "use the format '09:00'"
	if text == "24:00" {
		hint = "omit to; the window then lasts until the end of the day"
	}
	k.errorAtValue(path, "bad-time", hint, "invalid time of day %q", text)
}

func (k *docChecker) checkFreeze(path string, f *FreezeWindow) {
	rule := f.RRule != "" || f.For != 0
	switch {
	case f.To != "" && rule:
		k.errorAtKey(path, "two-freezes", "split it into two freezes", "a freeze can have from and to, or rrule and for, but not both")
	case rule && (f.RRule == "" || f.For == 0):
		k.errorAtKey(path, "missing", "for example: {rrule: 'FREQ=MONTHLY;BYMONTHDAY=-1', for: 24h}", "a recurring freeze needs both rrule and for")
	case rule:
		k.checkRRule(path+".rrule", f.RRule, f.From)
		if f.For.D() > maxFreeze {
			k.errorAtValue(path+".for", "too-long", "", "a recurring freeze can last at most 366d")
		}
		k.checkRecurrenceDates(path, f.From, f.Except)
	case f.Except != nil:
		k.errorAtKey(path+".except", "misplaced-key", "use one freeze for the days before and another for the days after", "except is valid only with rrule")
	case f.From == "" || f.To == "":
		k.errorAtKey(path, "missing", "for example: {from: '2026-12-18', to: '2027-01-04'}", "a freeze needs from and to, or rrule and for")
	default:
		from, fine := k.parseDate(path+".from", f.From)
		to, good := k.parseDate(path+".to", f.To)
		if fine && good && to.Before(from) {
			k.errorAtValue(path+".to", "ends-before", "from and to are both inclusive", "the freeze ends on %s, before it starts", f.To)
		}
	}
}

// checkRecurrenceDates checks the first day and the excluded days of a recurrence.
func (k *docChecker) checkRecurrenceDates(path, from string, except []string) {
	if from != "" {
		k.parseDate(path+".from", from)
	}
	if n := len(except); n > maxExcludedDays {
		k.errorAtKey(path+".except", "too-many", "", "except can list at most %d days, but has %d", maxExcludedDays, n)
		return
	}
	for i, day := range except {
		if at, fine := k.parseDate(indexPath(path+".except", i), day); fine && from != "" && day < from {
			k.errorAtValue(indexPath(path+".except", i), "never-comes", "", "%s is before the first day, %s", at.Format(time.DateOnly), from)
		}
	}
}

func (k *docChecker) parseDate(path, text string) (time.Time, bool) {
	t, err := time.Parse(time.DateOnly, text)
	if err != nil {
		k.errorAtValue(path, "bad-day", "use the format '2026-12-18'", "invalid date %q", text)
	}
	return t, err == nil
}

// Limits on recurrence rules.
const (
	maxFreeze   = 366 * 24 * time.Hour
	maxInterval = 1000
)

// checkRRule checks an RFC 5545 rule that selects days, so that the engine can
// evaluate every accepted rule. It rejects parts that the RFC forbids or that depend
// on DTSTART, because they would not mean what the author expects. from is the first
// day, if any.
func (k *docChecker) checkRRule(path, text, from string) {
	bad := func(hint, format string, args ...any) { k.errorAtValue(path, "bad-rrule", hint, format, args...) }
	const hint = "use an RFC 5545 rule; FREQ=MONTHLY;BYMONTHDAY=-1 is the last day of each month"
	parts := map[string]string{}
	for part := range strings.SplitSeq(text, ";") {
		key, value, _ := strings.Cut(strings.ToUpper(strings.TrimSpace(part)), "=")
		if strings.HasPrefix(key, "DTSTART") || strings.HasPrefix(key, "RRULE:") || strings.Contains(part, "\n") {
			bad("start with FREQ=…, and set the first day with the from key", "rrule cannot contain DTSTART or start with RRULE:")
			return
		}
		if _, twice := parts[key]; twice && key != "" {
			bad("", "%s appears twice in rrule", key)
			return
		}
		parts[key] = value
	}
	option, err := rrule.StrToROption(text)
	if err != nil {
		bad(hint, "%s", err)
		return
	}
	if hint, message := findUnsupportedRRulePart(parts, option); message != "" {
		bad(hint, "%s", message)
		return
	}
	option.Dtstart = referenceDate
	bounded := !option.Until.IsZero()
	if !bounded {
		option.Until = referenceDate.AddDate(40, 0, 0) // the calendar repeats, so a rule that has not matched by then never will
	}
	if first, err := time.Parse(time.DateOnly, from); err == nil && bounded && option.Until.AddDate(0, 0, 1).Before(first) {
		k.errorAtValue(path, "never-comes", "", "rrule %s ends before the first day, %s", text, from)
		return
	}
	rule, err := rrule.NewRRule(*option)
	if err != nil {
		bad(hint, "%s", err)
		return
	}
	if k.rrulesExpanded++; k.rrulesExpanded > maxRRulesExpanded {
		return
	}
	if !bounded && rule.After(referenceDate, true).IsZero() {
		k.errorAtValue(path, "never-comes", "", "rrule %s never matches a day", text)
	}
}

// findUnsupportedRRulePart returns a hint and a message for the first unsupported or
// misleading part of a rule. parts is the uppercase rule by key.
func findUnsupportedRRulePart(parts map[string]string, o *rrule.ROption) (hint, message string) {
	has := func(key string) bool { return parts[key] != "" }
	numbered := strings.ContainsAny(parts["BYDAY"], "0123456789")
	switch {
	case has("BYHOUR") || has("BYMINUTE") || has("BYSECOND"):
		return "a freeze starts at midnight, and a schedule gets its time from cron", "rrule selects days, so BYHOUR, BYMINUTE and BYSECOND are not supported"
	case o.Freq > rrule.DAILY:
		return "set FREQ to YEARLY, MONTHLY, WEEKLY or DAILY", o.Freq.String() + " is not supported, because rrule selects whole days"
	case has("COUNT"):
		return "use UNTIL with the last day instead: UNTIL=20261231", "COUNT is not supported"
	case has("INTERVAL") && (o.Interval < 1 || o.Interval > maxInterval):
		return "", fmt.Sprintf("INTERVAL must be between 1 and %d", maxInterval)
	case has("BYMONTHDAY") && o.Freq == rrule.WEEKLY:
		return "use FREQ=MONTHLY or FREQ=DAILY", "BYMONTHDAY is not allowed in a weekly rule"
	case has("BYYEARDAY") && o.Freq != rrule.YEARLY, has("BYWEEKNO") && o.Freq != rrule.YEARLY:
		return "use FREQ=YEARLY", "BYYEARDAY and BYWEEKNO are allowed only in a yearly rule"
	case numbered && (o.Freq == rrule.WEEKLY || o.Freq == rrule.DAILY || has("BYWEEKNO")):
		return "1FR is the first Friday of a month or year; use FREQ=MONTHLY", "BYDAY cannot be numbered in a weekly or daily rule, or with BYWEEKNO"
	case has("BYSETPOS") && !has("BYDAY") && !has("BYMONTHDAY") && !has("BYYEARDAY") && !has("BYWEEKNO"):
		return "BYDAY=MO,TU,WE,TH,FR;BYSETPOS=-1 is the last working day", "BYSETPOS requires BYDAY, BYMONTHDAY, BYYEARDAY or BYWEEKNO"
	case o.Freq != rrule.DAILY && !has("BYDAY") && !has("BYMONTHDAY") && !has("BYYEARDAY"):
		return "add BYDAY or BYMONTHDAY; FREQ=DAILY;BYMONTH=12 is every day of December", "rrule does not specify any days"
	}
	return "", ""
}

// zoneinfo is the time zone database of the Go distribution, lib/time/zoneinfo.zip.
// `make zones` brings it up to date. Other data may decide otherwise when
// something is due, so they come with a new run.CoreVersion.
//
//go:embed zoneinfo.zip
var zoneinfo []byte

// zoneCache holds the loaded time zones by name.
var zoneCache sync.Map

// Zone returns a time zone by IANA name; empty means UTC. It uses the embedded
// database so that all machines agree, and falls back to the system database for
// unknown names.
func Zone(name string) (*time.Location, error) {
	if known, ok := zoneCache.Load(name); ok {
		return known.(*time.Location), nil
	}
	if name == "" || name == "UTC" || name == "Local" {
		return time.LoadLocation(name)
	}
	data, err := zoneData(name)
	if err != nil {
		return time.LoadLocation(name)
	}
	loc, err := time.LoadLocationFromTZData(name, data)
	if err == nil {
		zoneCache.Store(name, loc)
	}
	return loc, err
}

// zoneArchive opens the embedded database once, because its index has about 600
// entries.
var zoneArchive = sync.OnceValues(func() (*zip.Reader, error) {
	return zip.NewReader(bytes.NewReader(zoneinfo), int64(len(zoneinfo)))
})

func zoneData(name string) ([]byte, error) {
	archive, err := zoneArchive()
	if err != nil {
		return nil, err
	}
	f, err := archive.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}
