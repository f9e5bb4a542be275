package workflows

import (
	"fmt"
	"slices"
	"strings"
)

// Permission allows roles to perform actions, sources to apply definitions, or pools
// to run tasks. An action is denied unless a permission covers it; there are no deny
// rules. See Covers for how the limits apply.
type Permission struct {
	Roles   []string `yaml:"roles" json:"roles,omitempty"`     // roles that get the permission
	Allow   []string `yaml:"allow" json:"allow,omitempty"`     // actions: run.start, run.approve, …, * for all
	Sources []string `yaml:"sources" json:"sources,omitempty"` // instead of roles, patterns with *: sources that may apply definitions
	Pools   []string `yaml:"pools" json:"pools,omitempty"`     // instead of roles, patterns with *: worker pools that accept only these tasks

	Workflows    []string          `yaml:"workflows" json:"workflows,omitempty"`       // patterns with *; empty means all
	Environments []string          `yaml:"environments" json:"environments,omitempty"` // patterns with *
	Labels       map[string]string `yaml:"labels" json:"labels,omitempty"`             // labels that the environment must have
	Definitions  []string          `yaml:"definitions" json:"definitions,omitempty"`   // KIND/NAME patterns with *
}

// Actions that a permission can allow.
const (
	ActRunStart    = "run.start"
	ActRunApprove  = "run.approve"
	ActRunCancel   = "run.cancel"
	ActRunRead     = "run.read"
	ActApply       = "definitions.apply"
	ActEventSend   = "event.publish"
	ActRunPause    = "run.pause" // also allows resuming a run
	ActRunRetry    = "run.retry"
	ActRunAuthors  = "run.authors" // declare the authors of a change when they cannot be determined
	ActEnvFree     = "environment.free"
	ActEnvHold     = "environment.hold" // also allows removing a hold
	ActEverything  = "*"
	AdministratorR = "administrator" // the role of administrator credentials, which may do everything
)

// Actions returns all actions, for validation and shell completion.
func Actions() []string {
	return []string{ActRunStart, ActRunApprove, ActRunCancel, ActRunPause, ActRunRetry, ActRunAuthors, ActRunRead, ActApply, ActEventSend, ActEnvFree, ActEnvHold, ActEverything}
}

// Resource is the object of an action. The zero Resource is used for global actions,
// such as publishing an event or reading the audit log.
type Resource struct {
	workflow     *Workflow         // the workflow of a run, approval or task, or the one being applied
	workflowName string            // also set for a Scenario, to the workflow that it tests
	document     string            // "Environment/production"
	environments []string          // the environments that the resource spans, if known without inspecting the workflow
	labels       map[string]string // labels of an Environment being applied
	formerNames  []string          // former names of the environment, which permissions must also match
	isTask       bool
}

// RunOf returns the resource for a run of w. It spans all environments that the run
// and its child runs can enter.
func RunOf(w *Workflow) Resource { return Resource{workflow: w, workflowName: w.Metadata.Name} }

// ApprovalOf returns the resource for an approval in a run of w. It spans the given
// environments, or those of the run if there are none.
func ApprovalOf(w *Workflow, environments []string) Resource {
	r := RunOf(w)
	r.environments = environments
	return r
}

// TaskOf returns the resource for a task sent to a worker pool. environment may be
// empty.
func TaskOf(w *Workflow, environment string) Resource {
	r := Resource{workflow: w, workflowName: w.Metadata.Name, isTask: true}
	if environment != "" {
		r.environments = []string{environment}
	}
	return r
}

// EnvironmentOf returns the resource for holding or unlocking an environment.
func EnvironmentOf(name string) Resource { return Resource{environments: []string{name}} }

// DocumentOf returns the resource for applying or reading a definition: a *Workflow,
// *Environment, *Roles, *Channel, *TaskKind, *Policy or *Scenario.
func DocumentOf(doc any) Resource {
	kind, m, _ := Head(doc)
	r := Resource{document: kind + "/" + m.Name}
	switch d := doc.(type) {
	case *Workflow:
		r.workflow, r.workflowName = d, m.Name
	case *Scenario:
		r.workflowName = d.Spec.Workflow
	case *Environment:
		r.labels, r.formerNames = d.Metadata.Labels, d.Metadata.Formerly
	}
	return r
}

