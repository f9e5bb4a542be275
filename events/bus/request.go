package bus

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
)

// Kinds of principals.
const (
	KindUser      = "user"      // a person or bot
	KindAdmin     = "admin"     // a user who may also manage principals
	KindWorker    = "worker"    // runs the tasks of a pool
	KindPublisher = "publisher" // publishes events of one source
	KindClient    = "client"    // reads feature flags over HTTP; has no identity on the bus
)

// Refusal is the error for a request that the engine rejected or could not serve.
// Retrying does not help, except for CodeFull and CodeInternal.
type Refusal struct {
	Status string // events.StatusRefused, StatusStale or StatusError
	Code   string // events.CodeInvalid, …
	Reason string // human-readable
	Record int64  // version of the record that holds the refusal, 0 when there is none

	Missing string              // for CodeNotFound, the kind of object that does not exist: events.MissingRun, …
	Inputs  *events.InputErrors // for a rejected start, the problems with its inputs; may be nil
}

func (r *Refusal) Error() string {
	return cmp.Or(r.Reason, r.Code, r.Status)
}

// deniedError returns a Refusal, without sending anything, for an operation that the
// server would not permit this principal.
func deniedError(format string, args ...any) *Refusal {
	return &Refusal{Status: events.StatusError, Code: events.CodeDenied, Reason: fmt.Sprintf(format, args...)}
}

// responseTimeout is how long one attempt waits for a response.
const responseTimeout = 5 * time.Second

// resendInterval returns how long to wait for a response before resending a request,
// or 0 to never resend. If one of several engines stalls, the server keeps routing
// requests to it for about 15 seconds, and a second copy may reach another engine.
// Heartbeats are urgent because a worker that gets no responses stops its work.
// Expensive requests are not resent.
func resendInterval(verb string) time.Duration {
	switch verb {
	case events.VerbAttemptHeartbeat:
		return 500 * time.Millisecond
	case events.VerbAttemptStart, events.VerbAttemptFinish, events.VerbWorkerHello, events.VerbStart, events.VerbGet, events.VerbWhy,
		events.VerbDecide, events.VerbCancel, events.VerbPause, events.VerbResume, events.VerbRetry, events.VerbBreakGlass, events.VerbReview,
		events.VerbServer, events.VerbEnvironments, events.VerbEnvFree, events.VerbEnvHold, events.VerbEnvUnhold:
		return time.Second
	}
	return 0
}

// Request sends a request for verb to the engine, waits for the response, and decodes
// its result into result unless that is nil. While the engine is down, busy or
// unresponsive, the request is retried until ctx is done, so a mutating request must
// carry an ID or be idempotent. A rejected, failed or stale response is returned
// together with a *Refusal.
func (c *Conn) Request(ctx context.Context, verb string, request, result any) (events.Answer, error) {
	subject, body, err := c.buildRequest(verb, request)
	if err != nil {
		return events.Answer{}, err
	}
	answer, err := c.requestWithRetry(ctx, verb, subject, body)
	if err != nil {
		return answer, err
	}
	switch answer.Status {
	case events.StatusApplied, events.StatusAlready:
	default:
		return answer, &Refusal{Status: answer.Status, Code: answer.Code, Reason: answer.Reason, Record: answer.Record,
			Missing: answer.Missing(), Inputs: answer.InputErrors()}
	}
	if result != nil && len(answer.Result) > 0 {
		if err := decodeResult(answer.Result, result); err != nil {
			return answer, fmt.Errorf("response to %s: %w", verb, err)
		}
	}
	return answer, nil
}

// Try sends a request once, for callers with their own retry logic. It returns every
// response unchanged, including busy responses and rejections. An error means that
// there was no response.
func (c *Conn) Try(ctx context.Context, verb string, request any) (events.Answer, error) {
	subject, body, err := c.buildRequest(verb, request)
	if err != nil {
		return events.Answer{}, err
	}
	answer, err := c.requestOnce(ctx, verb, subject, body)
	if denied, ok := errors.AsType[*Refusal](err); ok { // denied by the NATS server
		return events.Answer{Status: denied.Status, Code: denied.Code, Reason: denied.Reason}, nil
	}
	if err != nil && isRetryable(err) {
		err = c.noResponseError(verb, err, err)
	}
	return answer, err
}

// buildRequest returns the subject and body of a request.
func (c *Conn) buildRequest(verb string, request any) (subject string, body []byte, err error) {
	subject, err = c.subject(verb)
	if err != nil {
		return "", nil, err
	}
	body = []byte("{}")
	if request != nil {
		if body, err = encodeRequest(request); err != nil {
			return "", nil, fmt.Errorf("request %s: %w", verb, err)
		}
	}
	if limit := c.nc.MaxPayload(); limit > 0 && int64(len(body)) > limit {
		return "", nil, fmt.Errorf("request %s is %d bytes, which exceeds the server's limit of %d", verb, len(body), limit)
	}
	return subject, body, nil
}

