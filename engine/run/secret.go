package run

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// The value of a secret input never reaches this package. The caller that starts a
// run replaces it with a mask and stores the value separately, so all decisions,
// records and notifications contain only the mask. A worker that is granted a task
// receives the values of the masks that the task's definition passes to it.

const maskPrefix, maskSuffix = "(secret ", ")"

// Mask returns the placeholder for a secret value with the given digest.
func Mask(digest string) string { return maskPrefix + digest + maskSuffix }

// MaskDigest returns the digest in a mask, or "" if the string is not a mask.
func MaskDigest(mask string) string {
	digest, ok := strings.CutPrefix(mask, maskPrefix)
	digest, closed := strings.CutSuffix(digest, maskSuffix)
	if !ok || !closed || digest == "" || strings.Trim(digest, "0123456789abcdef") != "" {
		return ""
	}
	return digest
}

// HideSecrets replaces the values of a workflow's secret inputs with masks. It
// returns the masked inputs and the secret values by mask. Errors never contain a
// secret value.
func HideSecrets(wf *workflows.Workflow, inputs record.Values, mask func(input, value string) string) (hidden record.Values, values map[string]string, err error) {
	hidden, values = maps.Clone(inputs), map[string]string{}
	for _, name := range sortedKeys(wf.Spec.Inputs) {
		decl, given := wf.Spec.Inputs[name], inputs[name]
		if !decl.Secret || given == nil || given == "" && decl.Default != nil {
			continue
		}
		value, ok := given.(string)
		switch {
		case !ok:
			return nil, nil, fmt.Errorf("secret input %q must be a string", name)
		case !matchesPattern(decl.Pattern, value):
			return nil, nil, fmt.Errorf("secret input %q does not match the pattern %s", name, decl.Pattern)
		}
		m := mask(name, value)
		hidden[name], values[m] = m, value
	}
	return hidden, values, nil
}

// MissingSecrets returns the required secret inputs of a workflow that inputs does
// not provide.
func MissingSecrets(wf *workflows.Workflow, inputs record.Values) (names []string) {
	for _, name := range sortedKeys(wf.Spec.Inputs) {
		if decl := wf.Spec.Inputs[name]; decl.Secret && decl.Default == nil && inputs[name] == nil {
			names = append(names, name)
		}
	}
	return names
}

// readMask validates that the value of a secret input is a mask or empty.
func readMask(v any) (any, error) {
	if text, ok := v.(string); ok && (text == "" || MaskDigest(text) != "") {
		return text, nil
	}
	return nil, fmt.Errorf("a secret can come only from the user who starts the run or from another secret input")
}

// secretMasks returns the masks of the run's secret inputs, by input name.
func (x *step) secretMasks() map[string]string {
	var own map[string]string
	for name, decl := range x.d.Workflow.Spec.Inputs {
		if mask, _ := x.s.Inputs[name].(string); decl.Secret && mask != "" {
			if own == nil {
				own = map[string]string{}
			}
			own[name] = mask
		}
	}
	return own
}

// secretsReadBy returns the names of the secret inputs that any of the values read.
func (x *step) secretsReadBy(all map[string]*workflows.Data) (names []string) {
	for name := range x.secretMasks() {
		for _, d := range all {
			if slices.ContainsFunc(d.Refs(), func(ref []string) bool { return ref[0] == "inputs" && (len(ref) == 1 || ref[1] == name) }) {
				names = append(names, name)
				break
			}
		}
	}
	slices.Sort(names)
	return names
}

// evalTaskInput evaluates an input of a task or child run. Masks in the result are
// later replaced with their values, so a mask must come only from its secret input.
// Otherwise a user who has seen the mask could make a task send the secret anywhere.
func (x *step) evalTaskInput(name string, d *workflows.Data, extra map[string]any) (any, error) {
	if masks := x.secretMasks(); masks != nil {
		in := record.Cut(x.scopeLookup(extra), d.Refs())
		if inputs, ok := in["inputs"].(map[string]any); ok {
			others := maps.Clone(inputs)
			maps.DeleteFunc(others, func(name string, _ any) bool { return masks[name] != "" })
			in["inputs"] = others
		}
		if containsMask(map[string]any(in), masks) {
			return nil, fmt.Errorf("it reads a string that contains the placeholder %s…%s of a secret input but did not come from that input", maskPrefix, maskSuffix)
		}
	}
	return x.evalData(name, d, extra)
}

