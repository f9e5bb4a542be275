package run

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// requestEnvironmentApproval opens a single approval for all environments of the
// state whose rules require one. It replaces an open approval that covers fewer
// environments, whose voters must then decide again.
func (x *step) requestEnvironmentApproval() {
	envs := x.envsNeedingApproval
	x.envsNeedingApproval = nil
	if x.awaitsEnvironmentStatus() || x.s.Open != nil && (x.s.Open.Again || x.s.Open.Step > 0) {
		return // the blocked tasks try again once the pending status or approval has arrived
	}
	for _, env := range envs {
		if a := x.approvalNeedingRevote(env); a != nil && x.s.Open == nil {
			x.reopenApproval(a)
			return
		}
	}
	envs = slices.DeleteFunc(envs, func(env string) bool { return x.approvalNeedingRevote(env) != nil }) // environments that need a revote get their original approval reopened later
	if a := x.s.Open; a != nil && a.Implicit {
		if !slices.ContainsFunc(envs, func(e string) bool { return !slices.Contains(a.Envs, e) }) {
			return
		}
		envs = slices.Concat(envs, a.Envs)
		x.closeApproval(events.Superseded, "")
	}
	if len(envs) == 0 {
		return
	}
	slices.Sort(envs)
	x.openStateApproval(slices.Compact(envs), 0, true)
}

// advanceEnvironmentApproval checks whether the approval that environments require
// has finished and, if it succeeded, requests their locks.
func (x *step) advanceEnvironmentApproval() {
	x.failTasksOfDeletedEnvironments()
	a := x.s.Open
	if !a.guardsEntry() {
		x.advanceAllEntries()
		return
	}
	if !x.pruneApprovalEnvironments(a) {
		x.advanceAllEntries()
		return
	}
	outcome, err, over := x.approvalOutcome()
	if !over {
		x.advanceAllEntries()
		return
	}
	for _, t := range x.s.Tasks {
		if t.Status != taskAwaitingEnv || t.Before != blockedByApproval || !slices.Contains(a.Envs, t.Env) {
			continue
		}
		switch {
		case outcome == events.Succeeded && a.Implicit:
			x.requestLock(t)
		case outcome != events.Succeeded:
			x.endTask(t, events.Failed, nil, err)
		}
	}
	x.advanceAllEntries()
}

// pruneApprovalEnvironments removes from an approval the environments that no task
// still wants to enter. If none remain, it closes the approval and returns false.
func (x *step) pruneApprovalEnvironments(a *Approval) bool {
	wanted := slices.DeleteFunc(slices.Clone(a.Envs), func(env string) bool {
		return !slices.ContainsFunc(x.s.Tasks, func(t *Task) bool { return t.Env == env && t.Status == taskAwaitingEnv })
	})
	switch {
	case len(wanted) == 0:
		x.closeApproval(events.Cancelled, "it is no longer needed")
	case a.Implicit: // a workflow's own approval is never narrowed
		a.Envs = wanted
	}
	return x.s.Open != nil
}

func (x *step) failForDeletedEnvironment(t *Task) {
	x.endTask(t, events.Failed, nil, x.deletedEnvironmentError(t.Env))
}

func (x *step) deletedEnvironmentError(env string) *events.TaskError {
	return &events.TaskError{Code: "no_environment", Message: x.describeEnvironment(env) + " no longer exists"}
}

// failTasksOfDeletedEnvironments fails the tasks that await approval for an
// environment that no longer exists.
func (x *step) failTasksOfDeletedEnvironments() {
	for _, t := range x.s.Tasks {
		if x.s.Paused == nil && t.Status == taskAwaitingEnv && t.Before == blockedByApproval && x.isEnvironmentGone(t) {
			x.failForDeletedEnvironment(t)
		}
	}
}

