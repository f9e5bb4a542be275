package run

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// decide takes a person's decision.
func (x *step) decide(d *events.Decide) {
	x.in.By = x.eyes(x.in.By)
	x.knowGroups()
	a := x.s.Open
	if a == nil {
		reason := "the run is not waiting for approval"
		if x.s.Phase != phaseRunning {
			reason = x.alreadyEndedText()
		}
		x.refuse(events.ApprovalRefused, events.CodeConflict, reason)
		return
	}
	x.refresh(a)
	if d.Decision == events.NameAuthors {
		x.nameAuthors(a, d)
		return
	}
	d = new(*d)
	d.To = x.d.Now.Person(d.To)
	roles, instead := x.decidingRoles(a, x.in.By, x.roles())
	if d.Decision == events.Delegate { // what was passed on to somebody is not passed on by them
		roles, instead = x.roles(), nil
	}
	code, reason := x.untimely(a, d)
	if reason == "" {
		code, reason = x.objection(a, d, roles, instead)
	}
	if reason != "" {
		x.refuse(events.ApprovalRefused, code, reason)
		return
	}
	word := Decision{ID: d.ID, User: x.in.By, Roles: roles, Decision: d.Decision, Comment: d.Comment, At: x.now, Via: d.Via, Content: a.Content}
	if who := x.d.Now.Person(x.as); who != word.User {
		word.As = who
	}
	switch d.Decision {
	case events.Delegate:
		word.To = d.To
	case events.Defer:
		word.NotBefore = d.NotBefore.UnixMilli()
	}
	if perishes(word) {
		word.For = instead
	}
	x.know(word.User, word.To)
	a.Said = shortened(append(a.Said, word))
	h := events.Happening{State: a.State, Visit: a.Visit, By: x.in.By, Roles: roles, Decision: d.Decision, Comment: d.Comment,
		Missing: x.missing(a), Environments: a.About(), Seats: x.seats(a), At: timePtr(word.NotBefore), To: word.To}
	x.emit(events.ApprovalDecided, h)
	if d.Decision == events.Escalate {
		x.escalate(a, x.in.By)
	}
}

// decidingRoles are the roles with which a person decides: their own, and
// those of everybody who has delegated the decision to them.
func (x *step) decidingRoles(a *Approval, who string, own []string) (roles, instead []string) {
	roles = slices.Clone(own)
	for _, d := range inForce(a.Said, events.Delegate, x.now) {
		if d.To == who {
			roles, instead = append(roles, d.Roles...), append(instead, d.User)
		}
	}
	slices.Sort(roles)
	return slices.Compact(roles), instead
}

