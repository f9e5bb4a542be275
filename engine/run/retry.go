package run

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// retry lets a run that has ended, or is held, begin again at a state: the
// same run, with the definition that it was started with. Visits go on, so
// nothing that is done anew is taken for what was done before.
func (x *step) retry(r *events.RetryRun) {
	if !x.may(workflows.ActRunRetry) {
		x.refuse(events.CommandRefused, events.CodeDenied, x.denied("retry runs of "+x.s.Workflow))
		return
	}
	from := r.From
	if from == "" {
		from = x.lastState()
	}
	lost := x.lostPlace(from)
	x.findNewer(from)
	if before := x.shutApproval(from); r.Ask && before != "" {
		from = before
		x.findNewer(from)
	}
	if why := cmp.Or(x.cannotRetry(from), lost); why != "" {
		x.refuse(events.CommandRefused, events.CodeConflict, why)
		return
	}
	x.takeSecrets(r.Secrets)
	x.s.Retried, x.s.Orders = true, nil
	x.resetRedeploy()
	if x.s.Back = x.newerText(); x.s.Back != "" {
		x.s.RolledBackBy, x.s.Starter = x.in.By, nil
		x.knowStarter()
	}
	x.forgetGiven()
	x.emit(events.RunRetried, events.Happening{State: x.s.At, To: from, By: x.in.By, Reason: r.Reason})
	if x.s.Done() {
		x.revive()
		x.enterWithKey(from)
		return
	}
	x.s.Leaving = &Leaving{To: from, By: x.in.By}
	x.stopWork()
}

// lostPlace says which environment a state deploys to that is not defined any more, or "".
func (x *step) lostPlace(from string) string {
	st := x.d.Workflow.Spec.States[from]
	if st == nil {
		return ""
	}
	for _, b := range st.Bodies() {
		if d := b.Rollout(); d != nil && d.Resume == "" && !strings.Contains(d.Environment, "${{") && x.d.Now.Environment(d.Environment) == nil {
			return x.named(d.Environment) + " no longer exists; define it again first"
		}
	}
	return ""
}

// cannotRetry says why the run cannot begin again at a state, or "".
func (x *step) cannotRetry(from string) string {
	st := x.d.Workflow.Spec.States[from]
	switch {
	case !x.s.Done() && (x.s.Held == nil || x.s.Phase != phaseRunning):
		return "the run is still active; only a run that has ended or is stuck can be retried"
	case !x.s.Done() && x.cancelling():
		return "the run is being canceled by " + x.s.Cancel.By
	case !x.s.Done() && x.paused():
		return "the run is paused; resume it first"
	case x.s.Done() && x.s.Parent != nil:
		return fmt.Sprintf("this is a child run, and its parent %s has already used its outcome; retry the parent instead", x.s.Parent.Run)
	case from == "":
		return "the run never entered a state; start a new run"
	case st == nil:
		return fmt.Sprintf("workflow %s has no state %q", x.s.Workflow, from)
	case st.Final != "":
		return fmt.Sprintf("%s is a final state; choose another one", from)
	}
	if gone := x.secretsGone(from); len(gone) > 0 {
		return fmt.Sprintf("secret inputs are deleted when a run ends; provide %s again", joinWords(gone))
	}
	if missing := x.missingFor(from); len(missing) > 0 {
		return fmt.Sprintf("%s needs the outputs of %s, which this run does not have; retry from an earlier state", from, joinWords(missing))
	}
	if why := x.shutBefore(from); why != "" && x.expedited() {
		return "a rollback that skipped its approvals cannot be retried; request a new rollback"
	} else if why != "" {
		return why + prefixed("; ", x.newerText())
	}
	if err := x.forbidden(from, ""); err != nil {
		return err.Error()
	}
	return ""
}

// shutApproval is the one approval that every way to a state leads through and
// that was not given for what stands now, or "".
func (x *step) shutApproval(name string) string {
	if st := x.d.Workflow.Spec.States[name]; st == nil {
		return ""
	}
	if names := x.shut(name); len(names) == 1 && x.d.Workflow.Spec.States[names[0]].Approval != nil {
		return names[0]
	}
	return ""
}

