package notify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/nicholas-fedor/shoutrrr/pkg/router"
	"github.com/nicholas-fedor/shoutrrr/pkg/services/chat/matrix"
	"github.com/nicholas-fedor/shoutrrr/pkg/services/chat/teams"
	"github.com/nicholas-fedor/shoutrrr/pkg/services/chat/telegram"
	"github.com/nicholas-fedor/shoutrrr/pkg/types"
)

// usesOwnDialer lists services that connect before, or without, using the provided
// HTTP client. Their host is checked first.
var usesOwnDialer = map[string]bool{"mqtt": true, "mqtts": true}

// retriesInternally lists services whose client sleeps and retries on its own.
var retriesInternally = map[string]bool{"discord": true}

// sendShoutrrr sends m with shoutrrr. Some services ignore the context, so the call
// runs in a goroutine that is abandoned when ctx is done. Its HTTP client is canceled
// with ctx, so it can make no further requests.
func (t target) sendShoutrrr(ctx context.Context, g *guard, m message) *failure {
	if usesOwnDialer[t.service] {
		if f := t.checkHost(ctx, g); f != nil {
			return f
		}
	}
	trip := &attemptTransport{ctx: ctx, guard: g, failFast: retriesInternally[t.service], failed: make(chan struct{})}
	if t.service == "matrix" {
		trip.sendMethod = http.MethodPut // only the PUT carries the message; earlier requests log in and join rooms
	}
	done := make(chan error, 1)
	go func() { done <- t.callService(ctx, trip, m) }()
	var late <-chan time.Time
	over := ctx.Done()
	for {
		select {
		case err := <-done:
			return t.classifyError(trip, err)
		case <-trip.failed:
			return t.classifyError(trip, errAttemptAborted)
		case <-over: // wait briefly for the outcome of the request
			over, late = nil, time.After(time.Second)
		case <-late:
			return &failure{code: codeUnreachable, text: fmt.Sprintf("%s: %v", t.service, context.Cause(ctx)), retryable: true}
		}
	}
}

func (t target) checkHost(ctx context.Context, g *guard) *failure {
	u, err := url.Parse(t.url)
	if err != nil {
		return &failure{code: codeURL, text: "cannot parse the URL"}
	}
	host := u.Hostname()
	if host == "" {
		host = "localhost"
	}
	err = g.check(ctx, host)
	if text, no := deniedReason(err); no {
		return &failure{code: codeDenied, text: t.service + ": " + text}
	}
	if err != nil {
		return &failure{code: codeUnreachable, text: fmt.Sprintf("%s: cannot resolve host %s", t.service, host), retryable: true}
	}
	return nil
}

// callService calls shoutrrr once. It passes no logger, which would log the URL.
func (t target) callService(ctx context.Context, trip *attemptTransport, m message) (err error) {
	defer func() {
		if r := recover(); r != nil { // a malformed URL must not crash the worker
			err = fmt.Errorf("the service's client failed: %v", r)
		}
	}()
	if t.workflow {
		trip.ready.Store(true)
		return postToWorkflow(ctx, trip.client(), t.url, workflowBody(m))
	}
	service, err := t.openService(trip)
	if err != nil {
		return err
	}
	trip.ready.Store(true)
	m = t.formatMessage(m)
	if tg, ok := service.(*telegram.Service); ok {
		return sendTelegram(ctx, trip.client(), tg.GetConfig(), m)
	}
	if ms, ok := service.(*teams.Service); ok {
		return sendTeams(ctx, trip.client(), ms.Config, m)
	}
	params := &types.Params{}
	if m.title != "" {
		params.SetTitle(m.title)
	}
	if s, ok := service.(types.ContextSender); ok {
		return s.SendContext(ctx, m.text, params)
	}
	return service.Send(m.text, params)
}

// openService parses the URL and returns its service. The Matrix client logs in during
// initialization, so its HTTP client must be set first.
func (t target) openService(trip *attemptTransport) (types.Service, error) {
	if t.service != "matrix" {
		r, err := router.NewWithOptions(nil, types.SenderOptions{HTTPClient: trip.client()})
		if err != nil {
			return nil, err
		}
		return r.Locate(t.url)
	}
	u, err := url.Parse(t.url)
	if err != nil {
		return nil, err
	}
	s := &matrix.Service{}
	s.SetHTTPClient(trip.client())
	return s, s.Initialize(u, log.New(io.Discard, "", 0))
}

// classifyError converts a shoutrrr error to a failure, based on what the HTTP
// transport observed. The error's text is used only as a last resort, and is redacted.
func (t target) classifyError(trip *attemptTransport, err error) *failure {
	if err == nil {
		return nil
	}
	seen := trip.last()
	switch {
	case seen.denied != "":
		return &failure{code: codeDenied, text: t.service + ": " + seen.denied}
	case seen.maybeDelivered():
		return t.unconfirmedFailure(seen)
	case trip.partlyDelivered() && (seen.err != nil || isTransientStatus(seen.status)):
		return &failure{code: codeUnanswered, text: fmt.Sprintf("%s accepted part of the message and then failed: %s", seen.host, t.redact.clean(err.Error()))}
	case seen.err != nil:
		return &failure{code: codeUnreachable, text: fmt.Sprintf("cannot reach %s: %s", seen.host, t.networkErrorReason(seen.err)), retryable: true}
	case seen.status >= 400:
		f := &failure{code: codeRefused, text: fmt.Sprintf("%s returned %s", seen.host, seen.statusText())}
		if seen.reason != "" {
			f.text += ": " + t.redact.clean(seen.reason)
		}
		if isTransientStatus(seen.status) {
			f.code, f.retryable, f.retryAfter = codeUnreachable, true, seen.retryAfter
		}
		return f
	case seen.status > 0:
		return &failure{code: codeRefused, text: fmt.Sprintf("%s returned %s but reported an error: %s", seen.host, seen.statusText(), t.redact.clean(err.Error()))}
	case !trip.ready.Load() && !usesOwnDialer[t.service]:
		return &failure{code: codeURL, text: fmt.Sprintf("invalid URL for service %s: %s", t.service, t.redact.clean(err.Error()))}
	case usesOwnDialer[t.service]:
		return &failure{code: codeUnreachable, text: t.service + ": " + t.redact.clean(err.Error()), retryable: true}
	}
	return &failure{code: codeRefused, text: t.service + ": " + t.redact.clean(err.Error())}
}

// unconfirmedFailure returns the failure for a message that may have been delivered.
func (t target) unconfirmedFailure(seen requestOutcome) *failure {
	text := "it returned " + seen.statusText()
	if seen.err != nil {
		text = t.networkErrorReason(seen.err)
	}
	return &failure{code: codeUnanswered, text: fmt.Sprintf("%s received the message but did not confirm it: %s", seen.host, text)}
}

// networkErrorReason explains why a request got no response. It omits the address: the
// caller already names the host, and in a service URL the host may look like a token.
func (t target) networkErrorReason(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return dns.Err
	}
	return t.redact.clean(err.Error())
}
