package local

import (
	"context"
	"errors"
	"net/http"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// RunOnce implements deploy.Runner.
func (d *Driver) RunOnce(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	return runOnceAt(ctx, d.siteFor(r), r, from, to)
}

// RunOnce implements deploy.Runner.
func (d *Remote) RunOnce(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	at, err := d.Site(r)
	if err != nil {
		return driver.OnceRejected(ctx, r, &deploy.Failure{Code: "invalid_target", Message: err.Error()})
	}
	return runOnceAt(ctx, remoteSite{at}, r, from, to)
}

// runOnceAt runs the application once on the supervisor of a site.
func runOnceAt(ctx context.Context, at site, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	if _, _, err := parseRequest(r); err != nil {
		return driver.OnceRejected(ctx, r, &deploy.Failure{Code: "invalid_target", Message: err.Error()})
	}
	v := &taskSession{site: at, request: r, to: to, artifacts: from, sent: r.Once.Lost}
	responded := false
	result := v.result(ctx, func(ctx context.Context, c *client) (*events.Result, error) {
		result, err := v.followOnce(ctx, c)
		_, rejected := errors.AsType[*unsentError](err)
		responded = err == nil || rejected
		return result, err
	})
	if v.sent && !responded { // a site that rejects this worker says nothing about an earlier start
		result.Outcome, result.Facts = events.Inconclusive, nil
	}
	return result
}

// followOnce submits the attempt, unless its worker was lost, and waits for its result.
// A worker that is shutting down leaves the application running.
func (v *taskSession) followOnce(ctx context.Context, c *client) (*events.Result, error) {
	if err := v.submitOnce(ctx, c); err != nil {
		return nil, err
	}
	v.sent = true
	follow, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	isStopping := func() bool { return errors.Is(context.Cause(ctx), workers.ErrStopping) }
	defer context.AfterFunc(ctx, func() {
		if isStopping() {
			giveUp()
		} else {
			v.cancel(ctx, follow, c, giveUp)
		}
	})()
	result, err := c.follow(follow, v.request.Attempt, v.to)
	if err != nil && isStopping() {
		return new(workers.Interrupted(ctx)), nil
	}
	return result, err
}

// submitOnce ensures that the supervisor knows the attempt. One that may have been
// sent before is never submitted again.
func (v *taskSession) submitOnce(ctx context.Context, c *client) error {
	if v.sent {
		return c.call(context.WithoutCancel(ctx), http.MethodPost, "/v1/deployments/settle", attemptRequest{Attempt: v.request.Attempt, Fence: v.request.Fence}, nil)
	}
	if known, err := c.hasAttempt(ctx, v.request.Attempt); known || err != nil {
		return err
	}
	refused, err := v.submit(ctx, c)
	if refused != nil {
		return &unsentError{*refused}
	}
	return err
}
