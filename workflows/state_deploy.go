package workflows

import (
	"cmp"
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
	Environment string           `yaml:"environment" json:"environment,omitempty"`                                                         // a name, an enum input as ${{ inputs.NAME }}, or inside forEach the member or one of its fields
	Strategy    string           `yaml:"strategy" json:"strategy,omitempty" validate:"omitempty,oneof=recreate blue-green rolling canary"` // how the new version replaces the old one
	Artifact    *Data            `yaml:"artifact" json:"artifact,omitempty"`
	Artifacts   map[string]*Data `yaml:"artifacts" json:"artifacts,omitempty"` // instead of artifact: several artifacts by name. Other names stay at their live version
	With        map[string]*Data `yaml:"with" json:"with,omitempty"`
	Steps       []*Step          `yaml:"steps" json:"steps,omitempty" validate:"dive"`       // with canary: the steps, in order
	Analysis    []*Metric        `yaml:"analysis" json:"analysis,omitempty" validate:"dive"` // the metrics that analyze steps evaluate, or auto to compare errors and latency with the old version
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
	Query    map[string]string `yaml:"query" json:"query" validate:"omitnil,len=1"`                  // provider → query: {prometheus: 'job:http_errors:ratio5m'}
	Every    Duration          `yaml:"every" json:"every"`                                           // interval between samples
	Pass     *Expr             `yaml:"pass" json:"pass"`                                             // CEL over value, samples, baseline, elapsed
	Fail     *Expr             `yaml:"fail" json:"fail,omitempty"`                                   // CEL: when a sample fails; default: when it does not pass. A sample that neither passes nor fails is inconclusive
	Failures int               `yaml:"failures" json:"failures,omitempty" validate:"min=0,max=1000"` // number of failed samples to tolerate; default: 0
	// Evaluate the metric from the first weight to the end of the deployment, instead of
	// only in analyze steps.
	Watch bool `yaml:"watch" json:"watch,omitempty"`
	// Number of inconclusive samples to tolerate before the analysis is inconclusive;
	// default: the value of failures, or 2 with compare.
	Inconclusive *int `yaml:"inconclusive" json:"inconclusive,omitempty" validate:"omitnil,min=0,max=1000"`

	// Instead of pass: test statistically whether the new version has more errors or higher
	// latency than the old one. Without a query, the router measures both.
	Compare     string    `yaml:"compare" json:"compare,omitempty" validate:"omitempty,oneof=errors latency"`
	Total       string    `yaml:"total" json:"total,omitempty"`                                         // to compare errors from Prometheus: the counter of all requests
	MinRequests int       `yaml:"minRequests" json:"minRequests,omitempty" validate:"omitempty,min=20"` // with compare: the requests that each version needs in every analyze step; default: 300
	Warmup      *Duration `yaml:"warmup" json:"warmup,omitempty"`                                       // with compare: how long to ignore the start of each analyze step; default for latency: a fifth of the step, at most 2m
}

// MayBeInconclusive returns the number of inconclusive samples to tolerate.
func (m *Metric) MayBeInconclusive() int {
	if m.Inconclusive != nil {
		return *m.Inconclusive
	}
	if m.Compare != "" {
		return defaultCompareInconclusive
	}
	return m.Failures
}

const defaultStepTime = 5 * time.Minute

// DefaultSteps returns the steps of a canary that lists none. If the canary has a
// comparison, it analyzes instead of pausing.
func DefaultSteps() []*Step {
	pause := Duration(defaultStepTime)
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
		steps = DefaultSteps()
		if slices.ContainsFunc(d.Analysis, isComparison) {
			for _, s := range steps {
				s.Analyze, s.Pause = s.Pause, 0
			}
		}
		return steps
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
		return []string{"resume " + d.Resume}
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
	return []string{first, DescribeSteps(d.Steps)}
}

