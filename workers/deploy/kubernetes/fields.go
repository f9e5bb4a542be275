package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/util/csaupgrade"
)

// The server-side apply managers of the fields that deployments set.
const (
	fieldManager     = "penstock"
	helmFieldManager = "helm"
)

// managerOf returns the field manager that applies o. Objects of a Helm release share
// Helm's, so that either can remove a field that the other one set.
func managerOf(o *object) string {
	if annotation(o, annotationHelmName) != "" || isHelmHook(o) {
		return helmFieldManager
	}
	return fieldManager
}

// isFormerManager reports whether an entry belongs to a tool that applied the whole
// object before manager did. Tools that edit single fields are not included, because
// their fields were never in the manifests.
func isFormerManager(e metav1.ManagedFieldsEntry, existing *object, manager string) bool {
	applies := e.Operation == metav1.ManagedFieldsOperationApply
	switch {
	case e.Subresource != "", e.Manager == manager && applies:
		return false
	case e.Manager == fieldManager, e.Manager == helmFieldManager, e.Manager == "kubectl-client-side-apply":
		return true
	}
	return !isManaged(existing) && (e.Manager == "kubectl" && applies || slices.Contains([]string{"argocd-controller", "argocd-application-controller", "kustomize-controller", "helm-controller"}, e.Manager))
}

// takeoverPatch returns the JSON patch that transfers the fields of former managers to
// manager, or nil if there are none.
func takeoverPatch(existing *object, manager string) ([]byte, error) {
	entries, former := existing.GetManagedFields(), sets.New[string]()
	for i, e := range entries {
		if isFormerManager(e, existing, manager) { // csaupgrade merges only Update entries, one for each name
			entries[i].Manager, entries[i].Operation = fmt.Sprint("former-", i), metav1.ManagedFieldsOperationUpdate
			former.Insert(entries[i].Manager)
		}
	}
	if len(former) == 0 {
		return nil, nil
	}
	renamed := existing.DeepCopy()
	renamed.SetManagedFields(entries)
	return csaupgrade.UpgradeManagedFieldsPatch(renamed, former, manager)
}

// prepareUpdate readies an existing object for applying o, and returns its new state.
// It takes over the fields of former managers, so that they are removed when they leave
// the manifests. It returns a conflict if existing is outdated.
func (c *cluster) prepareUpdate(ctx context.Context, o, existing *object) (*object, error) {
	patch, err := takeoverPatch(existing, managerOf(o))
	if err == nil && patch != nil {
		existing, err = c.patch(ctx, o, types.JSONPatchType, patch)
	}
	if err == nil && switchesToRecreate(o, existing) { // the server sets rollingUpdate by default, and rejects it with this strategy
		return c.patch(ctx, o, types.MergePatchType, []byte(`{"spec": {"strategy": {"type": "Recreate", "rollingUpdate": null}}}`))
	}
	return existing, err
}

// switchesToRecreate reports whether o changes a Deployment's strategy from a
// rolling update to Recreate.
func switchesToRecreate(o, existing *object) bool {
	return o.GetKind() == "Deployment" && stringField(o, "spec", "strategy", "type") == strategyRecreate && hasField(existing, "spec", "strategy", "rollingUpdate")
}

// dryRun returns the object that applying o would produce. existing is nil if there is
// none. The error is the API server's.
func (c *cluster) dryRun(ctx context.Context, o, existing *object) (*object, error) {
	r, _, err := c.resourceClient(ctx, keyOf(o))
	if err != nil {
		return nil, err
	}
	dry := []string{metav1.DryRunAll}
	if existing != nil && needsPreparation(o, existing) { // a dry run cannot include prepareUpdate, so simulate its effect
		patch, err := replacementPatch(o, existing)
		if err != nil {
			return nil, err
		}
		if result, err := r.Patch(ctx, o.GetName(), types.JSONPatchType, patch, metav1.PatchOptions{FieldManager: managerOf(o), DryRun: dry, FieldValidation: metav1.FieldValidationStrict}); err == nil {
			return result, nil
		} // replacing also drops immutable fields that the server set, so its errors prove nothing
	}
	return r.Apply(ctx, o.GetName(), o, metav1.ApplyOptions{FieldManager: managerOf(o), Force: true, DryRun: dry})
}

func needsPreparation(o, existing *object) bool {
	return switchesToRecreate(o, existing) ||
		slices.ContainsFunc(existing.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool { return isFormerManager(e, existing, managerOf(o)) })
}

// replacementPatch returns a JSON patch that replaces an object's content with that of
// o, and adds its labels and annotations.
func replacementPatch(o, existing *object) ([]byte, error) {
	o = o.DeepCopy()
	if hasField(existing, "spec", "replicas") && !hasField(o, "spec", "replicas") { // an autoscaler owns it
		setField(o.Object, intField(existing, "spec", "replicas"), "spec", "replicas")
	}
	var operations []map[string]any
	add := func(path string, value any) {
		operations = append(operations, map[string]any{"op": "add", "path": path, "value": value})
	}
	for _, field := range slices.Sorted(maps.Keys(o.Object)) {
		if field != "metadata" && field != "status" {
			add("/"+field, o.Object[field])
		}
	}
	for _, field := range []string{"labels", "annotations"} {
		merged := map[string]any{}
		maps.Copy(merged, mapField(existing, "metadata", field))
		maps.Copy(merged, mapField(o, "metadata", field))
		add("/metadata/"+field, merged)
	}
	return json.Marshal(operations)
}

// isRejection reports whether a dry run failed because of the object's content, as
// opposed to a cause such as a namespace that does not exist yet.
func isRejection(err error) bool {
	return apierrors.IsInvalid(err) || err != nil && isTypeMismatch(err)
}

// selectorRolloutHash is the Service selector that Argo Rollouts manages.
const selectorRolloutHash = "rollouts-pod-template-hash"

// keepRolloutSelector copies the selector that Argo Rollouts has added to a Service. A
// selector is replaced as a whole, so the Service would otherwise reach all versions.
func keepRolloutSelector(r *release, o, existing *object) {
	if hash := stringField(existing, "spec", "selector", selectorRolloutHash); isService(o) && hash != "" && slices.ContainsFunc(r.allObjects(), isRollout) {
		setField(o.Object, hash, "spec", "selector", selectorRolloutHash)
	}
}
