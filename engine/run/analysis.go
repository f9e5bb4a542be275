package run

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// An analysis takes a sample of each metric every so often, as short tasks of
// the kind sample, and judges each one: it passes, it fails, or it is neither.
// A rule that errs, or a sample that nobody could take, is neither.

const (
	sampleStart   = time.Minute // a sample that no worker took by then is none
	sampleTimeout = time.Minute
	maxSamples    = 100 // kept of a metric, the latest ones
)

// Verdicts on a sample.
const (
	samplePass    = "pass"
	sampleFail    = "fail"
	sampleNeither = "inconclusive"
)

// beginAnalysis begins an analysis of some length.
func (x *step) beginAnalysis(t *Task, d time.Duration) {
	t.Status = taskAnalyzing
	t.Roll.Began, t.Roll.Until = x.now, x.now+d.Milliseconds()
	t.Roll.Metrics = map[string]*Metric{}
	for _, m := range x.metrics(t, false) {
		t.Roll.Metrics[m.Name] = &Metric{}
		t.Roll.next(m, x.now)
	}
}

// metrics are those of a deployment that are watched through all steps, or the others.
func (x *step) metrics(t *Task, watched bool) (some []*workflows.Metric) {
	if d := x.deployOf(t); d != nil {
		for _, m := range d.Analysis {
			if m.Watch == watched {
				some = append(some, m)
			}
		}
	}
	return some
}

// next plans the next sample of a metric: a whole number of periods after the
// beginning, up to the end.
func (r *Roll) next(m *workflows.Metric, now int64) {
	began, until := r.Began, r.Until
	if m.Watch {
		began, until = r.Watch.Began, math.MaxInt64
	}
	every := max(m.Every.D().Milliseconds(), 1)
	at := began + ((now-began)/every+1)*every
	if at > until {
		at = 0
	}
	r.seen(m).NextAt = at
}

// seen is what was seen of a metric.
func (r *Roll) seen(m *workflows.Metric) *Metric {
	if m.Watch {
		return r.Watch.Metrics[m.Name]
	}
	return r.Metrics[m.Name]
}

// goOn moves the times of an analysis by as long as it stood still.
func (r *Roll) goOn(now int64) {
	d := now - r.Stopped
	r.Began, r.Until, r.Stopped, r.Late = r.Began+d, r.Until+d, 0, false
	for _, m := range r.Metrics {
		if m.NextAt > 0 {
			m.NextAt += d
		}
	}
}

func (x *step) takeSamples(t *Task, metrics []*workflows.Metric) {
	for _, m := range metrics {
		if seen := t.Roll.seen(m); seen.NextAt > 0 && seen.NextAt <= x.now {
			seen.NextAt = 0 // until this one is there
			x.sample(t, m)
		}
	}
}

// sample asks for one measurement.
func (x *step) sample(t *Task, m *workflows.Metric) {
	x.s.Parts++
	t.Roll.seen(m).Asked++
	s := &Task{Path: t.Path + "." + m.Name, Of: t.Path, Part: x.s.Parts, Kind: "sample", Pool: t.Pool, Runs: events.RunsRepeatable, Attempt: 1,
		With: x.sampleWith(t, m)}
	x.s.Tasks = append(x.s.Tasks, s)
	x.queue(s)
}

// sampleEnded judges a sample that was taken, or could not be.
func (x *step) sampleEnded(s *Task, outputs record.Values) {
	t := x.s.taskAt(s.Of)
	if t == nil || t.Roll == nil || x.cancelling() {
		return
	}
	i := slices.IndexFunc(x.deployOf(t).Analysis, func(m *workflows.Metric) bool { return t.Path+"."+m.Name == s.Path })
	if i < 0 {
		return // unreachable unless the definition is not the pinned one
	}
	m := x.deployOf(t).Analysis[i]
	if m.Watch && !t.watched() || !m.Watch && t.Status != taskAnalyzing {
		return
	}
	seen := t.Roll.seen(m)
	if s.Outcome == events.Succeeded {
		x.judgeSample(t, i, outputs)
	} else {
		seen.Last, seen.Why = sampleNeither, "sampling failed: "+s.Error.Message
	}
	if seen.Last == sampleNeither {
		seen.Neither++
	}
	now := x.now
	if t.Roll.Stopped > 0 && !m.Watch { // its time stands still
		now = t.Roll.Stopped
	}
	t.Roll.next(m, now)
	if m.Watch {
		x.judgeWatch(t)
		return
	}
	x.judgeAnalysis(t)
}