// StepWords formats steps in the form that a run stores with an approval. Its output
// must not change, because replays compare it. Use DescribeSteps for display.
func StepWords(list []*Step) string {
	var steps []string
	for _, s := range list {
		switch {
		case s.Pause > 0:
			steps = append(steps, "pause "+s.Pause.String())
		case s.Analyze > 0:
			steps = append(steps, "analyze "+s.Analyze.String())
		case s.Approval == nil:
			steps = append(steps, strconv.Itoa(s.Weight)+"%")
		case len(s.Approval.Quorum) == 0:
			steps = append(steps, "approval")
		default:
			steps = append(steps, "approval by "+s.Approval.storedQuorum())
		}
	}
	return strings.Join(steps, " → ")
}

// DescribeSteps formats steps on one line: "5% → pause 10m → 100%".
func DescribeSteps(list []*Step) string {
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
		return cmp.Or(s.Approval.QuorumWords(), "approval")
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
	}{{"environment", d.Environment != "", "name the environment to deploy to"}, {"strategy", d.Strategy != "", "use one of recreate, blue-green, rolling, canary"},
		{"artifact", d.Artifact != nil || d.Artifacts != nil, "use the digest from a build: '${{ build.digest }}'"}} {
		if !key.set {
			k.reportMissingKey(at, key.name, key.hint)
		}
	}
	k.checkNamedArtifacts(at, d)
	k.checkBodyEnvironment(at+".environment", d.Environment, each)
	a := b.Doing()
	k.checkSecretsExist(path, a, each)
	k.checkTaskInputs(at, a, "artifact", "strategy")
	for _, name := range []string{"weight", "step", "undo"} {
		if a.With[name] != nil {
			k.errorAtKey(Join(at+".with", name), "misplaced-key", "remove it; the engine derives it from the steps", "with.%s is set by the engine", name)
		}
	}
	k.rejectSecretsInInputs(at+".with", a.With)
	k.warnUnlistedSecretRefs(at+".with", a)
	k.checkTaskOutputs(path, a)
	k.checkSteps(w, at, b)
	k.checkTargetSupport(at, b, each)
	k.checkTargetSecrets(path, b, each)
	k.checkPlannedDeploy(at, b, each)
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
				for _, provider := range sortedKeys(m.EffectiveQuery()) {
					if why, hint := targets.Metric(kind, provider); why != "" && m.Compare != "" {
						k.errorAtValue(indexPath(at+".analysis", i)+".compare", "target-cannot", "give the metric a prometheus query", "environment %s: %s", place, why)
						return
					} else if why != "" {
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
			k.errorAtKey(at+"."+key, "misplaced-key", "remove it; the original settings are used", "%[2]s is not allowed in a %[1]s with resume", b.Kind(), key)
		}
	}
	name, noun := b.Rollout().Resume, rolloutNoun(b)
	if s == nil {
		k.errorAtKey(at+".resume", "misplaced-key", "move it to its own state", "a %s cannot be resumed in a branch or a forEach", noun)
		return
	}
	if !requireKnownKey(k, at+".resume", refState, name, w.Spec.States) {
		return
	}
	of := w.Spec.States[name]
	switch d := of.Rollout(); {
	case of == s:
		k.errorAtValue(at+".resume", "nothing-to-resume", "name the state that starts the "+noun, "state %q cannot resume itself", s.Name)
	case d == nil || of.Kind() != b.Kind():
		k.errorAtValue(at+".resume", "nothing-to-resume", "name a state with a "+b.Kind(), "state %q does not start a %s", name, noun)
	case d.Resume != "":
		k.errorAtValue(at+".resume", "nothing-to-resume", "resume state "+d.Resume+" instead, which starts it", "state %q does not start a %s", name, noun)
	case d.Strategy != "canary" && d.Strategy != "":
		k.errorAtValue(at+".resume", "nothing-to-resume", "only a canary can be resumed", "a %s deployment either completes or is rolled back, so there is nothing to resume", d.Strategy)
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
			k.errorAtKey(at+".steps", "misplaced-key", "set strategy: canary", "steps is not allowed with strategy %s", d.Strategy)
		}
		if d.Analysis != nil {
			k.errorAtKey(at+".analysis", "misplaced-key", "set strategy: canary, and add an analyze step", "analysis is not allowed with strategy %s", d.Strategy)
		}
		return
	}
	if len(d.Steps) > maxDeploySteps {
		k.errorAtKey(at+".steps", "too-many", "", "a %s can have at most %d steps", noun, maxDeploySteps)
		return
	}
	judged := slices.ContainsFunc(d.Analysis, func(m *Metric) bool { return !m.Watch }) // true if some metric is evaluated only in analyze steps
	weight, analyzed := -1, time.Duration(0)                                            // a weight of -1 means that nothing is deployed yet
	for i, step := range d.Steps {
		path := indexPath(at+".steps", i)
		set := len(keys.Given(step))
		_, given := w.Origin.Places[path+".weight"]
		switch {
		case set != 1 && !(set == 0 && given): // weight: 0 counts as a step
			k.errorAtKey(path, "one-step", "use a separate step for each", "a step needs exactly one of weight (0 to 100), pause, analyze and approval")
		case step.Shifts() && step.Weight <= weight:
			k.errorAtValue(path+".weight", "weights-fall", "weights must increase; to reduce traffic, roll back the "+noun, "weight %d is not greater than the previous weight, %d", step.Weight, weight)
		case step.Analyze != 0 && len(d.Analysis) == 0:
			k.errorAtKey(path+".analyze", "no-analysis", "list metrics under analysis", "this analyze step has no metrics")
		case step.Analyze != 0 && !judged:
			k.errorAtKey(path+".analyze", "no-analysis", "use pause: "+step.Analyze.String(), "this analyze step has no metrics, because all of them have watch: true")
		case step.Analyze != 0 && weight < 0:
			k.errorAtKey(path+".analyze", "no-weight", "start with a weight step", "analyze cannot come before the first weight")
		}
		if step.Analyze != 0 {
			k.checkComparedWeight(path+".analyze", d, weight)
		}
		if a := step.Approval; a != nil {
			a.check(k, w, path)
			if a.Inputs != nil {
				k.errorAtKey(path+".approval.inputs", "misplaced-key", "collect them in an approval state before the "+noun, "an approval step cannot have inputs, because it has no outputs")
			}
			if a.Environments != nil {
				k.errorAtKey(path+".approval.environments", "misplaced-key", "remove environments", "an approval step cannot list environments; it applies to %s, whose rules the %s has already passed", d.Environment, noun)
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
			fix += "; an approval step before it holds the current share until it is approved"
		}
		k.errorAtKey(at+".steps", "ends-early", fix, "the steps end at %d%%, so the %s never completes", weight, noun)
	}
	if len(d.Steps) == 0 && slices.ContainsFunc(d.Analysis, isComparison) {
		analyzed = defaultStepTime
	}
	k.checkMetrics(at, d, judged, analyzed)
}

