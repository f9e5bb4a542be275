package kubernetes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// clusterDeployment is one deployment in one cluster.
type clusterDeployment struct {
	config
	*recordStore
	request  deploy.Request
	reporter deploy.Reporter
	source   *manifestSource
	applied  map[objectKey]string // the objects that this deployment has applied, as JSON
}

// preexistingRelease names the release made of the objects that existed before the
// first deployment.
const preexistingRelease = "before"

// planAttempt computes the state that the request asks for, and creates its release.
func (x *clusterDeployment) planAttempt(ctx context.Context) (attempt, error) {
	r, now := x.request, x.Now
	a := attempt{ID: r.Attempt, Was: now, Want: now, Undo: r.Undo}
	live, beside := x.Releases[now.Live], x.Releases[now.Beside]
	switch {
	case r.Undo == "":
	case beside != nil && beside.hasArtifact(r.Undo):
		a.Want = releaseState{Live: now.Live}
		return a, nil
	case r.Action == "" && live.hasArtifact(r.Artifact) || live == nil && r.Removes():
		return a, nil
	case !live.hasArtifact(r.Undo):
		current := "nothing"
		if live != nil {
			current = events.ShortArtifact(live.Artifact)
		}
		return a, &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("%s is live instead of %s, which was to be rolled back; check the environment and resolve this manually", current, events.ShortArtifact(r.Undo))}
	case r.Action != "":
		a.Want = releaseState{}
		return a, nil
	default:
		name, err := x.findRollbackRelease(ctx, live)
		a.Was, a.Want = x.Now, releaseState{Live: name}
		return a, err
	}
	if r.Step > 0 && r.Fence.Grant == x.Fence.Grant && beside == nil && live.hasArtifact(r.Artifact) && live.Run == r.Run {
		return a, nil // there was no live release to split traffic with, so the first step already deployed everything
	}
	name := now.Beside
	if r.Step == 0 || beside == nil || !beside.hasArtifact(r.Artifact) || beside.Run != r.Run {
		var err error
		if name, err = x.prepareRelease(ctx); err != nil {
			return a, err
		}
	}
	live = x.Releases[x.Now.Live]
	a.Was = x.Now
	if !live.hasWorkloads() || r.Strategy != "canary" && r.Strategy != "blue-green" {
		a.Want = releaseState{Live: name}
		return a, nil
	}
	if live.Artifact == "" {
		return a, &deploy.Failure{Code: "invalid_strategy", Message: fmt.Sprintf("environment %q: the running version was not deployed by Penstock, so the %s strategy cannot distinguish old pods from new ones; deploy once with the rolling strategy", r.Environment, r.Strategy)}
	}
	if r.Step > 0 && r.Weight < 100 {
		a.Want = releaseState{Live: now.Live, Beside: name, Weight: r.Weight}
		return a, nil
	}
	a.Want = releaseState{Live: name}
	a.Shift = r.Strategy == "canary" || !slices.ContainsFunc(live.Objects, isRollout)
	return a, nil
}

// findRollbackRelease returns the name of the release to roll back to, creating it
// if the cluster no longer has it.
func (x *clusterDeployment) findRollbackRelease(ctx context.Context, live *release) (string, error) {
	artifact := x.request.Artifact
	if x.Releases[live.Before].hasArtifact(artifact) {
		return live.Before, nil
	}
	for name, r := range x.Releases {
		if r.hasArtifact(artifact) {
			return name, nil
		}
	}
	if artifact == "" {
		return "", nil
	}
	x.reporter.Note("the cluster no longer has the manifests of " + events.ShortArtifact(artifact) + "; using the current manifests")
	return x.prepareRelease(ctx)
}

// prepareRelease creates and validates the requested release, and returns its name.
// Existing unmanaged objects that it replaces are added to the live release so that
// a rollback restores them.
func (x *clusterDeployment) prepareRelease(ctx context.Context) (string, error) {
	x.reporter.Progress("reading the manifests")
	r, err := x.source.buildRelease(ctx, x.cluster.namespace)
	if err != nil {
		return "", err
	}
	if x.request.Redeploy != "" || x.request.Undo != "" {
		for _, k := range r.skipOneTimeWork() {
			x.reporter.Note(fmt.Sprintf("skipping %s: a %s runs no Jobs or hooks", k, cmp.Or(x.request.Redeploy, events.KindRollback)))
		}
	}
	var found []*object
	for _, o := range r.Objects {
		if err := x.setDefaultNamespace(ctx, o, r); err != nil {
			return "", err
		}
		existing, err := x.cluster.get(ctx, keyOf(o))
		if f, ok := errors.AsType[*deploy.Failure](err); ok && f.Code == codeUnknownKind { // the kind may come from a CRD in these manifests that is not yet installed
			continue
		}
		if err != nil {
			return "", err
		}
		if existing != nil {
			if err := x.checkOwnership(existing, x.request.Fence); err != nil {
				return "", err
			}
		}
		if existing == nil || o.GetKind() != "Job" && !switchesToRecreate(o, existing) { // a dry run would fail for objects that are recreated or patched first
			if err := x.cluster.dryRunApply(ctx, o); err != nil {
				return "", err
			}
		}
		if existing == nil {
			continue
		}
		if !isManaged(existing) && o.GetKind() != "Job" {
			found = append(found, stripServerFields(existing))
		}
	}
	if len(found) > 0 {
		if x.Now.Live == "" {
			x.Now.Live = preexistingRelease
			x.Releases[preexistingRelease] = &release{Ran: true}
		}
		live := x.Releases[x.Now.Live]
		for _, o := range found {
			i := slices.IndexFunc(live.Objects, func(l *object) bool { return keyOf(l) == keyOf(o) })
			if i < 0 {
				live.Objects = append(live.Objects, o)
			} else if x.Now.Live == preexistingRelease {
				live.Objects[i] = o
			}
		}
	}
	r.Before = x.Now.Live
	sum := sha256.Sum256([]byte(x.request.Attempt))
	name := hex.EncodeToString(sum[:5])
	x.Releases[name] = r
	return name, nil
}

