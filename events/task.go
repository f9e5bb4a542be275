package events

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/wire"
)

// The task protocol. One attempt of a task goes through these steps; the
// JSON of each is a contract for workers in any language (docs/protocol.md).
//
//  1. The engine publishes a Task on the subject of its pool and kind.
//  2. A worker fetches it and asks, on its verb "attempt.start", to start it
//     (StartRequest). The engine records the start and answers (Answer): the
//     first one is granted, every other one is refused.
//  3. The worker acknowledges the message at once. From here the engine owns
//     every timeout.
//  4. While it works it sends HeartbeatRequest on "attempt.heartbeat" every
//     Task.Heartbeat and obeys the verdict. Without an answer for half of
//     Task.HeartbeatTimeout it must stop having effects.
//  5. It sends FinishRequest on "attempt.finish" until it is answered.
//
// A task that says AtOnce needs no step 2 and 3 before the work: the worker
// begins, asks as in step 2 only when the work has gone on for BeginWithin, and
// acknowledges when that or step 5 was answered. Until then nobody but the bus,
// which gives the message to another worker after 30 s, knows who has it, so
// two may do the work; the first result counts and the other is stale.
//
// What it prints goes to the output subject, in chunks.

// Whether a task of a kind may run twice.
const (
	RunsOnce       = "once"       // must not run twice: a lost worker ends it inconclusive
	RunsRepeatable = "repeatable" // may run again: a lost worker leads to the next try
)

// BeginWithin is after how long a worker that began at once reports the start.
const BeginWithin = 2 * time.Second

// Modes of a task.
const (
	ModeRun    = "run"    // do the work
	ModeStatus = "status" // the worker of this attempt was lost: report what became of it, change nothing
)

// Task is one attempt of one piece of work, as a worker receives it.
type Task struct {
	ID       string `json:"id"`             // derived from run, state, visit and attempt; the same for a repeat
	Run      string `json:"run"`            // id of the run
	Workflow string `json:"workflow"`       // name of its workflow
	State    string `json:"state"`          // path of the state, for example "verify.test"
	Attempt  int    `json:"attempt"`        // 1 for the first
	Pool     string `json:"pool"`           //
	Kind     string `json:"kind"`           // "build", "test", …
	Mode     string `json:"mode,omitempty"` // ModeRun when empty
	Runs     string `json:"runs"`           // RunsOnce or RunsRepeatable
	// KindDigest is the digest of the definition of the kind that the run was
	// started with: by it a worker knows which version of the kind it is asked for.
	KindDigest string `json:"kindDigest,omitempty"`
	// AtOnce says that a worker may begin without asking. It reports the start
	// only when the work has gone on for BeginWithin, and acknowledges the
	// message when its start or its result was answered.
	AtOnce bool `json:"atOnce,omitempty"`
	// Masked says that With has masks in the place of secret values. The answer
	// to a StartRequest with Secrets has the values.
	Masked bool           `json:"masked,omitempty"`
	With   map[string]any `json:"with,omitempty"` // the inputs, evaluated
	// Redeploy is KindRollback or KindRestart for a deployment of a version that
	// was live before. It must not run migrations or other one-time jobs.
	Redeploy string `json:"redeploy,omitempty"`
	// Environment is set for a task that uses one.
	Environment *TaskEnvironment `json:"environment,omitempty"`
	// Fence orders the effects on a target: a target refuses a task whose
	// fence is below the highest that it has seen.
	Fence Fence `json:"fence"`
	// Timeout is how long the attempt may run, in milliseconds; 0 is no limit.
	Timeout int64 `json:"timeoutMs,omitempty"`
	// Heartbeat is how often to send one, HeartbeatTimeout after how long
	// without one the engine gives the worker up, both in milliseconds.
	Heartbeat        int64     `json:"heartbeatMs"`
	HeartbeatTimeout int64     `json:"heartbeatTimeoutMs"`
	Issued           time.Time `json:"issued"`
	Trace            string    `json:"traceparent,omitempty"`
}

