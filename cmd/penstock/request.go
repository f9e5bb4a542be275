package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/render"
)

// defaultRequestTimeout is the timeout for one request if --timeout is not set.
const defaultRequestTimeout = 15 * time.Second

// connect finds the credential and connects to the server, unless already connected.
func (a *app) connect(ctx context.Context) error {
	if a.conn != nil {
		return nil
	}
	cred, from, err := a.findCredential()
	if err != nil {
		return err
	}
	limited, cancel := a.withRequestTimeout(ctx)
	defer cancel()
	conn, err := bus.Connect(limited, cred)
	if err != nil {
		return connectFailure(err, from)
	}
	a.conn, a.cred = conn, cred
	return nil
}

func (a *app) disconnect() {
	if a.conn != nil {
		a.conn.Close()
	}
}

func connectFailure(err error, from credentialLocation) error {
	f := &failure{exitCode: exitFailed, code: "unreachable", message: stripControlChars(err.Error())}
	ended := from.server != nil && from.server.Ended != nil // another server may be using its address now
	switch {
	case from.server != nil && bus.Unreachable(err) || ended && bus.NotAccepted(err):
		f.message = "the server with data in " + from.server.dataDir() + " is not running: " + f.message
		return f.withHint("to start it: %s\nto use another server: --data DIR", from.server.startCommand())
	case bus.NotAccepted(err) && from.source == sourceLogin:
		f.exitCode, f.code = exitDenied, events.CodeDenied
		return f.withHint("your login may have expired; sign in again: penstock login")
	case bus.NotAccepted(err):
		f.exitCode, f.code = exitDenied, events.CodeDenied
		return f.withHint("using credential %s (from %s)", from.path, from.source)
	case bus.Unreachable(err):
		return f.withHint("to start a server: penstock server\nusing credential %s (from %s)", from.path, from.source)
	}
	return f
}

var errRequestTimeout = errors.New("timed out")

// newTimeoutError returns the context cause for a request that exceeded limit.
func newTimeoutError(limit time.Duration) error {
	return fmt.Errorf("%w after %s", errRequestTimeout, render.Duration(limit))
}

func (a *app) timeoutPerRequest() time.Duration {
	return cmp.Or(max(a.timeout, 0), defaultRequestTimeout)
}

// longRequestTimeout returns the timeout for a long-running request. The server
// deduplicates retries of such a request.
func (a *app) longRequestTimeout() time.Duration { return cmp.Or(a.timeout, 10*time.Minute) }

// withRequestTimeout returns a context with the timeout for one request.
func (a *app) withRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, a.timeoutPerRequest(), newTimeoutError(a.timeoutPerRequest()))
}

// sendRequest sends one request and decodes the response into result, which may be
// nil. Its error is a *failure.
func (a *app) sendRequest(ctx context.Context, verb string, request, result any) (events.Answer, error) {
	return a.sendRequestWithTimeout(ctx, a.timeoutPerRequest(), verb, request, result)
}

// sendRequestWithTimeout is like sendRequest with a custom timeout, for long polls
// and slow requests.
func (a *app) sendRequestWithTimeout(ctx context.Context, timeout time.Duration, verb string, request, result any) (events.Answer, error) {
	if err := a.connect(ctx); err != nil {
		return events.Answer{}, err
	}
	limited, cancel := context.WithTimeoutCause(ctx, timeout, newTimeoutError(timeout))
	defer cancel()
	answer, err := a.conn.Request(limited, verb, request, result)
	if answer.CredentialEnds != nil {
		a.expiringCredential = &events.EndingCredential{Kind: a.cred.Kind, Name: a.cred.Name, ExpiresAt: *answer.CredentialEnds}
	}
	if err != nil {
		return answer, asFailure(ctx, err)
	}
	return answer, nil
}

// fetch sends one request and returns its decoded result.
func fetch[T any](ctx context.Context, a *app, verb string, request any) (result T, err error) {
	_, err = a.sendRequest(ctx, verb, request, &result)
	return result, err
}

// fetchAndPrint sends one request and prints the result as JSON or with printText.
func fetchAndPrint[T any](ctx context.Context, a *app, verb string, request any, printText func(T)) error {
	result, err := fetch[T](ctx, a, verb, request)
	if err != nil {
		return err
	}
	return printResult(a, result, printText)
}

// newCommandID returns a unique ID that lets the server detect a retry of the same
// command. Version 7 UUIDs sort by time.
func newCommandID() string { return uuid.Must(uuid.NewV7()).String() }

// withFollowTimeout returns a context for a streaming command. It has a deadline
// only if --timeout is set.
func (a *app) withFollowTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if a.timeout <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, a.timeout, &failure{exitCode: exitTimeout, code: "timeout",
		message: "--timeout " + render.Duration(a.timeout) + " expired"})
}
