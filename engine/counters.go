package engine

import (
	"log/slog"
	"maps"
	"sync"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// eventCounters counts outcomes on this engine since startup.
type eventCounters struct {
	mu                  sync.Mutex
	runsByOutcome       map[string]int
	failedNotifications int
}

func newEventCounters() *eventCounters {
	t := &eventCounters{runsByOutcome: map[string]int{}}
	for _, outcome := range []string{events.Succeeded, events.Failed, events.Cancelled} { // start at zero, so that rate() sees the first increment
		t.runsByOutcome[outcome] = 0
	}
	return t
}

func (t *eventCounters) snapshot() (ended map[string]int, undelivered int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.runsByOutcome), t.failedNotifications
}

// countAndLogEvent is called once for every event in this engine's records. It
// updates the counters and logs events that may need attention.
func (e *Engine) countAndLogEvent(rec *record.Record, ev record.Emitted) {
	h := ev.Data
	log := func() *slog.Logger { return e.withTraceID(e.o.Log, rec).With("run", rec.ID) }
	problem := ""
	if h.Error != nil {
		problem = h.Error.Code + ": " + h.Error.Message
	}
	switch ev.Type {
	case events.RunFinished:
		e.counters.mu.Lock()
		e.counters.runsByOutcome[h.Outcome]++
		e.counters.mu.Unlock()
	case events.NotificationFailed:
		e.counters.mu.Lock()
		e.counters.failedNotifications++
		e.counters.mu.Unlock()
		log().Warn("a notification was not delivered", "channel", h.Channel, "error", problem)
	case events.TaskFinished, events.TaskRetrying:
		lost := h.Error != nil && h.Error.Code == events.CodeWorkerLost
		failed := h.Kind == "deploy" && ev.Type == events.TaskFinished && h.Outcome != events.Succeeded && h.Outcome != events.Cancelled
		switch {
		case lost:
			log().Warn("a worker was lost during a task", "state", h.State, "kind", h.Kind, "error", problem)
		case failed:
			log().Error("a deployment did not succeed", "state", h.State, "outcome", h.Outcome, "error", problem)
		}
	}
}

// workerCountsByKind returns the number of live workers for each task kind that the
// active workflows use.
func workerCountsByKind(cat *workflows.Catalog, workers []events.WorkerInfo) map[string]int {
	kinds := map[string]int{}
	need := func(b *workflows.Body) {
		if a := b.Doing(); a.Task != "" {
			kinds[a.Task] = 0
			if a.Undo != nil {
				kinds[a.Undo.Task] = 0
			}
		}
	}
	for _, w := range cat.Workflows {
		for _, s := range w.Spec.States {
			need(&s.Body)
			for _, b := range s.Parallel {
				need(&b.Body)
			}
			if s.ForEach != nil && s.ForEach.Do != nil {
				need(s.ForEach.Do)
			}
		}
		for _, f := range w.Spec.Finally {
			kinds[f.Task] = 0
		}
		if len(w.Spec.Notify) > 0 {
			kinds["notify"] = 0
		}
	}
	for _, w := range workers {
		for kind := range kinds {
			for _, serves := range w.Kinds {
				if serves == kind {
					kinds[kind]++
					break
				}
			}
		}
	}
	return kinds
}
