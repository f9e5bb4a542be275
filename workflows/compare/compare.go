// Package compare computes a semantic diff between two sets of definitions. It
// reports one line for each changed state, rule, user or time, and flags the changes
// that weaken a safeguard. It is pure and compares parsed definitions, so comments,
// key order and display text (titles, descriptions, messages) are ignored.
//
// Whether a quorum is weaker is decided exactly, from the users in the Roles
// documents. Rules are not interpreted: any edit to an expression is reported for a
// person to review.
package compare

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// Change is one semantic difference.
type Change struct {
	Kind   string `json:"kind"`            // kind of the document: "Workflow"
	Name   string `json:"name"`            // name of the document; empty for Roles, which are merged
	Place  string `json:"place,omitempty"` // part of the document: a state, a rule, a role
	Text   string `json:"text"`            // "quorum for lead lowered from 2 to 1"
	Weaker bool   `json:"weaker"`          // the change allows something that was blocked before

	// Permission is true if the change adds or removes a permission in Roles.
	Permission bool `json:"-"`
}

func (c Change) String() string {
	text := c.Kind
	if c.Name != "" {
		text += " " + c.Name
	}
	if c.Place != "" {
		text += ", " + c.Place
	}
	return text + ": " + c.Text
}

// Catalogs returns the changes between two sets of definitions, with weakening
// changes first. It returns none if the sets are equivalent.
func Catalogs(before, after *workflows.Catalog) []Change {
	d := &differ{before: before, after: after}
	diffDocuments(d, workflows.KindWorkflow, before.Workflows, after.Workflows, d.diffWorkflow)
	diffDocuments(d, workflows.KindEnvironment, environmentsByOriginalName(before), environmentsByOriginalName(after), d.diffEnvironment)
	diffDocuments(d, workflows.KindPolicy, before.Policies, after.Policies, d.diffPolicy)
	d.diffRoles()
	diffDocuments(d, workflows.KindChannel, before.Channels, after.Channels, d.diffChannel)
	diffDocuments(d, workflows.KindFlag, before.Flags, after.Flags, d.diffFlag)
	diffDocuments(d, workflows.KindTaskKind, before.Kinds, after.Kinds, d.diffTaskKind)
	diffDocuments(d, workflows.KindScenario, scenariosByName(before), scenariosByName(after), func(a, b *workflows.Scenario) {
		if !equivalent(a.Spec, b.Spec) {
			d.addChange("changed")
		}
	})
	diffDocuments(d, workflows.KindWorkflowTemplate, before.Templates, after.Templates, func(a, b *workflows.WorkflowTemplate) {
		if !equivalent(a.Spec, b.Spec) {
			d.addChange("changed; the effects are listed under the workflows that extend it")
		}
	})
	slices.SortStableFunc(d.changes, func(a, b Change) int {
		switch {
		case a.Weaker == b.Weaker:
			return 0
		case a.Weaker:
			return -1
		}
		return 1
	})
	return d.changes
}

// environmentsByOriginalName indexes environments by the name that survives renames.
func environmentsByOriginalName(c *workflows.Catalog) map[string]*workflows.Environment {
	m := map[string]*workflows.Environment{}
	for name, e := range c.Environments {
		m[c.Known(name)] = e
	}
	return m
}

func scenariosByName(c *workflows.Catalog) map[string]*workflows.Scenario {
	m := map[string]*workflows.Scenario{}
	for _, s := range c.Scenarios {
		m[s.Metadata.Name] = s
	}
	return m
}

// differ collects the changes of one comparison. kind, name and place are the
// location being compared.
type differ struct {
	before, after     *workflows.Catalog
	kind, name, place string
	changes           []Change
}

func (d *differ) addChange(format string, args ...any)    { d.recordChange(false, format, args...) }
func (d *differ) addWeakening(format string, args ...any) { d.recordChange(true, format, args...) }

func (d *differ) recordChange(weaker bool, format string, args ...any) {
	d.changes = append(d.changes, Change{Kind: d.kind, Name: d.name, Place: d.place, Text: fmt.Sprintf(format, args...), Weaker: weaker})
}

