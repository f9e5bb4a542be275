package workflows

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// Question asks whether a user or a source may perform an action on a resource.
type Question struct {
	Who    string   // user name, or the source name if Source is set
	Roles  []string // roles of the user
	Source bool
	Action string
	On     Resource
	Widely bool // no source owns the installation, which broadens some permissions; see PermitsWidely
}

// Access is the answer to a Question, with an explanation.
type Access struct {
	Allowed bool
	Line    *Permission // the permission that allows the action, or the closest match; nil if none mentions it
	Why     string      // the explanation, such as "people.yaml:16 gives ana environment.hold for shop-* only"
	Others  string      // if denied, the users who are allowed: "allowed for li (people.yaml:11)"
}

// String returns the explanation, followed by who else is allowed.
func (a Access) String() string {
	if a.Others == "" {
		return a.Why
	}
	return a.Why + "; " + a.Others
}

// sufficientAction is an action on a resource that is enough to allow a Question.
type sufficientAction struct {
	action string
	on     Resource
}

// Explain decides a question like Permits (or SourceBrings, for a source) and names
// the deciding permissions. It is broader in two cases: any permission on a run
// includes reading it, and run.approve is allowed if the user may decide any one
// approval of the workflow.
func (c *Catalog) Explain(q Question) Access {
	switch {
	case !q.Source && slices.Contains(q.Roles, AdministratorR):
		return Access{Allowed: true, Why: q.Who + " has an administrator credential, which allows everything"}
	case q.Source && q.Action != ActApply:
		return Access{Why: q.Who + " is a source and can only apply definitions"}
	case q.Source && q.Widely:
		return Access{Allowed: true, Why: "any source can apply any definition until this installation has an owner"}
	}
	ways := c.sufficientActions(q.Action, q.On)
	var missed []nearMiss
	for _, w := range ways {
		lines := c.Lines(q.Roles, w.action)
		if q.Source {
			lines = c.SourceLines(q.Who)
		}
		for _, p := range lines {
			if c.allowsOnResource(p, w.action, w.on, q.Widely) {
				return Access{Allowed: true, Line: p, Why: c.explainAllowed(q, p, w)}
			}
			missed = append(missed, nearMiss{p, w.action, c.findCoverageGap(p, w.on)})
		}
	}
	if e := c.emergencyAccessForRead(q); e != nil {
		at, what := e.Origin.Place("spec.rollback"), "roll back"
		if e.allowsBreakGlass(q.Roles) {
			at, what = e.Origin.Place("spec.breakGlass"), "use an emergency override for"
		}
		return Access{Allowed: true, Why: fmt.Sprintf("%s:%d lets %s %s %s, which includes reading the run", at.File, at.Line, q.Who, what, e.Metadata.Name)}
	}
	out := Access{Why: c.explainNearMisses(q, missed), Others: c.describeAllowedUsers(q, ways)}
	switch {
	case len(missed) > 0:
		out.Line = missed[0].permission
	case q.Source:
		out.Why = fmt.Sprintf("no permission mentions %s, so it can apply only Workflows, WorkflowTemplates and Scenarios", q.Who)
		if out.Allowed = c.SourceBrings(q.Who, q.On); out.Allowed {
			out.Others = ""
		} else if c.usesUnclaimedPool(q.On) {
			out.Why += ", and " + c.describeUnclaimedPools(q.On)
		} else if types := q.On.emittedEventTypes(); len(types) > 0 {
			out.Why += ", and " + describeUnlistedEvents(q.On, types)
		}
	}
	return out
}

// sufficientActions returns the actions that each, on their own, allow action on r.
func (c *Catalog) sufficientActions(action string, r Resource) (ways []sufficientAction) {
	if r.workflow == nil || r.document != "" || r.isTask || r.environments != nil {
		return []sufficientAction{{action, r}}
	}
	if action == ActRunRead {
		for _, other := range []string{ActRunRead, ActRunStart, ActRunCancel, ActRunPause, ActRunRetry, ActRunAuthors} {
			ways = append(ways, sufficientAction{other, r})
		}
	}
	if action == ActRunRead || action == ActRunApprove {
		for _, approval := range c.approvalResources(r.workflow) {
			ways = append(ways, sufficientAction{ActRunApprove, approval})
		}
	}
	if len(ways) == 0 {
		ways = []sufficientAction{{action, r}}
	}
	return ways
}

