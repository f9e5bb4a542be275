package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// fleet is a deployment in all clusters of an environment, in the order of their turns.
type fleet []*change

// open connects to the clusters and reads what they remember.
func open(ctx context.Context, t driver.Task, kubeconfig string) (fleet, error) {
	c, err := read(t.Request)
	if err != nil {
		return nil, err
	}
	t.To.Progress("asking the cluster what is there")
	var f fleet
	for _, name := range c.clusters() {
		at, err := connect(kubeconfig, name, c.Namespace)
		if err != nil {
			return nil, err
		}
		m, err := load(ctx, at, scope{t.Engine.Installation, t.Environment})
		if err != nil {
			return nil, err
		}
		x := &change{config: c, memory: m, request: t.Request, to: t.To, applied: map[key]string{}}
		if len(c.Contexts) > 1 {
			x.to = driver.At(name, t.To)
		}
		x.source = &source{config: c, request: t.Request, from: t.From, to: x.to}
		f = append(f, x)
	}
	return f, nil
}

// Close implements driver.Environment.
func (f fleet) Close() {}

// known reports whether a cluster knows the attempt, and gives its result if it has
// ended in all of them.
func (f fleet) known() (known bool, result *events.Result) {
	ended := 0
	for _, x := range f {
		if a := x.attempt(x.request.Attempt); a != nil {
			known = true
			if a.Result != nil {
				result = a.Result
				ended++
			}
		}
	}
	if ended < len(f) {
		result = nil
	}
	return known, result
}

// Deploy implements driver.Environment.
func (f fleet) Deploy(ctx context.Context) events.Result {
	if known, _ := f.known(); known {
		return f.Settle(ctx)
	}
	if err := driver.CheckImages(ctx, f[0].request); err != nil {
		return driver.Untouched(ctx, err)
	}
	var plans []attempt
	for _, x := range f {
		if x.request.Fence.Before(x.Fence) {
			return driver.Untouched(ctx, driver.Stale(x.request))
		}
		a, err := x.plan(ctx)
		if err != nil {
			return driver.Untouched(ctx, x.named(err))
		}
		plans = append(plans, a)
	}
	for i, x := range f {
		if err := x.begin(ctx, plans[i]); err != nil {
			return f.back(ctx, f[:i], x.named(err))
		}
	}
	return f.carry(ctx, false)
}

// named says in which cluster something failed, if there are several.
func (x *change) named(err error) error {
	if len(x.Contexts) < 2 {
		return err
	}
	if f, ok := errors.AsType[*deploy.Failure](err); ok {
		f = new(*f)
		f.Message = x.cluster.name + ": " + f.Message
		return f
	}
	return fmt.Errorf("%s: %w", x.cluster.name, err)
}

// carry takes the attempt to its end, from wherever it is. A person who only asks
// what became of it leaves it alone when ctx ends.
func (f fleet) carry(ctx context.Context, asks bool) events.Result {
	for _, x := range f {
		if x.attempt(x.request.Attempt).Result != nil {
			continue
		}
		if err := x.forward(ctx); err != nil {
			if asks && ctx.Err() != nil {
				return workers.Interrupted(ctx)
			}
			return f.back(ctx, f, x.named(err))
		}
	}
	ctx = context.WithoutCancel(ctx)
	result := events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"durationMs": 0, "url": f[0].URL}}
	instances := 0
	for _, x := range f {
		a := x.attempt(x.request.Attempt)
		previous, was := a.Undo, x.Releases[a.Was.Live]
		if was != nil && a.Want == a.Was { // it goes on with what it has brought
			was = x.Releases[was.Before]
		}
		if previous == "" && was != nil {
			previous = was.Artifact
		}
		instances += x.count(ctx, a.Want)
		result.Outputs["artifact"], result.Outputs["previous"], result.Outputs["instances"] = x.request.Artifact, previous, instances
	}
	for _, x := range f {
		if err := x.end(ctx, x.attempt(x.request.Attempt).Want, result); err != nil {
			return driver.Unknown(ctx, "target_unavailable", "everything was brought, but the cluster does not remember it: "+x.named(err).Error())
		}
	}
	return result
}

