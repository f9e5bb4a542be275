package kubernetes

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

const (
	annotationHelmPolicy = "helm.sh/resource-policy"
	annotationPrune      = "penstock.prune" // "disabled" always keeps an object, and "enabled" deletes it even if it holds data
)

// keepMarks are the annotations and labels that forbid deleting an object.
var keepMarks = []struct{ name, value string }{
	{annotationPrune, "disabled"},
	{annotationHelmPolicy, "keep"},
	{"argocd.argoproj.io/sync-options", "Prune=false"},
	{"argocd.argoproj.io/sync-options", "Prune=confirm"},
	{"argocd.argoproj.io/sync-options", "Delete=false"},
	{"argocd.argoproj.io/sync-options", "Delete=confirm"},
	{"kustomize.toolkit.fluxcd.io/prune", "disabled"},
	{"kustomize.toolkit.fluxcd.io/reconcile", "disabled"},
}

// retainReason explains why an object must not be deleted, or returns "".
func (x *clusterDeployment) retainReason(o *object) string {
	for _, mark := range keepMarks {
		if containsFold(annotationList(o, mark.name), mark.value) || containsFold([]string{o.GetLabels()[mark.name]}, mark.value) {
			return fmt.Sprintf("it has %s: %s", mark.name, mark.value)
		}
	}
	switch {
	case annotation(o, annotationPrune) == "enabled":
	case o.GetKind() == "Namespace" || isCRD(o):
		return "other objects may depend on it"
	case mayHoldData(o) && !x.removalIncludes(onRemoveDeleteData):
		return "it may hold data"
	case o.GetKind() == "Secret" && annotation(o, annotationHelmName) != "" && (x.request.Action == deploy.ActionStop || x.Stopped != "" && x.restoring):
		return "the chart may read it when it starts again"
	}
	return ""
}

// removalIncludes reports whether the request is a removal for which the target opts
// in to an action.
func (x *clusterDeployment) removalIncludes(action string) bool {
	return x.request.Action == deploy.ActionRemove && slices.Contains(x.OnRemove, action)
}

// storageField matches the names that operators give to settings of persistent storage.
var storageField = regexp.MustCompile(`(?i)storage|persisten|volumeclaim|^pvc|^volumes?$|^(deletion|reclaim|termination)policy$`)

// mayHoldData reports whether deleting an object may destroy data. For a custom
// resource, the signs are storage settings or a finalizer, with which an operator
// deletes what it created elsewhere.
func mayHoldData(o *object) (holds bool) {
	switch {
	case isRollout(o), isRoute(o):
		return false
	case !isCustomResource(o):
		return o.GetKind() == "PersistentVolumeClaim" || o.GetKind() == "PersistentVolume" ||
			o.GetKind() == "StatefulSet" && hasField(o, "spec", "volumeClaimTemplates") && stringField(o, "spec", "persistentVolumeClaimRetentionPolicy", "whenDeleted") == "Delete"
	}
	spec := maps.Clone(mapField(o, "spec"))
	if podTemplate(o) != nil && podSpecs(o) != nil { // pods only use storage
		delete(spec, "template")
	}
	walkFields(spec, func(name string, _ any) { holds = holds || storageField.MatchString(name) })
	return holds || len(o.GetFinalizers()) > 0 && o.GetDeletionTimestamp() == nil
}

// findObsolete returns the environment's existing objects that are not part of a
// release, which may be nil.
func (x *clusterDeployment) findObsolete(ctx context.Context, live *release) ([]*object, error) {
	candidates := x.Objects
	if x.request.Action == deploy.ActionRemove {
		candidates = slices.Concat(candidates, x.Retained)
	}
	obsolete, err := x.findLeaving(ctx, candidates, slices.Concat(live.allObjects(), live.hooks()))
	return filterObjects(obsolete, x.ownsObject), err
}

