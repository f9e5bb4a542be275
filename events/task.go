package events

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/wire"
)

// The task protocol. Each attempt of a task goes through the following steps. Their
// JSON is a contract for workers in any language (docs/protocol.md).
//
//   - Step 1: The engine publishes a Task on the subject of its pool and kind.
//   - Step 2: A worker fetches it and sends a StartRequest with the verb
//     "attempt.start". The engine records the start and responds with an Answer.
//     It grants the first request and rejects all others.
//   - Step 3: The worker acknowledges the message immediately. From then on, the
//     engine owns every timeout.
//   - Step 4: While it works, the worker sends a HeartbeatRequest with
//     "attempt.heartbeat" every Task.Heartbeat and obeys the verdict. If it gets
//     no response for half of Task.HeartbeatTimeout, it must stop causing side
//     effects.
//   - Step 5: It sends a FinishRequest with "attempt.finish" until it gets a
//     response.
//
// If Task.AtOnce is set, the worker starts without steps 2 and 3. It performs step 2
// only if the work takes longer than BeginWithin, and acknowledges the message once
// step 2 or 5 has a response. Until then, only the bus knows which worker has the
// task, and it redelivers the message after 30 seconds. Two workers may therefore do
// the work; the first result counts, and the other is stale.
//
// The task's output is published in chunks on the output subject.

// Values of Task.Runs, which states whether a task may run twice.
const (
	RunsOnce       = "once"       // must not run twice; if the worker is lost, the task is inconclusive
	RunsRepeatable = "repeatable" // may run again; if the worker is lost, the task is retried
)

// BeginWithin is how long a worker that started without a grant may work before it
// must report the start.
const BeginWithin = 2 * time.Second

// Task modes.
const (
	ModeRun    = "run"    // do the work
	ModeStatus = "status" // report the result of an attempt whose worker was lost, without changing anything
)

// Task is one attempt of a task, as a worker receives it.
type Task struct {
	ID       string `json:"id"`             // derived from the run, state, visit and attempt; the same for a redelivery
	Run      string `json:"run"`            // ID of the run
	Workflow string `json:"workflow"`       // name of its workflow
	State    string `json:"state"`          // path of the state, for example "verify.test"
	Attempt  int    `json:"attempt"`        // attempt number, starting at 1
	Pool     string `json:"pool"`           // name of the worker pool
	Kind     string `json:"kind"`           // "build", "test", …
	Mode     string `json:"mode,omitempty"` // ModeRun when empty
	Runs     string `json:"runs"`           // RunsOnce or RunsRepeatable
	// KindDigest is the digest of the task kind's definition that the run started with.
	// It tells the worker which version of the kind is requested.
	KindDigest string `json:"kindDigest,omitempty"`
	// AtOnce allows the worker to start without a grant. It reports the start only if
	// the work takes longer than BeginWithin, and acknowledges the message once its
	// start or its result has a response.
	AtOnce bool `json:"atOnce,omitempty"`
	// Masked is true if With contains masks instead of secret values. The response to a
	// StartRequest with Secrets contains the values.
	Masked bool           `json:"masked,omitempty"`
	With   map[string]any `json:"with,omitempty"` // the evaluated inputs
	// Redeploy is KindRollback or KindRestart for a deployment of a version that
	// was live before. It must not run migrations or other one-time jobs.
	Redeploy string `json:"redeploy,omitempty"`
	// Environment is the environment that the task works in, or nil if the task has
	// none.
	Environment *TaskEnvironment `json:"environment,omitempty"`
	// Fence orders the changes to a target. A target rejects a task whose fence is lower
	// than the highest that it has seen.
	Fence Fence `json:"fence"`
	// Timeout is how long the attempt may run, in milliseconds. 0 means no limit.
	Timeout int64 `json:"timeoutMs,omitempty"`
	// Heartbeat is the heartbeat interval, and HeartbeatTimeout is how long the engine
	// waits for a heartbeat before it considers the worker lost. Both are in
	// milliseconds.
	Heartbeat        int64     `json:"heartbeatMs"`
	HeartbeatTimeout int64     `json:"heartbeatTimeoutMs"`
	Issued           time.Time `json:"issued"`
	Trace            string    `json:"traceparent,omitempty"`
}

