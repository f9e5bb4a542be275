package bus

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// publishTimeout is how long one attempt waits for the server's acknowledgment.
const publishTimeout = 5 * time.Second

// Publish sends an event. If it returns nil, the event is stored, on disk if the
// server syncs writes (the default). Without a response, it retries until ctx is done;
// retries are deduplicated by source and ID. A *Refusal explains why an event was
// rejected: CodeInvalid, CodeDenied, or CodeFull if the store is temporarily full.
//
// A publisher's credential is limited to one source: the event's source must be the
// credential's name, or start with that name and "/". An empty source defaults to the
// name.
func (c *Conn) Publish(ctx context.Context, event *events.Event) error {
	e := *event
	if c.cred.Kind == KindPublisher {
		e.Source = cmp.Or(e.Source, c.cred.Name)
	}
	if err := e.Validate(); err != nil {
		return invalidError("event %q: %w", e.ID, err)
	}
	body, err := json.Marshal(e)
	if err != nil {
		return invalidError("event %q: %w", e.ID, err)
	}
	if len(body) > events.MaxEventSize {
		return invalidError("event %q is %d bytes, which exceeds the limit of %d; store large content elsewhere and put its URL in the event", e.ID, len(body), events.MaxEventSize)
	}
	if c.cred.Kind != KindPublisher {
		_, err := c.Request(ctx, events.VerbPublish, json.RawMessage(body), nil)
		return err
	}
	if !events.SourceOf(c.cred.Name, e.Source) {
		return &Refusal{Status: events.StatusError, Code: events.CodeDenied,
			Reason: fmt.Sprintf("event %q has source %q, but this credential can publish only as %q", e.ID, e.Source, c.cred.Name)}
	}
	return c.publishIngress(ctx, &e, body)
}

func invalidError(format string, args ...any) error {
	return &Refusal{Status: events.StatusError, Code: events.CodeInvalid, Reason: fmt.Errorf(format, args...).Error()}
}

// errDuplicateInProgress is a cluster's response to a message whose ID belongs to one
// that is not committed yet.
var errDuplicateInProgress = &jetstream.APIError{ErrorCode: 10158}

func (c *Conn) publishIngress(ctx context.Context, e *events.Event, body []byte) error {
	m := &nats.Msg{
		Subject: events.IngressSubject(events.DefaultTenant, c.cred.Name, e.Subject, e.Type),
		Header:  nats.Header{"Content-Type": {events.ContentType}},
		Data:    body,
	}
	m.Header.Set(jetstream.MsgIDHeader, events.MessageID(events.DefaultTenant, e.Source, e.ID))
	pause := newBackoff()
	for {
		ack, err := c.publishOnce(ctx, m)
		switch {
		case err == nil && ack.Duplicate:
			// The server deduplicates by ID, not content, so any earlier message with
			// this ID makes it drop ours. Without the ID the message is always stored,
			// and the engine detects duplicates by source and ID.
			m.Header.Del(jetstream.MsgIDHeader)
			continue
		case err == nil:
			return nil
		case errors.Is(err, errDuplicateInProgress): // an earlier attempt is waiting for a quorum that it may never get, so resend without the ID
			m.Header.Del(jetstream.MsgIDHeader)
		case !isRetryable(err) && !errors.Is(err, jetstream.ErrNoStreamResponse) && StoreErrorOf(err) != StoreNoLeader:
			return explainPublish(e, err)
		}
		if pause.sleep(ctx, 0) != nil {
			return fmt.Errorf("event %q: not acknowledged by %s; it may have been stored, and it is safe to publish it again: %w (last error: %v)",
				e.ID, redactURLs(c.cred.URL), context.Cause(ctx), err)
		}
	}
}

func (c *Conn) publishOnce(ctx context.Context, m *nats.Msg) (*jetstream.PubAck, error) {
	try, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	denied, done := c.denied.subscribe(m.Subject)
	defer done()
	back, done := c.resyncs.subscribe()
	defer done()
	type outcome struct {
		ack *jetstream.PubAck
		err error
	}
	answered := make(chan outcome, 1)
	go func() {
		ack, err := c.js.PublishMsg(try, m, jetstream.WithRetryAttempts(0))
		answered <- outcome{ack, err}
	}()
	select {
	case o := <-answered:
		return o.ack, o.err
	case <-back: // the acknowledgment was lost with the connection
		cancel()
		<-answered
		return nil, errReconnected
	case <-denied:
		cancel()
		<-answered
		return nil, &Refusal{Status: events.StatusError, Code: events.CodeDenied,
			Reason: fmt.Sprintf("cannot publish to %s: this credential (%s %q) does not have permission", m.Subject, c.cred.Kind, c.cred.Name)}
	}
}

func explainPublish(e *events.Event, err error) error {
	var api *jetstream.APIError
	if !errors.As(err, &api) {
		var r *Refusal
		if errors.As(err, &r) {
			return r
		}
		return fmt.Errorf("event %q: %w", e.ID, err)
	}
	switch StoreErrorOf(api) {
	case StoreFull, StoreBusy, StoreInDoubt:
		return &Refusal{Status: events.StatusError, Code: events.CodeFull,
			Reason: fmt.Sprintf("event %q was not stored: the event store is full (%s); check the server's disk space and try again later", e.ID, api.Description)}
	case StoreTooLarge:
		return invalidError("event %q exceeds the server's size limit (%s)", e.ID, api.Description)
	}
	return fmt.Errorf("event %q was not stored: %w", e.ID, err)
}
