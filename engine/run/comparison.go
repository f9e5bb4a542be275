package run

import (
	"errors"
	"strconv"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/sequential"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// A comparison is a metric that is evaluated by a sequential test instead of a rule.
// Its evidence accumulates over all analyze steps of a rollout, and each step needs a
// minimum number of requests of its own.

// sampleUndecided is the verdict on a valid sample after which a comparison needs more
// traffic. Unlike an inconclusive sample, it does not count toward any limit.
const sampleUndecided = "undecided"

func usesRouterComparison(m *workflows.Metric) bool {
	return m.Compare != "" && m.EffectiveQuery()["router"] != ""
}

// recordComparison adds a sample that ended at now to the test of metric i, and records
// the verdict as a decision.
func (x *step) recordComparison(t *Task, i int, outputs record.Values, now int64) {
	m := x.deploySpec(t).Analysis[i]
	seen := t.Roll.metricState(m)
	decision := record.Decision{Rule: t.metricPath(i) + ".compare", Source: "compare: " + m.Compare, Of: "Workflow/" + x.s.Workflow}
	from := seen.Until
	seen.Until = now - t.Roll.Began
	test, counts, err := addSample(t.Roll.Tests[m.Name], m, outputs, seen.Until-from)
	if err != nil {
		seen.Last, seen.Why = sampleInconclusive, "the sample is invalid: "+err.Error()
		decision.Error = seen.Why
		x.out.Decisions = append(x.out.Decisions, decision)
		return
	}
	isWarmup := (from+seen.Until)/2 < m.WarmupTime(t.Roll.stepLength()).Milliseconds()
	if !isWarmup {
		if t.Roll.Tests == nil {
			t.Roll.Tests = map[string]sequential.Test{}
		}
		t.Roll.Tests[m.Name], seen.Counts, seen.Ms = test, seen.Counts.Add(counts), seen.Ms+seen.Until-from
	}
	c := x.comparison(t, m)
	switch seen.Last = sampleUndecided; c.Verdict { // Why keeps the reason of the latest failed sample
	case events.ComparisonRegression:
		seen.Last = sampleFail
		seen.Failed++
	case events.ComparisonPassed:
		seen.Last = samplePass
	}
	decision.Value = c.Verdict
	decision.Inputs = record.Values{"warmup": isWarmup, "total": c.Total, "bad": c.Bad, "baselineTotal": c.BaselineTotal, "baselineBad": c.BaselineBad,
		"compare": m.Compare, "percentile": int64(c.Percentile), "estimates": estimateValues(t.Roll.Tests[m.Name])}
	x.out.Decisions = append(x.out.Decisions, decision)
}

// estimateValues returns each estimate of a test as [new, old, low, high], by
// percentile.
func estimateValues(test sequential.Test) map[string]any {
	values := map[string]any{}
	for _, e := range test.Estimates() {
		values[strconv.Itoa(e.Percentile)] = []any{e.New, e.Old, e.Low, e.High}
	}
	return values
}

var errNoCounts = errors.New("it has no counts; upgrade the worker that takes samples")

// addSample returns the test after a sample of ms milliseconds, and the sample's counts.
func addSample(test sequential.Test, m *workflows.Metric, outputs record.Values, ms int64) (_ sequential.Test, c sequential.Counts, err error) {
	if m.Compare == workflows.CompareErrors {
		for name, count := range map[string]*int64{"total": &c.Total, "bad": &c.Bad, "baselineTotal": &c.OldTotal, "baselineBad": &c.OldBad} {
			var ok bool
			if *count, ok = outputs[name].(int64); !ok {
				return test, c, errNoCounts
			}
		}
		test, err = test.AddErrors(c)
		return test, c, err
	}
	bounds, hasBounds := listOf[float64](outputs["bounds"])
	newer, hasNew := listOf[int64](outputs["buckets"])
	older, hasOld := listOf[int64](outputs["baselineBuckets"])
	if !hasBounds || !hasNew || !hasOld {
		return test, c, errNoCounts
	}
	h := sequential.Histogram{Bounds: bounds, New: newer, Old: older}
	test, err = test.AddLatency(h, ms)
	return test, h.Counts(), err
}

// listOf converts an output to a list of T.
func listOf[T any](output any) ([]T, bool) {
	items, ok := output.([]any)
	list := make([]T, len(items))
	for i := 0; ok && i < len(items); i++ {
		list[i], ok = items[i].(T)
	}
	return list, ok
}

// comparison returns the current result of a comparison in an analyze step.
func (x *step) comparison(t *Task, m *workflows.Metric) events.Comparison {
	tests := 0
	for _, other := range x.analysisMetrics(t, false) {
		if other.Compare != "" {
			tests++
		}
	}
	test, seen := t.Roll.Tests[m.Name], t.Roll.Metrics[m.Name]
	finding := test.Finding(tests)
	e := sequential.Headline(test.Estimates(), finding)
	c := events.Comparison{Metric: m.Name, Compare: m.Compare, Verdict: events.ComparisonPassed, Flag: t.isFlagRelease(),
		Total: test.Counts.Total, Bad: test.Counts.Bad, BaselineTotal: test.Counts.OldTotal, BaselineBad: test.Counts.OldBad,
		Percentile: e.Percentile, Value: e.New, Baseline: e.Old}
	// Failed requests do not count, because a shared outage says nothing about the new version.
	required, newer, older := int64(m.RequiredRequests()), seen.Counts.Total-seen.Counts.Bad, seen.Counts.OldTotal
	switch {
	case finding == sequential.Regression:
		c.Verdict = events.ComparisonRegression
	case x.isFirstDeploy(t) && c.BaselineTotal == 0:
		c.Verdict = events.ComparisonNoBaseline
	case finding == sequential.Suspicious:
		c.Verdict = events.ComparisonSuspicious
	case newer < required || older < required:
		c.Verdict, c.Needed, c.BaselineNeeded = events.ComparisonTooFew, max(0, required-newer), max(0, required-older)
		if slowest := min(newer, older); slowest > 0 {
			c.NeededMs = int64(min(float64(seen.Ms)/float64(slowest)*float64(required-slowest), maxNeededMs))
		}
	}
	return c
}

const maxNeededMs = float64(10 * 365 * 24 * time.Hour / time.Millisecond)

// comparisons returns the results of the comparisons, if the rollout is in an analyze
// step.
func (x *step) comparisons(t *Task) (list []events.Comparison) {
	for _, m := range x.analysisMetrics(t, false) {
		if m.Compare != "" && t.Roll.Metrics[m.Name] != nil {
			list = append(list, x.comparison(t, m))
		}
	}
	return list
}

// regressionTexts describes the comparisons that found a regression.
func (x *step) regressionTexts(t *Task) (texts []string) {
	for _, c := range x.comparisons(t) {
		if c.Verdict == events.ComparisonRegression {
			texts = append(texts, render.Comparison(c))
		}
	}
	return texts
}
