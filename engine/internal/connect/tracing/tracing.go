// Package tracing exports runs as OpenTelemetry traces.
//
// The engine builds all spans from run events, so workers need no configuration,
// and attempts by lost workers appear too. A worker receives the context of its
// attempt in the task's traceparent field and passes it to the programs that it
// starts.
//
// IDs are derived, not stored. The code that publishes a task and the code that
// later exports its span therefore agree on the ID, and a span that is resent
// after a failure keeps its ID.
//
// Trace viewers cannot show minutes of work within a trace that lasts days. A run
// is therefore one trace only while it keeps working. After a wait of more than an
// hour, for people or for a deployment window, it continues in a new trace, called
// its next leg. The wait gets its own trace, and links connect them.
package tracing

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
)

// maxInlineWait is the longest wait, in milliseconds, that is shown within a
// trace.
const maxInlineWait = 60 * 60 * 1000

// spanRef identifies a span by its trace ID and span ID.
type spanRef struct {
	trace [16]byte
	span  [8]byte
}

// traceparent formats p as a W3C Trace Context header value.
func (p spanRef) traceparent(sampled bool) string {
	flags := 0
	if sampled {
		flags = 1
	}
	return fmt.Sprintf("00-%x-%x-%02x", p.trace, p.span, flags)
}

// MarshalText implements encoding.TextMarshaler.
func (p spanRef) MarshalText() ([]byte, error) { return []byte(p.traceparent(true)), nil }

// UnmarshalText parses a traceparent, including later versions of the format.
func (p *spanRef) UnmarshalText(text []byte) error {
	parts := strings.Split(string(text), "-")
	if len(parts) < 4 || len(parts[0]) != 2 || parts[0] == "ff" || len(parts[1]) != 32 || len(parts[2]) != 16 {
		return fmt.Errorf("%.60q is not a valid traceparent", text)
	}
	_, err := hex.Decode(p.trace[:], []byte(parts[1]))
	if err == nil {
		_, err = hex.Decode(p.span[:], []byte(parts[2]))
	}
	if err == nil && (p.trace == [16]byte{} || p.span == [8]byte{}) {
		err = fmt.Errorf("%.60q has an all-zero ID", text)
	}
	return err
}

func derive(parts ...any) [sha256.Size]byte {
	text, _ := json.Marshal(parts) // JSON keeps the parts unambiguous
	return sha256.Sum256(text)
}

// traceOf returns the trace ID for one leg of a run. A leg is the part of a run
// between long waits, and each has its own trace. ends is how many times the run
// finished before, since a user can retry it.
func traceOf(run string, ends int, leg string) (id [16]byte) {
	sum := derive("trace", run, ends, leg)
	copy(id[:], sum[:])
	return id
}

func spanOf(parts ...any) (id [8]byte) {
	sum := derive(parts...)
	copy(id[:], sum[:])
	return id
}

// rootOf returns the root span of the trace for one leg of a run (see traceOf).
func rootOf(run string, ends int, leg string) spanRef {
	trace := traceOf(run, ends, leg)
	return spanRef{trace, spanOf("root", hex.EncodeToString(trace[:]))}
}

// attemptOf returns the span ID of a task attempt. The number of the record that
// published it distinguishes attempts at the same path.
func attemptOf(run, path string, record int64) [8]byte { return spanOf("attempt", run, path, record) }

// sampled reports whether a run is traced. A run is traced in full or not at all.
func (t *Tracer) sampled(run string) bool {
	if t.ratio >= 1 {
		return true
	}
	id := traceOf(run, 0, "")
	return float64(binary.BigEndian.Uint64(id[8:])>>1) < t.ratio*math.MaxInt64
}

// legOf returns the name of a trace segment (leg) that starts when the run enters a
// state.
func legOf(state string, visit int) string { return fmt.Sprintf("%s#%d", state, visit) }

// midVisitLegOf returns the name of a trace segment (leg) that starts after a long
// wait within a state.
func midVisitLegOf(state string, visit int) string { return legOf(state, visit) + "+" }

// progress is the part of a run's state that determines its trace.
type progress struct {
	Phase string `json:"phase"`
	Ends  int    `json:"ends"`
	Path  []struct {
		State string `json:"s"`
		Visit int    `json:"n"`
		In    int64  `json:"in"`
	} `json:"path"`
}

// trace returns the ID of the run's trace at the given time. It must match the ID
// that the trail type derives from the run's events.
func (p *progress) trace(run string, now int64) [16]byte {
	leg, ends := "", p.Ends
	if p.Phase == "finally" { // Ends already counts this end, but the run is still finishing
		ends--
	}
	for i, v := range p.Path {
		if i > 0 && v.In-p.Path[i-1].In > maxInlineWait {
			leg = legOf(v.State, v.Visit)
		}
		if i == len(p.Path)-1 && now-v.In > maxInlineWait {
			leg = midVisitLegOf(v.State, v.Visit)
		}
	}
	return traceOf(run, ends, leg)
}

// Of returns the ID of the trace that a run was in when a record was written.
func Of(r *record.Record) string {
	trace := traceAt(r)
	return hex.EncodeToString(trace[:])
}

func traceAt(r *record.Record) [16]byte {
	var p progress
	_ = json.Unmarshal(r.State, &p) // if the record has no readable state, use the run's first trace
	return p.trace(r.ID, r.T)
}

// Tasks returns the trace context of each task that a record publishes, or "" for
// a task without a span.
func (t *Tracer) Tasks(r *record.Record) []string {
	all := make([]string, len(r.Tasks))
	if len(all) == 0 {
		return all
	}
	trace, sampled := traceAt(r), t.sampled(r.ID)
	for i, task := range r.Tasks {
		if task.Kind != notifyKind {
			all[i] = spanRef{trace, attemptOf(r.ID, task.State, task.Fence.Version)}.traceparent(sampled)
		}
	}
	return all
}

// notifyKind is the kind of notification tasks. They can run at any time and are
// not part of a run's work.
const notifyKind = "notify"
