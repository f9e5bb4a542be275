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

// retryRun restarts a finished or held run at a state. The run keeps its ID and the
// definition that it started with. Visit numbers keep increasing, so new work is
// never confused with earlier work.
func (x *step) retryRun(r *events.RetryRun) {
	if !x.isAllowed(workflows.ActRunRetry) {
		x.rejectCommand(events.CommandRefused, events.CodeDenied, x.senderDeniedText("retry runs of "+x.s.Workflow))
		return
	}
	from := r.From
	if from == "" {
		from = x.lastNonFinalState()
	}
	lost := x.deletedTargetReason(from)
	x.findNewerDeployments(from)
	if before := x.soleUnpassedApproval(from); r.Ask && before != "" {
		from = before
		x.findNewerDeployments(from)
	}
	if why := cmp.Or(x.retryBlockedReason(from), lost); why != "" {
		x.rejectCommand(events.CommandRefused, events.CodeConflict, why)
		return
	}
	x.replaceSecrets(r.Secrets)
	x.s.Retried, x.s.Orders = true, nil
	x.resetRedeploy()
	if x.s.Back = x.newerDeploymentsText(); x.s.Back != "" {
		x.s.RolledBackBy, x.s.Starter = x.in.By, nil
		x.recordStarterNames()
	}
	x.dropOutdatedApprovals()
	x.emit(events.RunRetried, events.Happening{State: x.s.At, To: from, By: x.in.By, Reason: r.Reason})
	if x.s.Done() {
		x.reopenRun()
		x.enterWithKey(from)
		return
	}
	x.s.Leaving = &Leaving{To: from, By: x.in.By}
	x.stopWork()
}

// deletedTargetReason returns an error message if a state deploys to an environment
// that no longer exists, or "".
func (x *step) deletedTargetReason(from string) string {
	st := x.d.Workflow.Spec.States[from]
	if st == nil {
		return ""
	}
	for _, b := range st.Bodies() {
		if d := b.Rollout(); d != nil && d.Resume == "" && !strings.Contains(d.Environment, "${{") && x.d.Now.Environment(d.Environment) == nil {
			return x.describeEnvironment(d.Environment) + " no longer exists; define it again first"
		}
	}
	return ""
}