// RemovalOf returns the resource for deleting a definition. Its environments and
// labels are ignored.
func RemovalOf(doc any) Resource {
	r := DocumentOf(doc)
	r.workflow, r.labels = nil, nil
	return r
}

// Enters returns the environments that runs of w and their child runs can enter.
// open is true if there may be others that are known only at run time.
func (c *Catalog) Enters(w *Workflow) (names []string, open bool) {
	return c.resourceEnvironments(RunOf(w))
}

// resourceEnvironments returns the environments that a resource spans. open is true
// if there may be others that are known only at run time.
func (c *Catalog) resourceEnvironments(r Resource) (names []string, open bool) {
	if r.workflow == nil || r.isTask || len(r.environments) > 0 {
		return r.environments, false
	}
	for _, w := range append(c.StartedBy(r.workflow), r.workflow) {
		for _, s := range w.Spec.States {
			for _, b := range s.Bodies() {
				found, more := c.bodyEnvironments(b, s.ForEach)
				found = append(found, b.choicePlaces()...) // a run spans all choices, whichever one it was started with
				names, open = append(names, found...), open || more || b.Workflow != nil && c.Workflows[b.Workflow.Name] == nil
			}
		}
		for _, f := range w.Spec.Finally {
			found, more := c.bodyEnvironments(&Body{Activity: f.Activity}, nil)
			names, open = slices.Concat(names, found, f.EnvironmentChoices), open || more
		}
	}
	slices.Sort(names)
	return slices.Compact(names), open
}

// Covers reports whether a permission covers a resource. A permission without limits
// covers everything. Otherwise, at least one limit must select the resource and all
// applicable limits must match:
//
//   - workflows selects runs, approvals, tasks, Workflows and their Scenarios;
//   - environments and labels select environments, and the runs, approvals and
//     tasks that enter no others; they also apply to Workflows, including what
//     deployed() reads;
//   - definitions selects definitions.
//
// An empty list matches nothing, except for workflows, where it matches all.
func (c *Catalog) Covers(p *Permission, r Resource) bool {
	covers := !p.hasLimits()
	if len(p.Workflows) > 0 && r.workflowName != "" {
		if !matchesAny(p.Workflows, r.workflowName) {
			return false
		}
		covers = true
	}
	if p.Definitions != nil && r.document != "" {
		if !matchesAny(p.Definitions, r.document) || slices.ContainsFunc(r.formerNames, func(name string) bool { return !matchesAny(p.Definitions, KindEnvironment+"/"+name) }) {
			return false
		}
		covers = true
	}
	if (p.Environments != nil || p.Labels != nil) && (r.document == "" || r.workflow != nil) {
		names, open := c.resourceEnvironments(r)
		uncovered := func(name string) bool { return !c.coversEnvironment(p, name) }
		if open || r.isTask && len(names) == 0 || slices.ContainsFunc(names, uncovered) || slices.ContainsFunc(c.environmentsReadBy(r), uncovered) {
			return false
		}
		covers = covers || r.document == "" && len(names) > 0
	}
	return covers
}

// hasLimits reports whether the permission is limited in any way.
func (p *Permission) hasLimits() bool {
	return len(p.Workflows) > 0 || p.Environments != nil || p.Labels != nil || p.Definitions != nil
}

// coversEnvironment reports whether the environments and labels of p match an
// environment.
func (c *Catalog) coversEnvironment(p *Permission, name string) bool {
	e := c.Environment(name)
	if p.Environments != nil && !matchesAny(p.Environments, name) && (e == nil || !e.matchesAnyName(p.Environments) && !e.matchesFlagPlace(p.Environments, name)) || p.Labels != nil && len(p.Labels) == 0 {
		return false
	}
	for label, want := range p.Labels {
		if e == nil || e.Metadata.Labels[label] != want {
			return false
		}
	}
	return true
}

func matchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return Match(pattern, name) })
}

// Permits reports whether a user with the given roles may perform action on a
// resource.
func (c *Catalog) Permits(roles []string, action string, r Resource) bool {
	return c.permits(roles, action, r, false)
}

// PermitsWidely is Permits for an installation that no source owns. For backward
// compatibility, a permission limited only by workflows then covers all other
// resources, and Roles are treated like any other definition.
func (c *Catalog) PermitsWidely(roles []string, action string, r Resource) bool {
	return c.permits(roles, action, r, true)
}

