package workflows

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// Question asks whether somebody may do something.
type Question struct {
	Who    string   // what they are called; where Source is set, a source of definitions
	Roles  []string // that they hold
	Source bool
	Action string
	On     Resource
	Widely bool // the installation has no owner: see PermitsWidely
}

// Access is the answer to a question, and why it is that one.
type Access struct {
	Allowed bool
	Line    *Permission // that allows it, or comes nearest; nil where none speaks of it
	Why     string      // "people.yaml:16 gives ana environment.hold for shop-* only"
	Others  string      // where it is not allowed, who may: "li may (people.yaml:11)"
}

// String is the answer as people read it.
func (a Access) String() string {
	if a.Others == "" {
		return a.Why
	}
	return a.Why + "; " + a.Others
}

// way is an action that gives what was asked for.
type way struct {
	action string
	on     Resource
}

// Explain answers a question as Permits does, or for a source SourceBrings, and
// names the lines that decide. Two questions are wider: whoever may do anything
// with a run reads it, and who may decide on any approval of a workflow approves it.
func (c *Catalog) Explain(q Question) Access {
	switch {
	case !q.Source && slices.Contains(q.Roles, AdministratorR):
		return Access{Allowed: true, Why: q.Who + " has an administrator's credential, which allows everything"}
	case q.Source && q.Action != ActApply:
		return Access{Why: q.Who + " is a source and may only bring definitions"}
	case q.Source && q.Widely:
		return Access{Allowed: true, Why: "every source may bring every definition until this installation has an owner"}
	}
	ways := c.ways(q.Action, q.On)
	var missed []miss
	for _, w := range ways {
		lines := c.Lines(q.Roles, w.action)
		if q.Source {
			lines = c.SourceLines(q.Who)
		}
		for _, p := range lines {
			if c.allows(p, w.action, w.on, q.Widely) {
				return Access{Allowed: true, Line: p, Why: c.gives(q, p, w)}
			}
			missed = append(missed, miss{p, w.action, c.reach(p, w.on)})
		}
	}
	if e := c.breakable(q); e != nil {
		at, what := e.Origin.Place("spec.rollback"), "roll back"
		if e.allowsBreakGlass(q.Roles) {
			at, what = e.Origin.Place("spec.breakGlass"), "use break-glass access to"
		}
		return Access{Allowed: true, Why: fmt.Sprintf("%s:%d lets %s %s %s, which includes reading the run", at.File, at.Line, q.Who, what, e.Metadata.Name)}
	}
	out := Access{Why: c.misses(q, missed), Others: c.others(q, ways)}
	switch {
	case len(missed) > 0:
		out.Line = missed[0].line
	case q.Source:
		out.Why = fmt.Sprintf("no permission names %s, so it may bring only Workflows, WorkflowTemplates and Scenarios", q.Who)
		if out.Allowed = c.SourceBrings(q.Who, q.On); out.Allowed {
			out.Others = ""
		} else if c.takesUnclaimed(q.On) {
			out.Why += ", and " + c.unclaimed(q.On)
		} else if types := q.On.emits(); len(types) > 0 {
			out.Why += ", and " + withheld(q.On, types)
		}
	}
	return out
}

// ways gives the actions of which each is enough.
func (c *Catalog) ways(action string, r Resource) (ways []way) {
	if r.workflow == nil || r.document != "" || r.task || r.environments != nil {
		return []way{{action, r}}
	}
	if action == ActRunRead {
		for _, other := range []string{ActRunRead, ActRunStart, ActRunCancel, ActRunPause, ActRunRetry, ActRunAuthors} {
			ways = append(ways, way{other, r})
		}
	}
	if action == ActRunRead || action == ActRunApprove {
		for _, approval := range c.approvals(r.workflow) {
			ways = append(ways, way{ActRunApprove, approval})
		}
	}
	if len(ways) == 0 {
		ways = []way{{action, r}}
	}
	return ways
}

// approvals are those that runs of a workflow can ask for: of its states, and of
// the environments that they can enter.
func (c *Catalog) approvals(w *Workflow) (found []Resource) {
	for _, s := range w.Ordered() {
		if s.Approval != nil {
			found = append(found, ApprovalOf(w, s.Approval.Environments))
		}
	}
	names, _ := c.Enters(w)
	for _, name := range names {
		found = append(found, ApprovalOf(w, []string{name}))
	}
	if len(found) == 0 {
		found = append(found, RunOf(w))
	}
	return found
}