// Unmask returns a copy of With in which masks are replaced by their values from
// secrets.
func (t *Task) Unmask(secrets map[string]string) map[string]any {
	if len(secrets) == 0 {
		return t.With
	}
	var pairs []string
	for mask, value := range secrets {
		pairs = append(pairs, mask, value)
	}
	with, _ := unmask(strings.NewReplacer(pairs...), t.With).(map[string]any)
	return with
}

func unmask(r *strings.Replacer, v any) any {
	switch x := v.(type) {
	case string:
		return r.Replace(x)
	case []any:
		out := make([]any, len(x))
		for i, e := range x {
			out[i] = unmask(r, e)
		}
		return out
	case map[string]any:
		out := make(map[string]any, len(x))
		for k, e := range x {
			out[r.Replace(k)] = unmask(r, e)
		}
		return out
	}
	return v
}

// TaskEnvironment is the part of an environment's definition that a task receives.
type TaskEnvironment struct {
	Name    string            `json:"name"`
	Target  map[string]any    `json:"target,omitempty"`
	Config  map[string]any    `json:"config,omitempty"`
	Secrets map[string]string `json:"secrets,omitempty"` // secret references, which the worker resolves
}

// Fence is a fencing token. Fences are ordered by Grant and then by Version.
type Fence struct {
	Grant   int64 `json:"grant"`   // grant number of the environment's lock
	Version int64 `json:"version"` // version of the run record that created the task
}

// Before reports whether f is older than g.
func (f Fence) Before(g Fence) bool {
	return f.Grant < g.Grant || f.Grant == g.Grant && f.Version < g.Version
}

// StartRequest requests permission to start an attempt.
type StartRequest struct {
	Task   string `json:"task" validate:"max=200"` // Task.ID
	Run    string `json:"run" validate:"max=200"`
	Worker string `json:"worker" validate:"max=200"` // ID of the worker, stable for the lifetime of its process
	// Secrets requests the secret values of a Masked task. Such a task is not granted
	// without it.
	Secrets bool `json:"secrets,omitempty"`
}

// Started is the result of a StartRequest with Secrets.
type Started struct {
	Secrets map[string]string `json:"secrets,omitempty"` // secret values by the mask that represents them in Task.With
}

// HeartbeatRequest reports that an attempt is still running.
type HeartbeatRequest struct {
	Task     string `json:"task" validate:"max=200"`
	Run      string `json:"run" validate:"max=200"`
	Worker   string `json:"worker" validate:"max=200"`
	Progress string `json:"progress,omitempty"` // one-line progress message of up to 500 bytes; not recorded
}

// FinishRequest reports the end of an attempt.
type FinishRequest struct {
	Task   string `json:"task" validate:"max=200"`
	Run    string `json:"run" validate:"max=200"`
	Worker string `json:"worker" validate:"max=200"`
	Result Result `json:"result"`
	// Took is the duration of the work in milliseconds, if its start was not reported
	// (see Task.AtOnce).
	Took int64 `json:"tookMs,omitempty" validate:"min=0"`
}

// Outcomes of tasks and states.
const (
	Succeeded    = "succeeded"
	Failed       = "failed"
	TimedOut     = "timedOut"
	Cancelled    = "cancelled"
	Inconclusive = "inconclusive"
	Rejected     = "rejected"
	Expired      = "expired"
	Superseded   = "superseded"
)

// NoCommit is Git's null commit ID. It represents an environment without a commit,
// to which every commit is new.
const NoCommit = "0000000000000000000000000000000000000000"

// Result is the result of an attempt.
type Result struct {
	Outcome string         `json:"outcome"` // Succeeded, Failed, TimedOut, Cancelled or Inconclusive
	Outputs map[string]any `json:"outputs,omitempty"`
	Error   *TaskError     `json:"error,omitempty"` // set for every outcome except Succeeded
	// Facts are findings of the worker that the engine itself may use. For example, a
	// build reports "authors", a list of email addresses, and adds "authorsReason" if
	// they are unknown or unexpectedly many.
	Facts map[string]any `json:"facts,omitempty"`
}

// TaskError describes why an attempt did not succeed.
type TaskError struct {
	Code      string `json:"code"`    // stable snake_case code, such as "clone_failed" or "worker_lost"
	Message   string `json:"message"` // human-readable message of one or a few lines
	Retryable bool   `json:"retryable,omitempty"`
	// RetryAfter is the delay before the next attempt, in milliseconds, if the service
	// that rejected the request specified one.
	RetryAfter int64 `json:"retryAfterMs,omitempty"`
}

func (e *TaskError) Error() string { return e.Code + ": " + e.Message }

