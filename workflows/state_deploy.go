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

// Deploy brings an artifact to an environment by a strategy, or goes on with a
// deployment that another state has begun (Resume).
type Deploy struct {
	Environment string           `yaml:"environment" json:"environment,omitempty"`                                                         // below forEach it may be ${{ NAME }}, the name of the member
	Strategy    string           `yaml:"strategy" json:"strategy,omitempty" validate:"omitempty,oneof=recreate blue-green rolling canary"` // how the new version takes the place of the old one
	Artifact    *Data            `yaml:"artifact" json:"artifact,omitempty"`
	Artifacts   map[string]*Data `yaml:"artifacts" json:"artifacts,omitempty"` // instead of artifact: several artifacts by name. Other names stay at their live version
	With        map[string]*Data `yaml:"with" json:"with,omitempty"`
	Steps       []*Step          `yaml:"steps" json:"steps,omitempty" validate:"dive"`       // of canary: one after the other
	Analysis    []*Metric        `yaml:"analysis" json:"analysis,omitempty" validate:"dive"` // what analyze steps look at
	Resume      string           `yaml:"resume" json:"resume,omitempty"`                     // the state whose unfinished deployment goes on behind the step that it stopped at
}

// Step is one step of a deployment. Exactly one of the fields is set.
type Step struct {
	Weight  int      `yaml:"weight" json:"weight,omitempty" validate:"min=0,max=100"` // per cent of the traffic that the new version gets; 0 starts it beside the old one
	Pause   Duration `yaml:"pause" json:"pause,omitempty"`                            // wait
	Analyze Duration `yaml:"analyze" json:"analyze,omitempty"`                        // judge the metrics for so long
	// Ask people whether it goes on. It is about the deployment, so it names no environments.
	Approval *Approval `yaml:"approval" json:"approval,omitempty"`
}

// Metric is a measurement that is judged while a deployment is analyzed.
type Metric struct {
	Name     string            `yaml:"name" json:"name" validate:"required"`                         // what people call it
	Query    map[string]string `yaml:"query" json:"query" validate:"required,len=1"`                 // provider → query: {prometheus: 'job:http_errors:ratio5m'}
	Every    Duration          `yaml:"every" json:"every" validate:"required"`                       // between two samples
	Pass     *Expr             `yaml:"pass" json:"pass" validate:"required"`                         // CEL over value, samples, baseline, elapsed
	Fail     *Expr             `yaml:"fail" json:"fail,omitempty"`                                   // CEL; without it what does not pass fails; neither is inconclusive
	Failures int               `yaml:"failures" json:"failures,omitempty" validate:"min=0,max=1000"` // how many samples may fail before the analysis has failed; 0: the first one that fails
	// Judge it from the first weight to the end, whatever step it is, instead of in steps with analyze.
	Watch bool `yaml:"watch" json:"watch,omitempty"`
	// How many samples may neither pass nor fail before the analysis is inconclusive; as many as may fail where it is missing.
	Inconclusive *int `yaml:"inconclusive" json:"inconclusive,omitempty" validate:"omitnil,min=0,max=1000"`
}

// MayBeInconclusive is how many samples of the metric may neither pass nor fail.
func (m *Metric) MayBeInconclusive() int {
	if m.Inconclusive != nil {
		return *m.Inconclusive
	}
	return m.Failures
}

// DefaultSteps are those of a canary that names none.
func DefaultSteps() []*Step {
	pause := Duration(5 * time.Minute)
	return []*Step{{Weight: 10}, {Pause: pause}, {Weight: 50}, {Pause: pause}, {Weight: 100}}
}

// Expanded gives the steps of a deployment as they are carried out: those of
// the file, or of a canary the default ones, and at the end all of the
// traffic where no step gives it. Other strategies have none: their worker
// does all of it in one go.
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

// Shifts reports whether the step gives the new version its share of the
// traffic; the others wait.
func (s *Step) Shifts() bool { return s.Pause == 0 && s.Analyze == 0 && s.Approval == nil }