// gives says that a line allows it.
func (c *Catalog) gives(q Question, p *Permission, w way) string {
	text := fmt.Sprintf("%s gives %s %s", c.place(p), q.Who, w.action)
	switch scope := scope(p, w.on); {
	case !c.allows(p, w.action, w.on, false):
		text += fmt.Sprintf(" everywhere, not only for %s, until this installation has an owner", strings.Join(p.Workflows, ", "))
	case scope != "":
		text += " for " + scope
	}
	if w.action != q.Action {
		text += ", which includes reading the run"
	}
	return text
}

// miss is a line that allows the action, and not this.
type miss struct {
	line   *Permission
	action string
	reach
}

// reach says how far a line comes towards a resource.
type reach struct {
	near  int    // higher is nearer
	scope string // what it covers of such things; empty for nothing
	why   string // what keeps it from covering this one, where scope does not show it
}

func (c *Catalog) reach(p *Permission, r Resource) reach {
	scope := scope(p, r)
	switch {
	case scope == "":
		return reach{}
	case r.isA(KindRoles):
		return reach{2, scope, "only those with all permissions may bring Roles"}
	case r.document != "" && c.Covers(p, r) && c.takesUnclaimed(r):
		return reach{2, scope, c.unclaimed(r)}
	case r.document != "" && c.Covers(p, r) && len(p.withholds(r)) > 0:
		return reach{2, scope, withheld(r, p.withholds(r))}
	case r.document != "" && c.Covers(p, r):
		return reach{2, scope, "permissions select environments by its labels, so its author could decide who may do what there"}
	case len(p.Workflows) > 0 && r.of != "" && !matches(p.Workflows, r.of), p.Definitions != nil && r.document != "" && !matches(p.Definitions, r.document), r.workflow == nil:
		return reach{1, scope, ""}
	}
	names, open := c.places(r)
	covered := func(name string) bool { return c.fits(p, name) }
	names = slices.DeleteFunc(slices.Clone(names), covered)
	read := slices.DeleteFunc(c.readEnvironments(r), covered)
	why := "enters no environment"
	switch {
	case len(names) > 0:
		why = "can enter " + strings.Join(names, ", ")
	case len(read) > 0:
		why = "reads what is deployed in " + strings.Join(read, ", ")
	case open:
		why = "enters environments that are known only at run time"
	}
	return reach{2, scope, r.of + " " + why}
}

// unclaimed says why a workflow is not for everybody to bring who brings workflows.
func (c *Catalog) unclaimed(r Resource) string {
	return fmt.Sprintf("%s uses pool %s, and no permission says what that pool accepts", r.of, strings.Join(c.Unclaimed(r.workflow), ", "))
}

// withheld says that a workflow sends events which a line does not name.
func withheld(r Resource, types []string) string {
	return fmt.Sprintf("%s sends events of type %s, which takes definitions: [%s/%s]", r.of, strings.Join(types, ", "), kindEvent, strings.Join(types, ", "+kindEvent+"/"))
}

// scope says in words what a line covers of such things as a resource is one;
// empty where it has no limit, or names no such things.
func scope(p *Permission, r Resource) string {
	for _, only := range []struct {
		applies  bool
		patterns []string
	}{
		{r.workflow == nil && r.document == "" && len(r.environments) > 0 && p.Labels == nil, p.Environments},
		{r.of != "" && p.Environments == nil && p.Labels == nil && (r.document == "" || p.Definitions == nil), p.Workflows},
		{r.document != "" && len(p.Workflows) == 0 && (r.workflow == nil || p.Environments == nil && p.Labels == nil), p.Definitions},
	} {
		if only.applies && len(only.patterns) > 0 {
			return strings.Join(only.patterns, ", ")
		}
	}
	named := len(p.Workflows) > 0 && r.of != "" || len(p.Definitions) > 0 && r.document != "" ||
		(len(p.Environments) > 0 || len(p.Labels) > 0) && r.document == "" && (r.workflow != nil || len(r.environments) > 0)
	if !named {
		return ""
	}
	return p.Limits()
}

// mostLines is how many lines an answer names.
const mostLines = 2

