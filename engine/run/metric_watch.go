package run

import (
	"github.com/penstock-cd/penstock/events"
)

// Some metrics of a deployment are watched from its first weight to its end,
// whatever step it is at. Too many samples that fail undo it at once; before it
// goes on to more traffic, the latest sample of each must say something.

// beginWatch begins to watch a deployment that has left something in its environment.
func (x *step) beginWatch(t *Task) {
	metrics := x.metrics(t, true)
	if e := x.effectOf(t); len(metrics) == 0 || t.Roll.Watch != nil || e == nil || !e.there() {
		return
	}
	t.Roll.Watch = &Watch{Began: x.now, Metrics: map[string]*Metric{}}
	for _, m := range metrics {
		t.Roll.Watch.Metrics[m.Name] = &Metric{}
		t.Roll.next(m, x.now)
	}
}

// watched reports whether the metrics of a deployment are judged now.
func (t *Task) watched() bool {
	return t.Roll != nil && t.Roll.Watch != nil && t.Roll.Verdict == "" && t.Status != taskDone && t.Status != taskCancelling
}

// nextWatched is when the next sample of a watched metric is due, or 0.
func (t *Task) nextWatched() (next int64) {
	if !t.watched() {
		return 0
	}
	for _, m := range t.Roll.Watch.Metrics {
		if m.NextAt > 0 && (next == 0 || m.NextAt < next) {
			next = m.NextAt
		}
	}
	return next
}

// watchOn leaves out the samples that would have been taken during a pause of the run.
func (x *step) watchOn(t *Task) {
	if next := t.nextWatched(); next == 0 || next > x.now {
		return
	}
	for _, m := range x.metrics(t, true) {
		if at := t.Roll.seen(m).NextAt; at > 0 && at <= x.now {
			t.Roll.next(m, x.now)
		}
	}
}

// judgeWatch undoes a deployment of which too many samples have failed, at
// whatever step it is. A worker that is at work on it is stopped first.
func (x *step) judgeWatch(t *Task) {
	var failed []string
	for _, m := range x.metrics(t, true) {
		if seen := t.Roll.seen(m); seen.Failed > m.Failures {
			failed = append(failed, t.metricText(m, seen))
		}
	}
	if len(failed) == 0 {
		if t.waits() {
			x.watchInconclusive(t)
		}
		return
	}
	x.judged(t, events.Failed, failed)
	err := x.analysisFailed(t, failed)
	if t.Status != taskRunning && t.Status != taskSharing {
		x.undoRoll(t, events.Failed, err)
		return
	}
	t.Error, t.Roll.Outcome, t.Roll.Verdict = err, events.Failed, err.Message
	x.stopSamples(t)
	x.cancelTask(t)
}

// watchInconclusive ends a deployment where it is if too many samples of a
// metric have said nothing, and reports that.
func (x *step) watchInconclusive(t *Task) bool {
	if !t.watched() {
		return false
	}
	var open []string
	for _, m := range x.metrics(t, true) {
		if seen := t.Roll.seen(m); seen.Neither > m.MayBeInconclusive() && !x.unheard(t, seen) {
			open = append(open, t.metricText(m, seen))
		}
	}
	if len(open) > 0 {
		x.analysisInconclusive(t, open)
	}
	return len(open) > 0
}

// unsaid names a watched metric whose latest sample says nothing, where the
// deployment is to get more traffic or to end; else it is "".
func (x *step) unsaid(t *Task) string {
	steps := x.steps(t)
	if !t.watched() || t.Roll.Step < len(steps) && !steps[t.Roll.Step].Shifts() {
		return ""
	}
	for _, m := range x.metrics(t, true) {
		if seen := t.Roll.seen(m); seen.Last != samplePass && seen.Last != sampleFail && !x.unheard(t, seen) {
			return t.metricText(m, seen)
		}
	}
	return ""
}

// endWatch tells what was seen of a deployment that has succeeded.
func (x *step) endWatch(t *Task) {
	if t.Roll.Watch == nil {
		return
	}
	x.stopSamples(t)
	var passed []string
	for _, m := range x.metrics(t, true) {
		passed = append(passed, t.metricText(m, t.Roll.seen(m)))
	}
	x.judged(t, events.Succeeded, passed)
}
