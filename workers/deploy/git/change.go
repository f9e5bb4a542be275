package git

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/gitsrc"
)

// change holds the state of one deployment, which commits new values to a Git
// repository.
type change struct {
	config
	options   Options
	client    *http.Client
	engine    events.ServerInfo
	request   deploy.Request
	to        deploy.Reporter
	branch    *gitsrc.Branch
	locations []place // the values that the deployment sets
	kept      []place // the values that the deployment leaves unchanged
	// baselines holds the ambiguous responses of live URLs from before the commit, by
	// location name; see recordBaselines.
	baselines map[string]liveBaseline
	rendered  []byte // the output of the render command, once it has run
}

// Deploy implements driver.Environment. It ends with the new value on the branch and
// live in the environment, with the previous value restored, or with an inconclusive
// result.
func (x *change) Deploy(ctx context.Context) events.Result {
	to, err := x.plan(ctx)
	if err == nil {
		err = x.checkImages(ctx)
	}
	if err == nil {
		to = x.planKept(ctx, to)
		err = x.recordBaselines(ctx, to)
	}
	if err != nil {
		return driver.Untouched(ctx, err)
	}
	m, err := x.applyValues(ctx, x.newRecord(), to)
	return x.resultFor(ctx, m, err)
}

// resultFor returns the task's result, given the attempt's commit or the error that
// prevented it.
func (x *change) resultFor(ctx context.Context, m commitRecord, err error) events.Result {
	if left, ok := errors.AsType[*handoffError](err); ok {
		return driver.Failed(ctx, left.why)
	}
	if lost, ok := errors.AsType[*unknownOutcomeError](err); ok {
		return driver.Unknown(context.WithoutCancel(ctx), "target_unavailable", lost.Error())
	}
	if err != nil {
		return driver.Untouched(ctx, err)
	}
	return x.finish(ctx, m)
}

// newRecord returns the commit record for the attempt.
func (x *change) newRecord() commitRecord {
	r := x.request
	m := commitRecord{Installation: x.engine.Installation, Run: r.Run, Task: r.Attempt, Fence: r.Fence}
	if r.Undo == "" {
		m.Artifact, m.Version = r.Artifact, x.version(r)
	}
	return m
}

// checkImages returns an error if an image is gone, unless the attempt has already
// made its commit.
func (x *change) checkImages(ctx context.Context) error {
	gone := driver.CheckImages(ctx, x.request)
	if gone != nil {
		if _, done, _ := x.findAttemptCommit(ctx, x.newRecord()); done {
			return nil
		}
	}
	return gone
}

// fileList lists the files of the deployment, for messages.
func (x *change) fileList() string {
	var names []string
	for _, p := range x.editedLocations() {
		names = append(names, p.File)
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}

// finish waits until the environment runs the attempt's commit.
func (x *change) finish(ctx context.Context, m commitRecord) events.Result {
	if m.Reverts != "" {
		lost := &deploy.Failure{Code: "worker_lost", Message: "an earlier worker did not finish the deployment, and none of its changes remain", Retryable: true}
		return driver.WithServed(driver.Untouched(ctx, lost), m.Reverts != revertsNothing)
	}
	return driver.WithServed(x.awaitOrRevert(ctx, m), m.Commit != "") // a pushed commit counts as served, because the environment syncs from the branch
}

// awaitOrRevert waits until the environment runs the commit, and reverts the commit
// if the wait fails.
func (x *change) awaitOrRevert(ctx context.Context, m commitRecord) events.Result {
	err := x.awaitLive(ctx, m)
	switch {
	case err == nil:
		return x.successResult(ctx, m)
	case m.Commit == "":
		return driver.Untouched(ctx, err)
	case errors.Is(context.Cause(ctx), workers.ErrStopping): // the worker is shutting down, so leave the commit for another worker to follow up on
		return driver.Failed(ctx, err)
	case x.request.Undo != "": // a failed rollback must not be reverted, because that would restore the bad version
		return driver.Unknown(context.WithoutCancel(ctx), codeNotLive, fmt.Sprintf("the previous value was restored in %s, but %v; check the environment, then unlock it", x.fileList(), err))
	}
	return x.rollBack(ctx, m, err)
}

// rollBack reverts a commit after the deployment failed with the error why.
func (x *change) rollBack(ctx context.Context, m commitRecord, why error) events.Result {
	result := driver.Failed(ctx, why)
	if ctx.Err() != nil {
		result.Error.Message += "; " + why.Error()
	}
	x.to.Progress(result.Error.Message)
	undo, cancel := context.WithTimeout(context.WithoutCancel(ctx), deploy.UndoTime)
	defer cancel()
	if ctx.Err() == nil && x.needsMergeRequest(commitRecord{}) {
		undo, cancel = context.WithTimeout(ctx, revertMergeTimeout)
		defer cancel()
	}
	err := errors.New("another worker has taken over")
	if !errors.Is(context.Cause(ctx), workers.ErrStale) {
		err = x.revert(undo, m)
	}
	if left, ok := errors.AsType[*handoffError](err); ok {
		return driver.Failed(ctx, left.why)
	}
	if err != nil {
		return driver.Unknown(context.WithoutCancel(ctx), "undo_failed", fmt.Sprintf("%s; the rollback also failed: %v; check %s before the next deployment", result.Error.Message, err, x.fileList()))
	}
	result.Facts = map[string]any{deploy.FactUndone: true}
	return result
}

// revert restores the values from before a commit, except those that have been changed
// since.
func (x *change) revert(ctx context.Context, m commitRecord) error {
	if err := x.branch.Fetch(ctx); err != nil {
		return err
	}
	over := x.newRecord()
	over.Artifact, over.Version, over.Reverts = "", nil, m.Commit
	_, err := x.applyValues(ctx, over, func(p place, _, is string) (string, error) {
		if now, ok := m.Now[p.key()]; is != now || !ok && p.extra {
			return is, nil
		}
		return m.Was[p.key()], nil
	})
	return err
}

func (x *change) successResult(ctx context.Context, m commitRecord) events.Result {
	r := x.request
	previous, p := r.Undo, x.primary()
	if previous == "" {
		previous = p.artifactOf(m.Was[p.name])
	}
	if previous == "" { // the previous value has no digest, so look for one in the commit that set the value
		all, err := x.readRecords(ctx, time.Time{})
		if err != nil {
			x.to.Note("cannot determine the previous version: " + err.Error())
		}
		previous = recordedArtifact(all, p, m.Was[p.name])
	}
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": r.Artifact, "previous": previous, "instances": 1, "url": x.URL, "durationMs": 0}}
}
