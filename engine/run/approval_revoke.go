package run

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// A vote counts only while the content is unchanged and the voter is still eligible.
// The artifacts to deploy and the active roles are therefore checked repeatedly
// until the run enters the environment.

// revalidateApproval revokes ineligible votes and checks that the content is still
// what the approvers saw. If it has changed, their votes become stale and the
// approval is requested again.
func (x *step) revalidateApproval(a *Approval) {
	for _, d := range x.revokeIneligibleVotes(a) {
		x.emitStaleVote(a, d, []string{d.Lapsed})
	}
	content, bound := x.approvalContent(a)
	if content == a.Content {
		x.requestIfUnblocked(a)
		return
	}
	changed := describeChanges(a.Bound, bound)
	a.Content, a.Bound = content, bound
	for i, d := range a.Said {
		if dependsOnContent(d) && !d.Stale {
			a.Said[i].Stale = true
			x.emitStaleVote(a, d, changed)
		}
	}
	if a.Unasked = len(x.blockingRules(a)) > 0; !a.Unasked {
		x.emitApprovalRequested(a, x.unmetRequirements(a))
	}
}

// dependsOnContent reports whether a decision becomes stale when the content
// changes.
func dependsOnContent(d Decision) bool {
	return d.Decision == events.Approve || d.Decision == events.Reject || d.Decision == events.Defer
}

// markStaleApprovals reports, once, the completed approvals for an environment whose
// content has changed or whose voters are no longer eligible.
func (x *step) markStaleApprovals(env string) {
	for i, a := range x.s.Given {
		if a.Stale || !slices.Contains(a.Envs, env) {
			continue
		}
		a = a.clone()
		for _, d := range x.revokeIneligibleVotes(a) {
			x.emitStaleVote(a, d, []string{d.Lapsed})
			x.s.Given[i] = a
		}
		content, bound := x.approvalContent(a)
		if content == a.Content {
			continue
		}
		x.s.Given[i] = new(*a)
		x.s.Given[i].Stale = true
		for _, d := range activeDecisions(a.Said, events.Approve, x.now) {
			x.emitStaleVote(a, d, describeChanges(a.Bound, bound))
		}
	}
}

// emitStaleVote emits the event that a user's vote no longer counts.
func (x *step) emitStaleVote(a *Approval, d Decision, changed []string) {
	x.emit(events.ApprovalStale, events.Happening{State: a.State, Visit: a.Visit, By: d.User, Decision: d.Decision, Reasons: changed,
		Environments: a.About(), Content: a.Content})
}

// revokeIneligibleVotes revokes and returns the votes of users who are no longer
// eligible. Other votes keep only the roles that their voters still hold. A vote
// that was also cast on behalf of another user counts as the voter's own once the
// delegation ends.
func (x *step) revokeIneligibleVotes(a *Approval) (revoked []Decision) {
	for i := range a.Said {
		d := &a.Said[i]
		if !isRevocable(a, i) {
			continue
		}
		places := d.For
		d.For = slices.DeleteFunc(slices.Clone(places), func(who string) bool { return !hasDelegated(a.Said, who, d.User) })
		if d.Lapsed = x.revocationReason(a, *d); d.Lapsed == "" {
			d.Roles, _ = x.splitVoteRoles(a, *d)
			continue
		}
		if len(d.For) < len(places) {
			d.Lapsed = fmt.Sprintf("%s is no longer a delegate for %s", d.User, joinWords(places))
		}
		revoked = append(revoked, *d)
	}
	return revoked
}

// isRevocable reports whether the i-th decision is its user's latest and is of a
// type that can be revoked.
func isRevocable(a *Approval, i int) bool {
	d := a.Said[i]
	if d.Stale || d.Lapsed != "" || d.Decision == events.Withdraw || d.Decision == events.Escalate {
		return false
	}
	_, later := latestDecision(a.Said[i+1:], d.User)
	return !later
}

// revocationReason returns why a vote no longer counts, or "".
func (x *step) revocationReason(a *Approval, d Decision) string {
	roles, lost := x.splitVoteRoles(a, d)
	why := x.ineligibleReasonWith(a, d.User, roles, true)
	if why == "" && d.Decision == events.Reject {
		why = x.noSeatReason(x.approvalSpec(a), d.User, roles)
	}
	switch {
	case why != "" && len(lost) > 0:
		return fmt.Sprintf("%s lost the role %s", cmp.Or(d.As, d.User), joinWords(lost)) // use the past tense, because the user may have regained the role since
	case why != "" || d.Decision != events.Delegate:
		return why
	case !x.knownUsers()[d.To]:
		return fmt.Sprintf("the delegate %s no longer has a role", d.To)
	}
	return x.ineligibleReasonWith(a, d.To, slices.Concat(x.d.Now.RolesOf(d.To), roles), true)
}

// splitVoteRoles splits the roles of a vote into those that the voter still holds
// and those that they have lost. Login group membership is refreshed only when the
// user decides again.
func (x *step) splitVoteRoles(a *Approval, d Decision) (left, lost []string) {
	held, _ := x.effectiveRoles(a, d.User, x.d.Now.RolesOf(cmp.Or(d.As, d.User), x.s.Groups[d.User]...))
	for _, role := range d.Roles {
		if role == workflows.AdministratorR || slices.Contains(held, role) {
			left = append(left, role)
		} else {
			lost = append(lost, role)
		}
	}
	return left, lost
}

// withCurrentVotes returns a copy of an approval with ineligible votes revoked.
func (x *step) withCurrentVotes(a *Approval) *Approval {
	a = a.clone()
	x.revokeIneligibleVotes(a)
	return a
}

// approvalNeedingRevote returns the completed workflow approval for an environment
// that is no longer satisfied because voters became ineligible, or nil.
func (x *step) approvalNeedingRevote(env string) *Approval {
	seen := map[string]bool{}
	for _, a := range slices.Backward(x.s.Given) {
		if a.Implicit || seen[a.State] || !slices.Contains(a.Envs, env) {
			continue
		}
		seen[a.State] = true // approvals from earlier visits no longer apply
		if x.needsRevote(a) {
			return a
		}
	}
	return nil
}

// needsRevote reports whether revoked votes have left a completed approval
// unsatisfied.
func (x *step) needsRevote(a *Approval) bool {
	defer func(mute bool) { x.dryRun = mute }(x.dryRun)
	x.dryRun = true
	a = x.withCurrentVotes(a)
	left := slices.ContainsFunc(a.Said, func(d Decision) bool { return d.Lapsed != "" })
	return left && x.isApprovalCurrent(a) && len(x.unmetWorkflowRequirements(a)) > 0
}

// reopenApproval reopens a completed approval that has lost votes. Approvers who are
// still eligible do not need to vote again.
func (x *step) reopenApproval(a *Approval) {
	a = x.withCurrentVotes(a)
	a.Again, a.AskedAt, a.Expires = true, x.now, 0
	if expires := x.approvalSpec(a).Expires; expires > 0 {
		a.Expires = x.now + expires.D().Milliseconds()
	}
	x.scheduleReminders(a)
	x.s.Open = a
	x.emitApprovalRequested(a, x.unmetRequirements(a))
}
