package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/google/uuid"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/sheet"
)

// operation is the HTTP form of a service operation. Its parameters and body are
// merged into the single JSON object that the service reads.
type operation struct {
	service.Operation
	service.Route
	params            []*huma.Param // path and query parameters
	body              *huma.Schema  // nil if there is no body
	hasIdempotencyKey bool          // the Idempotency-Key header supplies the request ID
	schemas           huma.Registry
}

const idempotencyHeader = "Idempotency-Key"

// maxIdempotencyKeyLen is the maximum number of characters in an idempotency key.
var maxIdempotencyKeyLen = 100

var idempotencyKeySchema = func() *huma.Schema {
	s := &huma.Schema{Type: huma.TypeString, MaxLength: &maxIdempotencyKeyLen}
	s.PrecomputeMessages()
	return s
}()

// Size limits for request bodies.
const (
	maxBodyBytes        = 1 << 20
	maxDefinitionsBytes = 8 << 20
)

// reportPageTimeout is how long one page of an audit report may take.
const reportPageTimeout = 10 * time.Second

// outcome is the response to a successful command.
type outcome struct {
	Status string `json:"status" enum:"applied,already" doc:"Whether the command was recorded by this request or by an earlier one." example:"applied"`
	Record int64  `json:"record" doc:"Number of the run's record that contains the command." example:"14"`
}

// callService calls the service on behalf of the caller in ctx. Errors are of type
// *problem.
func (s *server) callService(ctx context.Context, verb string, req any) (events.Answer, error) {
	body, err := json.Marshal(req)
	if err != nil {
		return events.Answer{}, newProblem(http.StatusUnprocessableEntity, events.CodeInvalid, err.Error())
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	a := s.o.Service.Handle(ctx, callerFromContext(ctx).Principal, verb, body)
	return a, s.problemFromAnswer(ctx, verb, a)
}

// callAndDecode calls the service and decodes the result as a T.
func callAndDecode[T any](ctx context.Context, s *server, verb string, req any) (T, error) {
	var result T
	a, err := s.callService(ctx, verb, req)
	if err != nil {
		return result, err
	}
	if err := events.DecodeJSON(a.Result, &result); err != nil {
		return result, s.problemFromAnswer(ctx, verb, events.Answer{Status: events.StatusError, Code: events.CodeInternal, Reason: err.Error()})
	}
	return result, nil
}

// operationHandler returns the HTTP handler of an operation.
func (s *server) operationHandler(o *operation) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := s.serveOperation(w, r, o); err != nil {
			writeError(w, r, err)
		}
	}
}

func (s *server) serveOperation(w http.ResponseWriter, r *http.Request, o *operation) error {
	req, err := o.parseRequest(w, r)
	if err != nil {
		return err
	}
	a, err := s.callService(r.Context(), o.Verb, req)
	if o.Waits { // the token may have expired during the wait
		if p := s.recheckToken(r.Context()); p != nil {
			return p
		}
	}
	if err != nil {
		return err
	}
	h, status := w.Header(), http.StatusOK
	h.Set("Content-Type", "application/json")
	if key, ok := req["id"].(string); ok {
		h.Set(idempotencyHeader, key)
	}
	result := a.Result
	if o.isCommand() {
		if result, err = json.Marshal(outcome{a.Status, a.Record}); err != nil {
			return err
		}
	}
	if o.startsRun() {
		var run events.RunView
		if err := json.Unmarshal(result, &run); err != nil {
			return err
		}
		status = http.StatusCreated
		h.Set("Location", service.BasePath(s.o.URL)+"/v1/runs/"+url.PathEscape(run.ID))
	}
	if form := resultRenderers[o.Verb]; form != nil {
		if result, err = form(h, r.Header.Get("Accept"), result); err != nil {
			return err
		}
	}
	w.WriteHeader(status)
	w.Write(result) // fails only if the client disconnected
	if h.Get("Content-Type") == "application/json" {
		w.Write([]byte("\n")) // end with a newline for readability in a terminal
	}
	return nil
}

