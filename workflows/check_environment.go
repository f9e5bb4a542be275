package workflows

import (
	"cmp"
	"slices"
	"strings"
)

func (k *check) environment(e *Environment) {
	k.formerly(e)
	if len(e.Spec.Target) > 1 {
		k.fault("spec.target", "many-targets", "keep one of "+strings.Join(names(e.Spec.Target), ", "), "an environment has one target, this one has %d", len(e.Spec.Target))
	}
	for _, name := range names(e.Spec.Secrets) {
		scheme, rest, ok := strings.Cut(e.Spec.Secrets[name], ":")
		if !ok || rest == "" || !slices.Contains([]string{"env", "file", "systemd", "exec", "vault"}, scheme) {
			k.value(Join("spec.secrets", name), "secret-in-clear", "write where it is kept: env:NAME or file:PATH", "a secret must be a reference; this is its value or something unknown")
		}
	}
	k.clear("spec.target", e.Spec.Target)
	k.clear("spec.config", e.Spec.Config)
	k.unique("spec.require", e.Spec.Require)
	k.windows("spec.windows", e.Spec.Windows)
	k.promotion(e)
	if b := e.Spec.BreakGlass; b != nil {
		for i, role := range b.Roles {
			k.known(index("spec.breakGlass.roles", i), "role", role, k.roles())
		}
	}
	k.rollback(e.Spec.Rollback)
}

// rollback checks that the rollback settings name known roles and do not
// contradict each other.
func (k *check) rollback(r *Rollback) {
	if r == nil {
		return
	}
	for i, role := range r.Roles {
		at := index("spec.rollback.roles", i)
		if role == "" {
			k.value(at, "empty-value", "name a role, or remove the entry", "the role name is empty")
		}
		k.known(at, "role", role, k.roles())
	}
	if r.Disabled && len(r.Roles) > 0 {
		k.fault("spec.rollback.roles", "misplaced-key", "remove roles or disabled", "rollback is disabled, so no role can roll back")
	}
	if !r.Disabled && r.Reason != "" {
		k.fault("spec.rollback.reason", "misplaced-key", "add disabled: true, or remove reason", "reason explains why rollback is disabled, but it is enabled")
	}
	if len(r.Roles) == 0 && r.ReviewWithin != 0 {
		k.fault("spec.rollback.reviewWithin", "misplaced-key", "add roles, or remove reviewWithin", "reviewWithin applies only to rollbacks by the listed roles, and there are none")
	}
}

// promotion checks the environments from which changes come, and that the way
// from there begins somewhere.
func (k *check) promotion(e *Environment) {
	p := e.Spec.Promotes()
	if p == nil {
		return
	}
	for i, from := range p.Environments {
		path := "spec.promotesFrom"
		if e.Spec.Promotion != nil {
			path = index("spec.promotesFrom.environments", i)
		}
		if slices.Contains(p.Environments[:i], from) {
			k.value(path, "repeated-name", "remove one of them", "%s is named twice", from)
		}
		if !knownIn(k, path, "environment", from, k.c.Environments) {
			return
		}
	}
	way := []string{e.Metadata.Name}
	for at := k.shut(e); at != "" && len(way) <= len(k.c.Environments); at = k.shut(k.c.Environments[at]) {
		way = append(way, at)
		if at == e.Metadata.Name {
			k.value("spec.promotesFrom", "promotes-in-a-circle", "remove promotesFrom from one of them",
				"nothing can ever be promoted: %s", strings.Join(way, " promotes from "))
			return
		}
	}
}

