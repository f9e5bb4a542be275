package deploy

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// Canary returns a strategy that runs the new release alongside the live one with a
// percentage of the traffic, and starts it if necessary. At 100 it becomes the live
// release. At 0 it gets only preview requests. A failed step rolls back only that step.
func Canary(weight int) Strategy { return canary{weight} }

type canary struct{ weight int }

func (c canary) Apply(ctx context.Context, r *Rollout) error {
	target, ok := r.Target.(Splitter)
	if !ok {
		return errNoSplit
	}
	live, isLive, err := r.Current(ctx)
	if err != nil {
		return err
	}
	beside, share, there, err := target.Beside(ctx)
	if err != nil {
		return err
	}
	size := c.instances(r.Release.Settings.Instances)
	var green Group
	if there && sameArtifact(beside.Release.Artifact, r.Release.Artifact) && beside.Release.Run == r.Release.Run {
		green = beside.Group
		err = r.resize(ctx, target, beside, size)
	} else {
		if there {
			if err := r.evictCanary(ctx, target, beside, live, isLive, share); err != nil {
				return err
			}
			share = 0
		}
		green, err = startHealthy(ctx, r, "the new version", size)
	}
	if err != nil {
		return err
	}
	before := splitWeights(live, isLive, green, share)
	r.Undo("restore the traffic weights", func(ctx context.Context) error { return r.Weights(ctx, before) })
	if c.weight == 100 {
		if err := promote(ctx, r, green, "the new version"); err != nil || !isLive {
			return err
		}
		return retire(ctx, r, live, "the old version")
	}
	setWeights := r.expose
	if c.weight == 0 { // only preview requests reach it
		setWeights = r.Weights
	}
	if err := setWeights(ctx, splitWeights(live, isLive, green, c.weight)); err != nil {
		return err
	}
	r.Progress(fmt.Sprintf("the new version receives %d%% of the traffic", c.weight))
	if err := r.Verify(ctx, green); err != nil {
		r.reportLastOutput("the new version", err)
		return err
	}
	if err := ctx.Err(); err != nil { // the last point at which cancellation takes effect
		return err
	}
	if err := target.Share(ctx, green, c.weight); err != nil {
		return err
	}
	r.committed, r.undo = true, nil
	return nil
}

var errNoSplit = &Failure{Code: "invalid_target", Message: "this target cannot split traffic; use another target or the blue-green strategy"}

// instances returns how many of n instances the canary's weight needs.
func (c canary) instances(n int) int { return max(1, (n*c.weight+99)/100) }

// splitWeights returns the traffic weights of the live release and the canary.
func splitWeights(live Running, isLive bool, beside Group, weight int) map[Group]int {
	shares := map[Group]int{}
	if isLive {
		shares[live.Group] = 100 - weight
	}
	if beside != "" {
		shares[beside] = weight
	}
	return shares
}

// resize scales an existing group to n instances.
func (r *Rollout) resize(ctx context.Context, target Splitter, g Running, n int) error {
	had := g.Release.Settings.Instances
	if had == n {
		return nil
	}
	r.Undo("restore the instance count", func(ctx context.Context) error { return target.Scale(ctx, g.Group, had) })
	return target.Scale(ctx, g.Group, n)
}

// evictCanary routes all traffic to the live release and stops the canary. A rollback
// restores the canary.
func (r *Rollout) evictCanary(ctx context.Context, target Splitter, beside, live Running, isLive bool, share int) error {
	stopped := false
	r.Undo("restore the previous canary", func(ctx context.Context) error {
		return r.restoreCanary(ctx, target, beside, share, stopped)
	})
	if err := r.routeAllToLive(ctx, target, live, isLive); err != nil {
		return err
	}
	stopped = true
	return drainAndStop(ctx, r, beside.Group)
}

