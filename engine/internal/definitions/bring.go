package definitions

import (
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// ByHand is the source of what is applied under no name. It owns an installation
// that has no source: then only those bring Roles who may do everything.
const ByHand = "apply"

// Person is who applies definitions.
type Person struct {
	Name  string
	Roles func(*workflows.Catalog) []string // that they hold
}

// bringer is whoever brings definitions: a person, or else a source that the
// server watches. It is judged by the Roles in force, never by those it brings.
type bringer struct {
	person *Person
	source string
	owner  string // of the installation
}

// may reports whether the bringer may bring a document, or take it away.
func (b bringer) may(c *workflows.Catalog, r workflows.Resource) bool {
	switch {
	case b.person != nil && b.owner == "":
		return c.PermitsWidely(b.person.Roles(c), workflows.ActApply, r)
	case b.person != nil:
		return c.Permits(b.person.Roles(c), workflows.ActApply, r)
	}
	return b.owner == "" || b.source == b.owner || c.SourceBrings(b.source, r)
}

// everything reports whether the bringer is a source that may bring everything.
func (b bringer) everything() bool {
	return b.person == nil && (b.owner == "" || b.source == b.owner)
}

// judgedAs gives the definition that a document is. One that a catalog lacks, since
// this version cannot read it, is judged as Roles: by who may do everything.
func judgedAs(c *workflows.Catalog, d parse.Document) any {
	if def := definition(c, keyFor(d)); def != nil {
		return def
	}
	return &workflows.Roles{}
}

// keeps reports whether a document in force stays with the source that brought
// it: one that is watched, and may bring it.
func (s *Store) keeps(d parse.Document) bool {
	now := s.now()
	b := bringer{source: d.Origin.Source, owner: now.owner.Source}
	return now.held[b.source] && (b.everything() || b.may(now.catalog(), workflows.DocumentOf(judgedAs(now.catalog(), d))))
}

// forbid leaves as they stand the documents that the bringer may not bring or
// take away, and tells so. What is in force already as it is takes nothing, and
// stays with whoever brought it. Roles of a source that may not bring them go.
func (p *plan) forbid(b bringer) (told []workflows.Problem) {
	if b.everything() {
		return nil
	}
	stops := func(d parse.Document) bool {
		return b.person == nil && d.Kind == workflows.KindRoles && d.Origin.Source == b.source
	}
	before := indexOf(p.standing)
	for again := true; again; {
		again = false
		c := p.judging()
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
			p.leave(d)
			if same && !stops(*old) {
				p.lent[keyFor(d)] = true
				continue
			}
			told, again = append(told, b.refusal(c, d, "bring")), true
		}
	}
	for _, d := range p.standing {
		switch {
		case stops(d):
			p.gone[keyFor(d)] = true
		case p.gone[keyFor(d)] && !b.may(p.before, workflows.RemovalOf(judgedAs(p.before, d))):
			told = append(told, b.refusal(p.before, d, "remove"))
			delete(p.gone, keyFor(d))
		}
	}
	return told
}

// judging gives the catalog by which it is judged who may bring what: the Roles
// in force, and what the other documents would be.
func (p *plan) judging() *workflows.Catalog {
	docs, set := p.candidates(), p.read
	if !same(docs, set.Documents) {
		set, _ = p.cache.Load(docs, p.standing)
	}
	c := *set.Catalog()
	c.Roles = p.before.Roles
	return &c
}