func (k *docChecker) checkMetrics(at string, d *Deploy, needsAnalyzeStep bool, shortestAnalysis time.Duration) {
	if needsAnalyzeStep && shortestAnalysis == 0 {
		k.errorAtKey(at+".analysis", "never-analyzed", "add {analyze: 10m} to steps, or watch: true to a metric", "no step analyzes these metrics")
	}
	seen := map[string]bool{}
	for i, m := range d.Analysis {
		path := indexPath(at+".analysis", i)
		k.checkMetricKeys(path, m, shortestAnalysis)
		if m.Name != "" {
			if what := CheckField(m.Name); what != "" {
				k.errorAtValue(path+".name", "bad-name", "", "%s", what)
			}
			if seen[m.Name] {
				k.errorAtValue(path+".name", "repeated-name", "choose a unique name", "duplicate metric name %q", m.Name)
			}
			seen[m.Name] = true
		}
		for _, provider := range sortedKeys(m.Query) {
			if strings.TrimSpace(m.Query[provider]) == "" {
				k.errorAtValue(Join(path+".query", provider), "empty-value", "add a query for this provider", "the query is empty")
			}
		}
		if shortestAnalysis > 0 && m.Every.D() > shortestAnalysis && !m.Watch {
			k.errorAtValue(path+".every", "never-sampled", "make analyze longer, or every shorter", "the sample interval (%s) is longer than the analyze step (%s)", m.Every, Duration(shortestAnalysis))
		}
	}
}

