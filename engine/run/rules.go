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

// envRule is a rule that must pass before anything enters an environment. It belongs
// to the environment or to a matching policy.
type envRule struct {
	env       string
	envName   string // the environment's current name, for display
	definedIn string // "Environment/production", "Policy/two-people"
	path      string // location of the rule in that document
	*workflows.Rule
}

const environmentDocPrefix = workflows.KindEnvironment + "/"

// isEnvironmentOwned reports whether the rule belongs to the environment rather than
// to a policy.
func (r envRule) isEnvironmentOwned() bool {
	return strings.HasPrefix(r.definedIn, environmentDocPrefix)
}

// readsVotes reports whether the rule reads approvals or rejections, so that users
// can satisfy it.
func (r envRule) readsVotes() bool {
	return slices.ContainsFunc(r.Expression.Program.Refs(), func(ref []string) bool { return ref[0] == "approvals" || ref[0] == "rejections" })
}

// environmentRules returns the rules of the environments and of their matching
// policies, all of which must pass. An environment with an emergency override has
// none.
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
				rule := envRule{name, e.Metadata.Name, of, fmt.Sprintf("spec.require[%d]", i), r}
				if !x.isExemptFrom(rule) {
					rules = append(rules, rule)
				}
			}
		}
		add(environmentDocPrefix+own, e.Spec.Require)
		for _, policy := range sortedKeys(x.d.Now.Policies) {
			if p := x.d.Now.Policies[policy]; p.Matches(e, x.s.Workflow) {
				add("Policy/"+policy, p.Spec.Require)
			}
		}
	}
	return rules
}

// isExemptFrom reports whether a rule does not apply to this run. An expedited rollback
// skips rules about votes, and rules about the incoming artifact need one.
func (x *step) isExemptFrom(r envRule) bool {
	if x.isExpedited() && r.readsVotes() {
		return !x.lacksTrustedSignature(r)
	}
	return r.readsOnlyArtifact() && (x.onlyRunsLive(r.env) || r.ReadsAttestations() && len(x.signerOwners(r.env)) > 0 && x.onlyStops(r.env))
}

// ruleScope returns the variables, other than run, that an environment's rules can
// read for one artifact.
func (x *step) ruleScope(r envRule, artifact string, decisions []Decision) map[string]any {
	scope := x.votesScope(decisions)
	scope["env"] = x.envScope(r.env)
	scope["artifact"] = x.artifactScope(artifact)
	scope["attestations"] = x.attestationsScope(artifact, x.trustedSigners(r.env, r.documentName()))
	return scope
}

// artifactScope returns the artifact variable for rules. Its source fields are
// absent while they are unknown, so that a rule that reads them returns an error and
// blocks the run.
func (x *step) artifactScope(artifact string) map[string]any {
	m := map[string]any{"digest": events.ArtifactDigest(artifact)}
	if s := x.trustedSource(artifact); s.Commit != "" {
		m["repository"], m["commit"] = s.Repository, s.Commit
		if s.Located {
			m["branch"], m["tag"] = s.Branch, s.Tag
		}
	}
	return m
}

