package git

import "testing"

func TestCountWhole(t *testing.T) {
	const commit = "1234567890abcdef1234567890abcdef12345678"
	for _, c := range []struct {
		text, want string
		count      int
	}{
		{`{"version": "2.0.0"}`, "2.0.0", 1}, {"v2.0.0 shop-2.0.0 shop:2.0.0+build5, 2.0.0.", "2.0.0", 4},
		{"2.0.0-rc.3 12.0.0 1.2.0.0 2.0.01 2.0.0.1 2.0.0_1 dev2.0.0", "2.0.0", 0},
		{commit, commit[:7], 1}, {"12345678", commit[:7], 0}, {`a"v":"1"b`, `"v":"1"`, 1}, {"any", "", 0},
	} {
		if got := countWhole(c.text, c.want); got != c.count {
			t.Errorf("%q has %q %d times, want %d", c.text, c.want, got, c.count)
		}
	}
}
