package run

import (
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// whyLocked says what a task waits for before it is in its environment.
func (x *step) whyLocked(t *Task, r *events.WaitReason) {
	r.Environment = x.d.Now.Called(t.Env)
	if x.gone(t) {
		r.What, r.Code = events.WaitEnvironment, events.WaitCodeUndefined
		return
	}
	d := x.s.Doors[t.Env]
	switch t.Before {
	case beforeRules:
		r.What, r.Missing = events.WaitRule, x.unmet(t.Env, false)
		r.Rules = x.explainEnvironment(t.Env, x.approvalsFor(t.Env), func(e envRule) bool { return !e.asksPeople() })
		if len(r.Missing) == 0 {
			r.Code = events.WaitCodeCleared
		}
		r.RecheckAt = x.recheckTime(x.rulesReadNow(t.Env))
	case beforeProof:
		if x.promotion(t.Env) == nil { // the definitions have changed
			r.What, r.Code = events.WaitPromotion, events.WaitCodeCleared
			break
		}
		why, until := x.notPromoted(t.Env)
		r.What, r.Until = events.WaitPromotion, timePtr(until)
		r.Reason = why
		if len(x.s.Rechecks[t.Env]) > 0 {
			r.Code, r.Reason = events.WaitCodeRechecking, ""
		} else if _, _, flag := workflows.CutFlagPlace(t.Env); until == 0 && !flag && x.asked {
			r.Next = []string{"deploy it to " + x.promotion(t.Env).Places() + " so that this run can continue", "penstock cancel " + x.s.ID}
		}
	case beforeDoor:
		r.What = events.WaitEnvironment
		if d != nil && !d.Asked {
			x.whyClosed(d, r)
		}
	case beforePeople:
		r.What, r.Missing = events.WaitPeople, x.unmet(t.Env, true)
		if a := x.vacated(t.Env); a != nil {
			r.Missing = append(r.Missing, x.lacking(x.today(a))...)
		}
		r.Rules = x.explainEnvironment(t.Env, x.approvalsFor(t.Env), envRule.asksPeople)
	default:
		r.What = events.WaitLock
		if d.shut() {
			x.whyClosed(d, r)
		}
	}
	if e := x.d.Now.Environment(t.Env); e != nil && e.Spec.BreakGlass != nil && r.What != events.WaitLock {
		r.Can = append(r.Can, render.Or(e.Spec.BreakGlass.Roles)+" (with an emergency override)")
	}
}

// whyClosed sets the reason that an environment is closed, and when it opens.
func (x *step) whyClosed(d *Door, r *events.WaitReason) {
	r.What, r.Until = events.WaitWindow, timePtr(d.Until)
	if closure := d.closure(); closure != (events.Closure{}) {
		r.Closure = &closure
	}
}
