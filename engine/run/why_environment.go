package run

import (
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// explainEnvironmentWait fills in the wait reason of a task that has not entered its
// environment yet.
func (x *step) explainEnvironmentWait(t *Task, r *events.WaitReason) {
	r.Environment = x.d.Now.Called(t.Env)
	if x.isEnvironmentGone(t) {
		r.What, r.Code = events.WaitEnvironment, events.WaitCodeUndefined
		return
	}
	d := x.s.Doors[t.Env]
	switch t.Before {
	case blockedByRules:
		r.What, r.Missing = events.WaitRule, x.failingRules(t.Env, false)
		r.Rules = x.explainEnvironmentRules(t.Env, x.votesForEnvironment(t.Env), func(e envRule) bool { return !e.readsVotes() })
		if len(r.Missing) == 0 {
			r.Code = events.WaitCodeCleared
		}
		r.RecheckAt = x.recheckTime(x.rulesReadNow(t.Env))
	case blockedByPromotion:
		if x.promotionSpec(t.Env) == nil { // the promotion requirement has been removed from the definitions
			r.What, r.Code = events.WaitPromotion, events.WaitCodeCleared
			break
		}
		why, until := x.explainUnmetPromotion(t.Env)
		r.What, r.Until = events.WaitPromotion, timePtr(until)
		r.Reason = why
		if len(x.s.Rechecks[t.Env]) > 0 {
			r.Code, r.Reason = events.WaitCodeRechecking, ""
		} else if _, _, flag := workflows.CutFlagPlace(t.Env); until == 0 && !flag && x.forQuery {
			r.Next = []string{"deploy it to " + x.promotionSpec(t.Env).Places() + " so that this run can continue", "penstock cancel " + x.s.ID}
		}
	case blockedByWindow:
		r.What = events.WaitEnvironment
		if d != nil && !d.Asked {
			x.explainClosedEnvironment(d, r)
		}
	case blockedByApproval:
		r.What, r.Missing = events.WaitPeople, x.failingRules(t.Env, true)
		if a := x.approvalNeedingRevote(t.Env); a != nil {
			r.Missing = append(r.Missing, x.unmetWorkflowRequirements(x.withCurrentVotes(a))...)
		}
		r.Rules = x.explainEnvironmentRules(t.Env, x.votesForEnvironment(t.Env), envRule.readsVotes)
	default:
		r.What = events.WaitLock
		if d.isClosed() {
			x.explainClosedEnvironment(d, r)
		}
	}
	if e := x.d.Now.Environment(t.Env); e != nil && e.Spec.BreakGlass != nil && r.What != events.WaitLock {
		r.Can = append(r.Can, stableOverrideEntry(e.Spec.BreakGlass.Roles))
	}
}

// explainClosedEnvironment sets the reason that an environment is closed, and when it opens.
func (x *step) explainClosedEnvironment(d *Door, r *events.WaitReason) {
	r.What, r.Until = events.WaitWindow, timePtr(d.Until)
	if closure := d.closure(); closure != (events.Closure{}) {
		r.Closure = &closure
	}
}
