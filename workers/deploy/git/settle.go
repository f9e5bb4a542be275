package git

import (
	"context"
	"errors"
	"fmt"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/gitsrc"
)

// Settle implements driver.Environment. If the attempt has no commit, Settle pushes an
// empty one, which keeps the lost worker from pushing later.
func (x *change) Settle(ctx context.Context) events.Result {
	if x.needsMergeRequest(x.newRecord()) {
		m, err := x.resume(ctx)
		return x.resultFor(ctx, m, err)
	}
	over := x.newRecord()
	over.Artifact, over.Version, over.Reverts = "", nil, revertsNothing
	m, err := x.commitAndPush(ctx, over, nil)
	refused, _ := errors.AsType[*events.TaskError](err)
	older, _ := errors.AsType[*deploy.Failure](err)
	if refused != nil && refused.Code == gitsrc.CodePushRefused || older != nil { // the lost worker's push would be rejected too
		m, err = over, nil
	}
	if err != nil {
		return driver.Unknown(context.WithoutCancel(ctx), "target_unavailable", "the worker was lost, and the deployment's state is unknown: "+err.Error())
	}
	if m.Reverts != "" {
		lost := &deploy.Failure{Code: "not_started", Message: "the worker was lost, and none of its changes are on the branch", Retryable: true}
		return driver.WithServed(driver.Untouched(context.WithoutCancel(ctx), lost), m.Reverts != revertsNothing)
	}
	return driver.WithServed(x.settlePushed(ctx, m), true)
}

// settlePushed finishes a lost worker's attempt whose commit is already on the
// branch, and returns its result.
func (x *change) settlePushed(ctx context.Context, m commitRecord) events.Result {
	switch err := x.awaitLive(ctx, m); {
	case err == nil:
		return x.successResult(ctx, m)
	case ctx.Err() != nil:
		return workers.Interrupted(ctx)
	case x.request.Undo != "":
		return driver.Unknown(context.WithoutCancel(ctx), codeNotLive, fmt.Sprintf("the worker was lost after pushing %.12s, and %v; check the environment, then unlock it", m.Commit, err))
	default:
		return x.rollBack(ctx, m, err)
	}
}
