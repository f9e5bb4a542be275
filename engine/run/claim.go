package run

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// workerRolledBack reports whether the worker says that it reverted its own changes.
func workerRolledBack(r events.Result) bool {
	b, _ := r.Facts["undone"].(bool)
	return b
}

// isCleanFailure reports whether a worker reported a deploy attempt as failed, which
// by the worker contract means that the environment is unchanged. An attempt that
// failed only because its result was invalid did deploy, so it does not count.
func isCleanFailure(r events.Result) bool {
	if r.Outcome != events.Failed {
		return false
	}
	switch r.Error.Code {
	case events.CodeBadOutputs, events.CodeBadResult, events.CodeResultLarge:
		return false
	}
	return true
}

// wasInterrupted reports whether an outcome means that the work was stopped before
// it finished.
func wasInterrupted(outcome string) bool {
	return outcome == events.Inconclusive || outcome == events.TimedOut || outcome == events.Cancelled
}

// coreVersionCommandUnlock is the first core version whose runs release the lock
// after a worker has stopped a command.
const coreVersionCommandUnlock = 18

// isStoppedCommand reports whether a worker stopped a task of the built-in kind
// command, at its timeout or after a cancellation, and the task does not ask to keep
// the lock. An inconclusive command does not count, because it may still be running.
func (x *step) isStoppedCommand(t *Task, r events.Result) bool {
	return x.s.Core >= coreVersionCommandUnlock && x.isCommandTask(t) && !t.KeepsLock && r.Outcome != events.Inconclusive
}

// isCommandTask reports whether a task has the built-in kind command.
func (x *step) isCommandTask(t *Task) bool {
	kind := x.d.Kinds[t.Kind]
	return t.Kind == "command" && kind != nil && kind.Origin.Digest == ""
}

// recordEnvironmentResult records what an attempt left in its environment: a
// deployment, or an unknown state.
func (x *step) recordEnvironmentResult(t *Task, r events.Result, outputs record.Values) {
	if x.s.Grants[t.Env] == 0 {
		return
	}
	unknown := fmt.Sprintf("%s %s, so the deployed version is unknown", t.Path, render.Outcome(r.Outcome))
	switch {
	case !t.Deploys:
		if t.Runs != events.RunsOnce || workerRolledBack(r) || !wasInterrupted(r.Outcome) || x.isStoppedCommand(t, r) {
			return
		}
		if versionKnown := x.s.Kept[t.Env] == "" || x.s.HalfDone[t.Env]; versionKnown && x.isRunTask(t) {
			x.s.keepLock(t.Env, t.Path, fmt.Sprintf("%s %s, so its work may be half done", t.Path, render.Outcome(r.Outcome)))
			setEntry(&x.s.HalfDone, t.Env, true)
		} else {
			x.s.keepLock(t.Env, t.Path, unknown)
		}
	case t.Of != "": // the task is an undo, whose result handleUndoEnd records
	case r.Outcome == events.Succeeded && t.Roll != nil: // completeRollout records the deployment after the last step
		x.s.stopKeepingLock(t.Env)
	case r.Outcome == events.Succeeded:
		x.recordDeployed(t, outputs)
	case workerRolledBack(r):
	case isCleanFailure(r): // a clean failure leaves the environment unchanged
	default:
		x.s.keepLock(t.Env, t.Path, unknown)
	}
}

// recordDeployed records a completed deployment.
func (x *step) recordDeployed(t *Task, outputs record.Values) {
	artifact, _ := outputs["artifact"].(string)
	url, _ := outputs["url"].(string)
	x.s.stopKeepingLock(t.Env) // the contents of the environment are known again
	x.s.Back = ""
	delete(x.s.FailedChecks, t.Env)
	if t.isFlagRelease() { // for a flag, record the percentage of users
		setEntry(&x.s.Put, t.Env, &record.Deployment{Run: x.s.ID, Artifact: t.Artifact, Grant: x.s.Grants[t.Env], At: x.now, Share: x.effectOf(t).Weight})
		x.recordOwnProof(t.Env, t.Artifact)
		return
	}
	setEntry(&x.s.Put, t.Env, &record.Deployment{Run: x.s.ID, Artifact: artifact, URL: url, Grant: x.s.Grants[t.Env], At: x.now, Source: x.sourceOf(artifact)})
	x.reportLive(t, artifact, url)
	x.recordOwnProof(t.Env, artifact)
	for _, name := range sortedKeys(t.Named) {
		x.recordOwnProof(t.Env, t.Named[name])
	}
	x.emit(events.EnvironmentDeployed, events.Happening{State: t.Path, Environment: t.Env, Grant: x.s.Grants[t.Env], Artifact: artifact, URL: url})
}

