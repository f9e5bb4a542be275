package command

import (
	"context"
	"fmt"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// settle finds out what became of an attempt whose worker was lost. past is what
// this host remembers of it; nil if it was another one's, or never began.
func (x *change) settle(ctx context.Context, past *attempt) events.Result {
	if past != nil && past.Result != nil {
		return *past.Result
	}
	if x.memory.Fence.Before(x.request.Fence) { // from now on the lost worker is refused
		x.memory.Fence = x.request.Fence
		if err := x.memory.save(); err != nil {
			return driver.Unknown(ctx, "target_unavailable", err.Error())
		}
	}
	exposed := past != nil && past.Exposed
	if len(x.Status) == 0 {
		return driver.WithServed(driver.Unknown(ctx, "worker_lost", "the worker was lost, and the target has no command status that tells what is there; look, and then free the environment"), exposed)
	}
	var now said
	err := x.prepare(ctx)
	if err == nil {
		now, err = x.ask(ctx)
	}
	if err != nil {
		return driver.WithServed(driver.Unknown(ctx, "target_unavailable", "the worker was lost, and what is there is unknown: "+err.Error()), exposed)
	}
	if past == nil {
		past = x.guess(now)
	}
	result := driver.Unknown(ctx, "half_deployed", fmt.Sprintf("the worker was lost in the middle: there is %s instead of %s; look, and then free the environment", now.versions, past.Want))
	there, served := &now.versions, exposed || now.serves(x.request.Artifact)
	switch {
	case past.Was != nil && now.is(*past.Was):
		result = driver.Untouched(ctx, &deploy.Failure{Code: "worker_lost", Message: "the worker was lost, and what was there before is there", Retryable: true})
		served = past.Reverted
	case past.Was != nil && now.is(past.Want):
		x.was, x.want = past.Was, past.Want
		result = x.succeeded(x.replaced())
	case now.is(past.Want):
		result = driver.Unknown(ctx, "worker_lost", fmt.Sprintf("the worker was lost; %s is there, but nobody knows what was there before; look, and then free the environment", now.versions))
	default:
		there = nil
	}
	result = driver.WithServed(result, served)
	if ctx.Err() == nil && x.memory.attempt(past.ID) != nil {
		if err := x.memory.end(past.ID, there, result); err != nil {
			x.to.Note("this worker will not remember the deployment: " + err.Error())
		}
	}
	return result
}

// guess is an attempt of another host: what it wanted, and what must have been
// there before, as far as what there is now tells.
func (x *change) guess(now said) *attempt {
	r, a := x.request, &attempt{Want: versions{Live: x.request.Artifact}}
	begun := driver.Same(now.Live, r.Artifact) || now.Beside != "" && driver.Same(now.Beside, r.Artifact)
	switch {
	case r.Undo != "":
		if driver.Same(now.Live, r.Undo) || now.Beside != "" && driver.Same(now.Beside, r.Undo) {
			a.Was = &now.versions
		} else {
			a.Was = &versions{Live: r.Undo}
		}
	case r.Step > 0 && r.Weight < 100:
		a.Want = versions{Live: now.Live, Beside: r.Artifact, Weight: r.Weight}
		a.Was = &versions{Live: now.Live}
		if r.Step > 1 && !now.is(a.Want) && driver.Same(now.Beside, r.Artifact) {
			a.Was = &now.versions
		}
	case !begun:
		a.Was = &now.versions
	case r.Step > 1 && driver.Same(now.Beside, r.Artifact):
		a.Was = &now.versions
	case now.Previous != nil:
		a.Was = &versions{Live: *now.Previous}
	case x.memory.Now != nil && !driver.Same(x.memory.Now.Live, r.Artifact):
		a.Was = x.memory.Now
	}
	return a
}
