package render

import (
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func TestDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{
		-time.Second:                   "0s",
		850 * time.Millisecond:         "850ms",
		3290 * time.Millisecond:        "3.2s",
		3 * time.Second:                "3s",
		59900 * time.Millisecond:       "59s",
		5 * time.Minute:                "5m",
		3*time.Minute + 10*time.Second: "3m10s",
		47*time.Hour + 2*time.Minute:   "47h2m",
		48 * time.Hour:                 "2d",
		292 * time.Hour:                "12d4h",
	} {
		if got := Duration(d); got != want {
			t.Errorf("Duration(%v) = %q, want %q", d, got, want)
		}
	}
}

func TestClock_UsesTheReadersDay(t *testing.T) {
	now := time.Date(2026, 3, 2, 22, 0, 0, 0, time.UTC)
	later := now.Add(90 * time.Minute)
	for want, c := range map[string]Clock{
		"23:30 UTC":             {Now: now},
		"Mar 2, 2026 23:30 UTC": {},
		"Mar 3, 2026 00:30 CET": {Now: now, Location: time.FixedZone("CET", 3600)},
	} {
		if got := c.Time(later); got != want {
			t.Errorf("Time = %q, want %q", got, want)
		}
	}
}

func TestLists(t *testing.T) {
	names := []string{"a", "b", "c", "d"}
	for want, got := range map[string]string{
		"": And(nil), "a": Or(names[:1]), "a or b": Or(names[:2]), "a, b, c and d": And(Limit(names, 4)), "a, b and 2 more": And(Limit(names, 2)),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if !slices.Equal(names, []string{"a", "b", "c", "d"}) {
		t.Errorf("Limit modified its argument: %q", names)
	}
}

func FuzzTruncate(f *testing.F) {
	for n := range 10 {
		f.Add("aé€😀", n)
	}
	f.Fuzz(func(t *testing.T, s string, n int) {
		byRunes, byBytes := Truncate(s, n), TruncateBytes(s, n)
		if !utf8.ValidString(s) || n < 1 {
			return
		}
		want := s
		if runes := []rune(s); len(runes) > n {
			want = string(runes[:n-1]) + "…"
		}
		if byRunes != want {
			t.Errorf("Truncate(%q, %d) = %q, want %q", s, n, byRunes, want)
		}
		rest, isPrefix := strings.CutPrefix(s, byBytes)
		_, next := utf8.DecodeRuneInString(rest)
		if !isPrefix || !utf8.ValidString(byBytes) || len(byBytes) > n || rest != "" && len(byBytes)+next <= n {
			t.Errorf("TruncateBytes(%q, %d) = %q", s, n, byBytes)
		}
	})
}
