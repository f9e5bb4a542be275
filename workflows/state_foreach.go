package workflows

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// ForEach runs a body for each member of a list, in waves. Its result is a map keyed
// by member. Exactly one of In, Items and Environments is set.
type ForEach struct {
	In                *Expr            `yaml:"in" json:"in,omitempty"`                                                // CEL: a list of distinct strings, or of objects if key is set
	Environments      *Selector        `yaml:"environments" json:"environments,omitempty"`                            // the environments with these labels, sorted by name
	Items             []map[string]any `yaml:"items" json:"items,omitempty"`                                          // objects that are listed in the file; their fields can select the environment and the pool
	Key               string           `yaml:"key" json:"key,omitempty"`                                              // the field that names each object; default with items: name
	As                string           `yaml:"as" json:"as" validate:"required"`                                      // name of the variable that holds the member
	Do                *Body            `yaml:"do" json:"do" validate:"required"`                                      // the body to run for each member
	MaxParallel       int              `yaml:"maxParallel" json:"maxParallel,omitempty" validate:"min=0,max=1000"`    // maximum number of members at a time; default: a whole wave
	Waves             []any            `yaml:"waves" json:"waves,omitempty"`                                          // wave sizes, of which the last may be "rest"; default: one wave
	Between           *Between         `yaml:"between" json:"between,omitempty"`                                      // pause between waves
	OnHold            string           `yaml:"onHold" json:"onHold,omitempty" validate:"omitempty,oneof=wait skip"`   // what to do with a member whose environment is frozen or held: wait (default) or skip
	StopAfterFailures int              `yaml:"stopAfterFailures" json:"stopAfterFailures,omitempty" validate:"min=0"` // start no more members after this many failures; default: 1, or no limit with minSuccesses
	FailFast          bool             `yaml:"failFast" json:"failFast,omitempty"`                                    // cancel running members once stopAfterFailures is reached
	MinSuccesses      int              `yaml:"minSuccesses" json:"minSuccesses,omitempty" validate:"min=0,max=1000"`  // how many members must succeed; the other failures are warnings. Default: all
}

// Selector selects environments by their labels: all of them must match.
type Selector struct {
	Labels map[string]string `yaml:"labels" json:"labels" validate:"required,min=1"` // labels that the environment must have
}

// Between is a pause between two waves.
type Between struct {
	Wait Duration `yaml:"wait" json:"wait" validate:"required"` // length of the pause
}

// Selected returns the sorted names of the environments that match a selector.
func (c *Catalog) Selected(s *Selector) []string {
	var found []string
	for name, e := range c.Environments {
		if name == e.Metadata.Name && HasLabels(e.Metadata.Labels, s.Labels) {
			found = append(found, name)
		}
	}
	slices.Sort(found)
	return found
}

// Words describes the members, the body and the waves, one item per line.
func (f *ForEach) Words() []string {
	over := ""
	switch {
	case f.Environments != nil:
		over = "environments with " + formatLabels(f.Environments.Labels)
	case f.In != nil:
		over = f.In.Source
	case f.Items != nil:
		over = strings.Join(f.itemNames(), ", ")
	}
	lines := []string{f.As + " in " + over}
	if f.Do != nil {
		lines = append(lines, f.Do.Words()...)
	}
	if len(f.Waves) > 0 {
		waves := make([]string, len(f.Waves))
		for i, w := range f.Waves {
			waves[i] = fmt.Sprint(w)
		}
		line := "waves of " + strings.Join(waves, ", ")
		if f.Between != nil {
			line += ", " + f.Between.Wait.String() + " between"
		}
		lines = append(lines, line)
	}
	if f.MinSuccesses > 0 {
		lines = append(lines, describeMinimum(f.MinSuccesses))
	}
	if f.MaxParallel > 0 {
		lines = append(lines, fmt.Sprintf("%d at a time", f.MaxParallel))
	}
	return lines
}

func formatLabels(labels map[string]string) string {
	var parts []string
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		parts = append(parts, k+"="+labels[k])
	}
	return strings.Join(parts, ", ")
}

func (f *ForEach) kind() string { return "forEach" }
func (f *ForEach) outcomes() []string {
	return []string{"succeeded", "failed", "timedOut", "cancelled"}
}
func (f *ForEach) summary() []string { return f.Words() }

