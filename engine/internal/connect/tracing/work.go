package tracing

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
)

// queueAttempt records that an attempt became available to workers.
func (t *trail) queueAttempt(h *events.Happening, now int64) {
	if h.Kind == notifyKind {
		return
	}
	if at := t.At; at != nil && now-t.In > maxInlineWait && t.Leg != midVisitLegOf(at.State, at.Visit) {
		if t.inVisit() {
			t.endVisitSpan(nil, now)
			*at = visit{State: at.State, Visit: at.Visit, From: now}
		}
		t.startLeg(midVisitLegOf(at.State, at.Visit), now)
	}
	if t.At != nil {
		t.At.Worked = true
	}
	if _, ok := t.Open[h.State]; ok { // end the previous deployment step, which has no finish event of its own
		t.endAttempt(events.TaskFinished, &events.Happening{State: h.State, Kind: h.Kind, Outcome: events.Succeeded}, now)
	}
	o := openSpan{From: now, Attempt: h.Attempt, Record: h.Record, Within: t.currentSpan()}
	if h.Child != "" {
		o.Child, o.Started = h.Child, now
	}
	t.open(h.State, o)
}

func (t *trail) open(name string, o openSpan) {
	if t.Open == nil {
		t.Open = map[string]openSpan{}
	}
	t.Open[name] = o
}

// endAttempt adds the spans of an attempt and of the preceding wait for a worker.
func (t *trail) endAttempt(typ string, h *events.Happening, now int64) {
	o, ok := t.Open[h.State]
	if !ok {
		return
	}
	delete(t.Open, h.State)
	began := o.Started
	if began == 0 && h.DurationMs > 0 {
		began = max(now-h.DurationMs, o.From)
	}
	taken := began > 0 || h.Worker != "" || typ == events.TaskRetrying
	if !taken {
		began = now
	} else if began == 0 {
		began = o.From
	}
	if began-o.From >= minWaitSpan {
		t.add(o.Within, spanOf("queue", t.run, h.State, o.Record), "wait for a worker", o.From, began, stringAttr("penstock.task", h.State))
	}
	if !taken {
		return
	}
	outcome := h.Outcome
	if typ == events.TaskRetrying {
		outcome = events.Failed
	}
	t.Busy = max(t.Busy, now)
	s := t.add(o.Within, attemptOf(t.run, h.State, o.Record), "task "+h.Kind, began, now,
		stringAttr("cicd.pipeline.task.name", h.State), stringAttr("cicd.pipeline.task.run.result", results[outcome]), intAttr("penstock.attempt", int64(max(o.Attempt, 1))))
	if slices.Contains([]string{"build", "test", "deploy"}, h.Kind) {
		s.Attributes = append(s.Attributes, stringAttr("cicd.pipeline.task.type", h.Kind))
	}
	if h.Worker != "" {
		s.Attributes = append(s.Attributes, stringAttr("cicd.worker.name", h.Worker))
	}
	if o.Child != "" {
		s.Links = links(rootOf(o.Child, 0, ""))
	}
	setOutcome(s, outcome, h.Error)
}

// minWaitSpan is the shortest wait, in milliseconds, that gets a span.
const minWaitSpan = 1000

// waits maps the event types that start and end waits to span names.
var waits = map[string]struct {
	name string
	ends bool
}{
	events.KeyQueued: {"wait for a concurrency key", false}, events.KeyGranted: {"wait for a concurrency key", true},
	events.EnvironmentQueued: {"wait for the lock", false}, events.EnvironmentGranted: {"wait for the lock", true},
	events.EnvironmentClosed: {"wait for the environment to open", false}, events.EnvironmentOpened: {"wait for the environment to open", true},
	events.ApprovalRequested: {"approval", false}, events.ApprovalClosed: {"approval", true},
	events.RunPaused: {"paused", false}, events.RunResumed: {"paused", true},
}

func (t *trail) wait(typ string, h *events.Happening, now int64) {
	w, ok := waits[typ]
	if !ok {
		return
	}
	name := w.name + " " + h.Environment
	o, begun := t.Open[name]
	if !w.ends {
		if !begun {
			t.open(name, openSpan{From: now})
		}
		return
	}
	delete(t.Open, name)
	switch id := spanOf("wait", t.run, name, o.From); {
	case !begun || now-o.From < minWaitSpan:
	case t.inVisit():
		if len(t.At.Waits) < maxNotes {
			t.At.Waits = append(t.At.Waits, note{o.From, now, w.name, eventAttributes(h)})
		}
	case now-o.From > maxInlineWait:
		t.addLongWait(w.name, id, o.From, now)
	default:
		t.add(t.root(), id, w.name, o.From, now)
	}
}
