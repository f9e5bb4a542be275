package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// reconcile moves the cluster from its current state to the release state a. It
// applies the workloads, waits until they are healthy, shifts the traffic, and
// prunes obsolete objects.
func (x *clusterDeployment) reconcile(ctx context.Context, a releaseState) error {
	live := x.Releases[a.Live]
	x.reconciling = live
	objects, err := x.buildObjects(ctx, a, false)
	if err != nil {
		return err
	}
	x.reporter.Progress("applying the manifests")
	if err := x.restoreHookConfig(ctx, a); err != nil {
		return err
	}
	if !live.isChart() || x.needsStagedUpgrade(a) {
		if err := x.rollOut(ctx, a, objects); err != nil {
			return err
		}
	}
	if a.Beside != "" {
		return nil
	}
	if err := x.reconcileHelm(ctx, a, objects); err != nil {
		return err
	}
	if err := x.prune(ctx, a); err != nil {
		return err
	}
	if live != nil {
		live.Ran, live.Finished = true, nil
	}
	return nil
}

// rollOut applies the objects of a release state stage by stage, and moves the traffic
// to them.
func (x *clusterDeployment) rollOut(ctx context.Context, a releaseState, objects []*object) error {
	newest := cmp.Or(a.Beside, a.Live)
	if err := x.runPreHooks(ctx, a); err != nil {
		return err
	}
	if a.Beside != "" {
		if err := x.isolateCanary(ctx, a); err != nil {
			return err
		}
	}
	stages := x.groupByStage(x.Releases[newest], objects)
	order := slices.SortedFunc(maps.Keys(stages), compareStages)
	var late []*object // applied last, so that traffic does not move until there are enough pods
	for _, s := range order {
		if s.phase == phasePostSync {
			break
		}
		held, err := x.applyStage(ctx, a, stages[s], true)
		if err != nil {
			return err
		}
		late = append(late, held...)
	}
	if err := x.moveTraffic(ctx, a, objects, late); err != nil || a.Beside != "" {
		return err
	}
	for _, s := range order {
		if s.phase == phasePostSync {
			if _, err := x.applyStage(ctx, a, stages[s], false); err != nil {
				return err
			}
		}
	}
	return nil
}

// groupByStage returns the objects and the Jobs of release r by stage, in the order
// in which they are applied.
func (x *clusterDeployment) groupByStage(r *release, objects []*object) map[stage][]*object {
	all := slices.Concat(r.pendingJobs(), objects)
	slices.SortStableFunc(all, func(a, b *object) int { return cmp.Compare(applyOrder(a), applyOrder(b)) })
	stages := map[stage][]*object{}
	for _, o := range all {
		s := x.stageOf(o)
		if r.isChart() && s.phase != phaseSetup { // Helm has no waves, but a chart's Jobs may need its database
			if s = (stage{phase: phaseSync}); r.isArtifactWorkload(o) {
				s.wave = 1
			}
		}
		stages[s] = append(stages[s], o)
	}
	return stages
}

// applyOrder returns the sort key that orders the objects of a stage.
func applyOrder(o *object) int {
	switch {
	case o.GetKind() == "Namespace":
		return 0
	case isCRD(o):
		return 1
	case isJob(o):
		return 3
	case podSpecs(o) != nil:
		return 4
	}
	return 2
}

// applyStage applies objects, runs Jobs and waits until all are healthy. If hold is
// set, it skips and returns the objects that would move traffic.
func (x *clusterDeployment) applyStage(ctx context.Context, a releaseState, objects []*object, hold bool) (held []*object, err error) {
	for _, o := range objects {
		if isJob(o) {
			if err := x.runJob(ctx, o, cmp.Or(a.Beside, a.Live)); err != nil {
				return nil, err
			}
			continue
		}
		existing, err := x.cluster.get(ctx, keyOf(o))
		if err != nil {
			return nil, err
		}
		if hold && existing != nil && (isService(o) || isRoute(o) || o.GetKind() == "Ingress" || isScaleDown(o, existing)) {
			held = append(held, o)
		} else if err := x.applyIfChanged(ctx, a, o); err != nil {
			return nil, err
		}
	}
	return held, x.waitForRollout(ctx, a, objects)
}

// isScaleDown reports whether o reduces a workload's replicas without changing its
// pods.
func isScaleDown(o, existing *object) bool {
	return hasField(o, "spec", "replicas") && intField(o, "spec", "replicas") < intField(existing, "spec", "replicas") &&
		podSpecs(o) != nil && slices.Equal(containerImages(o), containerImages(existing))
}

// hasCanaryCopies reports whether objects of a canary may exist.
func (x *clusterDeployment) hasCanaryCopies() bool {
	return slices.ContainsFunc(x.Objects, x.isCanaryCopy)
}

// isCanaryCopy reports whether k is the copy of a Deployment that runs a canary.
func (x *clusterDeployment) isCanaryCopy(k objectKey) bool {
	return k.Kind == "Deployment" && strings.HasSuffix(k.Name, nextSuffix) && !x.isInManifests(k)
}

