package workflows

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workflows/internal/keys"
)

// Deploy deploys an artifact to an environment, or resumes a deployment that another
// state started.
type Deploy struct {
	Environment string           `yaml:"environment" json:"environment,omitempty"`                                                         // inside forEach, it may be ${{ NAME }}, where NAME is the forEach variable
	Strategy    string           `yaml:"strategy" json:"strategy,omitempty" validate:"omitempty,oneof=recreate blue-green rolling canary"` // how the new version replaces the old one
	Artifact    *Data            `yaml:"artifact" json:"artifact,omitempty"`
	Artifacts   map[string]*Data `yaml:"artifacts" json:"artifacts,omitempty"` // instead of artifact: several artifacts by name. Other names stay at their live version
	With        map[string]*Data `yaml:"with" json:"with,omitempty"`
	Steps       []*Step          `yaml:"steps" json:"steps,omitempty" validate:"dive"`       // with canary: the steps, in order
	Analysis    []*Metric        `yaml:"analysis" json:"analysis,omitempty" validate:"dive"` // the metrics that analyze steps evaluate
	Resume      string           `yaml:"resume" json:"resume,omitempty"`                     // the state whose unfinished deployment continues after the step where it stopped
}

// Step is one step of a deployment. Exactly one of the fields is set.
type Step struct {
	Weight  int      `yaml:"weight" json:"weight,omitempty" validate:"min=0,max=100"` // percentage of traffic for the new version; 0 starts it alongside the old one
	Pause   Duration `yaml:"pause" json:"pause,omitempty"`                            // how long to wait
	Analyze Duration `yaml:"analyze" json:"analyze,omitempty"`                        // how long to evaluate the metrics
	// Requires approval to continue. It applies to this deployment, so it lists no
	// environments.
	Approval *Approval `yaml:"approval" json:"approval,omitempty"`
}

// Metric is a measurement that is evaluated during a deployment.
type Metric struct {
	Name     string            `yaml:"name" json:"name" validate:"required"`                         // name of the metric, shown to users
	Query    map[string]string `yaml:"query" json:"query" validate:"required,len=1"`                 // provider → query: {prometheus: 'job:http_errors:ratio5m'}
	Every    Duration          `yaml:"every" json:"every" validate:"required"`                       // interval between samples
	Pass     *Expr             `yaml:"pass" json:"pass" validate:"required"`                         // CEL over value, samples, baseline, elapsed
	Fail     *Expr             `yaml:"fail" json:"fail,omitempty"`                                   // CEL: when a sample fails; default: when it does not pass. A sample that neither passes nor fails is inconclusive
	Failures int               `yaml:"failures" json:"failures,omitempty" validate:"min=0,max=1000"` // number of failed samples to tolerate; default: 0
	// Evaluate the metric from the first weight to the end of the deployment, instead of
	// only in analyze steps.
	Watch bool `yaml:"watch" json:"watch,omitempty"`
	// Number of inconclusive samples to tolerate before the analysis is inconclusive;
	// default: the value of failures.
	Inconclusive *int `yaml:"inconclusive" json:"inconclusive,omitempty" validate:"omitnil,min=0,max=1000"`
}

// MayBeInconclusive returns the number of inconclusive samples to tolerate.
func (m *Metric) MayBeInconclusive() int {
	if m.Inconclusive != nil {
		return *m.Inconclusive
	}
	return m.Failures
}

// DefaultSteps returns the steps of a canary that lists none.
func DefaultSteps() []*Step {
	pause := Duration(5 * time.Minute)
	return []*Step{{Weight: 10}, {Pause: pause}, {Weight: 50}, {Pause: pause}, {Weight: 100}}
}

// Expanded returns the steps that a deployment executes: the listed steps or the
// canary defaults, plus a final weight of 100 if it is missing. Other strategies
// have no steps, because a worker runs them as one task.
func (d *Deploy) Expanded() []*Step {
	steps := slices.Clone(d.Steps)
	switch {
	case len(steps) == 0 && d.Strategy != "canary":
		return nil
	case len(steps) == 0:
		return DefaultSteps()
	}
	if !slices.ContainsFunc(steps, func(s *Step) bool { return s.Weight == 100 }) {
		steps = append(steps, &Step{Weight: 100})
	}
	return steps
}

// Shifts reports whether the step changes the traffic weight. All other steps wait.
func (s *Step) Shifts() bool { return s.Pause == 0 && s.Analyze == 0 && s.Approval == nil }

