package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/penstock-cd/penstock/events"
)

// problem is an RFC 9457 error response. Programs should use Code, which is stable;
// Detail is for humans.
type problem struct {
	Type        string              `json:"type" doc:"Always about:blank. Use status and code to identify the problem." example:"about:blank"`
	Title       string              `json:"title" doc:"The HTTP status text." example:"Conflict"`
	Status      int                 `json:"status" doc:"The HTTP status." example:"409"`
	Detail      string              `json:"detail" doc:"A readable description of what happened and what to do." example:"the run has finished"`
	Code        string              `json:"code" doc:"A stable, machine-readable error code." enum:"invalid,not_found,conflict,denied,full,stopped,internal,busy,unauthenticated" example:"conflict"`
	RequestID   string              `json:"requestId" doc:"The X-Request-Id of the request, which also appears in the server's log." example:"01976b3e-9d1c-7000-8000-4f6a51f0a9c2"`
	Record      int64               `json:"record,omitempty" doc:"Number of the run's record that contains the rejection, if it was recorded." example:"14"`
	Errors      []*huma.ErrorDetail `json:"errors,omitempty" doc:"The individual validation errors."`
	Secrets     []string            `json:"secrets,omitempty" doc:"Missing secret inputs. Send the request again with them." example:"[\"password\"]"`
	InputErrors []events.InputError `json:"inputErrors,omitempty" doc:"For a rejected start, the problem with each input."`
	Missing     string              `json:"missing,omitempty" doc:"For not_found, the kind of object that does not exist, such as run, workflow or environment." example:"run"`
	Applied     *events.Applied     `json:"applied,omitempty" doc:"For POST /v1/definitions, the result for each document. Valid documents were applied."`

	header http.Header // additional response headers
}

// Error codes that exist only over HTTP.
const (
	codeBusy            = "busy"            // retry after Retry-After
	codeUnauthenticated = "unauthenticated" // the token is missing or unknown
)

func (p *problem) Error() string { return p.Detail }

// withHeader adds a header to the response.
func (p *problem) withHeader(name, value string) *problem {
	if p.header == nil {
		p.header = http.Header{}
	}
	p.header.Set(name, value)
	return p
}

// withRetryAfter sets the Retry-After header.
func (p *problem) withRetryAfter(seconds int) *problem {
	return p.withHeader("Retry-After", strconv.Itoa(seconds))
}

const problemMediaType = "application/problem+json"

func newProblem(status int, code, detail string) *problem {
	return &problem{Type: "about:blank", Title: http.StatusText(status), Status: status, Code: code, Detail: detail}
}

// write sends p as the response to r.
func (p *problem) write(w http.ResponseWriter, r *http.Request) {
	p.RequestID = requestID(r.Context())
	maps.Copy(w.Header(), p.header)
	if isBrowserRequest(r) {
		p.writePage(w)
		return
	}
	w.Header().Set("Content-Type", problemMediaType)
	w.WriteHeader(p.Status)
	json.NewEncoder(w).Encode(p) // fails only if the client disconnected
}

// errorCodes maps each error code to its HTTP status and description. A table in
// docs/http.md is generated from it.
var errorCodes = map[string]struct {
	status      int
	description string
}{
	events.CodeInvalid:  {http.StatusUnprocessableEntity, "the request is invalid; `errors` or `inputErrors` lists each problem. Malformed requests get 400, 405, 413 or 415"},
	codeUnauthenticated: {http.StatusUnauthorized, "the token is missing, unknown, revoked or expired; `detail` says what to do"},
	events.CodeDenied:   {http.StatusForbidden, "permission denied. If the denial was recorded, `record` has its number"},
	events.CodeNotFound: {http.StatusNotFound, "an object was not found; `missing` has its kind, such as `run`"},
	events.CodeConflict: {http.StatusConflict, "already finished or decided, or changed since it was shown"},
	events.CodeInternal: {http.StatusInternalServerError, "the server's log has the error under this `requestId`"},
	codeBusy:            {http.StatusServiceUnavailable, "nothing was recorded; retry after `Retry-After` with the same key"},
	events.CodeStopped:  {http.StatusServiceUnavailable, "the records of the run's partition are damaged; contact an administrator"},
	events.CodeFull:     {http.StatusInsufficientStorage, "the store is full; reads still work"},
}

// StatusOf returns the HTTP status for a rejected or failed request.
func StatusOf(a events.Answer) int {
	switch known, ok := errorCodes[cmp.Or(a.Code, events.CodeConflict)]; {
	case a.Status == events.StatusBusy:
		return http.StatusServiceUnavailable
	case ok:
		return known.status
	}
	return http.StatusInternalServerError
}

// Values of the Retry-After header, in seconds.
const (
	retryAfterBusy = 1
	retryAfterFull = 30 // an operator has to free space
)

// problemFromAnswer converts a service response to a problem, or returns nil if it
// is a success.
func (s *server) problemFromAnswer(ctx context.Context, verb string, a events.Answer) error {
	var p *problem
	switch a.Status {
	case events.StatusApplied, events.StatusAlready:
		return nil
	case events.StatusBusy:
		p = newProblem(http.StatusServiceUnavailable, codeBusy, cmp.Or(a.Reason, "the engine is busy; retry with the same Idempotency-Key"))
		return p.withRetryAfter(max(retryAfterBusy, int((a.RetryAfter+999)/1000)))
	case events.StatusStale:
		p = newProblem(http.StatusConflict, events.CodeConflict, cmp.Or(a.Reason, "the request refers to something that has since changed"))
	case events.StatusRefused:
		p = problemForCode(cmp.Or(a.Code, events.CodeConflict), a.Reason)
	default:
		p = problemForCode(a.Code, a.Reason)
	}
	if p.Status == http.StatusInternalServerError {
		s.o.Log.Error("a request failed", "verb", verb, "reason", a.Reason, "request", requestID(ctx))
		p.Detail = "internal error; see the server's log for request " + requestID(ctx)
	}
	p.Record, p.Missing = a.Record, a.Missing()
	if invalid := a.InputErrors(); invalid != nil {
		p.InputErrors = invalid.Errors
	}
	var needed events.SecretsNeeded
	if len(a.Result) > 0 && json.Unmarshal(a.Result, &needed) == nil {
		p.Secrets = needed.Secrets
	}
	return p
}

func problemForCode(code, reason string) *problem {
	if _, known := errorCodes[code]; !known {
		code = events.CodeInternal
	}
	status := errorCodes[code].status
	p := newProblem(status, code, cmp.Or(reason, http.StatusText(status)))
	if status == http.StatusInsufficientStorage {
		p.withRetryAfter(retryAfterFull)
	}
	return p
}

// validationProblem returns the problem for an invalid request. It omits the values,
// which may be large or secret.
func validationProblem(status int, errs []error) *problem {
	p := newProblem(status, events.CodeInvalid, "")
	var all []string
	for _, err := range errs {
		if e, ok := errors.AsType[*huma.ErrorDetail](err); ok {
			p.Errors = append(p.Errors, &huma.ErrorDetail{Message: e.Message, Location: e.Location})
			all = append(all, e.Location+": "+e.Message)
		}
	}
	p.Detail = "invalid request: " + strings.Join(all, "; ")
	return p
}
