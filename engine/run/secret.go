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

// The value of a secret input never comes here. Whoever starts a run puts a mask
// in its place, and keeps the value; everything that is decided, recorded and told
// has the mask. A worker that is granted a task gets the values of the masks that
// the definition of the task hands to it.

const maskBegin, maskEnd = "(secret ", ")"

// Mask is what stands for the value of a secret input, by a digest of it.
func Mask(digest string) string { return maskBegin + digest + maskEnd }

// MaskDigest gives the digest of a mask; "" for another text.
func MaskDigest(mask string) string {
	digest, ok := strings.CutPrefix(mask, maskBegin)
	digest, closed := strings.CutSuffix(digest, maskEnd)
	if !ok || !closed || digest == "" || strings.Trim(digest, "0123456789abcdef") != "" {
		return ""
	}
	return digest
}

// HideSecrets puts masks in the place of the values of a workflow's secret inputs, which
// it gives by their masks. What is wrong with a value is said without it.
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
		case !matches(decl.Pattern, value):
			return nil, nil, fmt.Errorf("secret input %q does not match the pattern %s", name, decl.Pattern)
		}
		m := mask(name, value)
		hidden[name], values[m] = m, value
	}
	return hidden, values, nil
}

// MissingSecrets lists the secret inputs that a workflow needs and a start does not give.
func MissingSecrets(wf *workflows.Workflow, inputs record.Values) (names []string) {
	for _, name := range sortedKeys(wf.Spec.Inputs) {
		if decl := wf.Spec.Inputs[name]; decl.Secret && decl.Default == nil && inputs[name] == nil {
			names = append(names, name)
		}
	}
	return names
}

// readMask takes the mask of a secret input.
func readMask(v any) (any, error) {
	if text, ok := v.(string); ok && (text == "" || MaskDigest(text) != "") {
		return text, nil
	}
	return nil, fmt.Errorf("a secret can come only from the user who starts the run or from another secret input")
}

// masks gives the masks that the run has, by the names of its inputs.
func (x *step) masks() map[string]string {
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

// secretsIn names the secret inputs that data reads.
func (x *step) secretsIn(all map[string]*workflows.Data) (names []string) {
	for name := range x.masks() {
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

// hand evaluates what is handed to a task or to another run. There a mask is a
// value, so none may come from elsewhere than the secret input: somebody could
// have read it, and have a task send it anywhere.
func (x *step) hand(name string, d *workflows.Data, extra map[string]any) (any, error) {
	if masks := x.masks(); masks != nil {
		in := record.Cut(x.lookup(extra), d.Refs())
		if inputs, ok := in["inputs"].(map[string]any); ok {
			others := maps.Clone(inputs)
			maps.DeleteFunc(others, func(name string, _ any) bool { return masks[name] != "" })
			in["inputs"] = others
		}
		if holds(map[string]any(in), masks) {
			return nil, fmt.Errorf("it reads a string that contains the placeholder %s…%s of a secret input but did not come from that input", maskBegin, maskEnd)
		}
	}
	return x.data(name, d, extra)
}

// holds reports whether a text with one of the masks is in a value.
func holds(v any, masks map[string]string) bool {
	switch x := v.(type) {
	case string:
		for _, mask := range masks {
			if strings.Contains(x, mask) {
				return true
			}
		}
	case []any:
		return slices.ContainsFunc(x, func(e any) bool { return holds(e, masks) })
	case map[string]any:
		for k, e := range x {
			if holds(k, masks) || holds(e, masks) {
				return true
			}
		}
	}
	return false
}

// Keeper is the run for which the values of this one's masks are kept: the one
// that a person has started.
func (s *State) Keeper() string {
	if s.Parent != nil && s.Parent.Keeper != "" {
		return s.Parent.Keeper
	}
	return s.ID
}

// SecretsOfTask gives the masks that stand for values in a task that a worker has, and
// the run for which the values are kept.
func SecretsOfTask(d Definitions, s *State, task, worker string) (keeper string, masks []string) {
	x := &step{d: d.For(s), s: s, mute: true}
	t := s.task(task)
	if t == nil || t.Worker != worker || t.Status != taskRunning && t.Status != taskCancelling {
		return "", nil
	}
	own := x.masks()
	for _, name := range x.secretsIn(x.activity(t).With) {
		masks = append(masks, own[name])
	}
	return s.Keeper(), masks
}

// SecretsToRetry lists the secret inputs that a run which has ended needs again to
// begin at a state: their values are gone. No state is the last one.
func SecretsToRetry(d Definitions, s *State, from string) []string {
	x := &step{d: d.For(s), s: s, mute: true, in: record.Input{Retry: &events.RetryRun{}}}
	if from == "" {
		from = x.lastState()
	}
	return x.secretsGone(from)
}

// secretsGone names the secret inputs that a run needs to begin again at a state,
// and that were not given with the command.
func (x *step) secretsGone(from string) []string {
	if !x.s.Done() {
		return nil
	}
	return slices.DeleteFunc(x.secretsIn(x.handedFrom(from)), func(name string) bool { return x.in.Retry.Secrets[name] != "" })
}

// takeSecrets takes the masks of values that were given anew.
func (x *step) takeSecrets(given map[string]string) {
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

// handedFrom gives all data that tasks may be handed from a state on.
func (x *step) handedFrom(from string) map[string]*workflows.Data {
	all := map[string]*workflows.Data{}
	add := func(with map[string]*workflows.Data) {
		for _, d := range with {
			all[fmt.Sprint(len(all))] = d
		}
	}
	states := x.ahead(from)
	if last := x.d.Workflow.Spec.OnCancel; last != "" {
		states = append(states, x.ahead(last)...)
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
