package workflows

import (
	"cmp"
	"slices"
	"strings"
)

func (k *docChecker) checkEnvironment(e *Environment) {
	k.checkFormerNames(e)
	if len(e.Spec.Target) > 1 {
		k.errorAtKey("spec.target", "many-targets", "keep one of "+strings.Join(sortedKeys(e.Spec.Target), ", "), "an environment can have only one target, but this one has %d", len(e.Spec.Target))
	}
	for _, name := range sortedKeys(e.Spec.Secrets) {
		scheme, rest, ok := strings.Cut(e.Spec.Secrets[name], ":")
		if !ok || rest == "" || !slices.Contains([]string{"env", "file", "systemd", "exec", "vault"}, scheme) {
			k.errorAtValue(Join("spec.secrets", name), "secret-in-clear", "use a reference instead: env:NAME or file:PATH", "a secret must be a reference, not a plaintext value or an unknown scheme")
		}
	}
	k.checkTarget(e)
	k.rejectPlaintextSecrets("spec.target", e.Spec.Target)
	k.rejectPlaintextSecrets("spec.config", e.Spec.Config)
	k.checkUniqueRuleNames("spec.require", e.Spec.Require)
	k.checkWindows("spec.windows", e.Spec.Windows)
	k.checkPromotion(e)
	k.checkEnvironmentSigners(e)
	if b := e.Spec.BreakGlass; b != nil {
		for i, role := range b.Roles {
			k.requireKnownName(indexPath("spec.breakGlass.roles", i), refRole, role, k.roleNames())
		}
	}
	k.checkRollback(e.Spec.Rollback)
}

// checkRollback checks that the rollback settings name known roles and do not
// contradict each other.
func (k *docChecker) checkRollback(r *Rollback) {
	if r == nil {
		return
	}
	for i, role := range r.Roles {
		at := indexPath("spec.rollback.roles", i)
		if role == "" {
			k.errorAtValue(at, "empty-value", "name a role, or remove the entry", "the role name is empty")
		}
		k.requireKnownName(at, refRole, role, k.roleNames())
	}
	if r.Disabled && len(r.Roles) > 0 {
		k.errorAtKey("spec.rollback.roles", "misplaced-key", "remove roles or disabled", "rollback is disabled, so no role can roll back")
	}
	if !r.Disabled && r.Reason != "" {
		k.errorAtKey("spec.rollback.reason", "misplaced-key", "add disabled: true, or remove reason", "reason applies only when rollback is disabled")
	}
	if len(r.Roles) == 0 && r.ReviewWithin != 0 {
		k.errorAtKey("spec.rollback.reviewWithin", "misplaced-key", "add roles, or remove reviewWithin", "reviewWithin applies only to rollbacks by the listed roles, but no roles are listed")
	}
}

// checkPromotion checks that the environments in promotesFrom exist and do not form
// a cycle.
func (k *docChecker) checkPromotion(e *Environment) {
	p := e.Spec.Promotes()
	if p == nil {
		return
	}
	for i, from := range p.Environments {
		path := "spec.promotesFrom"
		if e.Spec.Promotion != nil {
			path = indexPath("spec.promotesFrom.environments", i)
		}
		if slices.Contains(p.Environments[:i], from) {
			k.errorAtValue(path, "repeated-name", "remove one of them", "%q is listed twice", from)
		}
		if !requireKnownKey(k, path, refEnvironment, from, k.catalog.Environments) {
			return
		}
	}
	way := []string{e.Metadata.Name}
	for at := k.findBlockedSource(e); at != "" && len(way) <= len(k.catalog.Environments); at = k.findBlockedSource(k.catalog.Environments[at]) {
		way = append(way, at)
		if at == e.Metadata.Name {
			hint := "remove promotesFrom from one of them"
			if len(way) == 2 {
				hint = "an environment cannot promote from itself; remove " + at + " from promotesFrom"
			}
			k.errorAtValue("spec.promotesFrom", "promotes-in-a-circle", hint,
				"promotion cycle, so nothing can be promoted: %s", strings.Join(way, " promotes from "))
			return
		}
	}
}