// refusal says why a document may not be brought or removed, by which line, and
// which one would allow it.
func (b bringer) refusal(c *workflows.Catalog, d parse.Document, do string) workflows.Problem {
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
		why = "only " + bringersOfRoles(c, b.owner) + " may bring Roles"
		out.Hint = "an administrator can apply it"
		if b.owner != ByHand {
			out.Hint = "move it to " + b.owner
		}
	case len(lines) == 0:
		why = "no permission names it, so it may bring only Workflows, WorkflowTemplates and Scenarios"
	default:
		why = reach(c, lines)
	}
	if do == "bring" && b.may(c, workflows.RemovalOf(judgedAs(c, d))) { // not its name is the reason
		if w := c.Workflows[d.Name]; d.Kind == workflows.KindWorkflow && w != nil && len(c.Unclaimed(w)) > 0 {
			pools := strings.Join(c.Unclaimed(w), ", ")
			why = "it uses pool " + pools + ", and no permission says what that pool accepts"
			out.Hint = fmt.Sprintf("add such a line to Roles: {pools: [%s], workflows: [%s]}; the pool then takes only what its lines cover", pools, d.Name)
		} else if covers := func(p *workflows.Permission) bool { return c.Covers(p, workflows.DocumentOf(w)) }; d.Kind == workflows.KindWorkflow && w != nil &&
			len(w.Emits()) > 0 && (len(lines) == 0 || slices.ContainsFunc(lines, covers)) {
			names := []string{d.Kind + "/" + d.Name}
			for _, typ := range w.Emits() {
				names = append(names, "Event/"+typ)
			}
			why = "no permission lets it send events of type " + strings.Join(w.Emits(), ", ")
			out.Hint = fmt.Sprintf("this line in Roles would allow it: {%s, definitions: [%s]}", line, quoted(names...))
		} else if d.Kind == workflows.KindWorkflow && w != nil {
			why += ", and it " + environmentUse(c, w)
		} else {
			why = "a permission selects environments by one of its labels, so its author could decide who may do what there"
		}
	}
	if out.Hint == "" {
		names := []string{d.Kind + "/" + d.Name}
		for _, name := range d.Formerly {
			names = append(names, d.Kind+"/"+name)
		}
		out.Hint = fmt.Sprintf("this line in Roles would allow it: {%s, definitions: [%s]}", line, quoted(names...))
	}
	out.Message = fmt.Sprintf("%s may not %s %s %s: %s", who, do, d.Kind, d.Name, why)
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

// reach says where lines stand and what they are limited to.
func reach(c *workflows.Catalog, lines []*workflows.Permission) string {
	var words []string
	for _, p := range lines {
		words = append(words, fmt.Sprintf("%s allows %s only", lineOf(c, p), p.Limits()))
	}
	return strings.Join(words, ", and ")
}

// lineOf is "people.yaml:14".
func lineOf(c *workflows.Catalog, p *workflows.Permission) string {
	at := c.LineAt(p)
	return fmt.Sprintf("%s:%d", at.File, at.Line)
}

// bringersOfRoles names those who may bring Roles.
func bringersOfRoles(c *workflows.Catalog, owner string) string {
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
	return owner + ", which owns this installation, " + who
}

// quoted writes texts as a list in YAML has them.
func quoted(texts ...string) string {
	var words []string
	for _, text := range texts {
		words = append(words, "'"+strings.ReplaceAll(text, "'", "''")+"'")
	}
	return strings.Join(words, ", ")
}

// keepKnown leaves environments as they stand that would lose the name by which
// records, runs and workers know them, and with it their lock and history.
func (p *plan) keepKnown() (told []workflows.Problem) {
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
			hint := "take formerly out"
			if names := slices.DeleteFunc(append(slices.Clone(old.Metadata.Formerly), old.Metadata.Name), func(n string) bool { return n == old.Metadata.Name && n == d.Name }); len(names) > 0 {
				hint = "write formerly: [" + strings.Join(names, ", ") + "]"
			}
			told = append(told, workflows.Problem{Pos: e.Origin.Place("metadata.formerly"), Path: "metadata.formerly", Code: "loses-record", Hint: hint,
				Message: fmt.Sprintf("Environment %s would lose its lock and its history, which are kept under its first name, %s", d.Name, old.Known())})
			p.leave(d)
			break
		}
	}
	return told
}
