package run

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// An analysis samples each metric periodically, using short tasks of kind sample.
// Each sample passes, fails or is inconclusive. A sample is inconclusive if its rule
// cannot be evaluated or no worker could take it.

const (
	sampleStartTimeout = time.Minute // a sample is inconclusive if no worker has taken it by then
	sampleTimeout      = time.Minute
	maxSamples         = 100 // most recent samples kept per metric
)

// Sample verdicts.
const (
	samplePass         = "pass"
	sampleFail         = "fail"
	sampleInconclusive = "inconclusive"
)

// Error codes of sample tasks.
const (
	codeNoData          = "no_data"          // there is nothing to measure
	codePartialResponse = "partial_response" // the server has only part of the data
)

// beginAnalysis starts an analysis step that lasts for d.
func (x *step) beginAnalysis(t *Task, d time.Duration) {
	t.Status = taskAnalyzing
	t.Roll.Began, t.Roll.Until = x.now, x.now+d.Milliseconds()
	t.Roll.Metrics = map[string]*Metric{}
	hasSamples := false
	for _, m := range x.analysisMetrics(t, false) {
		t.Roll.Metrics[m.Name] = &Metric{}
		if !x.isFirstDeploy(t) || !usesRouterComparison(m) {
			t.Roll.scheduleSample(m, x.now)
			hasSamples = true
		}
	}
	if !hasSamples { // there is nothing to wait for
		t.Roll.Until = x.now
		x.evaluateAnalysis(t)
	}
}

// analysisMetrics returns a deployment's metrics. If watched is true, it returns
// those that are evaluated during all steps, and otherwise those that are evaluated
// only in analysis steps.
func (x *step) analysisMetrics(t *Task, watched bool) (selected []*workflows.Metric) {
	if d := x.deploySpec(t); d != nil {
		for _, m := range d.Analysis {
			if m.Watch == watched {
				selected = append(selected, m)
			}
		}
	}
	return selected
}

// scheduleSample schedules the next sample of a metric at a whole number of
// intervals after the start, unless that is after the end.
func (r *Roll) scheduleSample(m *workflows.Metric, now int64) {
	began, until := r.Began, r.Until
	if m.Watch {
		began, until = r.Watch.Began, math.MaxInt64
	}
	every := max(m.SampleInterval(r.stepLength()).Milliseconds(), 1)
	at := began + ((now-began)/every+1)*every
	if at > until {
		at = 0
	}
	r.metricState(m).NextAt = at
}

// stepLength returns the duration of the current analysis step.
func (r *Roll) stepLength() time.Duration { return time.Duration(r.Until-r.Began) * time.Millisecond }

// metricState returns the samples collected for a metric.
func (r *Roll) metricState(m *workflows.Metric) *Metric {
	if m.Watch {
		return r.Watch.Metrics[m.Name]
	}
	return r.Metrics[m.Name]
}

// resumeTimers shifts the times of a step by the duration for which it was
// suspended.
func (r *Roll) resumeTimers(now int64) {
	d := now - r.Stopped
	r.Began, r.Until, r.Stopped, r.Late = r.Began+d, r.Until+d, 0, false
	for _, m := range r.Metrics {
		if m.NextAt > 0 {
			m.NextAt += d
		}
	}
}

func (x *step) queueDueSamples(t *Task, metrics []*workflows.Metric) {
	for _, m := range metrics {
		if seen := t.Roll.metricState(m); seen.NextAt > 0 && seen.NextAt <= x.now {
			seen.NextAt = 0 // the next sample is scheduled when this one ends
			x.queueSample(t, m)
		}
	}
}

// queueSample creates a task for one measurement.
func (x *step) queueSample(t *Task, m *workflows.Metric) {
	x.s.Parts++
	t.Roll.metricState(m).Asked++
	s := &Task{Path: t.Path + "." + m.Name, Of: t.Path, Part: x.s.Parts, Kind: "sample", Pool: t.Pool, Runs: events.RunsRepeatable, Attempt: 1,
		With: x.sampleInputs(t, m)}
	x.s.Tasks = append(x.s.Tasks, s)
	x.queueTask(s)
}

// handleSampleEnd evaluates a finished sample task, whether or not it succeeded.
func (x *step) handleSampleEnd(s *Task, outputs record.Values) {
	t := x.s.taskByPath(s.Of)
	if t == nil || t.Roll == nil || x.isCanceling() {
		return
	}
	i := slices.IndexFunc(x.deploySpec(t).Analysis, func(m *workflows.Metric) bool { return t.Path+"."+m.Name == s.Path })
	if i < 0 {
		return // unreachable as long as the run uses the definition that it started with
	}
	m := x.deploySpec(t).Analysis[i]
	if m.Watch && !t.isWatched() || !m.Watch && t.Status != taskAnalyzing {
		return
	}
	seen := t.Roll.metricState(m)
	now := x.now
	if t.Roll.Stopped > 0 && !m.Watch { // while the analysis is suspended, use the time at which it stopped
		now = t.Roll.Stopped
	}
	switch {
	case s.Outcome != events.Succeeded:
		seen.Last, seen.Why = sampleInconclusive, "sampling failed: "+s.Error.Message
		seen.Partial = seen.Partial || s.Error.Code == codePartialResponse
	case m.Compare != "":
		x.recordComparison(t, i, outputs, now)
	default:
		x.recordSample(t, i, outputs)
	}
	if s.Outcome == events.Succeeded {
		seen.Cursor, _ = outputs["cursor"].(string)
	}
	// A metrics server takes a while to find the instances of a step.
	isStarting := m.Compare != "" && seen.Until == 0 && s.Outcome != events.Succeeded && s.Error.Code == codeNoData
	if seen.Last == sampleInconclusive && !isStarting {
		seen.Neither++
	}
	t.Roll.scheduleSample(m, now)
	if m.Watch {
		x.evaluateWatch(t)
		return
	}
	x.evaluateAnalysis(t)
}

