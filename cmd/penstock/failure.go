package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Exit codes. Scripts depend on them; docs/cli.md lists them.
const (
	exitOK        = 0
	exitFailed    = 1   // the command failed
	exitUsage     = 2   // incorrect usage, or invalid definitions or input
	exitNotFound  = 3   // no such run, workflow or state
	exitDenied    = 4   // permission denied, or no valid credential
	exitTimeout   = 5   // no response in time, or --timeout expired
	exitWaiting   = 6   // with --exit-status: the run is waiting for user action
	exitRunFailed = 7   // the run ended without succeeding
	exitInterrupt = 130 // SIGINT
	exitTerminate = 143 // SIGTERM
)

// failure is a command error with an exit code, a machine-readable code and an
// optional hint.
type failure struct {
	exitCode int
	code     string // as in events.Answer, or "usage", "timeout", "waiting", "run_failed", "interrupted"
	message  string
	hint     string // suggested next steps; may have several lines
}

func (f *failure) Error() string { return f.message }

func usagef(format string, args ...any) *failure {
	return &failure{exitCode: exitUsage, code: "usage", message: fmt.Sprintf(format, args...)}
}

func (f *failure) withHint(format string, args ...any) *failure {
	f.hint = fmt.Sprintf(format, args...)
	return f
}

// notFoundHints has a hint for each kind of missing object that a command can list.
var notFoundHints = map[string]string{
	events.MissingRun:         "to list the runs: penstock runs",
	events.MissingEnvironment: "to list the environments: penstock environments",
}

// failureFromRefusal converts an error response from the engine to a failure.
func failureFromRefusal(r *bus.Refusal) *failure {
	// The message may contain untrusted text. Indent its continuation lines so that they
	// cannot be mistaken for hints that the CLI printed.
	message := strings.ReplaceAll(stripControlChars(r.Error()), "\n", "\n  ")
	f := &failure{exitCode: exitFailed, code: cmp.Or(r.Code, r.Status), message: message}
	if r.Record > 0 {
		f.message += fmt.Sprintf(" (record %d)", r.Record)
	}
	switch r.Code {
	case events.CodeInvalid:
		f.exitCode = exitUsage
	case events.CodeNotFound:
		f.exitCode = exitNotFound
		f.hint = notFoundHints[r.Missing]
	case events.CodeDenied:
		f.exitCode = exitDenied
	case events.CodeFull:
		f.hint = "nothing was stored; free up disk space on the server and try again"
	case events.CodeStopped:
		f.hint = "the request was not processed; an administrator can list the lost records with penstock admin new-epoch\n" +
			"and resume with penstock admin new-epoch --all --reason TEXT"
	case events.CodeInternal:
		f.hint = "see the server log"
	}
	return f
}

// asFailure converts any error to a failure. ctx is the command's context; its cause
// identifies an interruption by a signal.
func asFailure(ctx context.Context, err error) *failure {
	if sig, ok := errors.AsType[signalError](context.Cause(ctx)); ok {
		f := &failure{exitCode: exitCodeForSignal(sig.Signal), code: "interrupted", message: "interrupted"}
		if g, ok := errors.AsType[*failure](err); ok {
			f.hint = g.hint
		}
		return f
	}
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	if r, ok := errors.AsType[*bus.Refusal](err); ok {
		return failureFromRefusal(r)
	}
	f := &failure{exitCode: exitFailed, code: "failed", message: stripControlChars(err.Error())}
	if bus.NotAccepted(err) {
		f.exitCode, f.code = exitDenied, events.CodeDenied
		return f
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, errRequestTimeout) {
		f.exitCode, f.code = exitTimeout, "timeout"
		f.hint = "use a longer --timeout"
	}
	return f
}

// printFailure writes f to stderr, as text or JSON, and returns its exit code.
func (a *app) printFailure(f *failure) int {
	if f.message == "" { // the failure only sets the exit code
		return f.exitCode
	}
	if a.output == "json" {
		body := map[string]any{"code": f.code, "message": f.message, "exit": f.exitCode}
		if f.hint != "" {
			body["hint"] = f.hint
		}
		p, _ := json.Marshal(map[string]any{"error": body}) // strings and a number always encode
		fmt.Fprintln(a.stderr, string(p))
		return f.exitCode
	}
	fmt.Fprintf(a.stderr, "penstock: %s\n", f.message)
	for line := range strings.Lines(f.hint) {
		fmt.Fprintf(a.stderr, "hint: %s\n", strings.TrimRight(line, "\n"))
	}
	return f.exitCode
}

// signalError is the cause of a context that was canceled by a signal.
type signalError struct{ os.Signal }

func (s signalError) Error() string { return "received signal " + s.String() }

// exitCodeForSignal returns the exit code of a command that s interrupted.
func exitCodeForSignal(s os.Signal) int {
	if s == syscall.SIGTERM {
		return exitTerminate
	}
	return exitInterrupt
}

// withSignals returns a context that the first SIGINT or SIGTERM cancels, with a
// signalError as its cause. A second signal terminates the process as usual.
func withSignals(parent context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	ch := make(chan os.Signal, 1)
	signal.Notify(ch, os.Interrupt, syscall.SIGTERM)
	go func() {
		select {
		case s := <-ch:
			signal.Stop(ch)
			cancel(signalError{s})
		case <-ctx.Done():
		}
	}()
	return ctx, func() { signal.Stop(ch); cancel(nil) }
}

// exitOnSignal makes a signal exit the process immediately, for commands that only
// compute and have nothing to clean up. Calling stop undoes this.
func exitOnSignal(ctx context.Context) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		if s, ok := errors.AsType[signalError](context.Cause(ctx)); ok {
			os.Exit(exitCodeForSignal(s.Signal))
		}
	})
}
