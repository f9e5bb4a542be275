package reference

import (
	"slices"

	"github.com/penstock-cd/penstock/workflows"
)

// analysis evaluates a deployment's metrics, during one step or across all steps.
type analysis struct {
	startedAt, endsAt int64 // endsAt is 0 if the analysis lasts for the whole deployment
	metrics           []*metricState
}

type metricState struct {
	*workflows.Metric
	failCount, inconclusiveCount int
	lastVerdict                  string // "pass", "fail" or "neither"
	hasValue                     bool   // a sample has returned a value
	nextSampleAt                 int64  // 0 while a sample is running, or if none remains
}

func (w *stateVisit) newAnalysis(watched bool, until int64) *analysis {
	a := &analysis{startedAt: w.interp.now, endsAt: until}
	for _, m := range w.state.Rollout().Analysis {
		if m.Watch == watched {
			a.metrics = append(a.metrics, &metricState{Metric: m})
			a.scheduleSample(a.metrics[len(a.metrics)-1], w.interp.now)
		}
	}
	return a
}

// scheduleSample sets a metric's next sample to a whole number of intervals after
// the start.
func (a *analysis) scheduleSample(m *metricState, now int64) {
	every := m.Every.D().Milliseconds()
	m.nextSampleAt = a.startedAt + ((now-a.startedAt)/every+1)*every
	if a.endsAt > 0 && m.nextSampleAt > a.endsAt {
		m.nextSampleAt = 0
	}
}

// nextSampleTime returns the time of the next scheduled sample, or 0.
func (a *analysis) nextSampleTime() (next int64) {
	for _, m := range a.metrics {
		if m.nextSampleAt > 0 && (next == 0 || m.nextSampleAt < next) {
			next = m.nextSampleAt
		}
	}
	return next
}

// skipMissedSamples reschedules the samples that are overdue.
func (a *analysis) skipMissedSamples(now int64) {
	for _, m := range a.metrics {
		if m.nextSampleAt > 0 && m.nextSampleAt <= now {
			a.scheduleSample(m, now)
		}
	}
}

// postpone delays an analysis by d, the time for which it was suspended.
func (a *analysis) postpone(d int64) {
	a.startedAt, a.endsAt = a.startedAt+d, a.endsAt+d
	for _, m := range a.metrics {
		if m.nextSampleAt > 0 {
			m.nextSampleAt += d
		}
	}
}

// isWatchingMetrics reports whether a deployment's background analysis is active.
func (j *job) isWatchingMetrics() bool {
	return j.watchAnalysis != nil && j.outcomeAfterUndo == "" && j.status != statusDone && j.status != statusStopping
}

// nextWatchSampleTime returns when a watched metric's next sample is due, or 0.
func (w *stateVisit) nextWatchSampleTime(j *job) int64 {
	if !j.isWatchingMetrics() || w.isSuspended(j) {
		return 0
	}
	return j.watchAnalysis.nextSampleTime()
}

// startDueSamples publishes a task for each sample that is due.
func (w *stateVisit) startDueSamples(j *job, a *analysis) {
	for _, m := range a.metrics {
		if m.nextSampleAt == 0 || m.nextSampleAt > w.interp.now {
			continue
		}
		m.nextSampleAt = 0
		minute := workflows.Duration(60e9)
		s := &job{path: j.path + "." + m.Name, activity: &workflows.Activity{Task: "sample", StartTimeout: minute, Timeout: minute}, attempt: 1, parent: j, sample: m}
		w.jobs = append(w.jobs, s)
		w.publish(s)
	}
}

// hasRunningSample reports whether any of an analysis's samples is in progress.
func (w *stateVisit) hasRunningSample(a *analysis) bool {
	return slices.ContainsFunc(w.jobs, func(s *job) bool { return s.status != statusDone && slices.Contains(a.metrics, s.sample) })
}