// containsMask reports whether any string in v contains one of the masks.
func containsMask(v any, masks map[string]string) bool {
	switch x := v.(type) {
	case string:
		for _, mask := range masks {
			if strings.Contains(x, mask) {
				return true
			}
		}
	case []any:
		return slices.ContainsFunc(x, func(e any) bool { return containsMask(e, masks) })
	case map[string]any:
		for k, e := range x {
			if containsMask(k, masks) || containsMask(e, masks) {
				return true
			}
		}
	}
	return false
}

// Keeper returns the ID of the run under which this run's secret values are stored:
// the ancestor that a user started, or the run itself.
func (s *State) Keeper() string {
	if s.Parent != nil && s.Parent.Keeper != "" {
		return s.Parent.Keeper
	}
	return s.ID
}

// SecretsOfTask returns the masks in a task that a worker holds, and the ID of the
// run under which their values are stored.
func SecretsOfTask(d Definitions, s *State, task, worker string) (keeper string, masks []string) {
	x := &step{d: d.For(s), s: s, dryRun: true}
	t := s.taskByID(task)
	if t == nil || t.Worker != worker || t.Status != taskRunning && t.Status != taskCancelling {
		return "", nil
	}
	own := x.secretMasks()
	for _, name := range x.secretsReadBy(x.taskActivity(t).With) {
		masks = append(masks, own[name])
	}
	return s.Keeper(), masks
}

// SecretsToRetry returns the secret inputs that must be provided again to retry a
// finished run from a state, because their values were deleted. An empty from means
// the last state.
func SecretsToRetry(d Definitions, s *State, from string) []string {
	x := &step{d: d.For(s), s: s, dryRun: true, in: record.Input{Retry: &events.RetryRun{}}}
	if from == "" {
		from = x.lastNonFinalState()
	}
	return x.missingRetrySecrets(from)
}

// missingRetrySecrets returns the secret inputs that a retry from a state needs and
// that the command did not provide.
func (x *step) missingRetrySecrets(from string) []string {
	if !x.s.Done() {
		return nil
	}
	return slices.DeleteFunc(x.secretsReadBy(x.taskInputsFrom(from)), func(name string) bool { return x.in.Retry.Secrets[name] != "" })
}

// replaceSecrets stores the masks of secret values that were provided again.
func (x *step) replaceSecrets(given map[string]string) {
	if len(given) == 0 {
		return
	}
	x.s.Inputs = maps.Clone(x.s.Inputs)
	for name, mask := range given {
		if decl := x.d.Workflow.Spec.Inputs[name]; decl != nil && decl.Secret && MaskDigest(mask) != "" {
			x.s.Inputs[name] = mask
		}
	}
}

// taskInputsFrom returns the inputs of all tasks that can run from a state onward.
func (x *step) taskInputsFrom(from string) map[string]*workflows.Data {
	all := map[string]*workflows.Data{}
	add := func(with map[string]*workflows.Data) {
		for _, d := range with {
			all[fmt.Sprint(len(all))] = d
		}
	}
	states := x.statesReachableFrom(from)
	if last := x.d.Workflow.Spec.OnCancel; last != "" {
		states = append(states, x.statesReachableFrom(last)...)
	}
	for _, st := range slices.Clone(states) {
		for _, name := range st.Compensate {
			states = append(states, x.d.Workflow.Spec.States[name])
		}
	}
	for _, st := range states {
		for _, b := range st.Bodies() {
			add(b.With)
			if b.Deploy != nil {
				add(b.Deploy.With)
			}
			if b.Undo != nil {
				add(b.Undo.With)
			}
			if b.Workflow != nil {
				add(b.Workflow.Inputs)
			}
		}
	}
	for _, f := range x.d.Workflow.Spec.Finally {
		add(f.With)
	}
	return all
}
