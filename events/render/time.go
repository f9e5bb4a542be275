package render

import (
	"cmp"
	"fmt"
	"strconv"
	"time"
)

// Clock formats times for a reader. The zero value shows full dates in UTC.
type Clock struct {
	Now      time.Time      // times on the same day are shown without a date
	Location *time.Location // the reader's time zone; nil means UTC
}

// Time returns t with its time zone, such as "14:05:30 UTC" or "Dec 18, 2026 09:00 CET".
func (c Clock) Time(t time.Time) string {
	t = t.In(cmp.Or(c.Location, time.UTC))
	layout := "15:04 MST"
	if t.Second() != 0 {
		layout = "15:04:05 MST"
	}
	if !c.isToday(t) {
		layout = "Jan 2, 2006 " + layout
	}
	return t.Format(layout)
}

// when returns " at " and a time of the reader's day, " on " and a time of another day,
// or nothing if t is nil.
func (c Clock) when(t *time.Time) string {
	if t != nil && !c.isToday(*t) {
		return c.phrase(" on ", t)
	}
	return c.phrase(" at ", t)
}

func (c Clock) isToday(t time.Time) bool {
	location := cmp.Or(c.Location, time.UTC)
	return t.In(location).Format(time.DateOnly) == c.Now.In(location).Format(time.DateOnly)
}

// phrase returns prefix and the time, or nothing if t is nil.
func (c Clock) phrase(prefix string, t *time.Time) string {
	if t == nil {
		return ""
	}
	return prefix + c.Time(*t)
}

// Duration returns d in its two largest units, such as "850ms", "3.2s", "3m12s",
// "5h2m" or "12d4h". It rounds down, and shows a negative duration as zero.
func Duration(d time.Duration) string {
	const day = 24 * time.Hour
	twoUnits := func(large time.Duration, largeName string, small time.Duration, smallName string) string {
		text := fmt.Sprintf("%d%s", d/large, largeName)
		if rest := d % large / small; rest > 0 {
			text += fmt.Sprintf("%d%s", rest, smallName)
		}
		return text
	}
	switch {
	case d <= 0:
		return "0s"
	case d < time.Second:
		return fmt.Sprintf("%dms", d.Milliseconds())
	case d < 10*time.Second:
		return strconv.FormatFloat(float64(d/(100*time.Millisecond))/10, 'f', -1, 64) + "s"
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < time.Hour:
		return twoUnits(time.Minute, "m", time.Second, "s")
	case d < 2*day:
		return twoUnits(time.Hour, "h", time.Minute, "m")
	}
	return twoUnits(day, "d", time.Hour, "h")
}

func milliseconds(ms int64) string { return Duration(time.Duration(ms) * time.Millisecond) }
