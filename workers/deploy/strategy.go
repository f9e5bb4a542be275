package deploy

import (
	"context"
	"errors"
	"fmt"

	"github.com/penstock-cd/penstock/events"
)

// Strategy is an order of steps that takes a release to a target. Apply
// registers with r how to take each step back before it does it, and ends
// with r.Commit and then with clearing the old release away. It returns soon
// after ctx has ended; after r.Commit it no longer heeds ctx.
type Strategy interface {
	Apply(ctx context.Context, r *Rollout) error
}

// Strategies are the strategies by the name that a workflow gives.
func Strategies() map[string]Strategy {
	return map[string]Strategy{"recreate": recreate{}, "blue-green": blueGreen{}, "rolling": rolling{}, "canary": canary{100}}
}

// blueGreen starts the new release (green) beside the old one (blue), moves
// all traffic at once when it is healthy, and stops the old one. Until it is
// healthy nobody notices; requests in flight end where they began.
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
	r.Undo("give the traffic back", func(ctx context.Context) error { return r.Weights(ctx, shares) })
	if err := takeOver(ctx, r, green, "green"); err != nil {
		return err
	}
	if live {
		return retire(ctx, r, blue, "blue")
	}
	return nil
}

// recreate stops the old release, then starts the new one: for programs of
// which two must not run at once. Requests in between are refused.
type recreate struct{}

func (recreate) Apply(ctx context.Context, r *Rollout) error {
	old, live, err := r.Current(ctx)
	if err != nil {
		return err
	}
	if live {
		r.Undo("start the old release again", func(ctx context.Context) error { return restart(ctx, r, old) })
		if err := r.expose(ctx, nil); err != nil {
			return err
		}
		if err := clear(ctx, r, old.Group); err != nil {
			return err
		}
		r.Progress("stopped " + events.ShortArtifact(old.Release.Artifact))
	}
	group, err := startHealthy(ctx, r, "new", r.Release.Settings.Instances)
	if err != nil {
		return err
	}
	r.Undo("take the traffic away", func(ctx context.Context) error { return r.Weights(ctx, nil) })
	return takeOver(ctx, r, group, "new")
}

// printed shows the last that a release printed before it failed.
func (r *Rollout) printed(name string, err error) {
	if f, ok := errors.AsType[*Failure](err); ok && f.Output != "" {
		r.Note("the last that " + name + " printed:")
		r.Output(f.Output)
	}
}

// takeOver moves all traffic to g and makes it the live release.
func takeOver(ctx context.Context, r *Rollout, g Group, name string) error {
	if err := r.expose(ctx, map[Group]int{g: 100}); err != nil {
		return err
	}
	r.Progress("switched 100 % to " + name)
	if err := r.Verify(ctx, g); err != nil {
		r.printed(name, err)
		return err
	}
	if err := ctx.Err(); err != nil { // the last moment at which a cancel still counts
		return err
	}
	return r.Commit(ctx, g)
}

// retire stops the release that was live until now.
func retire(ctx context.Context, r *Rollout, old Running, name string) error {
	ctx = context.WithoutCancel(ctx)
	err := clear(ctx, r, old.Group)
	r.Progress(fmt.Sprintf("%s, %s, drained and stopped", name, events.ShortArtifact(old.Release.Artifact)))
	return err
}

// clear drains and stops g. Requests that outlast the drain time are cut off.
func clear(ctx context.Context, r *Rollout, g Group) error {
	if err := r.Drain(ctx, g); err != nil {
		r.Note(err.Error())
	}
	return r.Stop(ctx, g)
}

// restart makes the release that was stopped live again, and lets it serve
// even when its health check does not pass: it did before.
func restart(ctx context.Context, r *Rollout, old Running) error {
	if err := r.Stop(ctx, old.Group); err != nil { // what is left of it, if the stop was interrupted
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
	r.Progress("the old release, " + events.ShortArtifact(old.Release.Artifact) + ", is live again")
	return errors.Join(health, r.Target.Commit(ctx, g))
}
