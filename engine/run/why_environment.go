package run

import (
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// whyLocked says what a task waits for before it is in its environment.
func (x *step) whyLocked(t *Task, r *events.WaitReason) {
	env := x.named(t.Env)
	r.Environment = x.d.Now.Called(t.Env)
	if x.gone(t) {
		r.What = "environment"
		r.Summary = fmt.Sprintf("%s no longer exists, so %s will fail; define it again, or cancel the run", env, t.Path)
		return
	}
	d := x.s.Doors[t.Env]
	switch t.Before {
	case beforeRules:
		r.What, r.Missing = "rule", x.unmet(t.Env, false)
		r.Rules = x.explainEnvironment(t.Env, x.approvalsFor(t.Env), func(e envRule) bool { return !e.asksPeople() })
		r.Summary = fmt.Sprintf("%s cannot be entered: %s", env, joinWords(r.Missing))
		if len(r.Missing) == 0 {
			r.Summary = fmt.Sprintf("the rules of %s are met now", env)
		}
		r.Summary += x.whyLater(x.rulesReadNow(t.Env))
	case beforeProof:
		if x.promotion(t.Env) == nil { // the definitions have changed
			r.What, r.Summary = "promotion", fmt.Sprintf("%s no longer requires a promotion", env)
			break
		}
		why, until := x.notPromoted(t.Env)
		r.What, r.Until = "promotion", timePtr(until)
		r.Summary = fmt.Sprintf("%s cannot be entered: %s", env, why)
		if len(x.s.Rechecks[t.Env]) > 0 {
			r.Summary = fmt.Sprintf("checks again whether the artifact may be promoted to %s", r.Environment)
		} else if _, _, flag := workflows.CutFlagPlace(t.Env); until == 0 && !flag && x.asked {
			r.Next = []string{"deploy it to " + x.promotion(t.Env).Places() + ", and this run continues", "penstock cancel " + x.s.ID}
		}
	case beforeDoor:
		r.What = "environment"
		r.Summary = fmt.Sprintf("checks whether %s is open", env)
		if d != nil && !d.Asked {
			x.whyClosed(t.Env, d, r)
		}
	case beforePeople:
		r.What, r.Missing = "people", x.unmet(t.Env, true)
		if a := x.vacated(t.Env); a != nil {
			r.Missing = append(r.Missing, x.lacking(x.today(a))...)
		}
		r.Rules = x.explainEnvironment(t.Env, x.approvalsFor(t.Env), envRule.asksPeople)
		r.Summary = fmt.Sprintf("waits until %s is open, then asks for approval: %s", env, joinWords(r.Missing))
	default:
		r.What = "lock"
		r.Summary = fmt.Sprintf("waits for the lock of %s", env)
		if d.shut() {
			x.whyClosed(t.Env, d, r)
		}
	}
	if e := x.d.Now.Environment(t.Env); e != nil && e.Spec.BreakGlass != nil && r.What != "lock" {
		r.Can = append(r.Can, "with break-glass access: "+joinWords(e.Spec.BreakGlass.Roles))
	}
}

// whyClosed says why an environment lets nothing in, and until when.
func (x *step) whyClosed(env string, d *Door, r *events.WaitReason) {
	r.What, r.Until = "window", timePtr(d.Until)
	r.Summary = fmt.Sprintf("%s is closed: %s", x.named(env), d.Reason)
	if d.Until > 0 {
		r.Summary += "; it opens at " + at(d.Until).Format(time.RFC3339)
	}
}