// judgeSample judges a sample by the rules of its metric.
func (x *step) judgeSample(t *Task, i int, outputs record.Values) {
	m := x.deployOf(t).Analysis[i]
	seen, began := t.Roll.seen(m), t.Roll.Began
	if m.Watch {
		began = t.Roll.Watch.Began
	}
	value, _ := outputs["value"].(float64)
	seen.Samples = append(seen.Samples, value)
	if len(seen.Samples) > maxSamples {
		seen.Samples = seen.Samples[1:]
	}
	samples := make([]any, len(seen.Samples))
	for i, s := range seen.Samples {
		samples[i] = s
	}
	extra := map[string]any{"value": value, "samples": samples, "elapsed": time.Duration(x.now-began) * time.Millisecond}
	seen.Baseline = nil
	if b, ok := outputs["baseline"].(float64); ok {
		extra["baseline"], seen.Baseline = b, &b
	}
	seen.Last, seen.Why = x.verdict(t, m, fmt.Sprintf("spec.states.%s.%s.analysis[%d]", t.definedAt(), t.Kind, i), extra)
	if seen.Last == sampleFail {
		seen.Failed++
	}
}

// verdict says what the rules of a metric make of a sample, and why where it
// is neither.
func (x *step) verdict(t *Task, m *workflows.Metric, path string, extra map[string]any) (verdict, why string) {
	pass, err := x.rule(m.Pass, path+".pass", extra)
	if err != nil {
		return sampleNeither, err.Error()
	}
	if m.Fail == nil {
		if pass {
			return samplePass, ""
		}
		return sampleFail, ""
	}
	fail, err := x.rule(m.Fail, path+".fail", extra)
	switch {
	case err != nil:
		return sampleNeither, err.Error()
	case fail:
		return sampleFail, ""
	case pass:
		return samplePass, ""
	}
	return sampleNeither, "it meets neither the pass nor the fail condition"
}

// judgeAnalysis ends the analysis when it is decided: too many samples of a
// metric have failed, or its time is over and the last samples are there.
func (x *step) judgeAnalysis(t *Task) {
	if t.Status != taskAnalyzing {
		return
	}
	var failed, open []string
	for _, m := range x.metrics(t, false) {
		seen := t.Roll.Metrics[m.Name]
		switch {
		case seen.Failed > m.Failures:
			failed = append(failed, t.metricText(m, seen))
		case x.unheard(t, seen):
		case seen.Last != samplePass && seen.Last != sampleFail, seen.Neither > m.MayBeInconclusive():
			open = append(open, t.metricText(m, seen))
		}
	}
	switch {
	case len(failed) > 0:
		x.judged(t, events.Failed, failed)
		x.undoRoll(t, events.Failed, x.analysisFailed(t, failed))
	case x.now < t.Roll.Until, t.Roll.Stopped > 0:
	case x.sampling(t):
		t.Roll.Late = true
	case len(open) > 0:
		x.analysisInconclusive(t, open)
	default:
		var passed []string
		for _, m := range x.metrics(t, false) {
			passed = append(passed, t.metricText(m, t.Roll.Metrics[m.Name]))
		}
		x.judged(t, events.Succeeded, passed)
		x.stepDone(t)
	}
}

func (x *step) analysisFailed(t *Task, why []string) *events.TaskError {
	return &events.TaskError{Code: "analysis_failed", Message: "analysis failed" + x.atStep(t) + ": " + joinLines(why)}
}

// analysisInconclusive ends a deployment where it is: people judge it.
func (x *step) analysisInconclusive(t *Task, why []string) {
	x.stopSamples(t)
	x.judged(t, events.Inconclusive, why)
	x.end(t, events.Inconclusive, nil, &events.TaskError{Code: "analysis_inconclusive", Message: "analysis was inconclusive" + x.atStep(t) + ": " + joinLines(why)})
}

