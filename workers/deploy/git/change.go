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

// change is one deployment.
type change struct {
	config
	edits   func(file []byte, path string, change func(value string) (string, error)) ([]byte, error) // see Options
	client  *http.Client
	engine  events.ServerInfo
	request deploy.Request
	to      deploy.Reporter
	branch  *gitsrc.Branch
	places  []place // that the deployment sets
	kept    []place // that it leaves as they are
}

// Deploy implements driver.Environment. In the end the value is on the branch, and the
// environment runs it, or the former value is there again, or the result says that
// nobody knows.
func (x *change) Deploy(ctx context.Context) events.Result {
	to, err := x.plan(ctx)
	if err == nil {
		err = x.checkImages(ctx)
	}
	if err != nil {
		return driver.Untouched(ctx, err)
	}
	m, err := x.bring(ctx, x.mark(), x.planKept(ctx, to))
	return x.judge(ctx, m, err)
}

// judge gives the result of what a commit of the attempt has brought, or why none has.
func (x *change) judge(ctx context.Context, m mark, err error) events.Result {
	if left, ok := errors.AsType[*leftError](err); ok {
		return driver.Failed(ctx, left.why)
	}
	if lost, ok := errors.AsType[*lostError](err); ok {
		return driver.Unknown(context.WithoutCancel(ctx), "target_unavailable", lost.Error())
	}
	if err != nil {
		return driver.Untouched(ctx, err)
	}
	return x.finish(ctx, m)
}

// mark is that of the attempt.
func (x *change) mark() mark {
	r := x.request
	m := mark{Installation: x.engine.Installation, Run: r.Run, Task: r.Attempt, Fence: r.Fence}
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
		if _, done, _ := x.begun(ctx, x.mark()); done {
			return nil
		}
	}
	return gone
}

// files lists the files of the deployment, for messages.
func (x *change) files() string {
	var names []string
	for _, p := range x.places {
		names = append(names, p.File)
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}

// finish waits until the environment runs what a commit of the attempt has brought.
func (x *change) finish(ctx context.Context, m mark) events.Result {
	if m.Reverts != "" {
		lost := &deploy.Failure{Code: "worker_lost", Message: "an earlier worker did not finish the deployment, and nothing of it is left", Retryable: true}
		return driver.WithServed(driver.Untouched(ctx, lost), m.Reverts != nothing)
	}
	return driver.WithServed(x.awaitOrRevert(ctx, m), m.Commit != "") // the environment follows the branch
}

// awaitOrRevert waits for the environment, and reverts the commit if that fails.
func (x *change) awaitOrRevert(ctx context.Context, m mark) events.Result {
	err := x.await(ctx, m)
	switch {
	case err == nil:
		return x.succeeded(ctx, m)
	case m.Commit == "":
		return driver.Untouched(ctx, err)
	case errors.Is(context.Cause(ctx), workers.ErrStopping): // another one goes on
		return driver.Failed(ctx, err)
	case x.request.Undo != "": // what was there before is worse
		return driver.Unknown(context.WithoutCancel(ctx), codeNotLive, fmt.Sprintf("%s has the former value again, but %v; look, and then free the environment", x.files(), err))
	}
	return x.back(ctx, m, err)
}

// back takes back what a commit has brought, for a reason.
func (x *change) back(ctx context.Context, m mark, why error) events.Result {
	result := driver.Failed(ctx, why)
	if ctx.Err() != nil {
		result.Error.Message += "; " + why.Error()
	}
	x.to.Progress(result.Error.Message)
	undo, cancel := context.WithTimeout(context.WithoutCancel(ctx), deploy.UndoTime)
	defer cancel()
	if ctx.Err() == nil && x.byRequest(mark{}) {
		undo, cancel = context.WithTimeout(ctx, requestTime)
		defer cancel()
	}
	err := errors.New("another worker looks after it")
	if !errors.Is(context.Cause(ctx), workers.ErrStale) {
		err = x.revert(undo, m)
	}
	if left, ok := errors.AsType[*leftError](err); ok {
		return driver.Failed(ctx, left.why)
	}
	if err != nil {
		return driver.Unknown(context.WithoutCancel(ctx), "undo_failed", fmt.Sprintf("%s; going back failed too: %v; check %s before the next deployment", result.Error.Message, err, x.files()))
	}
	result.Facts = map[string]any{deploy.FactUndone: true}
	return result
}

// revert sets the value from before a commit, unless somebody has replaced that
// which it brought.
func (x *change) revert(ctx context.Context, m mark) error {
	if err := x.branch.Fetch(ctx); err != nil {
		return err
	}
	over := x.mark()
	over.Artifact, over.Version, over.Reverts = "", nil, m.Commit
	_, err := x.bring(ctx, over, func(p place, _, is string) (string, error) {
		if is != m.Now[p.name] {
			return is, nil
		}
		return m.Was[p.name], nil
	})
	return err
}

func (x *change) succeeded(ctx context.Context, m mark) events.Result {
	r := x.request
	previous, p := r.Undo, x.primary()
	if previous == "" {
		previous = p.artifactOf(m.Was[p.name])
	}
	if previous == "" { // the value has no digest, but the commit that brought it may
		all, err := x.marks(ctx, time.Time{})
		if err != nil {
			x.to.Note("what was there before is unknown: " + err.Error())
		}
		previous = recorded(all, p, m.Was[p.name])
	}
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": r.Artifact, "previous": previous, "instances": 1, "url": x.URL, "durationMs": 0}}
}