// queryPlaceholderPattern matches a ${{ … }} placeholder in a metric query. The
// worker fills it in once for each version.
var queryPlaceholderPattern = regexp.MustCompile(`\$\{\{\s*(.*?)\s*\}\}`)

var deployQueryVariables = []string{"artifact.digest", "artifact.repository", "artifact.commit", "artifact.branch", "artifact.tag", "deployment.run", "env.name"}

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
		k.warnNoisyRatio(indexPath(at+"."+b.Kind()+".analysis", i), m)
		if text, ok := m.Query["prometheus"]; ok && m.Compare != "" {
			k.warnComparedSelector(asked+".prometheus", text, m.Compare == CompareLatency, d)
		}
		if m.Total != "" {
			k.warnComparedSelector(indexPath(at+"."+b.Kind()+".analysis", i)+".total", m.Total, false, d)
			k.checkQueryPlaceholders(indexPath(at+"."+b.Kind()+".analysis", i)+".total", m.Total, known, true)
		}
		if figure, ok := m.Query["router"]; ok && m.Compare == "" && !slices.Contains(routerMetrics, figure) {
			k.warnAtKey(asked+".router", "unknown-figure", "use one of "+strings.Join(routerMetrics, ", "), "the router has no metric %q, so no sample is taken", figure)
		}
		if pattern, ok := m.Query["log"]; ok {
			if _, err := regexp.Compile(pattern); err != nil {
				k.warnAtKey(asked+".log", "bad-pattern", "use RE2 syntax", "invalid regular expression, so no sample is taken: %v", err)
			}
		}
		for _, provider := range []string{"prometheus", "http"} { // these providers are queried once per version
			if text, ok := m.Query[provider]; ok {
				k.checkQueryPlaceholders(Join(asked, provider), text, known, m.Compare != "" || readsBaseline(m.Pass) || readsBaseline(m.Fail))
			}
		}
	}
}

// checkQueryPlaceholders checks the placeholders of a query against the known ones.
func (k *docChecker) checkQueryPlaceholders(path, text string, known []string, baseline bool) {
	apart, users := false, len(known) == len(releaseQueryVariables)
	for _, place := range queryPlaceholderPattern.FindAllStringSubmatch(text, -1) {
		apart = apart || strings.HasPrefix(place[1], "artifact.") || place[1] == "deployment.run" || place[1] == "flag.variant"
		if !slices.Contains(known, place[1]) && !strings.HasPrefix(place[1], "env.config.") {
			k.warnAtKey(path, "unknown-in-query", "a query can read "+strings.Join(known, ", ")+" and env.config.NAME", "a query cannot read %s, so no sample is taken", place[1])
		}
	}
	if baseline && !apart && users {
		k.warnAtKey(path, "no-baseline", `select the variant, as in {checkout="${{ flag.variant }}"}`, "the query does not distinguish users with the flag from those without, so there is no baseline")
	} else if baseline && !apart {
		k.warnAtKey(path, "no-baseline", `select the version, as in {commit="${{ artifact.commit }}"}`, "the query does not distinguish the new version from the old one, so there is no baseline")
	}
}

func readsBaseline(e *Expr) bool {
	return e != nil && e.Program != nil && slices.ContainsFunc(e.Program.Refs(), func(ref []string) bool { return ref[0] == "baseline" })
}