// Words says where a deployment goes and by which steps.
func (d *Deploy) Words() []string {
	if d.Resume != "" {
		return []string{"go on with " + d.Resume}
	}
	first := "deploy to " + d.Environment
	if len(d.Artifacts) > 0 {
		first = "deploy " + strings.Join(names(d.Artifacts), ", ") + " to " + d.Environment
	}
	if d.Strategy != "" {
		first += ", " + d.Strategy
	}
	if len(d.Steps) == 0 {
		return []string{first}
	}
	return []string{first, StepWords(d.Steps)}
}

// StepWords is a way in steps on one line: "5% → pause 10m → 100%".
func StepWords(list []*Step) string {
	var steps []string
	for _, s := range list {
		steps = append(steps, s.Words())
	}
	return strings.Join(steps, " → ")
}

// Words is the step in short: "25%", "pause 5m", "analyze 10m".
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

// deploy checks a deployment: a new one, or the rest of one that another state
// has begun.
func (k *check) deploy(w *Workflow, path string, b *Body, each *ForEach, s *State) {
	d, at := b.Deploy, path+".deploy"
	if d.Resume != "" {
		k.resume(w, at, b, s, keys.Given(d))
		return
	}
	for _, key := range []struct {
		name string
		set  bool
		hint string
	}{{"environment", d.Environment != "", "where to"}, {"strategy", d.Strategy != "", "one of recreate, blue-green, rolling, canary"},
		{"artifact", d.Artifact != nil || d.Artifacts != nil, "a digest, as a build gives it: '${{ build.digest }}'"}} {
		if !key.set {
			k.fault(at, "missing", key.hint, "%s is missing", key.name)
		}
	}
	k.namedArtifacts(at, d)
	k.site(at+".environment", d.Environment, each)
	a := b.Doing()
	k.secrets(path, a, each)
	k.with(at, a, "artifact", "strategy")
	for _, name := range []string{"weight", "step", "undo"} {
		if a.With[name] != nil {
			k.fault(Join(at+".with", name), "misplaced-key", "the steps say it", "%s is given by the engine", name)
		}
	}
	k.withSecrets(at+".with", a.With)
	k.secretsByName(at+".with", a)
	k.outputs(path, a)
	k.steps(w, at, b)
	k.possible(at, b, each)
}

// possible checks that the targets of a deployment can do it.
func (k *check) possible(at string, b *Body, each *ForEach) {
	places, _ := k.c.environments(b, each)
	for _, place := range places {
		e := k.c.Environments[place]
		if e == nil {
			continue
		}
		for _, kind := range names(e.Spec.Target) {
			settings, _ := e.Spec.Target[kind].(map[string]any)
			if why, hint := targets.Strategy(kind, settings, b.Deploy.Strategy); why != "" && b.Deploy.Strategy != "" {
				k.value(at+".strategy", "target-cannot", hint, "environment %s: %s", place, why)
				return
			}
			if why, hint := targets.NamedArtifacts(kind, settings, names(b.Deploy.Artifacts)); why != "" {
				k.fault(at+".artifacts", "target-cannot", hint, "environment %s: %s", place, why)
				return
			}
			for i, m := range b.Deploy.Analysis {
				for _, provider := range names(m.Query) {
					if why, hint := targets.Metric(kind, provider); why != "" {
						k.value(Join(index(at+".analysis", i)+".query", provider), "target-cannot", hint, "environment %s: %s", place, why)
					}
				}
			}
		}
	}
}

