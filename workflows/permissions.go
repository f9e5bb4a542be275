package workflows

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Permission is a line that allows something: to holders of roles what they may
// do, to sources what they may bring, to pools what they are for. Without a line
// that covers it, an action is denied; no line denies. What limits a line is read
// in Covers.
type Permission struct {
	Roles   []string `yaml:"roles" json:"roles,omitempty"`     // who may: holders of one of these roles
	Allow   []string `yaml:"allow" json:"allow,omitempty"`     // actions: run.start, run.approve, …, * for all
	Sources []string `yaml:"sources" json:"sources,omitempty"` // instead of roles, patterns with *: sources that may bring definitions
	Pools   []string `yaml:"pools" json:"pools,omitempty"`     // instead of roles, patterns with *: pools of workers that take these tasks only

	Workflows    []string          `yaml:"workflows" json:"workflows,omitempty"`       // patterns with *; empty means all
	Environments []string          `yaml:"environments" json:"environments,omitempty"` // patterns with *
	Labels       map[string]string `yaml:"labels" json:"labels,omitempty"`             // of the environment
	Definitions  []string          `yaml:"definitions" json:"definitions,omitempty"`   // patterns with * of KIND/NAME
}

// Actions that a permission can allow.
const (
	ActRunStart    = "run.start"
	ActRunApprove  = "run.approve"
	ActRunCancel   = "run.cancel"
	ActRunRead     = "run.read"
	ActApply       = "definitions.apply"
	ActEventSend   = "event.publish"
	ActRunPause    = "run.pause" // and resume
	ActRunRetry    = "run.retry"
	ActRunAuthors  = "run.authors" // say who wrote the change, where nobody can find that out
	ActEnvFree     = "environment.free"
	ActEnvHold     = "environment.hold" // and take a hold away
	ActEverything  = "*"
	AdministratorR = "administrator" // a role that may do everything, held by credentials of administrators
)

// Actions lists them, for checks and completion.
func Actions() []string {
	return []string{ActRunStart, ActRunApprove, ActRunCancel, ActRunPause, ActRunRetry, ActRunAuthors, ActRunRead, ActApply, ActEventSend, ActEnvFree, ActEnvHold, ActEverything}
}

// Resource is what an action is about. The zero Resource is nothing in
// particular: an event that is published, the audit log.
type Resource struct {
	workflow     *Workflow         // of a run, an approval or a task, or one that is brought
	of           string            // its name, or that of the workflow that a Scenario is for
	document     string            // "Environment/production"
	environments []string          // where known without looking at the workflow
	labels       map[string]string // of an environment that is brought
	formerly     []string          // names that it had, which lines know it by as well
	task         bool
}

// RunOf is a run of a workflow. It is about all environments that the run can
// enter, itself or by the runs that it starts.
func RunOf(w *Workflow) Resource { return Resource{workflow: w, of: w.Metadata.Name} }

// ApprovalOf is an approval in a run of a workflow. It is about the
// environments that it asks for, or about those of the run where it asks for none.
func ApprovalOf(w *Workflow, environments []string) Resource {
	r := RunOf(w)
	r.environments = environments
	return r
}

// TaskOf is a task for a pool of workers; environment may be empty.
func TaskOf(w *Workflow, environment string) Resource {
	r := Resource{workflow: w, of: w.Metadata.Name, task: true}
	if environment != "" {
		r.environments = []string{environment}
	}
	return r
}

// EnvironmentOf is an environment itself, which somebody holds or frees.
func EnvironmentOf(name string) Resource { return Resource{environments: []string{name}} }

// DocumentOf is a definition that somebody brings or reads: a *Workflow,
// *Environment, *Roles, *Channel, *TaskKind, *Policy or *Scenario.
func DocumentOf(doc any) Resource {
	kind, m, _ := Head(doc)
	r := Resource{document: kind + "/" + m.Name}
	switch d := doc.(type) {
	case *Workflow:
		r.workflow, r.of = d, m.Name
	case *Scenario:
		r.of = d.Spec.Workflow
	case *Environment:
		r.labels, r.formerly = d.Metadata.Labels, d.Metadata.Formerly
	}
	return r
}

// RemovalOf is a definition that somebody takes away. What it could enter, and
// its labels, do not matter any more.
func RemovalOf(doc any) Resource {
	r := DocumentOf(doc)
	r.workflow, r.labels = nil, nil
	return r
}

// Enters gives the environments that runs of a workflow can enter, themselves or
// by the runs that they start. open tells that there may be others, which show
// only while a run goes on.
func (c *Catalog) Enters(w *Workflow) (names []string, open bool) { return c.places(RunOf(w)) }