// withPlace calls fn with d.place set to place.
func (d *differ) withPlace(place string, fn func()) {
	old := d.place
	d.place = place
	fn()
	d.place = old
}

// diffDocuments compares all documents of a kind. If two differ but compare reports
// nothing, it adds a generic change.
func diffDocuments[T any](d *differ, kind string, before, after map[string]*T, compare func(a, b *T)) {
	for _, name := range unionKeys(before, after) {
		a, b := before[name], after[name]
		d.kind, d.name, d.place = kind, name, ""
		switch {
		case a == b: // both catalogs share the cached document, so its dependencies are also unchanged
		case a == nil:
			d.addChange("added")
		case b == nil:
			d.recordChange(kind == workflows.KindPolicy, "removed")
		default:
			found := len(d.changes)
			compare(a, b)
			if len(d.changes) == found && !equivalent(a, b) {
				d.addChange("changed in a way that cannot be summarized; compare the files")
			}
		}
	}
}

// unionKeys returns the sorted union of the keys of two maps.
func unionKeys[T any](a, b map[string]T) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}

// ignoredKeys are skipped by equivalent, because they do not affect behavior or
// because a dedicated comparison handles all their spellings.
var ignoredKeys = []string{"pos", "origin", "index", "message", "title", "description", "lock", "allow", "quorum",
	"pool", "outputs", "retry", "retryOn", "steps", "waves", "failures", "extends",
	"next", "onFail", "onReject", "onExpire", "onTimeout", "onInconclusive", "transitions"}

// defaultValues are the values that are equivalent to omitting the key.
var defaultValues = map[string]any{"join": "all", "policy": "queue", "onHold": "wait", "atEnd": "finish", "timezone": "UTC", "stopAfterFailures": 1.0}

// equivalent reports whether two values are equal after normalization.
func equivalent(a, b any) bool {
	p, err := json.Marshal(a)
	q, err2 := json.Marshal(b)
	if err != nil || err2 != nil {
		return false
	}
	if bytes.Equal(p, q) {
		return true
	}
	var x, y any
	if json.Unmarshal(p, &x) != nil || json.Unmarshal(q, &y) != nil {
		return false
	}
	p, _ = json.Marshal(normalize(x))
	q, _ = json.Marshal(normalize(y))
	return bytes.Equal(p, q)
}

// normalize removes ignored keys, default values and list order from a decoded JSON
// value.
func normalize(v any) any {
	switch x := v.(type) {
	case map[string]any:
		if _, expr := x["source"]; expr && x["pos"] != nil { // whitespace in an expression is ignored
			if s, ok := x["source"].(string); ok {
				x["source"] = strings.Join(strings.Fields(s), " ")
			}
		}
		for _, k := range ignoredKeys {
			delete(x, k)
		}
		for k := range x {
			if x[k] = normalize(x[k]); x[k] == defaultValues[k] {
				delete(x, k)
			}
		}
	case []any: // lists were already compared by element, so order is ignored
		for i := range x {
			x[i] = normalize(x[i])
		}
		slices.SortFunc(x, func(a, b any) int {
			p, _ := json.Marshal(a) // marshaling a value that was just decoded cannot fail
			q, _ := json.Marshal(b)
			return bytes.Compare(p, q)
		})
	}
	return v
}

// maxValueLength is the maximum number of characters of a value in a change.
const maxValueLength = 160

// formatValue formats a value for display. Compare values with fullValue instead.
func formatValue(v any) string { return render.Truncate(fullValue(v), maxValueLength) }

// formatChanged formats two different values for display. If they differ only in the
// part that would be truncated, it omits their common start instead.
func formatChanged(a, b any) (before, after string) {
	if before, after = formatValue(a), formatValue(b); before != after {
		return before, after
	}
	x, y := []rune(fullValue(a)), []rune(fullValue(b))
	same := 0
	for same < min(len(x), len(y)) && x[same] == y[same] {
		same++
	}
	start := max(0, same-maxValueLength/4)
	return formatValue("…" + string(x[start:])), formatValue("…" + string(y[start:]))
}

