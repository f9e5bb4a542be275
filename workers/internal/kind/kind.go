// Package kind provides input parsing and error reporting for the built-in task
// kinds.
package kind

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/proc"
)

// BadInputs is the error code for a task with invalid inputs.
const BadInputs = "bad_inputs"

// Read decodes a task's inputs into a struct, using its JSON field names.
func Read(job *workers.Job, inputs any) error {
	text, err := json.Marshal(job.With)
	if err == nil {
		err = json.Unmarshal(text, inputs)
	}
	if err != nil {
		return Fail(BadInputs, "the inputs cannot be read: %v", DescribeTypeError(err, inputs))
	}
	return nil
}

// Fail returns a task error that is not retryable.
func Fail(code, format string, args ...any) error {
	return &events.TaskError{Code: code, Message: fmt.Sprintf(format, args...)}
}

// Result returns a task's result: its outputs or its error, along with its
// facts.
func Result(ctx context.Context, outputs, facts map[string]any, err error) events.Result {
	if err != nil {
		r := Failed(ctx, err, "worker_error")
		r.Facts = facts
		return r
	}
	return events.Result{Outcome: events.Succeeded, Outputs: outputs, Facts: facts}
}

// Failed returns the result for err, or for the interruption if ctx has ended.
// An error that is not an *events.TaskError gets the given code and is
// retryable.
func Failed(ctx context.Context, err error, code string) events.Result {
	if ctx.Err() != nil {
		return workers.Interrupted(ctx)
	}
	if e, ok := errors.AsType[*events.TaskError](err); ok {
		return events.Result{Outcome: events.Failed, Error: e}
	}
	return workers.Fail(code, err.Error(), true)
}

// Error codes for failed programs, in addition to exit_<n>.
const (
	StartFailed = "start_failed"
	Killed      = "killed"
)

// Exited returns the error for a failed program, including its last lines of
// output.
func Exited(err error, printed *proc.Tail) *events.TaskError {
	e := &events.TaskError{Code: StartFailed, Message: err.Error()}
	exit, ended := errors.AsType[*proc.ExitError](err)
	switch {
	case !ended:
		return e
	case exit.Code < 0:
		e.Code = Killed
	default:
		e.Code = fmt.Sprintf("exit_%d", exit.Code)
	}
	if lines := printed.Lines(5); lines != "" {
		e.Message += "\n" + lines
	}
	return e
}
