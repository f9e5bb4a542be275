package run

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// envRule is a rule that must hold before anything enters an environment: one
// of its own, or of a policy that matches it.
type envRule struct {
	env  string
	name string // its present one, for people
	of   string // "Environment/production", "Policy/two-people"
	path string // where it stands in that document
	*workflows.Rule
}

const ofEnvironment = workflows.KindEnvironment + "/"

// own reports whether it is a rule of the environment, and not of a policy.
func (r envRule) own() bool { return strings.HasPrefix(r.of, ofEnvironment) }

// asksPeople reports whether people can make the rule hold: it reads what they said.
func (r envRule) asksPeople() bool {
	return slices.ContainsFunc(r.Expression.Program.Refs(), func(ref []string) bool { return ref[0] == "approvals" || ref[0] == "rejections" })
}

// environmentRules gives the rules of environments and of the policies that
// match them, all of which must hold. None are left where the glass was broken.
func (x *step) environmentRules(envs []string) []envRule {
	var rules []envRule
	for _, name := range envs {
		e, own := x.d.Now.Environment(name), name
		if e == nil || x.s.Glass[name] != nil {
			continue
		}
		if _, in, ok := workflows.CutFlagPlace(name); ok {
			own = in
		}
		add := func(of string, list []*workflows.Rule) {
			for i, r := range list {
				if rule := (envRule{name, e.Metadata.Name, of, fmt.Sprintf("spec.require[%d]", i), r}); !x.expedited() || !rule.asksPeople() {
					rules = append(rules, rule)
				}
			}
		}
		add(ofEnvironment+own, e.Spec.Require)
		for _, policy := range sortedKeys(x.d.Now.Policies) {
			if p := x.d.Now.Policies[policy]; p.Matches(e, x.s.Workflow) {
				add("Policy/"+policy, p.Spec.Require)
			}
		}
	}
	return rules
}

// ruleScope is what an environment's rules see of one artifact beside the run.
func (x *step) ruleScope(env, artifact string, said []Decision) map[string]any {
	scope := x.people(said)
	scope["env"] = x.envScope(env)
	scope["artifact"] = x.artifactScope(artifact)
	scope["attestations"] = x.attestations()
	return scope
}

func (x *step) attestations() []any {
	list := []any{}
	for _, a := range x.s.Attested {
		list = append(list, workflows.Normal(a))
	}
	return list
}

// artifactScope is what rules know as artifact. What it was built from is absent
// while that is not known, so that a rule that reads it errs, and holds.
func (x *step) artifactScope(artifact string) map[string]any {
	m := map[string]any{"digest": events.ArtifactDigest(artifact)}
	if s := x.builtFrom(artifact); s.Commit != "" {
		m["repository"], m["commit"] = s.Repository, s.Commit
		if s.Located {
			m["branch"], m["tag"] = s.Branch, s.Tag
		}
	}
	return m
}

// builtFrom is what an artifact was built from: by this run, or by the one that
// an environment had it from.
func (x *step) builtFrom(artifact string) record.Source {
	if s := x.s.Built[events.ArtifactDigest(artifact)]; s.Commit != "" {
		return s
	}
	for _, key := range sortedKeys(x.s.Proofs) {
		if p := x.s.Proofs[key]; SameArtifact(p.Artifact, artifact) && p.Source.Located {
			return p.Source
		}
	}
	return record.Source{}
}

// readsSource reports whether a rule reads what an artifact was built from.
func (r envRule) readsSource() bool {
	return slices.ContainsFunc(r.Expression.Program.Refs(), func(ref []string) bool {
		return ref[0] == "artifact" && (len(ref) == 1 || ref[1] != "digest")
	})
}

// askSources asks environments what an artifact was built from that this run has
// not built, where a rule wants to know: the one that it goes to, which may have
// had it before, and those that it is promoted from.
func (x *step) askSources(env string) {
	if !slices.ContainsFunc(x.environmentRules([]string{env}), envRule.readsSource) {
		return
	}
	for _, artifact := range x.artifactsFor(env) {
		if artifact == "" || x.builtFrom(artifact).Commit != "" {
			continue
		}
		for _, from := range append([]string{env}, x.promotesFrom(env)...) {
			x.succeededIn(from, artifact, 0)
		}
	}
}

