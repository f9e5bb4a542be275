package workflows

import "strings"

// compensateState is the stateBehavior of a state that undoes other states.
type compensateState struct{ *State }

func (s compensateState) kind() string       { return "compensate" }
func (s compensateState) outcomes() []string { return []string{"succeeded", "failed", "cancelled"} }
func (s compensateState) summary() []string {
	return []string{"undo " + strings.Join(s.Compensate, ", ")}
}

// check verifies that each listed state can be undone.
func (s compensateState) check(k *docChecker, w *Workflow, path string) {
	path += ".compensate"
	if len(s.Compensate) == 0 {
		k.errorAtKey(path, "too-few", "list the states to undo", "compensate must not be empty")
	}
	seen := map[string]bool{}
	for i, name := range s.Compensate {
		at := indexPath(path, i)
		if !requireKnownKey(k, at, refState, name, w.Spec.States) {
			continue
		}
		if seen[name] {
			k.errorAtValue(at, "repeated-name", "list each state once; they are undone in reverse order of execution", "%q is listed twice", name)
		}
		seen[name] = true
		switch of := w.Spec.States[name]; {
		case of.Rollout() != nil && of.Rollout().Resume != "":
			k.errorAtValue(at, "nothing-to-undo", "list "+of.Rollout().Resume+", which started it", "state %q only resumes a %s", name, rolloutNoun(&of.Body))
		case !isUndoable(of):
			hint := "only a deploy, a release, or a task with undo can be undone"
			if of.Kind() == "task" {
				hint = "add undo: {task: …}"
			}
			k.errorAtValue(at, "nothing-to-undo", hint, "state %q cannot be undone", name)
		}
	}
}

// isUndoable reports whether any body of a state can be undone.
func isUndoable(s *State) bool {
	for _, b := range s.Bodies() {
		if b.Rollout() != nil || b.Undo != nil {
			return true
		}
	}
	return false
}