// misses says which lines come nearest, and brings them to the front.
func (c *Catalog) misses(q Question, missed []miss) string {
	if len(missed) == 0 {
		return fmt.Sprintf("no permission gives %s %s", q.Who, q.Action)
	}
	slices.SortStableFunc(missed, func(a, b miss) int { return cmp.Compare(b.near, a.near) })
	far := func(m miss) bool { return m.near == 0 && missed[0].near > 0 }
	missed = slices.DeleteFunc(slices.CompactFunc(missed, func(a, b miss) bool { return a.line == b.line }), far)
	var words []string
	for _, m := range missed[:min(len(missed), mostLines)] {
		text := fmt.Sprintf("%s gives %s %s for %s only", c.place(m.line), q.Who, m.action, m.scope)
		if m.scope == "" {
			text = fmt.Sprintf("%s, limited to %s, does not give %s %s", c.place(m.line), m.line.Limits(), q.Who, m.action)
		}
		if m.why != "" {
			text += ", and " + m.why
		}
		words = append(words, text)
	}
	return strings.Join(words, "; ")
}

// others says who may do it, by which lines.
func (c *Catalog) others(q Question, ways []way) string {
	var words []string
	seen := map[*Permission]bool{}
	for _, w := range ways {
		for _, p := range c.Lines(c.roleNames(), w.action) {
			if seen[p] || !c.allows(p, w.action, w.on, q.Widely) {
				continue
			}
			seen[p] = true
			if who := c.holders(p.Roles, q.Who); len(who) > 0 {
				words = append(words, fmt.Sprintf("%s may (%s)", some(who), c.place(p)))
			}
		}
	}
	switch n := len(words); {
	case n == 0:
		return "only administrators may"
	case n > mostLines:
		words = append(words[:mostLines], "and others")
	}
	return strings.Join(words, ", ")
}

// holders gives the people who hold one of some roles, and groups, without one of them.
func (c *Catalog) holders(roles []string, without string) (who []string) {
	for is := range c.held(roles) {
		switch {
		case is.kind == events.GrantGroup:
			who = append(who, "members of "+is.name)
		case is.name != without:
			who = append(who, is.name)
		}
	}
	slices.Sort(who)
	return who
}

// some names up to three of them: "ana, ben and 3 others".
func some(who []string) string {
	switch n := len(who); {
	case n == 1:
		return who[0]
	case n > 3:
		return fmt.Sprintf("%s, %s and %d others", who[0], who[1], n-2)
	default:
		return strings.Join(who[:n-1], ", ") + " and " + who[n-1]
	}
}

// place is "people.yaml:14".
func (c *Catalog) place(p *Permission) string {
	at := c.LineAt(p)
	return fmt.Sprintf("%s:%d", at.File, at.Line)
}

// Grants lists who may do what: each line of the Roles for each who has it, and
// who has break-glass access to an environment or rolls it back without approvals.
func (c *Catalog) Grants() []events.Grant {
	var all []events.Grant
	add := func(origin *Origin, at string, g events.Grant, roles, sources, pools []string) {
		pos := origin.Place(at)
		g.File, g.Line, g.Source = pos.File, pos.Line, origin.Source
		for who, held := range c.held(roles) {
			g.Who, g.Kind, g.Roles = who.name, who.kind, held
			all = append(all, g)
		}
		g.Roles = nil
		for _, who := range sources {
			g.Who, g.Kind, g.May = who, events.GrantSource, []string{ActApply}
			all = append(all, g)
		}
		for _, who := range pools {
			g.Who, g.Kind, g.May = who, events.GrantPool, []string{"tasks"}
			all = append(all, g)
		}
	}
	for _, doc := range c.Roles {
		for i, p := range doc.Spec.Permissions {
			add(&doc.Origin, index("spec.permissions", i), events.Grant{May: p.Allow, For: p.Limits()}, p.Roles, p.Sources, p.Pools)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Environments)) {
		e := c.Environments[name]
		if e.Metadata.Name != name {
			continue
		}
		if e.Spec.BreakGlass != nil {
			add(&e.Origin, "spec.breakGlass", events.Grant{May: []string{events.VerbBreakGlass}, For: "environments " + name}, e.Spec.BreakGlass.Roles, nil, nil)
		}
		if roles := e.Spec.Rollback.expeditedRoles(); len(roles) > 0 {
			add(&e.Origin, "spec.rollback", events.Grant{May: []string{events.VerbEnvRollback}, For: "environments " + name}, roles, nil, nil)
		}
	}
	kinds := []string{events.GrantPerson, events.GrantGroup, events.GrantSource, events.GrantPool}
	slices.SortStableFunc(all, func(a, b events.Grant) int {
		return cmp.Or(cmp.Compare(slices.Index(kinds, a.Kind), slices.Index(kinds, b.Kind)), cmp.Compare(a.Who, b.Who), cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line))
	})
	return all
}

