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

// clusterGroup is a deployment to all clusters of an environment, in deployment
// order.
type clusterGroup []*clusterDeployment

// openClusters connects to the clusters and loads the environment's record from
// each.
func openClusters(ctx context.Context, t driver.Task, kubeconfig string) (clusterGroup, error) {
	c, err := parseConfig(t.Request)
	if err != nil {
		return nil, err
	}
	t.To.Progress("reading the cluster's state")
	var f clusterGroup
	source := &manifestSource{config: c, request: t.Request, artifacts: t.From, reporter: t.To}
	for _, name := range c.contextNames() {
		at, err := connectCluster(kubeconfig, name, c.Namespace)
		if err != nil {
			return nil, err
		}
		m, err := loadRecord(ctx, at, envScope{t.Engine.Installation, t.Environment})
		if err != nil {
			return nil, err
		}
		x := newClusterDeployment(c, m, t.Request, t.To, &helmClient{cluster: at, kubeconfig: kubeconfig, dir: t.Job.Dir})
		if len(c.Contexts) > 1 {
			x.reporter = driver.At(name, t.To)
		}
		x.source = source
		f = append(f, x)
	}
	return f, nil
}

// Close implements driver.Environment.
func (f clusterGroup) Close() {}

// lookupAttempt reports whether any cluster has recorded the attempt, and returns
// its result if it has finished in all of them.
func (f clusterGroup) lookupAttempt() (known bool, result *events.Result) {
	ended := 0
	for _, x := range f {
		if a := x.findAttempt(x.request.Attempt); a != nil {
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
func (f clusterGroup) Deploy(ctx context.Context) events.Result {
	if known, _ := f.lookupAttempt(); known {
		return f.Settle(ctx)
	}
	if err := driver.CheckImages(ctx, f[0].request); err != nil {
		return driver.Untouched(ctx, err)
	}
	for _, x := range f {
		if x.request.Fence.Before(x.Fence) {
			return driver.Untouched(ctx, driver.Stale(x.request))
		}
	}
	if err := f.checkPlan(ctx); err != nil {
		return driver.Untouched(ctx, err)
	}
	var plans []attempt
	for _, x := range f {
		a, err := x.planAttempt(ctx)
		if err != nil {
			return driver.Untouched(ctx, x.prefixClusterName(err))
		}
		plans = append(plans, a)
	}
	for i, x := range f {
		if err := x.recordStart(ctx, plans[i]); err != nil {
			return f.rollBack(ctx, f[:i], x.prefixClusterName(err))
		}
	}
	return f.finishAttempt(ctx, false)
}

// prefixClusterName adds the cluster's name to err if the environment has several
// clusters.
func (x *clusterDeployment) prefixClusterName(err error) error {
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

// finishAttempt runs the attempt to completion from its current state. If resuming
// is set, canceling ctx does not roll the attempt back.
func (f clusterGroup) finishAttempt(ctx context.Context, resuming bool) events.Result {
	for _, x := range f {
		if x.findAttempt(x.request.Attempt).Result != nil {
			continue
		}
		if err := x.applySteps(ctx); err != nil {
			if resuming && ctx.Err() != nil {
				return workers.Interrupted(ctx)
			}
			return f.rollBack(ctx, f, x.prefixClusterName(err))
		}
	}
	ctx = context.WithoutCancel(ctx)
	result := events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"durationMs": 0, "url": f[0].URL}}
	instances := 0
	for _, x := range f {
		a := x.findAttempt(x.request.Attempt)
		previous, was := a.Undo, x.Releases[a.Was.Live]
		if was != nil && a.Want == a.Was { // the attempt continues with a release that an earlier step made live
			was = x.Releases[was.Before]
		}
		if previous == "" && was != nil {
			previous = x.replacedArtifact(was)
		}
		if warning := x.warning.Load(); warning != nil {
			result.Outputs["warning"] = *warning
		}
		instances += x.countPods(ctx, a.Want)
		result.Outputs["artifact"], result.Outputs["previous"], result.Outputs["instances"] = x.request.Artifact, previous, instances
	}
	for _, x := range f {
		if err := x.recordResult(ctx, x.findAttempt(x.request.Attempt).Want, result); err != nil {
			return driver.Unknown(ctx, "target_unavailable", "the manifests were applied, but the result could not be saved in the cluster: "+x.prefixClusterName(err).Error())
		}
	}
	return result
}

// replacedArtifact returns the artifact of the previous release that the request's
// artifact replaces, or else the one that was deployed last.
func (x *clusterDeployment) replacedArtifact(was *release) string {
	return cmp.Or(was.counterpart(deployedArtifact{Name: driver.Primary(x.request), Ref: x.request.Artifact}), was.Artifact)
}

// applySteps applies each step of the attempt in order.
func (x *clusterDeployment) applySteps(ctx context.Context) error {
	a := x.findAttempt(x.request.Attempt)
	if a.Want == a.Was && x.request.Undo != "" && x.request.Action == "" {
		x.reporter.Note("nothing to roll back: the previous version is already live")
		return nil
	}
	for _, step := range a.steps() {
		if err := x.reconcile(ctx, step); err != nil {
			if step.Beside == "" && x.reachedUsers(ctx, step) {
				x.recordServed(ctx)
			}
			return err
		}
		if step.Beside == "" || step.Weight > 0 {
			x.recordServed(ctx)
		}
		if step.Beside != "" {
			x.reportShare(ctx, step)
		}
		if step.Live == "" || x.request.Undo != "" {
			continue
		}
		if !repeat.Pause(ctx, time.Duration(x.Bake)) {
			return context.Cause(ctx)
		}
		objects, err := x.buildObjects(ctx, step, false)
		if err == nil {
			err = x.waitForRollout(ctx, step, filterObjects(objects, func(o *object) bool { return podSpecs(o) != nil || isRollout(o) }))
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err() // last chance for a cancellation to fail the attempt
}

// reportShare reports the canary's real share of the traffic.
func (x *clusterDeployment) reportShare(ctx context.Context, step releaseState) {
	l, err := x.buildLayout(ctx, step)
	if err != nil || !l.isSplit {
		return
	}
	line := fmt.Sprintf("the new version receives %d%% of the traffic", l.share)
	if l.share != step.Weight {
		line += fmt.Sprintf(" instead of %d%%, because pod counts set the share", step.Weight)
		x.reporter.Note(line)
	}
	x.reporter.Progress(line)
}

// rollBack rolls back the clusters in which the attempt started, after it failed
// with cause.
func (f clusterGroup) rollBack(ctx context.Context, started clusterGroup, cause error) events.Result {
	served := slices.ContainsFunc(started, func(x *clusterDeployment) bool { return x.findAttempt(x.request.Attempt).Served })
	result := driver.WithServed(driver.Untouched(ctx, cause), served)
	if len(started) == 0 {
		return result
	}
	if f, ok := errors.AsType[*deploy.Failure](cause); ok && f.Code == errStale.Code { // do not roll back, because a newer deployment has taken over
		return driver.WithServed(driver.Failed(ctx, cause), served)
	}
	limit := 2*deploy.UndoTime + time.Duration(f[0].HealthTimeout+f[0].Drain)
	undone := driver.Back(ctx, started[0].reporter, cause, limit, func(ctx context.Context) error {
		for _, x := range slices.Backward(started) {
			was := x.findAttempt(x.request.Attempt).Was
			x.HealthTimeout = max(x.HealthTimeout, deploy.Span(deploy.UndoTime)) // the previous release was healthy, so allow it more time
			x.restoring = true
			err := x.reconcile(ctx, was)
			if err == nil {
				err = x.recordResult(ctx, was, result)
			}
			if err != nil {
				return x.prefixClusterName(err)
			}
		}
		return nil
	})
	return driver.WithServed(undone, served)
}

// Settle implements driver.Environment. If the lost attempt never reached the
// clusters, Settle prevents it from starting later.
func (f clusterGroup) Settle(ctx context.Context) events.Result {
	known, result := f.lookupAttempt()
	if result != nil {
		return *result
	}
	var begun clusterGroup
	for _, x := range f {
		if x.Fence.Before(x.request.Fence) {
			x.Fence = x.request.Fence
			if err := x.save(ctx); err != nil {
				return driver.Unknown(ctx, "target_unavailable", "the worker was lost, and the deployment's state is unknown: "+x.prefixClusterName(err).Error())
			}
		}
		if a := x.findAttempt(x.request.Attempt); a != nil {
			if a != &x.Attempts[len(x.Attempts)-1] {
				replaced := &deploy.Failure{Code: "worker_lost", Message: "the worker was lost, and a newer deployment has replaced its changes"}
				return driver.WithServed(driver.Untouched(ctx, replaced), a.Served)
			}
			begun = append(begun, x)
		}
	}
	if !known || len(begun) < len(f) { // the attempt changed nothing, because it first has to be recorded in every cluster
		return f.rollBack(ctx, begun, &deploy.Failure{Code: "not_started", Message: "the worker was lost before it changed anything", Retryable: true})
	}
	f[0].reporter.Progress("resuming the deployment of a lost worker")
	return f.finishAttempt(ctx, true)
}

// countPods returns the replica count of the release that an attempt deployed.
func (x *clusterDeployment) countPods(ctx context.Context, a releaseState) (n int) {
	objects, err := x.buildObjects(ctx, a, false)
	r := x.Releases[cmp.Or(a.Beside, a.Live)]
	if err != nil || r == nil {
		return 0
	}
	for _, o := range objects {
		if o.GetKind() != "CronJob" && r.isArtifactWorkload(o) && strings.HasSuffix(o.GetName(), nextSuffix) == (a.Beside != "") {
			n += int(desiredReplicas(o, x.replicaLookup(ctx)))
		}
	}
	return n
}