// shutBefore says what every way to a state leads through and has let nothing
// pass, or "": who may retry must not get past it.
func (x *step) shutBefore(name string) string {
	names := x.shut(name)
	gate := func(n string) bool { return x.d.Workflow.Spec.States[n].Approval == nil }
	switch {
	case len(names) == 0:
		return ""
	case len(names) == 1 && gate(names[0]):
		return fmt.Sprintf("every path to %s goes through the gate in %s, which failed; retry from there", name, names[0])
	case len(names) == 1:
		return fmt.Sprintf("every path to %s goes through the approval in %s, which was not given for the current content; retry from there", name, names[0])
	case slices.ContainsFunc(names, gate):
		return fmt.Sprintf("every path to %s goes through one of %s, and the run passed none of them; retry from an earlier state", name, joinWords(names))
	}
	return fmt.Sprintf("every path to %s goes through one of the approvals %s, and none was given for the current content; retry from an earlier state", name, joinWords(names))
}

// passed reports whether a gate lets a run begin again at a state: it held
// when it was last judged, and nothing that comes before it was done anew; or
// the run has been led to that state since.
func (x *step) passed(gate, to string) bool {
	since, anew := false, false
	for _, p := range slices.Backward(x.s.Path) {
		switch {
		case p.State == gate:
			return since || !anew && p.Outcome == events.Succeeded
		case p.State == to:
			since = since || !anew
		case dominates(x.d.Workflow, p.State, gate):
			anew = true // what was judged is not what there is now
		}
	}
	return false
}

// shut are approvals that nobody has given and gates that have not held, one of
// which every way to a state leads through; none where there is another way.
func (x *step) shut(name string) []string {
	missing := map[string]bool{}
	for _, st := range x.d.Workflow.Ordered() {
		given := slices.ContainsFunc(x.s.Given, func(a *Approval) bool { return a.State == st.Name && !a.Implicit && x.stands(a) && !x.vacant(a) })
		if st.Name != name && (st.Approval != nil && !given || len(st.Gate) > 0 && !x.passed(st.Name, name)) {
			missing[st.Name] = true
		}
	}
	w, starts := x.d.Workflow, beginnings(x.d.Workflow)
	if len(missing) == 0 || reaches(w, starts, name, missing) {
		return nil
	}
	var first []string // of those that lead there, each that is come to before any other
	for _, approval := range sortedKeys(missing) {
		others := maps.Clone(missing)
		delete(others, approval)
		if reaches(w, starts, approval, others) && reaches(w, []string{approval}, name, nil) {
			first = append(first, approval)
		}
	}
	return first
}

// stands reports whether an approval is for what there is now.
func (x *step) stands(a *Approval) bool {
	content, _ := x.content(a)
	return content == a.Content && !x.outdated(a)
}

// revive makes a run that has ended one that goes on. Broken glass was for what
// it did before, and what is still its own is entered as if it were not.
func (x *step) revive() {
	x.s.Phase, x.s.Outcome, x.s.Error, x.s.EndedAt, x.s.Outputs = phaseRunning, "", nil, 0, nil
	x.s.Cancel, x.s.Paused, x.s.Undoing, x.s.Held = nil, nil, nil, nil
	for i, g := range x.s.Broken {
		if g.Whole == 0 {
			x.s.Broken[i] = new(*g)
			x.s.Broken[i].Whole = x.now
		}
	}
	x.s.Glass, x.s.Doors = nil, nil
	for env := range x.s.Grants {
		set(&x.s.Anew, env, true)
	}
	x.s.Tasks = keepDetached(x.s.Tasks)
}

// lastState is the last state that the run was in and that is no end.
func (x *step) lastState() string {
	for _, p := range slices.Backward(x.s.Path) {
		if st := x.d.Workflow.Spec.States[p.State]; st != nil && st.Final == "" {
			return p.State
		}
	}
	if x.s.Key != nil { // it ended while it waited for its key
		return x.s.Key.Then
	}
	return ""
}

// missingFor lists the states whose outputs a state reads, that must have run
// before it, and whose outputs are not there.
func (x *step) missingFor(name string) []string {
	var missing []string
	for _, read := range reads(x.d.Workflow.Spec.States[name]) {
		if read == name || x.d.Workflow.Spec.States[read] == nil || !dominates(x.d.Workflow, read, name) {
			continue
		}
		if _, there := x.results(read); !there && !slices.Contains(missing, read) {
			missing = append(missing, read)
		}
	}
	slices.Sort(missing)
	return missing
}