// forward brings what the attempt wants, step by step.
func (x *change) forward(ctx context.Context) error {
	a := x.attempt(x.request.Attempt)
	if a.Want == a.Was && x.request.Undo != "" && x.request.Action == "" {
		x.to.Note("nothing is to be undone: what it brings back is there")
		return nil
	}
	for _, step := range a.steps() {
		if err := x.make(ctx, step); err != nil {
			if step.Beside == "" && x.reachedUsers(ctx, step) {
				x.recordServed(ctx)
			}
			return err
		}
		if step.Beside == "" || step.Weight > 0 {
			x.recordServed(ctx)
		}
		if step.Beside != "" {
			x.to.Progress(fmt.Sprintf("the new version has %d %% of the traffic", step.Weight))
		}
		if step.Live == "" || x.request.Undo != "" {
			continue
		}
		if !repeat.Pause(ctx, time.Duration(x.Bake)) {
			return context.Cause(ctx)
		}
		objects, err := x.arrange(ctx, step, false)
		if err == nil {
			err = x.rollout(ctx, objects)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err() // the last moment at which a cancel still counts
}

// back takes back what was done in clusters, because of why.
func (f fleet) back(ctx context.Context, begun fleet, why error) events.Result {
	served := slices.ContainsFunc(begun, func(x *change) bool { return x.attempt(x.request.Attempt).Served })
	result := driver.WithServed(driver.Untouched(ctx, why), served)
	if len(begun) == 0 {
		return result
	}
	if f, ok := errors.AsType[*deploy.Failure](why); ok && f.Code == errStale.Code { // a later one looks after it
		return driver.WithServed(driver.Failed(ctx, why), served)
	}
	limit := 2*deploy.UndoTime + time.Duration(f[0].HealthTimeout+f[0].Drain)
	undone := driver.Back(ctx, begun[0].to, why, limit, func(ctx context.Context) error {
		for _, x := range slices.Backward(begun) {
			was := x.attempt(x.request.Attempt).Was
			x.HealthTimeout = max(x.HealthTimeout, deploy.Span(deploy.UndoTime)) // it worked before
			err := x.make(ctx, was)
			if err == nil {
				err = x.end(ctx, was, result)
			}
			if err != nil {
				return x.named(err)
			}
		}
		return nil
	})
	return driver.WithServed(undone, served)
}

// Settle implements driver.Environment. An attempt that never reached the clusters is
// refused there from now on.
func (f fleet) Settle(ctx context.Context) events.Result {
	known, result := f.known()
	if result != nil {
		return *result
	}
	var begun fleet
	for _, x := range f {
		if x.Fence.Before(x.request.Fence) {
			x.Fence = x.request.Fence
			if err := x.save(ctx); err != nil {
				return driver.Unknown(ctx, "target_unavailable", "the worker was lost, and what it did is unknown: "+x.named(err).Error())
			}
		}
		if a := x.attempt(x.request.Attempt); a != nil {
			if a != &x.Attempts[len(x.Attempts)-1] {
				replaced := &deploy.Failure{Code: "worker_lost", Message: "the worker was lost, and a later deployment has replaced what it did"}
				return driver.WithServed(driver.Untouched(ctx, replaced), a.Served)
			}
			begun = append(begun, x)
		}
	}
	if !known || len(begun) < len(f) { // nothing changes before all clusters know the attempt
		return f.back(ctx, begun, &deploy.Failure{Code: "not_started", Message: "the worker was lost before it changed anything", Retryable: true})
	}
	f[0].to.Progress("going on where a lost worker has stopped")
	return f.carry(ctx, true)
}

// count is how many pods the release has that an attempt brought.
func (x *change) count(ctx context.Context, a arrangement) (n int) {
	objects, err := x.arrange(ctx, a, false)
	r := x.Releases[cmp.Or(a.Beside, a.Live)]
	if err != nil || r == nil {
		return 0
	}
	for _, o := range objects {
		if o.GetKind() != "CronJob" && r.shows(o) && strings.HasSuffix(o.GetName(), nextSuffix) == (a.Beside != "") {
			n += int(replicas(o, x.size(ctx)))
		}
	}
	return n
}