func (f *ForEach) check(k *docChecker, w *Workflow, path string) {
	path += ".forEach"
	switch {
	case f.In != nil && f.Environments != nil:
		k.errorAtKey(path+".environments", "two-lists", "keep one of them", "in and environments cannot both be set")
	case f.Items != nil && (f.In != nil || f.Environments != nil):
		k.errorAtKey(path+".items", "two-lists", "keep one of them", "items cannot be combined with in or environments")
	case f.Key != "" && f.Environments != nil:
		k.errorAtKey(path+".key", "misplaced-key", "remove it", "key is valid only with in or items")
	case f.Items != nil:
		k.checkItems(path, f)
	case f.In == nil && f.Environments == nil:
		k.errorAtKey(path, "missing", "add in: inputs.regions, or environments: {labels: {tier: prod}}", "forEach needs in, items or environments")
	}
	if f.Environments != nil && len(f.Environments.Labels) > 0 && len(k.catalog.Selected(f.Environments)) == 0 {
		k.errorAtValue(path+".environments.labels", "selects-nothing", k.labelHint(f.Environments.Labels), "no environment has these labels")
	}
	if f.As != "" {
		what := CheckName(f.As)
		if what == "" && w.Spec.States[f.As] != nil {
			what = fmt.Sprintf("invalid name %q: a state already has that name", f.As)
		}
		if what != "" {
			k.errorAtValue(path+".as", "bad-name", "", "%s", what)
		}
	}
	k.checkWaves(path, f)
	k.rejectZeroMinimum(w, path, f.MinSuccesses)
	if f.Environments != nil {
		k.checkEnoughMembers(path, f, len(k.catalog.Selected(f.Environments)))
	}
	if f.Do != nil {
		k.checkNestedBody(w, path+".do", "forEach body", f.Do, f)
	}
	if f.OnHold != "" && f.Do != nil && f.Do.Workflow == nil && f.Do.Doing().Environment == "" {
		k.errorAtKey(path+".onHold", "no-environment", "set an environment under do", "onHold has no effect, because the body uses no environment")
	}
}

// labelHint explains why no environment has the wanted labels.
func (k *docChecker) labelHint(wanted map[string]string) string {
	for _, key := range sortedKeys(wanted) {
		values := map[string]bool{}
		for _, e := range k.catalog.Environments {
			if v, ok := e.Metadata.Labels[key]; ok {
				values[v] = true
			}
		}
		if len(values) == 0 {
			return "no environment has the label " + key
		}
		if !values[wanted[key]] {
			return "the values of " + key + " are " + strings.Join(slices.Sorted(maps.Keys(values)), ", ")
		}
	}
	return "each label exists, but not on the same environment"
}

// maxWaves is how many waves can be listed.
const maxWaves = 1000

func (k *docChecker) checkWaves(path string, f *ForEach) {
	if len(f.Waves) > maxWaves {
		k.errorAtKey(path+".waves", "too-many", "", "forEach can have at most %d waves", maxWaves)
		return
	}
	for i, wave := range f.Waves {
		at := indexPath(path+".waves", i)
		switch size := Normal(wave).(type) {
		case int64:
			if size < 1 {
				k.errorAtValue(at, "too-small", "", "a wave size must be at least 1, got %d", size)
			}
		case string:
			switch {
			case size != "rest":
				k.errorAtValue(at, "wrong-value", "use a number, or rest for all remaining members", "invalid wave size %q", size)
			case i != len(f.Waves)-1:
				k.errorAtValue(at, "wrong-value", "remove the waves after it", `the wave "rest" must come last`)
			}
		default:
			k.errorAtValue(at, "wrong-value", "use a number, or rest for all remaining members", "a wave size must be an integer, got %s", describeValue(Normal(wave)))
		}
	}
	if f.Between != nil && len(f.Waves) == 0 {
		k.errorAtKey(path+".between", "one-wave", "add waves, such as waves: [1, rest]", "between has no effect without waves")
	}
}

// checkConstantMembers checks constant forEach lists. Members must be distinct, and
// must be environments if the body uses them as such.
func (k *docChecker) checkConstantMembers(f *flowGraph) {
	for _, s := range f.states {
		e := s.ForEach
		if e == nil || e.In == nil || e.In.Program == nil || len(e.In.Program.Refs()) > 0 {
			continue
		}
		at := Join("spec.states", s.Name) + ".forEach.in"
		v, err := e.In.Program.Eval(context.Background(), nil)
		if err != nil {
			continue // the list cannot be evaluated statically
		}
		list, _ := v.([]any)
		k.checkEnoughMembers(Parent(at), e, len(list))
		if len(list) == 0 {
			k.warnAtValue(at, "selects-nothing", "", "the list is empty, so the body never runs")
		}
		seen := map[any]bool{}
		for _, member := range list {
			text, ok := member.(string)
			if !ok {
				continue
			}
			if seen[text] {
				k.errorAtValue(at, "repeated-name", "list each member once", "%q is listed twice", text)
			}
			seen[text] = true
			if e.Do != nil && isMemberRef(e.Do.rawEnvironment(), e.As) {
				requireKnownKey(k, at, refEnvironment, text, k.catalog.Environments)
			}
		}
	}
}
