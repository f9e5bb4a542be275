package workflows

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// KeptFrom returns why a worker pool rejects a task, or "" if it accepts it. A pool
// that is mentioned in permissions accepts only the tasks that they cover.
func (c *Catalog) KeptFrom(pool string, task Resource) string {
	var accepted, empty []string
	byWorkflow, byEnvironment := false, false
	for _, p := range c.filterPermissions(func(p *Permission) bool { return matchesAny(p.Pools, pool) }) {
		if c.Covers(p, task) {
			return ""
		}
		tasks, at := p.describeTasks(), c.permissionLocation(p)
		if tasks == "" {
			empty = append(empty, "("+at+")")
			continue
		}
		accepted = append(accepted, tasks+" ("+at+")")
		byWorkflow, byEnvironment = byWorkflow || len(p.Workflows) > 0, byEnvironment || p.Environments != nil || p.Labels != nil
	}
	switch {
	case len(accepted) > 0:
	case len(empty) > 0:
		return fmt.Sprintf("pool %s accepts no tasks %s", pool, empty[0])
	default:
		return ""
	}
	var facts []string
	if byWorkflow {
		facts = append(facts, "belongs to "+task.workflowName)
	}
	switch {
	case !byEnvironment:
	case len(task.environments) == 0:
		facts = append(facts, "has no environment")
	default:
		facts = append(facts, "is for "+task.environments[0])
	}
	return fmt.Sprintf("pool %s accepts only %s, but this task %s", pool, render.And(accepted), strings.Join(facts, " and "))
}

// Unclaimed returns the pools that a workflow uses and no permission mentions,
// except the default pool.
func (c *Catalog) Unclaimed(w *Workflow) (pools []string) {
	add := func(pool string) {
		named := c.filterPermissions(func(p *Permission) bool { return matchesAny(p.Pools, pool) })
		if pool != "" && pool != events.DefaultPool && len(named) == 0 {
			pools = append(pools, pool)
		}
	}
	for _, s := range w.Spec.States {
		for _, b := range s.Bodies() {
			for _, bound := range s.ForEach.itemBodies(b) {
				add(bound.Pool)
			}
		}
	}
	for _, f := range w.Spec.Finally {
		add(f.Pool)
	}
	slices.Sort(pools)
	return slices.Compact(pools)
}

// describeTasks describes the tasks that a limited permission covers, or returns ""
// if it covers none.
func (p *Permission) describeTasks() string {
	if p.Environments != nil && len(p.Environments) == 0 || p.Labels != nil && len(p.Labels) == 0 {
		return ""
	}
	text := ""
	if len(p.Workflows) > 0 {
		text += " from " + render.Or(p.Workflows)
	}
	if len(p.Environments) > 0 {
		text += " for " + render.Or(p.Environments)
	} else if len(p.Labels) > 0 {
		text += " for environments"
	}
	if len(p.Labels) > 0 {
		text += " " + p.describeLabels()
	}
	if text == "" { // the permission is limited only by definitions, so it covers no tasks
		return ""
	}
	return "tasks" + text
}

// Serves reports whether a live worker in a pool runs tasks of a kind. For
// deployments it must also support the target kind; "" means any.
type Serves func(pool, kind, target string) bool

// Unserved returns warnings for the tasks of a workflow that no live worker would
// accept.
func (c *Catalog) Unserved(w *Workflow, serves Serves) (warnings []Problem) {
	checkBody := func(path string, b *Body, each *ForEach) {
		called := strings.TrimSuffix(strings.Replace(path[len("spec.states."):], ".parallel.", ".", 1), ".forEach.do") // the task path as runs show it: verify.test
		a := b.Doing()
		if a.Task == "" {
			return
		}
		pool := cmp.Or(a.Pool, events.DefaultPool)
		warn := func(what string) {
			message := fmt.Sprintf("%s would wait or fail: no live worker %s in pool %s", called, what, pool)
			if slices.ContainsFunc(warnings, func(p Problem) bool { return p.Message == message }) { // several members can share a pool
				return
			}
			warnings = append(warnings, Problem{Pos: w.Origin.Pos, Path: path, Warning: true, Code: "no-worker", Message: message,
				Hint: "run penstock status to list the workers"})
		}
		if !serves(pool, a.Task, "") {
			warn("runs tasks of kind " + a.Task)
			return
		}
		if a.Task != "deploy" {
			return
		}
		var sorts []string
		environments, _ := c.bodyEnvironments(b, each)
		for _, name := range environments {
			if e := c.Environments[name]; e != nil {
				sorts = append(sorts, sortedKeys(e.Spec.Target)...)
			}
		}
		slices.Sort(sorts)
		for _, sort := range slices.Compact(sorts) {
			if !serves(pool, a.Task, sort) {
				warn("deploys to targets of kind " + sort)
			}
		}
	}
	for _, s := range w.Ordered() {
		for path, b := range s.Bodies() {
			for _, bound := range s.ForEach.itemBodies(b) {
				checkBody(path, bound, s.ForEach)
			}
		}
	}
	return warnings
}