// untimely says why a decision is not about what waits now, or "".
func (x *step) untimely(a *Approval, d *events.Decide) (code, reason string) {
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

// objection says why a decision of these roles does not count, or "".
func (x *step) objection(a *Approval, d *events.Decide, roles, instead []string) (code, reason string) {
	who := x.in.By
	mine, said := lastWord(a.Said, who)
	switch d.Decision {
	case events.Withdraw:
		if said && mine.Decision != events.Withdraw { // whatever they may do by now
			return "", ""
		}
	case events.Escalate:
		return x.noEscalation(a, roles)
	case events.Approve, events.Reject, events.RequestChanges, events.Delegate, events.Defer:
	default:
		return events.CodeInvalid, fmt.Sprintf("unknown decision %q", d.Decision)
	}
	if said && mine.Decision == events.Delegate {
		return events.CodeConflict, fmt.Sprintf("%s delegated the decision to %s; withdraw the delegation to decide yourself", who, mine.To)
	}
	if len(roles) == 0 && x.in.Admin {
		return events.CodeDenied, fmt.Sprintf("%s is an administrator credential, which can decide only as a user who has a role; add the identity penstock:%s to a user in Roles", who, x.as)
	}
	if why := x.cannot(a, who, roles); why != "" {
		return events.CodeDenied, why
	}
	switch d.Decision {
	case events.Withdraw:
		return events.CodeConflict, who + " has no decision to withdraw"
	case events.Reject:
		if why := x.noSeat(x.spec(a), who, roles); why != "" {
			return events.CodeDenied, why
		}
	case events.Delegate:
		return x.noDelegation(a, d, roles)
	case events.Defer:
		return x.noDeferral(a, d)
	}
	if said && mine.Decision == d.Decision && !mine.Stale && slices.Equal(mine.For, instead) && slices.Equal(mine.Roles, roles) {
		return events.CodeConflict, fmt.Sprintf("%s has already %s, and each user counts only once", who, render.Decision(d.Decision))
	}
	return "", ""
}

// noEscalation says why others are not told, or "".
func (x *step) noEscalation(a *Approval, roles []string) (code, reason string) {
	if !x.mayApprove(a, roles) && !x.d.Now.Permits(roles, workflows.ActRunStart, workflows.RunOf(x.d.Workflow)) {
		return events.CodeDenied, deniedText(x.in.By, roles, "escalate approvals of "+x.s.Workflow)
	}
	if x.escalatesTo(a) == "" {
		return events.CodeConflict, "the workflow has no role to escalate this approval to; set remind.escalate.to"
	}
	return "", ""
}

// noDelegation says why somebody else may not decide instead, or "".
func (x *step) noDelegation(a *Approval, d *events.Decide, roles []string) (code, reason string) {
	other, passed := lastWord(a.Said, d.To)
	switch {
	case d.To == "":
		return events.CodeInvalid, "specify the user to delegate the decision to"
	case d.To == x.in.By:
		return events.CodeInvalid, "you cannot delegate the decision to yourself"
	case !x.knownPeople()[d.To]:
		return events.CodeNotFound, fmt.Sprintf("user %q is not in any Roles definition", d.To)
	case passed && other.Decision == events.Delegate:
		return events.CodeConflict, fmt.Sprintf("%s has delegated the decision to %s", d.To, other.To)
	}
	if why := x.cannot(a, d.To, slices.Concat(x.d.Now.RolesOf(d.To), roles)); why != "" {
		return events.CodeDenied, "cannot delegate the decision: " + why
	}
	return "", ""
}

// noDeferral says why an approval may not begin to count later, or "".
func (x *step) noDeferral(a *Approval, d *events.Decide) (code, reason string) {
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

// shortened drops the oldest words, where there are too many, that count for
// nothing any more: a person's last word stays. All are in the records.
func shortened(said []Decision) []Decision {
	for len(said) > maxSaid {
		over := -1
		for i, d := range said {
			_, again := lastWord(said[i+1:], d.User)
			if over < 0 && (again || d.Decision == events.Escalate) {
				over = i
			}
		}
		if over < 0 {
			break
		}
		said = slices.Delete(said, over, over+1)
	}
	return said
}

// lastWord is what a person said last, leaving aside that others be told.
func lastWord(said []Decision, who string) (Decision, bool) {
	for _, d := range slices.Backward(said) {
		if d.User == who && d.Decision != events.Escalate {
			if d.Lapsed != "" {
				d.Decision = events.Withdraw
			}
			return d, true
		}
	}
	return Decision{}, false
}

// inForce gives the decisions of one kind that count: a person's last word,
// about what there is now. An approval that was deferred counts from its time
// on; one in somebody's place, as long as that one leaves it to them.
func inForce(said []Decision, decision string, now int64) []Decision {
	var out []Decision
	for i, d := range said {
		later := slices.ContainsFunc(said[i+1:], func(l Decision) bool { return l.User == d.User && l.Decision != events.Escalate })
		deferred := decision == events.Approve && d.Decision == events.Defer && d.NotBefore <= now
		if later || d.Stale || d.Lapsed != "" || d.Decision != decision && !deferred {
			continue
		}
		if !slices.ContainsFunc(d.For, func(who string) bool { return !leaves(said, who, d.User) }) {
			out = append(out, d)
		}
	}
	return out
}

// leaves reports whether somebody leaves the decision to another one.
func leaves(said []Decision, who, to string) bool {
	word, _ := lastWord(said, who)
	return word.Decision == events.Delegate && word.To == to
}

// seated fills the seats of a quorum with distinct people, as many as can be,
// and tells how many seats of each line stay empty. A person fills one seat,
// of any line whose role they held when they decided.
func seated(quorum []*workflows.Seat, people []Decision) []int {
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
			if tried[i] || !slices.Contains(people[person].Roles, quorum[seats[i].line].Role) {
				continue
			}
			tried[i] = true
			// whoever sits here may be able to sit elsewhere
			if seats[i].holder < 0 || place(seats[i].holder, tried) {
				seats[i].holder = person
				return true
			}
		}
		return false
	}
	for p := range people {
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
