package forgeapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/penstock-cd/penstock/events/render"
)

// Busy means that the service is not accepting any requests right now: it is
// unreachable, is rate limiting, or rejects the token.
type Busy struct {
	After time.Duration // minimum delay before a retry, if the service gave one
	Err   error
}

func (b *Busy) Error() string { return b.Err.Error() }
func (b *Busy) Unwrap() error { return b.Err }

// Refused is a permanent error that a retry would not fix.
type Refused struct{ Err error }

func (r *Refused) Error() string { return r.Err.Error() }
func (r *Refused) Unwrap() error { return r.Err }

// Error is an error response from a Git provider.
type Error struct {
	Request string // method and URL
	Status  int
	Message string
	Fields  map[string]string // validation errors, by field name
}

func (e *Error) Error() string {
	text := fmt.Sprintf("%s: %d %s", e.Request, e.Status, cmp.Or(e.Message, http.StatusText(e.Status)))
	for _, name := range slices.Sorted(maps.Keys(e.Fields)) {
		text += "; " + name + ": " + e.Fields[name]
	}
	return text
}

// StatusOf returns the HTTP status of an *Error, or 0 for other errors.
func StatusOf(err error) int {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Status
	}
	return 0
}

// responseError converts an error response to a *Busy if a later request may succeed,
// or a *Refused if this one never will. Other server errors are a plain *Error.
func responseError(r *http.Response, body []byte, token string) error {
	e := &Error{Request: r.Request.Method + " " + r.Request.URL.Redacted(), Status: r.StatusCode}
	e.parseBody(body, token)
	if after, limited := rateLimitDelay(r, e.Message, time.Now()); limited {
		return &Busy{After: after, Err: e}
	}
	switch r.StatusCode {
	case http.StatusUnauthorized, http.StatusProxyAuthRequired, http.StatusRequestTimeout,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return &Busy{Err: e}
	}
	if r.StatusCode >= 500 { // a server error may affect only this request, so do not report the provider as busy
		return e
	}
	return &Refused{Err: e}
}

// rateLimitDelay reports whether the response is a rate limit, and how long to wait.
// GitHub returns 403 for two kinds of rate limits and also for missing permissions.
func rateLimitDelay(r *http.Response, message string, now time.Time) (after time.Duration, limited bool) {
	spent := r.Header.Get("X-RateLimit-Remaining") == "0"
	wait := r.Header.Get("Retry-After")
	switch r.StatusCode {
	case http.StatusTooManyRequests:
	case http.StatusServiceUnavailable:
		if wait == "" {
			return 0, false
		}
	case http.StatusForbidden:
		if !spent && wait == "" && !strings.Contains(strings.ToLower(message), "rate limit") {
			return 0, false
		}
	default:
		return 0, false
	}
	if seconds, err := strconv.Atoi(wait); err == nil {
		return time.Duration(max(seconds, 0)) * time.Second, true
	}
	if at, err := http.ParseTime(wait); err == nil {
		return max(at.Sub(now), 0), true
	}
	reset := cmp.Or(r.Header.Get("X-RateLimit-Reset"), r.Header.Get("RateLimit-Reset"))
	if at, err := strconv.ParseInt(reset, 10, 64); err == nil && (spent || r.Header.Get("RateLimit-Remaining") == "0") {
		return max(time.Unix(at, 0).Sub(now), 0) + time.Second, true
	}
	return time.Minute, true // GitHub recommends waiting a minute if the response gives no delay
}

// parseBody extracts the error details from a response body. Each provider has its own
// format, and proxies respond with HTML.
func (e *Error) parseBody(body []byte, token string) {
	var b struct {
		Message     json.RawMessage `json:"message"`           // string; GitLab also sends field errors here
		Error       json.RawMessage `json:"error"`             // string; an object for Bitbucket Cloud
		Description string          `json:"error_description"` // GitLab OAuth errors
		Errors      json.RawMessage `json:"errors"`            // GitHub and Bitbucket Data Center
	}
	if json.Unmarshal(body, &b) != nil {
		return
	}
	e.Fields = map[string]string{}
	e.parseEntry(b.Message)
	e.parseEntry(b.Error)
	e.appendMessage(b.Description)
	var list []json.RawMessage
	if json.Unmarshal(b.Errors, &list) != nil {
		list = []json.RawMessage{b.Errors}
	}
	for _, one := range list {
		e.parseEntry(one)
	}
	clean := func(s string) string {
		if token != "" {
			s = strings.ReplaceAll(s, token, "[token]")
		}
		return Line(s, 300)
	}
	e.Message = clean(e.Message)
	for name, text := range e.Fields {
		e.Fields[name] = clean(text)
	}
}

func (e *Error) appendMessage(text string) {
	if text != "" && !strings.Contains(e.Message, text) {
		e.Message = strings.TrimPrefix(e.Message+"; "+text, "; ")
	}
}

// parseEntry parses a string, a single field error, or an object that maps each field
// to a list of errors.
func (e *Error) parseEntry(p json.RawMessage) {
	var text string
	if json.Unmarshal(p, &text) == nil {
		e.appendMessage(text)
		return
	}
	var one struct {
		Message string         `json:"message"`
		Detail  string         `json:"detail"`
		Fields  map[string]any `json:"fields"`
		Field   string         `json:"field"`
		Context string         `json:"context"`
		Code    string         `json:"code"`
	}
	if json.Unmarshal(p, &one) == nil && (one.Message != "" || one.Code != "") {
		if name := cmp.Or(one.Field, one.Context); name != "" {
			e.Fields[name] = cmp.Or(one.Message, one.Code)
		} else {
			e.appendMessage(cmp.Or(one.Message, one.Code))
			e.appendMessage(one.Detail)
		}
		e.addFieldErrors(one.Fields)
		return
	}
	var fields map[string]any
	if json.Unmarshal(p, &fields) == nil {
		e.addFieldErrors(fields)
	}
}

func (e *Error) addFieldErrors(fields map[string]any) {
	for name, faults := range fields {
		e.Fields[name] = strings.Trim(fmt.Sprint(faults), "[]")
	}
}

// Line collapses s to one line of at most n characters.
func Line(s string, n int) string {
	s = strings.Join(strings.FieldsFunc(s, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }), " ")
	return render.Truncate(s, n)
}