// Task error codes that the engine produces.
const (
	CodeWorkerLost    = "worker_lost"      // no heartbeat arrived within the heartbeat timeout
	CodeWorkerStopped = "worker_stopped"   // the worker was told to stop and interrupted the attempt
	CodeWorkerPanic   = "worker_panic"     // the worker crashed during the attempt
	CodeNotTaken      = "not_taken"        // no worker took the task within the start timeout
	CodeTimeout       = "timeout"          // the attempt did not finish within its timeout
	CodeBadOutputs    = "bad_outputs"      // the result does not match the declared outputs
	CodeBadResult     = "bad_result"       // the worker's result is malformed
	CodeResultLarge   = "result_too_large" // the outputs exceed a limit or do not fit in the run's state
	CodeInputsLarge   = "inputs_too_large" // the task's inputs do not fit in a record
	CodeInvariant     = "invariant"        // an invariant of the workflow would be violated
	CodeConcurrency   = "concurrency"      // another run holds the concurrency key
	CodeRuleError     = "rule_error"       // an expression could not be evaluated
	CodeGate          = "gate"             // a gate's requirement failed
)

// CodeUnanswered is the error code of a notification that was sent but got no
// response, so it may have been delivered.
const CodeUnanswered = "channel_unanswered"

// Chunk is a piece of an attempt's output, published on its output subject.
type Chunk struct {
	Seq    int64     `json:"seq"` // 1, 2, … within the attempt
	At     time.Time `json:"at"`
	Stream string    `json:"stream"` // "stdout", "stderr" or "worker"
	Text   string    `json:"text"`
	// Truncated is set on the last chunk if the output reached its size limit.
	Truncated bool `json:"truncated,omitempty"`
	// End is set on the attempt's last chunk.
	End bool `json:"end,omitempty"`
	// Reconnected is set if the task checks the status of an attempt whose worker was
	// lost, instead of starting a new attempt.
	Reconnected bool `json:"reconnected,omitempty"`
}

// Statuses of an Answer.
const (
	StatusApplied = "applied" // the request was recorded
	StatusAlready = "already" // the request is a duplicate of the one recorded at version Answer.Record
	StatusRefused = "refused" // recorded as rejected, for Reason; do not retry
	StatusStale   = "stale"   // the request refers to something that is no longer current; do not retry
	StatusBusy    = "busy"    // not recorded; retry after RetryAfter
	StatusError   = "error"   // not recorded; see Code and Reason
)

// Heartbeat verdicts.
const (
	GoOn   = "goOn"
	Cancel = "cancel" // stop, then finish as Cancelled
	Stale  = "stale"  // the worker no longer holds the attempt: stop and report nothing
)

// Answer is the engine's response to any request. Record is the version of the
// aggregate's record that holds the outcome.
type Answer struct {
	Status     string          `json:"status"`
	Record     int64           `json:"record,omitempty"`
	Code       string          `json:"code,omitempty"` // error code for the statuses refused and error: CodeInvalid, …
	Reason     string          `json:"reason,omitempty"`
	Verdict    string          `json:"verdict,omitempty"` // for a heartbeat: GoOn, Cancel or Stale
	RetryAfter int64           `json:"retryAfterMs,omitempty"`
	Result     json.RawMessage `json:"result,omitempty" wire:"compact"` // the result, whose type depends on the verb
	// CredentialEnds is when the caller's credential expires, if that is soon.
	CredentialEnds *time.Time `json:"credentialEnds,omitempty"`
}

// AppendJSON appends the same bytes as json.Marshal, but faster.
func (t *Task) AppendJSON(b []byte) ([]byte, error)          { return wire.Append(b, t) }
func (f *Fence) AppendJSON(b []byte) ([]byte, error)         { return wire.Append(b, f) }
func (r *FinishRequest) AppendJSON(b []byte) ([]byte, error) { return wire.Append(b, r) }
func (r *Result) AppendJSON(b []byte) ([]byte, error)        { return wire.Append(b, r) }
func (a *Answer) AppendJSON(b []byte) ([]byte, error)        { return wire.Append(b, a) }
func (h *Happening) AppendJSON(b []byte) ([]byte, error)     { return wire.Append(b, h) }

// Final reports whether retrying the request would give the same response. Busy
// responses and internal errors are not final.
func (a Answer) Final() bool {
	return a.Status != StatusBusy && (a.Status != StatusError || a.Code != CodeInternal)
}
