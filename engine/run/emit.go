package run

import (
	"encoding/json"
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func init() {
	kinds["emit"] = kind{begin: (*step).sendEvent, unmade: "its event cannot be built",
		over: func(*step, *workflows.State) (string, *events.TaskError, bool) { return events.Succeeded, nil, true }}
}

// sendEvent sends the event of a state. It stays in the outbox until it is
// recorded as an incoming event, whose identity is that of the visit: so it
// comes exactly once. One that cannot be made holds the run.
func (x *step) sendEvent(st *workflows.State) {
	e := st.Emit
	ev := events.Event{ID: record.Derive("emit", x.s.ID, x.s.At, x.s.Visit), Source: "/penstock/workflow/" + x.s.Workflow + "/" + x.s.ID,
		Type: e.Type, Subject: x.s.ID, Time: at(x.now)}
	data, raw, err := x.eventData(e, &ev)
	if err != nil {
		x.hold(heldBegin, err, "")
		return
	}
	depth := 1
	if x.s.Cause != nil {
		depth += x.s.Cause.Depth
	}
	x.send(record.Event, ev.ID, record.Input{Kind: record.InEvent, Event: raw, Depth: depth})
	// Nobody hides behind an event: who has started this run starts what follows.
	x.s.Outbox[len(x.s.Outbox)-1].Input.By = x.s.RequestedBy
	h := events.Happening{State: x.s.At, Visit: x.s.Visit, Cause: &events.Cause{ID: ev.ID, Source: ev.Source, Type: ev.Type}}
	if x.in.Large == 0 { // the outbox has it
		h.Data = data
	}
	x.emit(events.RunEmitted, h)
}

// eventData gives the data of an event, and the event with it in JSON.
func (x *step) eventData(e *workflows.Emit, ev *events.Event) (data any, raw json.RawMessage, err error) {
	if e.Data != nil {
		if data, err = x.data("emit", e.Data, nil); err != nil {
			return nil, nil, err
		}
		if !record.Plain(data) {
			return nil, nil, fmt.Errorf("%s: %s is not a valid number", e.Data.Pos, record.Text(data))
		}
		data = workflows.Normal(data)
		if ev.Data, err = json.Marshal(data); err != nil {
			return nil, nil, fmt.Errorf("%s: %w", e.Data.Pos, err)
		}
		ev.DataContentType = "application/json"
	}
	if raw, err = json.Marshal(ev); err != nil { // unreachable: its data is JSON
		return nil, nil, err
	}
	if len(raw) > maxSent || x.in.Large > 0 && e.Data != nil && sizeOf(x.s)+len(raw) > MaxState {
		return nil, nil, fmt.Errorf("%s: the event is too large (%d bytes of JSON); it must be at most %d bytes and fit in a record with the run's state; store large data as an artifact and send its digest",
			e.Data.Pos, len(raw), maxSent)
	}
	return data, raw, nil
}
