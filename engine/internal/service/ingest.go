package service

import (
	"context"
	"encoding/json"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/intake"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// publishEvent accepts an event from a user or a program without a publisher
// credential. It is stored under the caller's authenticated name.
func (s *Service) publishEvent(ctx context.Context, who Principal, event json.RawMessage) (a events.Answer, err error) {
	if err := s.requirePermission(who, workflows.ActEventSend, workflows.Resource{}); err != nil {
		return a, err
	}
	ev, err := events.Parse(nil, event)
	if err != nil {
		return a, requestErrorf(events.CodeInvalid, "%v", err)
	}
	err = s.Ingest(ctx, intake.PersonPrefix+who.Name, ev)
	if cat := s.o.Definitions.Current(); err == nil && !cat.Permits(s.principalRoles(who, cat), workflows.ActEventSend, workflows.Resource{}) {
		s.auditOncePerDay(ctx, who, events.VerbPublish, emptyRequest{}) // record that the user published without an explicit permission; see listBroadPermissions
	}
	return events.Answer{Status: events.StatusApplied}, err
}

// Ingest stores an event for the router. Duplicates are processed once.
func (s *Service) Ingest(ctx context.Context, publisher string, ev *events.Event) error {
	if err := ev.Validate(); err != nil {
		return requestErrorf(events.CodeInvalid, "event %q: %v", ev.ID, err)
	}
	p, err := json.Marshal(ev)
	if err != nil {
		return requestErrorf(events.CodeInvalid, "event %q: %v", ev.ID, err)
	}
	if len(p) > events.MaxEventSize {
		return requestErrorf(events.CodeInvalid, "event %q is %d bytes in structured JSON, but the limit is %d", ev.ID, len(p), events.MaxEventSize)
	}
	m := &nats.Msg{Subject: events.IngressSubject(events.DefaultTenant, publisher, ev.Subject, ev.Type), Data: p,
		Header: nats.Header{"Content-Type": {events.ContentType}}}
	m.Header.Set(jetstream.MsgIDHeader, events.MessageID(events.DefaultTenant, publisher+"\x00"+ev.Source, ev.ID))
	ack, err := s.extJS.PublishMsg(ctx, m)
	if err == nil && ack.Duplicate {
		// The server deduplicates by ID alone, and another sender may have used this ID.
		// Publishing without it guarantees that the event is stored; a true duplicate is
		// detected when it is recorded.
		m.Header.Del(jetstream.MsgIDHeader)
		_, err = s.extJS.PublishMsg(ctx, m)
	}
	return s.wrapStoreFull("the event was not stored", err)
}
