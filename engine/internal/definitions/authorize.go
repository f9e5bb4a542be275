package definitions

import (
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// ByHand is the source of definitions applied without a source name. It owns an
// installation that has no source, in which case only users with all permissions
// can apply Roles.
const ByHand = "apply"

// Person is a user who applies definitions.
type Person struct {
	Name  string
	Roles func(*workflows.Catalog) []string // returns the user's roles
}

// applier is the user or watched source that applies definitions. It is authorized
// by the active Roles, never by the Roles that it applies.
type applier struct {
	person *Person
	source string
	owner  string // the installation's owner
}

// may reports whether the applier may apply or remove a document.
func (b applier) may(c *workflows.Catalog, r workflows.Resource) bool {
	switch {
	case b.person != nil && b.owner == "":
		return c.PermitsWidely(b.person.Roles(c), workflows.ActApply, r)
	case b.person != nil:
		return c.Permits(b.person.Roles(c), workflows.ActApply, r)
	}
	return b.owner == "" || b.source == b.owner || c.SourceBrings(b.source, r)
}

// unrestricted reports whether the applier is a source that may apply any
// document.
func (b applier) unrestricted() bool {
	return b.person == nil && (b.owner == "" || b.source == b.owner)
}

// judgedAs returns the definition used to authorize d. A document that is not in
// the catalog, because this version cannot parse it, is treated as Roles and so
// requires all permissions.
func judgedAs(c *workflows.Catalog, d parse.Document) any {
	if def := definition(c, keyFor(d)); def != nil {
		return def
	}
	return &workflows.Roles{}
}

// keeps reports whether only its own source may change an active document. That is
// the case if the source is watched and is allowed to apply the document.
func (s *Store) keeps(d parse.Document) bool {
	now := s.active()
	b := applier{source: d.Origin.Source, owner: now.ownerFor(d.Origin.Source)}
	return now.watched[b.source] && (b.unrestricted() || b.may(now.catalog(), workflows.DocumentOf(judgedAs(now.catalog(), d))))
}

// rejectUnauthorized reverts and reports the changes and removals that the applier
// may not make. A document identical to the active one needs no permission and
// keeps its origin. Roles from a source that may not apply them are removed.
func (p *plan) rejectUnauthorized(b applier) (told []workflows.Problem) {
	if b.unrestricted() {
		return nil
	}
	stops := func(d parse.Document) bool {
		return b.person == nil && d.Kind == workflows.KindRoles && d.Origin.Source == b.source
	}
	before := indexOf(p.active)
	for again := true; again; {
		again = false
		c := p.authorizationCatalog()
		for _, d := range slices.Clone(p.good) {
			old := before[keyFor(d)]
			same := old != nil && old.Digest == d.Digest
			if same && old.Origin.Source == d.Origin.Source && !stops(d) {
				continue
			}
			r := workflows.DocumentOf(judgedAs(p.read.Catalog(), d))
			if b.may(c, r) {
				continue
			}
			p.exclude(d)
			if same && !stops(*old) {
				p.keptByOrigin[keyFor(d)] = true
				continue
			}
			told, again = append(told, b.refusal(c, d, "bring")), true
		}
	}
	for _, d := range p.active {
		switch {
		case stops(d):
			p.removed[keyFor(d)] = true
		case p.removed[keyFor(d)] && !b.may(p.before, workflows.RemovalOf(judgedAs(p.before, d))):
			told = append(told, b.refusal(p.before, d, "remove"))
			delete(p.removed, keyFor(d))
		}
	}
	return told
}

// authorizationCatalog returns the catalog used to authorize the change: the
// active Roles combined with the planned versions of all other documents.
func (p *plan) authorizationCatalog() *workflows.Catalog {
	docs, set := p.candidates(), p.read
	if !sameDocuments(docs, set.Documents) {
		set, _ = p.cache.Load(docs, p.active)
	}
	c := *set.Catalog()
	c.Roles = p.before.Roles
	return &c
}

// refusal explains why d may not be applied or removed, which permissions limit
// the applier, and which permission would allow it.
func (b applier) refusal(c *workflows.Catalog, d parse.Document, do string) workflows.Problem {
	out := workflows.Problem{Pos: d.Origin.Pos, Path: "metadata.name", Code: "may-not-" + do}
	who, lines := b.source, c.SourceLines(b.source)
	line := "sources: [" + quoted(b.source) + "]"
	if b.person != nil {
		roles := b.person.Roles(c)
		who, lines = b.person.Name, c.Lines(roles, workflows.ActApply)
		line = "roles: [" + strings.Join(roles, ", ") + "], allow: [" + workflows.ActApply + "]"
	}
	why := ""
	switch {
	case d.Kind == workflows.KindRoles:
		why = "only " + whoMayApplyRoles(c, b.owner) + " may apply Roles"
		out.Hint = "an administrator can apply it"
		if b.owner != ByHand {
			out.Hint = "move it to " + b.owner
		}
	case len(lines) == 0:
		why = "no permission names it, so it may apply only Workflows, WorkflowTemplates and Scenarios"
	default:
		why = describeLimits(c, lines)
	}
	if do == "bring" && b.may(c, workflows.RemovalOf(judgedAs(c, d))) { // the applier may use this name, so the document's contents caused the denial
		if w := c.Workflows[d.Name]; d.Kind == workflows.KindWorkflow && w != nil && len(c.Unclaimed(w)) > 0 {
			pools := strings.Join(c.Unclaimed(w), ", ")
			why = "it uses pool " + pools + ", and no permission specifies which workflows that pool accepts"
			out.Hint = fmt.Sprintf("add a permission like this to Roles: {pools: [%s], workflows: [%s]}; the pool then accepts only the workflows that its permissions cover", pools, d.Name)
		} else if covers := func(p *workflows.Permission) bool { return c.Covers(p, workflows.DocumentOf(w)) }; d.Kind == workflows.KindWorkflow && w != nil &&
			len(w.Emits()) > 0 && (len(lines) == 0 || slices.ContainsFunc(lines, covers)) {
			names := []string{d.Kind + "/" + d.Name}
			for _, typ := range w.Emits() {
				names = append(names, "Event/"+typ)
			}
			why = "no permission lets it send events of type " + strings.Join(w.Emits(), ", ")
			out.Hint = fmt.Sprintf("to allow it, add this permission to Roles: {%s, definitions: [%s]}", line, quoted(names...))
		} else if d.Kind == workflows.KindWorkflow && w != nil {
			why += ", and the workflow " + environmentUse(c, w)
		} else {
			why = "a permission selects environments by one of its labels, so its author could control access to the environment"
		}
	}
	if out.Hint == "" {
		names := []string{d.Kind + "/" + d.Name}
		for _, name := range d.Formerly {
			names = append(names, d.Kind+"/"+name)
		}
		out.Hint = fmt.Sprintf("to allow it, add this permission to Roles: {%s, definitions: [%s]}", line, quoted(names...))
	}
	verb := do
	if do == "bring" { // error codes keep the term "bring", but messages say "apply"
		verb = "apply"
	}
	out.Message = fmt.Sprintf("%s may not %s %s %s: %s", who, verb, d.Kind, d.Name, why)
	return out
}

// environmentUse names the environments that runs of a workflow can enter or read.
func environmentUse(c *workflows.Catalog, w *workflows.Workflow) string {
	names, open := c.Enters(w)
	if open {
		names = append(names, "environments that are known only at run time")
	}
	var uses []string
	if len(names) > 0 {
		uses = append(uses, "can enter "+strings.Join(names, ", "))
	}
	if read := c.ReadsDeployed(w); len(read) > 0 {
		uses = append(uses, "reads what is deployed in "+strings.Join(read, ", "))
	}
	return strings.Join(uses, " and ")
}

// describeLimits describes the location and scope of each permission.
func describeLimits(c *workflows.Catalog, lines []*workflows.Permission) string {
	var words []string
	for _, p := range lines {
		words = append(words, fmt.Sprintf("%s is limited to %s", lineOf(c, p), p.Limits()))
	}
	return strings.Join(words, ", and ")
}

// lineOf returns the location of a permission, such as "people.yaml:14".
func lineOf(c *workflows.Catalog, p *workflows.Permission) string {
	at := c.LineAt(p)
	return fmt.Sprintf("%s:%d", at.File, at.Line)
}

// whoMayApplyRoles describes who may apply Roles.
func whoMayApplyRoles(c *workflows.Catalog, owner string) string {
	who := "administrators and roles with all permissions"
	var at []string
	for _, doc := range c.Roles {
		for _, p := range doc.Spec.Permissions {
			if p.Everything() {
				at = append(at, lineOf(c, p))
			}
		}
	}
	if len(at) > 0 {
		who += " (" + strings.Join(at, ", ") + ")"
	}
	if owner == ByHand {
		return who
	}
	return owner + " (the installation's owner), " + who
}

// quoted formats strings as the quoted, comma-separated items of a YAML list.
func quoted(texts ...string) string {
	var words []string
	for _, text := range texts {
		words = append(words, "'"+strings.ReplaceAll(text, "'", "''")+"'")
	}
	return strings.Join(words, ", ")
}

// rejectIdentityChanges rejects changes that would drop the name by which records,
// runs and workers identify an environment, and with it the environment's lock and
// history.
func (p *plan) rejectIdentityChanges() (told []workflows.Problem) {
	for _, d := range slices.Clone(p.good) {
		e := p.read.Catalog().Environments[d.Name]
		if d.Kind != workflows.KindEnvironment || e == nil {
			continue
		}
		for _, name := range append([]string{d.Name}, d.Formerly...) {
			old := p.before.Environments[name]
			if old == nil || old.Known() == e.Known() {
				continue
			}
			hint := "remove metadata.formerly"
			if names := slices.DeleteFunc(append(slices.Clone(old.Metadata.Formerly), old.Metadata.Name), func(n string) bool { return n == old.Metadata.Name && n == d.Name }); len(names) > 0 {
				hint = "set formerly: [" + strings.Join(names, ", ") + "]"
			}
			told = append(told, workflows.Problem{Pos: e.Origin.Place("metadata.formerly"), Path: "metadata.formerly", Code: "loses-record", Hint: hint,
				Message: fmt.Sprintf("Environment %s would lose its lock and history, which are stored under its original name, %s", d.Name, old.Known())})
			p.exclude(d)
			break
		}
	}
	return told
}
