package run

import (
	"encoding/json"
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func init() {
	stateKinds["emit"] = stateKind{begin: (*step).sendEvent, beginErrorText: "its event cannot be built",
		outcome: func(*step, *workflows.State) (string, *events.TaskError, bool) { return events.Succeeded, nil, true }}
}

// sendEvent sends the event of an emit state. The event stays in the outbox until it
// is recorded as an incoming event. Its ID is derived from the visit, so it is
// delivered exactly once. An event that cannot be built holds the run.
func (x *step) sendEvent(st *workflows.State) {
	e := st.Emit
	ev := events.Event{ID: record.Derive("emit", x.s.ID, x.s.At, x.s.Visit), Source: "/penstock/workflow/" + x.s.Workflow + "/" + x.s.ID,
		Type: e.Type, Subject: x.s.ID, Time: fromMillis(x.now)}
	data, raw, err := x.buildEventData(e, &ev)
	if err != nil {
		x.holdRun(heldBegin, err, "")
		return
	}
	depth := 1
	if x.s.Cause != nil {
		depth += x.s.Cause.Depth
	}
	x.send(record.Event, ev.ID, record.Input{Kind: record.InEvent, Event: raw, Depth: depth, Opener: x.s.Opener})
	// Runs that the event triggers are attributed to this run's requester.
	x.s.Outbox[len(x.s.Outbox)-1].Input.By = x.s.RequestedBy
	h := events.Happening{State: x.s.At, Visit: x.s.Visit, Cause: &events.Cause{ID: ev.ID, Source: ev.Source, Type: ev.Type}}
	if x.in.Large == 0 { // if the record was too large, keep the data only in the outbox
		h.Data = data
	}
	x.emit(events.RunEmitted, h)
}

// buildEventData evaluates the data of an event, and returns it with the JSON
// encoding of the complete event.
func (x *step) buildEventData(e *workflows.Emit, ev *events.Event) (data any, raw json.RawMessage, err error) {
	if e.Data != nil {
		if data, err = x.evalData("emit", e.Data, nil); err != nil {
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
	if raw, err = json.Marshal(ev); err != nil { // unreachable: the event's data is already valid JSON
		return nil, nil, err
	}
	if len(raw) > maxEmittedEventBytes || x.in.Large > 0 && e.Data != nil && jsonSize(x.s)+len(raw) > MaxState {
		return nil, nil, fmt.Errorf("%s: the event is too large (%d bytes of JSON); it must be at most %d bytes and fit in a record with the run's state; store large data as an artifact and send its digest",
			e.Data.Pos, len(raw), maxEmittedEventBytes)
	}
	return data, raw, nil
}
