package webhook

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// ErrTooLarge means that a body exceeds the maximum event size.
var ErrTooLarge = fmt.Errorf("the body exceeds the event size limit of %d KiB; send a URL instead of large content", events.MaxEventSize>>10)

// ReadStandard parses a Standard Webhooks request. A CloudEvent is accepted
// unchanged, except that the publisher's name is prepended to a source that does
// not start with it. Other JSON is wrapped in an event whose type is the
// publisher's name followed by the body's own type.
func ReadStandard(publisher string, header http.Header, body []byte) (*events.Event, error) {
	if len(body) > events.MaxEventSize {
		return nil, ErrTooLarge
	}
	var envelope struct {
		Spec string `json:"specversion"`
		Type any    `json:"type"`
		Time any    `json:"timestamp"`
	}
	err := json.Unmarshal(body, &envelope)
	if envelope.Spec != "" || header.Get("Ce-Specversion") != "" {
		e, err := events.Parse(header, body)
		if err == nil && !events.SourceOf(publisher, e.Source) {
			e.Source = publisher + "/" + strings.TrimPrefix(e.Source, "/")
		}
		return e, err
	}
	if err != nil {
		return nil, fmt.Errorf("the body is not a JSON object: %w", err)
	}
	id := header.Get("Webhook-Id")
	if id == "" {
		return nil, errors.New("the Webhook-Id header is missing; it is required to detect duplicate messages")
	}
	e := &events.Event{ID: id, Source: publisher, Type: publisher, DataContentType: "application/json", Data: body}
	if own, _ := envelope.Type.(string); own != "" {
		e.Type += "." + own
	}
	if seconds, err := strconv.ParseInt(header.Get("Webhook-Timestamp"), 10, 64); err == nil {
		e.Time = time.Unix(seconds, 0).UTC()
	}
	// Prefer the event's time from the body, because the header has only the time of
	// this delivery attempt.
	if text, _ := envelope.Time.(string); !parseTime(text).IsZero() {
		e.Time = parseTime(text).UTC()
	}
	return e, e.Validate()
}
