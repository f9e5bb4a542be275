package run

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// handleDecision processes a user's decision on the open approval.
func (x *step) handleDecision(d *events.Decide) {
	x.in.By = x.canonicalVoter(x.in.By)
	x.recordSenderGroups()
	a := x.s.Open
	if a == nil {
		reason := "the run is not waiting for approval"
		if x.s.Phase != phaseRunning {
			reason = x.alreadyEndedText()
		}
		x.rejectCommand(events.ApprovalRefused, events.CodeConflict, reason)
		return
	}
	x.revalidateApproval(a)
	if d.Decision == events.NameAuthors {
		x.declareAuthors(a, d)
		return
	}
	if x.isProbed() {
		x.probe.observeDecision(x, d)
	}
	d = new(*d)
	d.To = x.d.Now.Person(d.To)
	roles, instead := x.effectiveRoles(a, x.in.By, x.senderRoles())
	if d.Decision == events.Delegate { // delegated roles cannot be delegated again
		roles, instead = x.senderRoles(), nil
	}
	code, reason := x.checkDecisionCurrent(a, d)
	if reason == "" {
		code, reason = x.checkDecisionAllowed(a, d, roles, instead)
	}
	var inputs record.Values
	if reason == "" {
		inputs, code, reason = x.readVoteInputs(a, d)
	}
	if reason != "" {
		x.rejectCommand(events.ApprovalRefused, code, reason)
		if why, text := x.checkEligibility(a, x.in.By, roles, x.authorsKnown()); text == reason && (why == events.CannotAuthor || why == events.CannotStarter) {
			x.out.Answer.Reason = x.in.By + " cannot decide on this approval: " + reason // the reason alone does not read as a denial
		}
		return
	}
	vote := Decision{ID: d.ID, User: x.in.By, Roles: roles, Decision: d.Decision, Comment: d.Comment, At: x.now, Via: d.Via, Content: a.Content, Inputs: inputs}
	if who := x.d.Now.Person(x.credential); who != vote.User {
		vote.As = who
	}
	switch d.Decision {
	case events.Delegate:
		vote.To = d.To
	case events.Defer:
		vote.NotBefore = d.NotBefore.UnixMilli()
	}
	if dependsOnContent(vote) {
		vote.For = instead
	}
	x.recordIdentities(vote.User, vote.To)
	a.Said = trimDecisions(append(a.Said, vote))
	h := events.Happening{State: a.State, Visit: a.Visit, By: x.in.By, Roles: roles, Decision: d.Decision, Comment: d.Comment,
		Missing: x.unmetRequirements(a), Environments: a.About(), Seats: x.seatViews(a), At: timePtr(vote.NotBefore), To: vote.To, Inputs: inputs}
	x.emit(events.ApprovalDecided, h)
	if d.Decision == events.Escalate {
		x.escalateApproval(a, x.in.By)
	}
}

// effectiveRoles returns a user's own roles plus those of the users who have
// delegated the decision to them, and the names of those users.
func (x *step) effectiveRoles(a *Approval, who string, own []string) (roles, delegators []string) {
	roles = slices.Clone(own)
	for _, d := range activeDecisions(a.Said, events.Delegate, x.now) {
		if d.To == who {
			roles, delegators = append(roles, d.Roles...), append(delegators, d.User)
		}
	}
	slices.Sort(roles)
	return slices.Compact(roles), delegators
}

// checkDecisionCurrent returns an error code and reason if a decision is late or
// does not refer to the open approval and its content.
func (x *step) checkDecisionCurrent(a *Approval, d *events.Decide) (code, reason string) {
	aboutContent := !slices.Contains([]string{events.Withdraw, events.Escalate, events.Delegate}, d.Decision)
	switch {
	case d.State != "" && d.State != a.State:
		return events.CodeConflict, fmt.Sprintf("the run is waiting for approval in state %s, not %s", a.State, d.State)
	case a.Expires > 0 && a.Expires <= x.now:
		return events.CodeConflict, "the approval request expired at " + formatTime(a.Expires)
	case !d.NotAfter.IsZero() && d.NotAfter.UnixMilli() < x.now:
		return events.CodeConflict, "the decision arrived too late; it was valid only until " + formatTime(d.NotAfter.UnixMilli())
	case d.Content == "" && aboutContent:
		return events.CodeInvalid, "a decision must include the content digest, which the approval request and penstock why show"
	case d.Content != "" && d.Content != a.Content:
		return events.CodeConflict, "the change was modified after you viewed it; review it again before you decide"
	}
	return "", ""
}