// trustedSource returns the source of an artifact as reported by this run's build or
// by an environment's proof.
func (x *step) trustedSource(artifact string) record.Source {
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

// readsSource reports whether a rule reads the source of an artifact.
func (r envRule) readsSource() bool {
	return slices.ContainsFunc(r.Expression.Program.Refs(), func(ref []string) bool {
		return ref[0] == "artifact" && (len(ref) == 1 || ref[1] != "digest")
	})
}

// requestSources requests the source of each artifact that this run did not build,
// if a rule reads it. It queries the target environment, which may have run the
// artifact before, and the environments that it promotes from.
func (x *step) requestSources(env string) {
	if !slices.ContainsFunc(x.environmentRules([]string{env}), envRule.readsSource) {
		return
	}
	for _, artifact := range x.artifactsFor(env) {
		if artifact == "" || x.trustedSource(artifact).Commit != "" {
			continue
		}
		for _, from := range append([]string{env}, x.promotionSources(env)...) {
			x.succeededIn(from, artifact, 0)
		}
	}
}

// explainMissingValue describes the missing value that made a rule return an error.
// It returns "" if the error has another cause.
func (x *step) explainMissingValue(r envRule, artifact, err string) string {
	for _, ref := range r.Expression.Program.Refs() {
		if len(ref) < 2 || !strings.Contains(err, "no such key: "+ref[1]) {
			continue
		}
		switch s := x.trustedSource(artifact); {
		case ref[0] == "inputs":
			return fmt.Sprintf("the run has no input %s (use inputs.?%s.orValue(…) for a default)", ref[1], ref[1])
		case ref[0] != "artifact":
		case artifact == "":
			return "the artifact is not known yet"
		case s.Commit == "":
			return fmt.Sprintf("the source of %s is unknown: this run did not build it, and it has not been deployed successfully to %s", abbreviate(artifact),
				strings.Join(x.displayEnvNames(append([]string{r.env}, x.promotionSources(r.env)...)...), " or "))
		default:
			return fmt.Sprintf("the build of %s did not report a branch or tag", abbreviate(artifact))
		}
	}
	return ""
}

// artifactsToCheck returns the artifacts for which a rule must be evaluated: all
// that would be deployed if it reads artifact or their signatures, and otherwise one.
func (x *step) artifactsToCheck(r envRule) []string {
	artifacts := x.artifactsFor(r.env)
	if len(artifacts) == 0 {
		return []string{""}
	}
	readsSignatures := r.ReadsAttestations() && len(x.signerOwners(r.env)) > 0
	if !readsSignatures && !slices.ContainsFunc(r.Expression.Program.Refs(), func(ref []string) bool { return ref[0] == "artifact" }) {
		return artifacts[:1]
	}
	return artifacts
}

// evalEnvironmentRule reports whether a rule passes and, if not, what is missing.
func (x *step) evalEnvironmentRule(r envRule, decisions []Decision) (bool, string) {
	for _, artifact := range x.artifactsToCheck(r) {
		if ok, missing := x.evalRuleForArtifact(r, artifact, decisions); !ok {
			return false, missing
		}
	}
	return true, ""
}

func (x *step) evalRuleForArtifact(r envRule, artifact string, decisions []Decision) (bool, string) {
	scope := x.ruleScope(r, artifact, decisions)
	ok, err := x.evalBool(r.definedIn, r.path, r.Expression, scope)
	if err != nil && x.forQuery {
		return false, fmt.Sprintf("cannot evaluate rule %q of %s", r.Name, r.ownerName()) + prefixIfSet(": ", x.explainMissingValue(r, artifact, err.Error()))
	}
	if err != nil {
		return false, fmt.Sprintf("cannot evaluate rule %q of %s: %s", r.Name, r.ownerName(), cmp.Or(x.explainMissingValue(r, artifact, err.Error()), err.Error()))
	}
	if ok {
		return true, ""
	}
	missing := x.renderMessage(r.Message, scope, fmt.Sprintf("rule %q requires %s", r.Name, r.Expression.Source)) + prefixIfSet(": ", x.explainSignatures(r, artifact))
	if !r.isEnvironmentOwned() {
		missing += " (" + r.ownerName() + ")"
	}
	return false, missing
}

// ownerName returns the display name of the environment or policy that defines the
// rule.
func (r envRule) ownerName() string {
	if r.isEnvironmentOwned() {
		return r.envName
	}
	return r.definedIn
}

// documentName returns the kind and current name of the document that defines the
// rule.
func (r envRule) documentName() string {
	if r.isEnvironmentOwned() {
		return environmentDocPrefix + r.envName
	}
	return r.definedIn
}

// failingRules describes the failing rules of an environment: those that read votes
// if voteRules is true, and otherwise the rest.
func (x *step) failingRules(env string, voteRules bool) []string {
	var missing []string
	for _, r := range x.environmentRules([]string{env}) {
		if r.readsVotes() != voteRules {
			continue
		}
		if ok, why := x.evalEnvironmentRule(r, x.votesForEnvironment(env)); !ok {
			missing = append(missing, why)
		}
	}
	return missing
}

// maxAttestations is the number of attestations that a run stores.
const maxAttestations = 100

// recordAttestations stores the attestations that a worker reported. Each is a map,
// in the form that rules read.
func (x *step) recordAttestations(facts map[string]any) {
	list, _ := facts["attestations"].([]any)
	for _, e := range list {
		if a, ok := e.(map[string]any); ok && len(x.s.Attested) < maxAttestations {
			x.s.Attested = append(slices.Clone(x.s.Attested), a)
		}
	}
}
