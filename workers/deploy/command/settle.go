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
	there, served := &now.versions, exposed || x.listed(now.versions).serves(x.resolve(now.Live).Without(x.request.Keep))
	switch {
	case past.Was != nil && x.matches(now.versions, *past.Was):
		result = driver.Untouched(ctx, &deploy.Failure{Code: "worker_lost", Message: "the worker was lost, and what was there before is there", Retryable: true})
		served = past.Reverted
	case past.Was != nil && x.matches(now.versions, past.Want):
		x.was, x.want = past.Was, past.Want
		result = x.succeeded(x.previous())
	case x.matches(now.versions, past.Want):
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
	r, version := x.request, x.resolve(now.Live)
	a := &attempt{Want: versions{Live: version}}
	now.versions, version = x.listed(now.versions), version.Without(r.Keep) // kept names show nothing about the attempt
	isCanary := len(now.Beside) > 0 && now.Beside.Equal(version)
	begun := now.Live.Equal(version) || isCanary
	switch {
	case r.Undo != "":
		switch {
		case now.Beside.Has(r.Undo), now.Live.Has(r.Undo) && !begun && len(now.Live) == 1:
			a.Was = &now.versions
		case !begun && len(now.Live) > 1:
			a.Was = x.knownStart(now)
		case !begun || !now.Live.Equal(driver.Unnamed(r.Undo)):
			a.Was = &versions{Live: driver.Unnamed(r.Undo)}
		default:
			a.Was = &now.versions
		}
	case r.Step > 0 && r.Weight < 100:
		a.Want = versions{Live: now.Live, Beside: version, Weight: r.Weight}
		a.Was = &versions{Live: now.Live}
		if r.Step > 1 && !now.is(a.Want) && isCanary {
			a.Was = &now.versions
		}
	case !begun && len(version) > 1:
		a.Was = x.knownStart(now)
	case !begun:
		a.Was = &now.versions
	case r.Step > 1 && isCanary:
		a.Was = &now.versions
	case now.Previous != nil:
		a.Was = &versions{Live: *now.Previous}
	case x.memory.Now != nil && !x.listed(*x.memory.Now).Live.Equal(version):
		a.Was = x.memory.Now
	}
	return a
}

// knownStart returns the current versions if an attempt with several names cannot
// have applied a part of them, and otherwise nil. A name that already has its
// requested artifact may have had it before, or may have been updated.
func (x *change) knownStart(now said) *versions {
	if x.memory.Now != nil && now.is(x.listed(*x.memory.Now)) {
		return &now.versions
	}
	for name, artifact := range driver.Listed(x.request).Named() {
		if driver.Same(now.Live[name], artifact) {
			return nil
		}
	}
	return &now.versions
}