// checkDecisionAllowed returns an error code and reason if a user with these roles
// may not make the decision.
func (x *step) checkDecisionAllowed(a *Approval, d *events.Decide, roles, delegators []string) (code, reason string) {
	who := x.in.By
	previous, hasPrevious := latestDecision(a.Said, who)
	switch d.Decision {
	case events.Withdraw:
		if hasPrevious && previous.Decision != events.Withdraw { // a user may withdraw a decision even after losing their roles
			return "", ""
		}
	case events.Escalate:
		return x.checkEscalation(a, roles)
	case events.Approve, events.Reject, events.RequestChanges, events.Delegate, events.Defer:
	default:
		return events.CodeInvalid, fmt.Sprintf("unknown decision %q", d.Decision)
	}
	if hasPrevious && previous.Decision == events.Delegate {
		return events.CodeConflict, fmt.Sprintf("%s has already delegated the decision to %s; withdraw that delegation first", who, previous.To)
	}
	if len(roles) == 0 && x.in.Admin {
		return events.CodeDenied, x.unnamedAdministratorText("decide")
	}
	if why := x.ineligibleReason(a, who, roles); why != "" {
		return events.CodeDenied, why
	}
	switch d.Decision {
	case events.Withdraw:
		return events.CodeConflict, who + " has no decision to withdraw"
	case events.Reject:
		if why := x.noSeatReason(x.approvalSpec(a), who, roles); why != "" {
			return events.CodeDenied, why
		}
	case events.Delegate:
		return x.checkDelegation(a, d, roles)
	case events.Defer:
		return x.checkDeferral(a, d)
	}
	if hasPrevious && previous.Decision == d.Decision && !previous.Stale && slices.Equal(previous.For, delegators) && slices.Equal(previous.Roles, roles) {
		return events.CodeConflict, fmt.Sprintf("%s has already %s, and each user counts only once", who, render.Decision(d.Decision))
	}
	return "", ""
}

// checkEscalation returns an error code and reason if the approval cannot be
// escalated.
func (x *step) checkEscalation(a *Approval, roles []string) (code, reason string) {
	if !x.mayApprove(a, roles) && !x.d.Now.Permits(roles, workflows.ActRunStart, workflows.RunOf(x.d.Workflow)) {
		return events.CodeDenied, deniedText(x.in.By, roles, "escalate approvals of "+x.s.Workflow)
	}
	if x.escalationRole(a) == "" {
		return events.CodeConflict, "the workflow has no role to escalate this approval to; set remind.escalate.to"
	}
	return "", ""
}

// checkDelegation returns an error code and reason if the decision cannot be
// delegated.
func (x *step) checkDelegation(a *Approval, d *events.Decide, roles []string) (code, reason string) {
	other, passed := latestDecision(a.Said, d.To)
	switch {
	case d.To == "":
		return events.CodeInvalid, "specify the user to delegate the decision to"
	case d.To == x.in.By:
		return events.CodeInvalid, "you cannot delegate the decision to yourself"
	case !x.knownUsers()[d.To]:
		return events.CodeNotFound, fmt.Sprintf("user %q is not in any Roles definition", d.To)
	case passed && other.Decision == events.Delegate:
		return events.CodeConflict, fmt.Sprintf("%s has delegated the decision to %s", d.To, other.To)
	}
	if why := x.ineligibleReason(a, d.To, slices.Concat(x.d.Now.RolesOf(d.To), roles)); why != "" {
		return events.CodeDenied, "cannot delegate the decision: " + why
	}
	return "", ""
}