// routeAllToLive routes all traffic to the live release and records that there is no
// canary.
func (r *Rollout) routeAllToLive(ctx context.Context, target Splitter, live Running, isLive bool) error {
	if err := r.Weights(ctx, splitWeights(live, isLive, "", 0)); err != nil {
		return err
	}
	return target.Share(ctx, "", 0)
}

// restoreCanary restores the canary's share of the traffic, and restarts it first if it
// was stopped.
func (r *Rollout) restoreCanary(ctx context.Context, target Splitter, beside Running, share int, stopped bool) error {
	group := beside.Group
	if stopped {
		err := r.Stop(ctx, group) // in case the earlier stop was interrupted
		if err == nil {
			group, err = r.Start(ctx, beside.Release)
		}
		if err == nil {
			err = r.Healthy(ctx, group)
		}
		if err != nil {
			return err
		}
	}
	live, isLive, err := r.Current(ctx) // it may have been restarted too
	if err != nil {
		return err
	}
	return errors.Join(r.Weights(ctx, splitWeights(live, isLive, group, share)), target.Share(ctx, group, share))
}

// evictLeftoverCanary removes any release that an unfinished canary left alongside the
// live one.
func (r *Rollout) evictLeftoverCanary(ctx context.Context) error {
	target, ok := r.Target.(Splitter)
	if !ok {
		return nil
	}
	beside, share, there, err := target.Beside(ctx)
	if err != nil || !there {
		return err
	}
	live, isLive, err := r.Current(ctx)
	if err != nil {
		return err
	}
	return r.evictCanary(ctx, target, beside, live, isLive, share)
}

// rolling replaces instances one at a time, each once its replacement is healthy. There
// are never fewer instances than before, and at most one extra.
type rolling struct{}

func (rolling) Apply(ctx context.Context, r *Rollout) error {
	target, ok := r.Target.(Splitter)
	old, live, err := r.Current(ctx)
	if err != nil {
		return err
	}
	if !ok || !live {
		return blueGreen{}.Apply(ctx, r)
	}
	fresh, err := startHealthy(ctx, r, "the first new instance", 1)
	if err != nil {
		return err
	}
	had, want := old.Release.Settings.Instances, r.Release.Settings.Instances
	r.Undo("restore the traffic weights", func(ctx context.Context) error {
		return errors.Join(target.Scale(ctx, old.Group, had), r.Weights(ctx, map[Group]int{old.Group: 100}))
	})
	for n := 1; n < want; n++ {
		left := max(1, (had*(want-n)+want-1)/want)
		if err := r.expose(ctx, map[Group]int{fresh: n, old.Group: left}); err != nil {
			return err
		}
		if err := target.Scale(ctx, old.Group, left); err != nil {
			return err
		}
		if err := target.Scale(ctx, fresh, n+1); err != nil {
			r.reportLastOutput("the new version", err)
			return err
		}
		r.Progress(fmt.Sprintf("%d of %d instances updated", n+1, want))
	}
	if err := promote(ctx, r, fresh, "the new version"); err != nil {
		return err
	}
	return retire(ctx, r, old, "the last old instance")
}

// startHealthy starts n instances of the release and waits until they are healthy. name
// is what this strategy's messages call them.
func startHealthy(ctx context.Context, r *Rollout, name string, n int) (Group, error) {
	began := time.Now()
	release := r.Release
	release.Settings.Instances = n
	unit := "instances"
	if n == 1 {
		unit = "instance"
	}
	r.Progress(fmt.Sprintf("starting %s, %s, %d %s", name, events.ShortArtifact(release.Artifact), n, unit))
	g, err := r.Start(ctx, release)
	if err != nil {
		return "", err
	}
	r.Undo("stop "+name, func(ctx context.Context) error { return drainAndStop(ctx, r, g) })
	if err := r.Healthy(ctx, g); err != nil {
		r.reportLastOutput(name, err)
		return "", err
	}
	r.Progress(fmt.Sprintf("%s healthy after %s", name, render.Duration(time.Since(began))))
	return g, nil
}
