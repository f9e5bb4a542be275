package local

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// site is where the supervisor of an environment is, or will be.
type site interface {
	connect(ctx context.Context) (*client, error)
	bring(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) error
}

// visits is how often a deployment survives the end of a supervisor: more
// than once has a reason that a further one will not cure.
const visits = 3

// visit is one task on its way to a supervisor and back. It outlives
// supervisors: what the next one says of the attempt is the result.
type visit struct {
	site      site
	request   deploy.Request
	to        deploy.Reporter
	artifacts workers.Artifacts
	sent      bool // the supervisor may know the attempt
	settling  bool // only asks; the attempt goes on without it
}

// bring has the supervisor at a site carry r out.
func bring(ctx context.Context, at site, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	if _, _, err := plan(r); err != nil {
		return undone(workers.Fail("invalid_target", err.Error(), false))
	}
	v := &visit{site: at, request: r, to: to, artifacts: from}
	return v.result(ctx, v.deploy)
}

// settle asks the supervisor at a site what became of an attempt.
func settle(ctx context.Context, at site, r deploy.Request, to deploy.Reporter) events.Result {
	v := &visit{site: at, request: r, to: to, sent: true, settling: true}
	return v.result(ctx, v.settle)
}

// errUnsent is why a deployment did not get as far as a supervisor.
type errUnsent struct{ result events.Result }

func (e *errUnsent) Error() string { return e.result.Error.Message }

// result goes to the supervisor, again when it is lost, until there is a result.
func (v *visit) result(ctx context.Context, ask func(context.Context, *client) (*events.Result, error)) events.Result {
	var last error
	for range visits {
		if !v.sent && ctx.Err() != nil {
			return undone(workers.Interrupted(ctx))
		}
		c, err := v.connect(ctx)
		if err != nil {
			return v.unreachable(ctx, err)
		}
		result, err := ask(ctx, c)
		c.close()
		if unsent, ok := errors.AsType[*errUnsent](err); ok {
			return unsent.result
		}
		if err == nil {
			return *result
		}
		last = err
		v.to.Note(fmt.Sprintf("lost the connection to the environment's supervisor (%v); reconnecting", err))
	}
	return v.unreachable(ctx, last)
}

// connect finds or starts the supervisor. When the attempt is with it
// already, ctx no longer matters: its end must be learned.
func (v *visit) connect(ctx context.Context) (*client, error) {
	if v.sent && !v.settling {
		ctx = context.WithoutCancel(ctx)
	}
	return v.site.connect(ctx)
}

// unreachable is the result when no supervisor tells one.
func (v *visit) unreachable(ctx context.Context, err error) events.Result {
	refused, ok := errors.AsType[*deploy.Failure](err)
	switch {
	case !v.sent && ctx.Err() != nil:
		return undone(workers.Interrupted(ctx))
	case ok: // by the folder, which nobody has touched
		return undone(workers.Fail(refused.Code, refused.Message, refused.Retryable))
	case !v.sent:
		return undone(workers.Fail("target_unavailable", err.Error(), true))
	case v.settling && ctx.Err() != nil:
		return workers.Interrupted(ctx)
	}
	return events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "target_unavailable",
		Message: fmt.Sprintf("the outcome of attempt %s is unknown: %v", v.request.Attempt, err)}}
}

// deploy hands the deployment over and follows it.
func (v *visit) deploy(ctx context.Context, c *client) (*events.Result, error) {
	use := ctx
	if v.sent {
		use = context.WithoutCancel(ctx)
	}
	known, err := c.knows(use, v.request.Attempt)
	if err != nil {
		return nil, err
	}
	if !known {
		if refused, err := v.hand(use, c); refused != nil || err != nil {
			return refused, err
		}
	}
	v.sent = true
	follow, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	defer context.AfterFunc(ctx, func() { v.cancel(ctx, follow, c, giveUp) })()
	return c.follow(follow, v.request.Attempt, v.to)
}

// hand brings the artifact and submits the deployment.
func (v *visit) hand(ctx context.Context, c *client) (*events.Result, error) {
	if err := v.bring(ctx); err != nil {
		if ctx.Err() != nil {
			return nil, &errUnsent{undone(workers.Interrupted(ctx))}
		}
		return nil, &errUnsent{driver.Untouched(ctx, driver.ArtifactUnavailable(v.request.Artifact, err))}
	}
	if err := v.reveal(ctx, c); err != nil {
		return nil, err
	}
	v.sent = true
	refused, err := c.submit(context.WithoutCancel(ctx), v.request)
	if _, ok := errors.AsType[*refusal](err); ok {
		v.sent = false // it answered, and did not take it on
	}
	return refused, err
}

// reveal gives the supervisor what the worker has read of secrets. One of a
// version that knows none would start the application without them.
func (v *visit) reveal(ctx context.Context, c *client) error {
	values := map[string]string{}
	for name, value := range v.request.Values {
		values[v.request.Secrets[name]] = value
	}
	if len(values) == 0 {
		return nil
	}
	err := c.call(ctx, http.MethodPost, "/v1/secrets", values, nil)
	if r, ok := errors.AsType[*refusal](err); !ok || r.status != http.StatusNotFound {
		return err
	}
	if v.request.Undo != "" { // what it brings back has none
		return nil
	}
	return &errUnsent{undone(workers.Fail("supervisor_outdated", fmt.Sprintf("the supervisor of environment %s is older than this worker and knows no secrets; "+
		"replace it: penstock environments stop %s, and deploy again after half a minute", v.request.Environment, v.request.Environment), false))}
}

// bring brings the artifact, if there is one to bring.
func (v *visit) bring(ctx context.Context) error {
	if v.request.Removes() {
		return nil
	}
	return v.site.bring(ctx, v.request, v.artifacts, v.to)
}

// cancelMargin is how much longer than its undo may take a cancelled
// deployment is waited for.
const cancelMargin = 30 * time.Second

// cancel tells the supervisor that the task has ended, and gives the wait for
// the result an end.
func (v *visit) cancel(task, ctx context.Context, c *client, giveUp func()) {
	reason := "cancelled"
	for name, err := range reasons {
		if errors.Is(context.Cause(task), err) {
			reason = name
		}
	}
	err := c.call(ctx, http.MethodPost, "/v1/deployments/cancel", control{v.request.Attempt, v.request.Fence, reason}, nil)
	if err != nil && ctx.Err() == nil {
		v.to.Note("cancel: " + err.Error())
	}
	release, _, _ := plan(v.request)
	time.AfterFunc(deploy.UndoTime+cancelMargin+2*time.Duration(release.Settings.HealthTimeout+release.Settings.Drain), giveUp)
}

// settle asks for the result of an attempt.
func (v *visit) settle(ctx context.Context, c *client) (*events.Result, error) {
	if err := c.call(ctx, http.MethodPost, "/v1/deployments/settle", control{Attempt: v.request.Attempt, Fence: v.request.Fence}, nil); err != nil {
		return nil, err
	}
	return c.follow(ctx, v.request.Attempt, v.to)
}