// dominates reports whether every way to a state leads through another one.
func dominates(w *workflows.Workflow, through, to string) bool {
	return !reaches(w, beginnings(w), to, map[string]bool{through: true})
}

// beginnings are the states at which a run may begin to walk.
func beginnings(w *workflows.Workflow) []string { return []string{w.Spec.Initial, w.Spec.OnCancel} }

// reaches reports whether a way leads from one of some states to another one
// that is not through others.
func reaches(w *workflows.Workflow, from []string, to string, not map[string]bool) bool {
	seen, next := map[string]bool{}, slices.Clone(from)
	maps.Copy(seen, not)
	for len(next) > 0 {
		name := next[0]
		next = next[1:]
		st := w.Spec.States[name]
		if seen[name] || st == nil {
			continue
		}
		if name == to {
			return true
		}
		seen[name] = true
		for _, arm := range st.Arms() {
			next = append(next, arm.To)
		}
		for _, arm := range st.Events {
			next = append(next, arm.To)
		}
	}
	return false
}

// reads lists the names that a state reads before it is left.
func reads(st *workflows.State) []string {
	var names []string
	see := func(refs [][]string) {
		for _, r := range refs {
			names = append(names, r[0])
		}
	}
	data := func(m map[string]*workflows.Data) {
		for _, d := range m {
			see(d.Refs())
		}
	}
	for _, b := range st.Bodies() {
		data(b.With)
		if b.Deploy != nil {
			see(b.Deploy.Artifact.Refs())
			data(b.Deploy.Artifacts)
			data(b.Deploy.With)
		}
		if b.Workflow != nil {
			data(b.Workflow.Inputs)
		}
	}
	var exprs []*workflows.Expr
	if of := kindOf(st).reads; of != nil {
		exprs = of(st)
	}
	for _, a := range st.Approvals() {
		exprs = append(exprs, a.Rule, a.Reject, a.Auto)
	}
	for _, t := range st.Transitions {
		exprs = append(exprs, t.When)
	}
	for _, e := range exprs {
		if e != nil && e.Program != nil {
			see(e.Program.Refs())
		}
	}
	return names
}

// A run that begins again may bring back what another run has replaced since.
// That is a deployment like any other: what people said before the newer one
// went live is not about taking it away, and they are asked again.

// findNewer finds what other runs have brought to the environments that lie
// before this one.
func (x *step) findNewer(from string) {
	x.newer = map[string]*record.Deployment{}
	for _, env := range entered(x.d.Now, x.ahead(from)) {
		live := x.in.Live[env]
		if live == nil || live.Run == x.s.ID || live.At <= x.s.StartedAt || slices.ContainsFunc(x.artifactsFor(env), func(a string) bool { return SameArtifact(a, live.Artifact) }) {
			continue
		}
		x.newer[env] = live
	}
}

// ahead are a state and those that it can lead to.
func (x *step) ahead(from string) []*workflows.State {
	var states []*workflows.State
	for _, st := range x.d.Workflow.Ordered() {
		if reaches(x.d.Workflow, []string{from}, st.Name, nil) {
			states = append(states, st)
		}
	}
	return states
}

// outdated reports whether something newer went live after an approval was given.
func (x *step) outdated(a *Approval) bool {
	given := a.AskedAt
	for _, d := range a.Said {
		given = max(given, d.At)
	}
	for env, live := range x.newer {
		if live.At > given && (len(a.Envs) == 0 || slices.Contains(a.Envs, env)) {
			return true
		}
	}
	return false
}

// forgetGiven drops the approvals that are outdated.
func (x *step) forgetGiven() {
	for _, a := range x.s.Given {
		for _, d := range inForce(a.Said, events.Approve, x.now) {
			if x.outdated(a) {
				x.wordStale(a, d, []string{x.newerText()})
			}
		}
	}
	x.s.Given = slices.DeleteFunc(x.s.Given, x.outdated)
}

// newerText says what the run would replace.
func (x *step) newerText() string {
	var there []string
	for _, env := range sortedKeys(x.newer) {
		there = append(there, fmt.Sprintf("%s from run %s in %s", shortText(x.newer[env].Artifact), x.newer[env].Run, x.d.Now.Called(env)))
	}
	if len(there) == 0 {
		return ""
	}
	return "this is a rollback that would replace newer deployments: " + joinWords(there)
}
