package deploy_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// fakeTarget is an in-memory Target. Calls are numbered, and those in broken return an
// error: after taking effect if failAfterEffect is set, otherwise before.
type fakeTarget struct {
	running         map[deploy.Group]deploy.Release
	shares          map[deploy.Group]int
	live            deploy.Group
	ready           bool // something is prepared
	groups          int
	calls           []string
	broken          map[int]bool
	failAfterEffect bool
	beforeCall      func(call int) // before a call
}

func newFakeTarget() *fakeTarget {
	return &fakeTarget{running: map[deploy.Group]deploy.Release{"old": {Artifact: "v1", Settings: deploy.Settings{Instances: 1}}},
		shares: map[deploy.Group]int{"old": 100}, live: "old", broken: map[int]bool{}}
}

var errBroken = errors.New("broken")

func (s *fakeTarget) call(name string, effect func()) error {
	if s.beforeCall != nil {
		s.beforeCall(len(s.calls))
	}
	bad := s.broken[len(s.calls)]
	s.calls = append(s.calls, name)
	if !bad || s.failAfterEffect {
		effect()
	}
	if bad {
		return errBroken
	}
	return nil
}

func (s *fakeTarget) Current(context.Context) (deploy.Running, bool, error) {
	r, ok := s.running[s.live]
	return deploy.Running{Group: s.live, Release: r}, ok, nil
}
func (s *fakeTarget) Prepare(context.Context, deploy.Release) error {
	return s.call("prepare", func() { s.ready = true })
}
func (s *fakeTarget) Forgo(context.Context, deploy.Release) error {
	return s.call("forgo", func() { s.ready = false })
}
func (s *fakeTarget) Start(_ context.Context, r deploy.Release) (deploy.Group, error) {
	var id deploy.Group
	err := s.call("start "+r.Artifact, func() {
		s.groups++
		id = deploy.Group(fmt.Sprint("g", s.groups))
		s.running[id] = r
	})
	if err != nil {
		delete(s.running, id) // by contract nothing runs after an error
	}
	return id, err
}
func (s *fakeTarget) Healthy(ctx context.Context, g deploy.Group) error {
	return errors.Join(s.call("healthy "+s.running[g].Artifact, func() {}), ctx.Err())
}
func (s *fakeTarget) Weights(_ context.Context, shares map[deploy.Group]int) error {
	return s.call("weights", func() { s.shares = maps.Clone(shares) })
}
func (s *fakeTarget) Verify(_ context.Context, g deploy.Group) error {
	return s.call("verify "+s.running[g].Artifact, func() {})
}
func (s *fakeTarget) Commit(_ context.Context, g deploy.Group) error {
	was := s.live
	err := s.call("commit "+s.running[g].Artifact, func() { s.live = g })
	if err != nil {
		s.live = was
	}
	return err
}
func (s *fakeTarget) Drain(_ context.Context, g deploy.Group) error {
	return s.call("drain "+s.running[g].Artifact, func() {})
}
func (s *fakeTarget) Stop(_ context.Context, g deploy.Group) error {
	return s.call("stop "+s.running[g].Artifact, func() { delete(s.running, g) })
}

// summary describes what runs and what gets traffic, by artifact.
func (s *fakeTarget) summary() string {
	var runs []string
	for g, r := range s.running {
		runs = append(runs, fmt.Sprintf("%s:%d", r.Artifact, s.shares[g]))
	}
	slices.Sort(runs)
	return fmt.Sprintf("live %s, runs %s", s.running[s.live].Artifact, strings.Join(runs, " "))
}

const (
	before = "live v1, runs v1:100"
	after  = "live v2, runs v2:100"
)

type nopReporter struct{}

func (nopReporter) Progress(string) {}
func (nopReporter) Note(string)     {}
func (nopReporter) Output(string)   {}

func run(ctx context.Context, strategy string, s *fakeTarget) events.Result {
	return deploy.Run(ctx, deploy.Strategies()[strategy], s, deploy.Release{Artifact: "v2", Settings: deploy.Settings{Instances: 1}}, nopReporter{})
}

func TestOrderOfSteps(t *testing.T) {
	for strategy, want := range map[string]string{
		"blue-green": "prepare, start v2, healthy v2, weights, verify v2, commit v2, drain v1, stop v1",
		"recreate":   "prepare, weights, drain v1, stop v1, start v2, healthy v2, weights, verify v2, commit v2",
	} {
		s := newFakeTarget()
		r := run(t.Context(), strategy, s)
		if diff := cmp.Diff(strings.Join(s.calls, ", "), want); diff != "" || s.summary() != after {
			t.Errorf("%s: %s (-got +want):\n%s", strategy, s.summary(), diff)
		}
		if diff := cmp.Diff(r, events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": "v2", "previous": "v1", "instances": 1}}); diff != "" {
			t.Errorf("%s (-got +want):\n%s", strategy, diff)
		}
	}
}

