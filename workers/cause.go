package workers

import (
	"context"
	"errors"

	"github.com/penstock-cd/penstock/events"
)

// Reasons why a handler's context ended, as returned by context.Cause.
var (
	ErrCancelled = errors.New("the task was canceled")
	ErrTimeout   = errors.New("the task exceeded its timeout")
	ErrStale     = errors.New("the engine has abandoned this attempt")
	ErrStopping  = errors.New("the worker is stopping")
)

// Interrupted returns the result for a task whose context has ended, based on
// the context's cause.
func Interrupted(ctx context.Context) events.Result {
	cause := context.Cause(ctx)
	switch {
	case errors.Is(cause, ErrTimeout):
		return events.Result{Outcome: events.TimedOut, Error: &events.TaskError{Code: events.CodeTimeout, Message: cause.Error()}}
	case errors.Is(cause, ErrStale):
		return events.Result{Outcome: events.Cancelled, Error: &events.TaskError{Code: "given_up", Message: cause.Error()}}
	case errors.Is(cause, ErrStopping):
		return Fail(events.CodeWorkerStopped, cause.Error(), true)
	case cause == nil:
		cause = ErrCancelled
	}
	return events.Result{Outcome: events.Cancelled, Error: &events.TaskError{Code: "cancelled", Message: cause.Error()}}
}
