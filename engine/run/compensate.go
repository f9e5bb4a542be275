package run

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

func init() {
	stateKinds["compensate"] = stateKind{outcome: (*step).compensationOutcome, begin: func(x *step, st *workflows.State) { x.beginCompensation(st.Compensate, false) }}
}

// undoPathPrefix is the path prefix of undo tasks.
const undoPathPrefix = "undo."

// Default timeouts of an undo task, which ensure that cancellation always completes.
const (
	undoStartTimeout = time.Hour
	undoTimeout      = time.Hour
)

// beginCompensation starts to undo the effects of the given states in reverse order
// or, after cancellation, all unfinished deployments.
func (x *step) beginCompensation(states []string, cancel bool) {
	x.s.Undoing = &Undoing{States: states, Cancel: cancel}
	for _, e := range x.s.Effects {
		e.Stuck = false
	}
}

// compensationOutcome starts the next undo and reports whether the compensation has
// finished. The first failed undo ends it, and a user must intervene.
func (x *step) compensationOutcome(*workflows.State) (string, *events.TaskError, bool) {
	u := x.s.Undoing
	if u == nil || !x.undoNext() {
		return events.Succeeded, nil, u == nil
	}
	x.s.Undoing = nil
	if u.Error != nil {
		return events.Failed, u.Error, true
	}
	return events.Succeeded, nil, true
}

// compensateAfterCancel rolls back the unfinished deployments of a canceled run
// whose tasks have stopped, unless the workflow has an onCancel state. It reports
// whether the rollback has finished.
func (x *step) compensateAfterCancel() bool {
	if x.d.Workflow.Spec.OnCancel != "" && !x.s.Cancel.Last {
		return true
	}
	if x.s.Undoing == nil || !x.s.Undoing.Cancel {
		x.beginCompensation(nil, true)
	}
	return x.undoNext()
}

// undoNext starts the next undo and reports whether none remain.
func (x *step) undoNext() bool {
	u := x.s.Undoing
	for {
		switch {
		case slices.ContainsFunc(x.s.Tasks, func(t *Task) bool { return x.isUndo(t) && t.Status != taskDone }):
			return false
		case u.Error != nil && !u.Cancel:
			return true
		}
		e := x.nextToUndo()
		if e == nil {
			return true
		}
		if x.s.Paused != nil && !u.Cancel {
			return false
		}
		x.beginUndo(e)
	}
}

// nextToUndo returns the most recent effect that the compensation must still undo,
// or nil.
func (x *step) nextToUndo() *Effect {
	u := x.s.Undoing
	for _, e := range slices.Backward(x.s.Effects) {
		if !e.Stuck && (u.Cancel && x.isUnfinished(e) || slices.Contains(u.States, e.State)) {
			return e
		}
	}
	return nil
}

// isUndo reports whether a task undoes an effect.
func (x *step) isUndo(t *Task) bool { return t.Of != "" && strings.HasPrefix(t.Path, undoPathPrefix) }

// effectUndoneBy returns the effect that a task undoes, or nil.
func (x *step) effectUndoneBy(t *Task) *Effect {
	if !x.isUndo(t) {
		return nil
	}
	i := slices.IndexFunc(x.s.Effects, func(e *Effect) bool { return e.Undo == t.Part })
	if i < 0 {
		return nil
	}
	return x.s.Effects[i]
}

// beginUndo creates the task that undoes an effect.
func (x *step) beginUndo(e *Effect) {
	x.s.Parts++
	e.Undo = x.s.Parts
	t := &Task{Path: undoPathPrefix + e.Path, Of: e.Path, Part: e.Undo, Kind: "deploy", Env: e.Env, Attempt: 1, Deploys: e.Deploys, Member: e.Member, Object: e.Object}
	a := x.undoActivity(t)
	t.Kind, t.Pool, t.Runs = a.Task, cmp.Or(a.Pool, events.DefaultPool), x.runsMode(a.Task)
	x.s.Tasks = append(x.s.Tasks, t)
	if t.Env == "" {
		x.queueTask(t)
		return
	}
	x.requestUndoLock(t)
}

