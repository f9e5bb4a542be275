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
	transferArtifact(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) error
}

// maxConnections limits how often one task connects to a supervisor. Repeated losses
// have a cause that another attempt will not fix.
const maxConnections = 3

// taskSession submits one task to a supervisor and waits for its result. It survives
// supervisor restarts: the next supervisor reports the result.
type taskSession struct {
	site      site
	request   deploy.Request
	to        deploy.Reporter
	artifacts workers.Artifacts
	sent      bool // the supervisor may know the attempt
	settling  bool // it only queries the result; the attempt continues without it
}

// deployAt runs r on the supervisor of a site.
func deployAt(ctx context.Context, at site, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	if _, _, err := parseRequest(r); err != nil {
		return markUndone(workers.Fail("invalid_target", err.Error(), false))
	}
	v := &taskSession{site: at, request: r, to: to, artifacts: from}
	return v.result(ctx, v.deploy)
}

// settleAt gets the result of an attempt from the supervisor of a site.
func settleAt(ctx context.Context, at site, r deploy.Request, to deploy.Reporter) events.Result {
	v := &taskSession{site: at, request: r, to: to, sent: true, settling: true}
	return v.result(ctx, v.settle)
}

// unsentError holds the result of a deployment that never reached a supervisor.
type unsentError struct{ result events.Result }

func (e *unsentError) Error() string { return e.result.Error.Message }

// result calls ask until it returns a result, and reconnects if the connection to the
// supervisor is lost.
func (v *taskSession) result(ctx context.Context, ask func(context.Context, *client) (*events.Result, error)) events.Result {
	var last error
	for range maxConnections {
		if !v.sent && ctx.Err() != nil {
			return markUndone(workers.Interrupted(ctx))
		}
		c, err := v.connect(ctx)
		if err != nil {
			return v.unreachableResult(ctx, err)
		}
		result, err := ask(ctx, c)
		c.close()
		if unsent, ok := errors.AsType[*unsentError](err); ok {
			return unsent.result
		}
		if err == nil {
			return *result
		}
		last = err
		v.to.Note(fmt.Sprintf("lost the connection to the environment's supervisor (%v); reconnecting", err))
	}
	return v.unreachableResult(ctx, last)
}

// connect finds or starts the supervisor. Once the attempt has been sent, it ignores
// ctx, because the result must be retrieved.
func (v *taskSession) connect(ctx context.Context) (*client, error) {
	if v.sent && !v.settling {
		ctx = context.WithoutCancel(ctx)
	}
	return v.site.connect(ctx)
}

// unreachableResult returns the result to report when no supervisor provides one.
func (v *taskSession) unreachableResult(ctx context.Context, err error) events.Result {
	refused, ok := errors.AsType[*deploy.Failure](err)
	switch {
	case !v.sent && ctx.Err() != nil:
		return markUndone(workers.Interrupted(ctx))
	case ok: // rejected by the site, so nothing was changed
		return markUndone(workers.Fail(refused.Code, refused.Message, refused.Retryable))
	case !v.sent:
		return markUndone(workers.Fail("target_unavailable", err.Error(), true))
	case v.settling && ctx.Err() != nil:
		return workers.Interrupted(ctx)
	}
	return events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "target_unavailable",
		Message: fmt.Sprintf("the outcome of attempt %s is unknown: %v", v.request.Attempt, err)}}
}

// deploy submits the deployment and follows it.
func (v *taskSession) deploy(ctx context.Context, c *client) (*events.Result, error) {
	use := ctx
	if v.sent {
		use = context.WithoutCancel(ctx)
	}
	known, err := c.hasAttempt(use, v.request.Attempt)
	if err != nil {
		return nil, err
	}
	if !known {
		if refused, err := v.submit(use, c); refused != nil || err != nil {
			return refused, err
		}
	}
	v.sent = true
	follow, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	defer context.AfterFunc(ctx, func() { v.cancel(ctx, follow, c, giveUp) })()
	return c.follow(follow, v.request.Attempt, v.to)
}

// submit transfers the artifact and the secrets, and submits the deployment.
func (v *taskSession) submit(ctx context.Context, c *client) (*events.Result, error) {
	if err := v.replaceOutdatedSupervisor(ctx, c); err != nil {
		return nil, err
	}
	if err := v.checkSupport(ctx, c); err != nil {
		return nil, err
	}
	if err := v.transferArtifact(ctx); err != nil {
		if ctx.Err() != nil {
			return nil, &unsentError{markUndone(workers.Interrupted(ctx))}
		}
		return nil, &unsentError{driver.Untouched(ctx, driver.ArtifactUnavailable(v.request.Artifact, err))}
	}
	if err := v.sendSecrets(ctx, c); err != nil {
		return nil, err
	}
	v.sent = true
	refused, err := c.submit(context.WithoutCancel(ctx), v.request)
	if _, ok := errors.AsType[*statusError](err); ok {
		v.sent = false // the supervisor responded and did not accept it
	}
	return refused, err
}

// sendSecrets sends the secret values that the worker resolved to the supervisor. It
// rejects a supervisor that predates secrets, which would start the application without
// them.
func (v *taskSession) sendSecrets(ctx context.Context, c *client) error {
	values := map[string]string{}
	for name, value := range v.request.Values {
		values[v.request.Secrets[name]] = value
	}
	if len(values) == 0 {
		return nil
	}
	err := c.call(ctx, http.MethodPost, "/v1/secrets", values, nil)
	if r, ok := errors.AsType[*statusError](err); !ok || r.status != http.StatusNotFound {
		return err
	}
	if v.request.Undo != "" { // the release that it restores has no secrets
		return nil
	}
	return &unsentError{markUndone(workers.Fail("supervisor_outdated", fmt.Sprintf("the supervisor of environment %s is older than this worker and does not support secrets; "+
		"update the target's supervisor image if it has one, and deploy again", v.request.Environment), false))}
}

// transferArtifact copies the artifact to the site, if the request has one.
func (v *taskSession) transferArtifact(ctx context.Context) error {
	if v.request.Artifact == "" {
		return nil
	}
	return v.site.transferArtifact(ctx, v.request, v.artifacts, v.to)
}

// cancelMargin is how long to wait for a canceled deployment beyond the time allowed
// for its rollback.
const cancelMargin = 30 * time.Second

// cancel notifies the supervisor that the task was canceled, and sets a deadline for
// the result.
func (v *taskSession) cancel(task, ctx context.Context, c *client, giveUp func()) {
	reason := "cancelled"
	for name, err := range cancelReasons {
		if errors.Is(context.Cause(task), err) {
			reason = name
		}
	}
	err := c.call(ctx, http.MethodPost, "/v1/deployments/cancel", attemptRequest{v.request.Attempt, v.request.Fence, reason}, nil)
	if err != nil && ctx.Err() == nil {
		v.to.Note("cancel: " + err.Error())
	}
	release, _, _ := parseRequest(v.request)
	time.AfterFunc(deploy.UndoTime+cancelMargin+2*(time.Duration(release.Settings.HealthTimeout+release.Settings.Drain)+stopTimeout(release)), giveUp)
}

// settle asks for the result of an attempt.
func (v *taskSession) settle(ctx context.Context, c *client) (*events.Result, error) {
	if err := c.call(ctx, http.MethodPost, "/v1/deployments/settle", attemptRequest{Attempt: v.request.Attempt, Fence: v.request.Fence}, nil); err != nil {
		return nil, err
	}
	return c.follow(ctx, v.request.Attempt, v.to)
}
