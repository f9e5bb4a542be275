package run

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// askPeople asks people once for all that environments' rules want, beside
// what other environments of the same state are waiting for already. Who has
// decided on less must decide again.
func (x *step) askPeople() {
	envs := x.want
	x.want = nil
	if x.doorsAsked() || x.s.Open != nil && (x.s.Open.Again || x.s.Open.Step > 0) {
		return // whoever waits for people comes back when all have answered
	}
	for _, env := range envs {
		if a := x.vacated(env); a != nil && x.s.Open == nil {
			x.askAgain(a)
			return
		}
	}
	envs = slices.DeleteFunc(envs, func(env string) bool { return x.vacated(env) != nil }) // its turn comes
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
	x.ask(slices.Compact(envs), 0, true)
}

// implicitApproval looks whether what environments asked people for is
// complete; if so their locks are asked for.
func (x *step) implicitApproval() {
	x.endGone()
	a := x.s.Open
	if !a.atDoor() {
		x.approachAll()
		return
	}
	if !x.stillWanted(a) {
		x.approachAll()
		return
	}
	outcome, err, over := x.approvalOutcome()
	if !over {
		x.approachAll()
		return
	}
	for _, t := range x.s.Tasks {
		if t.Status != taskLocked || t.Before != beforePeople || !slices.Contains(a.Envs, t.Env) {
			continue
		}
		switch {
		case outcome == events.Succeeded && a.Implicit:
			x.requestLock(t)
		case outcome != events.Succeeded:
			x.end(t, events.Failed, nil, err)
		}
	}
	x.approachAll()
}

// stillWanted drops from what people are asked the environments that nothing
// wants to enter any more; false when none is left.
func (x *step) stillWanted(a *Approval) bool {
	wanted := slices.DeleteFunc(slices.Clone(a.Envs), func(env string) bool {
		return !slices.ContainsFunc(x.s.Tasks, func(t *Task) bool { return t.Env == env && t.Status == taskLocked })
	})
	switch {
	case len(wanted) == 0:
		x.closeApproval(events.Cancelled, "it is no longer needed")
	case a.Implicit: // what a workflow has asked for stays whole
		a.Envs = wanted
	}
	return x.s.Open != nil
}

func (x *step) noEnvironment(t *Task) {
	x.end(t, events.Failed, nil, x.noEnvironmentError(t.Env))
}

func (x *step) noEnvironmentError(env string) *events.TaskError {
	return &events.TaskError{Code: "no_environment", Message: x.named(env) + " no longer exists"}
}

// endGone ends the tasks that wait for people to let them into an environment
// that there is not any more.
func (x *step) endGone() {
	for _, t := range x.s.Tasks {
		if x.s.Paused == nil && t.Status == taskLocked && t.Before == beforePeople && x.gone(t) {
			x.noEnvironment(t)
		}
	}
}

// requestLock asks for the environment, unless it is ours already.
func (x *step) requestLock(t *Task) {
	t.Before = ""
	if d := x.s.Doors[t.Env]; d != nil && d.Rules { // as one that waits it is told of everything
		delete(x.s.Doors, t.Env)
	}
	if x.gone(t) {
		x.noEnvironment(t)
		return
	}
	if x.s.Grants[t.Env] > 0 {
		delete(x.s.Anew, t.Env)
		x.queue(t)
		return
	}
	asked := false
	for _, m := range x.s.Outbox { // the last word counts: a request that was granted may not be answered yet
		if m.To == record.Environment && m.ID == t.Env && (m.Input.Request != nil || m.Input.Release != nil) {
			asked = m.Input.Kind == record.InEnvRequest
		}
	}
	if !asked {
		x.send(record.Environment, t.Env, record.Input{Kind: record.InEnvRequest,
			Request: &record.EnvRequest{Run: x.s.ID, State: t.Path, Glass: x.s.Glass[t.Env] != nil, Priority: x.priority()}})
		x.emit(events.EnvironmentQueued, events.Happening{State: t.Path, Environment: t.Env})
	}
}

// granted takes an environment that was given to this run. If nothing waits
// for it any more it is given back at once.
func (x *step) granted(g *record.Granted) {
	if g.Grant <= x.s.Taken[g.Environment] { // taken before, and perhaps given back since
		x.unrecorded(events.StatusAlready, "", "")
		return
	}
	var waiting []*Task
	for _, t := range x.s.Tasks {
		if t.Env == g.Environment && t.Status == taskLocked {
			waiting = append(waiting, t)
		}
	}
	if x.paused() && !slices.ContainsFunc(waiting, x.undoes) {
		x.unrecorded(events.StatusRefused, events.CodeConflict, "the run is paused")
		return
	}
	if len(waiting) == 0 || x.s.Done() {
		x.unrecorded(events.StatusRefused, events.CodeConflict, "the run is no longer waiting for this environment")
		return
	}
	set(&x.s.Grants, g.Environment, g.Grant)
	set(&x.s.Taken, g.Environment, g.Grant)
	set(&x.s.There, g.Environment, g.Deployed)
	x.emit(events.EnvironmentGranted, events.Happening{State: waiting[0].Path, Environment: g.Environment, Grant: g.Grant})
	delete(x.s.Doors, g.Environment)
	delete(x.s.Off, g.Environment)
	x.switched(g.Environment, waiting[0].Path, g.Off)
	if waiting = x.admit(g, waiting); len(waiting) == 0 {
		x.release(g.Environment)
		return
	}
	cleared, undoing := x.cleared(g.Environment), slices.ContainsFunc(waiting, x.undoes)
	switch {
	case undoing:
	case !cleared:
		x.release(g.Environment) // what held when we queued does not hold any more: that is waited for without the lock
	case x.recheckPromotion(g):
		cleared = false
	}
	for _, t := range waiting {
		if cleared || x.undoes(t) { // what is undone there needs nobody's leave
			x.enterGranted(t)
		} else {
			x.approach(t)
		}
	}
	x.askPeople()
}

// enterGranted begins a task whose environment is ours.
func (x *step) enterGranted(t *Task) {
	if x.gone(t) {
		x.noEnvironment(t)
		return
	}
	if x.undoes(t) {
		x.undoGranted(t)
		return
	}
	x.queue(t)
}

// freed takes note that a person took a grant back.
func (x *step) freed(g *record.Granted) {
	if x.s.Grants[g.Environment] != g.Grant {
		x.unrecorded(events.StatusStale, "", "the run no longer holds this lock")
		return
	}
	x.forgetGrant(g.Environment)
	for _, t := range x.s.Tasks {
		if t.Env == g.Environment && t.Roll != nil && t.waits() {
			x.lockTaken(t)
		}
	}
}