// retainLockReason returns why an idle environment must stay locked, or "". While
// the run has an unfinished deployment there, no other run may get the lock.
func (x *step) retainLockReason(env string) string {
	for _, e := range x.s.Effects {
		if x.isUnfinished(e) && e.Env == env {
			return fmt.Sprintf("the %s in state %s is unfinished (%s)", rolloutNoun(e.Env), e.Path, x.effectText(e))
		}
	}
	return ""
}

// retainUnfinishedLocks keeps, at the end of the run, the locks of environments
// whose deployment was neither finished nor rolled back, so that a user can inspect
// them.
func (x *step) retainUnfinishedLocks() {
	for _, env := range sortedKeys(x.s.Grants) {
		if why := x.retainLockReason(env); why != "" && x.s.Kept[env] == "" {
			x.s.keepLock(env, "", why)
		}
	}
}

// releaseLocksNotUsedBy releases the locks that the next state does not need.
func (x *step) releaseLocksNotUsedBy(next string) {
	maps.DeleteFunc(x.s.Doors, func(env string, _ *Door) bool { return x.s.Grants[env] == 0 }) // forget the status of environments that the run has not entered
	if len(x.s.Grants) == 0 {
		return
	}
	used := x.stateEnvironments(x.d.Workflow.Spec.States[next])
	for _, env := range sortedKeys(x.s.Grants) {
		if !slices.Contains(used, env) {
			x.releaseLock(env)
		}
	}
}

// releaseIdleLocks releases every lock that no unfinished task uses. A pending lock
// request is not withdrawn; its grant is declined when it arrives.
func (x *step) releaseIdleLocks() {
	inUse := map[string]bool{}
	for _, t := range x.s.Tasks {
		inUse[t.Env] = inUse[t.Env] || t.Status != taskDone
	}
	for _, env := range sortedKeys(x.s.Grants) {
		if !inUse[env] {
			x.releaseLock(env)
		}
	}
}

// releaseLock releases the lock of an environment and reports what is deployed
// there, unless the lock must be retained.
func (x *step) releaseLock(env string) {
	if _, kept := x.s.Kept[env]; kept || x.retainLockReason(env) != "" {
		return
	}
	grant := x.s.Grants[env]
	x.send(record.Environment, env, record.Input{Kind: record.InEnvRelease,
		Release: &record.EnvRelease{Run: x.s.ID, Grant: grant, Deployed: x.s.Put[env], Undone: x.s.Undone[env], Checks: x.s.Tracked[env].Checks}})
	x.forgetGrant(env)
	x.emit(events.EnvironmentReleased, events.Happening{Environment: env, Grant: grant})
}

// forgetGrant deletes the state that the run keeps for an environment while it holds
// the lock.
func (x *step) forgetGrant(env string) {
	s := x.s
	delete(s.Grants, env)
	delete(s.Off, env)
	delete(s.Anew, env)
	delete(s.Undone, env)
	s.stopKeepingLock(env)
	delete(s.Put, env)
	delete(s.There, env)
	delete(s.Tracked, env)
	delete(s.Rechecks, env)
	delete(s.Preempted, env)
}

// stateEnvironments returns the environments that a state uses.
func (x *step) stateEnvironments(st *workflows.State) []string {
	if st == nil {
		return nil
	}
	used := map[string]bool{}
	for _, b := range st.Bodies() {
		if st.ForEach != nil {
			break // forEach members release their locks individually
		}
		if !x.isPlanKind(b.Task) {
			used[x.d.Now.Known(b.Environment)] = true
		}
		if d := b.Rollout(); d != nil {
			used[x.d.Now.Known(d.Environment)] = true
		}
	}
	for _, e := range x.s.Effects {
		if slices.Contains(st.Compensate, e.State) {
			used[e.Env] = true
		}
	}
	delete(used, "")
	return slices.Sorted(maps.Keys(used))
}

// keepLock keeps an environment locked past the end of the run. path is the task
// whose result is unknown, if that is the reason.
func (s *State) keepLock(env, path, reason string) {
	setEntry(&s.Kept, env, reason)
	setEntry(&s.KeptFor, env, path)
	delete(s.HalfDone, env)
}

func (s *State) stopKeepingLock(env string) {
	delete(s.Kept, env)
	delete(s.KeptFor, env)
	delete(s.HalfDone, env)
}

// keepsLockFor reports whether an environment stays locked because the result of the
// task at path is unknown.
func (s *State) keepsLockFor(env, path string) bool {
	if keptFor, ok := s.KeptFor[env]; ok {
		return keptFor == path
	}
	return strings.HasPrefix(s.Kept[env], path+" ") // older records store only the reason, which starts with the path
}
