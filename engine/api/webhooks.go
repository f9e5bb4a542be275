package api

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"reflect"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/penstock-cd/penstock/events"
)

// Webhooks receives the webhooks that external services send to connections. The
// engine implements it.
type Webhooks interface {
	// Admit returns the size limit for a request's body, or an error if the request is
	// rejected without reading it.
	Admit(connection string, header http.Header) (limit int64, err error)
	// Take handles a request. The result is sent as JSON; nil means an empty body.
	Take(ctx context.Context, connection string, r Webhook) (result any, err error)
}

// Webhook is a request from an external service.
type Webhook struct {
	Header http.Header
	Query  url.Values
	Body   []byte
}

// Accepted returns the response that reports n stored events.
func Accepted(n int) any { return accepted{n} }

// webhookRoute receives the webhooks of a connection. It is authenticated by a
// signature.
const webhookRoute = "POST /v1/webhooks/{connection}"

// Concurrent large webhooks are limited, because the sender is not authenticated
// until the whole body is read, and Git providers send up to 25 MB.
const (
	largeWebhookThreshold      = 1 << 20
	maxConcurrentLargeWebhooks = 4
)

func (s *server) serveConnectionWebhook(w http.ResponseWriter, r *http.Request) {
	result, err := s.dispatchWebhook(w, r)
	if err != nil {
		writeError(w, r, s.webhookProblem(r, err))
		return
	}
	if result == nil {
		return
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(result) // fails only if the client disconnected
}

func (s *server) dispatchWebhook(w http.ResponseWriter, r *http.Request) (any, error) {
	name := r.PathValue("connection")
	if s.o.Webhooks == nil {
		return nil, newProblem(http.StatusNotFound, events.CodeNotFound, "this server has no connections")
	}
	limit, err := s.o.Webhooks.Admit(name, r.Header)
	if err != nil {
		return nil, err
	}
	if r.ContentLength > limit {
		return nil, bodyTooLarge(limit)
	}
	if r.ContentLength < 0 || r.ContentLength > largeWebhookThreshold {
		select {
		case s.largeWebhookSlots <- struct{}{}:
			defer func() { <-s.largeWebhookSlots }()
		case <-time.After(readTimeout / 2):
			return nil, newProblem(http.StatusServiceUnavailable, codeBusy, "too many concurrent large requests").withRetryAfter(retryAfterBusy)
		}
	}
	body, err := readLimitedBody(w, r, limit)
	if err != nil {
		return nil, err
	}
	return s.o.Webhooks.Take(r.Context(), name, Webhook{r.Header, r.URL.Query(), body})
}

// webhookProblem converts the error from a webhook to a problem. Transient errors
// get 503, which makes some services retry.
func (s *server) webhookProblem(r *http.Request, err error) error {
	if p, ok := errors.AsType[*problem](err); ok {
		return p
	}
	coded, ok := errors.AsType[interface {
		error
		Code() string
	}](err)
	if !ok || coded.Code() == events.CodeFull {
		s.o.Log.Error("could not store an event from a webhook", "connection", r.PathValue("connection"), "error", err, "request", requestID(r.Context()))
		return newProblem(http.StatusServiceUnavailable, codeBusy, "the event was not stored; send it again: "+err.Error()).withRetryAfter(retryAfterFull)
	}
	if coded.Code() == events.CodeInvalid {
		return badRequestf("%v", err)
	}
	p := problemForCode(coded.Code(), coded.Error())
	if p.Status == http.StatusUnauthorized {
		p.withHeader("WWW-Authenticate", "Signature")
	}
	return p
}

// webhookOperation describes webhookRoute.
func webhookOperation(schemas huma.Registry) *huma.Operation {
	op := newOpenAPIOperation(schemas, "receive-webhook", webhookRoute, "Receive a webhook from a Git provider",
		"Receives what a Git provider or another service sends to its connection. Pushes, merges, tags, releases, comments and finished CI runs become events, once per delivery. Instead of a bearer token, it requires the service's signature, made with the connection's secret. After a 503, send the request again.", 404)
	op.Security = []map[string][]string{{}}
	op.Parameters = []*huma.Param{
		{Name: "connection", In: "path", Required: true, Description: "Name of the connection.", Schema: &huma.Schema{Type: "string"}, Example: "github"},
		{Name: "X-Hub-Signature-256", In: "header", Description: "sha256= followed by the hex-encoded HMAC-SHA256 of the body. Other services use their own headers.", Schema: &huma.Schema{Type: "string"}, Example: "sha256=2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae"},
	}
	op.RequestBody = &huma.RequestBody{Required: true, Description: "At most 25 MiB from a Git provider, and 256 KiB from other services.", Content: map[string]*huma.MediaType{
		"application/json": {Schema: &huma.Schema{Description: "The service's payload."}, Example: map[string]any{"ref": "refs/heads/main"}}}}
	op.Responses["200"] = &huma.Response{Description: "The delivery was stored or ignored.", Content: map[string]*huma.MediaType{
		"application/json": {Schema: schemas.Schema(reflect.TypeFor[accepted](), true, "Accepted"), Example: accepted{1}}}}
	for _, status := range []string{"415", "422"} {
		delete(op.Responses, status)
	}
	return op
}
