package deploy_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// fakeSplitter is a fakeTarget that supports a canary.
type fakeSplitter struct {
	*fakeTarget
	beside deploy.Group
	weight int
}

// newFakeSplitter returns a target with three instances of v1. Unless weight is
// negative, it also has a canary of v2 with that percentage of the traffic.
func newFakeSplitter(weight int) *fakeSplitter {
	s := &fakeSplitter{fakeTarget: newFakeTarget()}
	s.running["old"] = deploy.Release{Artifact: "v1", Settings: deploy.Settings{Instances: 3}}
	if weight >= 0 {
		if r := s.step(weight); r.Outcome != events.Succeeded {
			panic(r.Error.Message)
		}
		s.calls = nil
	}
	return s
}

func (s *fakeSplitter) Beside(context.Context) (deploy.Running, int, bool, error) {
	r, ok := s.running[s.beside]
	return deploy.Running{Group: s.beside, Release: r}, s.weight, ok, nil
}

func (s *fakeSplitter) Share(_ context.Context, g deploy.Group, weight int) error {
	was, had := s.beside, s.weight
	err := s.call("share", func() { s.beside, s.weight = g, weight })
	if err != nil {
		s.beside, s.weight = was, had // by contract
	}
	return err
}

func (s *fakeSplitter) Scale(_ context.Context, g deploy.Group, n int) error {
	r := s.running[g]
	had := r.Settings.Instances
	err := s.call("scale", func() { r.Settings.Instances = n })
	if err != nil && n > had {
		r.Settings.Instances = had // by contract, no added instance runs after an error
	}
	if _, ok := s.running[g]; ok {
		s.running[g] = r
	}
	return err
}

func (s *fakeSplitter) Commit(ctx context.Context, g deploy.Group) error {
	err := s.fakeTarget.Commit(ctx, g)
	if err == nil {
		s.beside, s.weight = "", 0
	}
	return err
}

// view describes everything that users and operators can observe.
func (s *fakeSplitter) view() string {
	var runs []string
	for g, r := range s.running {
		runs = append(runs, fmt.Sprintf("%d of %s with %d %%", r.Settings.Instances, r.Artifact, s.shares[g]))
	}
	slices.Sort(runs)
	return fmt.Sprintf("live %s, beside %s at %d, runs %s", s.running[s.live].Artifact, s.running[s.beside].Artifact, s.weight, strings.Join(runs, ", "))
}

var releaseV2 = deploy.Release{Artifact: "v2", Run: "r", Settings: deploy.Settings{Instances: 3}}

func (s *fakeSplitter) step(weight int) events.Result {
	return s.stepContext(context.Background(), weight)
}

func (s *fakeSplitter) stepContext(ctx context.Context, weight int) events.Result {
	return deploy.Run(ctx, deploy.Canary(weight), s, releaseV2, nopReporter{})
}

func (s *fakeSplitter) undo() events.Result {
	first := deploy.Release{Artifact: "v1", Settings: deploy.Settings{Instances: 3}}
	return deploy.Undo(context.Background(), deploy.Canary(100), s, first, "v2", nopReporter{})
}

// The outcome must match the state of the target, whichever call fails during a canary
// step, a rolling deployment or a rollback.
func TestCanaryAndRolling_OutcomeMatchesStateOnFailure(t *testing.T) {
	rolling := func(s *fakeSplitter) events.Result {
		return deploy.Run(context.Background(), deploy.Strategies()["rolling"], s, releaseV2, nopReporter{})
	}
	for name, c := range map[string]struct {
		from int // the weight of the step before, -1 for none
		do   func(*fakeSplitter) events.Result
	}{
		"first step, no traffic":  {-1, func(s *fakeSplitter) events.Result { return s.step(0) }},
		"first step":              {-1, func(s *fakeSplitter) events.Result { return s.step(10) }},
		"more traffic":            {10, func(s *fakeSplitter) events.Result { return s.step(60) }},
		"all traffic":             {60, func(s *fakeSplitter) events.Result { return s.step(100) }},
		"undo without traffic":    {0, (*fakeSplitter).undo},
		"undo in the middle":      {60, (*fakeSplitter).undo},
		"undo at the end":         {100, (*fakeSplitter).undo},
		"rolling":                 {-1, rolling},
		"rolling after a canary":  {60, rolling},
		"the same canary, rolled": {100, rolling},
	} {
		t.Run(name, func(t *testing.T) {
			good := newFakeSplitter(c.from)
			if r := c.do(good); r.Outcome != events.Succeeded {
				t.Fatalf("%s %+v", r.Outcome, r.Error)
			}
			calls, after := len(good.calls), good.view()
			if strings.Contains(after, "NaN") || len(good.running) > 2 {
				t.Fatal(after)
			}
			for _, late := range []bool{false, true} {
				for one := range calls {
					for two := one; two < calls+6; two++ { // the second failure often hits the rollback
						s := newFakeSplitter(c.from)
						before := s.view()
						s.broken, s.failAfterEffect = map[int]bool{one: true, two: true}, late
						r := c.do(s)
						undone, _ := r.Facts[deploy.FactUndone].(bool)
						where := fmt.Sprintf("calls %d and %d break, late %v: %v: %s, undone %v\n%s", one, two, late, s.calls, r.Outcome, undone, s.view())
						switch {
						case r.Outcome == events.Succeeded:
							if strings.Split(s.view(), ", runs")[0] != strings.Split(after, ", runs")[0] {
								t.Errorf("%s\nwant %s", where, after)
							}
						case undone && s.view() != before:
							t.Errorf("%s\nwant %s", where, before)
						case !undone && r.Outcome != events.Inconclusive, !undone && one == two:
							t.Error(where)
						}
					}
				}
			}
		})
	}
}

func TestCanary_CancelRollsBackOnlyCurrentStep(t *testing.T) {
	for from, weight := range map[int]int{-1: 10, 10: 60, 60: 100} {
		good := newFakeSplitter(from)
		good.step(weight)
		for when := range len(good.calls) {
			s := newFakeSplitter(from)
			before := s.view()
			ctx, cancel := context.WithCancelCause(t.Context())
			s.beforeCall = func(call int) {
				if call == when {
					cancel(workers.ErrCancelled)
				}
			}
			r := s.stepContext(ctx, weight)
			cancel(nil)
			undone, _ := r.Facts[deploy.FactUndone].(bool)
			switch {
			case r.Outcome == events.Cancelled && undone && s.view() == before:
			case r.Outcome == events.Succeeded && s.view() == good.view():
			default:
				t.Errorf("from %d to %d, cancelled at call %d: %s, undone %v, %s", from, weight, when, r.Outcome, undone, s.view())
			}
		}
	}
}

func TestUndo_StopsALeftoverCanaryWithTheLiveRelease(t *testing.T) {
	s := newFakeSplitter(10)
	r := deploy.Undo(t.Context(), deploy.Strategies()["recreate"], s, deploy.Release{}, "v1", nopReporter{})
	if r.Outcome != events.Succeeded || len(s.running) > 0 || s.beside != "" {
		t.Errorf("%s (%v): %s", r.Outcome, r.Error, s.view())
	}
}
