package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// reconcile moves the cluster from its current state to the release state a. It
// applies the workloads, waits until they are healthy, shifts the traffic, and
// prunes obsolete objects.
func (x *clusterDeployment) reconcile(ctx context.Context, a releaseState) error {
	objects, err := x.buildObjects(ctx, a, false)
	if err != nil {
		return err
	}
	if a.Beside != "" {
		if err := x.isolateCanary(ctx, a); err != nil {
			return err
		}
	}
	x.reporter.Progress("applying the manifests")
	slices.SortStableFunc(objects, func(a, b *object) int { return cmp.Compare(applyOrder(a), applyOrder(b)) })
	var late []*object // applied last, so that traffic does not move until there are enough pods
	ran := false
	for _, o := range objects {
		if podSpecs(o) != nil && !ran {
			ran = true
			if err := x.runJobs(ctx, a); err != nil {
				return err
			}
		}
		existing, err := x.cluster.get(ctx, keyOf(o))
		if err != nil {
			return err
		}
		if existing != nil && (o.GetKind() == "Service" || isRoute(o) || isScaleDown(o, existing)) {
			late = append(late, o)
			continue
		}
		if err := x.applyIfChanged(ctx, a, o); err != nil {
			return err
		}
	}
	if !ran {
		if err := x.runJobs(ctx, a); err != nil {
			return err
		}
	}
	if err := x.waitForRollout(ctx, objects); err != nil {
		return err
	}
	if a.Beside == "" {
		if err := x.drainAndPrune(ctx, a, objects, late); err != nil {
			return err
		}
	}
	return x.shiftTraffic(ctx, a, late, a.Beside != "")
}

// isScaleDown reports whether o reduces a workload's replicas without changing its
// images.
func isScaleDown(o, existing *object) bool {
	want, ok, _ := unstructured.NestedInt64(o.Object, "spec", "replicas")
	return ok && want < intField(existing, "spec", "replicas") && slices.Equal(containerImages(o), containerImages(existing))
}

func containerImages(o *object) (all []string) {
	for _, pod := range podSpecs(o) {
		for _, c := range podContainers(pod) {
			all = append(all, fmt.Sprint(c["image"]))
		}
	}
	return all
}

// isolateCanary keeps traffic away from new canary pods until they are healthy.
func (x *clusterDeployment) isolateCanary(ctx context.Context, a releaseState) error {
	for _, k := range x.Objects {
		if strings.HasSuffix(k.Name, nextSuffix) && k.Kind == "Deployment" {
			if there, err := x.cluster.get(ctx, k); there != nil || err != nil { // an existing canary may already receive traffic
				return err
			}
		}
	}
	pinned, err := x.buildObjects(ctx, releaseState{Live: a.Live}, true)
	if err != nil {
		return err
	}
	for _, o := range pinned {
		if o.GetKind() == "Service" {
			if err := x.applyIfChanged(ctx, a, o); err != nil {
				return err
			}
		}
	}
	return nil
}

// applyOrder returns the sort key that orders objects for applying.
func applyOrder(o *object) int {
	switch {
	case o.GetKind() == "Namespace":
		return 0
	case o.GetKind() == "CustomResourceDefinition":
		return 1
	case podSpecs(o) != nil:
		return 3
	}
	return 2
}

// applyIfChanged applies an object unless this deployment has already applied the
// same content. Objects of the preexisting release are restored without ownership
// annotations.
func (x *clusterDeployment) applyIfChanged(ctx context.Context, a releaseState, o *object) error {
	text, err := json.Marshal(o)
	if err != nil || x.applied[keyOf(o)] == string(text) {
		return err
	}
	now, err := x.applyFenced(ctx, o, a.Live != preexistingRelease)
	if err == nil && o.GetKind() == "CustomResourceDefinition" {
		err = x.waitForCondition(ctx, now, "Established")
	}
	if err == nil {
		x.applied[keyOf(o)] = string(text)
	}
	return err
}

// shiftTraffic applies the objects that move traffic. If wait is set, it waits for
// gateways to accept the routes.
func (x *clusterDeployment) shiftTraffic(ctx context.Context, a releaseState, objects []*object, wait bool) error {
	for _, o := range objects {
		if err := x.applyIfChanged(ctx, a, o); err != nil {
			return err
		}
	}
	for _, o := range objects {
		if wait && isRoute(o) {
			if err := x.waitForRouteAccepted(ctx, o); err != nil {
				return err
			}
		}
	}
	return nil
}

