package kubernetes

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/rogpeppe/go-internal/diff"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// Placeholders in diffs.
const (
	generatedValue = "(generated during the deployment)"
	hiddenValue    = "(hidden)"
	changedValue   = "(hidden, changed)"
)

// differ describes the changes to objects.
type differ struct {
	generated map[string]bool // strings that a chart generates each time it is rendered
}

// findGenerated records the strings that differ between two renderings of a chart.
func (d *differ) findGenerated(first, second []*object) {
	d.generated = map[string]bool{}
	var compare func(a, b any)
	compare = func(a, b any) {
		switch a := a.(type) {
		case string:
			if a != b {
				d.generated[a], d.generated[base64.StdEncoding.EncodeToString([]byte(a))] = true, true // stringData is stored encoded
			}
		case map[string]any:
			b, _ := b.(map[string]any)
			for key := range a {
				compare(a[key], b[key])
			}
		case []any:
			b, _ := b.([]any)
			for i := range min(len(a), len(b)) {
				compare(a[i], b[i])
			}
		}
	}
	for i := range min(len(first), len(second)) {
		compare(first[i].Object, second[i].Object)
	}
}

// maskGenerated replaces the generated strings in a JSON value.
func (d *differ) maskGenerated(value any) any {
	switch v := value.(type) {
	case string:
		if d.generated[v] {
			return generatedValue
		}
	case map[string]any:
		for key := range v {
			v[key] = d.maskGenerated(v[key])
		}
	case []any:
		for i := range v {
			v[i] = d.maskGenerated(v[i])
		}
	}
	return value
}

// describe returns the change from existing, which may be nil, to result. Its diff is
// empty if they are equivalent.
func (d *differ) describe(action string, existing, result *object) plannedChange {
	after := comparableObject(result)
	d.maskGenerated(after.Object)
	var before *object
	if existing != nil {
		if before = comparableObject(existing); reflect.DeepEqual(before, after) {
			return plannedChange{}
		}
	}
	secretDigest := hideSecretData(before, after, string(result.GetUID()))
	var beforeText []byte
	if before != nil {
		beforeText, _ = yaml.Marshal(before.Object) // JSON values always marshal
	}
	afterText, _ := yaml.Marshal(after.Object)
	text := string(diff.Diff("", beforeText, "", afterText))
	if i := strings.Index(text, "\n@@"); i >= 0 { // drop the file header
		text = text[i+1:]
	}
	// The digest covers each changed field's path, and not the unchanged lines around
	// it, which an autoscaler may edit at any time.
	var old any
	if before != nil {
		old = before.Object
	}
	return plannedChange{deploy.Change{Action: action, Object: displayName(after), Diff: text}, []any{changedFields(old, after.Object), secretDigest}}
}

// changedFields returns the parts of two JSON values that differ.
func changedFields(before, after any) any {
	a, beforeIsMap := before.(map[string]any)
	b, afterIsMap := after.(map[string]any)
	if !beforeIsMap || !afterIsMap {
		return []any{before, after}
	}
	changed := map[string]any{}
	for _, key := range slices.Concat(slices.Collect(maps.Keys(a)), slices.Collect(maps.Keys(b))) {
		if _, done := changed[key]; !done && !reflect.DeepEqual(a[key], b[key]) {
			changed[key] = changedFields(a[key], b[key])
		}
	}
	return changed
}

// comparableObject returns a copy of an object without the fields that change in every
// deployment or that repeat its content.
func comparableObject(o *object) *object {
	o = stripServerFields(o)
	for _, name := range []string{annotationInstallation, annotationEnvironment, annotationRun, annotationFence, "kubectl.kubernetes.io/last-applied-configuration", "deprecated.daemonset.template.generation"} {
		unstructured.RemoveNestedField(o.Object, "metadata", "annotations", name)
	}
	unstructured.RemoveNestedField(o.Object, "metadata", "labels", labelEnvironment)
	for _, field := range []string{"annotations", "labels"} {
		if len(mapField(o, "metadata", field)) == 0 {
			unstructured.RemoveNestedField(o.Object, "metadata", field)
		}
	}
	return o
}

// hideSecretData replaces the values of a Secret's two versions with placeholders, and
// returns a digest of the new ones. The salt keeps readers of a plan from guessing them.
func hideSecretData(before, after *object, salt string) string {
	if after.GetKind() != "Secret" {
		return ""
	}
	var old map[string]any
	if before != nil {
		old = configData(before)
		before.Object["data"] = map[string]any{}
	}
	data, sum := configData(after), sha256.New()
	for _, key := range slices.Sorted(maps.Keys(data)) {
		fmt.Fprintf(sum, "%q %q %q\n", salt, key, data[key])
		if value, existed := old[key]; existed && value != data[key] {
			data[key] = changedValue
		} else {
			data[key] = hiddenValue
		}
	}
	for key := range old {
		mapField(before, "data")[key] = hiddenValue
	}
	after.Object["data"] = data
	delete(after.Object, "stringData")
	return fmt.Sprintf("%x", sum.Sum(nil))
}