// requestUndoLock requests the environment's lock for an undo task. Rules, windows
// and holds apply to new deployments, not to undos.
func (x *step) requestUndoLock(t *Task) {
	switch {
	case x.isEnvironmentGone(t):
		x.failForDeletedEnvironment(t)
	case x.s.Grants[t.Env] > 0:
		x.startLockedUndo(t)
	default:
		t.Status = taskAwaitingEnv
		x.releaseIdleLocks() // avoid deadlock with a run that waits for a lock that this one no longer needs
		x.send(record.Environment, t.Env, record.Input{Kind: record.InEnvRequest, Request: &record.EnvRequest{Run: x.s.ID, State: t.Path, Glass: true}})
		x.emit(events.EnvironmentQueued, events.Happening{State: t.Path, Environment: t.Env})
	}
}

// startLockedUndo starts an undo task that has the lock, provided that the
// environment still contains what this run deployed.
func (x *step) startLockedUndo(t *Task) {
	e := x.effectUndoneBy(t)
	if e != nil && x.isStillDeployed(e) {
		x.queueTask(t)
		return
	}
	there := "the deployed version is unknown"
	if d := x.currentDeployment(t.Env); d != nil {
		there = fmt.Sprintf("%s was deployed by run %s", d.Artifact, d.Run)
	}
	x.endTask(t, events.Failed, nil, &events.TaskError{Code: "not_ours",
		Message: fmt.Sprintf("%s no longer runs what this run deployed (%s); check it and roll back manually if needed", x.describeEnvironment(t.Env), there)})
}

// isStillDeployed reports whether an effect's environment still contains what the
// run deployed. It is always true for an effect that is not a deployment.
func (x *step) isStillDeployed(e *Effect) bool {
	if !e.Deploys || e.Grant == x.s.Grants[e.Env] {
		return true
	}
	if len(e.Named) > 0 && x.isTracking(e.Env) {
		return x.namesStillLive(e)
	}
	d := x.currentDeployment(e.Env)
	return d != nil && d.Run == x.s.ID && SameArtifact(d.Artifact, e.Artifact)
}

// recordUndoResult updates an effect with the result of an undo attempt. A clean
// failure changes nothing.
func (x *step) recordUndoResult(t *Task, r events.Result) {
	e := x.effectUndoneBy(t)
	if e == nil || r.Outcome == events.Succeeded || workerRolledBack(r) || t.Deploys && isCleanFailure(r) {
		return
	}
	e.Status, e.Grant = effectUnknown, x.s.Grants[e.Env]
}

// handleUndoEnd processes a finished undo task. It removes the effect, or marks it
// as needing manual intervention.
func (x *step) handleUndoEnd(t *Task, outputs record.Values) {
	var fault *events.TaskError
	e := x.effectUndoneBy(t)
	owner := x.rolloutUndoing(e)
	if t.Outcome == events.Succeeded {
		x.recordUndone(e)
	} else {
		fault = x.recordUndoFailure(t, e)
	}
	if owner != nil {
		x.endAbortedRollout(owner, fault, impactText(outputs))
	} else if x.s.Undoing != nil && fault != nil {
		x.s.Undoing.Error = fault
	}
}

// rolloutUndoing returns the rollout task that is waiting for an effect to be
// undone, or nil.
func (x *step) rolloutUndoing(e *Effect) *Task {
	for _, t := range x.s.Tasks {
		if t.Status == taskUndoing && x.effectOf(t) == e {
			return t
		}
	}
	return nil
}

// recordUndoFailure records a failed undo and returns its error. The environment
// stays locked if the run holds the lock and its deployment may still be there.
func (x *step) recordUndoFailure(t *Task, e *Effect) *events.TaskError {
	fault := &events.TaskError{Code: "undo_failed", Message: fmt.Sprintf("the rollback of %s %s", t.Of, render.Outcome(t.Outcome))}
	if t.Error != nil {
		fault.Message += ": " + t.Error.Message
		if t.Error.Code == "not_ours" {
			fault.Code = t.Error.Code
		}
	}
	if e == nil {
		return fault
	}
	e.Stuck = true
	if t.Env != "" && x.s.Grants[t.Env] > 0 && (!e.Deploys || x.isStillDeployed(e)) {
		x.s.keepLock(t.Env, "", fault.Message)
	}
	return fault
}

