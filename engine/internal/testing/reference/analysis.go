package reference

import (
	"slices"

	"github.com/penstock-cd/penstock/workflows"
)

// analysis evaluates a deployment's metrics, during one step or across all steps.
type analysis struct {
	began, until int64 // endsAt is 0 if it lasts for the whole deployment
	metrics      []*metric
}

type metric struct {
	*workflows.Metric
	failed, neither int
	last            string // "pass", "fail" or "neither"
	valued          bool   // a sample has returned a value
	next            int64  // 0 while a sample is running, or if none remains
}

func (w *work) analyze(watched bool, until int64) *analysis {
	a := &analysis{began: w.t.now, until: until}
	for _, m := range w.st.Rollout().Analysis {
		if m.Watch == watched {
			a.metrics = append(a.metrics, &metric{Metric: m})
			a.plan(a.metrics[len(a.metrics)-1], w.t.now)
		}
	}
	return a
}

// scheduleSample sets a metric's next sample to a whole number of intervals after
// the start.
func (a *analysis) plan(m *metric, now int64) {
	every := m.Every.D().Milliseconds()
	m.next = a.began + ((now-a.began)/every+1)*every
	if a.until > 0 && m.next > a.until {
		m.next = 0
	}
}

// nextSampleTime returns the time of the next scheduled sample, or 0.
func (a *analysis) due() (next int64) {
	for _, m := range a.metrics {
		if m.next > 0 && (next == 0 || m.next < next) {
			next = m.next
		}
	}
	return next
}

// skipMissedSamples reschedules the samples that are overdue.
func (a *analysis) skip(now int64) {
	for _, m := range a.metrics {
		if m.next > 0 && m.next <= now {
			a.plan(m, now)
		}
	}
}

// postpone delays an analysis by d, the time for which it was suspended.
func (a *analysis) shift(d int64) {
	a.began, a.until = a.began+d, a.until+d
	for _, m := range a.metrics {
		if m.next > 0 {
			m.next += d
		}
	}
}

// isWatchingMetrics reports whether a deployment's background analysis is active.
func (j *job) watches() bool {
	return j.watch != nil && j.verdict == "" && j.status != done && j.status != stopping
}

// nextWatchSampleTime returns when a watched metric's next sample is due, or 0.
func (w *work) watchDue(j *job) int64 {
	if !j.watches() || w.still(j) {
		return 0
	}
	return j.watch.due()
}

// startDueSamples publishes a task for each sample that is due.
func (w *work) measure(j *job, a *analysis) {
	for _, m := range a.metrics {
		if m.next == 0 || m.next > w.t.now {
			continue
		}
		m.next = 0
		minute := workflows.Duration(60e9)
		s := &job{path: j.path + "." + m.Name, a: &workflows.Activity{Task: "sample", StartTimeout: minute, Timeout: minute}, attempt: 1, of: j, sample: m}
		w.jobs = append(w.jobs, s)
		w.publish(s)
	}
}

// hasRunningSample reports whether any of an analysis's samples is in progress.
func (w *work) measuring(a *analysis) bool {
	return slices.ContainsFunc(w.jobs, func(s *job) bool { return s.status != done && slices.Contains(a.metrics, s.sample) })
}

// handleSampleResult evaluates a finished sample.
func (w *work) measured(s *job) {
	j, m := s.of, s.sample
	if w.t.stops || m.Watch && !j.watches() || !m.Watch && j.status != analyzing {
		return
	}
	m.last = "neither"
	if s.outcome == "succeeded" {
		m.valued = true
		scope := map[string]any{"value": s.value}
		pass, err := w.t.holds(m.Pass, scope)
		fail := !pass
		if m.Fail != nil && err == nil {
			fail, err = w.t.holds(m.Fail, scope)
		}
		switch {
		case err != nil:
		case fail:
			m.last = "fail"
			m.failed++
		case pass:
			m.last = "pass"
		}
	}
	if m.last == "neither" {
		m.neither++
	}
	if !m.Watch {
		now := w.t.now
		if j.stopped > 0 {
			now = j.stopped
		}
		j.judged.plan(m, now)
		w.judge(j)
		return
	}
	j.watch.plan(m, w.t.now)
	if m.failed > m.Failures {
		w.condemn(j)
	} else if j.status == pausing || j.status == between || j.status == analyzing || j.status == asking {
		w.gives(j)
	}
	if j.status == between {
		w.step(j)
	}
}

// metricCounts reports whether a metric's verdict matters. In a first deployment,
// which has no users yet, a metric without a value is ignored.
func (w *work) weighs(j *job, m *metric) bool { return m.valued || !w.t.effectOf(w, j).first }

// evaluateAnalysis ends a step once its metrics have decided the result.
func (w *work) judge(j *job) {
	a, open := j.judged, false
	for _, m := range a.metrics {
		if m.failed > m.Failures {
			w.condemn(j)
			return
		}
		open = open || w.weighs(j, m) && (m.last != "pass" && m.last != "fail" || m.neither > m.MayBeInconclusive())
	}
	switch {
	case w.still(j):
		j.due = 0
	case w.t.now < a.until:
		if j.due = a.due(); j.due == 0 {
			j.due = a.until
		}
	case w.measuring(a):
		j.due = 0 // the running sample decides
	case open:
		w.stopSamples(j)
		w.end(j, "inconclusive", "analysis_inconclusive")
	default:
		j.at++
		w.step(j)
	}
}

// rollBackForMetrics undoes a deployment whose analysis failed. If a worker is
// running it, the worker is stopped first.
func (w *work) condemn(j *job) {
	at := j.status
	w.stopSamples(j)
	j.verdict, j.code = "failed", "analysis_failed"
	if at == running {
		w.stopJob(j)
		return
	}
	if at == asking {
		w.asks, w.due = false, 0
	}
	j.status, j.due = undoing, 0
	w.undo(w.t.effectOf(w, j))
}

// endIfInconclusive ends a deployment without a rollback if a watched metric has had
// too many inconclusive samples, and reports whether it did.
func (w *work) gives(j *job) bool {
	if !j.watches() || !slices.ContainsFunc(j.watch.metrics, func(m *metric) bool { return w.weighs(j, m) && m.neither > m.MayBeInconclusive() }) {
		return false
	}
	if j.status == asking {
		w.asks, w.due = false, 0
	}
	w.stopSamples(j)
	w.end(j, "inconclusive", "analysis_inconclusive")
	return true
}

// waitsForSample reports whether a deployment cannot shift more traffic or finish,
// because a watched metric's latest sample is inconclusive.
func (w *work) waitsForSample(j *job) bool {
	return j.watches() && (j.at >= len(j.steps) || j.steps[j.at].Shifts()) &&
		slices.ContainsFunc(j.watch.metrics, func(m *metric) bool { return w.weighs(j, m) && m.last != "pass" && m.last != "fail" })
}

func (w *work) stopSamples(j *job) {
	for _, s := range w.jobs {
		if s.of == j {
			w.stopJob(s)
		}
	}
}
