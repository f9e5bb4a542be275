package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// Beside implements deploy.Splitter.
func (t *target) Beside(context.Context) (deploy.Running, int, bool, error) {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	if t.s.canary == nil || t.s.state.Beside == nil {
		return deploy.Running{}, 0, false, nil
	}
	return deploy.Running{Group: t.s.canary.id, Release: t.s.canary.currentRelease()}, t.s.state.Beside.Weight, true, nil
}

// Share implements deploy.Splitter.
func (t *target) Share(_ context.Context, id deploy.Group, weight int) error {
	var g *group
	var beside *canaryRelease
	if id != "" {
		var err error
		if g, err = t.s.group(id); err != nil {
			return err
		}
		g.supervise()
		beside = &canaryRelease{Release: g.currentRelease(), By: t.attempt, Weight: weight, Since: time.Now().UTC(), NoPort: g.hasNoPort()}
	}
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	err := t.s.update(func(st *state) {
		st.Beside = beside
		if st.Port == 0 { // the first deployment is a canary
			st.Port, st.Chosen = t.routerPort, t.port == 0
		}
	})
	if err != nil {
		return saveFailure(err)
	}
	t.s.canary = g
	return nil
}

// Scale implements deploy.Splitter.
func (t *target) Scale(ctx context.Context, id deploy.Group, n int) error {
	g, err := t.s.group(id)
	if err != nil {
		return err
	}
	return g.scale(ctx, n, t.to)
}

// currentRelease returns the release with the current number of instances.
func (g *group) currentRelease() deploy.Release {
	g.mu.Lock()
	defer g.mu.Unlock()
	r := g.release
	r.Settings.Instances = len(g.instances)
	return r
}

// compareGroups orders groups by start: g9 before g10.
func compareGroups(a, b *group) int {
	return cmp.Or(cmp.Compare(len(a.id), len(b.id)), cmp.Compare(a.id, b.id))
}

// updateRoutingRules applies the routing settings of the newest release. If it is not
// the live one, preview requests can select it.
func (s *supervisor) updateRoutingRules(newest *group) {
	s.mu.Lock()
	beside := newest.id
	if s.live == newest {
		beside = ""
	}
	s.mu.Unlock()
	s.router.setRules(newest.release.Settings, beside)
}

// restoreCanary restarts the saved canary and restores its share of the traffic.
func (t *target) restoreCanary(ctx context.Context, b canaryRelease, live deploy.Group) error {
	id, err := t.start(ctx, b.Release, t.s.adopted[b.Release.Attempt]...)
	if err != nil {
		return err
	}
	g, err := t.s.group(id)
	if err != nil {
		return err
	}
	if err := t.Healthy(ctx, id); err != nil {
		return errors.Join(fmt.Errorf("cannot restart %s, which had %d%% of the traffic: %w", b.Release.Artifact, b.Weight, err), t.Stop(ctx, id))
	}
	shares := map[deploy.Group]int{id: b.Weight}
	if live != "" {
		shares[live] = 100 - b.Weight
	}
	g.supervise()
	t.s.mu.Lock()
	t.s.canary = g
	t.s.mu.Unlock()
	return t.Weights(ctx, shares)
}
