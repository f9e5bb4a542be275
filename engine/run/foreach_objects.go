package run

import (
	"fmt"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/workflows"
)

// maxObjectBytes limits the objects of a forEach state, in bytes of JSON. Records repeat
// them for the state, its tasks and their effects.
const maxObjectBytes = 128 << 10

// evalObjects returns the names and fields of the members of a forEach over objects.
func (x *step) evalObjects(st *workflows.State) (names []string, objects map[string]record.Values, err error) {
	f := st.ForEach
	list, err := x.listObjects(st)
	if err != nil {
		return nil, nil, err
	}
	if !record.Plain(list) {
		return nil, nil, fmt.Errorf("a member of %s contains a value that cannot be stored, such as an invalid number", st.Name)
	}
	if size := jsonSize(record.Values{"": list}); size > maxObjectBytes {
		return nil, nil, fmt.Errorf("the members of %s are too large (%d bytes of JSON; the limit is %d)", st.Name, size, maxObjectBytes)
	}
	deployers := map[string]string{} // by environment
	for i, v := range list {
		object, _ := v.(map[string]any)
		name, _ := object[f.KeyField()].(string)
		switch {
		case name == "" || len(name) > maxKeyBytes:
			return nil, nil, fmt.Errorf("member %d of %s must be an object whose field %q is a string of 1 to %d bytes", i, st.Name, f.KeyField(), maxKeyBytes)
		case objects[name] != nil:
			return nil, nil, fmt.Errorf("%s has two members named %q", st.Name, name)
		}
		if field := f.EnvironmentField(); field != "" {
			env, _ := object[field].(string)
			if env == "" || strings.ContainsAny(env, "@$") { // without an environment, the task would bypass its rules
				return nil, nil, fmt.Errorf("field %q of member %q must be the name of an environment", field, name)
			}
			if other := deployers[x.d.Now.Known(env)]; other != "" && f.Do.Rollout() != nil {
				return nil, nil, fmt.Errorf("members %q and %q both change %s, so one would overwrite the other", other, name, env)
			}
			deployers[x.d.Now.Known(env)] = name
		}
		names = append(names, name)
		setEntry(&objects, name, record.Values(object))
	}
	return names, objects, nil
}

// listObjects returns the items of a forEach state, or the result of its expression.
func (x *step) listObjects(st *workflows.State) (list []any, err error) {
	in := st.ForEach.In
	if in == nil {
		for _, item := range st.ForEach.Items {
			list = append(list, workflows.Normal(item))
		}
		return list, nil
	}
	v, err := x.evalValue(in, fmt.Sprintf("spec.states.%s.forEach.in", st.Name), nil)
	if err != nil {
		return nil, err
	}
	list, ok := workflows.Normal(v).([]any)
	if !ok {
		return nil, fmt.Errorf("%s: %q returned %v, but must return a list", in.Pos, in.Source, v)
	}
	return list, nil
}

// memberValue returns the value of the forEach variable for a member.
func memberValue(name string, object record.Values) any {
	if object != nil {
		return map[string]any(object)
	}
	return name
}

// bindObject returns the body at a path with the environment and pool that the fields
// of its member select. object is nil unless the member is an object.
func (x *step) bindObject(path string, b *workflows.Body, object record.Values) *workflows.Body {
	if object == nil {
		return b
	}
	state, _, _ := strings.Cut(path, ".")
	return x.d.Workflow.Spec.States[state].ForEach.BodyFor(object)
}

// plannedWorkOf returns the work that a body of a state will do: once, or for each known
// member.
func (x *step) plannedWorkOf(st *workflows.State, b *workflows.Body) (work []plannedWork) {
	f := st.ForEach
	if f == nil {
		return []plannedWork{{body: b, env: x.d.Now.Known(b.Doing().Environment)}}
	}
	if b != f.Do { // the state's own body is empty
		return nil
	}
	members, objects := x.membersOf(st)
	for _, member := range members {
		env := workflows.MemberName(x.bindObject(st.Name, b, objects[member]).Doing().Environment, f.As, member)
		work = append(work, plannedWork{b, x.d.Now.Known(env), f.As, member, objects[member]})
	}
	return work
}