func (c *Catalog) permits(roles []string, action string, r Resource, widely bool) bool {
	return slices.Contains(roles, AdministratorR) || slices.ContainsFunc(c.Lines(roles, action), func(p *Permission) bool { return c.allowsOnResource(p, action, r, widely) })
}

// allowsOnResource reports whether p, which must include the action, allows it on a
// resource.
func (c *Catalog) allowsOnResource(p *Permission, action string, r Resource, widely bool) bool {
	switch about := r.workflow != nil && r.document == ""; { // about is true if the resource is a run, an approval or a task
	case widely:
		return c.Covers(p, r) || !about && p.Wide()
	case action == ActApply && r.document != "":
		return c.allowsApply(p, r)
	}
	return c.Covers(p, r)
}

// Wide reports whether the permission is limited only by workflows. Such a
// permission is broader if no source owns the installation; see PermitsWidely.
func (p *Permission) Wide() bool {
	return len(p.Workflows) > 0 && p.Environments == nil && p.Labels == nil && p.Definitions == nil
}

// Beyond returns the actions that a permission limited to workflows nevertheless
// allows everywhere if no source owns the installation.
func (p *Permission) Beyond() (actions []string) {
	for _, action := range []string{ActEnvHold, ActEnvFree, ActApply, ActEventSend} {
		if p.Wide() && p.Roles != nil && (slices.Contains(p.Allow, action) || slices.Contains(p.Allow, ActEverything)) {
			actions = append(actions, action)
		}
	}
	return actions
}

// WideLines returns the permissions that allow more if no source owns the
// installation; see PermitsWidely.
func (c *Catalog) WideLines() []*Permission {
	return c.filterPermissions(func(p *Permission) bool { return len(p.Beyond()) > 0 })
}

// filterPermissions returns the permissions that satisfy match, or all of them if
// match is nil.
func (c *Catalog) filterPermissions(match func(*Permission) bool) (found []*Permission) {
	for _, doc := range c.Roles {
		for _, p := range doc.Spec.Permissions {
			if match == nil || match(p) {
				found = append(found, p)
			}
		}
	}
	return found
}

// intersects reports whether two lists share an element.
func intersects(a, b []string) bool {
	return slices.ContainsFunc(a, func(v string) bool { return slices.Contains(b, v) })
}

// Lines returns the permissions that give an action to any of the roles, regardless
// of their limits.
func (c *Catalog) Lines(roles []string, action string) []*Permission {
	return c.filterPermissions(func(p *Permission) bool {
		return intersects(p.Allow, []string{action, ActEverything}) && intersects(p.Roles, roles)
	})
}

// Allows reports whether a user with the given roles may perform action on runs of a
// workflow. An empty workflow asks about the action in general; see PermitsWidely.
func (c *Catalog) Allows(roles []string, action, workflow string) bool {
	if workflow == "" {
		return c.PermitsWidely(roles, action, Resource{})
	}
	return c.Permits(roles, action, c.runResource(workflow))
}

// runResource is RunOf by workflow name. If the workflow is not active, its
// environments are treated as unknown.
func (c *Catalog) runResource(workflow string) Resource {
	if w := c.Workflows[workflow]; w != nil {
		return RunOf(w)
	}
	return Resource{workflowName: workflow, environments: []string{""}}
}

// SourceBrings reports whether a source that does not own the installation may
// create, change or delete a document. A source may apply what its permissions
// cover; if it has none, it may apply Workflows, WorkflowTemplates and Scenarios.
// Only the owning source may apply Roles. For users, use Permits with ActApply.
func (c *Catalog) SourceBrings(source string, r Resource) bool {
	lines := c.SourceLines(source)
	if len(lines) == 0 {
		return r.isKind(KindWorkflow) && !c.usesUnclaimedPool(r) && len(r.emittedEventTypes()) == 0 || r.isKind(KindWorkflowTemplate) || r.isKind(KindScenario)
	}
	return slices.ContainsFunc(lines, func(p *Permission) bool { return c.allowsApply(p, r) })
}

// SourceLines returns the permissions that mention a source, regardless of their
// limits.
func (c *Catalog) SourceLines(source string) []*Permission {
	return c.filterPermissions(func(p *Permission) bool { return matchesAny(p.Sources, source) })
}