// recordSample stores a sample and evaluates it with the rules of its metric.
func (x *step) recordSample(t *Task, i int, outputs record.Values) {
	m := x.deploySpec(t).Analysis[i]
	seen, began := t.Roll.metricState(m), t.Roll.Began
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
	seen.Last, seen.Why = x.sampleVerdict(m, t.metricPath(i), extra)
	if seen.Last == sampleFail {
		seen.Failed++
	}
}

// metricPath returns where metric i of a deployment is defined.
func (t *Task) metricPath(i int) string {
	return fmt.Sprintf("spec.states.%s.%s.analysis[%d]", t.definitionPath(), t.Kind, i)
}

// sampleVerdict returns the verdict of a metric's rules on a sample, with a reason
// if it is inconclusive.
func (x *step) sampleVerdict(m *workflows.Metric, path string, extra map[string]any) (verdict, why string) {
	pass, passErr := x.evalWorkflowRule(m.Pass, path+".pass", extra)
	fail, failErr := !pass && passErr == nil, error(nil)
	if m.Fail != nil {
		fail, failErr = x.evalWorkflowRule(m.Fail, path+".fail", extra)
	}
	switch err := cmp.Or(passErr, failErr); {
	case fail && failErr == nil: // even if pass cannot be evaluated
		return sampleFail, ""
	case err != nil:
		return sampleInconclusive, err.Error()
	case pass:
		return samplePass, ""
	}
	return sampleInconclusive, "it meets neither the pass nor the fail condition"
}

// evaluateAnalysis ends the analysis once its result is known: too many samples of a
// metric have failed, or the period is over and the last samples have arrived.
func (x *step) evaluateAnalysis(t *Task) {
	if t.Status != taskAnalyzing {
		return
	}
	var failed, open []string
	for _, m := range x.analysisMetrics(t, false) {
		seen := t.Roll.Metrics[m.Name]
		switch {
		case seen.Failed > m.Failures:
			failed = append(failed, x.metricText(t, m, seen))
		case x.isFirstDeployWithoutData(t, m, seen):
		case seen.Last != samplePass && seen.Last != sampleFail, seen.Neither > m.MayBeInconclusive():
			open = append(open, x.metricText(t, m, seen))
		}
	}
	switch {
	case len(failed) > 0:
		x.emitAnalysisResult(t, events.Failed, failed)
		x.abortRollout(t, events.Failed, x.analysisError(t, failed))
	case x.now < t.Roll.Until, t.Roll.Stopped > 0:
	case x.hasPendingSample(t):
		t.Roll.Late = true
	case len(open) > 0:
		x.endAnalysisInconclusive(t, open)
	default:
		var passed []string
		for _, m := range x.analysisMetrics(t, false) {
			passed = append(passed, x.metricText(t, m, t.Roll.Metrics[m.Name]))
		}
		x.emitAnalysisResult(t, events.Succeeded, passed)
		x.nextRolloutStep(t)
	}
}

func (x *step) analysisError(t *Task, why []string) *events.TaskError {
	return &events.TaskError{Code: "analysis_failed", Message: "analysis failed" + x.stepPositionText(t) + ": " + joinWithSemicolons(why)}
}

// endAnalysisInconclusive ends a deployment without rolling it back, so that a user
// can decide.
func (x *step) endAnalysisInconclusive(t *Task, why []string) {
	x.stopSamples(t)
	x.emitAnalysisResult(t, events.Inconclusive, why)
	x.endTask(t, events.Inconclusive, nil, &events.TaskError{Code: "analysis_inconclusive", Message: "analysis was inconclusive" + x.stepPositionText(t) + ": " + joinWithSemicolons(why)})
}

// isFirstDeployWithoutData reports whether a metric has never had a value in a
// deployment that replaces nothing. Such a deployment has no users to measure yet,
// so it continues. This does not apply to a flag, whose application already has
// users.
func (x *step) isFirstDeployWithoutData(t *Task, m *workflows.Metric, seen *Metric) bool {
	return x.isFirstDeploy(t) && (usesRouterComparison(m) || len(seen.Samples) == 0 && seen.Counts.Total == 0 && !seen.Partial)
}

