package api

import (
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/penstock-cd/penstock/engine/internal/index/flags"
	"github.com/penstock-cd/penstock/events"
)

// flagChangesRoute streams a notification whenever flags change. Web pages evaluate all
// flags once, and would otherwise not see a change until the next page load.
// Browsers send no token to this route, so its URL contains a ticket that is valid
// for nothing else.
const flagChangesRoute = "GET /flags/{environment}/changes"

const (
	maxFlagStreams   = 10_000           // limit on concurrent streams; further pages get no change notifications
	flagPollInterval = time.Second      // how often a stream checks for changes
	maxEvaluationAge = 10 * time.Second // maximum expected delay between a page's flag evaluation and its subscription
)

// Tickets issues and checks the tickets with which clients subscribe to flag
// changes.
type Tickets interface {
	FlagTicket(client string) string
	ByFlagTicket(ticket string) (events.Principal, bool)
}

// eventStream is an OFREP stream that notifies an application of flag changes.
type eventStream struct {
	Type     string         `json:"type" doc:"Server-sent events." example:"sse"`
	Endpoint streamEndpoint `json:"endpoint" doc:"Address of the stream."`
}

// streamEndpoint is the address of a stream.
type streamEndpoint struct {
	RequestURI string `json:"requestUri" doc:"Path and query, relative to this server."`
}

func (s *server) flagEventStreams(who caller, environment string) []eventStream {
	if s.o.Tickets == nil {
		return nil
	}
	at := fmt.Sprintf("/flags/%s/changes?ticket=%s", url.PathEscape(environment), url.QueryEscape(s.o.Tickets.FlagTicket(who.Name)))
	return []eventStream{{"sse", streamEndpoint{at}}}
}

// streamFlagChanges notifies a page when to evaluate its flags again.
func (s *server) streamFlagChanges(w http.ResponseWriter, r *http.Request) {
	name, ticket := r.PathValue("environment"), r.URL.Query().Get("ticket")
	currentFlags := func() *flags.Set { // returns nil if the client may not read the environment's flags
		if s.o.Tickets == nil {
			return nil
		}
		who, ok := s.o.Tickets.ByFlagTicket(ticket)
		if set := s.o.Flags.In(name); ok && set != nil && set.Fits(who.Environments) {
			return set
		}
		return nil
	}
	set := currentFlags()
	if set == nil {
		newProblem(http.StatusUnauthorized, codeUnauthenticated, "this ticket is not valid for "+name+"; evaluate all flags to get a new one").write(w, r)
		return
	}
	select {
	case s.flagStreamSlots <- struct{}{}:
		defer func() { <-s.flagStreamSlots }()
	default:
		newProblem(http.StatusServiceUnavailable, codeBusy, fmt.Sprintf("too many clients are subscribed to flag changes (limit %d)", maxFlagStreams)).withRetryAfter(retryAfterFull).write(w, r)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/event-stream")
	h.Set("X-Accel-Buffering", "no") // otherwise nginx buffers events
	out, known := &sseWriter{w, http.NewResponseController(w), nil}, r.Header.Get("Last-Event-ID")
	opening := fmt.Sprintf("retry: %d\n\n", reconnectMs)
	if known == "" && time.Since(set.Made) > maxEvaluationAge {
		// Without an ID, a page that reconnects would count as up to date again.
		known, opening = set.Tag, "id: "+set.Tag+"\n"+opening
	}
	poll, beat := time.NewTicker(flagPollInterval), time.NewTicker(s.heartbeatInterval)
	defer poll.Stop()
	defer beat.Stop()
	for err := out.send(opening); err == nil; {
		if set = currentFlags(); set == nil {
			return
		}
		if set.Tag != known {
			known = set.Tag
			err = out.send(fmt.Sprintf("id: %s\ndata: {\"type\":\"refetchEvaluation\",\"etag\":%q}\n\n", known, known))
			continue
		}
		select {
		case <-r.Context().Done():
			return
		case <-poll.C:
		case <-beat.C:
			err = out.send(": the stream is alive\n\n")
		}
	}
}

// flagChangesOperation returns the OpenAPI description of flagChangesRoute.
func flagChangesOperation(schemas huma.Registry) *huma.Operation {
	op := newOpenAPIOperation(schemas, "watch-flags", flagChangesRoute, "Stream feature flag changes (OFREP)",
		"Streams OFREP server-sent events. refetchEvaluation means that flags in the environment have changed. The response that evaluates all flags contains this URL, with a ticket instead of a token.")
	delete(op.Responses, "422")
	op.Security = []map[string][]string{{}}
	op.Parameters = []*huma.Param{
		{Name: "environment", In: "path", Required: true, Description: "Name of the environment.", Schema: &huma.Schema{Type: "string"}, Example: "production"},
		{Name: "ticket", In: "query", Required: true, Description: "The ticket from the response that evaluates all flags.", Schema: &huma.Schema{Type: "string"}, Example: "2c26b46b68ffc68ff99b453c1d304134.web"}}
	op.Responses["200"] = &huma.Response{Description: "The stream.", Content: map[string]*huma.MediaType{"text/event-stream": {Schema: &huma.Schema{Type: "string"},
		Example: "data: {\"type\":\"refetchEvaluation\"}"}}}
	return op
}

// evaluationBody identifies the user for whom flags are evaluated.
type evaluationBody struct {
	Context map[string]any `json:"context" doc:"Attributes of the user. targetingKey identifies the user."`
}
