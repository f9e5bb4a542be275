package run

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// place is where the work of a task is, since its first attempt: what is begun
// in an environment goes on there, and is asked for and undone there, also when
// the environment is defined otherwise by now, or is gone. A deployment goes
// where an unfinished one of the run has a part of the traffic. It is nil for
// work that has not begun.
func (x *step) place(t *Task) *Place {
	if e := x.effectUndoneBy(t); e != nil {
		return e.Place
	}
	if t.Of != "" { // a sample
		if owner := x.s.taskAt(t.Of); owner != nil {
			return x.place(owner)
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
		if t.Deploys && e.Env == t.Env && x.unfinished(e) {
			return e.Place
		}
	}
	return nil
}

// known are the environments that a definition names, as the run knows them:
// they keep their first name (see workflows.Catalog.Known).
func (x *step) known(names ...string) []string {
	names = slices.Clone(names)
	for i, name := range names {
		names[i] = x.d.Now.Known(name)
	}
	return names
}

// called are the present names of environments, for people.
func (x *step) called(envs ...string) []string {
	envs = slices.Clone(envs)
	for i, env := range envs {
		envs[i] = x.d.Now.Called(env)
	}
	return envs
}

// gone reports whether there is no environment any more that a task could enter.
func (x *step) gone(t *Task) bool {
	return x.d.Now.Environment(t.Env) == nil && x.place(t) == nil
}

// taskEnvironment is what a task is told of an environment, and keeps it for
// its next attempts.
func (x *step) taskEnvironment(t *Task, name string, secrets []string) *events.TaskEnvironment {
	p := x.place(t)
	if p == nil {
		p = placeOf(x.d.Now.Environment(name), secrets)
		if x.s.Core > 0 && t.Env != "" && t.Of == "" {
			t.Place = p
		}
	}
	te := &events.TaskEnvironment{Name: name, Target: p.Target, Config: p.Config}
	for _, s := range secrets {
		if te.Secrets == nil {
			te.Secrets = map[string]string{}
		}
		ref, kept := p.Secrets[s]
		if env := x.d.Now.Environment(name); !kept && env != nil { // what began there did not ask for it
			ref = env.Spec.Secrets[s]
		}
		te.Secrets[s] = ref
	}
	return te
}

func placeOf(env *workflows.Environment, secrets []string) *Place {
	p := &Place{}
	if env == nil {
		return p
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