// retryBlockedReason returns why the run cannot be retried from a state, or "".
func (x *step) retryBlockedReason(from string) string {
	st := x.d.Workflow.Spec.States[from]
	switch {
	case !x.s.Done() && (x.s.Held == nil || x.s.Phase != phaseRunning):
		return "the run is still active; only a run that has ended or is stuck can be retried"
	case !x.s.Done() && x.isCanceling():
		return "the run is being canceled by " + x.s.Cancel.By
	case !x.s.Done() && x.isPaused():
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
	if gone := x.missingRetrySecrets(from); len(gone) > 0 {
		return fmt.Sprintf("secret inputs are deleted when a run ends; provide %s again", joinWords(gone))
	}
	if missing := x.missingOutputs(from); len(missing) > 0 {
		return fmt.Sprintf("%s needs the outputs of %s, which this run does not have; retry from an earlier state", from, joinWords(missing))
	}
	if why := x.unpassedGuardReason(from); why != "" && x.isExpedited() {
		return "a rollback that skipped its approvals cannot be retried; request a new rollback"
	} else if why != "" {
		return why + prefixIfSet("; ", x.newerDeploymentsText())
	}
	if why := x.missingPrerequisiteReason(from); why != "" {
		return why
	}
	if err := x.checkInvariants(from, ""); err != nil {
		return err.Error()
	}
	return ""
}

// soleUnpassedApproval returns the one approval state that guards every path to a
// state and has not been approved for the current content, or "".
func (x *step) soleUnpassedApproval(name string) string {
	if st := x.d.Workflow.Spec.States[name]; st == nil {
		return ""
	}
	if names := x.unpassedGuards(name); len(names) == 1 && x.d.Workflow.Spec.States[names[0]].Approval != nil {
		return names[0]
	}
	return ""
}

// unpassedGuardReason describes the unpassed gates or approvals that guard every
// path to a state, or returns "". Permission to retry must not allow a user to
// bypass them.
func (x *step) unpassedGuardReason(name string) string {
	names := x.unpassedGuards(name)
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

// gateAllowsRetry reports whether a run may be retried from the state to without
// passing a gate again. That is allowed if the gate passed when it was last
// evaluated and no state before the gate has run again, or if the run has reached
// the state to since.
func (x *step) gateAllowsRetry(gate, to string) bool {
	since, staleResults := false, false
	for _, p := range slices.Backward(x.s.Path) {
		switch {
		case p.State == gate:
			return since || !staleResults && p.Outcome == events.Succeeded
		case p.State == to:
			since = since || !staleResults
		case dominates(x.d.Workflow, p.State, gate):
			staleResults = true // the gate evaluated results that have since been replaced
		}
	}
	return false
}

// unpassedGuards returns the missing approvals and unpassed gates that together
// block every path to a state. It returns nil if a path avoids them.
func (x *step) unpassedGuards(name string) []string {
	missing := map[string]bool{}
	for _, st := range x.d.Workflow.Ordered() {
		given := slices.ContainsFunc(x.s.Given, func(a *Approval) bool {
			return a.State == st.Name && !a.Implicit && x.isApprovalCurrent(a) && !x.needsRevote(a)
		})
		if st.Name != name && (st.Approval != nil && !given || len(st.Gate) > 0 && !x.gateAllowsRetry(st.Name, name)) {
			missing[st.Name] = true
		}
	}
	w, starts := x.d.Workflow, entryStates(x.d.Workflow)
	if len(missing) == 0 || canReach(w, starts, name, missing) {
		return nil
	}
	var first []string // the guards that lead to the state and are reachable without passing another guard
	for _, approval := range sortedKeys(missing) {
		others := maps.Clone(missing)
		delete(others, approval)
		if canReach(w, starts, approval, others) && canReach(w, []string{approval}, name, nil) {
			first = append(first, approval)
		}
	}
	return first
}

// isApprovalCurrent reports whether an approval still covers the current content.
func (x *step) isApprovalCurrent(a *Approval) bool {
	content, _ := x.approvalContent(a)
	return content == a.Content && !x.isApprovalOutdated(a)
}

// reopenRun makes a finished run active again. Its emergency overrides end, and
// environments whose lock it still holds must pass the entry checks again.
func (x *step) reopenRun() {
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
		setEntry(&x.s.Anew, env, true)
	}
	x.s.Tasks = pendingNotifications(x.s.Tasks)
}

// lastNonFinalState returns the last state that the run visited, ignoring final
// states.
func (x *step) lastNonFinalState() string {
	for _, p := range slices.Backward(x.s.Path) {
		if st := x.d.Workflow.Spec.States[p.State]; st != nil && st.Final == "" {
			return p.State
		}
	}
	if x.s.Key != nil { // the run ended while waiting for its key
		return x.s.Key.Then
	}
	return ""
}

// missingOutputs returns the states whose outputs the named state reads but the run
// does not have. It considers only states that must run before the named one.
func (x *step) missingOutputs(name string) []string {
	var missing []string
	for _, read := range referencedNames(x.d.Workflow.Spec.States[name]) {
		if read == name || x.d.Workflow.Spec.States[read] == nil || !dominates(x.d.Workflow, read, name) {
			continue
		}
		if _, there := x.stateOutputs(read); !there && !slices.Contains(missing, read) {
			missing = append(missing, read)
		}
	}
	slices.Sort(missing)
	return missing
}

// dominates reports whether every path to the state to passes through the state
// through.
func dominates(w *workflows.Workflow, through, to string) bool {
	return !canReach(w, entryStates(w), to, map[string]bool{through: true})
}

// entryStates returns the states at which execution can start.
func entryStates(w *workflows.Workflow) []string { return []string{w.Spec.Initial, w.Spec.OnCancel} }

// canReach reports whether a path leads from one of the states in from to the state
// to without passing a state in avoid.
func canReach(w *workflows.Workflow, from []string, to string, avoid map[string]bool) bool {
	seen, next := map[string]bool{}, slices.Clone(from)
	maps.Copy(seen, avoid)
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

// referencedNames returns the top-level names that a state's expressions read before
// it is left.
func referencedNames(st *workflows.State) []string {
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
	if of := kindOf(st).expressions; of != nil {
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

// A retry may restore a version that another run has since replaced. This is treated
// like any other deployment: votes cast before the newer version went live did not
// cover removing it, so approval is requested again.

// findNewerDeployments collects what other runs have deployed since this run
// started, in the environments that are reachable from a state.
func (x *step) findNewerDeployments(from string) {
	x.newerDeployments = map[string]*record.Deployment{}
	for _, env := range targetEnvironments(x.d.Now, x.statesReachableFrom(from)) {
		live := x.in.Live[env]
		if live == nil || live.Run == x.s.ID || live.At <= x.s.StartedAt || slices.ContainsFunc(x.artifactsToDeploy(env), func(a string) bool { return SameArtifact(a, live.Artifact) }) {
			continue
		}
		x.newerDeployments[env] = live
	}
}

// statesReachableFrom returns a state and all states that it can lead to.
func (x *step) statesReachableFrom(from string) []*workflows.State {
	var states []*workflows.State
	for _, st := range x.d.Workflow.Ordered() {
		if canReach(x.d.Workflow, []string{from}, st.Name, nil) {
			states = append(states, st)
		}
	}
	return states
}

// isApprovalOutdated reports whether a newer version went live after an approval was
// given.
func (x *step) isApprovalOutdated(a *Approval) bool {
	given := a.AskedAt
	for _, d := range a.Said {
		given = max(given, d.At)
	}
	for env, live := range x.newerDeployments {
		if live.At > given && (len(a.Envs) == 0 || slices.Contains(a.Envs, env)) {
			return true
		}
	}
	return false
}

// dropOutdatedApprovals deletes the completed approvals that are outdated.
func (x *step) dropOutdatedApprovals() {
	for _, a := range x.s.Given {
		for _, d := range activeDecisions(a.Said, events.Approve, x.now) {
			if x.isApprovalOutdated(a) {
				x.emitStaleVote(a, d, []string{x.newerDeploymentsText()})
			}
		}
	}
	x.s.Given = slices.DeleteFunc(x.s.Given, x.isApprovalOutdated)
}

// newerDeploymentsText describes the newer deployments that a retry would replace,
// or returns "".
func (x *step) newerDeploymentsText() string {
	var there []string
	for _, env := range sortedKeys(x.newerDeployments) {
		there = append(there, fmt.Sprintf("%s from run %s in %s", abbreviate(x.newerDeployments[env].Artifact), x.newerDeployments[env].Run, x.d.Now.Called(env)))
	}
	if len(there) == 0 {
		return ""
	}
	return "this is a rollback that would replace newer deployments: " + joinWords(there)
}
