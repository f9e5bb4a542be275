package backtest

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/compare"
)

// ruleSets applies the active and the changed rules to recorded definitions.
type ruleSets struct {
	sources [2]*workflows.Catalog
	reader  *workflows.Reader

	environments []string // names of the changed environments, including former names
	everywhere   bool     // a policy or a role changed, which may affect any environment

	changes   map[string]*workflowChange
	catalogs  map[string][2]*workflows.Catalog // by recorded digest
	workflows map[*workflows.Workflow][2]*workflows.Workflow
}

// workflowChange is what differs between the two sets of rules for one workflow.
type workflowChange struct {
	gates     []string // states whose gate differs
	approvals []string // states whose approvals differ
	labels    bool
}

func newRuleSets(o *Options) *ruleSets {
	r := &ruleSets{sources: [2]*workflows.Catalog{o.Active, o.Changed}, reader: o.Reader, changes: map[string]*workflowChange{},
		catalogs: map[string][2]*workflows.Catalog{}, workflows: map[*workflows.Workflow][2]*workflows.Workflow{}}
	for name, e := range o.Changed.Environments {
		if was := o.Active.Environments[name]; was == nil || was.Origin.Digest != e.Origin.Digest {
			r.environments = append(r.environments, name)
		}
	}
	r.everywhere = !maps.EqualFunc(o.Active.Policies, o.Changed.Policies, func(a, b *workflows.Policy) bool { return a.Origin.Digest == b.Origin.Digest }) ||
		len(rolesMissingFrom(o.Active, o.Changed).Spec.Roles) > 0
	return r
}

// changeOf returns what differs for a workflow.
func (r *ruleSets) changeOf(name string) *workflowChange {
	if c := r.changes[name]; c != nil {
		return c
	}
	c := &workflowChange{}
	r.changes[name] = c
	before, after := cmp.Or(r.sources[active].Workflows[name], &workflows.Workflow{}), r.sources[changed].Workflows[name]
	if after == nil {
		return c
	}
	c.labels = !maps.Equal(before.Metadata.Labels, after.Metadata.Labels)
	states := map[string]*workflows.State{}
	maps.Copy(states, before.Spec.States)
	maps.Copy(states, after.Spec.States)
	for _, state := range slices.Sorted(maps.Keys(states)) {
		was, is := cmp.Or(before.Spec.States[state], &workflows.State{}), cmp.Or(after.Spec.States[state], &workflows.State{})
		if c.labels && len(is.Gate) > 0 || !sameExceptPositions(was.Gate, is.Gate) {
			c.gates = append(c.gates, state)
		}
		if !sameExceptPositions(maps.Collect(was.Approvals()), maps.Collect(is.Approvals())) {
			c.approvals = append(c.approvals, state)
		}
	}
	return c
}

// affects reports whether the change can make a difference for runs of a workflow.
func (r *ruleSets) affects(workflow string) bool {
	c := r.changeOf(workflow)
	return r.everywhere || c.labels || len(r.environments)+len(c.gates)+len(c.approvals) > 0
}

func sameExceptPositions(a, b any) bool {
	return reflect.DeepEqual(withoutPositions(a), withoutPositions(b))
}

func withoutPositions(definition any) (plain any) {
	p, _ := json.Marshal(definition) // definitions always encode
	_ = json.Unmarshal(p, &plain)
	var strip func(v any)
	strip = func(v any) {
		switch v := v.(type) {
		case map[string]any:
			delete(v, "pos")
			for _, e := range v {
				strip(e)
			}
		case []any:
			for _, e := range v {
				strip(e)
			}
		}
	}
	strip(plain)
	return plain
}

// apply returns recorded definitions with the active and with the changed rules.
// redeploy is set if the run is a rollback or restart.
func (r *ruleSets) apply(d run.Definitions, redeploy *record.Redeploy) (rules [2]run.ProbeRules) {
	catalogs, known := r.catalogs[d.Now.Digest]
	if !known {
		catalogs = [2]*workflows.Catalog{withEnvironmentRules(d.Now, r.sources[active]), withEnvironmentRules(d.Now, r.sources[changed])}
		r.catalogs[d.Now.Digest] = catalogs
	}
	for i, source := range r.sources {
		rules[i] = run.ProbeRules{Declared: cmp.Or(source.Workflows[d.Workflow.Metadata.Name], d.Workflow), MayRead: r.mayReadEnvironment,
			Definitions: run.Definitions{Workflow: r.workflowWithRules(d.Workflow)[i], Kinds: d.Kinds, Now: catalogs[i], Pinned: d.Pinned}}
		if redeploy == nil {
			continue
		}
		rules[i].Pinned = &workflows.Catalog{Workflows: map[string]*workflows.Workflow{}} // a rollback repeats the approvals of parent runs
		for _, guard := range redeploy.Guards {
			if w := d.Pinned.Workflows[guard.Workflow]; w != nil {
				rules[i].Pinned.Workflows[guard.Workflow] = r.workflowWithRules(w)[i]
			}
		}
	}
	return rules
}

func (r *ruleSets) mayReadEnvironment(name string) bool {
	if _, environment, isFlag := workflows.CutFlagPlace(name); isFlag {
		name = environment
	}
	return r.reader.Document(workflows.KindEnvironment, r.sources[active].Called(name))
}

func (r *ruleSets) workflowWithRules(recorded *workflows.Workflow) [2]*workflows.Workflow {
	both, known := r.workflows[recorded]
	if !known {
		for i, source := range r.sources {
			both[i] = withWorkflowRules(recorded, source.Workflows[recorded.Metadata.Name])
		}
		r.workflows[recorded] = both
	}
	return both
}