// places gives the environments that a resource is about. open tells that there
// may be others, which show only while a run goes on.
func (c *Catalog) places(r Resource) (names []string, open bool) {
	if r.workflow == nil || r.task || len(r.environments) > 0 {
		return r.environments, false
	}
	for _, w := range append(c.StartedBy(r.workflow), r.workflow) {
		for _, s := range w.Spec.States {
			for _, b := range s.Bodies() {
				found, more := c.environments(b, s.ForEach)
				names, open = append(names, found...), open || more || b.Workflow != nil && c.Workflows[b.Workflow.Name] == nil
			}
		}
		for _, f := range w.Spec.Finally {
			if f.Environment != "" {
				names = append(names, f.Environment)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), open
}

// Covers reports whether a line reaches a resource. A line without limits
// reaches everything. One with limits reaches what one of them names, where all
// that apply to it fit:
//
//   - workflows name runs, approvals, tasks, Workflows and their Scenarios;
//   - environments and labels name environments, and runs, approvals and tasks
//     that enter no other ones; they apply to Workflows as well, where they also
//     limit what deployed() reads;
//   - definitions name definitions.
//
// An empty list fits nothing, but for workflows, where it means all.
func (c *Catalog) Covers(p *Permission, r Resource) bool {
	covers := !p.limited()
	if len(p.Workflows) > 0 && r.of != "" {
		if !matches(p.Workflows, r.of) {
			return false
		}
		covers = true
	}
	if p.Definitions != nil && r.document != "" {
		if !matches(p.Definitions, r.document) || slices.ContainsFunc(r.formerly, func(name string) bool { return !matches(p.Definitions, KindEnvironment+"/"+name) }) {
			return false
		}
		covers = true
	}
	if (p.Environments != nil || p.Labels != nil) && (r.document == "" || r.workflow != nil) {
		names, open := c.places(r)
		uncovered := func(name string) bool { return !c.fits(p, name) }
		if open || r.task && len(names) == 0 || slices.ContainsFunc(names, uncovered) || slices.ContainsFunc(c.readEnvironments(r), uncovered) {
			return false
		}
		covers = covers || r.document == "" && len(names) > 0
	}
	return covers
}

// limited reports whether a line has any limit.
func (p *Permission) limited() bool {
	return len(p.Workflows) > 0 || p.Environments != nil || p.Labels != nil || p.Definitions != nil
}

// fits reports whether the environments and labels of a line fit an environment.
func (c *Catalog) fits(p *Permission, name string) bool {
	e := c.Environment(name)
	if p.Environments != nil && !matches(p.Environments, name) && (e == nil || !e.fits(p.Environments) && !e.fitsFlag(p.Environments, name)) || p.Labels != nil && len(p.Labels) == 0 {
		return false
	}
	for label, want := range p.Labels {
		if e == nil || e.Metadata.Labels[label] != want {
			return false
		}
	}
	return true
}

func matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return Match(pattern, name) })
}

// Permits reports whether a holder of roles may do action on a resource.
func (c *Catalog) Permits(roles []string, action string, r Resource) bool {
	return c.permits(roles, action, r, false)
}

// PermitsWidely is Permits in an installation without an owner. There a line
// that is limited by workflows alone reaches everything else without a limit,
// as it did before there were others, and Roles are definitions like others.
func (c *Catalog) PermitsWidely(roles []string, action string, r Resource) bool {
	return c.permits(roles, action, r, true)
}

func (c *Catalog) permits(roles []string, action string, r Resource, widely bool) bool {
	return slices.Contains(roles, AdministratorR) || slices.ContainsFunc(c.Lines(roles, action), func(p *Permission) bool { return c.allows(p, action, r, widely) })
}

// allows reports whether a line that allows an action allows it on a resource.
func (c *Catalog) allows(p *Permission, action string, r Resource, widely bool) bool {
	switch about := r.workflow != nil && r.document == ""; { // a run, an approval or a task
	case widely:
		return c.Covers(p, r) || !about && p.Wide()
	case action == ActApply && r.document != "":
		return c.brings(p, r)
	}
	return c.Covers(p, r)
}

// Wide reports whether a line reaches further than it says in an installation
// without an owner.
func (p *Permission) Wide() bool {
	return len(p.Workflows) > 0 && p.Environments == nil && p.Labels == nil && p.Definitions == nil
}

// Beyond gives the actions that a line gives everywhere in an installation
// without an owner, though it is limited to workflows.
func (p *Permission) Beyond() (actions []string) {
	for _, action := range []string{ActEnvHold, ActEnvFree, ActApply, ActEventSend} {
		if p.Wide() && p.Roles != nil && (slices.Contains(p.Allow, action) || slices.Contains(p.Allow, ActEverything)) {
			actions = append(actions, action)
		}
	}
	return actions
}

// WideLines gives the lines that reach further than they say in an installation
// without an owner.
func (c *Catalog) WideLines() []*Permission {
	return c.lines(func(p *Permission) bool { return len(p.Beyond()) > 0 })
}

// lines gives the lines of all Roles for which something holds; nil is for all.
func (c *Catalog) lines(holds func(*Permission) bool) (found []*Permission) {
	for _, doc := range c.Roles {
		for _, p := range doc.Spec.Permissions {
			if holds == nil || holds(p) {
				found = append(found, p)
			}
		}
	}
	return found
}

// common reports whether two lists have something in common.
func common(a, b []string) bool {
	return slices.ContainsFunc(a, func(v string) bool { return slices.Contains(b, v) })
}