// The outcome must match the state of the target, whichever call fails and whether or
// not that call took effect.
func TestRun_OutcomeMatchesStateOnFailure(t *testing.T) {
	for _, strategy := range []string{"blue-green", "recreate"} {
		for _, late := range []bool{false, true} {
			for one := range 20 {
				for two := one; two < 24; two++ { // the second failure often hits the rollback
					s := newFakeTarget()
					s.broken[one], s.broken[two], s.failAfterEffect = true, true, late
					r := run(t.Context(), strategy, s)
					undone, _ := r.Facts[deploy.FactUndone].(bool)
					name := fmt.Sprintf("%s, calls %d and %d break, late %v: %v: %s, undone %v, %s", strategy, one, two, late, s.calls, r.Outcome, undone, s.summary())
					switch r.Outcome {
					case events.Succeeded:
						if !strings.HasPrefix(s.summary(), "live v2") || !strings.Contains(s.summary(), "v2:100") {
							t.Error(name)
						}
					case events.Failed:
						// A failed drain is only logged.
						if !undone || s.summary() != before {
							t.Error(name)
						}
					case events.Inconclusive:
						if undone || one == two {
							t.Error(name)
						}
					}
				}
			}
		}
	}
}

func TestRun_CancelRollsBackUnlessCommitted(t *testing.T) {
	for _, strategy := range []string{"blue-green", "recreate"} {
		for when := range 10 {
			s := newFakeTarget()
			ctx, cancel := context.WithCancelCause(t.Context())
			s.beforeCall = func(call int) {
				if call == when {
					cancel(workers.ErrCancelled)
				}
			}
			r := run(ctx, strategy, s)
			undone, _ := r.Facts[deploy.FactUndone].(bool)
			switch {
			case r.Outcome == events.Cancelled && undone && s.summary() == before:
			case r.Outcome == events.Succeeded && s.summary() == after:
			default:
				t.Errorf("%s, cancelled at call %d: %s, undone %v, %s", strategy, when, r.Outcome, undone, s.summary())
			}
			cancel(nil)
		}
	}
}

func TestFirstDeploymentThatFailsLeavesNothing(t *testing.T) {
	for _, strategy := range []string{"blue-green", "recreate"} {
		s := &fakeTarget{running: map[deploy.Group]deploy.Release{}, broken: map[int]bool{2: true}}
		r := run(t.Context(), strategy, s)
		if r.Outcome != events.Failed || len(s.running) != 0 || len(s.shares) != 0 || s.live != "" || s.ready {
			t.Errorf("%s: %s, %+v", strategy, r.Outcome, s)
		}
	}
}

func undo(s *fakeTarget, artifact, taken string) events.Result {
	return deploy.Undo(context.Background(), deploy.Strategies()["blue-green"], s, deploy.Release{Artifact: artifact, Settings: deploy.Settings{Instances: 1}}, taken, nopReporter{})
}

func TestUndo_RollsBackOnlyRequestedArtifact(t *testing.T) {
	for _, c := range []struct{ name, artifact, taken, want, code string }{
		{"brings back what was there", "v0", "v1", "live v0, runs v0:100", ""},
		{"removes where nothing was", "", "v1", "live , runs ", ""},
		{"has nothing to do", "v1", "v2", before, ""},
		{"leaves alone what somebody else brought", "v0", "v2", before, "not_ours"},
		{"removes nothing that somebody else brought", "", "v2", before, "not_ours"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newFakeTarget()
			r := undo(s, c.artifact, c.taken)
			if s.summary() != c.want {
				t.Errorf("%s, want %s", s.summary(), c.want)
			}
			if c.code == "" && r.Outcome != events.Succeeded || c.code != "" && (r.Error == nil || r.Error.Code != c.code || r.Facts[deploy.FactUndone] != true) {
				t.Errorf("%+v", r)
			}
		})
	}
	s := newFakeTarget()
	delete(s.running, "old")
	if r := undo(s, "v0", "v1"); r.Error == nil || r.Error.Code != "not_ours" {
		t.Errorf("nothing is live: %+v", r)
	}
	if r := undo(s, "", "v1"); r.Outcome != events.Succeeded {
		t.Errorf("nothing is live, and nothing was: %+v", r)
	}
}

func TestUndo_OutcomeMatchesStateOnFailure(t *testing.T) {
	for _, late := range []bool{false, true} {
		for one := range 6 {
			for two := one; two < 8; two++ {
				s := newFakeTarget()
				s.broken[one], s.broken[two], s.failAfterEffect = true, true, late
				r := undo(s, "", "v1")
				switch undone, _ := r.Facts[deploy.FactUndone].(bool); {
				case r.Outcome == events.Succeeded && s.live == "old":
					t.Errorf("%d, %d, late %v: it succeeded, and there is %s", one, two, late, s.summary())
				case undone && s.summary() != before:
					t.Errorf("%d, %d, late %v: nothing is left of it, and there is %s", one, two, late, s.summary())
				}
			}
		}
	}
}
