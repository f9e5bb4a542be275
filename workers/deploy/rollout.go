package deploy

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
)

// UndoTime is how long a step of a rollback may take beyond the release's own health
// timeout and drain time.
const UndoTime = time.Minute

// Rollout is the deployment of one release to a target. A Strategy acts through it so
// that its steps can be rolled back.
type Rollout struct {
	Target
	Reporter
	Release Release

	undo      []undoStep // in the order in which the steps ran
	committed bool
	served    bool // the rollout has served or interrupted traffic
}

type undoStep struct {
	what string
	do   func(context.Context) error
}

// Undo registers how to roll back the strategy's next step. Call it before the step,
// because a step can take effect even if it returns an error.
func (r *Rollout) Undo(what string, do func(context.Context) error) {
	r.undo = append(r.undo, undoStep{what, do})
}

// trafficRecorder is a Target that can remember across a crash that a rollout has
// served or interrupted traffic.
type trafficRecorder interface {
	RecordServed()
}

// expose sets weights that send traffic to the new release, or to no release.
func (r *Rollout) expose(ctx context.Context, shares map[Group]int) error {
	if recorder, ok := r.Target.(trafficRecorder); ok && !r.served {
		recorder.RecordServed()
	}
	r.served = true
	return r.Weights(ctx, shares)
}

// Commit passes the point of no return: g becomes the live release, and earlier steps
// are no longer rolled back.
func (r *Rollout) Commit(ctx context.Context, g Group) error {
	if err := r.Target.Commit(ctx, g); err != nil {
		return err
	}
	r.committed, r.undo = true, nil
	return nil
}

// Run deploys release to target using strategy s, with the guarantee in the package
// documentation. On success it returns the outputs of the task kind except "url" and
// "durationMs", which the driver adds.
func Run(ctx context.Context, s Strategy, target Target, release Release, to Reporter) events.Result {
	previous, _, err := target.Current(ctx)
	r := &Rollout{Target: target, Reporter: to, Release: release}
	if err == nil {
		err = r.prepareAndApply(ctx, s)
	}
	if r.committed {
		if err != nil { // the release is live, so a cleanup error does not fail the deployment
			to.Note("cleanup after the deployment failed: " + err.Error())
		}
		return successResult(release, previous.Release.Artifact, release.Settings.Instances)
	}
	if err == nil {
		err = errors.New("the strategy ended without making the release live") // unreachable unless a strategy is wrong
	}
	return r.fail(ctx, err)
}

func (r *Rollout) prepareAndApply(ctx context.Context, s Strategy) error {
	r.Undo("discard the prepared release", func(ctx context.Context) error { return r.Forgo(ctx, r.Release) })
	if err := r.Prepare(ctx, r.Release); err != nil {
		return err
	}
	if _, ok := s.(canary); !ok {
		if err := r.evictLeftoverCanary(ctx); err != nil {
			return err
		}
	}
	return s.Apply(ctx, r)
}

// fail rolls back every step and returns the result for err.
func (r *Rollout) fail(ctx context.Context, err error) events.Result {
	result := failureResult(err)
	if ctx.Err() != nil {
		result = workers.Interrupted(ctx)
	}
	r.Progress(result.Error.Message)
	if undoErr := r.undoAll(ctx); undoErr != nil {
		result = events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "undo_failed",
			Message: fmt.Sprintf("%s; the rollback also failed: %v; check the environment before the next deployment", result.Error.Message, undoErr)}}
	} else {
		result.Facts = map[string]any{FactUndone: true}
	}
	if r.served {
		if result.Facts == nil {
			result.Facts = map[string]any{}
		}
		result.Facts[events.FactServed] = true
	}
	return result
}

// failureResult converts err to a failed result.
func failureResult(err error) events.Result {
	if f, ok := errors.AsType[*Failure](err); ok {
		return workers.Fail(f.Code, f.Message, f.Retryable)
	}
	return workers.Fail("deploy_failed", err.Error(), true)
}

// undoAll rolls back the steps in reverse order. It continues after an error, to leave
// as little behind as possible.
func (r *Rollout) undoAll(ctx context.Context) error {
	limit := UndoTime + time.Duration(r.Release.Settings.HealthTimeout+r.Release.Settings.Drain)
	var errs []error
	for i := len(r.undo) - 1; i >= 0; i-- {
		// Each step has its own limit, so that a release that is slow to stop does not use
		// up the time for restarting the previous one.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
		if err := r.undo[i].do(ctx); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", r.undo[i].what, err))
		}
		cancel()
	}
	r.undo = nil
	return errors.Join(errs...)
}