// resume checks that there can be something to go on with, and that nothing else
// is given.
func (k *check) resume(w *Workflow, at string, b *Body, s *State, given []string) {
	for _, key := range given {
		if key != "resume" {
			k.fault(at+"."+key, "misplaced-key", "it continues with its original settings", "a %s with resume has no %s", b.Kind(), key)
		}
	}
	name, noun := b.Rollout().Resume, rolloutNoun(b)
	if s == nil {
		k.fault(at+".resume", "misplaced-key", "make it a state of its own", "a %s goes on in a state, not in a branch or a member", noun)
		return
	}
	if !knownIn(k, at+".resume", "state", name, w.Spec.States) {
		return
	}
	of := w.Spec.States[name]
	switch d := of.Rollout(); {
	case of == s:
		k.value(at+".resume", "nothing-to-resume", "name the state that begins the "+noun, "%s cannot go on with itself", s.Name)
	case d == nil || of.Kind() != b.Kind():
		k.value(at+".resume", "nothing-to-resume", "name a state with a "+b.Kind(), "the state %s begins no %s", name, noun)
	case d.Resume != "":
		k.value(at+".resume", "nothing-to-resume", "name "+d.Resume+", which begins it", "the state %s begins no %s", name, noun)
	case d.Strategy != "canary" && d.Strategy != "":
		k.value(at+".resume", "nothing-to-resume", "only a canary can stop midway", "a %s deployment is whole or undone", d.Strategy)
	}
}

// rolloutNoun is what people call what a body does in steps.
func rolloutNoun(b *Body) string {
	if b.Release != nil {
		return "release"
	}
	return "deployment"
}

// maxStepsOfDeploy is how many steps a deployment can have.
const maxStepsOfDeploy = 100

