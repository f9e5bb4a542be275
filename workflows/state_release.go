package workflows

import (
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows/internal/keys"
)

// Release rolls a flag out to the users of an environment in steps, or resumes a
// release that another state started.
type Release struct {
	Flag        string    `yaml:"flag" json:"flag,omitempty"`               // name of a Flag
	Environment string    `yaml:"environment" json:"environment,omitempty"` // the environment whose users get the flag; a name, an enum input as ${{ inputs.NAME }}, or inside forEach the member or one of its fields
	Steps       []*Step   `yaml:"steps" json:"steps,omitempty" validate:"dive"`
	Analysis    []*Metric `yaml:"analysis" json:"analysis,omitempty" validate:"dive"` // the metrics that analyze steps evaluate
	Resume      string    `yaml:"resume" json:"resume,omitempty"`                     // the state whose unfinished release continues after the step where it stopped
}

// Rollout returns the deployment of a body, or nil for other kinds. A release is
// modeled as a canary deployment to FLAG@ENVIRONMENT, with users as the traffic.
func (b *Body) Rollout() *Deploy {
	r := b.Release
	switch {
	case r == nil:
		return b.Deploy
	case r.Resume != "":
		return &Deploy{Resume: r.Resume}
	}
	return &Deploy{Environment: FlagPlace(r.Flag, r.Environment), Strategy: "canary", Artifact: &Data{Value: r.Flag}, Steps: r.Steps, Analysis: r.Analysis}
}

// Words describes the flag, the environment and the steps of a release.
func (r *Release) Words() []string {
	if r.Resume != "" {
		return []string{"resume " + r.Resume}
	}
	first := "release " + r.Flag + " to users in " + r.Environment
	if len(r.Steps) == 0 {
		return []string{first}
	}
	return []string{first, DescribeSteps(r.Steps)}
}

// checkRelease checks a new or resumed flag release.
func (k *docChecker) checkRelease(w *Workflow, path string, b *Body, each *ForEach, s *State) {
	r, at := b.Release, path+".release"
	if r.Resume != "" {
		k.checkResume(w, at, b, s, keys.Given(r))
		return
	}
	if r.Flag == "" {
		k.reportMissingKey(at, "flag", "name the flag to release")
	}
	if r.Environment == "" {
		k.reportMissingKey(at, "environment", "name the environment to release the flag in")
	}
	requireKnownKey(k, at+".flag", refFlag, r.Flag, k.catalog.Flags)
	k.checkBodyEnvironment(at+".environment", r.Environment, each)
	k.checkSteps(w, at, b)
	k.warnArtifactRules(w, at+".environment", b, each)
	for i, m := range r.Analysis {
		if m.Compare != "" && len(m.Query) == 0 {
			k.errorAtValue(indexPath(at+".analysis", i)+".compare", "same-version", "list metrics with a prometheus query that selects ${{ flag.variant }}",
				"the router compares versions, but users with and without the flag run the same version")
			break
		}
		for _, provider := range sortedKeys(m.Query) {
			if provider == "router" || provider == "log" {
				k.errorAtKey(Join(indexPath(at+".analysis", i)+".query", provider), "same-version", "use prometheus, http or command, and select users by a label for the flag",
					"%s compares versions, but users with and without the flag run the same version", provider)
			}
		}
	}
}

// artifactRefPattern matches rules that read values that only a deployment has.
var artifactRefPattern = regexp.MustCompile(`\b(artifact|attestations)\b`)

// warnArtifactRules warns about environment rules that a release may never pass
// because it has no artifact.
func (k *docChecker) warnArtifactRules(w *Workflow, path string, b *Body, each *ForEach) {
	places, _ := k.catalog.bodyEnvironments(b, each)
	for _, place := range places {
		e := k.catalog.Environment(place)
		if e == nil {
			continue
		}
		rules := slices.Clone(e.Spec.Require)
		for _, name := range sortedKeys(k.catalog.Policies) {
			if p := k.catalog.Policies[name]; p.Matches(e, w.Metadata.Name) {
				rules = append(rules, p.Spec.Require...)
			}
		}
		for _, r := range rules {
			if r.Expression != nil && artifactRefPattern.MatchString(r.Expression.Source) && !strings.Contains(r.Expression.Source, "flag") {
				k.warnAtKey(path, "rule-about-artifacts", "if the rule is not meant for flags, start it with has(env.flag) || …",
					"environment %q has rule %q, which reads artifacts; a release has no artifact, so the rule may never pass", e.Metadata.Name, r.Name)
			}
		}
	}
}
