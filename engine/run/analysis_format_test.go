package run

import "testing"

func TestFormatSample(t *testing.T) {
	for v, want := range map[float64]string{0: "0", 0.07: "0.07", 1.0 / 3: "0.3333", 0.0123456: "0.01235", -2.0 / 3: "-0.6667", 999.99: "1000", 123456.7: "123457"} {
		if got := formatSample(v); got != want {
			t.Errorf("%v: got %s, want %s", v, got, want)
		}
	}
}