// steps checks the way of a canary: weights that grow to 100, and metrics that
// are looked at.
func (k *check) steps(w *Workflow, at string, b *Body) {
	d, noun := b.Rollout(), rolloutNoun(b)
	if d.Strategy != "canary" && d.Strategy != "" {
		if d.Steps != nil {
			k.fault(at+".steps", "misplaced-key", "write strategy: canary", "a deployment by %s has no steps", d.Strategy)
		}
		if d.Analysis != nil {
			k.fault(at+".analysis", "misplaced-key", "write strategy: canary, and steps with analyze", "a deployment by %s has no analysis", d.Strategy)
		}
		return
	}
	if len(d.Steps) > maxStepsOfDeploy {
		k.fault(at+".steps", "too-many", "", "a %s has %d steps at most", noun, maxStepsOfDeploy)
		return
	}
	judged := slices.ContainsFunc(d.Analysis, func(m *Metric) bool { return !m.Watch }) // by steps
	weight, analyzed := -1, time.Duration(0)                                            // -1: nothing is deployed yet
	for i, step := range d.Steps {
		path := index(at+".steps", i)
		set := len(keys.Given(step))
		_, given := w.Origin.Places[path+".weight"]
		switch {
		case set != 1 && !(set == 0 && given): // a weight of 0 is one, too
			k.fault(path, "one-step", "make it a step of its own", "a step is one of weight (0 to 100), pause, analyze, approval")
		case step.Shifts() && step.Weight <= weight:
			k.value(path+".weight", "weights-fall", "weights must rise; to go back, undo the "+noun, "the weight %d does not grow, it was %d before", step.Weight, weight)
		case step.Analyze != 0 && len(d.Analysis) == 0:
			k.fault(path+".analyze", "no-analysis", "list metrics under analysis", "there is nothing to analyze")
		case step.Analyze != 0 && !judged:
			k.fault(path+".analyze", "no-analysis", "write pause: "+step.Analyze.String(), "there is nothing to analyze, because all metrics are watched through all steps")
		case step.Analyze != 0 && weight < 0:
			k.fault(path+".analyze", "no-weight", "begin with a weight", "before the first weight there is nothing to analyze")
		}
		if a := step.Approval; a != nil {
			a.check(k, w, path)
			if a.Environments != nil {
				k.fault(path+".approval.environments", "misplaced-key", "leave it out", "the step is about %s, whose rules the %s has passed", d.Environment, noun)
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
		k.fault(at+".steps", "ends-early", fix, "the steps end at %d per cent, so the %s never completes", weight, noun)
	}
	k.metrics(at, d, judged, analyzed)
}

func (k *check) metrics(at string, d *Deploy, judged bool, analyzed time.Duration) {
	if judged && analyzed == 0 {
		k.fault(at+".analysis", "never-analyzed", "add {analyze: 10m} to steps, or watch: true to a metric", "no step looks at these metrics")
	}
	seen := map[string]bool{}
	for i, m := range d.Analysis {
		path := index(at+".analysis", i)
		if m.Name != "" {
			if what := CheckField(m.Name); what != "" {
				k.value(path+".name", "bad-name", "", "%s", what)
			}
			if seen[m.Name] {
				k.value(path+".name", "repeated-name", "choose a unique name", "there are two metrics named %s", m.Name)
			}
			seen[m.Name] = true
		}
		for _, provider := range names(m.Query) {
			if strings.TrimSpace(m.Query[provider]) == "" {
				k.value(Join(path+".query", provider), "empty-value", "write what is asked", "the query is empty")
			}
		}
		if analyzed > 0 && m.Every.D() > analyzed && !m.Watch {
			k.value(path+".every", "never-sampled", "make the period longer, or every shorter", "a sample every %s is longer than the analysis, which takes %s", m.Every, Duration(analyzed))
		}
	}
}

// inQuery is a place in the query of a metric for what is known of a version or
// of the environment. The worker fills it in, once for each version.
var inQuery = regexp.MustCompile(`\$\{\{\s*(.*?)\s*\}\}`)

var queryNames = []string{"artifact.digest", "artifact.repository", "artifact.commit", "artifact.branch", "artifact.tag", "env.name"}

// flagNames are those of the release of a flag.
var flagNames = []string{"flag.name", "flag.variant", "env.name"}

var routerFigures = []string{"requests", "errors", "p50", "p95", "p99"}

// questions warns of metrics whose query cannot say what their rules read.
func (k *check) questions(w *Workflow) {
	for _, s := range w.Ordered() {
		for path, b := range s.Bodies() {
			k.queries(path, b)
		}
	}
}

func (k *check) queries(at string, b *Body) {
	d, known := b.Rollout(), queryNames
	if d == nil {
		return
	}
	if b.Release != nil {
		known = flagNames
	}
	for i, m := range d.Analysis {
		asked := index(at+"."+b.Kind()+".analysis", i) + ".query"
		if figure, ok := m.Query["router"]; ok && !slices.Contains(routerFigures, figure) {
			k.warn(asked+".router", "unknown-figure", "it has "+strings.Join(routerFigures, ", "), "the router has no %s, so no sample is taken", figure)
		}
		if pattern, ok := m.Query["log"]; ok {
			if _, err := regexp.Compile(pattern); err != nil {
				k.warn(asked+".log", "bad-pattern", "the syntax is that of RE2", "this is no regular expression, so no sample is taken: %v", err)
			}
		}
		for _, provider := range []string{"prometheus", "http"} { // these are asked once for each version
			if text, ok := m.Query[provider]; ok {
				k.query(Join(asked, provider), text, known, readsBaseline(m.Pass) || readsBaseline(m.Fail))
			}
		}
	}
}

// query looks at what a query reads; known are the names for that.
func (k *check) query(path, text string, known []string, baseline bool) {
	apart, users := false, len(known) == len(flagNames)
	for _, place := range inQuery.FindAllStringSubmatch(text, -1) {
		apart = apart || strings.HasPrefix(place[1], "artifact.") || place[1] == "flag.variant"
		if !slices.Contains(known, place[1]) && !strings.HasPrefix(place[1], "env.config.") {
			k.warn(path, "unknown-in-query", "a query reads "+strings.Join(known, ", ")+" and env.config.NAME", "a query cannot read %s, so no sample is taken", place[1])
		}
	}
	if baseline && !apart && users {
		k.warn(path, "no-baseline", `select the variant, as in {checkout="${{ flag.variant }}"}`, "the query does not tell users with the flag from others, so there is no baseline")
	} else if baseline && !apart {
		k.warn(path, "no-baseline", `select the version, as in {commit="${{ artifact.commit }}"}`, "the query does not tell the new version from the old one, so there is no baseline")
	}
}

func readsBaseline(e *Expr) bool {
	return e != nil && e.Program != nil && slices.ContainsFunc(e.Program.Refs(), func(ref []string) bool { return ref[0] == "baseline" })
}