// IsSource reports whether the name of somebody is that of a source of definitions.
func IsSource(who string) bool { return strings.Contains(who, ":") }

// GrantsOf lists what somebody may do; everybody where who is empty.
func (c *Catalog) GrantsOf(who string) []events.Grant {
	return slices.DeleteFunc(c.Grants(), func(g events.Grant) bool { return who != "" && g.Who != who })
}

// Knows reports whether Roles name a person, and says whom they might mean.
func (c *Catalog) Knows(who string) (ok bool, hint string) {
	var people []string
	for _, doc := range c.Roles {
		people = append(people, names(doc.Spec.Users)...)
		for _, role := range doc.Spec.Roles {
			people = append(people, role.Users...)
		}
	}
	slices.Sort(people)
	return slices.Contains(people, who), meant(who, slices.Compact(people))
}

// Answer gives the answer to a question, with the grant by which it is allowed.
func (c *Catalog) Answer(q Question) *events.Access {
	a := c.Explain(q)
	out := &events.Access{Definitions: c.Digest, Allowed: &a.Allowed, Why: a.String()}
	if a.Allowed && a.Line != nil {
		at := c.LineAt(a.Line)
		out.Grants = slices.DeleteFunc(c.Grants(), func(g events.Grant) bool { return g.Who != q.Who || g.File != at.File || g.Line != at.Line })
	}
	return out
}

type holder struct{ kind, name string }

// held gives the people and groups who hold some of these roles, and which.
func (c *Catalog) held(roles []string) map[holder][]string {
	found := map[holder][]string{}
	for _, role := range roles {
		for _, user := range c.Holders(role) {
			found[holder{events.GrantPerson, user}] = append(found[holder{events.GrantPerson, user}], role)
		}
		for _, group := range c.groups(role) {
			found[holder{events.GrantGroup, group}] = append(found[holder{events.GrantGroup, group}], role)
		}
	}
	return found
}

// groups gives the groups of a login that hold a role.
func (c *Catalog) groups(role string) (groups []string) {
	for _, doc := range c.Roles {
		if r := doc.Spec.Roles[role]; r != nil {
			groups = append(groups, r.Groups...)
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// Thing finds what a question is about by its name: a workflow for what is done
// with runs, an environment, or KIND/NAME of a definition, which need not be there
// yet. A star is everything.
func (c *Catalog) Thing(action, name string) (Resource, error) {
	if !slices.Contains(Actions(), action) || action == ActEverything {
		return Resource{}, fmt.Errorf("there is no action %q; %s", action, meant(action, Actions()[:len(Actions())-1]))
	}
	missing := func(what string, known []string) (Resource, error) {
		if name == "" {
			return Resource{}, fmt.Errorf("%s needs the name of %s, or * for all", action, what)
		}
		return Resource{}, fmt.Errorf("there is no %s; %s", name, meant(name, known))
	}
	switch kind, _, _ := strings.Cut(action, "."); {
	case name == "*" || action == ActEventSend && name == "":
		return Resource{}, nil
	case action == ActEventSend:
		return Resource{}, fmt.Errorf("%s does not apply to a particular thing; leave out %s", action, name)
	case action == ActApply:
		if doc := c.document(name); doc != nil {
			return DocumentOf(doc), nil
		}
		return missing("a definition, KIND/NAME", Kinds())
	case kind == "environment":
		if c.Environment(name) != nil {
			return EnvironmentOf(name), nil
		}
		return missing("an environment", names(c.Environments))
	}
	if w := c.Workflows[name]; w != nil {
		return RunOf(w), nil
	}
	return missing("a workflow", names(c.Workflows))
}

// document finds a definition by KIND/NAME, or gives one of that name without
// anything in it; nil where there is no such kind.
func (c *Catalog) document(id string) any {
	kind, name, _ := strings.Cut(id, "/")
	if doc := c.find(kind, name); doc != nil || name == "" {
		return doc
	}
	doc := New(kind)
	if doc != nil {
		_, m, _ := Head(doc)
		m.Name = name
	}
	return doc
}
