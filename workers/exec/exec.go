// Package exec turns any program into a worker by running it once per task. The
// program does not need to know about Penstock, NATS or this package.
//
//   - Standard input has the task as one line of JSON (events.Task).
//   - Standard error is the task's log. Its last line is shown as progress.
//   - Standard output is the result, as one JSON object: either
//     {"outcome": …, "outputs": {…}, "error": {"code": …, "message": …, "retryable": …}, "facts": {…}},
//     or, if it has no "outcome" field, the outputs of a successful task.
//     Empty output means success with no outputs.
//   - The program runs in its own empty directory, with the variables that
//     Variables lists and a few others (see package proc).
//   - A nonzero exit code fails the task with the code "exit_<n>" and the last
//     lines of the log as the message, unless the result gives more detail.
//     Output that is not a valid result fails it with the code "bad_result".
//   - When the task is canceled, times out or is lost, the command's process
//     group gets SIGTERM and, after a grace period, SIGKILL. If it prints a
//     result with an outcome in between, that result is used.
package exec

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/internal/secret"
	"github.com/penstock-cd/penstock/workers/proc"
)

// Error codes of failed tasks.
const (
	CodeStartFailed = kind.StartFailed // the command could not be started on this worker
	CodeBadResult   = "bad_result"     // the command's output is not a valid result
	CodeKilled      = kind.Killed      // the command was killed by a signal that the worker did not send
)

// maxResult is the maximum size of a command's result, in bytes.
const maxResult = 1 << 20

// Handler runs a command for each task.
type Handler struct {
	Args []string // the program and its arguments; nothing in them is expanded
	// Env lists additional variables for the command: "NAME=value", or "NAME" to
	// inherit the worker's value.
	Env   []string
	Grace time.Duration // time between SIGTERM and SIGKILL; proc.DefaultGrace when 0
}

var _ workers.Handler = Handler{}

// Do runs the command.
func (h Handler) Do(ctx context.Context, job *workers.Job) events.Result {
	task, err := json.Marshal(job.Task)
	if err != nil {
		return workers.Fail(CodeStartFailed, "cannot encode the task as JSON: "+err.Error(), false)
	}
	var tail proc.Tail
	result := &limitedBuffer{}
	env, err := job.Environ(ctx, nil)
	failed, _ := errors.AsType[*events.TaskError](err)
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return workers.Interrupted(ctx)
	case failed.Code == secret.CodeNotAllowed: // not fatal, because the program may resolve the secret references itself
		fmt.Fprintf(job.Note, "%s; the program receives only the secret references in its task, not their values\n", failed.Message)
	default:
		return events.Result{Outcome: events.Failed, Error: failed}
	}
	err = proc.Run(ctx, proc.Command{
		Args: h.Args, Dir: job.Dir, Grace: h.Grace,
		Env:    proc.Env(slices.Concat(h.Env, env, Variables(&job.Task))...),
		Stdin:  bytes.NewReader(append(task, '\n')),
		Stdout: result,
		Stderr: io.MultiWriter(job.Stderr, &tail, &progressWriter{report: job.Progress}),
	})
	return h.buildResult(ctx, err, result, &tail)
}

// Variables returns the environment variables that describe a task:
// PENSTOCK_TASK, PENSTOCK_RUN, PENSTOCK_WORKFLOW, PENSTOCK_STATE,
// PENSTOCK_ATTEMPT, PENSTOCK_MODE ("run" or "status"), PENSTOCK_FENCE
// ("<grant>.<version>", compared numerically part by part), and
// PENSTOCK_ENVIRONMENT (empty if the task has no environment).
func Variables(t *events.Task) []string {
	environment, mode := "", events.ModeRun
	if t.Environment != nil {
		environment = t.Environment.Name
	}
	if t.Mode != "" {
		mode = t.Mode
	}
	return []string{
		"PENSTOCK_TASK=" + t.ID, "PENSTOCK_RUN=" + t.Run, "PENSTOCK_WORKFLOW=" + t.Workflow, "PENSTOCK_STATE=" + t.State,
		fmt.Sprintf("PENSTOCK_ATTEMPT=%d", t.Attempt), "PENSTOCK_MODE=" + mode,
		fmt.Sprintf("PENSTOCK_FENCE=%d.%d", t.Fence.Grant, t.Fence.Version), "PENSTOCK_ENVIRONMENT=" + environment,
	}
}