// setDefaultNamespace sets the namespace of a namespaced object that has none.
func (x *clusterDeployment) setDefaultNamespace(ctx context.Context, o *object, r *release) error {
	_, namespaced, err := x.cluster.resourceClient(ctx, keyOf(o))
	if f, ok := errors.AsType[*deploy.Failure](err); ok && f.Code == codeUnknownKind {
		for _, d := range r.Objects {
			kind, _, _ := unstructured.NestedString(d.Object, "spec", "names", "kind")
			if d.GetKind() == "CustomResourceDefinition" && kind == o.GetKind() {
				scope, _, _ := unstructured.NestedString(d.Object, "spec", "scope")
				namespaced, err = scope == "Namespaced", nil
			}
		}
	}
	if err == nil && namespaced && o.GetNamespace() == "" {
		o.SetNamespace(x.cluster.namespace)
	}
	return err
}

// stripServerFields returns a copy of an object without the fields that the API
// server sets.
func stripServerFields(existing *object) *object {
	o := existing.DeepCopy()
	delete(o.Object, "status")
	for _, field := range []string{"managedFields", "resourceVersion", "uid", "generation", "creationTimestamp", "ownerReferences", "finalizers", "selfLink"} {
		unstructured.RemoveNestedField(o.Object, "metadata", field)
	}
	unstructured.RemoveNestedField(o.Object, "metadata", "annotations", "deployment.kubernetes.io/revision")
	return o
}

// steps returns the release states that an attempt passes through.
func (a *attempt) steps() []releaseState {
	if a.Shift {
		return []releaseState{{Live: a.Was.Live, Beside: a.Want.Live, Weight: 100}, a.Want}
	}
	return []releaseState{a.Want}
}

// recordStart saves an attempt's plan in the cluster. It must succeed before any of
// the application's objects change.
func (x *clusterDeployment) recordStart(ctx context.Context, a attempt) error {
	for _, step := range a.steps() {
		objects, err := x.buildObjects(ctx, step, false)
		if err != nil {
			return err
		}
		for _, name := range []string{step.Live, step.Beside} {
			if r := x.Releases[name]; r != nil {
				objects = append(objects, r.Objects...)
			}
		}
		for _, o := range objects {
			if !slices.Contains(x.Objects, keyOf(o)) {
				x.Objects = append(x.Objects, keyOf(o))
			}
		}
	}
	x.Attempts = append(x.Attempts, a)
	x.Fence = x.request.Fence
	return x.save(ctx)
}

// recordResult saves the attempt's result and the environment's new state.
func (x *clusterDeployment) recordResult(ctx context.Context, now releaseState, result events.Result) error {
	x.findAttempt(x.request.Attempt).Result = &result
	x.Now = now
	x.trimHistory()
	if x.request.Action == deploy.ActionRemove && result.Outcome == events.Succeeded {
		return x.cluster.remove(ctx, x.secretKey)
	}
	return x.save(ctx)
}

// replicaLookup returns a function that reads a Deployment's replica count from the
// cluster, where an autoscaler may have set it.
func (x *clusterDeployment) replicaLookup(ctx context.Context) func(*object) int64 {
	return func(o *object) int64 {
		if there, err := x.cluster.get(ctx, keyOf(o)); err == nil && there != nil {
			if n, ok, _ := unstructured.NestedInt64(there.Object, "spec", "replicas"); ok {
				return n
			}
		}
		return 1
	}
}

// applyFenced applies o, unless the object belongs to another environment or to a
// newer task.
func (x *clusterDeployment) applyFenced(ctx context.Context, o *object, annotate bool) (*object, error) {
	o = o.DeepCopy()
	if annotate {
		x.setOwnership(o, x.request.Run, x.request.Fence)
	}
	for {
		existing, err := x.cluster.get(ctx, keyOf(o))
		if err != nil {
			return nil, err
		}
		o.SetResourceVersion("")
		if existing != nil {
			if err := x.checkOwnership(existing, x.request.Fence); err != nil {
				return nil, err
			}
			if existing, err = x.cluster.clearRollingUpdate(ctx, o, existing); err != nil {
				return nil, err
			}
			o.SetResourceVersion(existing.GetResourceVersion())
		}
		now, err := x.cluster.apply(ctx, o)
		if !apierrors.IsConflict(err) || ctx.Err() != nil { // retry on a conflict, because the object's status may have changed
			return now, err
		}
	}
}