// allowsApply reports whether p allows applying a document. Roles require an
// unlimited permission for all actions, so that users cannot grant themselves more
// access. A limited permission also does not cover:
//
//   - an environment with a label that any permission selects on, because its
//     author could change who has access;
//   - a workflow that uses a pool that no permission mentions;
//   - a workflow that emits event types not listed under definitions as
//     Event/TYPE.
func (c *Catalog) allowsApply(p *Permission, r Resource) bool {
	if r.isKind(KindRoles) {
		return p.Everything()
	}
	return c.Covers(p, r) && !(p.hasLimits() && (c.selectsOnAnyLabel(r.labels) || c.usesUnclaimedPool(r) || len(p.unlistedEventTypes(r)) > 0))
}

func (c *Catalog) usesUnclaimedPool(r Resource) bool {
	return r.workflow != nil && len(c.Unclaimed(r.workflow)) > 0
}

// kindEvent is the pseudo-kind for event types in a permission's definitions:
// Event/TYPE.
const kindEvent = "Event"

func (r Resource) emittedEventTypes() []string {
	if r.workflow == nil || r.document == "" {
		return nil
	}
	return r.workflow.Emits()
}

// unlistedEventTypes returns the event types that a workflow emits and p does not
// list.
func (p *Permission) unlistedEventTypes(r Resource) []string {
	return slices.DeleteFunc(r.emittedEventTypes(), func(typ string) bool { return matchesAny(p.Definitions, kindEvent+"/"+typ) })
}

// Everything reports whether the permission allows all actions without limits.
func (p *Permission) Everything() bool {
	return slices.Contains(p.Allow, ActEverything) && !p.hasLimits()
}

// selectsOnAnyLabel reports whether any permission selects environments by one of
// these label keys.
func (c *Catalog) selectsOnAnyLabel(labels map[string]string) bool {
	return slices.ContainsFunc(c.filterPermissions(nil), func(p *Permission) bool {
		return slices.ContainsFunc(sortedKeys(p.Labels), func(label string) bool { _, has := labels[label]; return has })
	})
}

func (r Resource) isKind(kind string) bool { return strings.HasPrefix(r.document, kind+"/") }

// LineAt returns the position of a permission in the catalog's Roles documents.
func (c *Catalog) LineAt(p *Permission) Pos {
	for _, doc := range c.Roles {
		if i := slices.Index(doc.Spec.Permissions, p); i >= 0 {
			return doc.Origin.Place(fmt.Sprintf("spec.permissions[%d]", i))
		}
	}
	return Pos{}
}

// Limits describes the limits of the permission, or returns "" if it has none.
// The result is Grant.For in the API, which scripts compare.
func (p *Permission) Limits() string {
	if p.CoversNothing() {
		return "nothing"
	}
	var limits []string
	add := func(noun string, patterns []string) {
		if len(patterns) > 0 {
			limits = append(limits, noun+" "+strings.Join(slices.Sorted(slices.Values(patterns)), ", "))
		}
	}
	add("workflows", p.Workflows)
	add("definitions", p.Definitions)
	add("environments", p.Environments)
	for _, name := range sortedKeys(p.Labels) {
		limits = append(limits, "environments with "+name+": "+p.Labels[name])
	}
	return strings.Join(limits, " and ")
}

// describeLimits is like Limits, but worded for use in a sentence.
func (p *Permission) describeLimits() string {
	if p.CoversNothing() {
		return "nothing"
	}
	var limits []string
	add := func(noun string, patterns []string) {
		if len(patterns) == 0 {
			return
		}
		if len(patterns) > 1 || strings.Contains(patterns[0], "*") {
			noun += "s"
		}
		limits = append(limits, noun+" "+strings.Join(slices.Sorted(slices.Values(patterns)), ", "))
	}
	add("workflow", p.Workflows)
	add("definition", p.Definitions)
	add("environment", p.Environments)
	if len(p.Labels) > 0 {
		limits = append(limits, "environments "+p.describeLabels())
	}
	return strings.Join(limits, " and ")
}

// describeLabels describes the label limit: "labeled region: eu, tier: production".
func (p *Permission) describeLabels() string {
	var labels []string
	for _, name := range sortedKeys(p.Labels) {
		labels = append(labels, name+": "+p.Labels[name])
	}
	return "labeled " + strings.Join(labels, ", ")
}

// CoversNothing reports whether the permission has an empty limit, which matches
// nothing.
func (p *Permission) CoversNothing() bool {
	return p.Definitions != nil && len(p.Definitions) == 0 || p.Environments != nil && len(p.Environments) == 0 || p.Labels != nil && len(p.Labels) == 0
}