// Unmask gives With with secrets, by their masks, in the place of these.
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

// TaskEnvironment is what a task may know of the environment it works on.
type TaskEnvironment struct {
	Name    string            `json:"name"`
	Target  map[string]any    `json:"target,omitempty"`
	Config  map[string]any    `json:"config,omitempty"`
	Secrets map[string]string `json:"secrets,omitempty"` // references, resolved in the worker
}

// Fence is a fencing token: compared by Grant, then by Version.
type Fence struct {
	Grant   int64 `json:"grant"`   // number of the environment's grant
	Version int64 `json:"version"` // version of the run's record that made the task
}

// Before reports whether f is older than g.
func (f Fence) Before(g Fence) bool {
	return f.Grant < g.Grant || f.Grant == g.Grant && f.Version < g.Version
}

// StartRequest asks to start an attempt.
type StartRequest struct {
	Task   string `json:"task" validate:"max=200"` // Task.ID
	Run    string `json:"run" validate:"max=200"`
	Worker string `json:"worker" validate:"max=200"` // who asks: stable while the process lives
	// Secrets asks for the secret values of a task that is Masked. Without it
	// such a task is not granted.
	Secrets bool `json:"secrets,omitempty"`
}

// Started is the result of an answer to a StartRequest that asks for Secrets.
type Started struct {
	Secrets map[string]string `json:"secrets,omitempty"` // by mask: the text that stands for it in Task.With
}

// HeartbeatRequest says that the attempt is being worked on.
type HeartbeatRequest struct {
	Task     string `json:"task" validate:"max=200"`
	Run      string `json:"run" validate:"max=200"`
	Worker   string `json:"worker" validate:"max=200"`
	Progress string `json:"progress,omitempty"` // one line for people, 500 bytes at most, not recorded
}

// FinishRequest reports the end of an attempt.
type FinishRequest struct {
	Task   string `json:"task" validate:"max=200"`
	Run    string `json:"run" validate:"max=200"`
	Worker string `json:"worker" validate:"max=200"`
	Result Result `json:"result"`
	// Took is how long the work took, in milliseconds, where its start was not
	// reported (Task.AtOnce).
	Took int64 `json:"tookMs,omitempty" validate:"min=0"`
}

// Outcomes of a task and of other states.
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

// NoCommit stands where there is no commit yet: everything is new to it. Git
// writes it so.
const NoCommit = "0000000000000000000000000000000000000000"

// Result is what came of an attempt.
type Result struct {
	Outcome string         `json:"outcome"` // Succeeded, Failed, TimedOut, Cancelled or Inconclusive
	Outputs map[string]any `json:"outputs,omitempty"`
	Error   *TaskError     `json:"error,omitempty"` // for every outcome but Succeeded
	// Facts are what the worker learned that the engine may use by itself:
	// "authors" (list of e-mail addresses) from a build, with "authorsReason"
	// where they are not known, or are more than one would expect.
	Facts map[string]any `json:"facts,omitempty"`
}

// TaskError says why an attempt did not succeed.
type TaskError struct {
	Code      string `json:"code"`    // stable, snake_case: "clone_failed", "worker_lost"
	Message   string `json:"message"` // for people, one or a few lines
	Retryable bool   `json:"retryable,omitempty"`
	// RetryAfter is how long to wait before another attempt, in milliseconds,
	// where whoever refused said so.
	RetryAfter int64 `json:"retryAfterMs,omitempty"`
}

func (e *TaskError) Error() string { return e.Code + ": " + e.Message }

