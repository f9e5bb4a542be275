package notify

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// maxResponseSize is the maximum number of bytes read from a response.
const maxResponseSize = 1 << 20

// attemptTransport is the HTTP transport for one attempt. It dials through the guard,
// is canceled with the attempt, ignores proxy environment variables, and records the
// outcome of each request.
type attemptTransport struct {
	ctx        context.Context
	guard      *guard
	ready      atomic.Bool // the service parsed its URL
	sendMethod string      // HTTP method of requests that carry the message; "" means any but GET

	failFast bool          // the first failure ends the attempt, even if the library retries
	failed   chan struct{} // closed at the first failure if failFast is set

	mu          sync.Mutex
	lastOutcome requestOutcome
	partlySent  bool // part of the message was accepted
}

// requestOutcome is the outcome of one HTTP request.
type requestOutcome struct {
	host       string
	status     int
	retryAfter time.Duration // the delay that the service requested, as in Retry-After
	sent       bool          // the request carried the message and was fully written
	err        error
	denied     string
	reason     string // the service's explanation of an error status; not redacted
}

// succeeded reports whether the request got a successful response.
func (s requestOutcome) succeeded() bool { return s.err == nil && s.denied == "" && s.status < 400 }

// maybeDelivered reports whether the service may have accepted a failed request: it
// received the whole request but sent no response of its own.
func (s requestOutcome) maybeDelivered() bool {
	return s.denied == "" && s.sent && (s.err != nil || s.status == http.StatusGatewayTimeout)
}

func (s requestOutcome) statusText() string {
	return strings.TrimSpace(fmt.Sprintf("%d %s", s.status, http.StatusText(s.status)))
}

// isTransientStatus reports whether a request that got this status may succeed later.
func isTransientStatus(status int) bool {
	switch status {
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests:
		return true
	case http.StatusNotImplemented, http.StatusHTTPVersionNotSupported:
		return false
	}
	return status >= 500
}

func (t *attemptTransport) client() *http.Client {
	return &http.Client{Transport: t, CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse // RoundTrip rejects redirects
	}}
}

func (t *attemptTransport) last() requestOutcome {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lastOutcome
}

// partlyDelivered reports whether part of the message was accepted before a failure.
func (t *attemptTransport) partlyDelivered() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.partlySent
}

func (t *attemptTransport) record(s requestOutcome) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastOutcome = s
	t.partlySent = t.partlySent || s.sent && s.succeeded()
	if t.failFast && !s.succeeded() {
		close(t.failed)
	}
}

// errAttemptAborted is returned for requests that a library makes after a failure.
var errAttemptAborted = errors.New("the attempt has ended")

func (t *attemptTransport) aborted() bool {
	select {
	case <-t.failed:
		return true
	default:
		return false
	}
}

// RoundTrip sends one request and buffers the response, up to maxResponseSize.
func (t *attemptTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if t.aborted() {
		return nil, errAttemptAborted
	}
	s := requestOutcome{host: req.URL.Hostname()}
	var sent atomic.Bool
	ctx, cancel := context.WithCancel(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		WroteRequest: func(w httptrace.WroteRequestInfo) { sent.Store(w.Err == nil) },
	}))
	defer cancel()
	defer context.AfterFunc(t.ctx, cancel)()
	res, err := t.exchange(req.WithContext(ctx))
	s.sent = sent.Load() && (req.Method == t.sendMethod || t.sendMethod == "" && req.Method != http.MethodGet)
	switch {
	case t.ctx.Err() != nil && err != nil:
		err = context.Cause(t.ctx)
		s.err = err
	case err != nil:
		s.err = err
		s.denied, _ = deniedReason(err)
	case res.StatusCode >= 300 && res.StatusCode < 400:
		s.denied = fmt.Sprintf("%s returned a redirect, which is not followed; set the channel's URL to the redirect's destination", s.host)
		err = errors.New(s.denied)
	default:
		s.status = res.StatusCode
		s.retryAfter = retryAfter(res.Header.Get("Retry-After"), time.Now())
		if res.StatusCode >= 400 {
			body, _ := io.ReadAll(res.Body) // already buffered, so this cannot fail
			res.Body = io.NopCloser(bytes.NewReader(body))
			s.reason = reasonFromBody(body)
			if res.StatusCode == http.StatusTooManyRequests {
				s.retryAfter = max(s.retryAfter, retryAfterFromBody(body))
			}
		}
	}
	t.record(s)
	if err != nil {
		return nil, err
	}
	return res, nil
}

// exchange sends req on a new connection and leaves nothing open.
func (t *attemptTransport) exchange(req *http.Request) (*http.Response, error) {
	inner := &http.Transport{
		Proxy:               nil,
		DisableKeepAlives:   true,
		ForceAttemptHTTP2:   true,
		TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout: 10 * time.Second,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return t.guard.dial(ctx, network, address, "443")
		},
		MaxResponseHeaderBytes: 64 << 10,
	}
	defer inner.CloseIdleConnections()
	res, err := inner.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, maxResponseSize))
	if err != nil && res.StatusCode < 400 {
		return nil, fmt.Errorf("the response was incomplete: %w", err)
	}
	res.Body = io.NopCloser(bytes.NewReader(body))
	res.ContentLength = int64(len(body))
	return res, nil
}

// errorCode matches a response that is only a code, such as Slack's channel_not_found.
var errorCode = regexp.MustCompile(`^[a-z]+(_[a-z]+)+$`)

// reasonFromBody returns the explanation in an error response, or "". It reads only the
// fields that chat services use, so that other pages are not copied into a run.
func reasonFromBody(body []byte) string {
	if body = bytes.TrimSpace(body); len(body) < 100 && errorCode.Match(body) {
		return string(body)
	}
	var fields map[string]any
	_ = json.Unmarshal(body, &fields) // on error, there are no fields
	if inner, ok := fields["error"].(map[string]any); ok {
		fields = inner
	}
	for _, name := range []string{"description", "message", "error", "msg"} {
		if text, _ := fields[name].(string); text != "" {
			return text
		}
	}
	return ""
}

// maxRetryAfter caps the retry delay that a service can request.
const maxRetryAfter = 24 * time.Hour

// retryAfterFromBody returns the retry delay in a response body. Discord and Telegram
// give it in seconds, and Matrix in milliseconds.
func retryAfterFromBody(body []byte) time.Duration {
	var answer struct {
		Seconds    float64 `json:"retry_after"`
		Millis     float64 `json:"retry_after_ms"`
		Parameters struct {
			Seconds float64 `json:"retry_after"`
		} `json:"parameters"`
	}
	if json.Unmarshal(body, &answer) != nil {
		return 0
	}
	seconds := max(answer.Seconds, answer.Parameters.Seconds, answer.Millis/1000, 0)
	return time.Duration(min(seconds, maxRetryAfter.Seconds()) * float64(time.Second))
}

// retryAfter parses a Retry-After header, given in seconds or as a date. It returns 0
// if there is none.
func retryAfter(header string, now time.Time) time.Duration {
	header = strings.TrimSpace(header)
	if seconds, err := strconv.ParseFloat(header, 64); err == nil && seconds >= 0 {
		return time.Duration(min(seconds, maxRetryAfter.Seconds()) * float64(time.Second))
	}
	if date, err := http.ParseTime(header); err == nil {
		return min(max(date.Sub(now), 0), maxRetryAfter)
	}
	return 0
}
