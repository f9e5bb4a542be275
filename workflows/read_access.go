package workflows

import (
	"maps"
	"slices"
	"sync"
)

// Reader decides what a user may read. Any permission on a run includes reading the
// run, its definition and the configuration of the environments that it can enter.
// Permission to apply a definition includes reading it. Any permission at all
// includes reading policies, task kinds, and the names, status and rules of
// environments. A Reader is safe for concurrent use.
type Reader struct {
	catalog      *Catalog
	roles        []string
	ownerless    bool
	readableRuns sync.Map               // cached results of Run, by workflow
	environments func() map[string]bool // environments that readable runs can enter; "" if some are known only at run time
}

// Reader returns a Reader for a user with the given roles. widely is true if no
// source owns the installation; see PermitsWidely.
func (c *Catalog) Reader(roles []string, widely bool) *Reader {
	r := &Reader{catalog: c, roles: roles, ownerless: widely}
	r.environments = sync.OnceValue(r.readableEnvironments)
	return r
}

// Run reports whether the user may read runs of a workflow, which need not be
// active.
func (r *Reader) Run(workflow string) bool {
	if workflow == "" && !r.ownerless { // reading a run of an unknown workflow requires permission to read everything
		return r.Everything()
	}
	if may, known := r.readableRuns.Load(workflow); known {
		return may.(bool)
	}
	may := slices.ContainsFunc(runActions, func(action string) bool { return r.catalog.Allows(r.roles, action, workflow) }) ||
		r.catalog.Explain(Question{Roles: r.roles, Action: ActRunRead, On: r.catalog.runResource(workflow), Widely: r.ownerless}).Allowed
	r.readableRuns.Store(workflow, may)
	return may
}

// runActions are the actions on runs. Permission for any of them includes reading
// the run.
var runActions = []string{ActRunRead, ActRunStart, ActRunApprove, ActRunCancel, ActRunPause, ActRunRetry, ActRunAuthors}

// Document reports whether the user may read a whole definition, which need not be
// active.
func (r *Reader) Document(kind, name string) bool {
	doc := r.catalog.findOrStubDocument(kind + "/" + name)
	if doc == nil {
		return false
	}
	if r.permits(ActApply, DocumentOf(doc)) || r.permits(ActRunRead, r.catalog.ToRead(kind, name)) {
		return true
	}
	switch doc := doc.(type) {
	case *Workflow:
		return r.Run(name)
	case *Scenario:
		return doc.Spec.Workflow != "" && r.Run(doc.Spec.Workflow)
	case *Environment:
		return r.canReadEnvironment(name)
	case *Policy, *TaskKind:
		return r.Anything()
	case *WorkflowTemplate:
		return r.canReadTemplate(name)
	}
	return false
}

// canReadTemplate reports whether the user may read runs of a workflow that extends
// the template.
func (r *Reader) canReadTemplate(template string) bool {
	for name, w := range r.catalog.Workflows {
		if extended, _ := r.catalog.Extended(w); slices.Contains(extended, template) && r.Run(name) {
			return true
		}
	}
	return false
}

// ToRead returns the resource that run.read must cover for a user to read a
// definition.
func (c *Catalog) ToRead(kind, name string) Resource {
	switch doc := c.findOrStubDocument(kind + "/" + name).(type) {
	case *Workflow:
		return c.runResource(name)
	case *Scenario:
		return c.runResource(doc.Spec.Workflow)
	case *Environment:
		return EnvironmentOf(name)
	case *Roles, nil:
		return Resource{}
	default:
		return DocumentOf(doc)
	}
}

// canReadEnvironment reports whether a run that the user may read can enter the
// environment.
func (r *Reader) canReadEnvironment(environment string) bool {
	entered := r.environments()
	return entered[environment] || entered[""]
}

func (r *Reader) readableEnvironments() map[string]bool {
	entered := map[string]bool{}
	for name, w := range r.catalog.Workflows {
		if !r.Run(name) {
			continue
		}
		names, open := r.catalog.Enters(w)
		for _, name := range names {
			if _, in, ok := CutFlagPlace(name); ok {
				name = in
			}
			entered[name] = true
		}
		entered[""] = entered[""] || open
	}
	return entered
}

// Event reports whether the user may read an event about an environment or a run of
// a workflow. Both may be empty.
func (r *Reader) Event(environment, workflow string) bool {
	switch {
	case r.ownerless:
		return true
	case workflow != "":
		return r.Run(workflow)
	case environment != "":
		return r.Anything()
	}
	return r.Everything()
}

// Everything reports whether the user may read everything, including Roles documents
// and the audit log.
func (r *Reader) Everything() bool { return r.permits(ActRunRead, Resource{}) }

// Anything reports whether the user has any permission. A user without one can read
// nothing.
func (r *Reader) Anything() bool {
	if r.ownerless || slices.Contains(r.roles, AdministratorR) {
		return true
	}
	may := r.catalog.filterPermissions(func(p *Permission) bool {
		return len(p.Allow) > 0 && !p.CoversNothing() && intersects(p.Roles, r.roles)
	})
	return len(may) > 0 || r.catalog.findEmergencyAccess(r.roles, slices.Collect(maps.Keys(r.catalog.Environments))) != nil
}

func (r *Reader) permits(action string, on Resource) bool {
	return r.catalog.permits(r.roles, action, on, r.ownerless)
}

// emergencyAccessForRead handles a question about reading a run. It returns an
// environment of that run in which the user has emergency access, or nil if there is
// none.
func (c *Catalog) emergencyAccessForRead(q Question) *Environment {
	if q.Action != ActRunRead || q.Widely || q.Source || q.On.workflow == nil || q.On.document != "" {
		return nil
	}
	names, _ := c.resourceEnvironments(q.On)
	return c.findEmergencyAccess(q.Roles, names)
}

// findEmergencyAccess returns the first of the environments in which one of the
// roles has emergency access: break-glass access, or rollback without approvals.
func (c *Catalog) findEmergencyAccess(roles, environments []string) *Environment {
	for _, name := range environments {
		if e := c.Environment(name); e != nil && (e.allowsBreakGlass(roles) || intersects(e.Spec.Rollback.expeditedRoles(), roles)) {
			return e
		}
	}
	return nil
}

func (e *Environment) allowsBreakGlass(roles []string) bool {
	return e.Spec.BreakGlass != nil && intersects(e.Spec.BreakGlass.Roles, roles)
}
