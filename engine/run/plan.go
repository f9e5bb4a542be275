package run

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// A task of the built-in kind "plan" predicts the changes of a deployment. It changes
// nothing, so it does not enter its environment: Task.Env is empty, and only
// environmentOf knows the name.

// planInput is the input of a deployment that takes the digest of a plan.
const planInput = "plan"

// isPlanKind reports whether a task kind is the built-in kind "plan".
func (x *step) isPlanKind(kind string) bool { return x.d.Kinds[kind].IsBuiltinPlan() }

// makesPlan reports whether a state has a plan task.
func (x *step) makesPlan(st *workflows.State) bool {
	if st == nil {
		return false
	}
	for _, b := range st.Bodies() {
		if x.isPlanKind(b.Task) {
			return true
		}
	}
	return false
}

// addPlanInputs gives a plan task the named artifacts that its deployment would get,
// and checks the plan that a deployment takes.
func (x *step) addPlanInputs(t *Task, a workflows.Activity, with map[string]any) error {
	switch {
	case x.isPlanKind(t.Kind) && a.With["artifacts"] != nil:
		return x.addPlannedNames(t, with)
	case !t.Deploys || a.With[planInput] == nil:
	case x.effectOf(t) != nil && x.effectOf(t).hasDeployedStep(): // the first step has changed what was planned
		delete(with, planInput)
	case with[planInput] == nil || with[planInput] == "":
		return fmt.Errorf("%s, input %q: the value is empty; pass the digest that a plan task returned", t.Path, planInput)
	}
	return nil
}

// addPlannedNames is like collectNamedArtifacts, but for a plan task.
func (x *step) addPlannedNames(t *Task, with map[string]any) error {
	listed := stringValues(with["artifacts"])
	if len(listed) == 0 {
		return fmt.Errorf("%s, input \"artifacts\": the value is empty; list the artifacts of the deployment by name", t.Path)
	}
	env := x.environmentOf(t)
	live, known := x.in.LiveNames[env]
	if x.isTracking(env) { // the environment may not have received this run's reports yet
		live = x.s.Tracked[env].Named
	} else if !known {
		return fmt.Errorf("%s: the live artifacts of %s are unknown; retry the run", t.Path, x.describeEnvironment(env))
	}
	all := map[string]string{}
	maps.Copy(all, live)
	maps.Copy(all, listed)
	with["artifact"], with["artifacts"] = listed[sortedKeys(listed)[0]], toAnyMap(all)
	x.addKeepInput(with, all, listed)
	return nil
}

func stringValues(v any) map[string]string {
	values := map[string]string{}
	m, _ := v.(map[string]any)
	for name, value := range m {
		values[name], _ = value.(string)
	}
	return values
}

func takesPlan(b *workflows.Body) bool {
	a := b.Doing()
	return a.Task == "deploy" && a.With[planInput] != nil
}

// plansFor returns the sorted digests of the plans that the run would deploy to an
// environment. It uses the current state if that deploys there. Otherwise it uses the
// next deployment whose plan is known, or else the previous one, so that the result is
// the same from an approval through the tasks that follow its deployment.
func (x *step) plansFor(env string) []string {
	if x.d.Workflow.Spec.States[x.s.At] == nil || !x.takesAnyPlan() {
		return nil
	}
	states := x.reachableStates(false)
	if slices.ContainsFunc(x.plannedDeployments(states[0]), func(w plannedWork) bool { return w.env == env }) {
		return x.plansIn(states[0], env)
	}
	for _, p := range slices.Backward(x.s.Path) {
		if st := x.d.Workflow.Spec.States[p.State]; st != nil {
			states = append(states, st)
		}
	}
	for _, st := range append(states, x.d.Workflow.Ordered()...) {
		if digests := x.plansIn(st, env); len(digests) > 0 {
			return digests
		}
	}
	return nil
}

// takesAnyPlan reports whether the workflow has a deployment that takes a plan.
func (x *step) takesAnyPlan() bool {
	for _, st := range x.d.Workflow.Spec.States {
		for _, b := range st.Bodies() {
			if takesPlan(b) {
				return true
			}
		}
	}
	return false
}

// plansIn returns the known digests of the plans that a state deploys to an environment.
func (x *step) plansIn(st *workflows.State, env string) (digests []string) {
	for _, w := range x.workIn(st, env, takesPlan) {
		scope := w.scope()
		scope["env"] = x.envScope(env)
		if v, err := x.evalData(planInput, w.body.Doing().With[planInput], scope); err == nil && v != nil && v != "" {
			digests = append(digests, record.Text(v))
		}
	}
	slices.Sort(digests)
	return slices.Compact(digests)
}

// bindPlans adds the plans that would be deployed to an approval's environments to its
// content and to its bound values.
func (x *step) bindPlans(a *Approval, content record.Values, bound map[string]string) {
	plans := map[string]any{}
	for _, env := range a.Envs {
		if digests := x.plansFor(env); len(digests) > 0 {
			plans[env] = workflows.Normal(digests)
			if text := artifactsText(digests); !slices.Contains(slices.Collect(maps.Values(bound)), text) {
				bound["plan for "+env] = text
			}
		}
	}
	if len(plans) > 0 { // the digest of an approval without plans must not change
		content["plans"] = plans
	}
}

// planViews returns the plans of this run that an approval covers. A rollback or
// restart has none: the plan that it inherits describes the original deployment.
func (x *step) planViews(a *Approval) (views []events.PlanView) {
	if x.s.Redeploy != nil {
		return nil
	}
	for _, st := range x.d.Workflow.Ordered() {
		if !x.makesPlan(st) {
			continue
		}
		outputs, _ := x.s.Values[st.Name].(map[string]any)
		if st.Kind() == "task" {
			views = x.appendCoveredPlan(views, a, st.Name, "", outputs)
			continue
		}
		for _, part := range sortedKeys(outputs) {
			views = x.appendCoveredPlan(views, a, st.Name+"."+part, part, outputs[part])
		}
	}
	return views
}

// appendCoveredPlan appends the outputs of the task at path to views, if they are a plan
// that the approval covers.
func (x *step) appendCoveredPlan(views []events.PlanView, a *Approval, path, member string, outputs any) []events.PlanView {
	b := x.bodyAt(path)
	if b == nil || !x.isPlanKind(b.Task) {
		return views
	}
	var view events.PlanView
	encoded, _ := json.Marshal(outputs) // plain values always encode
	if json.Unmarshal(encoded, &view) != nil || view.Digest == "" {
		return views
	}
	env := x.bodyActivity(b, x.memberVariable(path), member).Environment
	view.State, view.Environment = path, x.d.Now.Called(env)
	if x.bindsValue(a, path+".digest") || slices.Contains(a.Envs, env) && slices.Contains(x.plansFor(env), view.Digest) {
		return append(views, view)
	}
	return views
}

// bindsValue reports whether an approval binds the value at a path, or one that
// contains it.
func (x *step) bindsValue(a *Approval, path string) bool {
	spec := x.approvalSpec(a)
	return spec != nil && slices.ContainsFunc(spec.Binds, func(bound string) bool { return strings.HasPrefix(path+".", bound+".") })
}

// planSummaryLines summarizes the plans of an approval for a notification.
func (x *step) planSummaryLines(a *Approval) (lines []string) {
	for _, p := range x.planViews(a) {
		lines = append(lines, render.Plan(p))
		for _, object := range render.PlanObjects(p, maxListedItems) {
			lines = append(lines, "- "+object)
		}
	}
	return lines
}
