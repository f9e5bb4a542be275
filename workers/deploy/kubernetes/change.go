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

// change is one deployment in one cluster.
type change struct {
	config
	*memory
	request deploy.Request
	to      deploy.Reporter
	source  *source
	applied map[key]string // what this change has brought, as JSON
}

// before is the release of what was there before the first deployment.
const before = "before"

// plan says what the request wants, and makes the release for it.
func (x *change) plan(ctx context.Context) (attempt, error) {
	r, now := x.request, x.Now
	a := attempt{ID: r.Attempt, Was: now, Want: now, Undo: r.Undo}
	live, beside := x.Releases[now.Live], x.Releases[now.Beside]
	switch {
	case r.Undo == "":
	case beside != nil && beside.is(r.Undo):
		a.Want = arrangement{Live: now.Live}
		return a, nil
	case r.Action == "" && live.is(r.Artifact) || live == nil && r.Removes():
		return a, nil
	case !live.is(r.Undo):
		there := "nothing"
		if live != nil {
			there = events.ShortArtifact(live.Artifact)
		}
		return a, &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("there is %s instead of %s, which should be rolled back; a person must decide", there, events.ShortArtifact(r.Undo))}
	case r.Action != "":
		a.Want = arrangement{}
		return a, nil
	default:
		name, err := x.former(ctx, live)
		a.Was, a.Want = x.Now, arrangement{Live: name}
		return a, err
	}
	if r.Step > 0 && r.Fence.Grant == x.Fence.Grant && beside == nil && live.is(r.Artifact) && live.Run == r.Run {
		return a, nil // at the first step nothing was there to share the traffic with
	}
	name := now.Beside
	if r.Step == 0 || beside == nil || !beside.is(r.Artifact) || beside.Run != r.Run {
		var err error
		if name, err = x.bring(ctx); err != nil {
			return a, err
		}
	}
	live = x.Releases[x.Now.Live]
	a.Was = x.Now
	if !live.serves() || r.Strategy != "canary" && r.Strategy != "blue-green" {
		a.Want = arrangement{Live: name}
		return a, nil
	}
	if live.Artifact == "" {
		return a, &deploy.Failure{Code: "invalid_strategy", Message: fmt.Sprintf("environment %q: what runs there was not deployed by Penstock, so the strategy %s cannot tell the pods of two versions; deploy once with the strategy rolling", r.Environment, r.Strategy)}
	}
	if r.Step > 0 && r.Weight < 100 {
		a.Want = arrangement{Live: now.Live, Beside: name, Weight: r.Weight}
		return a, nil
	}
	a.Want = arrangement{Live: name}
	a.Shift = r.Strategy == "canary" || !slices.ContainsFunc(live.Objects, isRollout)
	return a, nil
}

// former finds the release that was there before the live one.
func (x *change) former(ctx context.Context, live *release) (string, error) {
	artifact := x.request.Artifact
	if x.Releases[live.Before].is(artifact) {
		return live.Before, nil
	}
	for name, r := range x.Releases {
		if r.is(artifact) {
			return name, nil
		}
	}
	if artifact == "" {
		return "", nil
	}
	x.to.Note("the cluster no longer has the manifests of " + events.ShortArtifact(artifact) + "; those of now are used")
	return x.bring(ctx)
}