// Lines gives the lines that allow an action to a holder of roles, whatever
// their limits.
func (c *Catalog) Lines(roles []string, action string) []*Permission {
	return c.lines(func(p *Permission) bool {
		return common(p.Allow, []string{action, ActEverything}) && common(p.Roles, roles)
	})
}

// Allows reports whether a holder of roles may do action on runs of a workflow.
// An empty workflow asks about the action as such; see PermitsWidely.
func (c *Catalog) Allows(roles []string, action, workflow string) bool {
	if workflow == "" {
		return c.PermitsWidely(roles, action, Resource{})
	}
	return c.Permits(roles, action, c.runOf(workflow))
}

// runOf is RunOf by name. Of a workflow that is not in force nobody knows what it
// enters.
func (c *Catalog) runOf(workflow string) Resource {
	if w := c.Workflows[workflow]; w != nil {
		return RunOf(w)
	}
	return Resource{of: workflow, environments: []string{""}}
}

// SourceBrings reports whether a source that does not own the installation may
// bring a document, change it or take it away: what its lines cover, and
// Workflows, their templates and Scenarios where no line speaks of it. Nobody but the owner brings
// Roles that way. Whether a person may, Permits tells by ActApply.
func (c *Catalog) SourceBrings(source string, r Resource) bool {
	lines := c.SourceLines(source)
	if len(lines) == 0 {
		return r.isA(KindWorkflow) && !c.takesUnclaimed(r) && len(r.emits()) == 0 || r.isA(KindWorkflowTemplate) || r.isA(KindScenario)
	}
	return slices.ContainsFunc(lines, func(p *Permission) bool { return c.brings(p, r) })
}

// SourceLines gives the lines that speak of a source, whatever their limits.
func (c *Catalog) SourceLines(source string) []*Permission {
	return c.lines(func(p *Permission) bool { return matches(p.Sources, source) })
}

// brings reports whether a line lets somebody bring a document. Roles come from
// those only who may do everything, so nobody gives what they do not have. With
// limits a line covers no environment that has a label by which any line
// selects: its author would choose who may do what there. Nor does it cover a
// workflow that names a pool of which no line says what it is for, or one that
// sends events whose types are not among its definitions as Event/TYPE.
func (c *Catalog) brings(p *Permission, r Resource) bool {
	if r.isA(KindRoles) {
		return p.Everything()
	}
	return c.Covers(p, r) && !(p.limited() && (c.selects(r.labels) || c.takesUnclaimed(r) || len(p.withholds(r)) > 0))
}

func (c *Catalog) takesUnclaimed(r Resource) bool {
	return r.workflow != nil && len(c.Unclaimed(r.workflow)) > 0
}

// kindEvent stands before the type of an event among the definitions of a line.
const kindEvent = "Event"

func (r Resource) emits() []string {
	if r.workflow == nil || r.document == "" {
		return nil
	}
	return r.workflow.Emits()
}

// withholds lists the types of events of a workflow that a line with limits does not name.
func (p *Permission) withholds(r Resource) []string {
	return slices.DeleteFunc(r.emits(), func(typ string) bool { return matches(p.Definitions, kindEvent+"/"+typ) })
}

// Everything reports whether a line allows everything, without a limit.
func (p *Permission) Everything() bool {
	return slices.Contains(p.Allow, ActEverything) && !p.limited()
}

// selects reports whether a line selects environments by one of these labels.
func (c *Catalog) selects(labels map[string]string) bool {
	return slices.ContainsFunc(c.lines(nil), func(p *Permission) bool {
		return slices.ContainsFunc(names(p.Labels), func(label string) bool { _, has := labels[label]; return has })
	})
}

func (r Resource) isA(kind string) bool { return strings.HasPrefix(r.document, kind+"/") }

// LineAt gives the place where a line of the catalog's Roles is written.
func (c *Catalog) LineAt(p *Permission) Pos {
	for _, doc := range c.Roles {
		if i := slices.Index(doc.Spec.Permissions, p); i >= 0 {
			return doc.Origin.Place(fmt.Sprintf("spec.permissions[%d]", i))
		}
	}
	return Pos{}
}

// Limits says in words what a line is limited to; empty where it has no limit.
func (p *Permission) Limits() string {
	var words []string
	limit := func(names []string, what string) {
		if names != nil {
			words = append(words, what+" "+strings.Join(slices.Sorted(slices.Values(names)), ", "))
		}
	}
	if p.nothing() {
		return "nothing"
	}
	if len(p.Workflows) > 0 {
		limit(p.Workflows, "workflows")
	}
	limit(p.Definitions, "definitions")
	limit(p.Environments, "environments")
	for _, name := range slices.Sorted(maps.Keys(p.Labels)) {
		words = append(words, "environments with "+name+": "+p.Labels[name])
	}
	return strings.Join(words, " and ")
}

// nothing reports whether a line has a limit that nothing fits.
func (p *Permission) nothing() bool {
	return p.Definitions != nil && len(p.Definitions) == 0 || p.Environments != nil && len(p.Environments) == 0 || p.Labels != nil && len(p.Labels) == 0
}
