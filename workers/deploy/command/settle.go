package command

import (
	"context"
	"fmt"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// settle determines the result of an attempt whose worker was lost. past is this
// host's record of the attempt, or nil if the attempt ran on another host or never
// started.
func (x *change) settle(ctx context.Context, past *attempt) events.Result {
	if past != nil && past.Result != nil {
		return *past.Result
	}
	if x.state.Fence.Before(x.request.Fence) { // raise the fence, so that the lost worker can make no more changes
		x.state.Fence = x.request.Fence
		if err := x.state.save(); err != nil {
			return driver.Unknown(ctx, "target_unavailable", err.Error())
		}
	}
	exposed := past != nil && past.Exposed
	if len(x.Status) == 0 {
		return driver.WithServed(driver.Unknown(ctx, "worker_lost", "the worker was lost, and the target has no status command to report what is deployed; check the environment, then unlock it"), exposed)
	}
	var now commandOutput
	err := x.prepare(ctx)
	if err == nil {
		now, err = x.queryStatus(ctx)
	}
	if err != nil {
		return driver.WithServed(driver.Unknown(ctx, "target_unavailable", "the worker was lost, and the deployment's state is unknown: "+err.Error()), exposed)
	}
	if past == nil {
		past = x.inferAttempt(now)
	}
	result := driver.Unknown(ctx, "half_deployed", fmt.Sprintf("the worker was lost mid-deployment: found %s instead of %s; check the environment, then unlock it", now.versions, past.Want))
	there, served := &now.versions, exposed || x.withoutKept(now.versions).serves(x.resolveVersion(now.Live).Without(x.request.Keep))
	switch {
	case past.Was != nil && x.matches(now.versions, *past.Was):
		result = driver.Untouched(ctx, &deploy.Failure{Code: "worker_lost", Message: "the worker was lost; the previous version is still deployed", Retryable: true})
		served = past.Reverted
	case past.Was != nil && x.matches(now.versions, past.Want):
		x.was, x.want = past.Was, past.Want
		result = x.successResult(x.previous())
	case x.matches(now.versions, past.Want):
		result = driver.Unknown(ctx, "worker_lost", fmt.Sprintf("the worker was lost; %s is deployed, but the previous version is unknown; check the environment, then unlock it", now.versions))
	default:
		there = nil
	}
	result = driver.WithServed(result, served)
	if ctx.Err() == nil && x.state.attempt(past.ID) != nil {
		if err := x.state.endAttempt(past.ID, there, result); err != nil {
			x.to.Note("cannot save the deployment on this worker: " + err.Error())
		}
	}
	return result
}

// inferAttempt reconstructs an attempt that ran on another host: its desired versions
// and, as far as the current status shows, the previous ones.
func (x *change) inferAttempt(now commandOutput) *attempt {
	r, version := x.request, x.resolveVersion(now.Live)
	a := &attempt{Want: versions{Live: version}}
	now.versions, version = x.withoutKept(now.versions), version.Without(r.Keep) // ignore the names in Request.Keep, which the attempt does not change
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
		if r.Step > 1 && !now.sameTraffic(a.Want) && isCanary {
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
	case x.state.Now != nil && !x.withoutKept(*x.state.Now).Live.Equal(version):
		a.Was = x.state.Now
	}
	return a
}

// knownStart returns the current versions if they must also be the versions from
// before the attempt, and nil if the attempt may have deployed some of its named
// artifacts. If a name already has its requested artifact, it is unclear whether the
// attempt deployed it.
func (x *change) knownStart(now commandOutput) *versions {
	if x.state.Now != nil && now.sameTraffic(x.withoutKept(*x.state.Now)) {
		return &now.versions
	}
	for name, artifact := range driver.Listed(x.request).Named() {
		if driver.Same(now.Live[name], artifact) {
			return nil
		}
	}
	return &now.versions
}
