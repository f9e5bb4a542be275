package tracing

import (
	"slices"
	"strings"

	common "go.opentelemetry.io/proto/slim/otlp/common/v1"
	trace "go.opentelemetry.io/proto/slim/otlp/trace/v1"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// spanEventTypes lists the event types that are recorded as events on the span of
// their state.
var spanEventTypes = map[string]bool{events.RunHeld: true, events.RunPaused: true, events.RunResumed: true, events.RunRetried: true, events.RunHeard: true, events.RunEmitted: true,
	events.TaskRetrying: true, events.GateEvaluated: true, events.ApprovalDecided: true, events.ApprovalStale: true, events.ApprovalEscalated: true,
	events.EnvironmentDeployed: true, events.GlassBroken: true, events.DeploymentStep: true, events.DeploymentJudged: true, events.EffectUndone: true}

// eventAttributes returns the attributes of an event that are safe to export: no
// user names, user-written text, inputs or outputs.
func eventAttributes(h *events.Happening) map[string]string {
	all := map[string]string{"penstock.task": h.State, "penstock.environment": h.Environment, "penstock.outcome": h.Outcome, "penstock.decision": h.Decision}
	if h.Error != nil {
		all["error.type"] = h.Error.Code
	}
	for name, value := range all {
		if value == "" {
			delete(all, name)
		}
	}
	return all
}

func (t *trail) runAttributes() []*common.KeyValue {
	all := []*common.KeyValue{stringAttr("cicd.pipeline.name", t.workflow), stringAttr("cicd.pipeline.run.id", t.run)}
	if t.url != "" {
		all = append(all, stringAttr("cicd.pipeline.run.url.full", t.url))
	}
	return all
}

// add adds a child span of within, or a root span if within has no span ID.
func (t *trail) add(within spanRef, id [8]byte, name string, from, to int64, about ...*common.KeyValue) *trace.Span {
	s := &trace.Span{TraceId: within.trace[:], SpanId: id[:], Name: name, Kind: trace.Span_SPAN_KIND_INTERNAL,
		StartTimeUnixNano: nanos(from), EndTimeUnixNano: nanos(max(from, to)), Attributes: about, Flags: 1}
	if within.span != [8]byte{} {
		s.ParentSpanId = within.span[:]
		t.Used = t.Used || within.trace == t.root().trace
	}
	t.spans = append(t.spans, s)
	return s
}

// results maps outcomes to the values in the CI/CD semantic conventions.
var results = map[string]string{events.Succeeded: "success", events.Failed: "failure", events.TimedOut: "timeout", events.Expired: "timeout",
	events.Inconclusive: "error", events.Cancelled: "cancellation", events.Superseded: "cancellation", events.Rejected: "failure"}

// setOutcome records the outcome on a span. It uses only the first line of an
// error, because later lines may contain output.
func setOutcome(s *trace.Span, outcome string, err *events.TaskError) {
	if outcome == "" {
		return
	}
	s.Attributes = append(s.Attributes, stringAttr("penstock.outcome", outcome))
	if !slices.Contains([]string{events.Failed, events.TimedOut, events.Inconclusive}, outcome) {
		return
	}
	s.Status = &trace.Status{Code: trace.Status_STATUS_CODE_ERROR}
	if err != nil {
		line, _, _ := strings.Cut(err.Message, "\n")
		s.Status.Message = strings.ToValidUTF8(render.TruncateBytes(line, 250), "")
		s.Attributes = append(s.Attributes, stringAttr("error.type", err.Code))
	}
}

func attributes(words map[string]string) (all []*common.KeyValue) {
	for name, value := range words {
		all = append(all, stringAttr(name, value))
	}
	return all
}

func links(to ...spanRef) (all []*trace.Span_Link) {
	for _, p := range to {
		all = append(all, &trace.Span_Link{TraceId: p.trace[:], SpanId: p.span[:]})
	}
	return all
}

func nanos(ms int64) uint64 { return uint64(max(ms, 0)) * 1e6 }
