package workflows

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// The members of a forEach can be objects. A field can select the member's environment.
// Only the objects in items can select a pool, so every pool that a workflow uses is in
// its file, where the permissions to apply it are checked.

// Limits of the fields that identify a member and its pool.
const (
	maxItems         = 1000
	maxItemNameBytes = 200
	maxPoolNameBytes = 63
)

// HasObjects reports whether the members are objects rather than strings.
func (f *ForEach) HasObjects() bool { return f.Items != nil || f.Key != "" && f.In != nil }

// KeyField returns the field that names each object.
func (f *ForEach) KeyField() string { return cmp.Or(f.Key, "name") }

// EnvironmentField returns the field of an object that selects its environment, or "".
func (f *ForEach) EnvironmentField() string {
	if f.Do == nil {
		return ""
	}
	return fieldRef(f.Do.rawEnvironment(), f.As)
}

// BodyFor returns the body for a member, with the environment and the pool that its
// fields select. object is nil if the members are strings.
func (f *ForEach) BodyFor(object map[string]any) *Body { return f.bindObject(f.Do, object) }

// ItemBodies returns the body for each of Items, or just the body if there are none.
func (f *ForEach) ItemBodies() []*Body {
	if f.Do == nil {
		return nil
	}
	return f.itemBodies(f.Do)
}

// PoolOf returns the pool of the member with the given name.
func (f *ForEach) PoolOf(member string) string {
	if i := slices.Index(f.itemNames(), member); i >= 0 {
		return f.BodyFor(f.Items[i]).Pool
	}
	return f.Do.Pool
}

func (f *ForEach) bindObject(b *Body, object map[string]any) *Body {
	value := func(text string) string {
		if field := fieldRef(text, f.As); field != "" {
			name, _ := object[field].(string)
			return cmp.Or(name, text)
		}
		return text
	}
	b = b.withEnvironment(value(b.rawEnvironment()))
	if pool := value(b.Pool); pool != b.Pool && f.Items != nil {
		b = new(*b)
		b.Pool = pool
	}
	return b
}

// itemBodies returns b as it is for each item, or just b if there are none. f may be nil.
func (f *ForEach) itemBodies(b *Body) (bodies []*Body) {
	if f == nil || len(f.Items) == 0 {
		return []*Body{b}
	}
	for _, item := range f.Items {
		bodies = append(bodies, f.bindObject(b, item))
	}
	return bodies
}

func (f *ForEach) itemNames() (names []string) {
	for _, item := range f.Items {
		name, _ := item[f.KeyField()].(string)
		names = append(names, name)
	}
	return names
}

// checkItems checks the names, environments and pools of the listed objects. path is
// that of the forEach.
func (k *docChecker) checkItems(path string, f *ForEach) {
	if len(f.Items) == 0 || len(f.Items) > maxItems {
		k.errorAtKey(path+".items", "wrong-value", "", "items must have 1 to %d objects, but has %d", maxItems, len(f.Items))
		return
	}
	k.checkEnoughMembers(path, f, len(f.Items))
	names, deployers := map[string]bool{}, map[string]string{}
	for i, item := range f.Items {
		at := indexPath(path+".items", i)
		k.rejectPlaintextSecrets(at, item)
		for _, field := range sortedKeys(item) {
			if strings.Contains(fmt.Sprint(item[field]), "${{") {
				k.errorAtValue(Join(at, field), "wrong-value", "move the expression to the body under do", "the fields of an item are not evaluated")
			}
		}
		name := k.requireItemString(at, item, f.KeyField(), "names the member", maxItemNameBytes)
		if name != "" && names[name] {
			k.errorAtValue(Join(at, f.KeyField()), "repeated-name", "list each member once", "%q is listed twice", name)
		}
		if names[name] = true; f.Do == nil {
			continue
		}
		if field := fieldRef(f.Do.Pool, f.As); field != "" {
			k.requireItemString(at, item, field, "selects the pool", maxPoolNameBytes)
		}
		field := f.EnvironmentField()
		if field == "" {
			continue
		}
		environment := k.requireItemString(at, item, field, "selects the environment", maxItemNameBytes)
		if environment == "" || !requireKnownKey(k, Join(at, field), refEnvironment, environment, k.catalog.Environments) || f.Do.Rollout() == nil {
			continue
		}
		if other, taken := deployers[k.catalog.Known(environment)]; taken {
			k.errorAtValue(Join(at, field), "repeated-name", "give each member its own environment", "members %q and %q both change %s, so one would overwrite the other", other, name, environment)
		}
		deployers[k.catalog.Known(environment)] = name
	}
}

// requireItemString returns a field of an item, or reports that it is not a short,
// nonempty string and returns "".
func (k *docChecker) requireItemString(at string, item map[string]any, field, purpose string, maxBytes int) string {
	text, _ := item[field].(string)
	switch _, given := item[field]; {
	case !given:
		k.errorAtKey(at, "missing", "add it to the item", "the item has no field %q, which %s", field, purpose)
	case text == "" || len(text) > maxBytes:
		k.errorAtValue(Join(at, field), "wrong-value", "", "field %q %s, so it must be a string of 1 to %d bytes", field, purpose, maxBytes)
	default:
		return text
	}
	return ""
}

// checkMemberEnvironment checks an expression that selects the environment of an object.
func (k *docChecker) checkMemberEnvironment(path, environment string, f *ForEach) {
	if fieldRef(environment, f.As) == "" {
		k.errorAtValue(path, "wrong-value", "use '${{ "+f.As+".environment }}'", "environment must be a name or one field of the member")
	}
}

// checkMemberPools checks a pool that a field of the member selects.
func (k *docChecker) checkMemberPools(w *Workflow, path string, b *Body, f *ForEach) {
	if f.Items == nil {
		k.errorAtValue(path+".pool", "wrong-value", "list the members under items", "a pool cannot come from a list that is computed at run time")
		return
	}
	field := fieldRef(b.Pool, f.As)
	for i, bound := range f.itemBodies(b) {
		if !strings.Contains(bound.Pool, "${{") { // checkItems reports an invalid field
			k.checkPoolAccepts(w, Join(indexPath(Parent(path)+".items", i), field), bound.Pool, bound, nil)
		}
	}
}

// checkItemReads checks that every item has the fields that an expression reads.
func (k *docChecker) checkItemReads(path string, of any, f *ForEach) {
	if f == nil {
		return
	}
	for _, read := range k.reading.readsOf(of) {
		if read.Path[0] != f.As || len(read.Path) < 2 || read.Sure < 2 || read.Path[1] == "*" {
			continue
		}
		field := read.Path[1]
		i := slices.IndexFunc(f.Items, func(item map[string]any) bool { _, has := item[field]; return !has })
		if i >= 0 && !read.When.isRuledOut(assumptions{absent: func(p []string) bool { return len(p) > 1 && p[0] == f.As && p[1] == field }}) {
			hint := "add it, or read it as " + f.As + ".?" + field + ".orValue(…)"
			k.errorAtRead(path, read, "unknown-field", fmt.Sprintf("item %q has no field %q", f.itemNames()[i], field), hint)
		}
	}
}
