package run

import (
	"cmp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// A run refers to users by name, but names can change. It therefore also stores
// their identities and updates the names on every step, so that a renamed user is
// still recognized as the starter, an author or a voter. The sender of a command is
// the user that its credential belongs to.

// recordIdentities stores the identities of users involved in the run.
func (x *step) recordIdentities(users ...string) {
	for _, user := range users {
		ids := x.d.Now.IdentitiesOf(user)
		if len(ids) == 0 {
			delete(x.s.People, user) // the name no longer belongs to the same user
			continue
		}
		setEntry(&x.s.People, user, ids)
	}
}

// currentUserName returns the current name of a user that the run has recorded.
func (x *step) currentUserName(user string) string {
	ids := x.s.People[user]
	if len(ids) == 0 || slices.ContainsFunc(x.d.Now.IdentitiesOf(user), func(id string) bool { return slices.Contains(ids, id) }) {
		return x.d.Now.Person(user)
	}
	for _, id := range ids {
		if name := x.d.Now.UserByIdentity(id); name != "" {
			return name
		}
	}
	return x.d.Now.Person(user)
}

// forEachUserName calls visit with a pointer to every user name in the state.
func (s *State) forEachUserName(visit func(name *string)) {
	visit(&s.RequestedBy)
	visit(&s.RolledBackBy)
	for i := range s.Authors {
		visit(&s.Authors[i])
	}
	said := func(a *Approval) {
		for i := range a.Said {
			d := &a.Said[i]
			visit(&d.User)
			visit(&d.As)
			visit(&d.To)
			for k := range d.For {
				visit(&d.For[k])
			}
		}
	}
	if s.Open != nil {
		said(s.Open)
	}
	for _, a := range s.Given {
		said(a)
	}
}

// updateUserNames replaces the user names in the state with the current ones.
func (x *step) updateUserNames() {
	names := map[string]string{}
	x.s.forEachUserName(func(name *string) {
		if _, seen := names[*name]; !seen && *name != "" && !strings.Contains(*name, ":") {
			names[*name] = x.currentUserName(*name)
		}
	})
	for was, is := range names {
		if is == was {
			delete(names, was)
		}
	}
	if len(names) == 0 {
		return
	}
	if _, ok := names[x.s.starter()]; ok {
		x.addStarterAliases(x.s.starter())
	}
	x.s.Authors = slices.Clone(x.s.Authors)
	if x.s.Open != nil {
		x.s.Open = x.s.Open.clone()
	}
	for i, a := range x.s.Given {
		x.s.Given[i] = a.clone()
	}
	x.s.forEachUserName(func(name *string) {
		if is, ok := names[*name]; ok {
			*name = is
		}
	})
	for _, was := range sortedKeys(names) {
		x.recordIdentities(names[was])
		if groups, ok := x.s.Groups[was]; ok {
			delete(x.s.Groups, was)
			setEntry(&x.s.Groups, names[was], groups)
		}
	}
}

// recordSenderGroups stores the sender's login groups that hold roles. They remain
// valid until that user's next decision.
func (x *step) recordSenderGroups() {
	groups := slices.DeleteFunc(slices.Clone(x.in.Groups), func(g string) bool { return len(x.d.Now.RolesOf("", g)) == 0 })
	delete(x.s.Groups, x.in.By)
	if len(groups) > 0 {
		setEntry(&x.s.Groups, x.in.By, groups)
	}
}

// clone returns a copy whose decisions can be modified.
func (a *Approval) clone() *Approval {
	a = new(*a)
	a.Said = slices.Clone(a.Said)
	for i := range a.Said {
		a.Said[i].For = slices.Clone(a.Said[i].For)
	}
	return a
}

// starter returns the user who is responsible for the run: its requester, or the
// user whose retry turned it into a rollback.
func (s *State) starter() string { return cmp.Or(s.RolledBackBy, s.RequestedBy) }

// recordStarterNames stores the identities and all current names of the user who is
// responsible for the run.
func (x *step) recordStarterNames() {
	x.recordIdentities(x.s.starter())
	x.addStarterAliases(x.d.Now.NamesOf(x.s.starter())[1:]...)
}

// addStarterAliases adds alternative names of the user who is responsible for the
// run.
func (x *step) addStarterAliases(names ...string) {
	for _, name := range names {
		if !slices.Contains(x.s.Starter, name) {
			x.s.Starter = append(slices.Clip(x.s.Starter), name)
		}
	}
}

// canonicalVoter returns the name under which a user counts in approvals. The
// starter is recognized by every name that they had when the run started, even one
// that Roles no longer assigns to them.
func (x *step) canonicalVoter(who string) string {
	if len(x.s.Starter) > 0 && slices.ContainsFunc(x.d.Now.NamesOf(who), func(name string) bool { return slices.Contains(x.s.Starter, name) }) {
		return x.s.starter()
	}
	return who
}

// knownUsers returns the set of users that the active Roles name.
func (x *step) knownUsers() map[string]bool {
	known := map[string]bool{}
	for _, doc := range x.d.Now.Roles {
		for name := range doc.Spec.Users {
			known[name] = true
		}
		for _, role := range doc.Spec.Roles {
			for _, u := range role.Users {
				known[x.d.Now.Person(u)] = true
			}
		}
	}
	return known
}

// senderRoles returns the roles that the sender of the input currently holds.
func (x *step) senderRoles() []string {
	held := x.d.Now.RolesOf(x.credential, x.in.Groups...)
	if x.in.Admin && !x.requiresNamedUser() {
		held = append(held, workflows.AdministratorR)
	}
	return held
}

// requiresNamedUser reports whether an administrator's credential counts only with
// the roles of a named user. This applies to approvals and reviews, which need a
// second person.
func (x *step) requiresNamedUser() bool {
	return x.in.Named && (x.in.Decide != nil || x.in.Review != nil) && len(x.d.Now.Roles) > 0
}