// Words describes the destination and the steps of a deployment.
func (d *Deploy) Words() []string {
	if d.Resume != "" {
		return []string{"go on with " + d.Resume}
	}
	first := "deploy to " + d.Environment
	if len(d.Artifacts) > 0 {
		first = "deploy " + strings.Join(sortedKeys(d.Artifacts), ", ") + " to " + d.Environment
	}
	if d.Strategy != "" {
		first += ", " + d.Strategy
	}
	if len(d.Steps) == 0 {
		return []string{first}
	}
	return []string{first, StepWords(d.Steps)}
}

// StepWords formats steps on one line: "5% → pause 10m → 100%".
func StepWords(list []*Step) string {
	var steps []string
	for _, s := range list {
		steps = append(steps, s.Words())
	}
	return strings.Join(steps, " → ")
}

// Words returns the short form of the step: "25%", "pause 5m", "analyze 10m".
func (s *Step) Words() string {
	switch {
	case s.Pause > 0:
		return "pause " + s.Pause.String()
	case s.Analyze > 0:
		return "analyze " + s.Analyze.String()
	case s.Approval != nil:
		return strings.TrimSuffix("approval by "+s.Approval.QuorumWords(), " by ")
	}
	return strconv.Itoa(s.Weight) + "%"
}

// checkDeploy checks a new or resumed deployment.
func (k *docChecker) checkDeploy(w *Workflow, path string, b *Body, each *ForEach, s *State) {
	d, at := b.Deploy, path+".deploy"
	if d.Resume != "" {
		k.checkResume(w, at, b, s, keys.Given(d))
		return
	}
	for _, key := range []struct {
		name string
		set  bool
		hint string
	}{{"environment", d.Environment != "", "where to"}, {"strategy", d.Strategy != "", "one of recreate, blue-green, rolling, canary"},
		{"artifact", d.Artifact != nil || d.Artifacts != nil, "a digest, as a build gives it: '${{ build.digest }}'"}} {
		if !key.set {
			k.errorAtKey(at, "missing", key.hint, "%s is missing", key.name)
		}
	}
	k.checkNamedArtifacts(at, d)
	k.checkBodyEnvironment(at+".environment", d.Environment, each)
	a := b.Doing()
	k.checkSecretsExist(path, a, each)
	k.checkTaskInputs(at, a, "artifact", "strategy")
	for _, name := range []string{"weight", "step", "undo"} {
		if a.With[name] != nil {
			k.errorAtKey(Join(at+".with", name), "misplaced-key", "the steps say it", "%s is given by the engine", name)
		}
	}
	k.rejectSecretsInInputs(at+".with", a.With)
	k.warnUnlistedSecretRefs(at+".with", a)
	k.checkTaskOutputs(path, a)
	k.checkSteps(w, at, b)
	k.checkTargetSupport(at, b, each)
}

// checkTargetSupport checks that each target supports the deployment's strategy,
// artifacts and metrics.
func (k *docChecker) checkTargetSupport(at string, b *Body, each *ForEach) {
	places, _ := k.catalog.bodyEnvironments(b, each)
	for _, place := range places {
		e := k.catalog.Environments[place]
		if e == nil {
			continue
		}
		for _, kind := range sortedKeys(e.Spec.Target) {
			settings, _ := e.Spec.Target[kind].(map[string]any)
			if why, hint := targets.Strategy(kind, settings, b.Deploy.Strategy); why != "" && b.Deploy.Strategy != "" {
				k.errorAtValue(at+".strategy", "target-cannot", hint, "environment %s: %s", place, why)
				return
			}
			if why, hint := targets.NamedArtifacts(kind, settings, sortedKeys(b.Deploy.Artifacts)); why != "" {
				k.errorAtKey(at+".artifacts", "target-cannot", hint, "environment %s: %s", place, why)
				return
			}
			for i, m := range b.Deploy.Analysis {
				for _, provider := range sortedKeys(m.Query) {
					if why, hint := targets.Metric(kind, provider); why != "" {
						k.errorAtValue(Join(indexPath(at+".analysis", i)+".query", provider), "target-cannot", hint, "environment %s: %s", place, why)
					}
				}
			}
		}
	}
}

