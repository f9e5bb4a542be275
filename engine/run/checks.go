package run

import (
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// The states that follow a deployment in the same environment, such as smoke tests,
// act as checks of that deployment. If one of them does not succeed, the artifact
// does not count as having succeeded in the environment.

// recordChecks records the outcome of the current state as a check result for each
// environment that the state used. next is the state that the run enters next.
func (x *step) recordChecks(outcome string, err *events.TaskError, next string) {
	if isOutdated(outcome, err) || len(x.s.Tracked) == 0 {
		return
	}
	gateFailed := err != nil && (err.Code == events.CodeGate || err.Code == events.CodeRuleError)
	if outcome == events.Succeeded && x.rejectsResult(next) {
		outcome, gateFailed = events.Failed, true
	}
	for _, env := range sortedKeys(x.s.Tracked) {
		worked, failed, tolerated := false, false, false
		for _, t := range x.s.Tasks {
			if t.Env != env || t.Of != "" {
				continue
			}
			if !gateFailed && !x.isCanceling() && x.isFailedOptionalBranch(t) {
				continue // an optional branch is not a check, and its failure cannot pass one
			}
			if outcome == events.Succeeded && x.isToleratedBranch(x.currentState(), t) {
				tolerated = tolerated || !t.Deploys
				continue
			}
			worked = true
			if t.Deploys { // a failed deployment does not count against the artifact that was deployed before it
				failed = failed || t.Outcome == events.Succeeded && (gateFailed || x.isCanceling())
			} else {
				failed = failed || t.Outcome != events.Succeeded || gateFailed || x.isCanceling()
			}
		}
		switch {
		case failed && outcome != events.Succeeded, tolerated && !worked: // successes in other environments prove nothing about this one
			x.failChecks(env)
		case worked && outcome == events.Succeeded:
			x.passChecks(env)
		}
	}
}

// rejectsResult reports whether a transition has acted like a gate on the result of
// the current state: it leads only to failure, although another transition could
// have led to success.
func (x *step) rejectsResult(next string) bool {
	return x.s.Leaving == nil && next != "" && slices.ContainsFunc(x.currentState().Arms(), func(arm *workflows.Transition) bool {
		return arm.Takes(events.Succeeded) && arm.To != next && x.canSucceed(arm.To, map[string]bool{})
	}) && !x.canSucceed(next, map[string]bool{})
}

// canSucceed reports whether a run can still succeed after entering a state.
func (x *step) canSucceed(name string, seen map[string]bool) bool {
	st := x.d.Workflow.Spec.States[name]
	if st == nil || seen[name] {
		return false
	}
	if seen[name] = true; st.Final != "" {
		return st.Final == events.Succeeded
	}
	endsHere := true // a state without a matching transition ends the run with its outcome
	for _, arm := range st.Arms() {
		if x.canSucceed(arm.To, seen) {
			return true
		}
		endsHere = endsHere && (arm.When != nil || !arm.Takes(events.Succeeded))
	}
	for _, arm := range st.Events {
		if x.canSucceed(arm.To, seen) {
			return true
		}
	}
	return endsHere
}

// recordFailedBranches records failed branches as failed checks before their locks
// are released early.
func (x *step) recordFailedBranches() {
	for _, t := range x.s.Tasks {
		if x.isTracking(t.Env) && !t.Deploys && t.Of == "" && (t.Outcome == events.Failed || t.Outcome == events.TimedOut) && !x.isFailedOptionalBranch(t) {
			x.failChecks(t.Env)
		}
	}
}

func (x *step) failChecks(env string) {
	artifacts := x.deployedArtifacts(env)
	if len(artifacts) == 0 {
		return
	}
	if !slices.Contains(x.s.FailedChecks[env], x.s.At) {
		setEntry(&x.s.FailedChecks, env, append(slices.Clip(x.s.FailedChecks[env]), x.s.At))
	}
	for _, artifact := range artifacts {
		x.setCheck(env, artifact, true, false)
		x.forgetProofs(env, artifact)
	}
}

// passChecks makes the deployed artifacts count as succeeded again once every state
// that failed in the environment has succeeded on a later visit.
func (x *step) passChecks(env string) {
	if !slices.Contains(x.s.FailedChecks[env], x.s.At) {
		return
	}
	x.s.FailedChecks[env] = slices.DeleteFunc(slices.Clone(x.s.FailedChecks[env]), func(state string) bool { return state == x.s.At })
	if len(x.s.FailedChecks[env]) > 0 {
		return
	}
	delete(x.s.FailedChecks, env)
	for _, artifact := range x.deployedArtifacts(env) {
		x.setCheck(env, artifact, false, true)
	}
}

// setCheck sets the check result for an artifact that is reported to the environment
// when the lock is released.
func (x *step) setCheck(env, artifact string, failed, passed bool) {
	update := func(list []string, listed bool) []string {
		list = slices.DeleteFunc(slices.Clone(list), func(a string) bool { return SameArtifact(a, artifact) })
		if listed {
			return append(list, artifact)
		}
		if len(list) == 0 {
			return nil
		}
		return list
	}
	tracked := x.s.Tracked[env]
	tracked.Checks = record.Verification{Failed: update(tracked.Checks.Failed, failed), Passed: update(tracked.Checks.Passed, passed)}
	x.s.Tracked[env] = tracked
}

// forgetProofs deletes the proofs that an artifact succeeded in an environment. The
// environment still responds to pending requests.
func (x *step) forgetProofs(env, artifact string) {
	maps.DeleteFunc(x.s.Proofs, func(_ string, p *record.Proof) bool {
		return p.Environment == env && SameArtifact(p.Artifact, artifact) && (p.Soak == 0 || p.Proven)
	})
}

// deployedArtifacts returns the artifacts that the run has deployed to an
// environment and has not replaced itself.
func (x *step) deployedArtifacts(env string) (artifacts []string) {
	var newer []record.Artifact
	for _, e := range slices.Backward(x.s.Effects) {
		if !e.Deploys || e.Env != env || e.Status != effectDone {
			continue
		}
		named := e.Named
		if len(named) == 0 {
			named = map[string]string{"": e.Artifact}
		}
		for _, name := range sortedKeys(named) {
			a := x.artifactIn(env, name, named[name])
			if !slices.ContainsFunc(newer, func(n record.Artifact) bool { return SameSlot(n, a) }) {
				newer, artifacts = append(newer, a), append(artifacts, a.Ref)
			}
		}
	}
	return artifacts
}
