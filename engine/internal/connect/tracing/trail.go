package tracing

import (
	"encoding/hex"

	trace "go.opentelemetry.io/proto/slim/otlp/trace/v1"

	"github.com/penstock-cd/penstock/events"
)

// trail builds the spans of a run from its events. The mirror stores it as JSON
// while the run is active. Times are Unix milliseconds.
type trail struct {
	Read     uint64              `json:"read,omitempty"` // cursor after the last event applied
	Ends     int                 `json:"ends,omitempty"`
	Leg      string              `json:"leg,omitempty"`
	From     int64               `json:"from,omitempty"`  // when the current trace started; 0 once its root span has ended
	Used     bool                `json:"used,omitempty"`  // whether the current trace's root span has child spans
	Busy     int64               `json:"busy,omitempty"`  // when the run last finished work in the current trace
	Links    []spanRef           `json:"links,omitempty"` // span links for the current trace's root span
	Next     []spanRef           `json:"next,omitempty"`  // span links for the next trace's root span
	In       int64               `json:"in,omitempty"`    // when the run entered its latest state
	At       *visit              `json:"at,omitempty"`    // the run's visit to its latest state
	Open     map[string]openSpan `json:"open,omitempty"`  // unfinished spans: attempts, keyed by path, and waits
	run, url string
	workflow string
	spans    []*trace.Span
}

// visit is the run's most recent visit to a state.
type visit struct {
	State  string `json:"s"`
	Visit  int    `json:"n"`
	From   int64  `json:"t"`           // start of the span; after a long wait, later than the state's entry
	Worked bool   `json:"w,omitempty"` // whether the state published any tasks
	Left   bool   `json:"l,omitempty"`
	Notes  []note `json:"e,omitempty"`
	Waits  []note `json:"q,omitempty"`
}

// note is a span event at T, or a wait from Since to T.
type note struct {
	Since int64             `json:"f,omitempty"`
	T     int64             `json:"t"`
	Name  string            `json:"n"`
	Words map[string]string `json:"w,omitempty"`
}

const maxNotes = 128 // maximum events per span, as in the OpenTelemetry SDKs

// openSpan is an attempt or wait that has started but not ended.
type openSpan struct {
	From    int64   `json:"t"`
	Started int64   `json:"b,omitempty"` // when a worker started the attempt
	Record  int64   `json:"r,omitempty"` // number of the record that published the task
	Attempt int     `json:"a,omitempty"`
	Child   string  `json:"c,omitempty"` // ID of the child run, if the task starts one
	Within  spanRef `json:"x,omitzero"`  // the parent span
}

func (t *trail) root() spanRef { return rootOf(t.run, t.Ends, t.Leg) }

// currentSpan returns the span of the state that the run is in, or the trace's root
// span if the run is between states.
func (t *trail) currentSpan() spanRef {
	p := t.root()
	if t.inVisit() {
		p.span = spanOf("visit", t.run, t.Ends, t.Leg, t.At.State, t.At.Visit)
	}
	return p
}

func (t *trail) inVisit() bool { return t.At != nil && !t.At.Left }

// applyEvent processes one event.
func (t *trail) applyEvent(typ string, now int64, h *events.Happening) {
	switch typ {
	case events.RunStarted:
		t.From = now
	case events.StateEntered:
		t.enter(h, now)
	case events.StateLeft:
		t.leave(h, now)
	case events.RunFinished:
		t.finish(h, now)
	case events.TaskQueued:
		t.queueAttempt(h, now)
	case events.TaskStarted:
		if o, ok := t.Open[h.State]; ok {
			o.Started = now
			t.Open[h.State] = o
		}
	case events.ChildStarted:
		t.queueAttempt(h, now)
	case events.TaskRetrying, events.TaskFinished:
		t.endAttempt(typ, h, now)
	default:
		t.wait(typ, h, now)
	}
	if t.inVisit() && spanEventTypes[typ] && h.Kind != notifyKind && len(t.At.Notes) < maxNotes {
		t.At.Notes = append(t.At.Notes, note{T: now, Name: events.ShortType(typ), Words: eventAttributes(h)})
	}
}

