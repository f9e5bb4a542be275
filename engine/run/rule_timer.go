package run

import (
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workflows"
)

// Rules can come to hold without an input of the run: when other definitions
// are in force, or when time has passed and they read now. The first the engine
// tells by a timer input. For the second the run sets a deadline itself: it
// tries the minutes of the next hour, and looks again at the first one at which
// anything changes, else when the hour is over.

const (
	lookEvery = time.Minute
	lookAhead = time.Hour
)

// lookLater sets when rules that read the time are looked at again.
func (x *step) lookLater() {
	x.s.LookAt = 0
	if x.s.Done() || x.paused() || !x.waitsForTime() {
		return
	}
	defer func(now int64) { x.now = now }(x.now)
	for range lookAhead / lookEvery {
		x.now += lookEvery.Milliseconds()
		if x.ripe() {
			break
		}
	}
	x.s.LookAt = x.now
}

// waitsForTime reports whether a rule that reads the time keeps anything waiting.
func (x *step) waitsForTime() bool {
	if a := x.s.Open; a != nil && x.readsNow(a) {
		return true
	}
	return slices.ContainsFunc(x.s.Tasks, func(t *Task) bool { return t.Status == taskLocked && t.Before == beforeRules && x.rulesReadNow(t.Env) })
}

func (x *step) readsNow(a *Approval) bool {
	if spec := x.spec(a); spec != nil && (readsNow(spec.Rule) || readsNow(spec.Auto) || readsNow(spec.Reject)) {
		return true
	}
	return slices.ContainsFunc(a.Envs, x.rulesReadNow)
}

func (x *step) rulesReadNow(env string) bool {
	return slices.ContainsFunc(x.environmentRules([]string{env}), func(r envRule) bool { return readsNow(r.Expression) })
}

func readsNow(e *workflows.Expr) bool {
	return e != nil && e.Program != nil && slices.ContainsFunc(e.Program.Refs(), func(ref []string) bool { return ref[0] == "now" })
}

// ripe reports whether an approval or a task that waits for rules or its pool
// would go on now, or people would be asked.
func (x *step) ripe() bool {
	defer func(mute bool, err error) { x.mute, x.rejectError = mute, err }(x.mute, x.rejectError)
	x.mute = true
	for _, t := range x.s.Tasks {
		if t.Status == taskBarred && x.keptFrom(t) == "" {
			return true
		}
		if t.Status == taskLocked && !x.undoes(t) && (t.Before == beforePeople && x.gone(t) || t.Before == beforeRules && len(x.unmet(t.Env, false)) == 0) {
			return true
		}
	}
	a := x.s.Open
	if a == nil {
		return false
	}
	if x.lost(a) != "" || a.Unasked != (len(x.barred(a)) > 0) || len(x.lapse(a.copied())) > 0 {
		return true
	}
	if _, over := x.rejected(a); over {
		return true
	}
	complete, _ := x.assess(a)
	return complete
}