// withEnvironmentRules returns a recorded catalog with the environments and policies of
// source. It keeps the recorded roles, so that the vote of a person who has left since
// still counts. Roles that did not exist then have their members from source.
func withEnvironmentRules(recorded, source *workflows.Catalog) *workflows.Catalog {
	c := *recorded
	c.Policies, c.Environments = source.Policies, map[string]*workflows.Environment{}
	maps.Copy(c.Environments, recorded.Environments)
	maps.Copy(c.Environments, source.Environments)
	if added := rolesMissingFrom(recorded, source); len(added.Spec.Roles) > 0 {
		c.Roles = append(slices.Clip(c.Roles), added)
		c.IndexPeople()
	}
	return &c
}

// rolesMissingFrom returns the roles that source has and c lacks, with their permissions.
func rolesMissingFrom(c, source *workflows.Catalog) *workflows.Roles {
	added := &workflows.Roles{Spec: workflows.RolesSpec{Roles: map[string]*workflows.Role{}}}
	for _, doc := range source.Roles {
		for name, role := range doc.Spec.Roles {
			if slices.ContainsFunc(c.Roles, func(other *workflows.Roles) bool { return other.Spec.Roles[name] != nil }) {
				continue
			}
			earlier := cmp.Or(added.Spec.Roles[name], &workflows.Role{})
			added.Spec.Roles[name] = &workflows.Role{Users: slices.Concat(earlier.Users, role.Users), Groups: slices.Concat(earlier.Groups, role.Groups)}
		}
	}
	for _, doc := range source.Roles {
		for _, p := range doc.Spec.Permissions {
			p = new(*p)
			if p.Roles = slices.DeleteFunc(slices.Clone(p.Roles), func(name string) bool { return added.Spec.Roles[name] == nil }); len(p.Roles) > 0 {
				added.Spec.Permissions = append(added.Spec.Permissions, p)
			}
		}
	}
	return added
}

// withWorkflowRules returns a workflow with the gates and approvals that source has in
// states of the same name. source may be nil.
func withWorkflowRules(w, source *workflows.Workflow) *workflows.Workflow {
	if source == nil {
		return w
	}
	w = new(*w)
	w.Spec.States, w.EnvironmentInputs = maps.Clone(w.Spec.States), slices.Concat(w.EnvironmentInputs, source.EnvironmentInputs)
	for name, st := range w.Spec.States {
		from := source.Spec.States[name]
		if from == nil {
			continue
		}
		st = new(*st)
		w.Spec.States[name] = st
		st.Gate, st.Body = from.Gate, withStepApprovals(st.Body, from.Body)
		if st.Approval != nil && from.Approval != nil {
			approval := *from.Approval
			approval.Inputs = st.Approval.Inputs // the recorded decisions have values only for these
			st.Approval = &approval
		}
		st.Parallel = maps.Clone(st.Parallel)
		for key, branch := range st.Parallel {
			if other := from.Parallel[key]; other != nil {
				st.Parallel[key] = new(*branch)
				st.Parallel[key].Body = withStepApprovals(branch.Body, other.Body)
			}
		}
		if st.ForEach != nil && from.ForEach != nil {
			st.ForEach = new(*st.ForEach)
			st.ForEach.Do = new(withStepApprovals(*st.ForEach.Do, *from.ForEach.Do))
		}
	}
	return w
}

// withStepApprovals returns a body whose n-th approval step has the approval of the
// n-th approval step of source.
func withStepApprovals(b, source workflows.Body) workflows.Body {
	if b.Rollout() == nil || source.Rollout() == nil {
		return b
	}
	steps := slices.Clone(b.Rollout().Steps)
	approvals := slices.DeleteFunc(slices.Clone(source.Rollout().Steps), func(s *workflows.Step) bool { return s.Approval == nil })
	for i, step := range steps {
		if step.Approval != nil && len(approvals) > 0 {
			steps[i], approvals = approvals[0], approvals[1:]
		}
	}
	if b.Release != nil {
		b.Release = new(*b.Release)
		b.Release.Steps = steps
	} else {
		b.Deploy = new(*b.Deploy)
		b.Deploy.Steps = steps
	}
	return b
}

// Untested describes the changes that a backtest does not evaluate, as far as the
// reader may see them. They are the changes that remain once the active definitions
// have the changed rules.
func Untested(before, after *workflows.Catalog, reader *workflows.Reader) (lines []string) {
	c := withEnvironmentRules(before, after)
	c.Workflows = maps.Clone(before.Workflows)
	for name, w := range c.Workflows {
		c.Workflows[name] = withWorkflowRules(w, after.Workflows[name])
	}
	for name, e := range c.Environments {
		if was := before.Environments[name]; was != nil {
			c.Environments[name] = withUntestedSettings(e, was)
		}
	}
	for _, change := range compare.Catalogs(c, after) {
		if change.Kind == workflows.KindEnvironment || change.Kind == workflows.KindRoles && reader.Everything() || change.Kind == workflows.KindWorkflow && reader.Run(change.Name) {
			lines = append(lines, change.String())
		}
	}
	return lines
}

// withUntestedSettings returns an environment with the settings of source that restrict
// runs but that a backtest does not evaluate. Everyone may read those.
func withUntestedSettings(e, source *workflows.Environment) *workflows.Environment {
	e = new(*e)
	e.Spec.BreakGlass, e.Spec.Rollback = source.Spec.BreakGlass, source.Spec.Rollback
	if e.Spec.Windows != nil && source.Spec.Windows != nil {
		e.Spec.Windows = new(*e.Spec.Windows)
		e.Spec.Windows.AtEnd = source.Spec.Windows.AtEnd
	}
	return e
}
