package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/tracing"
	"github.com/penstock-cd/penstock/engine/internal/intake"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// newTracer returns a tracer configured from environment variables, or nil if
// tracing is off. An invalid setting disables tracing but does not stop the server.
func (e *Engine) newTracer() *tracing.Tracer {
	t, err := tracing.New(os.Getenv, e.o.Version, e.o.Log)
	if err != nil {
		e.o.Log.Error("tracing is disabled", "error", err)
	}
	return t
}

// addTraceMirror adds the mirror that exports traces to all. The mirror's name is
// not a valid connection name, so it cannot collide with a connection's mirror.
func (e *Engine) addTraceMirror(all map[string]connect.Mirror) {
	if e.tracer != nil {
		all["OpenTelemetry"] = &tracing.Mirror{Tracer: e.tracer, Ask: e.callAsEngine, Caused: e.triggerTraceParent, URL: e.info.HTTP}
	}
}

// withTraceID returns a logger that adds the trace ID of a record.
func (e *Engine) withTraceID(log *slog.Logger, r *record.Record) *slog.Logger {
	if e.tracer == nil || r.Aggregate != record.Run {
		return log
	}
	return log.With("trace_id", tracing.Of(r))
}

// triggerTraceParent returns the traceparent (from the CloudEvents distributed
// tracing extension) of the event that started a run, or "".
func (e *Engine) triggerTraceParent(ctx context.Context, run *events.RunView) string {
	publisher, ok := strings.CutPrefix(run.RequestedBy, "event:")
	if !ok {
		publisher = intake.PersonPrefix + run.RequestedBy
	}
	list, err := e.log.History(ctx, events.LogSubject(record.Event, record.Derive("event", cmp.Or(run.Cause.Connection, publisher), run.Cause.Source, run.Cause.ID)))
	if err != nil || len(list) == 0 {
		return ""
	}
	var ev events.Event
	if r, err := record.Decode(list[0].Data); err != nil || json.Unmarshal(r.In.Event, &ev) != nil {
		return ""
	}
	return ev.Extensions["traceparent"]
}
