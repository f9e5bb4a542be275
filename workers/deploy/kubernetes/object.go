package kubernetes

import (
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

type object = unstructured.Unstructured

// objectKey is the address of an object in a cluster.
type objectKey struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Namespace  string `json:"namespace,omitempty"`
	Name       string `json:"name"`
}

// objectID identifies an object across the versions of its API.
type objectID struct{ group, kind, namespace, name string }

func keyOf(o *object) objectKey {
	return objectKey{o.GetAPIVersion(), o.GetKind(), o.GetNamespace(), o.GetName()}
}

func idOf(o *object) objectID { return keyOf(o).id() }

func (k objectKey) id() objectID {
	group, _, found := strings.Cut(k.APIVersion, "/")
	if !found {
		group = ""
	}
	return objectID{group, k.Kind, k.Namespace, k.Name}
}

func (k objectKey) String() string { return k.Kind + " " + k.Name }

func (k objectKey) newObject() *object {
	o := &object{}
	o.SetAPIVersion(k.APIVersion)
	o.SetKind(k.Kind)
	o.SetNamespace(k.Namespace)
	o.SetName(k.Name)
	return o
}

// indexOf returns the index of the object with the identity of o, or -1.
func indexOf(objects []*object, o *object) int {
	id := idOf(o)
	return slices.IndexFunc(objects, func(other *object) bool { return idOf(other) == id })
}

// filterObjects returns the objects for which keep is true.
func filterObjects(objects []*object, keep func(*object) bool) []*object {
	return slices.DeleteFunc(slices.Clone(objects), func(o *object) bool { return !keep(o) })
}

func copyObjects(objects []*object) (copies []*object) {
	for _, o := range objects {
		copies = append(copies, o.DeepCopy())
	}
	return copies
}

// builtInGroups are the API groups that Kubernetes itself serves.
var builtInGroups = []string{"", "apps", "autoscaling", "batch", "extensions", "policy", "admissionregistration.k8s.io", "apiextensions.k8s.io",
	"apiregistration.k8s.io", "certificates.k8s.io", "coordination.k8s.io", "discovery.k8s.io", "flowcontrol.apiserver.k8s.io", "networking.k8s.io",
	"node.k8s.io", "rbac.authorization.k8s.io", "resource.k8s.io", "scheduling.k8s.io", "storage.k8s.io"}

func isCustomResource(o *object) bool { return !slices.Contains(builtInGroups, idOf(o).group) }

func isJob(o *object) bool { return o.GetKind() == "Job" && !isCustomResource(o) }

func isCRD(o *object) bool { return o.GetKind() == "CustomResourceDefinition" }

func isService(o *object) bool { return o.GetKind() == "Service" && !isCustomResource(o) }

// setField sets a nested field, creating intermediate maps as needed.
func setField(m map[string]any, value any, path ...string) {
	for _, name := range path[:len(path)-1] {
		if m[name] == nil { // also replaces null, which templates often produce
			m[name] = map[string]any{}
		}
		inner, ok := m[name].(map[string]any)
		if !ok { // the cluster rejects such a manifest
			return
		}
		m = inner
	}
	_ = unstructured.SetNestedField(m, value, path[len(path)-1]) // cannot fail with one path element
}

func setAnnotation(o *object, name, value string) {
	setField(o.Object, value, "metadata", "annotations", name)
}

func annotation(o *object, name string) string {
	return stringField(o, "metadata", "annotations", name)
}

func hasField(o *object, path ...string) bool {
	value, _, _ := unstructured.NestedFieldNoCopy(o.Object, path...)
	return value != nil
}

func intField(o *object, path ...string) int64 {
	n, _, _ := unstructured.NestedInt64(o.Object, path...)
	return n
}

func stringField(o *object, path ...string) string {
	text, _, _ := unstructured.NestedString(o.Object, path...)
	return text
}

// mapField returns a nested map without copying it, or nil.
func mapField(o *object, path ...string) map[string]any {
	value, _, _ := unstructured.NestedFieldNoCopy(o.Object, path...)
	m, _ := value.(map[string]any)
	return m
}

// walkFields calls visit for each field of the maps in a JSON value, at any depth.
func walkFields(value any, visit func(name string, value any)) {
	switch v := value.(type) {
	case map[string]any:
		for name, inner := range v {
			visit(name, inner)
			walkFields(inner, visit)
		}
	case []any:
		for _, inner := range v {
			walkFields(inner, visit)
		}
	}
}

// podSpecs returns the pod specs in an object.
func podSpecs(o *object) []map[string]any {
	for _, path := range [][]string{{"spec", "template", "spec"}, {"spec", "jobTemplate", "spec", "template", "spec"}, {"spec"}} {
		if spec := mapField(o, path...); spec["containers"] != nil {
			return []map[string]any{spec}
		}
	}
	return nil
}

func podContainers(pod map[string]any) (all []map[string]any) {
	for _, field := range []string{"initContainers", "containers"} {
		list, _ := pod[field].([]any)
		for _, c := range list {
			if c, ok := c.(map[string]any); ok {
				all = append(all, c)
			}
		}
	}
	return all
}

func containerImages(o *object) (all []string) {
	for _, pod := range podSpecs(o) {
		for _, c := range podContainers(pod) {
			image, _ := c["image"].(string)
			all = append(all, image)
		}
	}
	return all
}

// findCondition returns the named entry of a status's "conditions" list, or an empty
// map.
func findCondition(status map[string]any, name string) map[string]any {
	list, _ := status["conditions"].([]any)
	for _, c := range list {
		if c, ok := c.(map[string]any); ok && c["type"] == name {
			return c
		}
	}
	return map[string]any{}
}

// normalize rewrites the fields of a manifest that server-side apply would mishandle.
func normalize(o *object) {
	isText := func(value any) bool { _, ok := value.(string); return ok || value == nil }
	if text := mapField(o, "stringData"); o.GetKind() == "Secret" && text != nil && !slices.ContainsFunc(slices.Collect(maps.Values(text)), func(v any) bool { return !isText(v) }) {
		o.Object["data"] = configData(o) // no manager would own the keys that stringData creates, so they could never be removed
		delete(o.Object, "stringData")
	}
	if isCustomResource(o) || o.GetKind() == "ConfigMap" || o.GetKind() == "Secret" {
		return
	}
	walkFields(o.Object, func(name string, value any) { // a controller fills it in
		if config, _ := value.(map[string]any); (name == "clientConfig" || name == "spec") && (config["caBundle"] == "" || config["caBundle"] == nil) {
			delete(config, "caBundle")
		}
	})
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