// Error codes that the engine itself gives.
const (
	CodeWorkerLost    = "worker_lost"      // no heartbeat for the heartbeat timeout
	CodeWorkerStopped = "worker_stopped"   // the worker was told to stop and ended the attempt in the middle
	CodeWorkerPanic   = "worker_panic"     // the worker's program broke in the middle of the attempt
	CodeNotTaken      = "not_taken"        // no worker took it within the start timeout
	CodeTimeout       = "timeout"          // taken, not finished within its timeout
	CodeBadOutputs    = "bad_outputs"      // the result does not match the declared outputs
	CodeBadResult     = "bad_result"       // what the worker reported is no result
	CodeResultLarge   = "result_too_large" // the outputs are over a limit, or more than the run can keep
	CodeInputsLarge   = "inputs_too_large" // a task's inputs are more than a record can hold
	CodeInvariant     = "invariant"        // an invariant of the workflow forbids it
	CodeConcurrency   = "concurrency"      // another run has the concurrency key
	CodeRuleError     = "rule_error"       // an expression could not be evaluated
	CodeGate          = "gate"             // a gate's requirement does not hold
)

// CodeUnanswered is the error of a message whose service got it and gave no
// answer: the service may have taken it.
const CodeUnanswered = "channel_unanswered"

// Chunk is a piece of an attempt's output, published on its output subject.
type Chunk struct {
	Seq    int64     `json:"seq"` // 1, 2, … within the attempt
	At     time.Time `json:"at"`
	Stream string    `json:"stream"` // "stdout", "stderr" or "worker"
	Text   string    `json:"text"`
	// Truncated is set on the last chunk when the output was cut at its cap.
	Truncated bool `json:"truncated,omitempty"`
	// End is set on the attempt's last chunk.
	End bool `json:"end,omitempty"`
}

// Statuses of an Answer.
const (
	StatusApplied = "applied" // recorded now
	StatusAlready = "already" // had been recorded before; Record says where
	StatusRefused = "refused" // recorded as refused; Reason says why; do not repeat
	StatusStale   = "stale"   // about something that is no longer current; do not repeat
	StatusBusy    = "busy"    // not recorded; repeat after RetryAfter
	StatusError   = "error"   // not recorded; Code and Reason say why
)

// Verdicts of a heartbeat.
const (
	GoOn   = "goOn"
	Cancel = "cancel" // stop, then finish as Cancelled
	Stale  = "stale"  // the attempt is not this worker's any more: stop, send nothing
)

// Answer is the engine's reply to every request. Record is the version of
// the aggregate's record that holds the outcome.
type Answer struct {
	Status     string          `json:"status"`
	Record     int64           `json:"record,omitempty"`
	Code       string          `json:"code,omitempty"` // for refused and error: CodeInvalid, …
	Reason     string          `json:"reason,omitempty"`
	Verdict    string          `json:"verdict,omitempty"` // of a heartbeat
	RetryAfter int64           `json:"retryAfterMs,omitempty"`
	Result     json.RawMessage `json:"result,omitempty" wire:"compact"` // what was asked for, by verb
	// CredentialEnds is when the credential of who asked ends, where that is soon.
	CredentialEnds *time.Time `json:"credentialEnds,omitempty"`
}

// AppendJSON appends what json.Marshal gives, in less time.
func (t *Task) AppendJSON(b []byte) ([]byte, error)          { return wire.Append(b, t) }
func (f *Fence) AppendJSON(b []byte) ([]byte, error)         { return wire.Append(b, f) }
func (r *FinishRequest) AppendJSON(b []byte) ([]byte, error) { return wire.Append(b, r) }
func (r *Result) AppendJSON(b []byte) ([]byte, error)        { return wire.Append(b, r) }
func (a *Answer) AppendJSON(b []byte) ([]byte, error)        { return wire.Append(b, a) }
func (h *Happening) AppendJSON(b []byte) ([]byte, error)     { return wire.Append(b, h) }

// Final reports whether the answer settles the request: repeating it would be
// answered the same. A busy answer and a fault of the engine are not final.
func (a Answer) Final() bool {
	return a.Status != StatusBusy && (a.Status != StatusError || a.Code != CodeInternal)
}