// decodeResult decodes a JSON result.
func decodeResult(p []byte, result any) error {
	part, ok := result.(*events.ArtifactPart) // fast path for the largest result
	if !ok {
		return events.DecodeJSON(p, result)
	}
	rest, data := cutData(p)
	if err := events.DecodeJSON(rest, part); err != nil {
		return err
	}
	if data != nil {
		part.Data = data
	}
	return nil
}

// encodeRequest encodes a request as JSON.
func encodeRequest(request any) ([]byte, error) {
	switch r := request.(type) {
	case events.FinishRequest: // fast path for the most frequent request
		return r.AppendJSON(make([]byte, 0, 512))
	}
	return json.Marshal(request)
}

// subject returns the subject on which this principal sends verb. It is under the
// principal's own prefix, the only place where the server lets it publish. An
// administrator sends every request on the admin subject, which proves the role to the
// engine.
func (c *Conn) subject(verb string) (string, error) {
	switch c.cred.Kind {
	case KindWorker:
		return events.WorkerSubject(events.DefaultDomain, cmp.Or(c.cred.Pool, events.DefaultPool), c.cred.Name, verb), nil
	case KindPublisher:
		return "", deniedError("request %s: the credential of publisher %q can only publish events", verb, c.cred.Name)
	case KindAdmin:
		return events.AdminSubject(c.cred.Name, verb), nil
	default:
		if strings.HasPrefix(verb, "auth.") {
			return "", deniedError("request %s: only administrators can manage credentials, and %q is not an administrator", verb, c.cred.Name)
		}
	}
	return events.UserSubject(c.cred.Name, verb), nil
}

// requestWithRetry sends body until it gets a response other than busy.
func (c *Conn) requestWithRetry(ctx context.Context, verb, subject string, body []byte) (events.Answer, error) {
	var last error
	pause := newBackoff()
	for {
		answer, err := c.requestOnce(ctx, verb, subject, body)
		var wait time.Duration
		switch {
		case err == nil && answer.Status != events.StatusBusy:
			return answer, nil
		case err == nil:
			last = fmt.Errorf("the engine is busy%s", prefixed(": ", answer.Reason))
			wait = time.Duration(answer.RetryAfter) * time.Millisecond
		case !isRetryable(err):
			return events.Answer{}, err
		case ctx.Err() == nil: // once ctx is done, the previous error is more informative
			last = err
		}
		if pause.sleep(ctx, wait) != nil {
			return events.Answer{}, c.noResponseError(verb, last, context.Cause(ctx))
		}
	}
}

// requestOnce sends body and waits for one response.
func (c *Conn) requestOnce(ctx context.Context, verb, subject string, body []byte) (events.Answer, error) {
	var a events.Answer
	limit := responseTimeout + requestedWait(body)
	if end, ok := ctx.Deadline(); !ok || time.Until(end) > limit {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	reply, err := c.requests.request(ctx, subject, body, resendInterval(verb))
	if errors.Is(err, errDenied) {
		return a, &Refusal{Status: events.StatusError, Code: events.CodeDenied,
			Reason: fmt.Sprintf("%s: this credential (%s %q) is not allowed to make this request", verb, cmp.Or(c.cred.Kind, KindUser), c.cred.Name)}
	}
	if err != nil {
		return a, err
	}
	if err := json.Unmarshal(reply.Data, &a); err != nil {
		return a, fmt.Errorf("response to %s: invalid JSON: %w", verb, err)
	}
	if a.CredentialEnds != nil {
		c.warnExpiring(*a.CredentialEnds)
	}
	return a, nil
}

var (
	errDenied      = errors.New("not allowed for this credential")
	errReconnected = fmt.Errorf("the connection was lost and reestablished: %w", nats.ErrDisconnected)
)

// requestedWait returns how long the request asks the engine to wait.
func requestedWait(body []byte) time.Duration {
	if !bytes.Contains(body, []byte(`"waitMs"`)) {
		return 0
	}
	var asked struct {
		Wait int64 `json:"waitMs"`
	}
	_ = json.Unmarshal(body, &asked) // a request without the field does not wait
	return time.Duration(max(0, min(asked.Wait, 60_000))) * time.Millisecond
}

// isRetryable reports whether a retry might succeed.
func isRetryable(err error) bool {
	for _, e := range []error{nats.ErrNoResponders, nats.ErrTimeout, nats.ErrDisconnected, nats.ErrConnectionReconnecting,
		nats.ErrReconnectBufExceeded, nats.ErrStaleConnection, context.DeadlineExceeded, context.Canceled} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// noResponseError explains why there was no response. last is the last attempt's error.
func (c *Conn) noResponseError(verb string, last, cause error) error {
	if out := c.LockedOut(); out != nil {
		return fmt.Errorf("request %s: %w: %w", verb, out, cause)
	}
	why := "timed out waiting for a response"
	switch {
	case !c.nc.IsConnected():
		why = "the connection to " + redactURLs(c.cred.URL) + " is down"
	case errors.Is(last, nats.ErrNoResponders):
		why = "no engine is connected to the bus; check that penstock server is running"
	case last != nil && !isRetryable(last):
		why = last.Error()
	}
	return fmt.Errorf("request %s: %s: %w", verb, why, cause)
}

func prefixed(prefix, s string) string {
	if s == "" {
		return ""
	}
	return prefix + s
}