// bring makes the release that the request names, and looks at what is in its place.
func (x *change) bring(ctx context.Context) (string, error) {
	x.to.Progress("reading the manifests")
	r, err := x.source.release(ctx, x.cluster.namespace)
	if err != nil {
		return "", err
	}
	if x.request.Redeploy != "" || x.request.Undo != "" {
		for _, k := range r.skipOneTimeWork() {
			x.to.Note(fmt.Sprintf("skipping %s: a %s runs no Jobs or hooks", k, cmp.Or(x.request.Redeploy, events.KindRollback)))
		}
	}
	var found []*object
	for _, o := range r.Objects {
		if err := x.place(ctx, o, r); err != nil {
			return "", err
		}
		there, err := x.cluster.get(ctx, keyOf(o))
		if f, ok := errors.AsType[*deploy.Failure](err); ok && f.Code == codeUnknownKind { // the manifests define it
			continue
		}
		if err != nil {
			return "", err
		}
		if there != nil {
			if err := x.allows(there, x.request.Fence); err != nil {
				return "", err
			}
		}
		if there == nil || o.GetKind() != "Job" && !unrolls(o, there) { // these are made anew, or take another step
			if err := x.cluster.check(ctx, o); err != nil {
				return "", err
			}
		}
		if there == nil {
			continue
		}
		if !owned(there) && o.GetKind() != "Job" {
			found = append(found, bare(there))
		}
	}
	if len(found) > 0 {
		if x.Now.Live == "" {
			x.Now.Live = before
			x.Releases[before] = &release{Ran: true}
		}
		live := x.Releases[x.Now.Live]
		for _, o := range found {
			i := slices.IndexFunc(live.Objects, func(l *object) bool { return keyOf(l) == keyOf(o) })
			if i < 0 {
				live.Objects = append(live.Objects, o)
			} else if x.Now.Live == before {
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

// place gives an object its namespace.
func (x *change) place(ctx context.Context, o *object, r *release) error {
	_, namespaced, err := x.cluster.resource(ctx, keyOf(o))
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

// bare is an object as a manifest would have it.
func bare(there *object) *object {
	o := there.DeepCopy()
	delete(o.Object, "status")
	for _, field := range []string{"managedFields", "resourceVersion", "uid", "generation", "creationTimestamp", "ownerReferences", "finalizers", "selfLink"} {
		unstructured.RemoveNestedField(o.Object, "metadata", field)
	}
	unstructured.RemoveNestedField(o.Object, "metadata", "annotations", "deployment.kubernetes.io/revision")
	return o
}

// steps are the arrangements through which an attempt goes.
func (a *attempt) steps() []arrangement {
	if a.Shift {
		return []arrangement{{Live: a.Was.Live, Beside: a.Want.Live, Weight: 100}, a.Want}
	}
	return []arrangement{a.Want}
}

// begin writes down what an attempt is about to do. Without that nothing changes.
func (x *change) begin(ctx context.Context, a attempt) error {
	for _, step := range a.steps() {
		objects, err := x.arrange(ctx, step, false)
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

// end writes down what there is now.
func (x *change) end(ctx context.Context, now arrangement, result events.Result) error {
	x.attempt(x.request.Attempt).Result = &result
	x.Now = now
	x.forget()
	if x.request.Action == deploy.ActionRemove && result.Outcome == events.Succeeded {
		return x.cluster.remove(ctx, x.at)
	}
	return x.save(ctx)
}

// size tells how many pods a Deployment has in the cluster, where an autoscaler says it.
func (x *change) size(ctx context.Context) func(*object) int64 {
	return func(o *object) int64 {
		if there, err := x.cluster.get(ctx, keyOf(o)); err == nil && there != nil {
			if n, ok, _ := unstructured.NestedInt64(there.Object, "spec", "replicas"); ok {
				return n
			}
		}
		return 1
	}
}

// put brings an object to what o says, unless it belongs to others, or to a later task.
func (x *change) put(ctx context.Context, o *object, marked bool) (*object, error) {
	o = o.DeepCopy()
	if marked {
		x.mark(o, x.request.Run, x.request.Fence)
	}
	for {
		there, err := x.cluster.get(ctx, keyOf(o))
		if err != nil {
			return nil, err
		}
		o.SetResourceVersion("")
		if there != nil {
			if err := x.allows(there, x.request.Fence); err != nil {
				return nil, err
			}
			if there, err = x.cluster.unroll(ctx, o, there); err != nil {
				return nil, err
			}
			o.SetResourceVersion(there.GetResourceVersion())
		}
		now, err := x.cluster.apply(ctx, o)
		if !apierrors.IsConflict(err) || ctx.Err() != nil { // its status may have changed meanwhile
			return now, err
		}
	}
}
