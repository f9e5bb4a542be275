package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// hookPollInterval is short because Helm may delete a hook as soon as it succeeds.
const hookPollInterval = 250 * time.Millisecond

// watchHelm runs a helm command that changes the cluster. Meanwhile it copies the logs
// of hooks, and stops Helm as soon as a hook or the rollout is stuck.
func (x *clusterDeployment) watchHelm(ctx context.Context, u helmUpgrade, args []string) error {
	hooks := filterObjects(u.hooks, func(o *object) bool { return hasHelmEvent(o, u.events...) && podSpecs(o) != nil })
	postHooks := filterObjects(hooks, func(o *object) bool { return hasHelmEvent(o, "post-install", "post-upgrade") })
	waits := args[0] == "upgrade" && x.PostHooks != postHooksAfterApply && slices.ContainsFunc(u.hooks, func(o *object) bool {
		return slices.ContainsFunc(u.events, func(e string) bool { return (e == "post-install" || e == "post-upgrade") && hasHelmEvent(o, e) })
	})
	if waits {
		args = append(args, "--wait")
	}
	running, stop := context.WithCancelCause(ctx)
	logs := x.newLogStreamer(ctx)
	var watchers sync.WaitGroup
	watchers.Go(func() {
		for repeat.Pause(running, hookPollInterval) {
			if _, err := x.pollHooks(running, hooks, u.hooksOf, logs); isStuckPod(err) {
				stop(err)
			}
		}
	})
	if waits {
		watchers.Go(func() {
			if err := x.watchBeforePostHooks(running, u, postHooks); err != nil {
				stop(err)
			}
		})
	}
	_, err := x.helm.run(running, args...)
	stuck := context.Cause(running)
	stop(nil)
	watchers.Wait()
	_, _ = x.pollHooks(ctx, hooks, u.hooksOf, logs) // a short hook may have finished between two polls
	logs.finish()
	if f, ok := errors.AsType[*deploy.Failure](err); ok && stuck == nil && f.Code == codeInvalidManifests {
		return &deploy.Failure{Code: "helm_failed", Message: f.Message, Retryable: true}
	}
	if err != nil && stuck != nil {
		return stuck
	}
	return err
}

// pollHooks follows the pods of the hooks that Helm has created for a release, and
// reports whether one is still running. logs may be nil.
func (x *clusterDeployment) pollHooks(ctx context.Context, hooks []*object, release string, logs *logStreamer) (running bool, err error) {
	for _, o := range hooks {
		existing, err := x.cluster.get(ctx, keyOf(o))
		if err != nil {
			return false, err
		}
		if existing == nil || annotation(existing, annotationRelease) != release {
			continue
		}
		if done, _ := jobOutcome(existing); !done {
			running = true
			x.reporter.Progress("running the hook " + keyOf(o).String())
		}
		if logs != nil {
			if err := logs.follow(ctx, existing); err != nil {
				return false, err
			}
		}
	}
	return running, nil
}

// watchBeforePostHooks returns an error if the revision's objects do not become healthy,
// or if Helm keeps waiting although they are. Helm itself gives no reason and waits for
// its whole timeout.
func (x *clusterDeployment) watchBeforePostHooks(ctx context.Context, u helmUpgrade, postHooks []*object) error {
	hint := fmt.Sprintf("if it needs the chart's post hooks to run first, set postHooks: %s in the target", postHooksAfterApply)
	for _, o := range u.objects { // pre hooks may run for a long time before Helm applies these
		err := poll(ctx, func() (bool, error) {
			existing, err := x.cluster.get(ctx, keyOf(o))
			return existing != nil && annotation(existing, annotationFence) == annotation(o, annotationFence) || existing == nil && isJob(o), err
		})
		if err != nil {
			return err
		}
	}
	if err := x.waitForRollout(ctx, releaseState{Live: u.release}, u.objects); err != nil {
		if f, ok := errors.AsType[*deploy.Failure](err); ok && (f.Code == "never_healthy" || f.Code == "start_failed" || f.Code == "crashed") {
			f.Message += "; " + hint
		}
		return err
	}
	idleSince := time.Now()
	return poll(ctx, func() (bool, error) {
		running, err := x.pollHooks(ctx, postHooks, u.hooksOf, nil)
		if running {
			idleSince = time.Now()
		}
		if err == nil && time.Since(idleSince) > time.Duration(x.HealthTimeout)+podFailureTimeout {
			err = &deploy.Failure{Code: "never_healthy", Message: "the pods are healthy, but Helm is still waiting for another object, such as an unbound volume claim; to run the post hooks without waiting, set postHooks: " + postHooksAfterApply + " in the target"}
		}
		return false, err
	})
}
