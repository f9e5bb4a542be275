package workflows

import (
	"iter"
	"maps"
	"slices"
	"strings"
)

// An environment can be written as ${{ inputs.NAME }} if that input has an enum. The
// checks and permissions cover every value of the enum. A run uses a copy of the workflow
// in which the expression is replaced by the value that the run was started with.

// fieldRef returns FIELD if text is ${{ variable.FIELD }}, and "" otherwise.
func fieldRef(text, variable string) string {
	inner, opens := strings.CutPrefix(strings.TrimSpace(text), "${{")
	inner, closes := strings.CutSuffix(inner, "}}")
	if !opens || !closes {
		return ""
	}
	if field, ok := strings.CutPrefix(strings.TrimSpace(inner), variable+"."); ok && CheckField(field) == "" {
		return field
	}
	return ""
}

// environmentInput returns the input that selects an environment, or the environment
// of a FLAG@ENVIRONMENT. It returns "" for a name.
func environmentInput(place string) string {
	if _, in, ok := CutFlagPlace(place); ok {
		place = in
	}
	return fieldRef(place, "inputs")
}

// environmentChoices returns the environments that an input can select, or nil if it is
// not an enum of strings.
func (w *Workflow) environmentChoices(input string) (names []string) {
	in := w.Spec.Inputs[input]
	if in == nil || in.Type != "string" || in.Secret {
		return nil
	}
	for _, v := range in.Enum {
		name, ok := v.(string)
		if !ok || name == "" {
			return nil
		}
		names = append(names, name)
	}
	return names
}

// ResolveEnvironmentInputs sets EnvironmentInputs and the EnvironmentChoices of each
// activity. Package parse calls it once. Without it, such an environment is treated as
// unknown.
func (w *Workflow) ResolveEnvironmentInputs() {
	resolve := func(place string) []string {
		input := environmentInput(place)
		if input == "" {
			return nil
		}
		if !slices.Contains(w.EnvironmentInputs, input) {
			w.EnvironmentInputs = append(w.EnvironmentInputs, input)
		}
		return w.environmentChoices(input)
	}
	for _, s := range w.Ordered() {
		for _, b := range s.Bodies() {
			b.EnvironmentChoices = resolve(b.rawEnvironment())
		}
		if s.Approval != nil {
			for _, place := range s.Approval.Environments {
				resolve(place)
			}
		}
	}
	for _, f := range w.Spec.Finally {
		f.EnvironmentChoices = resolve(f.Environment)
	}
}

// BindEnvironments returns the workflow for a run with the given inputs, in which the
// environments that inputs select are names. It returns w if there are none.
func (w *Workflow) BindEnvironments(inputs map[string]any) *Workflow {
	if w == nil || len(w.EnvironmentInputs) == 0 {
		return w
	}
	w = new(*w)
	w.EnvironmentInputs, w.Spec.States, w.Spec.Finally = nil, maps.Clone(w.Spec.States), slices.Clone(w.Spec.Finally)
	for name, s := range w.Spec.States {
		s = new(*s)
		w.Spec.States[name] = s
		s.Body, s.Parallel = *s.bindInputs(inputs), maps.Clone(s.Parallel)
		for key, b := range s.Parallel {
			s.Parallel[key] = new(*b)
			s.Parallel[key].Body = *b.bindInputs(inputs)
		}
		if s.ForEach != nil && s.ForEach.Do != nil {
			s.ForEach = new(*s.ForEach)
			s.ForEach.Do = s.ForEach.Do.bindInputs(inputs)
		}
		if s.Approval != nil {
			s.Approval = s.Approval.bindInputs(inputs)
		}
	}
	for i, f := range w.Spec.Finally {
		w.Spec.Finally[i] = new(*f)
		w.Spec.Finally[i].Environment = bindPlace(f.Environment, inputs)
	}
	return w
}

// bindPlace replaces the input in an environment or a FLAG@ENVIRONMENT by its value.
func bindPlace(place string, inputs map[string]any) string {
	name, _ := inputs[environmentInput(place)].(string)
	if name == "" {
		return place
	}
	if flag, _, ok := CutFlagPlace(place); ok {
		return FlagPlace(flag, name)
	}
	return name
}

func (b *Body) bindInputs(inputs map[string]any) *Body {
	return b.withEnvironment(bindPlace(b.rawEnvironment(), inputs))
}

func (a *Approval) bindInputs(inputs map[string]any) *Approval {
	bound := *a
	bound.Environments = nil
	for _, place := range a.Environments {
		if place = bindPlace(place, inputs); !slices.Contains(bound.Environments, place) {
			bound.Environments = append(bound.Environments, place)
		}
	}
	return &bound
}

// withEnvironment returns a body whose environment key is name. It does not modify b.
func (b *Body) withEnvironment(name string) *Body {
	if name == b.rawEnvironment() {
		return b
	}
	b = new(*b)
	switch {
	case b.Release != nil:
		b.Release = new(*b.Release)
		b.Release.Environment = name
	case b.Deploy != nil:
		b.Deploy = new(*b.Deploy)
		b.Deploy.Environment = name
	default:
		b.Environment = name
	}
	return b
}

// choicePlaces returns the environment or FLAG@ENVIRONMENT of a body for each of its
// EnvironmentChoices.
func (b *Body) choicePlaces() (places []string) {
	for _, name := range b.EnvironmentChoices {
		places = append(places, b.withEnvironment(name).Doing().Environment)
	}
	return places
}

// bindings yields the inputs for each environment that an input can select. If there is
// no such input, it yields nil once.
func (w *Workflow) bindings(input string) iter.Seq[map[string]any] {
	return func(yield func(map[string]any) bool) {
		choices := w.environmentChoices(input)
		if len(choices) == 0 {
			yield(nil)
		}
		for _, name := range choices {
			if !yield(map[string]any{input: name}) {
				return
			}
		}
	}
}

// environmentInput returns the first input that selects an environment of the approval,
// or "".
func (a *Approval) environmentInput() string {
	for _, place := range a.Environments {
		if input := environmentInput(place); input != "" {
			return input
		}
	}
	return ""
}

// approvalVariants returns an approval as it is for each value of its environment
// input, or else just the approval.
func (w *Workflow) approvalVariants(a *Approval) (variants []*Approval) {
	input := a.environmentInput()
	if input == "" {
		return []*Approval{a}
	}
	for inputs := range w.bindings(input) {
		variants = append(variants, a.bindInputs(inputs))
	}
	return variants
}

// checkEnvironmentInput checks that an input can select the environment at path, and
// reports whether it can.
func (k *docChecker) checkEnvironmentInput(w *Workflow, path, input string) bool {
	choices := w.environmentChoices(input)
	switch {
	case w.Spec.Inputs[input] == nil:
		k.errorAtValue(path, "unknown-input", suggestName(input, sortedKeys(w.Spec.Inputs)), "the workflow has no input %q", input)
		return false
	case len(choices) == 0:
		k.errorAtValue(path, "wrong-value", "declare it as {type: string, enum: [staging, production]}", "input %q cannot select an environment, because it is not an enum of names", input)
		return false
	}
	valid := true
	for i, name := range choices {
		at := indexPath(Join("spec.inputs", input)+".enum", i)
		reported := slices.ContainsFunc(k.problems, func(p Problem) bool { return p.Path == at })
		valid = !reported && requireKnownKey(k, at, refEnvironment, name, k.catalog.Environments) && valid
	}
	return valid
}
