// Package workertest runs a workers.Handler in a test without a bus, an engine
// or a Worker. New creates the Job for a granted task, with in-memory artifacts
// and captured output.
//
// Inputs are round-tripped through JSON, as they are on the bus, so that a
// handler sees the same types as in production: lists are []any and numbers are
// float64.
package workertest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
)

// New returns the Job for a first attempt with the given inputs. Its directory
// is empty and is removed when the test ends. Stdout, Stderr and Note are
// *Output, Artifacts is an empty *Artifacts, and Progress does nothing. A test
// may change any field before passing the job to a handler.
func New(t testing.TB, with map[string]any) *workers.Job {
	t.Helper()
	return &workers.Job{
		Task: events.Task{
			ID: "task-1", Run: "run-1", Workflow: "sample", State: "work", Attempt: 1,
			Pool: "default", Runs: events.RunsRepeatable, With: throughJSON(t, with),
			Fence: events.Fence{Grant: 1, Version: 1}, Heartbeat: 1000, HeartbeatTimeout: 10_000,
			Issued: time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC),
		},
		Dir: t.TempDir(), Stdout: &Output{}, Stderr: &Output{}, Note: &Output{},
		Artifacts: NewArtifacts(),
		Progress:  func(string) {},
	}
}

func throughJSON(t testing.TB, with map[string]any) map[string]any {
	t.Helper()
	b, err := json.Marshal(with)
	if err != nil {
		t.Fatalf("inputs are not JSON: %v", err)
	}
	var m map[string]any
	if err := json.Unmarshal(b, &m); err != nil {
		t.Fatalf("inputs are not a JSON object: %v", err)
	}
	return m
}

// Output records what is written to it. It is safe for concurrent use.
type Output struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

// Write implements io.Writer. It never fails.
func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.Write(p)
}

func (o *Output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.String()
}

// Text returns what was written to one of the writers of a Job from New.
func Text(w io.Writer) string { return w.(*Output).String() }

// Artifacts is an in-memory workers.Artifacts. It is safe for concurrent use.
type Artifacts struct {
	mu      sync.Mutex
	content map[string][]byte
	names   map[string]string
}

var _ workers.Artifacts = (*Artifacts)(nil)

// NewArtifacts returns an empty store.
func NewArtifacts() *Artifacts {
	return &Artifacts{content: map[string][]byte{}, names: map[string]string{}}
}

// Put stores the content of r. Content that already exists keeps its first
// name.
func (a *Artifacts) Put(ctx context.Context, name string, r io.Reader) (digest string, size int64, err error) {
	b, err := io.ReadAll(r)
	if err != nil {
		return "", 0, err
	}
	if err := ctx.Err(); err != nil {
		return "", 0, err
	}
	sum := sha256.Sum256(b)
	digest = "sha256:" + hex.EncodeToString(sum[:])
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, ok := a.content[digest]; !ok {
		a.content[digest], a.names[digest] = b, name
	}
	return digest, int64(len(b)), nil
}

// Get writes the content of digest to w.
func (a *Artifacts) Get(ctx context.Context, digest string, w io.Writer) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	a.mu.Lock()
	b, ok := a.content[digest]
	a.mu.Unlock()
	if !ok {
		return fmt.Errorf("no artifact %s: %w", digest, workers.ErrNoArtifact)
	}
	_, err := w.Write(b)
	return err
}

// Name returns the name under which the digest's content was first stored, or
// "" if it is not stored.
func (a *Artifacts) Name(digest string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.names[digest]
}

// Digests returns the sorted digests of all stored content.
func (a *Artifacts) Digests() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Sorted(maps.Keys(a.content))
}

// Store adds content to the job's artifacts and returns its digest.
func Store(t testing.TB, job *workers.Job, name string, content []byte) (digest string) {
	t.Helper()
	digest, _, err := job.Artifacts.Put(t.Context(), name, bytes.NewReader(content))
	if err != nil {
		t.Fatalf("storing artifact %s: %v", name, err)
	}
	return digest
}

// Content returns the artifact with the digest, or fails the test if there is
// none.
func Content(t testing.TB, job *workers.Job, digest string) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := job.Artifacts.Get(t.Context(), digest, &b); err != nil {
		t.Fatalf("fetching artifact: %v", err)
	}
	return b.Bytes()
}
