// Package running runs engines and workers for tests.
package running

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
)

// Engine starts an engine, waits until it is ready, and stops it when the test ends.
func Engine(t testing.TB, o engine.Options) *engine.Engine {
	t.Helper()
	e, err := engine.New(o)
	if err != nil {
		t.Fatal(err)
	}
	ended := runInBackground(t, "the engine", e.Run)
	select {
	case <-e.Ready():
	case err := <-ended:
		ended <- nil // give the cleanup a nil error, so that the failure is reported only once
		t.Fatalf("the engine: %v", err)
	case <-time.After(time.Minute):
		t.Fatal("the engine does not get ready")
	}
	return e
}

// Worker runs a worker that handles tasks of one kind by calling do, until the test
// ends.
func Worker(t testing.TB, cred *bus.Credential, kind string, do func() events.Result) {
	t.Helper()
	conn, err := bus.Connect(t.Context(), cred)
	if err != nil {
		t.Fatal(err)
	}
	w, err := workers.New(workers.Options{Conn: workers.OnBus(conn), Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler),
		Kinds: map[string]workers.Handler{kind: workers.HandlerFunc(func(context.Context, *workers.Job) events.Result { return do() })}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	runInBackground(t, "the worker", w.Run)
}

// runInBackground calls do in a goroutine until the test ends, and returns a channel
// that receives its error.
func runInBackground(t testing.TB, what string, do func(context.Context) error) chan error {
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- do(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("%s: %v", what, err)
		}
	})
	return ended
}
