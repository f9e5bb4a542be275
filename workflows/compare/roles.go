package compare

import (
	"fmt"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// diffRoles compares the merged Roles documents.
func (d *differ) diffRoles() {
	d.kind, d.name = workflows.KindRoles, ""
	a, b := mergeRoles(d.before), mergeRoles(d.after)
	for _, name := range unionKeys(a.Users, b.Users) {
		d.withPlace("user "+name, func() { d.diffUser(a.Users[name], b.Users[name]) })
	}
	for _, name := range unionKeys(a.Roles, b.Roles) {
		d.withPlace("role "+name, func() { d.diffRole(a.Roles[name], b.Roles[name]) })
	}
	d.diffPermissions(a.Permissions, b.Permissions)
}

// mergeRoles merges all Roles documents of a catalog.
func mergeRoles(c *workflows.Catalog) workflows.RolesSpec {
	all := workflows.RolesSpec{Users: map[string]*workflows.User{}, Roles: map[string]*workflows.Role{}}
	for _, doc := range c.Roles {
		for name, u := range doc.Spec.Users {
			all.Users[name] = &workflows.User{Identities: slices.Concat(orZero(u).Identities, orZero(all.Users[name]).Identities),
				CI: slices.Concat(orZero(u).CI, orZero(all.Users[name]).CI)}
		}
		for name, r := range doc.Spec.Roles {
			new, old := orZero(r), orZero(all.Roles[name])
			all.Roles[name] = &workflows.Role{Users: slices.Concat(new.Users, old.Users), Groups: slices.Concat(new.Groups, old.Groups)}
		}
		all.Permissions = append(all.Permissions, doc.Spec.Permissions...)
	}
	return all
}

func (d *differ) diffUser(a, b *workflows.User) {
	switch {
	case a == nil:
		d.addChange("added")
	case b == nil:
		d.addChange("removed")
	default:
		d.diffSet(a.Identities, b.Identities, neutralFormat("identity %s added"), neutralFormat("identity %s removed"))
	}
	d.diffSet(describeCIJobs(a), describeCIJobs(b), weakeningFormat("sign-in added for %s"), neutralFormat("sign-in removed for %s"))
}

// describeCIJobs describes the CI jobs that may sign in as a user, one item per branch.
func describeCIJobs(u *workflows.User) (all []string) {
	for _, jobs := range orZero(u).CI {
		for _, branch := range orZero(jobs).Branches {
			all = append(all, fmt.Sprintf("CI jobs of repository %d at %s on branch %s", jobs.RepositoryID, jobs.TokenIssuer(), branch))
		}
	}
	return all
}

func (d *differ) diffRole(a, b *workflows.Role) {
	switch {
	case a == nil:
		d.addChange("added, held by %s", describeMembers(b))
	case b == nil:
		d.addChange("removed (was held by %s)", describeMembers(a))
	default:
		d.diffSet(a.Users, b.Users, weakeningFormat("member %s added"), neutralFormat("member %s removed"))
		d.diffSet(a.Groups, b.Groups, weakeningFormat("group %s added"), neutralFormat("group %s removed"))
	}
}

func describeMembers(r *workflows.Role) string {
	all := slices.Clone(r.Users)
	for _, g := range r.Groups {
		all = append(all, "group "+g)
	}
	if len(all) == 0 {
		return "nobody"
	}
	return render.And(all)
}

func (d *differ) diffTaskKind(a, b *workflows.TaskKind) {
	if a.Spec.Runs != b.Spec.Runs {
		d.recordChange(b.Spec.Runs == "repeatable", "runs changed from %s to %s", a.Spec.Runs, b.Spec.Runs)
	}
	for _, k := range unionKeys(a.Spec.Inputs, b.Spec.Inputs) {
		d.diffField("input "+k, a.Spec.Inputs[k], b.Spec.Inputs[k], neverWeakens)
	}
	for _, k := range unionKeys(a.Spec.Outputs, b.Spec.Outputs) {
		d.diffField("output "+k, a.Spec.Outputs[k], b.Spec.Outputs[k], neverWeakens)
	}
	if a.Spec.Status != b.Spec.Status {
		d.recordChange(a.Spec.Status, "status (queries about lost attempts) changed from %t to %t", a.Spec.Status, b.Spec.Status)
	}
}

// grant is a single action that a role, a source or a pool is allowed.
type grant struct {
	who           subject
	action        string // "run.start"
	workflow      string // a pattern; empty means all
	otherLimits   string // description of the other limits; empty if there are none
	coversNothing bool   // a limit other than workflows is an empty list, which matches nothing
}

// subject is the role, source or pool that a permission is for.
type subject struct {
	kind subjectKind
	name string
}

func (s subject) String() string { return string(s.kind) + " " + s.name }

type subjectKind string

const (
	subjectRole   subjectKind = "role"
	subjectSource subjectKind = "source"
	subjectPool   subjectKind = "pool"
)

func expandGrants(list []*workflows.Permission) map[grant]bool {
	all := map[grant]bool{}
	for _, p := range list {
		if p == nil {
			continue
		}
		patterns := p.Workflows
		if len(patterns) == 0 {
			patterns = []string{""}
		}
		add := func(kind subjectKind, names, actions []string) {
			for _, name := range names {
				for _, action := range actions {
					for _, w := range patterns {
						all[grant{subject{kind, name}, action, w, describeOtherLimits(p), p.CoversNothing()}] = true
					}
				}
			}
		}
		add(subjectRole, p.Roles, p.Allow)
		add(subjectSource, p.Sources, []string{"bring"})
		add(subjectPool, p.Pools, []string{"take tasks"})
	}
	return all
}

// describeOtherLimits describes the limits of a permission, except for workflows.
func describeOtherLimits(p *workflows.Permission) string {
	others := *p
	others.Workflows = nil
	return others.Limits()
}

// covers reports whether g allows everything that o allows.
func (g grant) covers(o grant) bool {
	return g.who == o.who && (g.action == o.action || g.action == workflows.ActEverything) && (g.otherLimits == "" || g.otherLimits == o.otherLimits) &&
		(g.workflow == "" || g.workflow == "*" || g.workflow == o.workflow || o.workflow != "" && workflows.Match(g.workflow, o.workflow))
}

// diffPermissions reports added and removed grants, with one change for the actions
// that share a subject and limits. A pool's first permission restricts it, and
// removing its last one lifts the restriction. Scripts compare these descriptions in
// the audit log, so their wording must not change.
func (d *differ) diffPermissions(before, after []*workflows.Permission) {
	a, b := expandGrants(before), expandGrants(after)
	named := func(in map[grant]bool, who subject) bool {
		return slices.ContainsFunc(slices.Collect(maps.Keys(in)), func(g grant) bool { return g.who == who })
	}
	report := func(from, to map[grant]bool, added bool) {
		changes := map[grant][]string{}
		for g := range to {
			if covered := slices.ContainsFunc(slices.Collect(maps.Keys(from)), func(o grant) bool { return o.covers(g) }); !covered {
				key := g
				key.action = ""
				changes[key] = append(changes[key], g.action)
			}
		}
		keys := slices.SortedFunc(maps.Keys(changes), func(x, y grant) int {
			return slices.Compare([]string{x.who.String(), x.workflow, x.otherLimits}, []string{y.who.String(), y.workflow, y.otherLimits})
		})
		for _, k := range keys {
			actions := changes[k]
			slices.Sort(actions)
			for i, action := range actions {
				if action == workflows.ActEverything {
					actions[i] = "everything"
				}
			}
			limited := ""
			if k.workflow != "" {
				limited = " on " + k.workflow
			}
			if k.otherLimits != "" {
				limited += " for " + k.otherLimits
			}
			weaker, may := added, "permission added: may"
			if !added {
				may = "permission removed: may no longer"
			}
			if k.who.kind != subjectRole && (k.coversNothing || k.who.kind == subjectPool && !named(from, k.who)) {
				weaker = !weaker
			}
			d.withPlace(k.who.String(), func() { d.recordChange(weaker, "%s %s%s", may, render.And(actions), limited) })
			d.changes[len(d.changes)-1].Permission = true
		}
	}
	report(a, b, true)
	report(b, a, false)
}