// approvalResources returns the approvals that runs of w can request, both in their
// states and for the environments that they can enter.
func (c *Catalog) approvalResources(w *Workflow) (found []Resource) {
	for _, s := range w.Ordered() {
		if s.Approval != nil {
			for _, a := range w.approvalVariants(s.Approval) {
				found = append(found, ApprovalOf(w, a.Environments))
			}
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

// explainAllowed describes how permission p allows the request.
func (c *Catalog) explainAllowed(q Question, p *Permission, w sufficientAction) string {
	text := fmt.Sprintf("%s gives %s %s", c.permissionLocation(p), q.Who, w.action)
	switch scope := describeScope(p, w.on); {
	case !c.allowsOnResource(p, w.action, w.on, false):
		text += fmt.Sprintf(" everywhere, not only for %s, until this installation has an owner", strings.Join(p.Workflows, ", "))
	case scope != "":
		text += " for " + scope
	}
	if w.action != q.Action {
		text += ", which includes reading the run"
	}
	return text
}

// nearMiss is a permission that allows the action, but not on the requested
// resource.
type nearMiss struct {
	permission *Permission
	action     string
	coverageGap
}

// coverageGap describes how close a permission comes to covering a resource.
type coverageGap struct {
	closeness int    // higher is closer
	scope     string // the resources of this type that the permission covers; empty for none
	why       string // why the permission does not cover this resource, if scope does not make that clear
}

func (c *Catalog) findCoverageGap(p *Permission, r Resource) coverageGap {
	scope := describeScope(p, r)
	switch {
	case scope == "":
		return coverageGap{}
	case r.isKind(KindRoles):
		return coverageGap{2, scope, "only users with all permissions can apply Roles"}
	case r.document != "" && c.Covers(p, r) && c.usesUnclaimedPool(r):
		return coverageGap{2, scope, c.describeUnclaimedPools(r)}
	case r.document != "" && c.Covers(p, r) && len(p.unlistedEventTypes(r)) > 0:
		return coverageGap{2, scope, describeUnlistedEvents(r, p.unlistedEventTypes(r))}
	case r.document != "" && c.Covers(p, r):
		return coverageGap{2, scope, "permissions select environments by its labels, so its author could change who has access"}
	case len(p.Workflows) > 0 && r.workflowName != "" && !matchesAny(p.Workflows, r.workflowName), p.Definitions != nil && r.document != "" && !matchesAny(p.Definitions, r.document), r.workflow == nil:
		return coverageGap{1, scope, ""}
	}
	names, open := c.resourceEnvironments(r)
	covered := func(name string) bool { return c.coversEnvironment(p, name) }
	names = slices.DeleteFunc(slices.Clone(names), covered)
	read := slices.DeleteFunc(c.environmentsReadBy(r), covered)
	why := "enters no environment"
	switch {
	case len(names) > 0:
		why = "can enter " + strings.Join(names, ", ")
	case len(read) > 0:
		why = "reads what is deployed in " + strings.Join(read, ", ")
	case open:
		why = "enters environments that are known only at run time"
	}
	return coverageGap{2, scope, r.workflowName + " " + why}
}

// describeUnclaimedPools explains that a limited permission cannot apply a workflow
// because the workflow uses pools that no permission mentions.
func (c *Catalog) describeUnclaimedPools(r Resource) string {
	return fmt.Sprintf("%s uses pool %s, which no permission mentions", r.workflowName, strings.Join(c.Unclaimed(r.workflow), ", "))
}

// describeUnlistedEvents explains that a workflow emits event types that a
// permission does not list.
func describeUnlistedEvents(r Resource, types []string) string {
	return fmt.Sprintf("%s emits events of type %s, so its permission must include definitions: [%s/%s]", r.workflowName, strings.Join(types, ", "), kindEvent, strings.Join(types, ", "+kindEvent+"/"))
}

// describeScope describes which resources of r's type p covers. It returns "" if p
// has no limits or names no resources of that type.
func describeScope(p *Permission, r Resource) string {
	for _, only := range []struct {
		applies  bool
		patterns []string
	}{
		{r.workflow == nil && r.document == "" && len(r.environments) > 0 && p.Labels == nil, p.Environments},
		{r.workflowName != "" && p.Environments == nil && p.Labels == nil && (r.document == "" || p.Definitions == nil), p.Workflows},
		{r.document != "" && len(p.Workflows) == 0 && (r.workflow == nil || p.Environments == nil && p.Labels == nil), p.Definitions},
	} {
		if only.applies && len(only.patterns) > 0 {
			return strings.Join(only.patterns, ", ")
		}
	}
	named := len(p.Workflows) > 0 && r.workflowName != "" || len(p.Definitions) > 0 && r.document != "" ||
		(len(p.Environments) > 0 || len(p.Labels) > 0) && r.document == "" && (r.workflow != nil || len(r.environments) > 0)
	if !named {
		return ""
	}
	return p.describeLimits()
}

// maxCitedUsers is the maximum number of users that an explanation lists for one
// permission.
const maxCitedUsers = 3

// maxCitedPermissions is the maximum number of permissions that an explanation
// cites.
const maxCitedPermissions = 2

// explainNearMisses describes the closest permissions and sorts them to the front of
// missed.
func (c *Catalog) explainNearMisses(q Question, missed []nearMiss) string {
	if len(missed) == 0 {
		return fmt.Sprintf("no permission gives %s %s", q.Who, q.Action)
	}
	slices.SortStableFunc(missed, func(a, b nearMiss) int { return cmp.Compare(b.closeness, a.closeness) })
	far := func(m nearMiss) bool { return m.closeness == 0 && missed[0].closeness > 0 }
	missed = slices.DeleteFunc(slices.CompactFunc(missed, func(a, b nearMiss) bool { return a.permission == b.permission }), far)
	var words []string
	for _, m := range missed[:min(len(missed), maxCitedPermissions)] {
		text := fmt.Sprintf("%s gives %s %s for %s only", c.permissionLocation(m.permission), q.Who, m.action, m.scope)
		if m.scope == "" {
			text = fmt.Sprintf("%s is limited to %s and does not give %s %s", c.permissionLocation(m.permission), m.permission.describeLimits(), q.Who, m.action)
		}
		if m.why != "" {
			text += ", and " + m.why
		}
		words = append(words, text)
	}
	return strings.Join(words, "; ")
}

// describeAllowedUsers lists who may perform the action, and through which
// permissions.
func (c *Catalog) describeAllowedUsers(q Question, ways []sufficientAction) string {
	var words []string
	seen := map[*Permission]bool{}
	for _, w := range ways {
		for _, p := range c.Lines(c.roleNames(), w.action) {
			if seen[p] || !c.allowsOnResource(p, w.action, w.on, q.Widely) {
				continue
			}
			seen[p] = true
			if who := c.holderNames(p.Roles, q.Who); len(who) > 0 {
				words = append(words, fmt.Sprintf("%s (%s)", render.And(render.Limit(who, maxCitedUsers)), c.permissionLocation(p)))
			}
		}
	}
	switch n := len(words); {
	case n == 0:
		return "allowed only for administrators"
	case n > maxCitedPermissions:
		words = append(words[:maxCitedPermissions], "and others")
	}
	return "allowed for " + strings.Join(words, ", ")
}

// holderNames returns the users and groups that hold any of the roles, except the
// user named without.
func (c *Catalog) holderNames(roles []string, without string) (who []string) {
	for is := range c.rolesByHolder(roles) {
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

// permissionLocation returns the file and line of p, such as "people.yaml:14".
func (c *Catalog) permissionLocation(p *Permission) string {
	at := c.LineAt(p)
	return fmt.Sprintf("%s:%d", at.File, at.Line)
}

// Grants lists who may do what: one entry per permission and holder, plus the
// holders of break-glass access and of rollback without approvals.
func (c *Catalog) Grants() []events.Grant {
	var all []events.Grant
	add := func(origin *Origin, at string, g events.Grant, roles, sources, pools []string) {
		pos := origin.Place(at)
		g.File, g.Line, g.Source = pos.File, pos.Line, origin.Source
		for who, held := range c.rolesByHolder(roles) {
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
			add(&doc.Origin, indexPath("spec.permissions", i), events.Grant{May: p.Allow, For: p.Limits()}, p.Roles, p.Sources, p.Pools)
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

// IsSource reports whether who names a source of definitions rather than a user.
func IsSource(who string) bool { return strings.Contains(who, ":") }

// GrantsOf returns the grants of who, or all grants if who is empty.
func (c *Catalog) GrantsOf(who string) []events.Grant {
	return slices.DeleteFunc(c.Grants(), func(g events.Grant) bool { return who != "" && g.Who != who })
}

// Knows reports whether any Roles document mentions the user, and returns a spelling
// hint.
func (c *Catalog) Knows(who string) (ok bool, hint string) {
	var people []string
	for _, doc := range c.Roles {
		people = append(people, sortedKeys(doc.Spec.Users)...)
		for _, role := range doc.Spec.Roles {
			people = append(people, role.Users...)
		}
	}
	slices.Sort(people)
	return slices.Contains(people, who), suggestName(who, slices.Compact(people))
}

// Answer returns the API response to a question, including the grant that allows the
// action.
func (c *Catalog) Answer(q Question) *events.Access {
	a := c.Explain(q)
	out := &events.Access{Definitions: c.Digest, Allowed: &a.Allowed, Why: a.String()}
	if a.Allowed && a.Line != nil {
		at := c.LineAt(a.Line)
		out.Grants = slices.DeleteFunc(c.Grants(), func(g events.Grant) bool { return g.Who != q.Who || g.File != at.File || g.Line != at.Line })
	}
	return out
}

type roleHolder struct{ kind, name string }

// rolesByHolder maps each user and group that holds any of the roles to the ones it
// holds.
func (c *Catalog) rolesByHolder(roles []string) map[roleHolder][]string {
	found := map[roleHolder][]string{}
	for _, role := range roles {
		for _, user := range c.Holders(role) {
			found[roleHolder{events.GrantPerson, user}] = append(found[roleHolder{events.GrantPerson, user}], role)
		}
		for _, group := range c.groupsWithRole(role) {
			found[roleHolder{events.GrantGroup, group}] = append(found[roleHolder{events.GrantGroup, group}], role)
		}
	}
	return found
}

// groupsWithRole returns the sorted identity provider groups that hold a role.
func (c *Catalog) groupsWithRole(role string) (groups []string) {
	for _, doc := range c.Roles {
		if r := doc.Spec.Roles[role]; r != nil {
			groups = append(groups, r.Groups...)
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// Thing resolves the resource that an action targets by name: a workflow for run
// actions, an environment, or the KIND/NAME of a definition, which need not exist
// yet. The name "*" means all resources.
func (c *Catalog) Thing(action, name string) (Resource, error) {
	if !slices.Contains(Actions(), action) || action == ActEverything {
		return Resource{}, fmt.Errorf("unknown action %q; %s", action, suggestName(action, Actions()[:len(Actions())-1]))
	}
	missing := func(kind, what string, known []string) (Resource, error) {
		if name == "" {
			return Resource{}, fmt.Errorf("%s requires the name of %s, or * for all", action, what)
		}
		return Resource{}, fmt.Errorf("%s %q not found; %s", kind, name, suggestName(name, known))
	}
	switch kind, _, _ := strings.Cut(action, "."); {
	case name == "*" || action == ActEventSend && name == "":
		return Resource{}, nil
	case action == ActEventSend:
		return Resource{}, fmt.Errorf("%s does not apply to a specific resource; omit %s", action, name)
	case action == ActApply:
		if doc := c.findOrStubDocument(name); doc != nil {
			return DocumentOf(doc), nil
		}
		return missing("definition", "a definition (KIND/NAME)", Kinds())
	case kind == "environment":
		if c.Environment(name) != nil {
			return EnvironmentOf(name), nil
		}
		return missing("environment", "an environment", sortedKeys(c.Environments))
	}
	if w := c.Workflows[name]; w != nil {
		return RunOf(w), nil
	}
	return missing("workflow", "a workflow", sortedKeys(c.Workflows))
}

// findOrStubDocument returns the definition KIND/NAME, or an empty one with that
// name if it does not exist. It returns nil for an unknown kind.
func (c *Catalog) findOrStubDocument(id string) any {
	kind, name, _ := strings.Cut(id, "/")
	if doc := c.findDocument(kind, name); doc != nil || name == "" {
		return doc
	}
	doc := New(kind)
	if doc != nil {
		_, m, _ := Head(doc)
		m.Name = name
	}
	return doc
}