// lacks says in plain words what is not there of what a rule reads, or "" where
// it erred for another reason.
func (x *step) lacks(r envRule, artifact, err string) string {
	for _, ref := range r.Expression.Program.Refs() {
		if len(ref) < 2 || !strings.Contains(err, "no such key: "+ref[1]) {
			continue
		}
		switch s := x.builtFrom(artifact); {
		case ref[0] == "inputs":
			return fmt.Sprintf("the run has no input %s (use inputs.?%s.orValue(…) for a default)", ref[1], ref[1])
		case ref[0] != "artifact":
		case artifact == "":
			return "the artifact is not known yet"
		case s.Commit == "":
			return fmt.Sprintf("the source of %s is unknown: this run did not build it, and it has not been deployed successfully to %s", shortText(artifact),
				strings.Join(x.called(append([]string{r.env}, x.promotesFrom(r.env)...)...), " or "))
		default:
			return fmt.Sprintf("the build of %s did not report a branch or tag", shortText(artifact))
		}
	}
	return ""
}

// judgedBy are the artifacts for which a rule must hold: every one that would
// be deployed, where it reads them.
func (x *step) judgedBy(r envRule) []string {
	artifacts := x.artifactsFor(r.env)
	if len(artifacts) == 0 {
		return []string{""}
	}
	if !slices.ContainsFunc(r.Expression.Program.Refs(), func(ref []string) bool { return ref[0] == "artifact" }) {
		return artifacts[:1]
	}
	return artifacts
}

// environmentRule evaluates one, and says what is missing when it does not hold.
func (x *step) environmentRule(r envRule, said []Decision) (bool, string) {
	for _, artifact := range x.judgedBy(r) {
		if ok, missing := x.holdsFor(r, artifact, said); !ok {
			return false, missing
		}
	}
	return true, ""
}

func (x *step) holdsFor(r envRule, artifact string, said []Decision) (bool, string) {
	scope := x.ruleScope(r.env, artifact, said)
	ok, err := x.evalBool(r.of, r.path, r.Expression, scope)
	if err != nil && x.asked {
		return false, fmt.Sprintf("cannot evaluate rule %q of %s", r.Name, r.owner()) + prefixed(": ", x.lacks(r, artifact, err.Error()))
	}
	if err != nil {
		return false, fmt.Sprintf("cannot evaluate rule %q of %s: %s", r.Name, r.owner(), cmp.Or(x.lacks(r, artifact, err.Error()), err.Error()))
	}
	if ok {
		return true, ""
	}
	missing := x.message(r.Message, scope, fmt.Sprintf("rule %q requires %s", r.Name, r.Expression.Source))
	if !r.own() {
		missing += " (" + r.owner() + ")"
	}
	return false, missing
}

// owner names whose rule it is, for people.
func (r envRule) owner() string {
	if r.own() {
		return r.name
	}
	return r.of
}

// document is the definition that has the rule, by its present name.
func (r envRule) document() string {
	if r.own() {
		return ofEnvironment + r.name
	}
	return r.of
}

// unmet tells which rules of an environment do not hold, of those that people
// can make hold or of the others.
func (x *step) unmet(env string, people bool) []string {
	var missing []string
	for _, r := range x.environmentRules([]string{env}) {
		if r.asksPeople() != people {
			continue
		}
		if ok, why := x.environmentRule(r, x.approvalsFor(env)); !ok {
			missing = append(missing, why)
		}
	}
	return missing
}

// maxAttested is how many attestations of a run are kept.
const maxAttested = 100

// attest takes attestations that a worker found: each is a map, as rules see it.
func (x *step) attest(facts map[string]any) {
	list, _ := facts["attestations"].([]any)
	for _, e := range list {
		if a, ok := e.(map[string]any); ok && len(x.s.Attested) < maxAttested {
			x.s.Attested = append(slices.Clone(x.s.Attested), a)
		}
	}
}
