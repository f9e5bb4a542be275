// Package workers is the Go SDK for programs that run tasks.
//
// A worker fetches tasks of its kinds from the bus, asks the engine to start
// each attempt, runs it in a dedicated directory, sends heartbeats, streams its
// output, and retries the result until the engine responds. This package does
// all of that. Each kind supplies a Handler, which runs one task and does not
// deal with the bus. The built-in kinds are in the subpackages. The underlying
// protocol is documented JSON (docs/protocol.md, package events), so a worker
// in another language does not need this package.
//
// A Handler may have side effects without ever reporting a result, because the
// process can be killed at any time. The engine never has two granted attempts
// of a run-once task, but a lost attempt may have done its work. Targets
// therefore compare the task's fence and remember the attempt.
package workers

import (
	"context"
	"io"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers/internal/blank"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// Handler runs the tasks of one kind.
//
// Do returns once the work has ended and nothing it started is still running.
// ctx ends when the task is canceled, times out or is reassigned, or when the
// worker shuts down; context.Cause reports which (ErrCancelled, ErrTimeout,
// ErrStale, ErrStopping). Use Fail to build the Result for a failure.
type Handler interface {
	Do(ctx context.Context, job *Job) events.Result
}

// HandlerFunc adapts a function to the Handler interface.
type HandlerFunc func(ctx context.Context, job *Job) events.Result

// Do calls f.
func (f HandlerFunc) Do(ctx context.Context, job *Job) events.Result { return f(ctx, job) }

// WithoutDir wraps h so that its tasks get no directory and Job.Dir is empty.
// Use it for short tasks that write nothing to disk, where creating and
// removing a directory would be most of the work.
func WithoutDir(h Handler) Handler { return dirless{h} }

type dirless struct{ Handler }

// Job is a granted task plus everything that a handler needs to run it.
type Job struct {
	events.Task
	Dir       string    // an empty directory for this task, removed afterward; see WithoutDir
	Stdout    io.Writer // the task's output stream; safe for concurrent use
	Stderr    io.Writer
	Note      io.Writer // the worker's own messages, such as the command it runs
	Artifacts Artifacts
	// Progress sets a one-line status for users, which is sent with the next
	// heartbeat.
	Progress func(line string)

	secrets     map[string]string       // cached result of Secrets
	leases      *secret.Leases          // renews dynamic secrets; nil outside of a Worker
	maskSecrets func(map[string]string) // masks the values in later output; nil outside of a Worker
	masker      func() *blank.Blanker   // nil outside of a Worker
	privateDir  func() (string, error)  // returns a directory that is removed with the task; nil outside of a Worker
	rest        func()                  // see Rest; nil outside of a Worker
}

// MaskSecrets returns text with the task's secrets masked. Output and results are masked
// automatically, but artifacts are not.
func (j *Job) MaskSecrets(text string) string {
	if j.masker == nil {
		return text
	}
	return j.masker().Text(text)
}

// Rest marks the task as only waiting from now on, for a person or another
// system. The task no longer counts toward the worker's concurrency limit, and
// it is canceled with ErrStopping as soon as the worker is told to stop.
func (j *Job) Rest() {
	if j.rest != nil {
		j.rest()
	}
}

// ErrNoArtifact means that no artifact with the digest is stored.
var ErrNoArtifact = bus.ErrNoArtifact

// Artifacts stores and fetches files by the sha256 digest of their content,
// written "sha256:<64 hex digits>".
type Artifacts interface {
	// Put stores the content of r and returns its digest and size in bytes. Content
	// that already exists is not stored again.
	Put(ctx context.Context, name string, r io.Reader) (digest string, size int64, err error)
	// Get writes the content with the given digest to w. If the content does not
	// match the digest, Get returns an error, possibly after a partial write. If
	// the artifact does not exist, the error is ErrNoArtifact.
	Get(ctx context.Context, digest string, w io.Writer) error
}

// Fail returns the result of a failed task. code is a stable snake_case
// identifier, message is for users, and retryable says whether a retry may
// help.
func Fail(code, message string, retryable bool) events.Result {
	return events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: code, Message: message, Retryable: retryable}}
}