// findBlockedSource returns an environment that e promotes from but that no artifact
// can ever enter, or "" if there is none.
func (k *docChecker) findBlockedSource(e *Environment) string {
	var way []*Environment // e and all environments that it depends on
	for add := []*Environment{e}; len(add) > 0; add = add[1:] {
		if add[0] != nil && !slices.Contains(way, add[0]) {
			way = append(way, add[0])
			for _, from := range k.promotionSources(add[0]) {
				add = append(add, k.catalog.Environments[from])
			}
		}
	}
	open := map[string]bool{}
	shut := func(from string) bool { return k.catalog.Environments[from] != nil && !open[from] }
	for range way { // iterate to a fixed point; until then, each pass marks at least one more environment as enterable
		for _, at := range way {
			from := k.promotionSources(at)
			i := slices.IndexFunc(from, shut)
			open[at.Metadata.Name] = i < 0 || at.Spec.Promotes().Any() && slices.ContainsFunc(from, func(f string) bool { return !shut(f) })
		}
	}
	if from := k.promotionSources(e); e != nil && !open[e.Metadata.Name] {
		return from[slices.IndexFunc(from, shut)]
	}
	return ""
}

// promotionSources returns the current names of the environments that e promotes
// from.
func (k *docChecker) promotionSources(e *Environment) (from []string) {
	if e == nil || e.Spec.Promotes() == nil {
		return nil
	}
	for _, name := range e.Spec.Promotes().Environments {
		from = append(from, k.catalog.Called(name))
	}
	return from
}

func (k *docChecker) checkUniqueRuleNames(path string, rules []*Rule) {
	seen := map[string]bool{}
	for i, r := range rules {
		if r.Name != "" && seen[r.Name] {
			k.errorAtValue(indexPath(path, i)+".name", "repeated-name", "choose a unique name", "duplicate rule name %q", r.Name)
		}
		seen[r.Name] = true
	}
}

// checkPolicy checks a policy's rule names and selectors. Environment selectors are
// skipped if the catalog has no environments.
func (k *docChecker) checkPolicy(p *Policy) {
	k.checkUniqueRuleNames("spec.require", p.Spec.Require)
	k.checkSigners(p.Spec.Signers)
	k.warnUnusedSigners(p.Spec.Signers, p.Spec.Require, nil)
	if len(k.catalog.Environments) > 0 {
		k.warnUnmatchedPolicy(p)
	}
	k.warnUnmatchedPatterns("spec.workflows", "workflow", p.Spec.Workflows, sortedKeys(k.catalog.Workflows))
}

func (k *docChecker) warnUnmatchedPolicy(p *Policy) {
	matched := map[*Environment]bool{}
	for _, e := range k.catalog.Environments {
		if (&Policy{Spec: PolicySpec{Environments: p.Spec.Environments, Labels: p.Spec.Labels}}).Matches(e, "") {
			matched[e] = true
		}
	}
	for i, pattern := range p.Spec.Environments {
		if !slices.ContainsFunc(sortedKeys(k.catalog.Environments), func(name string) bool { return Match(pattern, name) }) {
			k.warnAtKey(indexPath("spec.environments", i), "matches-nothing", suggestName(pattern, sortedKeys(k.catalog.Environments)), "no environment matches %q", pattern)
			return
		}
	}
	if len(matched) == 0 {
		at := "spec"
		if p.Spec.Labels != nil {
			at = "spec.labels"
		}
		k.warnAtKey(at, "matches-nothing", "its rules never apply; check environments and labels", "policy %q matches no environment", p.Metadata.Name)
	}
}

func (k *docChecker) checkFieldName(path, name string) {
	if what := CheckField(name); what != "" {
		k.errorAtKey(path, "bad-name", "", "%s", what)
	}
}

func (k *docChecker) checkTypeName(path string, t Type) {
	if !t.Valid() {
		k.errorAtValue(path, "unknown-type", cmp.Or(typeNameHints[strings.ToLower(string(t))], "use string, int, double, bool, duration, timestamp, any, list(T) or map(T)"), "unknown type %q", t)
	}
}

// checkFormerNames checks metadata.formerly of an environment.
func (k *docChecker) checkFormerNames(e *Environment) {
	for i, name := range e.Metadata.Formerly {
		at := indexPath("metadata.formerly", i)
		switch other := k.catalog.Environments[name]; {
		case name == e.Metadata.Name && i == len(e.Metadata.Formerly)-1:
			k.errorAtValue(at, "own-name", "list only its previous names", "%q is the environment's current name", name)
		case other == nil || other.Metadata.Name == e.Metadata.Name:
		case other.Metadata.Name == name:
			k.errorAtValue(at, "taken-name", "two environments cannot share a name; delete the other one, or remove this entry", "environment %q already exists", name)
		default:
			k.errorAtValue(at, "taken-name", "a former name can belong to only one environment; remove it from the other", "environment %q also lists %q as a former name", other.Metadata.Name, name)
		}
	}
}
