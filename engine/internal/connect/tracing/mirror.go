package tracing

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
)

// Mirror sends the traces of runs. It is a connect.Mirror.
type Mirror struct {
	*Tracer
	Ask connect.Ask
	// Caused returns the traceparent of the event that started a run, if it had one.
	Caused func(ctx context.Context, run *events.RunView) string
	URL    string // base URL of the console; empty if there is none

	mu    sync.Mutex
	since time.Time // when the collector became unavailable; zero while it is available
}

// maxOutage is how long spans are kept while the collector is unavailable.
const maxOutage = 24 * time.Hour

// maxBatchSize is the maximum number of spans per request.
const maxBatchSize = 512

// Shows implements connect.Mirror. Spans are complete when a state is entered or
// the run ends. Old events, such as those from a period with tracing off, are
// skipped.
func (m *Mirror) Shows(e *events.Event) bool {
	return (e.Type == events.StateEntered || e.Type == events.RunFinished) && time.Since(e.Time) < maxOutage && m.sampled(e.Subject)
}

// Update implements connect.Mirror. It sends the spans that are complete.
func (m *Mirror) Update(ctx context.Context, c connect.Change) (s connect.Shown, err error) {
	t := &trail{run: c.Run.ID, workflow: c.Run.Workflow}
	if m.URL != "" {
		t.url = strings.TrimSuffix(m.URL, "/") + "/runs/" + c.Run.ID
	}
	if len(c.Before) > 0 {
		if err := json.Unmarshal(c.Before, t); err != nil {
			return s, &connect.Refused{Err: fmt.Errorf("parse the run's stored trace state: %w", err)}
		}
	} else {
		t.Links = m.causeLinks(ctx, c.Run)
	}
	if err := m.readEvents(ctx, t); err != nil {
		return s, err
	}
	again := t.endLegIfIdle(time.Now().UnixMilli())
	for part := range slices.Chunk(t.spans, maxBatchSize) {
		if err := m.limitRetries(m.send(ctx, part)); err != nil {
			return s, err
		}
	}
	if again > 0 {
		s.Again = time.UnixMilli(again)
	}
	s.Memory, err = json.Marshal(t)
	return s, err
}

// readEvents reads the run's new events and applies them to t.
func (m *Mirror) readEvents(ctx context.Context, t *trail) error {
	for {
		var page events.EventPage
		if err := m.Ask(ctx, events.VerbEvents, events.ReadEvents{Run: t.run, Whole: true, After: t.Read, Limit: 500}, &page); err != nil {
			return err
		}
		for i := range page.Events {
			h, err := events.DecodeHappening(&page.Events[i])
			if err != nil {
				return &connect.Refused{Err: fmt.Errorf("event %s: %w", page.Events[i].ID, err)}
			}
			t.applyEvent(page.Events[i].Type, page.Events[i].Time.UnixMilli(), h)
		}
		if page.Next <= t.Read {
			return nil
		}
		t.Read = page.Next
	}
}

// causeLinks returns a link to what started a run: another run, or an event with a
// trace.
func (m *Mirror) causeLinks(ctx context.Context, run *events.RunView) []spanRef {
	if run.Parent != "" {
		return []spanRef{rootOf(run.Parent, 0, "")}
	}
	if run.Cause == nil {
		return nil
	}
	if rest, ok := strings.CutPrefix(run.Cause.Source, "/penstock/workflow/"); ok {
		return []spanRef{rootOf(rest[strings.LastIndex(rest, "/")+1:], 0, "")}
	}
	var from spanRef
	if text := m.Caused(ctx, run); text == "" || from.UnmarshalText([]byte(text)) != nil {
		return nil
	}
	return []spanRef{from}
}

// limitRetries makes an error permanent once the collector has been unavailable
// for too long, because pending spans would otherwise fill memory.
func (m *Mirror) limitRetries(err error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch busy, ok := err.(*connect.Busy); {
	case !ok:
		m.since = time.Time{}
	case m.since.IsZero():
		m.since = time.Now()
	case time.Since(m.since) > maxOutage:
		return &connect.Refused{Err: fmt.Errorf("gave up after %v: %w", maxOutage, busy.Err)}
	}
	return err
}
