package run

import (
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// environmentSnapshot returns the environment definition that a task has used since
// its first attempt, or nil if it has not started. Work continues, is checked and is
// undone at the same target even if the environment has since been changed or
// deleted. A deployment uses the snapshot of an unfinished deployment of the run
// that still has part of the traffic.
func (x *step) environmentSnapshot(t *Task) *Place {
	if e := x.effectUndoneBy(t); e != nil {
		return e.Place
	}
	if t.Of != "" { // a metric sample uses the snapshot of its deployment
		if owner := x.s.taskByPath(t.Of); owner != nil {
			return x.environmentSnapshot(owner)
		}
		return nil
	}
	if t.Place != nil {
		return t.Place
	}
	if e := x.effectOf(t); e != nil {
		return e.Place
	}
	for _, e := range x.s.Effects {
		if t.Deploys && e.Env == t.Env && x.isUnfinished(e) {
			return e.Place
		}
	}
	return nil
}

// stableEnvNames maps environment names from a definition to the original names that
// the run uses for them (see workflows.Catalog.Known).
func (x *step) stableEnvNames(names ...string) []string {
	names = slices.Clone(names)
	for i, name := range names {
		names[i] = x.d.Now.Known(name)
	}
	return names
}

// displayEnvNames returns the current names of environments, for display.
func (x *step) displayEnvNames(envs ...string) []string {
	envs = slices.Clone(envs)
	for i, env := range envs {
		envs[i] = x.d.Now.Called(env)
	}
	return envs
}

// isEnvironmentGone reports whether a task's environment was deleted and the task
// has no snapshot of it.
func (x *step) isEnvironmentGone(t *Task) bool {
	return x.d.Now.Environment(t.Env) == nil && x.environmentSnapshot(t) == nil
}

// taskEnvironment returns the environment details to send with a task, and saves a
// snapshot for later attempts.
func (x *step) taskEnvironment(t *Task, name string, secrets []string) *events.TaskEnvironment {
	p := x.environmentSnapshot(t)
	if p == nil {
		p = newEnvironmentSnapshot(x.d.Now.Environment(name), secrets)
		if x.s.Core > 0 && t.Env != "" && t.Of == "" {
			t.Place = p
		}
	}
	te := &events.TaskEnvironment{Name: name, Target: p.Target, Config: p.Config}
	if kind := x.d.Kinds[t.Kind]; t.Kind == "deploy" || kind.IsBuiltinRun() || kind.IsBuiltinPlan() { // the kinds that use the target's env
		te.Secrets = maps.Clone(p.SecretEnv)
	}
	for _, s := range secrets {
		if te.Secrets == nil {
			te.Secrets = map[string]string{}
		}
		ref, kept := p.Secrets[s]
		if env := x.d.Now.Environment(name); !kept && env != nil { // the task that took the snapshot did not request this secret
			ref = env.Spec.Secrets[s]
		}
		te.Secrets[s] = ref
	}
	return te
}

func newEnvironmentSnapshot(env *workflows.Environment, secrets []string) *Place {
	p := &Place{}
	if env == nil {
		return p
	}
	if len(env.Spec.SecretEnv) > 0 {
		p.SecretEnv = maps.Clone(env.Spec.SecretEnv)
	}
	if env.Spec.Target != nil {
		p.Target = record.Values(workflows.Normal(env.Spec.Target).(map[string]any))
	}
	if env.Spec.Config != nil {
		p.Config = record.Values(workflows.Normal(env.Spec.Config).(map[string]any))
	}
	for _, s := range secrets {
		if p.Secrets == nil {
			p.Secrets = map[string]string{}
		}
		p.Secrets[s] = env.Spec.Secrets[s]
	}
	return p
}