// isInManifests reports whether any stored release has an object.
func (x *clusterDeployment) isInManifests(k objectKey) bool {
	for _, r := range x.Releases {
		if indexOf(r.Objects, k.newObject()) >= 0 {
			return true
		}
	}
	return false
}

// isolateCanary keeps traffic away from new canary pods until they are healthy.
func (x *clusterDeployment) isolateCanary(ctx context.Context, a releaseState) error {
	for _, k := range x.Objects {
		if x.isCanaryCopy(k) {
			if there, err := x.cluster.get(ctx, k); there != nil || err != nil { // an existing canary may already receive traffic
				return err
			}
		}
	}
	pinned, err := x.buildObjects(ctx, releaseState{Live: a.Live}, true)
	if err != nil {
		return err
	}
	return x.applyAll(ctx, a, filterObjects(pinned, isService))
}

// endpointPropagationDelay is how long a change to a Service's selector may take to
// affect traffic. Until then, the old pods still receive requests.
const endpointPropagationDelay = 2 * time.Second

// moveTraffic applies the late objects. Unless a has a canary, it then drains and
// prunes what no longer receives traffic.
func (x *clusterDeployment) moveTraffic(ctx context.Context, a releaseState, objects, late []*object) error {
	first, hadCanary := late, a.Beside == "" && x.hasCanaryCopies()
	if hadCanary {
		pinned, err := x.buildObjects(ctx, a, true)
		if err != nil {
			return err
		}
		first = filterObjects(pinned, func(o *object) bool { return indexOf(late, o) >= 0 })
	}
	if err := x.applyAll(ctx, a, first); err != nil {
		return err
	}
	if err := x.waitForRollout(ctx, a, first); err != nil { // a workload that shrinks may also change
		return err
	}
	if err := x.waitForRoutes(ctx, objects, a.Beside != "" || hadCanary); err != nil || a.Beside != "" {
		return err
	}
	obsolete, err := x.findObsolete(ctx, x.Releases[a.Live])
	if err != nil {
		return err
	}
	servesTraffic := func(o *object) bool {
		return isService(o) || podSpecs(o) != nil && !isJob(o) && o.GetKind() != "CronJob"
	}
	if len(late) > 0 && slices.ContainsFunc(obsolete, servesTraffic) && !repeat.Pause(ctx, max(time.Duration(x.Drain), endpointPropagationDelay)) {
		return context.Cause(ctx)
	}
	if !hadCanary {
		return nil
	}
	if err := x.prune(ctx, a); err != nil { // the canary's pods must be gone before the Services select all pods again
		return err
	}
	return x.applyAll(ctx, a, late)
}

func (x *clusterDeployment) applyAll(ctx context.Context, a releaseState, objects []*object) error {
	for _, o := range objects {
		if err := x.applyIfChanged(ctx, a, o); err != nil {
			return err
		}
	}
	return nil
}

// applyIfChanged applies an object unless this deployment has already applied the
// same content. Objects of the preexisting release are restored without ownership
// annotations.
func (x *clusterDeployment) applyIfChanged(ctx context.Context, a releaseState, o *object) error {
	text, err := json.Marshal(o)
	if err != nil || x.applied[idOf(o)] == string(text) {
		return err
	}
	err = x.applyFenced(ctx, o, a.Live != preexistingRelease)
	if err == nil && isCRD(o) {
		err = x.waitForEstablished(ctx, o)
	}
	if err == nil {
		x.applied[idOf(o)] = string(text)
	}
	return err
}

// applyFenced applies o, unless the object belongs to another environment or to a
// newer task.
func (x *clusterDeployment) applyFenced(ctx context.Context, o *object, annotate bool) error {
	o = o.DeepCopy()
	if annotate {
		x.setOwnership(o, x.request.Run, x.request.Fence)
	}
	for {
		existing, err := x.claimObject(ctx, o)
		if err != nil {
			return err
		}
		o.SetResourceVersion("")
		if existing != nil {
			keepRolloutSelector(x.reconciling, o, existing)
			o.SetResourceVersion(existing.GetResourceVersion())
		}
		if _, err = x.cluster.apply(ctx, o); !apierrors.IsConflict(err) || ctx.Err() != nil { // retry on a conflict, because the object's status may have changed
			return err
		}
	}
}

// claimObject checks that this task may write the object with the identity of o, and
// prepares it for the update. It returns the object, or nil if it does not exist.
func (x *clusterDeployment) claimObject(ctx context.Context, o *object) (*object, error) {
	for {
		existing, err := x.cluster.getIfServed(ctx, keyOf(o))
		if err != nil || existing == nil {
			return nil, err
		}
		if err := x.checkOwnership(existing, x.request.Fence); err != nil {
			return nil, err
		}
		if existing, err = x.cluster.prepareUpdate(ctx, o, existing); !apierrors.IsConflict(err) || ctx.Err() != nil {
			return existing, err
		}
	}
}
