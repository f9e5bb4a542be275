package workflows

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/events/render"
)

// ToleratesFailure reports whether a parallel state can succeed although a branch
// failed, because the branch is optional or the state has minSuccesses.
func (s *State) ToleratesFailure(branch string) bool {
	b := s.Parallel[branch]
	return b != nil && (b.Optional || s.MinSuccesses > 0)
}

func describeMinimum(n int) string { return fmt.Sprintf("at least %d must succeed", n) }

// checkToleratedBranches checks optional and minSuccesses in a parallel state.
func (k *docChecker) checkToleratedBranches(w *Workflow, path string, s *State) {
	joinsAll := s.Join == "" || s.Join == "all"
	k.rejectZeroMinimum(w, path, s.MinSuccesses)
	switch {
	case s.MinSuccesses > 0 && !joinsAll:
		k.errorAtKey(path+".minSuccesses", "misplaced-key", "remove join or minSuccesses", "minSuccesses requires join: all, but join is %s", s.Join)
	case s.MinSuccesses > len(s.Parallel):
		k.errorAtValue(path+".minSuccesses", "too-large", "lower it, or add branches", "minSuccesses is %d, but the state has fewer branches (%d)", s.MinSuccesses, len(s.Parallel))
	}
	for _, b := range s.Branches() {
		switch at := Join(path+".parallel", b.Name) + ".optional"; {
		case b.Optional && !joinsAll:
			k.errorAtKey(at, "misplaced-key", "remove join or optional", "optional requires join: all, but join is %s", s.Join)
		case b.Optional && s.MinSuccesses > 0:
			k.errorAtKey(at, "misplaced-key", "remove minSuccesses or optional", "optional cannot be combined with minSuccesses, which lets any branch fail")
		}
	}
	tolerant := slices.ContainsFunc(sortedKeys(s.Parallel), s.ToleratesFailure)
	for i, r := range s.Gate {
		if r.Optional && !tolerant {
			k.errorAtKey(indexPath(path+".gate", i)+".optional", "misplaced-key", "remove it, or make a branch optional", "optional has no effect, because the state has no optional branch and no minSuccesses")
		}
	}
}

// rejectZeroMinimum reports minSuccesses: 0, which would silently mean all.
func (k *docChecker) rejectZeroMinimum(w *Workflow, path string, minimum int) {
	if _, given := w.Origin.Places[path+".minSuccesses"]; given && minimum == 0 {
		k.errorAtValue(path+".minSuccesses", "too-small", "remove it to require all", "minSuccesses must be at least 1")
	}
}

// checkEnoughMembers checks minSuccesses against a known number of members.
func (k *docChecker) checkEnoughMembers(path string, f *ForEach, members int) {
	if f.MinSuccesses > members {
		k.errorAtValue(path+".minSuccesses", "too-large", "lower it, or add members", "minSuccesses is %d, but forEach has %s", f.MinSuccesses, render.Count(members, "member"))
	}
}

// checkToleratedRead reports a read of a branch or member that may have failed in a
// state that succeeded. It returns whether it did.
func (r *readChecker) checkToleratedRead(path string, read Read, s *State) bool {
	if len(read.Path) < 2 {
		return false
	}
	part := read.Path[1]
	tolerated := s.ToleratesFailure(part) || s.ForEach != nil && s.ForEach.MinSuccesses > 0 && part != "*"
	isPart := func(p []string) bool { return len(p) > 1 && p[0] == s.Name && (p[1] == part || p[1] == "*") }
	if !tolerated || read.When.isRuledOut(assumptions{absent: isPart}) {
		return false
	}
	r.reportMissing(path, read, fmt.Sprintf("%s.%s may have no outputs, because %[1]s can succeed without it", s.Name, part), "")
	return true
}

// warnRequiredByGate warns about gate conditions that fail whenever an optional branch
// does.
func (r *readChecker) warnRequiredByGate(s *State) {
	for i, condition := range s.Gate {
		path := indexPath(Join("spec.states", s.Name)+".gate", i) + ".require"
		for _, read := range r.graph.reading.readsOf(condition.Require) {
			if !condition.Optional && s.ToleratesFailure(read.Path[0]) {
				message := fmt.Sprintf("gate %q fails if branch %q fails, because it reads its outputs", condition.Name, read.Path[0])
				r.errorAtRead(path, read, "gate-needs-branch", message, "set optional: true on the condition to skip it in that case").Warning = true
				break
			}
		}
	}
}