// handleSampleResult evaluates a finished sample.
func (w *stateVisit) handleSampleResult(s *job) {
	j, m := s.parent, s.sample
	if w.interp.canceling || m.Watch && !j.isWatchingMetrics() || !m.Watch && j.status != statusAnalysisStep {
		return
	}
	m.lastVerdict = "neither"
	if s.outcome == "succeeded" {
		m.hasValue = true
		scope := map[string]any{"value": s.value}
		pass, err := w.interp.evalCondition(m.Pass, scope)
		fail := !pass
		if m.Fail != nil {
			var failErr error
			if fail, failErr = w.interp.evalCondition(m.Fail, scope); fail || failErr != nil {
				err = failErr
			}
		}
		switch {
		case err != nil:
		case fail:
			m.lastVerdict = "fail"
			m.failCount++
		case pass:
			m.lastVerdict = "pass"
		}
	}
	if m.lastVerdict == "neither" {
		m.inconclusiveCount++
	}
	if !m.Watch {
		now := w.interp.now
		if j.suspendedAt > 0 {
			now = j.suspendedAt
		}
		j.stepAnalysis.scheduleSample(m, now)
		w.evaluateAnalysis(j)
		return
	}
	j.watchAnalysis.scheduleSample(m, w.interp.now)
	if m.failCount > m.Failures {
		w.rollBackForMetrics(j)
	} else if j.status == statusPauseStep || j.status == statusBetweenSteps || j.status == statusAnalysisStep || j.status == statusApprovalStep {
		w.endIfInconclusive(j)
	}
	if j.status == statusBetweenSteps {
		w.startStep(j)
	}
}

// metricCounts reports whether a metric's verdict matters. In a first deployment,
// which has no users yet, a metric without a value is ignored.
func (w *stateVisit) metricCounts(j *job, m *metricState) bool {
	return m.hasValue || !w.interp.findEffect(w, j).firstDeployment
}

// evaluateAnalysis ends a step once its metrics have decided the result.
func (w *stateVisit) evaluateAnalysis(j *job) {
	a, open := j.stepAnalysis, false
	for _, m := range a.metrics {
		if m.failCount > m.Failures {
			w.rollBackForMetrics(j)
			return
		}
		open = open || w.metricCounts(j, m) && (m.lastVerdict != "pass" && m.lastVerdict != "fail" || m.inconclusiveCount > m.MayBeInconclusive())
	}
	switch {
	case w.isSuspended(j):
		j.deadline = 0
	case w.interp.now < a.endsAt:
		if j.deadline = a.nextSampleTime(); j.deadline == 0 {
			j.deadline = a.endsAt
		}
	case w.hasRunningSample(a):
		j.deadline = 0 // no timer is needed: the running sample's result ends the analysis
	case open:
		w.stopSamples(j)
		w.endJob(j, "inconclusive", "analysis_inconclusive")
	default:
		j.stepIndex++
		w.startStep(j)
	}
}

// rollBackForMetrics undoes a deployment whose analysis failed. If a worker is
// running it, the worker is stopped first.
func (w *stateVisit) rollBackForMetrics(j *job) {
	at := j.status
	w.stopSamples(j)
	j.outcomeAfterUndo, j.code = "failed", "analysis_failed"
	if at == statusRunning {
		w.stopJob(j)
		return
	}
	if at == statusApprovalStep {
		w.awaitingApproval, w.deadline = false, 0
	}
	j.status, j.deadline = statusUndoing, 0
	w.startUndo(w.interp.findEffect(w, j))
}

// endIfInconclusive ends a deployment without a rollback if a watched metric has had
// too many inconclusive samples, and reports whether it did.
func (w *stateVisit) endIfInconclusive(j *job) bool {
	if !j.isWatchingMetrics() || !slices.ContainsFunc(j.watchAnalysis.metrics, func(m *metricState) bool { return w.metricCounts(j, m) && m.inconclusiveCount > m.MayBeInconclusive() }) {
		return false
	}
	if j.status == statusApprovalStep {
		w.awaitingApproval, w.deadline = false, 0
	}
	w.stopSamples(j)
	w.endJob(j, "inconclusive", "analysis_inconclusive")
	return true
}

// waitsForSample reports whether a deployment cannot shift more traffic or finish,
// because a watched metric's latest sample is inconclusive.
func (w *stateVisit) waitsForSample(j *job) bool {
	return j.isWatchingMetrics() && (j.stepIndex >= len(j.steps) || j.steps[j.stepIndex].Shifts()) &&
		slices.ContainsFunc(j.watchAnalysis.metrics, func(m *metricState) bool {
			return w.metricCounts(j, m) && m.lastVerdict != "pass" && m.lastVerdict != "fail"
		})
}

func (w *stateVisit) stopSamples(j *job) {
	for _, s := range w.jobs {
		if s.parent == j {
			w.stopJob(s)
		}
	}
}