// requestLock requests the lock of a task's environment, or queues the task if the
// run already holds it.
func (x *step) requestLock(t *Task) {
	t.Before = ""
	if d := x.s.Doors[t.Env]; d != nil && d.Rules { // drop the subscription, because runs in the lock queue are notified of all changes
		delete(x.s.Doors, t.Env)
	}
	if x.isEnvironmentGone(t) {
		x.failForDeletedEnvironment(t)
		return
	}
	if x.s.Grants[t.Env] > 0 {
		delete(x.s.Anew, t.Env)
		x.queueTask(t)
		return
	}
	asked := false
	for _, m := range x.s.Outbox { // a request is pending only if no release follows it in the outbox
		if m.To == record.Environment && m.ID == t.Env && (m.Input.Request != nil || m.Input.Release != nil) {
			asked = m.Input.Kind == record.InEnvRequest
		}
	}
	if !asked {
		x.send(record.Environment, t.Env, record.Input{Kind: record.InEnvRequest,
			Request: &record.EnvRequest{Run: x.s.ID, State: t.Path, Glass: x.s.Glass[t.Env] != nil, Priority: x.lockPriority()}})
		x.emit(events.EnvironmentQueued, events.Happening{State: t.Path, Environment: t.Env})
	}
}

// handleLockGranted accepts the lock of an environment. If no task still needs the
// lock, it is returned immediately.
func (x *step) handleLockGranted(g *record.Granted) {
	if g.Grant <= x.s.Taken[g.Environment] { // ignore a duplicate grant; the run may have released the lock since
		x.replyWithoutRecord(events.StatusAlready, "", "")
		return
	}
	var waiting []*Task
	for _, t := range x.s.Tasks {
		if t.Env == g.Environment && t.Status == taskAwaitingEnv {
			waiting = append(waiting, t)
		}
	}
	if x.isPaused() && !slices.ContainsFunc(waiting, x.isUndo) {
		x.replyWithoutRecord(events.StatusRefused, events.CodeConflict, "the run is paused")
		return
	}
	if len(waiting) == 0 || x.s.Done() {
		x.replyWithoutRecord(events.StatusRefused, events.CodeConflict, "the run is no longer waiting for this environment")
		return
	}
	setEntry(&x.s.Grants, g.Environment, g.Grant)
	setEntry(&x.s.Taken, g.Environment, g.Grant)
	setEntry(&x.s.There, g.Environment, g.Deployed)
	x.emit(events.EnvironmentGranted, events.Happening{State: waiting[0].Path, Environment: g.Environment, Grant: g.Grant})
	delete(x.s.Doors, g.Environment)
	delete(x.s.Off, g.Environment)
	x.recordFlagSwitch(g.Environment, waiting[0].Path, g.Off)
	if waiting = x.admitTasks(g, waiting); len(waiting) == 0 {
		x.releaseLock(g.Environment)
		return
	}
	cleared, undoing := x.mayEnter(g.Environment), slices.ContainsFunc(waiting, x.isUndo)
	switch {
	case undoing:
	case !cleared:
		x.releaseLock(g.Environment) // an entry check now fails, so wait for it to pass without holding the lock
	case x.recheckPromotion(g):
		cleared = false
	}
	for _, t := range waiting {
		if cleared || x.isUndo(t) { // an undo needs no approval
			x.startLockedTask(t)
		} else {
			x.advanceEntry(t)
		}
	}
	x.requestEnvironmentApproval()
}

// startLockedTask starts a task whose environment's lock the run holds.
func (x *step) startLockedTask(t *Task) {
	if x.isEnvironmentGone(t) {
		x.failForDeletedEnvironment(t)
		return
	}
	if x.isUndo(t) {
		x.startLockedUndo(t)
		return
	}
	x.queueTask(t)
}

// handleLockRevoked records that a user has unlocked an environment that the run
// held.
func (x *step) handleLockRevoked(g *record.Granted) {
	if x.s.Grants[g.Environment] != g.Grant {
		x.replyWithoutRecord(events.StatusStale, "", "the run no longer holds this lock")
		return
	}
	x.forgetGrant(g.Environment)
	for _, t := range x.s.Tasks {
		if t.Env == g.Environment && t.Roll != nil && t.isBetweenAttempts() {
			x.abortOnLockLoss(t)
		}
	}
}