func (t *trail) enter(h *events.Happening, now int64) {
	switch {
	case t.In > 0 && now-t.In > maxInlineWait:
		t.startLeg(legOf(h.State, h.Visit), now)
	case t.In == 0 && now-t.From > maxInlineWait: // the run waited a long time for a concurrency key before its first state
		t.addLongWait("wait to begin", spanOf("begin", t.run), t.From, now)
		t.From, t.Links, t.Next = now, append(t.Links, t.Next...), nil
	case t.From == 0: // a user retried the run
		t.startLeg(t.Leg, now)
	}
	t.In, t.At = now, &visit{State: h.State, Visit: h.Visit, From: now}
	if h.Kind != "" {
		first := *h
		first.Attempt = 1
		t.queueAttempt(&first, now)
	}
}

func (t *trail) leave(h *events.Happening, now int64) {
	if t.inVisit() {
		t.endVisitSpan(h, now)
		t.At.Left, t.At.Notes, t.At.Waits = true, nil, nil
	}
}

// endVisitSpan ends the span of the current state, either because the run leaves the
// state or because a long wait splits it.
func (t *trail) endVisitSpan(h *events.Happening, now int64) {
	at, own := t.At, t.currentSpan()
	var s *trace.Span
	if !at.Worked && now-at.From > maxInlineWait {
		s, own = t.addLongWait(at.State, own.span, at.From, now)
	} else {
		s = t.add(t.root(), own.span, at.State, at.From, now)
		t.Busy = max(t.Busy, now)
	}
	s.Attributes = append(s.Attributes, stringAttr("penstock.state", at.State), intAttr("penstock.visit", int64(at.Visit)))
	for _, n := range at.Notes {
		s.Events = append(s.Events, &trace.Span_Event{TimeUnixNano: nanos(n.T), Name: n.Name, Attributes: attributes(n.Words)})
	}
	for i, w := range at.Waits {
		if w.Since > at.From || w.T < now { // add a span only if the wait is shorter than the state's own span
			t.add(own, spanOf("wait", t.run, own, i), w.Name, w.Since, w.T, attributes(w.Words)...)
		}
	}
	if h != nil {
		setOutcome(s, h.Outcome, h.Error)
	}
}

// addLongWait adds the span of a long wait as a separate trace.
func (t *trail) addLongWait(name string, id [8]byte, from, to int64) (*trace.Span, spanRef) {
	own := spanRef{traceOf(t.run, t.Ends, "wait "+hex.EncodeToString(id[:])), id}
	s := t.add(spanRef{trace: own.trace}, id, name, from, to, t.runAttributes()...)
	if t.Next = append(t.Next, own); t.Used {
		s.Links = links(t.root())
	} else {
		s.Links = links(t.Links...)
	}
	return s, own
}

// startLeg ends the run's current trace and starts a new one with the given leg
// name.
func (t *trail) startLeg(leg string, now int64) {
	t.endLeg(nil)
	t.Links, t.Next = append(t.Links, t.Next...), nil
	t.Leg, t.From, t.Busy, t.Used = leg, now, now, false
}

// endLeg ends the current trace's root span if it is still open. h is the run's
// outcome, or nil if the run continues.
func (t *trail) endLeg(h *events.Happening) {
	if t.From == 0 {
		return
	}
	if !t.Used && h == nil { // do not export an empty trace between two consecutive waits
		t.From = 0
		return
	}
	root := t.root()
	s := t.add(spanRef{trace: root.trace}, root.span, "RUN "+t.workflow, t.From, max(t.Busy, t.From), t.runAttributes()...)
	s.Kind, s.Links = trace.Span_SPAN_KIND_SERVER, links(t.Links...)
	if h != nil {
		s.Attributes = append(s.Attributes, stringAttr("cicd.pipeline.result", results[h.Outcome]))
		setOutcome(s, h.Outcome, h.Error)
	}
	t.From, t.Links, t.Next = 0, nil, append([]spanRef{root}, t.Next...)
}

func (t *trail) finish(h *events.Happening, now int64) {
	t.leave(h, now)
	if t.From == 0 { // a long wait already ended the root span
		t.startLeg(t.Leg+" end", now)
	}
	t.Busy = now
	t.endLeg(h)
	t.Ends++
	t.Open = nil
}

// endLegIfIdle ends the current trace of a run that has been waiting too long. It
// returns when to check again, or 0 if no check is needed.
func (t *trail) endLegIfIdle(now int64) int64 {
	if t.From == 0 || !t.inVisit() || t.At.Worked {
		return 0
	}
	if now-t.At.From <= maxInlineWait {
		return t.At.From + maxInlineWait + 1
	}
	t.endLeg(nil)
	return 0
}