// findLeaving returns the existing objects with the given keys that are not among
// those that stay.
func (x *clusterDeployment) findLeaving(ctx context.Context, keys []objectKey, staying []*object) (leaving []*object, err error) {
	seen := map[objectID]bool{}
	for _, o := range staying {
		seen[idOf(o)] = true
	}
	for _, k := range keys {
		if seen[k.id()] {
			continue
		}
		seen[k.id()] = true
		existing, err := x.cluster.getIfServed(ctx, k)
		if err != nil {
			return nil, err
		}
		for _, o := range staying { // one object can have several addresses, such as with a needless namespace
			if existing != nil && o.GetKind() == k.Kind && o.GetName() == k.Name {
				other, err := x.cluster.getIfServed(ctx, keyOf(o))
				if err != nil {
					return nil, err
				}
				if other != nil && other.GetUID() == existing.GetUID() {
					existing = nil
				}
			}
		}
		if existing != nil {
			leaving = append(leaving, existing)
		}
	}
	return leaving, nil
}

// deletionTimeout is how long deleted pods may take to terminate.
const deletionTimeout = time.Minute

// prune deletes the environment's objects that are not part of a release state.
func (x *clusterDeployment) prune(ctx context.Context, a releaseState) error {
	live := x.Releases[a.Live]
	obsolete, err := x.findObsolete(ctx, live)
	if err != nil {
		return err
	}
	// Custom resources go first, while the operator that finalizes them still runs.
	for _, custom := range []bool{true, false} {
		if err := x.deleteObjects(ctx, filterObjects(obsolete, func(o *object) bool { return isCustomResource(o) == custom })); err != nil {
			return err
		}
	}
	x.Objects = nil
	x.trackObjects(live.allObjects())
	x.Retained = slices.DeleteFunc(x.Retained, func(k objectKey) bool { return indexOf(live.allObjects(), k.newObject()) >= 0 })
	return nil
}

// deleteObjects deletes the objects that need not be retained, and waits until they
// are gone.
func (x *clusterDeployment) deleteObjects(ctx context.Context, objects []*object) error {
	var gone []objectKey
	for _, o := range objects {
		k := keyOf(o)
		if reason := x.retainReason(o); reason != "" {
			x.noteRetained(o, reason)
			continue
		}
		if err := x.checkOwnership(o, x.request.Fence); err != nil {
			return err
		}
		if err := x.cluster.remove(ctx, k); err != nil {
			return err
		}
		delete(x.applied, k.id())
		x.reporter.Note("removed " + k.String())
		if hasField(o, "spec", "volumeClaimTemplates") && !mayHoldData(o) {
			x.reporter.Note(fmt.Sprintf("the volume claims of %s were not deleted", k))
		}
		gone = append(gone, k)
	}
	ending, cancel := context.WithTimeout(ctx, deletionTimeout)
	defer cancel()
	for _, k := range gone {
		if err := x.cluster.waitForDeletion(ending, k); err != nil && ctx.Err() == nil {
			x.reporter.Note(k.String() + " is still terminating")
		}
	}
	return ctx.Err()
}

// noteRetained logs and records an object that is not deleted.
func (x *clusterDeployment) noteRetained(o *object, reason string) {
	x.noteOnceAbout("retained "+displayName(o), fmt.Sprintf("%s is no longer deployed but was not deleted because %s", keyOf(o), reason))
	if !slices.Contains(x.Retained, keyOf(o)) {
		x.Retained = append(x.Retained, keyOf(o))
	}
}

// trackObjects adds objects to those that may exist.
func (m *recordStore) trackObjects(objects []*object) {
	indexes := map[objectID]int{}
	for i, k := range m.Objects {
		indexes[k.id()] = i
	}
	for _, o := range objects {
		if i, ok := indexes[idOf(o)]; ok {
			m.Objects[i] = keyOf(o) // the older API version may stop being served
			continue
		}
		indexes[idOf(o)], m.Objects = len(m.Objects), append(m.Objects, keyOf(o))
	}
}