// shut names an environment in which an artifact must have succeeded before it
// enters another one, and in which none ever can; "" where there is none.
func (k *check) shut(e *Environment) string {
	var way []*Environment // all that the environment depends on, itself included
	for add := []*Environment{e}; len(add) > 0; add = add[1:] {
		if add[0] != nil && !slices.Contains(way, add[0]) {
			way = append(way, add[0])
			for _, from := range k.sources(add[0]) {
				add = append(add, k.c.Environments[from])
			}
		}
	}
	open := map[string]bool{}
	shut := func(from string) bool { return k.c.Environments[from] != nil && !open[from] }
	for range way { // in each turn at least one more, as long as there is any
		for _, at := range way {
			from := k.sources(at)
			i := slices.IndexFunc(from, shut)
			open[at.Metadata.Name] = i < 0 || at.Spec.Promotes().Any() && slices.ContainsFunc(from, func(f string) bool { return !shut(f) })
		}
	}
	if from := k.sources(e); e != nil && !open[e.Metadata.Name] {
		return from[slices.IndexFunc(from, shut)]
	}
	return ""
}

// sources are the environments that another one promotes from.
func (k *check) sources(e *Environment) (from []string) {
	if e == nil || e.Spec.Promotes() == nil {
		return nil
	}
	for _, name := range e.Spec.Promotes().Environments {
		from = append(from, k.c.Called(name))
	}
	return from
}

func (k *check) unique(path string, rules []*Rule) {
	seen := map[string]bool{}
	for i, r := range rules {
		if r.Name != "" && seen[r.Name] {
			k.value(index(path, i)+".name", "repeated-name", "choose a unique name", "there are two rules named %s", r.Name)
		}
		seen[r.Name] = true
	}
}

// policy checks that a policy is for something that there is. Where it is
// checked without any environment, that is not judged.
func (k *check) policy(p *Policy) {
	k.unique("spec.require", p.Spec.Require)
	if len(k.c.Environments) > 0 {
		k.matches(p)
	}
	k.patterns("spec.workflows", "workflow", p.Spec.Workflows, names(k.c.Workflows))
}

func (k *check) matches(p *Policy) {
	matched := map[*Environment]bool{}
	for _, e := range k.c.Environments {
		if (&Policy{Spec: PolicySpec{Environments: p.Spec.Environments, Labels: p.Spec.Labels}}).Matches(e, "") {
			matched[e] = true
		}
	}
	for i, pattern := range p.Spec.Environments {
		if !slices.ContainsFunc(names(k.c.Environments), func(name string) bool { return Match(pattern, name) }) {
			k.warn(index("spec.environments", i), "matches-nothing", meant(pattern, names(k.c.Environments)), "no environment is called %s", pattern)
			return
		}
	}
	if len(matched) == 0 {
		at := "spec"
		if p.Spec.Labels != nil {
			at = "spec.labels"
		}
		k.warn(at, "matches-nothing", "its rules hold nowhere", "the policy %s matches no environment", p.Metadata.Name)
	}
}

func (k *check) field(path, name string) {
	if what := CheckField(name); what != "" {
		k.fault(path, "bad-name", "", "%s", what)
	}
}

func (k *check) typed(path string, t Type) {
	if !t.Valid() {
		k.value(path, "unknown-type", cmp.Or(typesElsewhere[strings.ToLower(string(t))], "string, int, double, bool, duration, timestamp, any, list(T) or map(T)"), "there is no type %s", t)
	}
}

// formerly checks the names that an environment had.
func (k *check) formerly(e *Environment) {
	for i, name := range e.Metadata.Formerly {
		at := index("metadata.formerly", i)
		switch other := k.c.Environments[name]; {
		case name == e.Metadata.Name && i == len(e.Metadata.Formerly)-1:
			k.value(at, "own-name", "name what it was called before", "%s is its present name", name)
		case other == nil || other.Metadata.Name == e.Metadata.Name:
		case other.Metadata.Name == name:
			k.value(at, "taken-name", "an environment has one record; remove the other one, or take this name out", "there is another environment %s", name)
		default:
			k.value(at, "taken-name", "one of them was called so; take it out of the other one", "the environment %s was called %s as well", other.Metadata.Name, name)
		}
	}
}