// fullValue formats a value on one line. It returns "" for an unset value.
func fullValue(v any) string {
	switch x := v.(type) {
	case *workflows.Expr:
		if x == nil {
			return ""
		}
		return singleLine(x.Source)
	case *workflows.Data:
		if x == nil {
			return ""
		}
		return fullValue(x.Value)
	case workflows.Duration:
		if x == 0 {
			return ""
		}
		return x.String()
	case string:
		return singleLine(x)
	case nil:
		return ""
	case int:
		if x == 0 {
			return ""
		}
	}
	p, err := json.Marshal(v)
	if err != nil {
		return fmt.Sprint(v)
	}
	return singleLine(string(p))
}

func singleLine(s string) string { return strings.Join(strings.Fields(s), " ") }

// weakensWhen specifies which edits to a field weaken a safeguard.
type weakensWhen struct{ added, removed, changed bool }

var (
	neverWeakens     = weakensWhen{}
	weakensIfRemoved = weakensWhen{removed: true} // for fields that impose a restriction or a limit
	weakensIfAdded   = weakensWhen{added: true}   // for fields that grant an exemption
)

// diffField compares an optional value.
func (d *differ) diffField(what string, a, b any, e weakensWhen) {
	if fullValue(a) == fullValue(b) {
		return
	}
	switch x, y := formatChanged(a, b); {
	case x == "":
		d.recordChange(e.added, "%s added: %s", what, y)
	case y == "":
		d.recordChange(e.removed, "%s removed (was %s)", what, x)
	default:
		d.recordChange(e.changed, "%s changed from %s to %s", what, x, y)
	}
}

// diffQuantity compares a duration or a number, where 0 means unset. none, raised
// and lowered say whether removing, raising or lowering it weakens a safeguard.
func diffQuantity[T int | workflows.Duration](d *differ, what string, a, b T, none, raised, lowered bool) {
	x, y := formatValue(a), formatValue(b)
	switch {
	case a == b:
	case a == 0:
		d.addChange("%s added: %s", what, y)
	case b == 0:
		d.recordChange(none, "%s removed (was %s)", what, x)
	case b > a:
		d.recordChange(raised, "%s raised from %s to %s", what, x, y)
	default:
		d.recordChange(lowered, "%s lowered from %s to %s", what, x, y)
	}
}

// changeFormat describes how to report an added or removed list element.
type changeFormat struct {
	format string // with %s for the element
	weaker bool
}

func neutralFormat(format string) changeFormat   { return changeFormat{format: format} }
func weakeningFormat(format string) changeFormat { return changeFormat{format, true} }

// diffSet compares two lists, ignoring order.
func (d *differ) diffSet(a, b []string, added, removed changeFormat) {
	for _, v := range a {
		if !slices.Contains(b, v) {
			d.recordChange(removed.weaker, removed.format, v)
		}
	}
	for _, v := range b {
		if !slices.Contains(a, v) {
			d.recordChange(added.weaker, added.format, v)
		}
	}
}

// orZero returns *p, or the zero value if p is nil.
func orZero[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// diffDataMap compares two maps of data values by key.
func (d *differ) diffDataMap(what string, a, b map[string]*workflows.Data) {
	for _, k := range unionKeys(a, b) {
		d.diffField(what+" "+k, a[k], b[k], neverWeakens)
	}
}

// pairByKey calls both for elements of a and b with the same key, and added or
// removed for the rest. Elements with duplicate keys are paired in order.
func pairByKey[T any](a, b []T, key func(T) string, both func(x, y T), added, removed func(T)) {
	left := slices.Clone(b)
	for _, x := range a {
		i := slices.IndexFunc(left, func(y T) bool { return key(x) == key(y) })
		if i < 0 {
			removed(x)
			continue
		}
		both(x, left[i])
		left = slices.Delete(left, i, i+1)
	}
	for _, y := range left {
		added(y)
	}
}
