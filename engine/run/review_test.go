package run_test

import (
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
)

// A deployment is attributed only to the emergency override that was active at the
// time.
func TestGlassOf_ReturnsActiveOverride(t *testing.T) {
	s := &run.State{Now: 90, Glass: map[string]*run.Cancelled{"old": {By: "ana", At: 5}}, Broken: []*run.Glass{
		{Env: "shop", By: "marta", At: 10, Whole: 20},
		{Env: "shop", By: "jonas", At: 30, ReviewBy: 80},
	}}
	for _, c := range []struct {
		env string
		at  int64
		by  string
	}{{"shop", 9, ""}, {"shop", 10, "marta"}, {"shop", 19, "marta"}, {"shop", 25, ""}, {"shop", 40, "jonas"}, {"staging", 40, ""}, {"old", 6, "ana"}} {
		if g := s.GlassOf(c.env, c.at); (g != nil) != (c.by != "") || g != nil && g.By != c.by {
			t.Errorf("%s at %d: %+v, want that of %q", c.env, c.at, g, c.by)
		}
	}
	if got := s.Summary().Review; got != record.ReviewLate {
		t.Errorf("the review is %q", got)
	}
}