// parseRequest builds the service request from an HTTP request. It reports all
// validation errors together.
func (o *operation) parseRequest(w http.ResponseWriter, r *http.Request) (map[string]any, error) {
	req, validation := map[string]any{}, &huma.ValidateResult{}
	query := r.URL.Query()
	for name := range query {
		if !slices.ContainsFunc(o.params, func(p *huma.Param) bool { return p.In == "query" && p.Name == name }) {
			validation.Errors = append(validation.Errors, &huma.ErrorDetail{Location: "query." + name, Message: "unknown query parameter"})
		}
	}
	for _, p := range o.params {
		text := query.Get(p.Name)
		if p.In == "path" {
			text = r.PathValue(p.Name)
		}
		if v := o.parseParam(p, text, validation); v != nil {
			req[p.Name] = v
		}
	}
	if o.hasIdempotencyKey {
		key := r.Header.Get(idempotencyHeader)
		if o.validateValue(idempotencyKeySchema, "header."+idempotencyHeader, key, validation); key == "" {
			key = uuid.NewString()
		}
		req["id"] = key
	}
	if o.body != nil {
		if err := o.readBody(w, r, req, validation); err != nil {
			return nil, err
		}
	}
	if len(validation.Errors) > 0 {
		return nil, validationProblem(http.StatusUnprocessableEntity, validation.Errors)
	}
	return req, o.translateRequest(req)
}

// parseParam parses and validates a parameter. It returns nil if there is no value.
func (o *operation) parseParam(p *huma.Param, text string, validation *huma.ValidateResult) (v any) {
	location := p.In + "." + p.Name
	if text == "" {
		if p.Required {
			validation.Errors = append(validation.Errors, &huma.ErrorDetail{Location: location, Message: "required " + p.In + " parameter is missing"})
		}
		return p.Schema.Default
	}
	var err error
	switch p.Schema.Type {
	case huma.TypeInteger:
		if v, err = strconv.ParseInt(text, 10, 64); errors.Is(err, strconv.ErrRange) {
			v, err = strconv.ParseUint(text, 10, 64)
		}
	case huma.TypeBoolean:
		v, err = strconv.ParseBool(text)
	default:
		v = text
	}
	if err != nil {
		validation.Errors = append(validation.Errors, &huma.ErrorDetail{Location: location, Message: "invalid " + p.Schema.Type})
		return nil
	}
	o.validateValue(p.Schema, location, v, validation)
	return v
}

func (o *operation) validateValue(schema *huma.Schema, location string, v any, validation *huma.ValidateResult) {
	huma.Validate(o.schemas, schema, huma.NewPathBuffer([]byte(location), len(location)), huma.ModeWriteToServer, v, validation)
}

// readBody adds the fields of the body to req.
func (o *operation) readBody(w http.ResponseWriter, r *http.Request, req map[string]any, validation *huma.ValidateResult) error {
	limit := int64(maxBodyBytes)
	if o.Verb == events.VerbApply || o.Verb == events.VerbBacktest {
		limit = maxDefinitionsBytes
	}
	p, err := readLimitedBody(w, r, limit)
	if err != nil {
		return err
	}
	needed := len(o.body.Required) > 0
	if len(p) == 0 && needed {
		return badRequestf("a request body is required")
	}
	if len(p) == 0 {
		return nil
	}
	if kind := r.Header.Get("Content-Type"); kind != "" {
		if media, _, err := mime.ParseMediaType(kind); err != nil || media != "application/json" && !strings.HasSuffix(media, "+json") {
			return newProblem(http.StatusUnsupportedMediaType, events.CodeInvalid, "unsupported media type "+kind+"; send application/json")
		}
	}
	var body any
	if err = events.DecodeJSON(p, &body); err == nil {
		err = events.KeysOnce(p)
	}
	if err != nil {
		return validationProblem(http.StatusBadRequest, []error{&huma.ErrorDetail{Location: "body", Message: err.Error()}})
	}
	if body == nil && !needed {
		return nil
	}
	o.validateValue(o.body, "body", body, validation)
	if members, ok := body.(map[string]any); ok {
		maps.Copy(req, members)
	}
	return nil
}

