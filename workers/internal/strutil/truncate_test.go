package strutil

import "testing"

func TestTruncate(t *testing.T) {
	for _, c := range []struct {
		s        string
		maxBytes int
		want     string
	}{
		{"", 0, ""},
		{"abc", 3, "abc"},
		{"abcd", 3, "abc…"},
		{"abcd", 0, "…"},
		{"aéb", 2, "a…"},
		{"aéb", 3, "aé…"},
		{"a😀b", 4, "a…"},
		{"😀", 3, "…"},
	} {
		if got := Truncate(c.s, c.maxBytes, "…"); got != c.want {
			t.Errorf("Truncate(%q, %d) = %q, want %q", c.s, c.maxBytes, got, c.want)
		}
	}
}