// drainAndPrune moves traffic away from canary pods, and then removes the objects
// that are not part of the release state a.
func (x *clusterDeployment) drainAndPrune(ctx context.Context, a releaseState, objects, late []*object) error {
	if slices.ContainsFunc(x.Objects, func(k objectKey) bool { return strings.HasSuffix(k.Name, nextSuffix) }) && a.Live != "" {
		pinned, err := x.buildObjects(ctx, a, true)
		if err != nil {
			return err
		}
		pinned = slices.DeleteFunc(pinned, func(o *object) bool {
			return !slices.ContainsFunc(late, func(l *object) bool { return keyOf(l) == keyOf(o) })
		})
		if err := x.shiftTraffic(ctx, a, pinned, true); err != nil {
			return err
		}
		if !repeat.Pause(ctx, max(time.Duration(x.Drain), endpointPropagationDelay)) {
			return context.Cause(ctx)
		}
	}
	return x.prune(ctx, a, objects)
}

// endpointPropagationDelay is how long a change to a Service's selector may take to
// affect traffic. Until then, the old pods still receive requests.
const endpointPropagationDelay = 2 * time.Second

// neverPrunedKinds are never deleted, because others may use their contents or data
// would be lost.
var neverPrunedKinds = []string{"Namespace", "CustomResourceDefinition", "PersistentVolumeClaim"}

// deletionTimeout is how long deleted pods may take to terminate.
const deletionTimeout = time.Minute

// prune deletes the environment's objects that are not part of a release state.
func (x *clusterDeployment) prune(ctx context.Context, a releaseState, objects []*object) error {
	stays := map[objectKey]bool{}
	for _, o := range objects {
		stays[keyOf(o)] = true
	}
	if live := x.Releases[a.Live]; live != nil {
		for _, o := range live.Objects {
			stays[keyOf(o)] = true // keep every object of the live release, including its Jobs
		}
	}
	var gone, left []objectKey
	for _, k := range x.Objects {
		if stays[k] {
			left = append(left, k)
			continue
		}
		existing, err := x.cluster.get(ctx, k)
		if f, ok := errors.AsType[*deploy.Failure](err); ok && f.Code == codeUnknownKind {
			continue
		}
		if err != nil {
			return err
		}
		switch {
		case existing == nil || !x.ownsObject(existing):
			continue
		case slices.Contains(neverPrunedKinds, k.Kind):
			x.reporter.Note(k.String() + " is no longer in the manifests but was not deleted")
			continue
		}
		if err := x.checkOwnership(existing, x.request.Fence); err != nil {
			return err
		}
		if err := x.cluster.remove(ctx, k); err != nil {
			return err
		}
		delete(x.applied, k)
		x.reporter.Note("removed " + k.String())
		gone = append(gone, k)
	}
	x.Objects = left
	ending, cancel := context.WithTimeout(ctx, deletionTimeout)
	defer cancel()
	for _, k := range gone {
		if err := x.cluster.waitForDeletion(ending, k); err != nil && ctx.Err() == nil {
			x.reporter.Note(k.String() + " is still terminating")
		}
	}
	return ctx.Err()
}

// waitForRouteAccepted waits until the gateways have accepted a route.
func (x *clusterDeployment) waitForRouteAccepted(ctx context.Context, o *object) error {
	limit := time.Now().Add(time.Duration(x.HealthTimeout))
	return poll(ctx, func() (bool, error) {
		existing, err := x.cluster.get(ctx, keyOf(o))
		if err != nil || existing == nil {
			return false, err
		}
		why := "no gateway has responded"
		parents, _, _ := unstructured.NestedSlice(existing.Object, "status", "parents")
		taken := len(parents) > 0
		for _, p := range parents {
			p, _ := p.(map[string]any)
			for _, name := range []string{"Accepted", "ResolvedRefs"} {
				if c := findCondition(p, name); c["status"] != "True" || c["observedGeneration"] != existing.GetGeneration() {
					taken = false
					message, _ := c["message"].(string)
					why = cmp.Or(message, why)
				}
			}
		}
		if !taken && time.Now().After(limit) {
			return false, &deploy.Failure{Code: "route_refused", Message: fmt.Sprintf("the traffic weights of %s were not accepted within %s: %s", keyOf(o), x.HealthTimeout, why), Retryable: true}
		}
		return taken, nil
	})
}

// findCondition returns the named entry of a status's "conditions" list, or an empty
// map.
func findCondition(of map[string]any, name string) map[string]any {
	list, _, _ := unstructured.NestedSlice(of, "conditions")
	for _, c := range list {
		if c, ok := c.(map[string]any); ok && c["type"] == name {
			return c
		}
	}
	return map[string]any{}
}

// waitForCondition waits until an object's named condition is True.
func (x *clusterDeployment) waitForCondition(ctx context.Context, o *object, name string) error {
	return poll(ctx, func() (bool, error) {
		there, err := x.cluster.get(ctx, keyOf(o))
		if err != nil || there == nil {
			return false, err
		}
		status, _, _ := unstructured.NestedMap(there.Object, "status")
		return findCondition(status, name)["status"] == "True", nil
	})
}