// translateRequest converts the fields whose HTTP form differs from their form on
// the bus.
func (o *operation) translateRequest(req map[string]any) (err error) {
	if wait, ok := req["wait"].(int64); ok {
		req["waitMs"] = wait * 1000
		delete(req, "wait")
	}
	if o.Decision != "" {
		req["decision"] = o.Decision
		for name, v := range req { // only a nonzero notBefore defers an approval; some clients always send the field
			text, _ := v.(string)
			if at, _ := time.Parse(time.RFC3339, text); strings.EqualFold(name, "notBefore") && !at.IsZero() {
				req["decision"] = events.Defer
			}
		}
	}
	text := func(name string) string { s, _ := req[name].(string); return s }
	var from, to time.Time
	switch o.Verb {
	case events.VerbAuditReport:
		req["waitMs"] = reportPageTimeout.Milliseconds()
		fallthrough
	case events.VerbAuditLog, events.VerbAuditDefinitions:
		from, to, err = events.Period(text("from"), text("to"))
	case events.VerbMeasures, events.VerbBacktest:
		from, to, err = events.Since(text("since"), text("until"), time.Now())
		delete(req, "since")
		delete(req, "until")
	default:
		return nil
	}
	if err != nil {
		return newProblem(http.StatusUnprocessableEntity, events.CodeInvalid, err.Error())
	}
	req["from"], req["to"] = from, to
	return nil
}

// readLimitedBody reads a request body of at most limit bytes.
func readLimitedBody(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	http.NewResponseController(w).SetReadDeadline(time.Now().Add(readTimeout)) // if unsupported, the server's timeouts apply
	p, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return nil, bodyTooLarge(limit)
	}
	if err != nil {
		return nil, badRequestf("cannot read the request body: %v", err)
	}
	return p, nil
}

func bodyTooLarge(limit int64) error {
	return newProblem(http.StatusRequestEntityTooLarge, events.CodeInvalid, fmt.Sprintf("the body is larger than %d bytes", limit)).withHeader("Connection", "close")
}

// resultRenderers converts the results of some verbs to their HTTP representation.
var resultRenderers = map[string]func(h http.Header, accept string, result []byte) ([]byte, error){
	events.VerbApply: renderApplyResult, events.VerbDrawing: renderSVG, events.VerbMeasures: renderMeasuresCSV,
}

// renderApplyResult returns a problem if any definition was rejected, so that
// clients do not mistake the response for a success. The problem includes the result
// for each definition.
func renderApplyResult(_ http.Header, _ string, result []byte) ([]byte, error) {
	var applied events.Applied
	if err := json.Unmarshal(result, &applied); err != nil {
		return nil, err
	}
	if len(service.Serious(&applied)) == 0 {
		return result, nil
	}
	bad := newProblem(http.StatusUnprocessableEntity, events.CodeInvalid, cmp.Or(applied.Text, "some definitions are invalid"))
	bad.Applied = &applied
	return nil, bad
}

const (
	svgType = "image/svg+xml"
	csvType = "text/csv"
)

func renderSVG(h http.Header, _ string, result []byte) ([]byte, error) {
	var d events.Drawing
	h.Set("Content-Type", svgType)
	h.Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'self'")
	err := json.Unmarshal(result, &d)
	return []byte(d.SVG), err
}

// renderMeasuresCSV returns DORA metrics as CSV if the client accepts it.
func renderMeasuresCSV(h http.Header, accept string, result []byte) ([]byte, error) {
	if !strings.Contains(accept, csvType) {
		return result, nil
	}
	var m events.Measures
	if err := json.Unmarshal(result, &m); err != nil {
		return nil, err
	}
	var b bytes.Buffer
	h.Set("Content-Type", csvType+"; charset=utf-8")
	err := sheet.Measures(&b, m)
	return b.Bytes(), err
}
