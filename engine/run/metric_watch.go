package run

import (
	"github.com/penstock-cd/penstock/events"
)

// Watched metrics are sampled from a rollout's first weight step to its end,
// regardless of the current step. Too many failed samples roll it back immediately.
// Before the rollout gets more traffic, the latest sample of each metric must be
// conclusive.

// beginWatch starts to sample the watched metrics once a rollout has deployed
// something.
func (x *step) beginWatch(t *Task) {
	metrics := x.analysisMetrics(t, true)
	if e := x.effectOf(t); len(metrics) == 0 || t.Roll.Watch != nil || e == nil || !e.hasDeployedStep() {
		return
	}
	t.Roll.Watch = &Watch{Began: x.now, Metrics: map[string]*Metric{}}
	for _, m := range metrics {
		t.Roll.Watch.Metrics[m.Name] = &Metric{}
		t.Roll.scheduleSample(m, x.now)
	}
}

// isWatched reports whether the watched metrics of a rollout are being evaluated.
func (t *Task) isWatched() bool {
	return t.Roll != nil && t.Roll.Watch != nil && t.Roll.Verdict == "" && t.Status != taskDone && t.Status != taskCancelling
}

// nextWatchSampleTime returns when the next sample of a watched metric is due, or 0.
func (t *Task) nextWatchSampleTime() (next int64) {
	if !t.isWatched() {
		return 0
	}
	for _, m := range t.Roll.Watch.Metrics {
		if m.NextAt > 0 && (next == 0 || m.NextAt < next) {
			next = m.NextAt
		}
	}
	return next
}

// skipMissedSamples reschedules the watched samples that became due while the
// rollout was suspended.
func (x *step) skipMissedSamples(t *Task) {
	if next := t.nextWatchSampleTime(); next == 0 || next > x.now {
		return
	}
	for _, m := range x.analysisMetrics(t, true) {
		if at := t.Roll.metricState(m).NextAt; at > 0 && at <= x.now {
			t.Roll.scheduleSample(m, x.now)
		}
	}
}

// evaluateWatch rolls back a rollout, at any step, if too many samples of a watched
// metric have failed. A running attempt is canceled first.
func (x *step) evaluateWatch(t *Task) {
	var failed []string
	for _, m := range x.analysisMetrics(t, true) {
		if seen := t.Roll.metricState(m); seen.Failed > m.Failures {
			failed = append(failed, x.metricText(t, m, seen))
		}
	}
	if len(failed) == 0 {
		if t.isBetweenAttempts() {
			x.endIfWatchInconclusive(t)
		}
		return
	}
	x.emitAnalysisResult(t, events.Failed, failed)
	err := x.analysisError(t, failed)
	if t.Status != taskRunning && t.Status != taskUpdatingFlag {
		x.abortRollout(t, events.Failed, err)
		return
	}
	t.Error, t.Roll.Outcome, t.Roll.Verdict = err, events.Failed, err.Message
	x.stopSamples(t)
	x.cancelTask(t)
}

// endIfWatchInconclusive ends a rollout without rolling it back if a watched metric
// has too many inconclusive samples. It reports whether it did.
func (x *step) endIfWatchInconclusive(t *Task) bool {
	if !t.isWatched() {
		return false
	}
	var open []string
	for _, m := range x.analysisMetrics(t, true) {
		if seen := t.Roll.metricState(m); seen.Neither > m.MayBeInconclusive() && !x.isFirstDeployWithoutData(t, m, seen) {
			open = append(open, x.metricText(t, m, seen))
		}
	}
	if len(open) > 0 {
		x.endAnalysisInconclusive(t, open)
	}
	return len(open) > 0
}

// blockingMetricText describes a watched metric without a conclusive latest sample,
// if the rollout is about to get more traffic or to complete. Otherwise it returns
// "".
func (x *step) blockingMetricText(t *Task) string {
	steps := x.rolloutSteps(t)
	if !t.isWatched() || t.Roll.Step < len(steps) && !steps[t.Roll.Step].Shifts() {
		return ""
	}
	for _, m := range x.analysisMetrics(t, true) {
		if seen := t.Roll.metricState(m); seen.Last != samplePass && seen.Last != sampleFail && !x.isFirstDeployWithoutData(t, m, seen) {
			return x.metricText(t, m, seen)
		}
	}
	return ""
}

// endWatch stops sampling and emits the results of the watched metrics of a
// successful rollout.
func (x *step) endWatch(t *Task) {
	if t.Roll.Watch == nil {
		return
	}
	x.stopSamples(t)
	var passed []string
	for _, m := range x.analysisMetrics(t, true) {
		passed = append(passed, x.metricText(t, m, t.Roll.metricState(m)))
	}
	x.emitAnalysisResult(t, events.Succeeded, passed)
}
