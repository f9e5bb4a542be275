package run

import (
	"cmp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// A run remembers people by their names, and a name can change. So it keeps
// their identities as well, and calls everybody by the name of today: a person
// with a new name is still the one who started the run, wrote the change or
// decided. Who speaks is the person that a credential belongs to.

// know keeps the identities of users whom the run remembers.
func (x *step) know(users ...string) {
	for _, user := range users {
		ids := x.d.Now.IdentitiesOf(user)
		if len(ids) == 0 {
			delete(x.s.People, user) // the name is somebody else's now
			continue
		}
		set(&x.s.People, user, ids)
	}
}

// nameOf gives the present name of somebody whom the run remembers.
func (x *step) nameOf(user string) string {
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

// names visits the names of all people in the state.
func (s *State) names(see func(name *string)) {
	see(&s.RequestedBy)
	see(&s.RolledBackBy)
	for i := range s.Authors {
		see(&s.Authors[i])
	}
	said := func(a *Approval) {
		for i := range a.Said {
			d := &a.Said[i]
			see(&d.User)
			see(&d.As)
			see(&d.To)
			for k := range d.For {
				see(&d.For[k])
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

// rename has the run call people by their present names.
func (x *step) rename() {
	names := map[string]string{}
	x.s.names(func(name *string) {
		if _, seen := names[*name]; !seen && *name != "" && !strings.Contains(*name, ":") {
			names[*name] = x.nameOf(*name)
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
		x.alsoStarter(x.s.starter())
	}
	x.s.Authors = slices.Clone(x.s.Authors)
	if x.s.Open != nil {
		x.s.Open = x.s.Open.copied()
	}
	for i, a := range x.s.Given {
		x.s.Given[i] = a.copied()
	}
	x.s.names(func(name *string) {
		if is, ok := names[*name]; ok {
			*name = is
		}
	})
	for _, was := range sortedKeys(names) {
		x.know(names[was])
		if groups, ok := x.s.Groups[was]; ok {
			delete(x.s.Groups, was)
			set(&x.s.Groups, names[was], groups)
		}
	}
}

// knowGroups keeps the groups of who decides, as far as they hold roles. They
// are known until that person decides again.
func (x *step) knowGroups() {
	groups := slices.DeleteFunc(slices.Clone(x.in.Groups), func(g string) bool { return len(x.d.Now.RolesOf("", g)) == 0 })
	delete(x.s.Groups, x.in.By)
	if len(groups) > 0 {
		set(&x.s.Groups, x.in.By, groups)
	}
}

// copied is a copy of which all words may be changed.
func (a *Approval) copied() *Approval {
	a = new(*a)
	a.Said = slices.Clone(a.Said)
	for i := range a.Said {
		a.Said[i].For = slices.Clone(a.Said[i].For)
	}
	return a
}

// starter is who asked for what the run does now.
func (s *State) starter() string { return cmp.Or(s.RolledBackBy, s.RequestedBy) }

// knowStarter notes who the starter is by all of today's names.
func (x *step) knowStarter() {
	x.know(x.s.starter())
	x.alsoStarter(x.d.Now.NamesOf(x.s.starter())[1:]...)
}

// alsoStarter notes other names of who started the run.
func (x *step) alsoStarter(names ...string) {
	for _, name := range names {
		if !slices.Contains(x.s.Starter, name) {
			x.s.Starter = append(slices.Clip(x.s.Starter), name)
		}
	}
}

// eyes gives the person as whom somebody counts in approvals. Who started the
// run is that by every name that they had when it began, also by one that the
// roles do not give them any more.
func (x *step) eyes(who string) string {
	if len(x.s.Starter) > 0 && slices.ContainsFunc(x.d.Now.NamesOf(who), func(name string) bool { return slices.Contains(x.s.Starter, name) }) {
		return x.s.starter()
	}
	return who
}

// knownPeople are all whom the roles in force name.
func (x *step) knownPeople() map[string]bool {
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

// roles are those that the sender of the input holds now.
func (x *step) roles() []string {
	held := x.d.Now.RolesOf(x.as, x.in.Groups...)
	if x.in.Admin && !x.asNamed() {
		held = append(held, workflows.AdministratorR)
	}
	return held
}

// asNamed reports whether the credential of an administrator counts here only as
// somebody whom a role names: where another pair of eyes is wanted.
func (x *step) asNamed() bool {
	return x.in.Named && (x.in.Decide != nil || x.in.Review != nil) && len(x.d.Now.Roles) > 0
}
