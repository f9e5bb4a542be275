package run

import (
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workflows"
)

// A rule can start to pass without any input to the run, either because the
// definitions change or because the rule reads the current time. The engine signals
// changed definitions with a timer input. For time-dependent rules, the run sets its
// own deadline: it evaluates the rules for each minute of the next hour, and wakes
// at the first minute at which the result changes, or else after the hour.

const (
	ruleProbeInterval = time.Minute
	ruleProbeHorizon  = time.Hour
)

// scheduleRuleCheck sets when time-dependent rules are next evaluated.
func (x *step) scheduleRuleCheck() {
	x.s.LookAt = 0
	if x.s.Done() || x.isPaused() || !x.waitsForTime() {
		return
	}
	defer func(now int64) { x.now = now }(x.now)
	for range ruleProbeHorizon / ruleProbeInterval {
		x.now += ruleProbeInterval.Milliseconds()
		if x.canMakeProgress() {
			break
		}
	}
	x.s.LookAt = x.now
}

// waitsForTime reports whether a time-dependent rule is blocking the run.
func (x *step) waitsForTime() bool {
	if a := x.s.Open; a != nil && x.approvalReadsNow(a) {
		return true
	}
	return slices.ContainsFunc(x.s.Tasks, func(t *Task) bool {
		return t.Status == taskAwaitingEnv && t.Before == blockedByRules && x.rulesReadNow(t.Env)
	})
}

func (x *step) approvalReadsNow(a *Approval) bool {
	if spec := x.approvalSpec(a); spec != nil && (exprReadsNow(spec.Rule) || exprReadsNow(spec.Auto) || exprReadsNow(spec.Reject)) {
		return true
	}
	return slices.ContainsFunc(a.Envs, x.rulesReadNow)
}

func (x *step) rulesReadNow(env string) bool {
	return slices.ContainsFunc(x.environmentRules([]string{env}), func(r envRule) bool { return exprReadsNow(r.Expression) })
}

func exprReadsNow(e *workflows.Expr) bool {
	return e != nil && e.Program != nil && slices.ContainsFunc(e.Program.Refs(), func(ref []string) bool { return ref[0] == "now" })
}

// canMakeProgress reports whether the open approval, or a task blocked by rules or
// its pool, would change status now.
func (x *step) canMakeProgress() bool {
	defer func(mute bool, err error) { x.dryRun, x.rejectError = mute, err }(x.dryRun, x.rejectError)
	x.dryRun = true
	for _, t := range x.s.Tasks {
		if t.Status == taskPoolDenied && x.poolDeniedReason(t) == "" {
			return true
		}
		if t.Status == taskAwaitingEnv && !x.isUndo(t) && (t.Before == blockedByApproval && x.isEnvironmentGone(t) || t.Before == blockedByRules && len(x.failingRules(t.Env, false)) == 0) {
			return true
		}
	}
	a := x.s.Open
	if a == nil {
		return false
	}
	if x.deletedEnvironment(a) != "" || a.Unasked != (len(x.blockingRules(a)) > 0) || len(x.revokeIneligibleVotes(a.clone())) > 0 {
		return true
	}
	if _, over := x.findRejection(a); over {
		return true
	}
	complete, _ := x.evaluateApproval(a)
	return complete
}
