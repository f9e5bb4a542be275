package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Media type and limits of event batches.
const (
	batchMediaType = "application/cloudevents-batch+json"
	maxBatchBytes  = 1 << 20 // each event also has the size limit of a single event
	maxBatchEvents = 500
)

// accepted is the number of events that were stored.
type accepted struct {
	Accepted int `json:"accepted" doc:"Number of events that were stored. By default, they are on disk." example:"1"`
}

// receiveEvents accepts one CloudEvent in structured or binary mode, or a batch. It
// validates a whole batch before it stores any event. If storing fails partway,
// resending the batch stores the rest, because events are deduplicated by source and
// ID.
func (s *server) receiveEvents(w http.ResponseWriter, r *http.Request) {
	list, err := readEvents(w, r)
	if err != nil {
		writeError(w, r, err)
		return
	}
	for i, ev := range list {
		if err := s.storeEvent(r, ev); err != nil {
			if p, ok := errors.AsType[*problem](err); ok && len(list) > 1 {
				p.Detail = fmt.Sprintf("stored %d of %d events before an error: %s", i, len(list), p.Detail)
			}
			writeError(w, r, err)
			return
		}
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusAccepted)
	json.NewEncoder(w).Encode(accepted{len(list)}) // fails only if the client disconnected
}

// serveHandshake responds to the validation request of the CloudEvents webhook
// specification. Sending events still requires a token.
func (s *server) serveHandshake(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Allow", "GET, POST, OPTIONS")
	if origin := r.Header.Get("WebHook-Request-Origin"); origin != "" {
		w.Header().Set("WebHook-Allowed-Origin", origin)
		w.Header().Set("WebHook-Allowed-Rate", "*")
	}
	w.WriteHeader(http.StatusOK)
}

// writeError sends err as a problem response.
func writeError(w http.ResponseWriter, r *http.Request, err error) {
	p, ok := errors.AsType[*problem](err)
	if !ok {
		p = newProblem(http.StatusInternalServerError, events.CodeInternal, err.Error())
	}
	p.write(w, r)
}

func badRequestf(format string, args ...any) error {
	return newProblem(http.StatusBadRequest, events.CodeInvalid, fmt.Sprintf(format, args...))
}

func eventTooLargef(format string, args ...any) error {
	return newProblem(http.StatusRequestEntityTooLarge, events.CodeInvalid,
		fmt.Sprintf(format, args...)+"; store large content elsewhere and put its URL in the event").withHeader("Connection", "close")
}

// readEvents reads the events of a request and checks that each is valid, within the
// size limit, and from a source that the caller may publish for.
func readEvents(w http.ResponseWriter, r *http.Request) ([]*events.Event, error) {
	media, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil && r.Header.Get("Content-Type") != "" {
		return nil, badRequestf("invalid Content-Type header: %v", err)
	}
	limit := int64(events.MaxEventSize)
	if media == batchMediaType {
		limit = maxBatchBytes
	}
	http.NewResponseController(w).SetReadDeadline(time.Now().Add(readTimeout)) // if unsupported, the server's timeouts apply
	p, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return nil, eventTooLargef("the body is larger than %d bytes", limit)
	}
	if err != nil {
		return nil, badRequestf("cannot read the request body: %v", err)
	}
	list, err := parseEvents(media, r.Header, p)
	if err != nil {
		return nil, err
	}
	who := callerFromContext(r.Context())
	for _, ev := range list {
		if stored, err := json.Marshal(ev); err != nil {
			return nil, badRequestf("event %q: %v", ev.ID, err)
		} else if len(stored) > events.MaxEventSize {
			return nil, eventTooLargef("event %q is %d bytes in structured JSON, but the limit is %d", ev.ID, len(stored), events.MaxEventSize)
		}
		if who.Kind == bus.KindPublisher && !events.SourceOf(who.Name, ev.Source) {
			return nil, newProblem(http.StatusForbidden, events.CodeDenied,
				fmt.Sprintf("event %q has source %q, but this token may publish only for %q", ev.ID, ev.Source, who.Name))
		}
	}
	return list, nil
}

func parseEvents(media string, header http.Header, p []byte) ([]*events.Event, error) {
	if strings.HasPrefix(media, "application/cloudevents") && media != events.ContentType && media != batchMediaType {
		return nil, newProblem(http.StatusUnsupportedMediaType, events.CodeInvalid, "unsupported media type "+media+"; send "+events.ContentType)
	}
	if media != batchMediaType {
		ev, err := events.Parse(header, p)
		if err != nil {
			return nil, badRequestf("%v", err)
		}
		return []*events.Event{ev}, nil
	}
	var raw []json.RawMessage
	if err := events.DecodeJSON(p, &raw); err != nil {
		return nil, badRequestf("a batch must be a JSON array of CloudEvents: %v", err)
	}
	if len(raw) > maxBatchEvents {
		return nil, eventTooLargef("the batch has %d events, but the limit is %d", len(raw), maxBatchEvents)
	}
	list := make([]*events.Event, len(raw))
	for i, one := range raw {
		ev, err := events.Parse(nil, one)
		if err != nil {
			return nil, badRequestf("event %d of the batch is invalid, so nothing was stored: %v", i, err)
		}
		list[i] = ev
	}
	return list, nil
}

// storeEvent stores one event. A publisher's event is stored directly; a user's goes
// through the service's permission check.
func (s *server) storeEvent(r *http.Request, ev *events.Event) error {
	who := callerFromContext(r.Context())
	if who.Kind != bus.KindPublisher {
		_, err := s.callService(r.Context(), events.VerbPublish, ev)
		return err
	}
	if err := s.o.Service.Ingest(r.Context(), who.Name, ev); err != nil {
		if coded, ok := errors.AsType[interface {
			error
			Code() string
		}](err); ok {
			return problemForCode(coded.Code(), coded.Error())
		}
		s.o.Log.Error("could not store an event from the webhook", "publisher", who.Name, "error", err, "request", requestID(r.Context()))
		return newProblem(http.StatusServiceUnavailable, codeBusy, "the event was not stored; send it again: "+err.Error()).withRetryAfter(retryAfterBusy)
	}
	return nil
}