// unheard reports whether a metric never had a value in a deployment that
// replaces nothing. That has no users yet who could be measured, so it goes on;
// a flag has the users of what is deployed.
func (x *step) unheard(t *Task, seen *Metric) bool {
	e := x.effectOf(t)
	return len(seen.Samples) == 0 && e != nil && e.there() && e.Previous == "" && !t.releases()
}

func (x *step) judged(t *Task, outcome string, why []string) {
	x.emit(events.DeploymentJudged, events.Happening{State: t.Path, Environment: t.Env, Outcome: outcome, Reasons: why})
}

// sampling reports whether a sample of the present analysis is under way.
func (x *step) sampling(t *Task) bool {
	return slices.ContainsFunc(x.metrics(t, false), func(m *workflows.Metric) bool {
		s := x.s.taskAt(t.Path + "." + m.Name)
		return s != nil && s.Status != taskDone
	})
}

// stopSamples tells the samples of a deployment to stop.
func (x *step) stopSamples(t *Task) {
	for _, s := range x.s.Tasks {
		if s.Of == t.Path && !x.undoes(s) {
			x.cancelTask(s)
		}
	}
}

// metricText describes the samples of a metric, such as "metric errors failed at 0.07
// (old version 0.01), with 3 failures and 2 allowed".
func (t *Task) metricText(m *workflows.Metric, seen *Metric) string {
	if len(seen.Samples) == 0 && seen.Last == "" {
		return "metric " + m.Name + " has no samples"
	}
	s := "metric " + m.Name + " " + cmp.Or(map[string]string{samplePass: "passed", sampleFail: "failed"}[seen.Last], "was inconclusive")
	if n := len(seen.Samples); n > 0 {
		s += " at " + record.Text(seen.Samples[n-1])
	}
	if baseline := "old version"; seen.Baseline != nil {
		if t.releases() {
			baseline = "other users"
		}
		s += fmt.Sprintf(" (%s %s)", baseline, record.Text(*seen.Baseline))
	}
	s += prefixed(" because ", seen.Why)
	if seen.Failed > 0 {
		s += fmt.Sprintf(", with %s and %d allowed", render.Count(seen.Failed, "failure"), m.Failures)
	}
	if allowed := m.MayBeInconclusive(); seen.Neither > allowed {
		s += fmt.Sprintf(", with %s and %d allowed", render.Count(seen.Neither, "inconclusive sample"), allowed)
	}
	return s
}

// sampleWith is what a sample is told: the question, how long it looks back, and
// by what the new version and the one before it can be told apart.
func (x *step) sampleWith(t *Task, m *workflows.Metric) record.Values {
	with := record.Values{"query": texts(m.Query), "metric": m.Name, "artifact": t.Artifact, "window": m.Every.D().String()}
	if t.releases() {
		with["version"], with["baseline"] = x.variants(t.Env)
		return with
	}
	with["version"] = versionOf(t.Artifact, x.sourceOf(t.Artifact))
	if e := x.effectOf(t); e != nil && e.Previous != "" {
		var s record.Source
		if e.Before != nil && SameArtifact(e.Before.Artifact, e.Previous) {
			s = e.Before.Source
		}
		with["baseline"] = versionOf(e.Previous, s)
	}
	return with
}

// variants describes what users with a flag get, and others.
func (x *step) variants(place string) (on, off map[string]any) {
	flag, in, _ := workflows.CutFlagPlace(x.d.Now.Called(place))
	spec := &workflows.FlagSpec{}
	if f := x.d.Now.Flags[flag]; f != nil {
		spec = &f.Spec
	}
	users := func(variant string) map[string]any {
		return map[string]any{"flag.name": flag, "flag.variant": variant, "env.name": in}
	}
	return users(spec.On()), users(spec.Off())
}

// versionOf describes an artifact by the names that rules of environments know.
func versionOf(artifact string, s record.Source) map[string]any {
	v := map[string]any{"digest": events.ArtifactDigest(artifact)}
	for name, text := range map[string]string{"repository": s.Repository, "commit": s.Commit, "branch": s.Branch, "tag": s.Tag} {
		if text != "" {
			v[name] = text
		}
	}
	return v
}
