package events_test

import (
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestSince_ParsesLengthsAndDates(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 23, 19, 30, 0, 0, time.FixedZone("", 3600))
	for _, c := range []struct{ since, until, from, to string }{
		{"90d", "", "2026-09-24", "0001-01-01"},
		{"2w", "", "2026-12-09", "0001-01-01"},
		{"2w", "2026-11-30", "2026-11-17", "2026-12-01"},
		{"1d", "2027-01-31", "2026-12-22", "2027-02-01"}, // a future end is measured from now
		{"2026-10-01", "2026-12-31", "2026-10-01", "2027-01-01"},
	} {
		from, to, err := events.Since(c.since, c.until, now)
		if got := from.Format(time.DateOnly); err != nil || got != c.from || to.Format(time.DateOnly) != c.to {
			t.Errorf("%s until %q: %v to %v, %v", c.since, c.until, from, to, err)
		}
	}
	for _, since := range []string{"0d", "-1d", "99999999d", "d", "1y", "soon", "9é"} {
		if _, _, err := events.Since(since, "", now); err == nil {
			t.Errorf("%q is a period", since)
		}
	}
	if from, to, err := events.Since("", "", now); err != nil || !from.IsZero() || !to.IsZero() {
		t.Errorf("nothing: %v to %v, %v", from, to, err)
	}
	if _, _, err := events.Since("2026-10-01", "2026-09-01", now); err == nil {
		t.Error("a period ends before it begins")
	}
}

func TestPeriod_LastDayCanBeEncoded(t *testing.T) {
	_, end, err := events.Period("", "9999-12-31")
	if _, encodeErr := end.MarshalJSON(); err != nil || encodeErr != nil || end.Year() != 9999 {
		t.Errorf("got %v, %v, %v", end, err, encodeErr)
	}
}
