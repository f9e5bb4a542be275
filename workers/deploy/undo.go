package deploy

import (
	"context"
	"fmt"

	"github.com/penstock-cd/penstock/events"
)

// CodeNotOurs is the error code of a rollback that found that the version to roll back
// is not the live one. An operator must decide what to do.
const CodeNotOurs = "not_ours"

// Undo rolls back an earlier deployment. It replaces the artifact undo with release, or
// leaves nothing live if release has no artifact. It acts only if undo is the live
// release or the canary. If release is already live, it succeeds without changes.
func Undo(ctx context.Context, s Strategy, target Target, release Release, undo string, to Reporter) events.Result {
	live, ok, err := target.Current(ctx)
	if split, can := target.(Splitter); can && err == nil {
		beside, share, there, besideErr := split.Beside(ctx)
		if err = besideErr; there && sameArtifact(beside.Release.Artifact, undo) {
			return removeCanary(ctx, split, beside, live, ok, share, to)
		}
	}
	switch there := live.Release.Artifact; {
	case err != nil:
		return failWithoutChanges("deploy_failed", err.Error(), true)
	case ok == (release.Artifact != "") && sameArtifact(there, release.Artifact):
		to.Note("nothing to roll back: the previous version is already live")
		return successResult(release, undo, live.Release.Settings.Instances)
	case !ok:
		return failWithoutChanges(CodeNotOurs, fmt.Sprintf("cannot roll back %s because nothing is live; check the environment and resolve this manually", events.ShortArtifact(undo)), false)
	case !sameArtifact(there, undo):
		return failWithoutChanges(CodeNotOurs, fmt.Sprintf("%s is live instead of %s, which was to be rolled back; check the environment and resolve this manually", events.ShortArtifact(there), events.ShortArtifact(undo)), false)
	case release.Artifact == "":
		return removeLive(ctx, target, live, to)
	}
	return Run(ctx, s, target, release, to)
}

// removeCanary routes all traffic to the live release and stops the canary.
func removeCanary(ctx context.Context, target Splitter, beside, live Running, isLive bool, share int, to Reporter) events.Result {
	r := &Rollout{Target: target, Reporter: to, Release: Release{Settings: beside.Release.Settings}}
	r.Undo("restore the traffic weights", func(ctx context.Context) error { return r.restoreCanary(ctx, target, beside, share, false) })
	if err := r.routeAllToLive(ctx, target, live, isLive); err != nil {
		return r.fail(ctx, err)
	}
	if err := drainAndStop(context.WithoutCancel(ctx), r, beside.Group); err != nil {
		to.Note("cleanup after the rollback failed: " + err.Error())
	}
	r.Progress("removed " + events.ShortArtifact(beside.Release.Artifact) + "; the live release receives all traffic")
	return successResult(live.Release, beside.Release.Artifact, live.Release.Settings.Instances)
}

// removeLive stops the live release and any unfinished canary, and leaves nothing live.
func removeLive(ctx context.Context, target Target, live Running, to Reporter) events.Result {
	r := &Rollout{Target: target, Reporter: to, Release: Release{Settings: live.Release.Settings}}
	err := r.evictLeftoverCanary(ctx)
	if err == nil {
		r.Undo("restore the traffic weights", func(ctx context.Context) error { return r.Weights(ctx, map[Group]int{live.Group: 100}) })
		err = r.expose(ctx, nil)
	}
	if err == nil {
		err = ctx.Err() // the last point at which cancellation takes effect
	}
	if err == nil {
		err = r.Commit(ctx, "")
	}
	if err != nil {
		return r.fail(ctx, err)
	}
	if err := drainAndStop(context.WithoutCancel(ctx), r, live.Group); err != nil {
		to.Note("cleanup after the rollback failed: " + err.Error())
	}
	r.Progress("removed " + events.ShortArtifact(live.Release.Artifact) + "; nothing is live")
	return successResult(Release{}, live.Release.Artifact, 0)
}

func successResult(r Release, previous string, instances int) events.Result {
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": r.Artifact, "previous": previous, "instances": instances}}
}
