package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// clusterDeployment is one deployment in one cluster.
type clusterDeployment struct {
	config
	*recordStore
	request  deploy.Request
	reporter deploy.Reporter
	source   *manifestSource
	helm     *helmClient
	applied  map[objectID]string // the objects that this deployment has applied, as JSON
	noted    sync.Map            // the topics that noteOnce has logged
	warning  atomic.Pointer[string]

	reconciling *release  // the live release of the state that is being applied
	restoring   bool      // the attempt has failed and is being rolled back
	planning    bool      // nothing may be changed
	missingCRDs []*object // the CRDs that a planned chart would install
}

func newClusterDeployment(c config, store *recordStore, r deploy.Request, to deploy.Reporter, helm *helmClient) *clusterDeployment {
	return &clusterDeployment{config: c, recordStore: store, request: r, reporter: to, helm: helm, applied: map[objectID]string{}}
}

// noteOnce logs a line unless the deployment already has.
func (x *clusterDeployment) noteOnce(line string) { x.noteOnceAbout(line, line) }

func (x *clusterDeployment) noteOnceAbout(topic, line string) {
	if _, noted := x.noted.LoadOrStore(topic, true); !noted {
		x.reporter.Note(line)
	}
}

// warn logs a warning, and keeps the first one for the task's outputs.
func (x *clusterDeployment) warn(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	x.warning.CompareAndSwap(nil, &text)
	x.noteOnce("warning: " + text)
}

// isRestoring reports whether the deployment goes back to an earlier version.
func (x *clusterDeployment) isRestoring() bool {
	return x.restoring || x.request.Undo != "" || x.request.Redeploy == events.KindRollback
}

// continuesRelease reports whether the request is a later canary step of a release that
// the cluster already has.
func (x *clusterDeployment) continuesRelease() bool {
	r := x.Releases[cmp.Or(x.Now.Beside, x.Now.Live)]
	return x.request.Step > 0 && r != nil && r.Run == x.request.Run && r.hasVersion(driver.Listed(x.request)) &&
		(x.Now.Beside != "" || x.request.Fence.Grant == x.Fence.Grant)
}

// planAttempt computes the state that the request asks for, and creates its release.
func (x *clusterDeployment) planAttempt(ctx context.Context) (attempt, error) {
	r, now := x.request, x.Now
	a := attempt{ID: r.Attempt, Was: now, Want: now, Undo: r.Undo}
	if r.Undo != "" {
		var err error
		a.Want, err = x.planUndo(ctx)
		a.Was = x.Now
		return a, err
	}
	if x.continuesRelease() && now.Beside == "" {
		return a, nil // there was no live release to split traffic with, so the first step already deployed everything
	}
	name := now.Beside
	if !x.continuesRelease() {
		var err error
		if name, err = x.prepareRelease(ctx); err != nil {
			return a, err
		}
	}
	live := x.Releases[x.Now.Live]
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
		l, err := x.buildLayout(ctx, a.Want)
		for _, k := range l.singletons {
			x.reporter.Note(k.String() + " cannot run twice, so it changes at weight 100")
		}
		if err == nil && !l.isSplit {
			x.reporter.Note("no pods change, so there is no canary; other changes are applied at weight 100")
		}
		if err == nil {
			err = l.checkShare()
		}
		return a, err
	}
	a.Want = releaseState{Live: name}
	a.Shift = r.Strategy == "canary" || !slices.ContainsFunc(live.Objects, isRollout)
	if r.Redeploy == "" {
		return a, nil
	}
	if _, err := x.buildLayout(ctx, a.steps()[0]); err != nil { // a rollback must work, and its user cannot choose the strategy
		x.reporter.Note("updating in place because the workloads cannot be copied")
		a.Shift = false
	}
	return a, nil
}

// planUndo returns the state in which the artifact that the request rolls back, stops
// or removes is no longer live.
func (x *clusterDeployment) planUndo(ctx context.Context) (releaseState, error) {
	r, live := x.request, x.Releases[x.Now.Live]
	switch {
	case r.Action == "" && x.Releases[x.Now.Beside].hasArtifact(r.Undo):
		return releaseState{Live: x.Now.Live}, nil
	case r.Action != "" && (live == nil || live.hasArtifact(r.Undo) || x.Releases[x.Now.Beside].hasArtifact(r.Undo)):
		return releaseState{}, nil
	case r.Action == "" && x.isUndone(live) && !x.undoesSameArtifact(live):
		return x.Now, nil
	case !live.hasArtifact(r.Undo):
		current := "nothing"
		if live != nil {
			current = events.ShortArtifact(live.Artifact)
		}
		return x.Now, &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("%s is live instead of %s, which was to be rolled back; check the environment and resolve this manually", current, events.ShortArtifact(r.Undo))}
	}
	name, err := x.findRollbackRelease(ctx, live)
	return releaseState{Live: name}, err
}

// undoesSameArtifact reports whether the request undoes its own run's deployment of an
// artifact that was already live, together with names that were not.
func (x *clusterDeployment) undoesSameArtifact(live *release) bool {
	return live != nil && live.Run == x.request.Run && live.hasArtifact(x.request.Undo) && x.Releases[live.Before] != nil && x.isUndone(x.Releases[live.Before]) && len(live.Artifacts) > len(x.Releases[live.Before].Artifacts)
}

// isUndone reports whether a release, which may be nil, has the artifacts that an undo
// asks for.
func (x *clusterDeployment) isUndone(r *release) bool {
	listed := driver.Listed(x.request)
	switch {
	case x.source.removesImage(): // other images may stay
		return r.counterpart(deployedArtifact{Ref: x.request.Undo}) == ""
	case x.request.Removes():
		return r.hasArtifact("")
	}
	return r.hasVersion(listed) && (listed.Has(x.request.Undo) || !r.hasArtifact(x.request.Undo))
}

// findRollbackRelease returns the name of the release to roll back to, creating it
// if the cluster no longer has it.
func (x *clusterDeployment) findRollbackRelease(ctx context.Context, live *release) (string, error) {
	several := len(live.Artifacts) > 1
	if before := x.Releases[live.Before]; (!several || driver.Same(live.Artifact, x.request.Undo) && (before != nil || live.Before == "")) && x.isUndone(before) && (before != nil || x.request.Removes()) {
		if before == nil {
			return "", nil
		}
		return live.Before, nil
	}
	for name, r := range x.Releases {
		if !several && len(r.Artifacts) < 2 && r.hasArtifact(x.request.Artifact) {
			return name, nil
		}
	}
	if !several && x.request.Removes() {
		return "", nil
	}
	x.reporter.Note("the cluster no longer has the manifests from before " + events.ShortArtifact(x.request.Undo) + "; using the current manifests")
	return x.prepareRelease(ctx)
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
		x.trackObjects(slices.Concat(objects, x.Releases[step.Live].allObjects(), x.Releases[step.Beside].allObjects()))
	}
	for _, o := range x.Releases[a.Want.Live].allObjects() {
		if o.GetKind() == "Namespace" && o.GetName() == x.secretKey.Namespace && x.resourceVersion == "" { // the record is stored in it
			if err := x.applyFenced(ctx, x.withHelmMetadata(x.Releases[a.Want.Live], o), true); err != nil {
				return err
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
	if x.request.Action == deploy.ActionStop && x.Now.Live != "" && now.Live == "" {
		x.Stopped = x.Now.Live
	} else if now.Live != "" {
		x.Stopped = ""
	}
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