// checkDeferral returns an error code and reason if a deferred approval is invalid.
func (x *step) checkDeferral(a *Approval, d *events.Decide) (code, reason string) {
	from := d.NotBefore.UnixMilli()
	switch {
	case d.NotBefore.IsZero():
		return events.CodeInvalid, "a deferred approval needs the time at which it takes effect"
	case from <= x.now:
		return events.CodeInvalid, fmt.Sprintf("%s is in the past; approve without a time", formatTime(from))
	case a.Expires > 0 && from >= a.Expires:
		return events.CodeConflict, fmt.Sprintf("the approval request expires at %s, before this approval would take effect", formatTime(a.Expires))
	}
	return "", ""
}

// trimDecisions drops the oldest superseded decisions while there are more than
// maxDecisions. Each user's latest decision is kept, and the records have all of
// them.
func trimDecisions(decisions []Decision) []Decision {
	for len(decisions) > maxDecisions {
		over := -1
		for i, d := range decisions {
			_, again := latestDecision(decisions[i+1:], d.User)
			if over < 0 && (again || d.Decision == events.Escalate) {
				over = i
			}
		}
		if over < 0 {
			break
		}
		decisions = slices.Delete(decisions, over, over+1)
	}
	return decisions
}

// latestDecision returns a user's most recent decision, ignoring escalations.
func latestDecision(decisions []Decision, who string) (Decision, bool) {
	for _, d := range slices.Backward(decisions) {
		if d.User == who && d.Decision != events.Escalate {
			if d.Lapsed != "" {
				d.Decision = events.Withdraw
			}
			return d, true
		}
	}
	return Decision{}, false
}

// activeDecisions returns the decisions of one type that currently count: each
// user's latest, if it is about the current content. A deferred approval counts from
// its start time. A decision made on behalf of another user counts while that user's
// delegation stands.
func activeDecisions(decisions []Decision, decision string, now int64) []Decision {
	var out []Decision
	for i, d := range decisions {
		later := slices.ContainsFunc(decisions[i+1:], func(l Decision) bool { return l.User == d.User && l.Decision != events.Escalate })
		deferred := decision == events.Approve && d.Decision == events.Defer && d.NotBefore <= now
		if later || d.Stale || d.Lapsed != "" || d.Decision != decision && !deferred {
			continue
		}
		if !slices.ContainsFunc(d.For, func(who string) bool { return !hasDelegated(decisions, who, d.User) }) {
			out = append(out, d)
		}
	}
	return out
}

// hasDelegated reports whether the latest decision of who is a delegation to to.
func hasDelegated(decisions []Decision, who, to string) bool {
	word, _ := latestDecision(decisions, who)
	return word.Decision == events.Delegate && word.To == to
}

// unfilledSeats returns how many approvals each quorum entry still needs. It uses
// bipartite matching to assign the voters to as many required approvals (seats) as
// possible. Each user fills one seat, for any role that they held when they decided.
func unfilledSeats(quorum []*workflows.Seat, votes []Decision) []int {
	type seat struct{ line, holder int }
	var seats []seat
	for i, q := range quorum {
		for range q.Count {
			seats = append(seats, seat{i, -1})
		}
	}
	var place func(person int, tried []bool) bool
	place = func(person int, tried []bool) bool {
		for i := range seats {
			if tried[i] || !slices.Contains(votes[person].Roles, quorum[seats[i].line].Role) {
				continue
			}
			tried[i] = true
			// Take the seat if it is empty or if its current holder can move to another seat.
			if seats[i].holder < 0 || place(seats[i].holder, tried) {
				seats[i].holder = person
				return true
			}
		}
		return false
	}
	for p := range votes {
		place(p, make([]bool, len(seats)))
	}
	empty := make([]int, len(quorum))
	for _, s := range seats {
		if s.holder < 0 {
			empty[s.line]++
		}
	}
	return empty
}

// quorumRoles returns the roles of a quorum as "a or b".
func quorumRoles(quorum []*workflows.Seat) string {
	var roles []string
	for _, seat := range quorum {
		roles = append(roles, seat.Role)
	}
	return render.Or(roles)
}

// unnamedAdministratorText is the reason for denying a decision or review to an
// administrator credential that belongs to no user with a role.
func (x *step) unnamedAdministratorText(verb string) string {
	return fmt.Sprintf("%s is an administrator credential, which can %s only as a user who has a role; add the identity penstock:%s to a user in Roles", x.in.By, verb, x.credential)
}
