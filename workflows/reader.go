package workflows

import (
	"maps"
	"slices"
	"sync"
)

// Reader says what somebody may read. Whoever may do anything with a run reads it,
// with its definition and the configuration of the environments that it can enter.
// Who may bring a definition reads it. Names, states and rules of environments,
// policies and task kinds are for everybody with any permission. Several goroutines
// may ask one Reader.
type Reader struct {
	c       *Catalog
	roles   []string
	widely  bool
	runs    sync.Map               // whether they are read, by workflow
	entered func() map[string]bool // environments, by those runs; "" where that is known only while they go on
}

// Reader gives the reader who holds some roles. widely says that the installation
// has no owner; see PermitsWidely.
func (c *Catalog) Reader(roles []string, widely bool) *Reader {
	r := &Reader{c: c, roles: roles, widely: widely}
	r.entered = sync.OnceValue(r.enterable)
	return r
}

// Run reports whether somebody reads the runs of a workflow, which need not be in
// force any more.
func (r *Reader) Run(workflow string) bool {
	if workflow == "" && !r.widely { // it is not known which
		return r.Everything()
	}
	if may, known := r.runs.Load(workflow); known {
		return may.(bool)
	}
	may := slices.ContainsFunc(withRuns, func(action string) bool { return r.c.Allows(r.roles, action, workflow) }) ||
		r.c.Explain(Question{Roles: r.roles, Action: ActRunRead, On: r.c.runOf(workflow), Widely: r.widely}).Allowed
	r.runs.Store(workflow, may)
	return may
}

// withRuns are the actions on runs. Each lets who may do it read the run.
var withRuns = []string{ActRunRead, ActRunStart, ActRunApprove, ActRunCancel, ActRunPause, ActRunRetry, ActRunAuthors}

// Document reports whether somebody reads all of a definition, which need not be in
// force any more.
func (r *Reader) Document(kind, name string) bool {
	doc := r.c.document(kind + "/" + name)
	if doc == nil {
		return false
	}
	if r.permits(ActApply, DocumentOf(doc)) || r.permits(ActRunRead, r.c.ToRead(kind, name)) {
		return true
	}
	switch doc := doc.(type) {
	case *Workflow:
		return r.Run(name)
	case *Scenario:
		return doc.Spec.Workflow != "" && r.Run(doc.Spec.Workflow)
	case *Environment:
		return r.enters(name)
	case *Policy, *TaskKind:
		return r.Anything()
	case *WorkflowTemplate:
		return r.extends(name)
	}
	return false
}

// extends reports whether a workflow extends a template whose runs somebody reads.
func (r *Reader) extends(template string) bool {
	for name, w := range r.c.Workflows {
		if extended, _ := r.c.Extended(w); slices.Contains(extended, template) && r.Run(name) {
			return true
		}
	}
	return false
}

// ToRead is what run.read has to cover for somebody to read a definition.
func (c *Catalog) ToRead(kind, name string) Resource {
	switch doc := c.document(kind + "/" + name).(type) {
	case *Workflow:
		return c.runOf(name)
	case *Scenario:
		return c.runOf(doc.Spec.Workflow)
	case *Environment:
		return EnvironmentOf(name)
	case *Roles, nil:
		return Resource{}
	default:
		return DocumentOf(doc)
	}
}

// enters reports whether a run that somebody reads can enter an environment.
func (r *Reader) enters(environment string) bool {
	entered := r.entered()
	return entered[environment] || entered[""]
}

func (r *Reader) enterable() map[string]bool {
	entered := map[string]bool{}
	for name, w := range r.c.Workflows {
		if !r.Run(name) {
			continue
		}
		names, open := r.c.Enters(w)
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

// Event reports whether somebody reads an event about a run of a workflow or about
// an environment; both may be empty.
func (r *Reader) Event(environment, workflow string) bool {
	switch {
	case r.widely:
		return true
	case workflow != "":
		return r.Run(workflow)
	case environment != "":
		return r.Anything()
	}
	return r.Everything()
}

// Everything reports whether somebody reads everything, such as the text of Roles
// and the audit log.
func (r *Reader) Everything() bool { return r.permits(ActRunRead, Resource{}) }

// Anything reports whether somebody has any permission. Who has none reads nothing.
func (r *Reader) Anything() bool {
	if r.widely || slices.Contains(r.roles, AdministratorR) {
		return true
	}
	may := r.c.lines(func(p *Permission) bool { return len(p.Allow) > 0 && !p.nothing() && common(p.Roles, r.roles) })
	return len(may) > 0 || r.c.glass(r.roles, slices.Collect(maps.Keys(r.c.Environments))) != nil
}

func (r *Reader) permits(action string, on Resource) bool {
	return r.c.permits(r.roles, action, on, r.widely)
}

// breakable returns an environment of the run that the user wants to read in which
// they have emergency access, or nil.
func (c *Catalog) breakable(q Question) *Environment {
	if q.Action != ActRunRead || q.Widely || q.Source || q.On.workflow == nil || q.On.document != "" {
		return nil
	}
	names, _ := c.places(q.On)
	return c.glass(q.Roles, names)
}

// glass returns the first of the environments in which one of the roles has
// emergency access: break-glass access, or rollback without approvals.
func (c *Catalog) glass(roles, environments []string) *Environment {
	for _, name := range environments {
		if e := c.Environment(name); e != nil && (e.allowsBreakGlass(roles) || common(e.Spec.Rollback.expeditedRoles(), roles)) {
			return e
		}
	}
	return nil
}

func (e *Environment) allowsBreakGlass(roles []string) bool {
	return e.Spec.BreakGlass != nil && common(e.Spec.BreakGlass.Roles, roles)
}
