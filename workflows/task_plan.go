package workflows

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/targets"
)

// planKind is the built-in task kind that predicts the changes of a deployment. It is
// also the name of the deploy input that takes the digest of a plan.
const planKind = "plan"

// IsBuiltinPlan reports whether k is the built-in kind "plan", rather than a custom
// kind of that name. k may be nil.
func (k *TaskKind) IsBuiltinPlan() bool {
	return k != nil && k.Metadata.Name == planKind && k.Origin.Digest == ""
}

// planKindSpec derives the kind "plan" from the kind "deploy", so that both take the
// same settings.
func planKindSpec(deploy TaskKindSpec) TaskKindSpec {
	inputs := maps.Clone(deploy.Inputs)
	for _, name := range []string{"action", "keep", planKind, "step", "undo", "weight"} {
		delete(inputs, name)
	}
	inputs["artifact"] = "string?"
	return TaskKindSpec{Runs: events.RunsRepeatable, Inputs: inputs, Outputs: map[string]string{"digest": "string",
		"created": "int", "updated": "int", "deleted": "int", "changes": "list(map(any))", "omitted": "int"}}
}

// PlannedWithNames returns the environments for which w plans a deployment of named
// artifacts. Those plans depend on the artifacts that are live.
func (c *Catalog) PlannedWithNames(w *Workflow, kinds map[string]*TaskKind) (names []string) {
	for _, s := range w.Spec.States {
		if s.Task != planKind && s.Parallel == nil && s.ForEach == nil {
			continue // this runs for every input of a run, and Bodies allocates
		}
		for _, b := range s.Bodies() {
			if b.With["artifacts"] != nil && kinds[b.Task].IsBuiltinPlan() {
				names = append(names, c.deploymentEnvironments(b, s.ForEach)...)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (c *Catalog) isPlanTask(b *Body) bool { return c.Kinds[b.Task].IsBuiltinPlan() }

// checkPlanTask checks an activity that makes a plan or takes one.
func (k *docChecker) checkPlanTask(path string, a *Activity, each *ForEach) {
	if u := a.Undo; u != nil && k.catalog.Kinds[u.Task].IsBuiltinPlan() {
		k.errorAtValue(path+".undo.task", "misplaced-key", "move it to a state", "a plan task cannot undo another task")
	}
	if a.Task == "deploy" && a.With[planKind] != nil {
		k.checkTargetCanPlan(path+".with.plan", a, each)
	}
	if !k.catalog.Kinds[a.Task].IsBuiltinPlan() {
		return
	}
	if a.Undo != nil {
		k.errorAtKey(path+".undo", "misplaced-key", "remove it", "a plan task changes nothing, so there is nothing to undo")
	}
	switch single, named := a.With["artifact"] != nil, a.With["artifacts"] != nil; {
	case single && named:
		k.errorAtKey(path+".with.artifacts", "misplaced-key", "keep the one that the deployment has", "artifact and artifacts cannot both be set")
	case !single && !named:
		k.errorAtKey(path+".task", "missing-input", "add the deployment's artifact under with", "a plan task needs artifact or artifacts")
	}
	if a.Environment == "" {
		k.errorAtKey(path+".task", "missing", "set environment", "a plan task needs the environment of the deployment")
	}
	k.checkTargetCanPlan(path+".task", a, each)
}

// checkFinallyPlan rejects plans in a finally task, which no approval can cover.
func (k *docChecker) checkFinallyPlan(path string, a *Activity) {
	if k.catalog.Kinds[a.Task].IsBuiltinPlan() || a.Task == "deploy" && a.With[planKind] != nil {
		k.errorAtValue(path+".task", "misplaced-key", "move it to a state", "a finally task cannot make or take a plan")
	}
}

// checkPlannedDeploy checks a deployment that takes a plan.
func (k *docChecker) checkPlannedDeploy(path string, b *Body, each *ForEach) {
	if b.Deploy.With[planKind] != nil {
		k.checkTargetCanPlan(path+".with.plan", b.Doing(), each)
		if steps := b.Deploy.Steps; len(steps) > 0 && !steps[0].Shifts() { // drivers verify the plan in step 1
			k.errorAtKey(indexPath(path+".steps", 0), "no-weight", "start with a weight step", "a canary that takes a plan cannot wait before its first weight")
		}
	}
}

func (k *docChecker) checkTargetCanPlan(path string, a *Activity, each *ForEach) {
	names, _ := k.catalog.bodyEnvironments(&Body{Activity: *a}, each)
	for _, name := range names {
		if e := k.catalog.Environments[name]; e != nil {
			if why, hint := targets.Plan(e.Spec.Target); why != "" {
				k.errorAtValue(path, "target-cannot", hint, "environment %s: %s", name, why)
				return
			}
		}
	}
}

// checkBoundPlans checks the deployments that follow each approval that binds a plan.
func (k *docChecker) checkBoundPlans(f *flowGraph) {
	for i, s := range f.states {
		if s.Approval == nil || !f.reachable[i] {
			continue
		}
		for j, bound := range s.Approval.Binds {
			name, rest, _ := strings.Cut(bound, ".")
			planner := f.workflow.Spec.States[name]
			if planner == nil {
				continue
			}
			branch, _, _ := planner.resolveBody(rest)
			for _, b := range planner.Bodies() {
				if k.catalog.isPlanTask(b) && (branch == nil || branch == b) {
					k.checkPlanIsDeployed(f, i, indexPath(Join("spec.states", s.Name)+".approval.binds", j), planner, b)
				}
			}
		}
	}
}

// checkPlanIsDeployed warns if a deployment that follows an approval does not take the
// plan that the approval binds at path, or cannot match it.
func (k *docChecker) checkPlanIsDeployed(f *flowGraph, approval int, path string, planner *State, plan *Body) {
	planned := k.catalog.deploymentEnvironments(plan, planner.ForEach)
	var unplanned, otherPlan []string
	taken := false
	for i, s := range f.states {
		for _, b := range s.Bodies() {
			a := b.Doing()
			if a.Task != "deploy" || !intersects(planned, k.catalog.deploymentEnvironments(b, s.ForEach)) || !f.Leads(approval, i) {
				continue
			}
			switch digest := a.With[planKind]; {
			case digest == nil:
				unplanned = append(unplanned, s.Name)
			case !slices.ContainsFunc(digest.Refs(), func(ref []string) bool { return ref[0] == planner.Name }):
				otherPlan = append(otherPlan, s.Name)
			default:
				taken = true
				if input := differingInput(plan, b); input != "" {
					k.warnAtValue(path, "plan-differs", "give both the same value, or the deployment may fail with plan_changed",
						"the plan in state %q and the deployment in state %q differ in %s", planner.Name, s.Name, input)
				}
			}
		}
	}
	if !taken { // otherwise, they are later deployments with their own plans
		unplanned = append(unplanned, otherPlan...)
	}
	if len(unplanned) > 0 {
		k.warnAtValue(path, "plan-not-deployed", "pass the plan's digest to the deployment in with.plan",
			"the approval binds the plan in state %q, but the deployment in state %q does not take it, so it can make changes that nobody approved", planner.Name, unplanned[0])
	}
}

// differingInput returns the first input that is written differently in a plan and in
// its deployment, or "".
func differingInput(plan, deployment *Body) string {
	planned, deployed := writtenValues(plan.With), writtenValues(deployment.Doing().With)
	if d := deployment.Deploy; d != nil {
		deployed["strategy"] = d.Strategy
		if d.Artifact != nil {
			deployed["artifact"] = d.Artifact.Value
		} else {
			deployed["artifacts"] = writtenValues(d.Artifacts)
		}
	}
	delete(deployed, planKind)
	planned["secrets"], deployed["secrets"] = slices.Sorted(slices.Values(plan.Secrets)), slices.Sorted(slices.Values(deployment.Secrets))
	for _, name := range slices.Concat(sortedKeys(planned), sortedKeys(deployed)) {
		if !reflect.DeepEqual(planned[name], deployed[name]) {
			return name
		}
	}
	return ""
}

func writtenValues(data map[string]*Data) map[string]any {
	values := map[string]any{}
	for name, d := range data {
		if d != nil {
			values[name] = d.Value
		}
	}
	return values
}
