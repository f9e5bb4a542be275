package workers

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// Size limits for a result. Results are stored in records, which must stay
// small.
const (
	maxOutputs = 48 << 10 // bytes of JSON of Result.Outputs
	maxFacts   = 16 << 10 // bytes of JSON of Result.Facts
	maxMessage = 4 << 10  // bytes of TaskError.Message; longer messages are truncated
)

// normalizeResult converts a handler's result into one that the engine accepts.
// disconnected means that the work was stopped because the engine did not
// respond.
func normalizeResult(task *events.Task, r events.Result, disconnected bool) events.Result {
	if disconnected && r.Outcome == events.Cancelled {
		r = disconnectedResult()
	}
	if problem := resultProblem(r); problem != "" {
		return Fail(events.CodeBadResult, "the worker for task kind "+task.Kind+" returned an invalid result: "+problem, false)
	}
	for _, part := range []struct {
		name  string
		value map[string]any
		limit int
	}{{"outputs", r.Outputs, maxOutputs}, {"facts", r.Facts, maxFacts}} {
		size, err := sizeOf(part.value)
		if err != nil {
			return Fail(events.CodeBadResult, fmt.Sprintf("cannot encode the %s as JSON: %v", part.name, err), false)
		}
		if size > part.limit {
			return Fail(events.CodeResultLarge, fmt.Sprintf("the %s are too large (%d bytes of JSON, limit %d); store large values as an artifact and return its digest",
				part.name, size, part.limit), false)
		}
	}
	if r.Outcome == events.Succeeded {
		r.Error = nil
		return r
	}
	e := events.TaskError{Code: r.Outcome, Message: "the worker gave no reason"}
	if r.Error != nil {
		e = *r.Error
	}
	e.Message = truncateMessage(e.Message)
	r.Error = &e
	return r
}

func resultProblem(r events.Result) string {
	switch r.Outcome {
	case events.Succeeded, events.Failed, events.TimedOut, events.Cancelled, events.Inconclusive:
	default:
		return fmt.Sprintf("outcome %q is not one of succeeded, failed, timedOut, cancelled, inconclusive", r.Outcome)
	}
	if r.Error != nil && r.Error.Code == "" && r.Outcome != events.Succeeded {
		return "the error has no code"
	}
	return ""
}

// disconnectedResult is the result of a repeatable task that was stopped
// because the engine did not respond. It is a retryable failure, not a
// cancellation.
func disconnectedResult() events.Result {
	return Fail(events.CodeWorkerLost, "the worker stopped the task because the engine did not respond for half of the heartbeat timeout", true)
}

func sizeOf(m map[string]any) (int, error) {
	if len(m) == 0 {
		return 0, nil
	}
	b, err := json.Marshal(m)
	if bad, ok := errors.AsType[*json.MarshalerError](err); ok {
		err = bad.Err
	}
	return len(b), err
}

// truncateMessage returns s as valid UTF-8, cut after maxMessage bytes.
func truncateMessage(s string) string {
	if s = strings.ToValidUTF8(s, "\uFFFD"); len(s) > maxMessage {
		return render.TruncateBytes(s, maxMessage) + " …"
	}
	return s
}
