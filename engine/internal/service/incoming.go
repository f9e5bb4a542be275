package service

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

const (
	// maxIncomingSearch is how many recent events are searched for a sender's ID.
	maxIncomingSearch = 500
	// maxPartValueBytes limits each value in the explanation of a condition, because many
	// triggers can read the same long list.
	maxPartValueBytes = 200
)

// incomingOutcomes maps the event types that report on incoming events to outcomes.
var incomingOutcomes = map[string]string{events.EventMatched: "matched", events.EventIgnored: "ignored", events.EventRefused: "refused"}

// requireIncomingAccess applies the rule for event.matched and its siblings: an incoming
// event can concern any workflow.
func (s *Service) requireIncomingAccess(who Principal) error {
	if s.readAccess(who).Event("", "") {
		return nil
	}
	return requestErrorf(events.CodeDenied, "%s is not allowed to read incoming events, which requires run.read for all workflows", who.Name)
}

func (s *Service) listIncoming(ctx context.Context, who Principal, req events.ListIncoming) (*events.IncomingList, error) {
	if err := s.requireIncomingAccess(who); err != nil {
		return nil, err
	}
	stream, err := s.notifyJS.Stream(ctx, events.StreamOut)
	if err != nil {
		return nil, err
	}
	state, limit := stream.CachedInfo().State, cmp.Or(req.Limit, 20)
	out, end := &events.IncomingList{Events: []events.IncomingSummary{}}, state.LastSeq+1
	if req.Before > 0 {
		end = min(end, req.Before)
	}
	// A stream is read forward, so search growing windows that end where the last one began.
	for window := uint64(scanBatchSize); end > max(state.FirstSeq, 1); window *= 4 {
		start := end - min(window, end-1)
		found, err := s.scanIncoming(ctx, start, end)
		if err != nil {
			return nil, err
		}
		for _, one := range slices.Backward(found) {
			if slices.ContainsFunc(out.Events, func(newer events.IncomingSummary) bool { return newer.ID == one.ID }) {
				continue
			}
			if len(out.Events) == limit {
				out.Next = one.seq + 1
				return out, nil
			}
			out.Events = append(out.Events, one.IncomingSummary)
		}
		end = start
	}
	return out, nil
}

// storedIncoming is an incoming event's report and its sequence in the event stream.
type storedIncoming struct {
	events.IncomingSummary
	seq uint64
}

// scanIncoming returns the reports on incoming events from sequence start up to, but not
// including, end.
func (s *Service) scanIncoming(ctx context.Context, start, end uint64) (found []storedIncoming, err error) {
	none := events.Token("")
	p := streamScan{js: s.notifyJS, stream: events.StreamOut, filter: strings.Join([]string{"penstock.out.*", none, none, "*"}, "."), after: start - 1, limit: maxScanMessages}
	for done := false; !done && err == nil; {
		p.after, done, err = p.run(ctx, func(m jetstream.Msg, seq uint64) (bool, error) {
			if seq >= end {
				return false, errPageFull
			}
			var e events.Event
			if json.Unmarshal(m.Data(), &e) != nil || incomingOutcomes[e.Type] == "" {
				return false, nil
			}
			if h, err := events.DecodeHappening(&e); err == nil && h.Cause != nil {
				found = append(found, storedIncoming{events.IncomingSummary{ID: e.Subject, ReceivedAt: e.Time.UTC(), Cause: *h.Cause, Outcome: incomingOutcomes[e.Type], Runs: h.Runs}, seq})
			}
			return true, nil
		})
		err = cmp.Or(err, ctx.Err())
	}
	if errors.Is(err, errPageFull) {
		err = nil
	}
	return found, err
}

// loadIncomingRecords returns the records of the event that a ShowIncoming request names.
func (s *Service) loadIncomingRecords(ctx context.Context, who Principal, name string) ([]journal.Entry, error) {
	limit := maxIncomingSearch
	if name == events.LatestIncoming {
		limit = 1
	}
	recent, err := s.listIncoming(ctx, who, events.ListIncoming{Limit: limit})
	if err != nil {
		return nil, err
	}
	id, since := name, time.Time{}
	if i := slices.IndexFunc(recent.Events, func(e events.IncomingSummary) bool {
		return name == events.LatestIncoming || e.ID == name || e.Cause.ID == name
	}); i >= 0 {
		id, since = recent.Events[i].ID, recent.Events[i].ReceivedAt
	} else if name == events.LatestIncoming {
		return nil, notFoundErrorf(events.MissingEvent, "no event has arrived in the last seven days")
	}
	var list []journal.Entry
	if !since.IsZero() || len(id) == len(record.Derive()) {
		list, err = audit.History(ctx, s.o.Journal, s.o.Audit, record.Event, id, since)
	}
	if err == nil && len(list) == 0 {
		err = notFoundErrorf(events.MissingEvent, "event %q not found; penstock events list shows recent events", name)
	}
	return list, err
}

func (s *Service) showIncoming(ctx context.Context, who Principal, req events.ShowIncoming) (*events.IncomingEvent, error) {
	list, err := s.loadIncomingRecords(ctx, who, req.Event)
	if err != nil {
		return nil, err
	}
	first, err := record.Decode(list[0].Data)
	if err != nil {
		return nil, err
	}
	if first.V != 1 {
		return nil, notFoundErrorf(events.MissingEvent, "the content of event %s is no longer stored", first.ID)
	}
	out := &events.IncomingEvent{ID: first.ID, ReceivedAt: time.UnixMilli(first.T).UTC(), Publisher: first.In.By, Triggers: []events.TriggerResult{}}
	if err := setIncomingOutcome(out, list); err != nil {
		return nil, err
	}
	var ev events.Event
	if first.In.Bad != "" || json.Unmarshal(first.In.Event, &ev) != nil {
		return out, nil // Reasons explains why the event is invalid
	}
	cat := s.o.Definitions.Current()
	if !req.Current {
		if cat, err = s.o.Definitions.ByDigest(first.Catalog); err != nil {
			return nil, err
		}
	}
	if req.Workflow != "" && cat.Workflows[req.Workflow] == nil {
		return nil, notFoundErrorf(events.MissingWorkflow, "workflow %q not found in the definitions that apply to this event", req.Workflow)
	}
	scope := env.Scope(&ev, first.T)
	out.Fields, _ = scope["event"].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(cat.Workflows)) {
		if req.Workflow == "" || req.Workflow == name {
			out.Triggers = append(out.Triggers, env.ExplainTriggers(cat, cat.Workflows[name], first.In, &ev, scope)...)
		}
	}
	truncatePartValues(out.Triggers)
	return out, nil
}

// setIncomingOutcome copies the last reported outcome from an event's records. It changes
// if a run that a trigger requested does not start.
func setIncomingOutcome(out *events.IncomingEvent, list []journal.Entry) error {
	for _, entry := range list {
		r, err := record.Decode(entry.Data)
		if err != nil {
			return err
		}
		for _, e := range r.Events {
			if outcome := incomingOutcomes[e.Type]; outcome != "" && e.Data.Cause != nil {
				out.Outcome, out.Cause, out.Runs, out.Reasons = outcome, *e.Data.Cause, e.Data.Runs, e.Data.Reasons
			}
		}
	}
	return nil
}

// truncatePartValues replaces long values in conditions with the start of their JSON.
func truncatePartValues(all []events.TriggerResult) {
	for _, r := range all {
		for i, part := range r.When {
			if text, err := json.Marshal(part.Value); err == nil && len(text) > maxPartValueBytes {
				r.When[i].Value = render.TruncateBytes(string(text), maxPartValueBytes)
			}
		}
	}
}