// isFirstDeploy reports whether a deployment is known to replace nothing.
func (x *step) isFirstDeploy(t *Task) bool {
	e := x.effectOf(t)
	return e != nil && e.hasDeployedStep() && e.Previous == "" && !t.isFlagRelease()
}

func (x *step) emitAnalysisResult(t *Task, outcome string, why []string) {
	x.emit(events.DeploymentJudged, events.Happening{State: t.Path, Environment: t.Env, Outcome: outcome, Reasons: why, Comparisons: x.comparisons(t)})
}

// hasPendingSample reports whether a sample of the current analysis is still in
// progress.
func (x *step) hasPendingSample(t *Task) bool {
	return slices.ContainsFunc(x.analysisMetrics(t, false), func(m *workflows.Metric) bool {
		s := x.s.taskByPath(t.Path + "." + m.Name)
		return s != nil && s.Status != taskDone
	})
}

// stopSamples cancels the sample tasks of a deployment.
func (x *step) stopSamples(t *Task) {
	for _, s := range x.s.Tasks {
		if s.Of == t.Path && !x.isUndo(s) {
			x.cancelTask(s)
		}
	}
}

// metricText describes the samples of a metric, such as "metric errors failed at 0.07,
// compared with 0.01 for the old version (3 failed samples; the limit is 2)".
func (x *step) metricText(t *Task, m *workflows.Metric, seen *Metric) string {
	if m.Compare != "" && seen.Last != sampleInconclusive {
		text := render.Comparison(x.comparison(t, m))
		if allowed := m.MayBeInconclusive(); seen.Neither > allowed && seen.Last != sampleFail {
			text = fmt.Sprintf("metric %s could not be sampled %s, and the limit is %d (%s); otherwise, %s", m.Name, render.Count(seen.Neither, "time"), allowed, seen.Why, text)
		}
		return text
	}
	if len(seen.Samples) == 0 && seen.Last == "" {
		return "metric " + m.Name + " has no samples"
	}
	s := "metric " + m.Name + " " + cmp.Or(map[string]string{samplePass: "passed", sampleFail: "failed"}[seen.Last], "was inconclusive")
	if n := len(seen.Samples); n > 0 {
		s += " at " + formatSample(seen.Samples[n-1])
	}
	if baseline := "the old version"; seen.Baseline != nil {
		if t.isFlagRelease() {
			baseline = "other users"
		}
		s += fmt.Sprintf(", compared with %s for %s", formatSample(*seen.Baseline), baseline)
	}
	s += prefixIfSet(" because ", seen.Why)
	if seen.Failed > 0 {
		s += fmt.Sprintf(" (%s; the limit is %d)", render.Count(seen.Failed, "failed sample"), m.Failures)
	}
	if allowed := m.MayBeInconclusive(); seen.Neither > allowed {
		s += fmt.Sprintf(" (%s; the limit is %d)", render.Count(seen.Neither, "inconclusive sample"), allowed)
	}
	return s
}

// formatSample rounds a sample to four significant digits, or to a whole number if it
// has more digits than that.
func formatSample(v float64) string {
	if math.Abs(v) >= 1000 {
		return record.Text(math.Round(v))
	}
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(v, 'g', 4, 64), 64) // cannot fail
	return record.Text(rounded)
}

// sampleInputs returns the inputs of a sample task: the query, the lookback window,
// and the attributes that distinguish the new version from the previous one.
func (x *step) sampleInputs(t *Task, m *workflows.Metric) record.Values {
	with := record.Values{"query": toAnyMap(m.EffectiveQuery()), "metric": m.Name, "artifact": t.Artifact, "window": m.SampleInterval(t.Roll.stepLength()).String()}
	for name, text := range map[string]string{"cursor": t.Roll.metricState(m).Cursor, "compare": m.Compare, "total": m.Total} {
		if text != "" {
			with[name] = text
		}
	}
	if t.isFlagRelease() {
		with["version"], with["baseline"] = x.flagVariantAttrs(t.Env)
		return with
	}
	with["version"] = versionAttrs(t.Artifact, x.sourceOf(t.Artifact), x.s.ID)
	if e := x.effectOf(t); e != nil && e.Previous != "" {
		var before record.Deployment
		if e.Before != nil && SameArtifact(e.Before.Artifact, e.Previous) {
			before = *e.Before
		}
		with["baseline"] = versionAttrs(e.Previous, before.Source, before.Run)
	}
	return with
}

// flagVariantAttrs returns the attributes that identify the users for whom a flag is
// on, and those for whom it is off.
func (x *step) flagVariantAttrs(place string) (on, off map[string]any) {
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

// versionAttrs describes an artifact with the field names that environment rules
// use, and the run that deployed it.
func versionAttrs(artifact string, s record.Source, run string) map[string]any {
	v := map[string]any{"digest": events.ArtifactDigest(artifact)}
	for name, text := range map[string]string{"repository": s.Repository, "commit": s.Commit, "branch": s.Branch, "tag": s.Tag, "deployment.run": run} {
		if text != "" {
			v[name] = text
		}
	}
	return v
}