// recordUndone records that an effect was undone.
func (x *step) recordUndone(e *Effect) {
	if e == nil {
		return
	}
	x.forgetEffect(e)
	x.reportUndone(e)
	if e.Deploys {
		for _, artifact := range e.artifacts() {
			if !slices.Contains(slices.Collect(maps.Values(e.PreviousNamed)), artifact) { // skip a named artifact that the deployment did not change, because it stays live
				x.forgetProofs(e.Env, artifact)
				setEntry(&x.s.Undone, e.Env, append(slices.Clone(x.s.Undone[e.Env]), artifact))
			}
		}
		x.recordRestored(e)
	} else if x.s.keepsLockFor(e.Env, e.Path) {
		x.s.stopKeepingLock(e.Env)
	}
	x.emit(events.EffectUndone, events.Happening{State: e.Path, Environment: e.Env, Artifact: e.Previous})
}

// recordRestored records what is deployed after a rollback, to be reported when the
// lock is released.
func (x *step) recordRestored(e *Effect) {
	x.s.stopKeepingLock(e.Env)
	if len(e.Named) > 0 && e.Grant != x.s.Grants[e.Env] && x.recordRestoredNamed(e) {
		return
	}
	known := e.Before != nil && SameArtifact(e.Before.Artifact, e.Previous) || e.Before == nil && e.Previous == ""
	switch there := x.s.There[e.Env]; {
	case known && (there == nil && e.Before == nil || there != nil && e.Before != nil && there.Run == e.Before.Run && there.Grant == e.Before.Grant):
		delete(x.s.Put, e.Env) // the environment is back to its state when the lock was granted, so there is nothing to report
	case known && e.Before != nil:
		setEntry(&x.s.Put, e.Env, e.Before)
	default:
		setEntry(&x.s.Put, e.Env, &record.Deployment{Run: x.s.ID, Artifact: e.Previous, Grant: x.s.Grants[e.Env], At: x.now})
	}
}

// undoActivity returns the definition of an undo task: the declared undo or, for a
// deployment, another deployment.
func (x *step) undoActivity(t *Task) workflows.Activity {
	of := x.taskActivity(&Task{Path: t.Of, Member: t.Member, Object: t.Object})
	u := of.Undo
	if u == nil {
		with := maps.Clone(of.With)
		maps.DeleteFunc(with, func(key string, _ *workflows.Data) bool {
			return key == "artifact" || key == planInput && of.Task == "deploy" || strings.HasPrefix(key, namedInputPrefix)
		})
		return workflows.Activity{Task: of.Task, With: with, Environment: of.Environment, Secrets: of.Secrets, Pool: of.Pool,
			StartTimeout: cmp.Or(of.StartTimeout, workflows.Duration(undoStartTimeout)), Timeout: cmp.Or(of.Timeout, workflows.Duration(undoTimeout))}
	}
	return workflows.Activity{Task: u.Task, With: u.With, Environment: of.Environment, Secrets: of.Secrets, Pool: of.Pool,
		StartTimeout: cmp.Or(of.StartTimeout, workflows.Duration(undoStartTimeout)), Timeout: cmp.Or(u.Timeout, workflows.Duration(undoTimeout))}
}

// addUndoInputs adds the artifact to remove and the artifact to restore to the
// inputs of a deployment's undo. Restoring "" removes the deployment.
func (x *step) addUndoInputs(t *Task, with map[string]any) {
	if e := x.effectUndoneBy(t); e != nil && t.Kind == "deploy" && e.Deploys {
		with["artifact"], with["undo"] = e.Previous, e.Artifact
		x.restoreNamed(e, with)
	}
}

// environmentOf returns the environment of a task or, for a sample, that of its
// deployment. A plan task has one although it does not enter it.
func (x *step) environmentOf(t *Task) string {
	if x.isPlanKind(t.Kind) {
		return x.taskActivity(t).Environment
	}
	if t.Env != "" || t.Of == "" {
		return t.Env
	}
	if owner := x.s.taskByPath(t.Of); owner != nil {
		return owner.Env
	}
	return ""
}
