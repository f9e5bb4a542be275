package run

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// What people said of an approval counts only while it is about what there is,
// and while they could still say it. So what would be deployed, and the roles in
// force, are looked at again until the environment is entered.

// refresh looks whether what is approved is still what people were shown. If
// not, what they said of it does not count any more, and they are asked anew.
func (x *step) refresh(a *Approval) {
	for _, d := range x.lapse(a) {
		x.wordStale(a, d, []string{d.Lapsed})
	}
	content, bound := x.content(a)
	if content == a.Content {
		x.askLater(a)
		return
	}
	changed := changes(a.Bound, bound)
	a.Content, a.Bound = content, bound
	for i, d := range a.Said {
		if perishes(d) && !d.Stale {
			a.Said[i].Stale = true
			x.wordStale(a, d, changed)
		}
	}
	if a.Unasked = len(x.barred(a)) > 0; !a.Unasked {
		x.request(a, x.missing(a))
	}
}

// perishes reports whether a word is about the content that was shown.
func perishes(d Decision) bool {
	return d.Decision == events.Approve || d.Decision == events.Reject || d.Decision == events.Defer
}

// noteStale tells, once, of approvals that this run was given for an
// environment and that are about something else than what would enter it now,
// or by people who could not give them any more.
func (x *step) noteStale(env string) {
	for i, a := range x.s.Given {
		if a.Stale || !slices.Contains(a.Envs, env) {
			continue
		}
		a = a.copied()
		for _, d := range x.lapse(a) {
			x.wordStale(a, d, []string{d.Lapsed})
			x.s.Given[i] = a
		}
		content, bound := x.content(a)
		if content == a.Content {
			continue
		}
		x.s.Given[i] = new(*a)
		x.s.Given[i].Stale = true
		for _, d := range inForce(a.Said, events.Approve, x.now) {
			x.wordStale(a, d, changes(a.Bound, bound))
		}
	}
}

// wordStale tells that a person's word does not count any more.
func (x *step) wordStale(a *Approval, d Decision, changed []string) {
	x.emit(events.ApprovalStale, events.Happening{State: a.State, Visit: a.Visit, By: d.User, Decision: d.Decision, Reasons: changed,
		Environments: a.About(), Content: a.Content})
}

// lapse ends the words that their speakers could not say any more, and gives
// them. Others keep what is left of the roles that they were said with; what was
// said in somebody's place, too, is their speaker's own when that is over.
func (x *step) lapse(a *Approval) (ended []Decision) {
	for i := range a.Said {
		d := &a.Said[i]
		if !spoken(a, i) {
			continue
		}
		places := d.For
		d.For = slices.DeleteFunc(slices.Clone(places), func(who string) bool { return !leaves(a.Said, who, d.User) })
		if d.Lapsed = x.lapsed(a, *d); d.Lapsed == "" {
			d.Roles, _ = x.rolesLeft(a, *d)
			continue
		}
		if len(d.For) < len(places) {
			d.Lapsed = fmt.Sprintf("%s is no longer a delegate for %s", d.User, joinWords(places))
		}
		ended = append(ended, *d)
	}
	return ended
}

// spoken reports whether the i-th word is the last one of its speaker, and says
// something that can lapse.
func spoken(a *Approval, i int) bool {
	d := a.Said[i]
	if d.Stale || d.Lapsed != "" || d.Decision == events.Withdraw || d.Decision == events.Escalate {
		return false
	}
	_, later := lastWord(a.Said[i+1:], d.User)
	return !later
}

// lapsed says why a word counts no more, or "".
func (x *step) lapsed(a *Approval, d Decision) string {
	roles, lost := x.rolesLeft(a, d)
	why := x.refusal(a, d.User, roles, true)
	if why == "" && d.Decision == events.Reject {
		why = x.noSeat(x.spec(a), d.User, roles)
	}
	switch {
	case why != "" && len(lost) > 0:
		return fmt.Sprintf("%s lost the role %s", cmp.Or(d.As, d.User), joinWords(lost)) // and may have it again by now
	case why != "" || d.Decision != events.Delegate:
		return why
	case !x.knownPeople()[d.To]:
		return fmt.Sprintf("the delegate %s no longer has a role", d.To)
	}
	return x.refusal(a, d.To, slices.Concat(x.d.Now.RolesOf(d.To), roles), true)
}

// rolesLeft divides the roles with which somebody has decided into those with
// which they still could, and the others. Nobody knows who is in a group of a
// login until that person decides again.
func (x *step) rolesLeft(a *Approval, d Decision) (left, lost []string) {
	held, _ := x.decidingRoles(a, d.User, x.d.Now.RolesOf(cmp.Or(d.As, d.User), x.s.Groups[d.User]...))
	for _, role := range d.Roles {
		if role == workflows.AdministratorR || slices.Contains(held, role) {
			left = append(left, role)
		} else {
			lost = append(lost, role)
		}
	}
	return left, lost
}

// today is an approval with the words that still count.
func (x *step) today(a *Approval) *Approval {
	a = a.copied()
	x.lapse(a)
	return a
}

// vacated finds the approval of the workflow that was given for an environment
// and lacks people now, since some who gave it could not do so any more.
func (x *step) vacated(env string) *Approval {
	seen := map[string]bool{}
	for _, a := range slices.Backward(x.s.Given) {
		if a.Implicit || seen[a.State] || !slices.Contains(a.Envs, env) {
			continue
		}
		seen[a.State] = true // what was given in earlier visits is over
		if x.vacant(a) {
			return a
		}
	}
	return nil
}

// vacant reports whether an approval that was given lacks people now.
func (x *step) vacant(a *Approval) bool {
	defer func(mute bool) { x.mute = mute }(x.mute)
	x.mute = true
	a = x.today(a)
	left := slices.ContainsFunc(a.Said, func(d Decision) bool { return d.Lapsed != "" })
	return left && x.stands(a) && len(x.lacking(a)) > 0
}

// askAgain asks people once more for an approval that was given and lacks
// people by now. Who has said yes and still may need not repeat it.
func (x *step) askAgain(a *Approval) {
	a = x.today(a)
	a.Again, a.AskedAt, a.Expires = true, x.now, 0
	if expires := x.spec(a).Expires; expires > 0 {
		a.Expires = x.now + expires.D().Milliseconds()
	}
	x.remindLater(a)
	x.s.Open = a
	x.request(a, x.missing(a))
}
