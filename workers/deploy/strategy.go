package deploy

import (
	"context"
	"errors"
	"fmt"

	"github.com/penstock-cd/penstock/events"
)

// Strategy is a sequence of steps that deploys a release to a target. Before each step,
// Apply registers with r how to roll it back. It finishes by calling r.Commit and then
// cleaning up the old release. It returns promptly once ctx is done, but ignores ctx
// after r.Commit.
type Strategy interface {
	Apply(ctx context.Context, r *Rollout) error
}

// Strategies returns the strategies by the name that workflows use.
func Strategies() map[string]Strategy {
	return map[string]Strategy{"recreate": recreate{}, "blue-green": blueGreen{}, "rolling": rolling{}, "canary": canary{100}}
}

// blueGreen starts the new release (green) alongside the old one (blue), switches all
// traffic once green is healthy, and stops blue. Users notice nothing before the
// switch, and requests in flight finish where they started.
type blueGreen struct{}

func (blueGreen) Apply(ctx context.Context, r *Rollout) error {
	blue, live, err := r.Current(ctx)
	if err != nil {
		return err
	}
	green, err := startHealthy(ctx, r, "green", r.Release.Settings.Instances)
	if err != nil {
		return err
	}
	shares := map[Group]int{}
	if live {
		shares[blue.Group] = 100
	}
	r.Undo("restore the traffic weights", func(ctx context.Context) error { return r.Weights(ctx, shares) })
	if err := promote(ctx, r, green, "green"); err != nil {
		return err
	}
	if live {
		return retire(ctx, r, blue, "blue")
	}
	return nil
}

// recreate stops the old release and then starts the new one. It is for programs whose
// versions must not overlap. Requests in between are rejected.
type recreate struct{}

func (recreate) Apply(ctx context.Context, r *Rollout) error {
	old, live, err := r.Current(ctx)
	if err != nil {
		return err
	}
	if live {
		r.Undo("restart the old release", func(ctx context.Context) error { return restart(ctx, r, old) })
		if err := r.expose(ctx, nil); err != nil {
			return err
		}
		if err := drainAndStop(ctx, r, old.Group); err != nil {
			return err
		}
		r.Progress("stopped " + events.ShortArtifact(old.Release.Artifact))
	}
	group, err := startHealthy(ctx, r, "new", r.Release.Settings.Instances)
	if err != nil {
		return err
	}
	r.Undo("stop routing traffic", func(ctx context.Context) error { return r.Weights(ctx, nil) })
	return promote(ctx, r, group, "new")
}

// reportLastOutput reports the last output of a release that failed.
func (r *Rollout) reportLastOutput(name string, err error) {
	if f, ok := errors.AsType[*Failure](err); ok && f.Output != "" {
		r.Note("last output of " + name + ":")
		r.Output(f.Output)
	}
}

// promote moves all traffic to g and makes it the live release.
func promote(ctx context.Context, r *Rollout, g Group, name string) error {
	if err := r.expose(ctx, map[Group]int{g: 100}); err != nil {
		return err
	}
	r.Progress("switched 100% of the traffic to " + name)
	if err := r.Verify(ctx, g); err != nil {
		r.reportLastOutput(name, err)
		return err
	}
	if err := ctx.Err(); err != nil { // the last point at which cancellation takes effect
		return err
	}
	return r.Commit(ctx, g)
}

// retire drains and stops the previously live release.
func retire(ctx context.Context, r *Rollout, old Running, name string) error {
	ctx = context.WithoutCancel(ctx)
	err := drainAndStop(ctx, r, old.Group)
	r.Progress(fmt.Sprintf("drained and stopped %s (%s)", name, events.ShortArtifact(old.Release.Artifact)))
	return err
}

// drainAndStop drains and stops g. Requests that outlast the drain time are cut off.
func drainAndStop(ctx context.Context, r *Rollout, g Group) error {
	if err := r.Drain(ctx, g); err != nil {
		r.Note(err.Error())
	}
	return r.Stop(ctx, g)
}

// restart makes the stopped release live again. It gets traffic even if its health
// check fails, because it was serving before.
func restart(ctx context.Context, r *Rollout, old Running) error {
	if err := r.Stop(ctx, old.Group); err != nil { // in case the earlier stop was interrupted
		return err
	}
	g, err := r.Start(ctx, old.Release)
	if err != nil {
		return err
	}
	health := r.Healthy(ctx, g)
	if err := r.Weights(ctx, map[Group]int{g: 100}); err != nil {
		return err
	}
	r.Progress("the old release (" + events.ShortArtifact(old.Release.Artifact) + ") is live again")
	return errors.Join(health, r.Target.Commit(ctx, g))
}