// checkResume checks that resume names a resumable state and that no other key is
// set.
func (k *docChecker) checkResume(w *Workflow, at string, b *Body, s *State, given []string) {
	for _, key := range given {
		if key != "resume" {
			k.errorAtKey(at+"."+key, "misplaced-key", "it continues with its original settings", "a %s with resume has no %s", b.Kind(), key)
		}
	}
	name, noun := b.Rollout().Resume, rolloutNoun(b)
	if s == nil {
		k.errorAtKey(at+".resume", "misplaced-key", "make it a state of its own", "a %s goes on in a state, not in a branch or a member", noun)
		return
	}
	if !requireKnownKey(k, at+".resume", "state", name, w.Spec.States) {
		return
	}
	of := w.Spec.States[name]
	switch d := of.Rollout(); {
	case of == s:
		k.errorAtValue(at+".resume", "nothing-to-resume", "name the state that begins the "+noun, "%s cannot go on with itself", s.Name)
	case d == nil || of.Kind() != b.Kind():
		k.errorAtValue(at+".resume", "nothing-to-resume", "name a state with a "+b.Kind(), "the state %s begins no %s", name, noun)
	case d.Resume != "":
		k.errorAtValue(at+".resume", "nothing-to-resume", "name "+d.Resume+", which begins it", "the state %s begins no %s", name, noun)
	case d.Strategy != "canary" && d.Strategy != "":
		k.errorAtValue(at+".resume", "nothing-to-resume", "only a canary can stop midway", "a %s deployment is whole or undone", d.Strategy)
	}
}

// rolloutNoun returns "release" or "deployment", for messages.
func rolloutNoun(b *Body) string {
	if b.Release != nil {
		return "release"
	}
	return "deployment"
}

// maxDeploySteps is the maximum number of steps in a deployment.
const maxDeploySteps = 100

// checkSteps checks that the weights of a canary increase to 100 and that its
// metrics are evaluated.
func (k *docChecker) checkSteps(w *Workflow, at string, b *Body) {
	d, noun := b.Rollout(), rolloutNoun(b)
	if d.Strategy != "canary" && d.Strategy != "" {
		if d.Steps != nil {
			k.errorAtKey(at+".steps", "misplaced-key", "write strategy: canary", "a deployment by %s has no steps", d.Strategy)
		}
		if d.Analysis != nil {
			k.errorAtKey(at+".analysis", "misplaced-key", "write strategy: canary, and steps with analyze", "a deployment by %s has no analysis", d.Strategy)
		}
		return
	}
	if len(d.Steps) > maxDeploySteps {
		k.errorAtKey(at+".steps", "too-many", "", "a %s has %d steps at most", noun, maxDeploySteps)
		return
	}
	judged := slices.ContainsFunc(d.Analysis, func(m *Metric) bool { return !m.Watch }) // some metric needs an analyze step
	weight, analyzed := -1, time.Duration(0)                                            // -1: nothing is deployed yet
	for i, step := range d.Steps {
		path := indexPath(at+".steps", i)
		set := len(keys.Given(step))
		_, given := w.Origin.Places[path+".weight"]
		switch {
		case set != 1 && !(set == 0 && given): // weight: 0 counts as a step
			k.errorAtKey(path, "one-step", "make it a step of its own", "a step is one of weight (0 to 100), pause, analyze, approval")
		case step.Shifts() && step.Weight <= weight:
			k.errorAtValue(path+".weight", "weights-fall", "weights must rise; to go back, undo the "+noun, "the weight %d does not grow, it was %d before", step.Weight, weight)
		case step.Analyze != 0 && len(d.Analysis) == 0:
			k.errorAtKey(path+".analyze", "no-analysis", "list metrics under analysis", "there is nothing to analyze")
		case step.Analyze != 0 && !judged:
			k.errorAtKey(path+".analyze", "no-analysis", "write pause: "+step.Analyze.String(), "there is nothing to analyze, because all metrics are watched through all steps")
		case step.Analyze != 0 && weight < 0:
			k.errorAtKey(path+".analyze", "no-weight", "begin with a weight", "before the first weight there is nothing to analyze")
		}
		if a := step.Approval; a != nil {
			a.check(k, w, path)
			if a.Environments != nil {
				k.errorAtKey(path+".approval.environments", "misplaced-key", "leave it out", "the step is about %s, whose rules the %s has passed", d.Environment, noun)
			}
		}
		if step.Shifts() {
			weight = max(weight, step.Weight)
		}
		if step.Analyze != 0 && (analyzed == 0 || step.Analyze.D() < analyzed) {
			analyzed = step.Analyze.D()
		}
	}
	if len(d.Steps) > 0 && weight != 100 {
		fix := "end with weight: 100"
		if b.Release != nil {
			fix += "; an approval before it keeps the share until people decide"
		}
		k.errorAtKey(at+".steps", "ends-early", fix, "the steps end at %d per cent, so the %s never completes", weight, noun)
	}
	k.checkMetrics(at, d, judged, analyzed)
}

