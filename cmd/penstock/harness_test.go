package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// now is the fixed time that commands see in tests.
var now = time.Date(2026, 3, 2, 15, 0, 0, 0, time.UTC)

func exitCode(err error) string {
	if err == nil {
		return "0"
	}
	if e, ok := errors.AsType[*exec.ExitError](err); ok {
		return strconv.Itoa(e.ExitCode())
	}
	return err.Error()
}

// fakeEngine serves the engine's API on a real NATS server. It responds to each verb
// as the test configures and records the requests.
type fakeEngine struct {
	t        *testing.T
	nc       *nats.Conn
	url      string
	dir      string
	mu       sync.Mutex
	requests map[string][]json.RawMessage
	handlers map[string]func(json.RawMessage) events.Answer
}

func newFakeEngine(t *testing.T) *fakeEngine {
	t.Helper()
	s, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: -1, NoSigs: true, NoLog: true})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(time.Minute) {
		t.Fatal("the NATS server did not start")
	}
	f := &fakeEngine{t: t, url: s.ClientURL(), dir: t.TempDir(), requests: map[string][]json.RawMessage{}, handlers: map[string]func(json.RawMessage) events.Answer{}}
	if f.nc, err = nats.Connect(f.url); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.nc.Close)
	for _, prefix := range []string{events.UserPrefix, events.AdminPrefix} {
		if _, err := f.nc.Subscribe(prefix+">", f.serveRequest); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.nc.Flush(); err != nil {
		t.Fatal(err)
	}
	t.Setenv("HOME", f.dir)
	t.Setenv("XDG_STATE_HOME", filepath.Join(f.dir, "state [1]")) // brackets catch paths that are used as globs
	for _, name := range []string{"PENSTOCK_DATA", "NATS_URL", "NATS_USER", "NATS_CREDS", "NO_COLOR"} {
		t.Setenv(name, "")
	}
	f.useCredential(bus.KindUser, "marta")
	return f
}

// useCredential makes commands use a credential for this principal.
func (f *fakeEngine) useCredential(kind, name string) {
	f.t.Helper()
	path := filepath.Join(f.dir, name+".json")
	c := bus.Credential{URL: f.url, Kind: kind, Name: name}
	if err := c.Write(path); err != nil {
		f.t.Fatal(err)
	}
	f.t.Setenv("PENSTOCK_CREDENTIAL", path)
}

func (f *fakeEngine) serveRequest(m *nats.Msg) {
	parts := strings.SplitN(m.Subject, ".", 5) // penstock.api.u.<uid>.<verb>
	verb := parts[4]
	f.mu.Lock()
	f.requests[verb] = append(f.requests[verb], m.Data)
	h := f.handlers[verb]
	f.mu.Unlock()
	a := events.Answer{Status: events.StatusError, Code: events.CodeInternal, Reason: "the test has no response for " + verb}
	if h != nil {
		a = h(m.Data)
	}
	p, _ := json.Marshal(a)
	_ = m.Respond(p)
}

// handle sets the handler for verb.
func (f *fakeEngine) handle(verb string, fn func(json.RawMessage) events.Answer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.handlers[verb] = fn
}

// stubResults responds to verb with each result in turn, repeating the last.
func (f *fakeEngine) stubResults(verb string, results ...any) {
	next := 0
	f.handle(verb, func(json.RawMessage) events.Answer {
		r := results[min(next, len(results)-1)]
		next++
		return appliedAnswer(f.t, r)
	})
}

func appliedAnswer(t *testing.T, result any) events.Answer {
	p, err := json.Marshal(result)
	if err != nil {
		t.Error(err)
	}
	return events.Answer{Status: events.StatusApplied, Record: 14, Result: p}
}

// stubError responds to verb with an error.
func (f *fakeEngine) stubError(verb, code, reason string) {
	f.handle(verb, func(json.RawMessage) events.Answer {
		return events.Answer{Status: events.StatusRefused, Code: code, Reason: reason, Record: 15}
	})
}

// stubErrorWithResult responds to verb with an error that has typed details.
func (f *fakeEngine) stubErrorWithResult(verb, code, reason string, result any) {
	f.handle(verb, func(json.RawMessage) events.Answer {
		return events.Answer{Status: events.StatusError, Code: code, Reason: reason, Result: appliedAnswer(f.t, result).Result}
	})
}

// stubInputError responds to run start requests with a validation error for one
// input.
func (f *fakeEngine) stubInputError(problem events.InputError) {
	invalid := &events.InputErrors{Workflow: "release", Errors: []events.InputError{problem}}
	f.stubErrorWithResult(events.VerbStart, events.CodeInvalid, invalid.Error(), invalid)
}

// lastRequest decodes the last request for verb.
func lastRequest[T any](f *fakeEngine, verb string) T {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	var v T
	if len(f.requests[verb]) == 0 {
		f.t.Fatalf("no %s request was received", verb)
	}
	if err := json.Unmarshal(f.requests[verb][len(f.requests[verb])-1], &v); err != nil {
		f.t.Fatal(err)
	}
	return v
}

// cliResult is the exit code and output of a command.
type cliResult struct {
	code        int
	out, stderr string
}

// runCLI runs a penstock command line in this process.
func runCLI(t *testing.T, args ...string) cliResult {
	t.Helper()
	return runCLIWithStdin(t, "", args...)
}

func runCLIWithStdin(t *testing.T, stdin string, args ...string) cliResult {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out, stderr bytes.Buffer
	a := newApp(strings.NewReader(stdin), &out, &stderr)
	a.now = func() time.Time { return now }
	code := a.execute(ctx, args)
	return cliResult{code, out.String(), stderr.String()}
}

// checkGolden compares a command's output and exit code with a golden file.
func checkGolden(t *testing.T, name string, args []string, got cliResult) {
	t.Helper()
	text := fmt.Sprintf("$ penstock %s\n%s", strings.Join(args, " "), got.out)
	if got.stderr != "" {
		text += "--- stderr\n" + got.stderr
	}
	text += fmt.Sprintf("--- exit %d\n", got.code)
	path := filepath.Join("testdata", "golden", name+".txt")
	if os.Getenv("UPDATE") != "" {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), text); diff != "" {
		t.Errorf("%s (-want +got):\n%s", path, diff)
	}
}

func ptr[T any](v T) *T { return &v }

var interrupt = os.Interrupt

// skipUnlessLong skips a slow test unless PENSTOCK_LONG is set.
func skipUnlessLong(t *testing.T) {
	t.Helper()
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("takes long: PENSTOCK_LONG=1 runs it")
	}
}