// buildResult derives the task's result from the command's exit status and
// output.
func (h Handler) buildResult(ctx context.Context, err error, out *limitedBuffer, tail *proc.Tail) events.Result {
	if _, ok := errors.AsType[*proc.StartError](err); ok {
		return workers.Fail(CodeStartFailed, err.Error(), false)
	}
	result, hasOutcome, problem := parseResult(out)
	_, failed := errors.AsType[*proc.ExitError](err)
	stopped := err != nil && !failed && ctx.Err() != nil
	switch {
	case stopped && problem == nil && hasOutcome:
		return result
	case stopped:
		return workers.Interrupted(ctx)
	case failed && problem == nil && hasOutcome && result.Outcome != events.Succeeded:
		return result
	case failed:
		return events.Result{Outcome: events.Failed, Error: kind.Exited(err, tail)}
	case err != nil:
		return workers.Fail(CodeStartFailed, err.Error(), true)
	case problem != nil:
		return workers.Fail(CodeBadResult, fmt.Sprintf("%s printed no result: %v", h.Args[0], problem), false)
	}
	return result
}

// parseResult parses a command's output. hasOutcome reports whether the output
// sets the outcome explicitly.
func parseResult(out *limitedBuffer) (result events.Result, hasOutcome bool, problem error) {
	if out.overflow {
		return result, false, fmt.Errorf("the output exceeds %d bytes", maxResult)
	}
	text, err := events.Text(out.buf.Bytes())
	if err != nil { // the work is already done, so replace invalid characters instead of failing
		text = bytes.ToValidUTF8(out.buf.Bytes(), []byte("\uFFFD"))
	}
	text = bytes.TrimSpace(text)
	if len(text) == 0 {
		return events.Result{Outcome: events.Succeeded}, false, nil
	}
	var members map[string]any
	if err := events.DecodeJSON(text, &members); err != nil || members == nil {
		return result, false, fmt.Errorf("standard output must be a single JSON object (write logs to standard error), got %s", excerpt(text))
	}
	if _, hasOutcome = members["outcome"]; !hasOutcome {
		return events.Result{Outcome: events.Succeeded, Outputs: members}, false, nil
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&result); err != nil {
		return result, true, err
	}
	return result, true, events.DecodeJSON(text, &result) // decode again to preserve number precision
}

func excerpt(text []byte) string {
	const maxLen = 80
	return fmt.Sprintf("%q", strings.ToValidUTF8(render.Truncate(string(text), maxLen), "?"))
}

// limitedBuffer stores up to maxResult bytes.
type limitedBuffer struct {
	buf      bytes.Buffer
	overflow bool
}

func (c *limitedBuffer) Write(p []byte) (int, error) {
	if c.buf.Len()+len(p) > maxResult {
		c.overflow = true
		return len(p), nil
	}
	return c.buf.Write(p)
}

// progressWriter reports the last complete nonblank line as progress.
type progressWriter struct {
	mu      sync.Mutex
	partial []byte
	report  func(string)
}

func (l *progressWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.partial = append(l.partial, p...)
	end := bytes.LastIndexByte(l.partial, '\n')
	if end >= 0 {
		done := bytes.TrimSpace(l.partial[:end])
		if line := bytes.TrimSpace(done[bytes.LastIndexByte(done, '\n')+1:]); len(line) > 0 {
			l.report(string(line))
		}
		l.partial = bytes.Clone(l.partial[end+1:])
	}
	if len(l.partial) > 4<<10 {
		l.partial = l.partial[:0] // too long to be a progress line
	}
	return len(p), nil
}