func (k *docChecker) checkMetrics(at string, d *Deploy, needsAnalyzeStep bool, shortestAnalysis time.Duration) {
	if needsAnalyzeStep && shortestAnalysis == 0 {
		k.errorAtKey(at+".analysis", "never-analyzed", "add {analyze: 10m} to steps, or watch: true to a metric", "no step looks at these metrics")
	}
	seen := map[string]bool{}
	for i, m := range d.Analysis {
		path := indexPath(at+".analysis", i)
		if m.Name != "" {
			if what := CheckField(m.Name); what != "" {
				k.errorAtValue(path+".name", "bad-name", "", "%s", what)
			}
			if seen[m.Name] {
				k.errorAtValue(path+".name", "repeated-name", "choose a unique name", "there are two metrics named %s", m.Name)
			}
			seen[m.Name] = true
		}
		for _, provider := range sortedKeys(m.Query) {
			if strings.TrimSpace(m.Query[provider]) == "" {
				k.errorAtValue(Join(path+".query", provider), "empty-value", "write what is asked", "the query is empty")
			}
		}
		if shortestAnalysis > 0 && m.Every.D() > shortestAnalysis && !m.Watch {
			k.errorAtValue(path+".every", "never-sampled", "make the period longer, or every shorter", "a sample every %s is longer than the analysis, which takes %s", m.Every, Duration(shortestAnalysis))
		}
	}
}

// queryPlaceholderPattern matches a ${{ … }} placeholder in a metric query. The
// worker fills it in once for each version.
var queryPlaceholderPattern = regexp.MustCompile(`\$\{\{\s*(.*?)\s*\}\}`)

var deployQueryVariables = []string{"artifact.digest", "artifact.repository", "artifact.commit", "artifact.branch", "artifact.tag", "env.name"}

// releaseQueryVariables are the placeholders available in the queries of a flag
// release.
var releaseQueryVariables = []string{"flag.name", "flag.variant", "env.name"}

var routerMetrics = []string{"requests", "errors", "p50", "p95", "p99"}

// checkMetricQueries warns about queries that cannot produce the values that their
// conditions read.
func (k *docChecker) checkMetricQueries(w *Workflow) {
	for _, s := range w.Ordered() {
		for path, b := range s.Bodies() {
			k.checkBodyQueries(path, b)
		}
	}
}

func (k *docChecker) checkBodyQueries(at string, b *Body) {
	d, known := b.Rollout(), deployQueryVariables
	if d == nil {
		return
	}
	if b.Release != nil {
		known = releaseQueryVariables
	}
	for i, m := range d.Analysis {
		asked := indexPath(at+"."+b.Kind()+".analysis", i) + ".query"
		if figure, ok := m.Query["router"]; ok && !slices.Contains(routerMetrics, figure) {
			k.warnAtKey(asked+".router", "unknown-figure", "it has "+strings.Join(routerMetrics, ", "), "the router has no %s, so no sample is taken", figure)
		}
		if pattern, ok := m.Query["log"]; ok {
			if _, err := regexp.Compile(pattern); err != nil {
				k.warnAtKey(asked+".log", "bad-pattern", "the syntax is that of RE2", "this is no regular expression, so no sample is taken: %v", err)
			}
		}
		for _, provider := range []string{"prometheus", "http"} { // these providers are queried once per version
			if text, ok := m.Query[provider]; ok {
				k.checkQueryPlaceholders(Join(asked, provider), text, known, readsBaseline(m.Pass) || readsBaseline(m.Fail))
			}
		}
	}
}

// checkQueryPlaceholders checks the placeholders of a query against the known ones.
func (k *docChecker) checkQueryPlaceholders(path, text string, known []string, baseline bool) {
	apart, users := false, len(known) == len(releaseQueryVariables)
	for _, place := range queryPlaceholderPattern.FindAllStringSubmatch(text, -1) {
		apart = apart || strings.HasPrefix(place[1], "artifact.") || place[1] == "flag.variant"
		if !slices.Contains(known, place[1]) && !strings.HasPrefix(place[1], "env.config.") {
			k.warnAtKey(path, "unknown-in-query", "a query reads "+strings.Join(known, ", ")+" and env.config.NAME", "a query cannot read %s, so no sample is taken", place[1])
		}
	}
	if baseline && !apart && users {
		k.warnAtKey(path, "no-baseline", `select the variant, as in {checkout="${{ flag.variant }}"}`, "the query does not tell users with the flag from others, so there is no baseline")
	} else if baseline && !apart {
		k.warnAtKey(path, "no-baseline", `select the version, as in {commit="${{ artifact.commit }}"}`, "the query does not tell the new version from the old one, so there is no baseline")
	}
}

func readsBaseline(e *Expr) bool {
	return e != nil && e.Program != nil && slices.ContainsFunc(e.Program.Refs(), func(ref []string) bool { return ref[0] == "baseline" })
}
