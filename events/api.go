package events

import (
	"encoding/json"
	"slices"
	"time"
)

// Verbs of the engine's API. A client sends a JSON request to UserSubject(uid, verb)
// and receives an Answer whose Result has the type shown here. The HTTP API offers
// the same operations.
const (
	VerbStart        = "run.start"           // StartRun → RunView
	VerbList         = "run.list"            // ListRuns → RunList
	VerbGet          = "run.get"             // GetRun → RunView
	VerbWhy          = "run.why"             // GetRun → WhyView
	VerbEval         = "run.eval"            // EvalRun → Evaluation
	VerbDecide       = "run.decide"          // Decide → nothing
	VerbCancel       = "run.cancel"          // CancelRun → nothing
	VerbPause        = "run.pause"           // PauseRun → nothing
	VerbResume       = "run.resume"          // PauseRun → nothing
	VerbRetry        = "run.retry"           // RetryRun → nothing
	VerbRecords      = "run.records"         // GetRun → Records
	VerbVerify       = "run.verify"          // GetRun → Verification
	VerbAuditVerify  = "audit.verify"        // VerifyAudit → AuditReport; requires read access to all runs
	VerbExport       = "audit.export"        // ExportRun → Exported; requires read access to all runs
	VerbAuditLog     = "audit.log"           // ReadAudit → AuditPage; requires read access to all runs
	VerbNewEpoch     = "admin.newEpoch"      // NewEpoch → Epochs; administrators
	VerbClockAccept  = "admin.clockAccept"   // AcceptClock → ClockAccepted; administrators
	VerbOwner        = "admin.owner"         // NameOwner → OwnerNamed; administrators
	VerbOutput       = "run.output"          // ReadOutput → Output
	VerbArtifact     = "artifact.read"       // ReadArtifact → ArtifactPart
	VerbEvents       = "event.list"          // ReadEvents → EventPage
	VerbPublish      = "event.publish"       // Event in structured JSON → nothing
	VerbApply        = "definition.apply"    // Apply → Applied
	VerbDefinitions  = "definition.list"     // ListDefinitions → Definitions
	VerbTexts        = "definition.read"     // ReadDefinitions → DefinitionPage
	VerbServer       = "server.info"         // nothing → ServerInfo
	VerbEnvironments = "environment.list"    // ListEnvironments → Environments
	VerbEnvFree      = "environment.free"    // FreeEnvironment → nothing
	VerbEnvHold      = "environment.hold"    // HoldEnvironment → nothing
	VerbEnvUnhold    = "environment.unhold"  // HoldEnvironment → nothing
	VerbEnvHistory   = "environment.history" // ReadHistory → History
	VerbEnvOutput    = "environment.output"  // ReadDeployed → DeployedOutput
	VerbEnvStop      = "environment.stop"    // StopEnvironment → RunView
	VerbBreakGlass   = "run.breakGlass"      // BreakGlass → nothing
	VerbReview       = "run.review"          // ReviewRun → nothing
	VerbReviews      = "run.reviews"         // ListReviews → Reviews
	VerbAuthAdd      = "auth.add"            // AddPrincipal → a bus credential; administrators
	VerbAuthList     = "auth.list"           // nothing → Principals; administrators
	VerbAuthRevoke   = "auth.revoke"         // RevokePrincipal → Revoked; administrators
	VerbAuthRenew    = "auth.renew"          // RenewPrincipal → a bus credential, or nothing; administrators
)

// Verbs that workers send to WorkerSubject.
const (
	VerbAttemptStart     = "attempt.start"     // StartRequest
	VerbAttemptHeartbeat = "attempt.heartbeat" // HeartbeatRequest
	VerbAttemptFinish    = "attempt.finish"    // FinishRequest
	VerbWorkerHello      = "worker.hello"      // Hello → ServerInfo; announces the task kinds that the worker serves
)

// Error codes of an Answer.
const (
	CodeInvalid  = "invalid"   // the request is malformed
	CodeNotFound = "not_found" // an object does not exist; the result is a NotFound
	CodeConflict = "conflict"  // the resource has finished, was already decided, or has changed since it was shown
	CodeDenied   = "denied"    // the caller lacks permission
	CodeFull     = "full"      // the store is full; nothing was stored
	CodeInternal = "internal"  // an internal error; see the engine's log
	CodeNotOwner = "not_owner" // another engine owns the partition, or none does yet; the request was not processed
	CodeStopped  = "stopped"   // the partition is stopped until an administrator resumes it; the request was not processed
)

// Decisions on an approval.
const (
	Approve        = "approved"
	Reject         = "rejected"
	RequestChanges = "requestChanges" // blocks the approval until the same user approves or withdraws
	Delegate       = "delegate"       // lets another user decide instead
	Defer          = "deferred"       // an approval that takes effect at a later time
	Escalate       = "escalated"      // notifies the escalation role immediately
	NameAuthors    = "authorsNamed"   // names the authors of the change when no build can determine them
	Withdraw       = "withdrawn"      // retracts the user's earlier decision
)

// Values of RunView.Doing. They are more specific than the status: a run that is
// blocked by a freeze still has the status "running".
const (
	DoingPeople   = "people"   // waiting for an approval
	DoingWorking  = "working"  // a worker is running a task
	DoingWatching = "watching" // a canary is being analyzed
	DoingQueued   = "queued"   // another run holds the environment or the concurrency key
	DoingWaits    = "waits"    // waiting for a window, a time, an event, a worker or another run
	DoingFrozen   = "frozen"   // blocked by a freeze of the environment
	DoingHeld     = "held"     // blocked by a hold on the environment
	DoingPaused   = "paused"   // paused by a user
	DoingStuck    = "stuck"    // needs intervention, for example because a condition cannot be evaluated
)

// StartRun starts a run. The caller chooses the ID, which makes the request
// idempotent.
type StartRun struct {
	ID       string         `json:"id" validate:"required,max=100"`
	Workflow string         `json:"workflow" validate:"required"` // name of the workflow
	Inputs   map[string]any `json:"inputs,omitempty"`             // inputs by name, as declared by the workflow; strings are parsed as the declared type
}

// SecretsNeeded is the result of a start or retry that was rejected because secret
// inputs are missing. Repeat the request with those inputs.
type SecretsNeeded struct {
	Secrets []string `json:"secrets"` // names of the missing inputs
}

// GetRun identifies a run by its ID or a unique prefix of it.
type GetRun struct {
	Run     string `json:"run" validate:"max=200"`
	At      int64  `json:"at,omitempty"`                               // number of a record of the run to explain
	Earlier int    `json:"earlier,omitempty" validate:"gte=0,lte=100"` // how many records before that one to explain too
	After   uint64 `json:"after,omitempty"`                            // return only records after this cursor, taken from next in the previous response
}

// ListRuns lists runs, newest first.
type ListRuns struct {
	Workflow string `json:"workflow,omitempty"`                                                                                                      // only runs of this workflow
	Status   string `json:"status,omitempty" validate:"omitempty,oneof=running waiting done succeeded failed rejected expired cancelled superseded"` // only runs that are running, waiting or done, or that ended with this outcome
	Limit    int    `json:"limit,omitempty" validate:"gte=0"`                                                                                        // maximum number of runs; defaults to 50 and is capped at 1000
	Cursor   string `json:"cursor,omitempty"`                                                                                                        // the value of next from the previous page
	// Cached allows the details of a run to be a moment old. Repeated requests are then
	// much faster.
	Cached bool `json:"cached,omitempty"`

	// When any of the following filters is set, a page may have fewer runs than Limit
	// and still have a Next cursor, from which the search continues.
	Mine        bool      `json:"mine,omitempty"`                           // only runs that wait for an approval that the caller can give
	By          string    `json:"by,omitempty" validate:"max=200"`          // only runs that this user started or is an author of
	Environment string    `json:"environment,omitempty" validate:"max=200"` // only runs that have entered this environment or are waiting to
	Text        string    `json:"text,omitempty" validate:"max=200"`        // only runs whose title, ID or commit contains this string, ignoring case
	Since       time.Time `json:"since,omitzero"`                           // only runs that started at or after this time
	Before      time.Time `json:"before,omitzero"`                          // only runs that started before this time
	Batches     bool      `json:"batches,omitempty"`                        // if text is a commit hash, also list the runs that deploy that commit along with newer ones
}

// RunList is a page of runs.
type RunList struct {
	Runs []RunView `json:"runs"`           // the runs, newest first
	Next string    `json:"next,omitempty"` // cursor of the next page; omitted on the last page
}

// RunView is a workflow run.
type RunView struct {
	ID          string     `json:"id"`
	Workflow    string     `json:"workflow"`
	Definition  string     `json:"definition"`       // digest of the workflow definition that the run started with
	Origin      *Origin    `json:"origin,omitempty"` // where that definition came from
	Title       string     `json:"title"`
	Status      string     `json:"status"`            // "running", "waiting" (for a user) or "done"
	Outcome     string     `json:"outcome,omitempty"` // outcome of a finished run: succeeded, failed, cancelled, …
	State       string     `json:"state"`             // the current state, or the state in which the run ended
	Message     string     `json:"message,omitempty"` // one-line message of the final state
	RequestedBy string     `json:"requestedBy"`       // who started the run: a user, or event:SOURCE
	Authors     []string   `json:"authors,omitempty"` // authors of the change, if known
	StartedAt   time.Time  `json:"startedAt"`
	EndedAt     *time.Time `json:"endedAt,omitempty"`
	Records     int64      `json:"records"`            // number of records
	Cause       *Cause     `json:"cause,omitempty"`    // the event that started the run
	Parent      string     `json:"parent,omitempty"`   // ID of the parent run, which started this one and waits for it
	Redeploy    string     `json:"redeploy,omitempty"` // rollback or restart, if the run is one
	Reason      string     `json:"reason,omitempty"`   // why the rollback or restart was requested
	// Doing is the current activity of an unfinished run: people (waiting for an
	// approval), working, watching (a canary is being analyzed), queued (for an
	// environment or a concurrency key), waits (for a window, a time, an event, a worker
	// or a run), frozen, held, paused, or stuck (needs intervention). This and the
	// following summary fields are set in responses to run.list, run.get and run.why, if
	// they can be computed in time.
	Doing string     `json:"doing,omitempty"`
	End   *EndReason `json:"end,omitempty"`   // why the run ended
	Short string     `json:"short,omitempty"` // one-line summary of what the run waits for or why it ended; omitted if it could not be computed in time
	Since *time.Time `json:"since,omitempty"` // when the current activity started
	Until *time.Time `json:"until,omitempty"` // when the current activity is expected to end, if known
	You   bool       `json:"you,omitempty"`   // whether an approval from the caller would count now
	Step  int        `json:"step,omitempty"`  // position of the current state on the shortest path to success, starting at 1
	Steps int        `json:"steps,omitempty"` // number of states on that path
	// Seats are the quorum seats of the pending approval. They are omitted, as is
	// seatsFor, if the run needs something other than approvers.
	Seats    []SeatView `json:"seats,omitempty"`
	SeatsFor []string   `json:"seatsFor,omitempty"` // the environments that the pending approval applies to
	// The following fields are set only in responses to run.get.
	Environments []string        `json:"environments,omitempty"` // the environments that the run has entered or is waiting to enter
	Inputs       map[string]any  `json:"inputs,omitempty"`       // inputs by name
	Path         []Step          `json:"path,omitempty"`         // the states that the run has visited
	Tasks        []TaskView      `json:"tasks,omitempty"`        // the tasks of the current state
	Waiting      []WaitReason    `json:"waiting,omitempty"`      // what the run is waiting for
	Outputs      map[string]any  `json:"outputs,omitempty"`      // outputs of the run, by name
	Untold       []string        `json:"untold,omitempty"`       // notifications that were not delivered, each with its channel and the reason
	Children     []string        `json:"children,omitempty"`     // IDs of the child runs
	Signatures   []SignatureView `json:"signatures,omitempty"`   // the signatures and attestations of the run's artifacts
	Ahead        []StateAhead    `json:"ahead,omitempty"`        // the states that follow if every state succeeds
	Glass        []GlassView     `json:"glass,omitempty"`        // all emergency overrides that were used for the run
	// Decisions are the decisions on the completed approvals and on the open one. They
	// are also set in responses to run.why.
	Decisions []DecisionView `json:"decisions,omitempty"`
	// Actions are the requests that the caller is allowed to make and that apply to
	// the run now: approve, reject, requestChanges, delegate, withdraw, escalate,
	// nameAuthors, retry, breakGlass, pause, resume, cancel or review. This and the
	// next three fields are also set in responses to run.why.
	Actions []string `json:"actions,omitempty"`
	// Denied has the reason for each of retry, breakGlass, pause, resume and cancel that
	// applies to the run now but that the caller is not allowed to request.
	Denied      map[string]string `json:"denied,omitempty"`
	RetryFrom   []string          `json:"retryFrom,omitempty"`   // the visited states that the caller can retry from, most recent first
	Overridable []string          `json:"overridable,omitempty"` // the environments that the run is waiting to enter and for which the caller can use an emergency override
	Source      *RunSource        `json:"source,omitempty"`      // the commit that the run is for, if known
}

// RunSource is the commit that a run is for: the one that it built, or the one named
// by its inputs or its triggering event.
type RunSource struct {
	Repository string `json:"repository,omitempty"` // repository URL, as given by the build or the event
	Commit     string `json:"commit"`               // full commit hash
	Branch     string `json:"branch,omitempty"`     // a branch that contains the commit
	Tag        string `json:"tag,omitempty"`        // a tag that points to the commit
}

// Origin describes where a definition came from.
type Origin struct {
	Source string `json:"source,omitempty"` // folder:PATH or a Git URL that the server watches, or apply:NAME
	File   string `json:"file,omitempty"`   // the file that contains the definition
	Commit string `json:"commit,omitempty"` // the last commit that changed its file
	Author string `json:"author,omitempty"` // email address of that commit's author, or the user who applied the definition
}

// StateAhead is a state that a run has not reached yet.
type StateAhead struct {
	State   string `json:"state"`
	Kind    string `json:"kind"`              // kind of state: task, deploy, approval, wait, final, …
	Outcome string `json:"outcome,omitempty"` // for a final state, the outcome of the run
}

// Step is one visit to a state.
type Step struct {
	State     string         `json:"state"`
	Kind      string         `json:"kind,omitempty"` // "task", "deploy", "release", "workflow", "parallel", "forEach", "approval", "wait", "emit", "compensate", "final"
	Visit     int            `json:"visit"`          // visit number, starting at 1
	Outcome   string         `json:"outcome,omitempty"`
	EnteredAt time.Time      `json:"enteredAt"`         // when the state was entered
	LeftAt    *time.Time     `json:"leftAt,omitempty"`  // when the state was left
	Outputs   map[string]any `json:"outputs,omitempty"` // outputs of the state, by name
	Error     *TaskError     `json:"error,omitempty"`   // why the state did not succeed
}

// TaskView is a task of a run.
type TaskView struct {
	ID        string     `json:"id"`      // ID of the task
	State     string     `json:"state"`   // path of its state
	Kind      string     `json:"kind"`    // task kind, which a worker must support: build, test, …
	Attempt   int        `json:"attempt"` // attempt number, starting at 1
	Status    string     `json:"status"`  // "locked", "queued", "running", "backoff", "cancelling", "paused", "barred", "child", "stopping", "done"; for a deployment or release with steps, also "between", "pausing", "analyzing", "asking", "sharing", "undoing"
	Outcome   string     `json:"outcome,omitempty"`
	Worker    string     `json:"worker,omitempty"`    // the worker that runs the task
	StartedAt *time.Time `json:"startedAt,omitempty"` // when the worker started
	Progress  string     `json:"progress,omitempty"`  // latest progress message from the worker
	Child     string     `json:"child,omitempty"`     // ID of the child run that the task represents
	Error     *TaskError `json:"error,omitempty"`     // why the last attempt did not succeed
}

// PersonView states whether a user or group can decide on an approval.
type PersonView struct {
	User   string   `json:"user,omitempty"`
	Group  string   `json:"group,omitempty"`  // a login group whose members are meant; set instead of user
	Roles  []string `json:"roles,omitempty"`  // the roles that they would decide with
	Can    bool     `json:"can"`              // whether their approval would count now
	Code   string   `json:"code,omitempty"`   // why the user or group cannot decide: permission, role, author, authors, starter, excluded, decided, delegated, unneeded or credential
	Reason string   `json:"reason,omitempty"` // code as a sentence; WaitReason.Cannot has the text to show to users
}

// Reasons why a user cannot decide on an approval.
const (
	CannotPermission = "permission" // none of the user's roles has the permission
	CannotRole       = "role"       // none of the user's roles is in the quorum
	CannotAuthor     = "author"     // the user is an author of the change
	CannotAuthors    = "authors"    // authors are excluded, and they are not known
	CannotStarter    = "starter"    // the user started the run
	CannotExcluded   = "excluded"   // the workflow excludes the user by name
	CannotDecided    = "decided"    // the user has already approved
	CannotDelegated  = "delegated"  // the user has delegated the decision
	CannotUnneeded   = "unneeded"   // the user's approval would not meet any remaining requirement
	CannotCredential = "credential" // the user has no credential, for example after leaving the organization
)

// SeatView is the number of approvers with one role that an approval requires.
type SeatView struct {
	Role  string `json:"role"`
	Count int    `json:"count"` // number of approvers required
	Taken int    `json:"taken"` // number of seats already filled
}

// RuleReason is a condition and its evaluation.
type RuleReason struct {
	Name     string           `json:"name"`               // "four eyes", "quorum", "rule", "auto", "reject", "when", …
	Of       string           `json:"of"`                 // the definition that owns it: Workflow/NAME, Environment/NAME or Policy/NAME
	At       string           `json:"at,omitempty"`       // location of the condition: file, line and column
	Source   string           `json:"source"`             // the expression, or a description of the condition
	Value    any              `json:"value,omitempty"`    // the result
	Error    string           `json:"error,omitempty"`    // why the condition could not be evaluated
	Parts    []EvaluationPart `json:"parts,omitempty"`    // the evaluated subexpressions, outermost first
	Residual string           `json:"residual,omitempty"` // the part of the expression that still depends on approvers
	Missing  string           `json:"missing,omitempty"`  // description of what the condition still needs
	Seat     *SeatView        `json:"seat,omitempty"`     // for a quorum: the role and the number of approvers
}

// WhyView explains what a run is waiting for, or why it ended as it did.
type WhyView struct {
	Run     RunView      `json:"run"`               // the run
	Short   string       `json:"short"`             // one-line summary
	Waiting []WaitReason `json:"waiting,omitempty"` // what the run is waiting for
	Ended   []string     `json:"ended,omitempty"`   // for a finished run, a description of how it ended
	Locks   []KeptLock   `json:"locks,omitempty"`   // the environments that stay locked after the run has ended
	At      *RecordWhy   `json:"at,omitempty"`      // the requested record; the other fields show the run as of that record
	Earlier []RecordWhy  `json:"earlier,omitempty"` // the requested records before it, newest first
	You     string       `json:"you,omitempty"`     // the caller's user name, as it appears in `can` and `cannot`
}

// RecordWhy explains one record of a run.
type RecordWhy struct {
	Record    int64        `json:"record"`              // number of the record
	Time      time.Time    `json:"time"`                // when the record was written
	Cause     string       `json:"cause"`               // description of the input
	Answer    string       `json:"answer,omitempty"`    // the response, if the input was rejected
	Decisions []RuleReason `json:"decisions,omitempty"` // each condition that was evaluated
	Happened  []string     `json:"happened"`            // descriptions of the resulting events
}

// EvalRun evaluates an expression against the current state of a run.
type EvalRun struct {
	Run         string `json:"run" validate:"required,max=200"`
	Expression  string `json:"expression" validate:"required,max=8192"`  // a CEL expression
	Environment string `json:"environment,omitempty" validate:"max=200"` // an environment; the expression can then also read the variables of its rules
}

// Evaluation is the value of an expression and of its subexpressions.
type Evaluation struct {
	Value    any              `json:"value,omitempty"`    // the result; omitted if there is none
	Error    string           `json:"error,omitempty"`    // why the expression could not be evaluated
	Parts    []EvaluationPart `json:"parts,omitempty"`    // the evaluated subexpressions, outermost first
	Problems []string         `json:"problems,omitempty"` // why the expression does not compile, each with a caret that marks the position
}

// EvaluationPart is a subexpression and its value.
type EvaluationPart struct {
	Source string `json:"source"`          // source text of the subexpression
	Depth  int    `json:"depth"`           // nesting depth; 0 is the whole expression
	Value  any    `json:"value,omitempty"` // the result
	Error  string `json:"error,omitempty"` // why the subexpression could not be evaluated
}

// Decide is a decision on an approval.
type Decide struct {
	ID        string    `json:"id" validate:"required,max=100"` // idempotency key, chosen by the caller
	Run       string    `json:"run" validate:"required"`
	State     string    `json:"state,omitempty"` // the state that waits for approval; optional if only one approval is open
	Decision  string    `json:"decision" validate:"required,oneof=approved rejected requestChanges delegate deferred escalated withdrawn authorsNamed"`
	To        string    `json:"to,omitempty"`                          // for delegate, the user who decides instead
	Authors   []string  `json:"authors,omitempty" validate:"max=100"`  // for authorsNamed, all authors of the change: user names, or git: followed by an email address
	NotBefore time.Time `json:"notBefore,omitzero"`                    // for deferred, when the approval takes effect. It is validated immediately
	Comment   string    `json:"comment,omitempty" validate:"max=2000"` // shown with the decision
	Content   string    `json:"content,omitempty"`                     // digest of the content that was reviewed, from the run's wait reasons or the approval.requested event. The decision is rejected if the content has changed
	NotAfter  time.Time `json:"notAfter,omitzero"`                     // the decision is rejected after this time. The default and maximum is 15 minutes from now
	Via       string    `json:"via,omitempty"`                         // "cli", "http", "slack"
	// Inputs has the values for the inputs of the approval, for approved and deferred.
	// Strings are parsed as the declared type.
	Inputs map[string]any `json:"inputs,omitempty"`
}

// CancelRun cancels a run.
type CancelRun struct {
	ID     string `json:"id" validate:"required,max=100"`
	Run    string `json:"run" validate:"required"`
	Reason string `json:"reason,omitempty" validate:"max=2000"` // the reason for canceling, which is shown with the run
}

// PauseRun pauses or resumes a run.
type PauseRun struct {
	ID     string `json:"id" validate:"required,max=100"`
	Run    string `json:"run" validate:"required"`
	Reason string `json:"reason,omitempty" validate:"max=2000"` // the reason for pausing or resuming, which is shown with the run
}

// RetryRun restarts a finished or held run from a state.
type RetryRun struct {
	ID     string `json:"id" validate:"required,max=100"`
	Run    string `json:"run" validate:"required"`
	From   string `json:"from,omitempty"`                       // the state to retry from; defaults to the last state that is not final
	Reason string `json:"reason,omitempty" validate:"max=2000"` // the reason for the retry, which is shown with the run
	// Ask retries from the preceding approval state instead of From if that approval
	// must be given again.
	Ask bool `json:"ask,omitempty"`
	// Secrets are secret inputs by name. They must be provided again, because their
	// values are deleted when a run ends.
	Secrets map[string]string `json:"secrets,omitempty"`
}

// BreakGlass is an emergency override that lets one run bypass an environment's
// rules, windows and holds.
type BreakGlass struct {
	ID          string `json:"id" validate:"required,max=100"`
	Run         string `json:"run" validate:"required"`
	Environment string `json:"environment" validate:"required"`     // the environment whose rules, windows and holds are bypassed
	Reason      string `json:"reason" validate:"required,max=2000"` // why the override is needed; recorded permanently
}

// GlassView is an emergency override, which let a run bypass the rules of an
// environment. The review fields are omitted until it has been reviewed.
type GlassView struct {
	Environment string     `json:"environment"` // the environment whose rules were bypassed
	By          string     `json:"by"`          // the user who used the override
	Reason      string     `json:"reason,omitempty"`
	At          time.Time  `json:"at"`
	ReviewBy    *time.Time `json:"reviewBy,omitempty"`   // review deadline, after which reminders are sent
	ReviewedBy  string     `json:"reviewedBy,omitempty"` // the reviewer; omitted until the review
	ReviewedAt  *time.Time `json:"reviewedAt,omitempty"` // when the override was reviewed
	Comment     string     `json:"comment,omitempty"`    // the reviewer's findings
}

// ReviewRun records the review of a run's emergency overrides.
type ReviewRun struct {
	ID          string `json:"id" validate:"required,max=100"`
	Run         string `json:"run" validate:"required"`
	Environment string `json:"environment,omitempty" validate:"max=200"` // review only the override for this environment; defaults to all unreviewed overrides
	Comment     string `json:"comment" validate:"required,max=2000"`     // the findings of the review; recorded permanently
}

// ListReviews lists unreviewed emergency overrides, newest run first.
type ListReviews struct {
	Limit  int    `json:"limit,omitempty" validate:"gte=0"` // maximum number of runs; defaults to 50 and is capped at 1000
	Cursor string `json:"cursor,omitempty"`                 // the value of next from the previous page
}

// Reviews is a page of unreviewed emergency overrides.
type Reviews struct {
	Reviews []ReviewView `json:"reviews"`        // the overrides, newest run first
	Next    string       `json:"next,omitempty"` // cursor of the next page; omitted on the last page
}

// ReviewView is an unreviewed emergency override and the run that used it.
type ReviewView struct {
	Run      string `json:"run"` // ID of the run
	Title    string `json:"title"`
	Workflow string `json:"workflow"`
	GlassView
}

// HoldEnvironment places a hold on an environment, which blocks new deployments, or
// removes one.
type HoldEnvironment struct {
	ID          string    `json:"id" validate:"required,max=100"`
	Environment string    `json:"environment" validate:"required"`
	Hold        string    `json:"hold,omitempty"`                       // for unhold, the ID of the hold to remove; defaults to all holds
	Until       time.Time `json:"until,omitzero"`                       // when the hold expires; if omitted, it lasts until it is removed
	Reason      string    `json:"reason,omitempty" validate:"max=2000"` // the reason for the hold, which is shown to users whose runs are blocked
}

// Records is a page of the stored records of a run, oldest first.
type Records struct {
	Records []StoredRecord `json:"records"`
	Next    uint64         `json:"next,omitempty"` // set if there are more records; pass it as after in the next request
}

// StoredRecord is a record and its position in the stream.
type StoredRecord struct {
	Seq    uint64          `json:"seq"`    // sequence number in the store
	Hash   string          `json:"hash"`   // hash of the record, which the run's next record contains
	Record json.RawMessage `json:"record"` // the record exactly as stored
}

// Verification is the result of verifying a run.
type Verification struct {
	Run       string   `json:"run"`
	Records   int      `json:"records"`            // number of records checked
	Decisions int      `json:"decisions"`          // number of rule evaluations replayed
	Head      string   `json:"head"`               // hash of the last record
	OK        bool     `json:"ok"`                 // whether no problems were found
	Problems  []string `json:"problems,omitempty"` // the problems found
	// OtherCore is the number of records that another version of Penstock wrote and that
	// this version decides or words differently. They are not problems.
	OtherCore int `json:"otherCore,omitempty"`
}

// VerifyAudit verifies all aggregates of a partition, in the store and in the audit
// log. Without a partition, it verifies only the audit log.
type VerifyAudit struct {
	Partition *int `json:"partition,omitempty" validate:"omitempty,gte=0,lt=256"`
	All       bool `json:"all,omitempty"` // verify all partitions and the audit log
	// ID identifies the verification. A repeated request with the same ID waits for that
	// verification instead of starting another.
	ID string `json:"id,omitempty" validate:"max=200"`
	// Wait is how long to wait for completion, in milliseconds, up to one minute. If the
	// verification is still running, the response is busy, and the request should be
	// repeated.
	Wait int64 `json:"waitMs,omitempty" validate:"gte=0,lte=60000"`
}

// AuditReport is the result of verifying partitions or the audit log.
type AuditReport struct {
	Messages   int      `json:"messages"`             // number of messages in the audit log
	Records    int      `json:"records"`              // number of records replayed, or counted in the audit log
	Aggregates int      `json:"aggregates,omitempty"` // number of runs, environments, events, keys and schedules
	Decisions  int      `json:"decisions,omitempty"`  // number of rule evaluations replayed
	OK         bool     `json:"ok"`
	All        bool     `json:"all,omitempty"` // whether all partitions and the audit log were verified
	Problems   []string `json:"problems,omitempty"`
	Known      []string `json:"known,omitempty"`     // earlier problems that were acknowledged, with who resumed the partition and why
	OtherCore  int      `json:"otherCore,omitempty"` // number of records that another version of Penstock wrote and that this version decides or words differently
}

// ExportRun creates an evidence archive for a run.
type ExportRun struct {
	Run string `json:"run" validate:"required"`
	// Wait is how long the caller waits for the response, in milliseconds, up to one
	// minute.
	Wait int64 `json:"waitMs,omitempty" validate:"gte=0,lte=60000"`
}

// Exported is an evidence archive, which is stored temporarily as an artifact.
type Exported struct {
	Run    string `json:"run"`
	Digest string `json:"digest"`
	Size   int64  `json:"size"`
}

// NewEpoch resumes a stopped partition from its remaining records. Without Confirm,
// it only reports what is lost. Without a partition, it applies to all stopped
// partitions.
type NewEpoch struct {
	Partition *int   `json:"partition,omitempty" validate:"omitempty,gte=0,lt=256"`
	Reason    string `json:"reason,omitempty" validate:"max=2000"`
	Confirm   bool   `json:"confirm,omitempty"`
}

// Epochs lists partitions that are or were stopped.
type Epochs struct {
	Epochs []Epoch `json:"epochs"`
}

// Epoch is a stopped partition and its known data loss.
type Epoch struct {
	Partition  int      `json:"partition"`
	Stopped    string   `json:"stopped"`              // why the partition was stopped
	Checkpoint uint64   `json:"checkpoint,omitempty"` // the newest record known to have been stored
	Last       uint64   `json:"last,omitempty"`       // the newest record that still exists
	Lost       []string `json:"lost,omitempty"`       // what was lost, such as "run k3f9: had 7 records, has 5"
	Problems   []string `json:"problems,omitempty"`   // all problems found
	Resumed    bool     `json:"resumed,omitempty"`
}

// AcceptClock confirms that the clocks of all engines are correct, which resumes
// suspended timers.
type AcceptClock struct {
	Reason string `json:"reason" validate:"required,max=2000"` // why the clocks are accepted; recorded in the audit log
}

// ClockAccepted reports why each engine had suspended its timers.
type ClockAccepted struct {
	Engines []EngineClock `json:"engines"`
}

// EngineClock is an engine whose clock was accepted.
type EngineClock struct {
	Instance string `json:"instance"`
	Held     string `json:"held,omitempty"` // why its timers were suspended; omitted if they were not
}

// ReadAudit lists the audit log entries other than records.
type ReadAudit struct {
	After uint64 `json:"after,omitempty"` // the value of next from the previous response
	// The following fields filter the entries by environment, principal, kind and
	// period.
	Environment string    `json:"environment,omitempty" validate:"max=200"` // only commands for this environment and changes to its definition
	By          string    `json:"by,omitempty" validate:"max=500"`          // only actions of this principal
	Kind        string    `json:"kind,omitempty" validate:"max=100"`        // only entries with this verb, or with this as the first or last word of the verb
	From        time.Time `json:"from,omitzero"`
	To          time.Time `json:"to,omitzero"` // end of the period, exclusive
}

// AuditPage is a page of audit log entries, oldest first.
type AuditPage struct {
	Entries []AuditEntry `json:"entries"`        // the entries, oldest first
	Next    uint64       `json:"next,omitempty"` // set if there may be more entries; pass it as after in the next request
}

// AuditEntry is a request that was performed or rejected without creating a record,
// or a partition that was resumed after data loss.
type AuditEntry struct {
	Seq       uint64    `json:"seq"` // position in the audit log
	Time      time.Time `json:"time"`
	Kind      string    `json:"kind"` // "api", "epoch" or "loss"
	By        string    `json:"by,omitempty"`
	Principal string    `json:"principal,omitempty"` // kind of principal: user, admin, worker or publisher
	Via       string    `json:"via,omitempty"`       // transport: bus or http
	Verb      string    `json:"verb,omitempty"`      // the requested operation
	What      string    `json:"what,omitempty"`
	Status    string    `json:"status,omitempty"` // status of the response
	Code      string    `json:"code,omitempty"`   // machine-readable reason for a rejection
	Reason    string    `json:"reason,omitempty"` // human-readable reason
	Count     int       `json:"count,omitempty"`  // number of similar entries that were suppressed by rate limiting
	Partition *int      `json:"partition,omitempty"`
	Lost      []string  `json:"lost,omitempty"` // what was lost, such as "run k3f9: had 7 records, has 5"
}

// ReadOutput reads the output of a run's tasks.
type ReadOutput struct {
	Run   string `json:"run"`
	State string `json:"state,omitempty"`                   // only output of this state and its branches
	After uint64 `json:"after,omitempty"`                   // the value of next from the previous response; 0 starts at the beginning
	Limit int    `json:"limit,omitempty" validate:"gte=0"`  // maximum number of chunks; defaults to 200
	Wait  int64  `json:"waitMs,omitempty" validate:"gte=0"` // how long to wait for new output, in milliseconds, up to 20000
}

// Output is a page of task output.
type Output struct {
	Chunks []OutputChunk `json:"chunks"` // the output, oldest first
	Next   uint64        `json:"next"`   // cursor to pass as after in the next request
	// Done is true if the run has ended and no more output will follow.
	Done bool `json:"done,omitempty"`
	// RemovedAfter is the output retention period in days. It is set if the run ended
	// longer ago than that, so its output has been deleted.
	RemovedAfter int `json:"removedAfterDays,omitempty"`
}

// OutputChunk is a chunk of output and the task that produced it.
type OutputChunk struct {
	State string `json:"state"` // path of the state, such as verify.test for a branch
	Task  string `json:"task"`  // ID of the task
	Chunk
}

// ReadArtifact reads one part of an artifact, such as a build output, a bill of
// materials or a scan report.
type ReadArtifact struct {
	Digest string `json:"digest" validate:"required,max=71"` // "sha256:…"
	Run    string `json:"run,omitempty" validate:"max=200"`  // full ID of a run that has the artifact as a report; it speeds up the permission check
	After  uint64 `json:"after,omitempty"`                   // the value of next from the previous response
}

// ArtifactPart is one part of an artifact. Concatenate the parts in order, and
// verify the digest of the result.
type ArtifactPart struct {
	Data []byte `json:"data"` // base64 in JSON
	Size uint64 `json:"size"` // size of the whole artifact, in bytes
	Next uint64 `json:"next"`
	Done bool   `json:"done,omitempty"` // whether this is the last part
}

// ReadEvents lists emitted events, oldest first.
type ReadEvents struct {
	After uint64   `json:"after,omitempty"` // the value of next from the previous response
	Run   string   `json:"run,omitempty"`
	Types []string `json:"types,omitempty"` // full or short event types; a trailing * matches any suffix
	Limit int      `json:"limit,omitempty" validate:"gte=0"`
	Wait  int64    `json:"waitMs,omitempty" validate:"gte=0"`
	// End requests only the cursor of the newest event, without any events.
	End bool `json:"end,omitempty"`
	// Whole reads the events of the run from its records. This returns all of them
	// regardless of age, at a cost that does not depend on other runs. The cursors are
	// valid only for other such requests.
	Whole bool `json:"whole,omitempty" validate:"excluded_without=Run"`
}

// EventPage is a page of events. Next is the cursor after the page. It advances past
// events that were filtered out, and equals the request's cursor if there are no
// newer events. A page can be empty although more events follow, so continue while
// Next advances.
type EventPage struct {
	Events  []Event  `json:"events"`
	Cursors []uint64 `json:"cursors,omitempty"` // the cursor after each event
	Next    uint64   `json:"next"`
}

// Apply activates definitions.
type Apply struct {
	ID     string       `json:"id" validate:"required,max=100"`
	Files  []SourceFile `json:"files" validate:"required,min=1"` // the files; each may contain several documents
	DryRun bool         `json:"dryRun,omitempty"`                // only report what would change
	// Source is the source name to apply the files under.
	Source string `json:"source,omitempty" validate:"max=500"`
	// Prune removes the definitions of that source that are not in the files.
	Prune bool `json:"prune,omitempty"`
	// NoWeaker rejects the whole request if it weakens any safeguard.
	NoWeaker bool `json:"noWeaker,omitempty"`
	// Wait is how long the caller waits for a response before it repeats the request, in
	// milliseconds.
	Wait int64 `json:"waitMs,omitempty" validate:"gte=0"`
}

// SourceFile is a file of definitions.
type SourceFile struct {
	Name    string `json:"name"`    // file name, used in messages
	Content string `json:"content"` // one or more YAML documents
}

// Applied is the result of applying definitions. Documents with errors are not
// activated, but the valid ones are.
type Applied struct {
	Definitions []Definition      `json:"definitions"`        // the result for each document
	Problems    []json.RawMessage `json:"problems,omitempty"` // errors and warnings, each with a file, line, column and hint. Warnings do not block a document
	Text        string            `json:"text,omitempty"`     // the problems as human-readable text
	Meaning     []Meaning         `json:"meaning,omitempty"`  // the effects of the change, starting with those that weaken a safeguard
	// Wide lists the active permissions that grant more than they state because the
	// installation has no owner.
	Wide []string `json:"wide,omitempty"`
}

// NameOwner sets the owner of the installation, which is the source that may apply
// any definition.
type NameOwner struct {
	Source string `json:"source,omitempty" validate:"required_without=None,max=2000"` // a source, in the format of Definition.Source
	None   bool   `json:"none,omitempty"`                                             // remove the owner
	DryRun bool   `json:"dryRun,omitempty"`
}

// OwnerNamed is the result of setting the owner.
type OwnerNamed struct {
	Owner   string   `json:"owner"` // the new owner; empty if there is none
	Before  string   `json:"before,omitempty"`
	Changes []string `json:"changes,omitempty"` // the resulting changes
	DryRun  bool     `json:"dryRun,omitempty"`  // whether this was a dry run, which changed nothing
}

// Meaning is one effect of a change to definitions.
type Meaning struct {
	Text   string `json:"text"`             // description, such as "Workflow release, approve: quorum lowered from 2 × lead to 1 × lead"
	Weaker bool   `json:"weaker,omitempty"` // whether the change allows something that was blocked before
	Kind   string `json:"kind,omitempty"`   // kind of the document that changed; omitted if the text is not about one document
	Name   string `json:"name,omitempty"`   // name of that document; omitted for Roles, which are merged
}

// Definition is an active definition document.
type Definition struct {
	Kind   string `json:"kind"`             // "Workflow", "Environment", "Channel", "Roles" and others
	Name   string `json:"name"`             // its name, unique within its kind
	Digest string `json:"digest"`           // content digest, as sha256:HEX
	Change string `json:"change,omitempty"` // result of applying it: created, changed, unchanged, removed or refused
	File   string `json:"file,omitempty"`   // the file that contains the definition
	Source string `json:"source,omitempty"` // "folder:PATH", "apply:NAME", or the URL of a Git repository
	Commit string `json:"commit,omitempty"` // the last commit that changed its file
	Author string `json:"author,omitempty"` // email address of that commit's author, or the user who applied it
}

// ListDefinitions requests the active definitions.
type ListDefinitions struct {
	Unless string `json:"unless,omitempty" validate:"max=200"` // the version from an earlier response; if it is still current, the list is left empty
}

// Definitions lists the active definitions.
type Definitions struct {
	Catalog     string       `json:"catalog"` // digest of the whole set of definitions
	Definitions []Definition `json:"definitions"`
	// Version is set if the request has unless. It changes whenever the list, as the
	// caller sees it, may have changed.
	Version string `json:"version,omitempty"`
}

// ReadDefinitions reads the source text of one document, or of all documents in a
// catalog, page by page.
type ReadDefinitions struct {
	Digest  string `json:"digest,omitempty" validate:"max=71"`  // digest of one document that is or was active
	Catalog string `json:"catalog,omitempty" validate:"max=71"` // digest of a catalog; defaults to the active one
	After   int    `json:"after,omitempty" validate:"gte=0"`    // the value of next from the previous response
}

// DefinitionPage is a page of documents in catalog order. Next is 0 on the last
// page.
type DefinitionPage struct {
	Catalog   string           `json:"catalog,omitempty"` // digest of the catalog; pass it in the next request
	Documents []DefinitionText `json:"documents"`
	Next      int              `json:"next,omitempty"`
}

// DefinitionText is a document with its source text.
type DefinitionText struct {
	Definition
	Line int    `json:"line,omitempty"` // line of the file at which the document starts
	Text string `json:"text"`
	// Redacted means that the text of an environment omits its target, config and secrets,
	// because the caller may not read them.
	Redacted bool `json:"redacted,omitempty"`
}

// ServerInfo describes the engine and the status of the installation.
type ServerInfo struct {
	Version   string       `json:"version"`  // version of Penstock
	Instance  string       `json:"instance"` // name of this engine
	StartedAt time.Time    `json:"startedAt"`
	HTTP      string       `json:"http,omitempty"`   // URL of the HTTP API
	NATS      string       `json:"nats,omitempty"`   // URL of the bus
	Data      string       `json:"data,omitempty"`   // data directory on the engine's host
	Runs      int          `json:"runs"`             // number of known runs
	Waiting   int          `json:"waiting"`          // number of runs that are waiting for a user
	Untold    []string     `json:"untold,omitempty"` // the newest runs of the last week with undelivered notifications
	Workers   []WorkerInfo `json:"workers,omitempty"`
	Engines   []EngineInfo `json:"engines,omitempty"`  // the live engines, starting with the one that responds
	TaskKeys  []string     `json:"taskKeys,omitempty"` // the Ed25519 public keys that sign tasks, in base64
	// Sources are the definition sources that the engine watches.
	Sources []DefinitionSource `json:"sources,omitempty"`
	// Installation identifies the set of records that the engine works on. It is the
	// same for all engines that share them, and does not change after a restore.
	Installation string `json:"installation,omitempty"`
	// Owner is the source that may apply any definition. It is omitted if the
	// installation has no owner.
	Owner string `json:"owner,omitempty"`
	Wide  int    `json:"wide,omitempty"` // if there is no owner, the number of permissions that grant more than they state
	// CoOwners are the other folders that the installation was created with. They may
	// apply any definition until a permission names them or the owner is set again.
	CoOwners []string `json:"coOwners,omitempty"`
	// WithoutPermission are the users and bots that have a credential but no permission,
	// and so can read only /metrics. Only administrators see them.
	WithoutPermission []string `json:"withoutPermission,omitempty"`
	// Deployed is set only in the response to a worker's Hello. It lists the
	// environments in Hello.Targets that runs of this installation have deployed to.
	Deployed []string `json:"deployed,omitempty"`
	// NotReady is the reason why the responding engine is not accepting work.
	NotReady string   `json:"notReady,omitempty"`
	Degraded []string `json:"degraded,omitempty"` // failures that do not affect readiness, one line each
	// EndingCredentials are the credentials that expire soon. Administrators see all of
	// them, and other users see their own.
	EndingCredentials []EndingCredential `json:"endingCredentials,omitempty"`
	// FlagDebts are the feature flags that have served the same variant to all users for
	// a month.
	FlagDebts []string `json:"flagDebts,omitempty"`
}

// EngineInfo is a live engine.
type EngineInfo struct {
	Instance   string    `json:"instance"`
	Version    string    `json:"version"` // the Penstock version of the engine
	StartedAt  time.Time `json:"startedAt"`
	HTTP       string    `json:"http,omitempty"`       // URL of its HTTP API
	Partitions int       `json:"partitions"`           // how many of the 256 partitions it owns
	Singletons []string  `json:"singletons,omitempty"` // the cluster-wide singleton jobs that it runs: router, janitor, sources, schedules, audit
	Leaving    bool      `json:"leaving,omitempty"`    // whether it is shutting down and handing over its work
	// Stopped are the partitions that are stopped until an administrator resumes them.
	Stopped []StoppedPartition `json:"stopped,omitempty"`
	Clock   string             `json:"clock,omitempty"` // why its timers are paused; omitted if they are not
	// Differ lists the partitions in which a replayed decision gives a different result.
	// They continue to work.
	Differ []StoppedPartition `json:"differ,omitempty"`
	// Folders are the definition folders whose copy on this engine differs from the
	// active definitions.
	Folders []string `json:"folders,omitempty"`
}

// StoppedPartition is a partition whose records fail verification.
type StoppedPartition struct {
	Partition int    `json:"partition"` // number of the partition
	Reason    string `json:"reason"`    // what is wrong with its records
}

// DefinitionSource is a folder or a Git repository that definitions come from.
type DefinitionSource struct {
	Source   string     `json:"source"`             // folder:PATH or a Git URL that the server watches, or apply:NAME
	Commit   string     `json:"commit,omitempty"`   // the newest commit that was read
	Author   string     `json:"author,omitempty"`   // email address of that commit's author
	ReadAt   *time.Time `json:"readAt,omitempty"`   // when a change was last read
	Problems int        `json:"problems,omitempty"` // number of problems that prevent documents from being activated
	Problem  string     `json:"problem,omitempty"`  // the first of those problems
	Error    string     `json:"error,omitempty"`    // why the source cannot be read now. Its definitions stay active
	Since    *time.Time `json:"since,omitempty"`    // when that error started
}

// Hello is a worker's status report, sent at startup and every 10 seconds.
type Hello struct {
	Worker  string   `json:"worker" validate:"max=200"`
	Kinds   []string `json:"kinds" validate:"max=1000,dive,max=100"` // the task kinds that the worker serves
	Host    string   `json:"host,omitempty" validate:"max=300"`      // host name of the worker
	Version string   `json:"version,omitempty" validate:"max=200"`   // version of the worker
	Busy    int      `json:"busy"`                                   // number of tasks that the worker is running
	Slots   int      `json:"slots"`                                  // maximum number of concurrent tasks
	Bye     bool     `json:"bye,omitempty"`                          // whether the worker is shutting down
	// TargetKinds are the kinds of target that the worker deploys to. Empty means all.
	TargetKinds []string `json:"targetKinds,omitempty" validate:"max=100,dive,max=100"`
	// Targets are the environments whose applications the worker observes.
	Targets []TargetInfo `json:"targets,omitempty" validate:"max=1000,dive"`
	// TaskKeys are the only task signing keys that the worker trusts, if its credential
	// lists any.
	TaskKeys []string `json:"taskKeys,omitempty" validate:"max=100,dive,max=100"`
}

// Trusts reports whether the worker accepts tasks signed with one of the given
// engine keys.
func (h *Hello) Trusts(keys []string) bool {
	return len(h.TaskKeys) == 0 || len(keys) == 0 || slices.ContainsFunc(keys, func(k string) bool { return slices.Contains(h.TaskKeys, k) })
}

// Does reports whether the worker serves a task kind and, for a deployment, a kind
// of target. An empty target matches any.
func (h *Hello) Does(kind, target string) bool {
	return slices.Contains(h.Kinds, kind) && (target == "" || len(h.TargetKinds) == 0 || slices.Contains(h.TargetKinds, target))
}

// TargetInfo is what runs in an environment, as observed by a worker.
type TargetInfo struct {
	Environment string `json:"environment" validate:"max=200"`
	Run         string `json:"run,omitempty" validate:"max=200"`       // ID of the run that deployed the artifact
	Artifact    string `json:"artifact,omitempty" validate:"max=1000"` // the running artifact
	Instances   int    `json:"instances"`                              // number of instances
	Healthy     int    `json:"healthy"`                                // number of healthy instances
	Restarts    int    `json:"restarts,omitempty"`                     // number of consecutive restarts of a crashing instance
	// Changed describes changes made since the deployment, other than to the artifact.
	Changed string `json:"changed,omitempty" validate:"max=1000"`
	// Artifacts has the named artifacts that run in the environment, encoded as a URL
	// query: web=…&worker=….
	Artifacts string `json:"artifacts,omitempty"`
	// SupervisorOutdated means that the environment's supervisor is older than the worker.
	SupervisorOutdated bool `json:"supervisorOutdated,omitempty"`
	// Unobserved means that the worker cannot see the application, only what it was told
	// to run, so Instances and Healthy are not measurements.
	Unobserved bool `json:"unobserved,omitempty"`
}

// WorkerInfo is a live worker.
type WorkerInfo struct {
	Hello
	Pool   string    `json:"pool"`
	SeenAt time.Time `json:"seenAt"` // when its last status report arrived
}

// ListEnvironments selects environments. The zero value lists all of them.
type ListEnvironments struct {
	Environment string `json:"environment,omitempty" validate:"max=200"` // only environments with this name, in which * matches any string
	Limit       int    `json:"limit,omitempty" validate:"gte=0"`         // maximum number of environments. If omitted, all are listed
	Cursor      string `json:"cursor,omitempty" validate:"max=200"`      // the value of next from the previous page
	Names       string `json:"names,omitempty"`                          // only environments with one of these names, separated by commas
	// Brief omits the details of deployments, runs and workers, and the comparisons with
	// other environments. It is much faster in a large installation.
	Brief bool `json:"brief,omitempty"`
}

// Environments lists the environments that are defined or were used.
type Environments struct {
	Environments []EnvironmentView `json:"environments"`   // the environments, sorted by name
	Next         string            `json:"next,omitempty"` // set if there are more environments; pass it as cursor in the next request
}

// EnvironmentView is an environment and its current status.
type EnvironmentView struct {
	Name     string     `json:"name"`
	Holder   string     `json:"holder,omitempty"`   // ID of the run that holds the lock
	Grant    int64      `json:"grant,omitempty"`    // grant number of the lock; targets reject work with a lower one
	Since    *time.Time `json:"since,omitempty"`    // when the lock was granted
	Queue    []string   `json:"queue,omitempty"`    // IDs of the runs that wait for the lock, in queue order
	Artifact string     `json:"artifact,omitempty"` // the deployed artifact
	Run      string     `json:"run,omitempty"`      // ID of the run that deployed the artifact
	URL      string     `json:"url,omitempty"`
	At       *time.Time `json:"at,omitempty"`     // when the artifact was deployed
	Commit   string     `json:"commit,omitempty"` // the commit that the artifact was built from

	Undefined bool `json:"undefined,omitempty"` // whether its definition has been removed

	// Instance health, as observed by a worker.
	Instances int `json:"instances,omitempty"` // number of instances that a worker observes
	Healthy   int `json:"healthy,omitempty"`   // number of healthy instances
	Restarts  int `json:"restarts,omitempty"`  // number of consecutive restarts of a crashing instance
	// Drift describes how the running application differs from what was deployed. It is
	// set once the difference has lasted a minute.
	Drift string `json:"drift,omitempty"`
	// Uncertain is why `artifact` and `live` may not be what is running: failed, drift or
	// unconfirmed.
	Uncertain string `json:"uncertain,omitempty"`
	// SupervisorOutdated means that the environment's supervisor is older than the worker.
	// The next deployment or restart replaces it.
	SupervisorOutdated bool `json:"supervisorOutdated,omitempty"`

	Open    bool       `json:"open"`              // whether the environment is open to deployments
	Closed  string     `json:"closed,omitempty"`  // why the environment is closed: its windows, a freeze or a hold
	Closure *Closure   `json:"closure,omitempty"` // why the environment is closed, in structured form
	Until   *time.Time `json:"until,omitempty"`   // when the environment next opens or closes, if known
	Holds   []HoldView `json:"holds,omitempty"`   // the active holds, oldest first

	Description string            `json:"description,omitempty"` // description from its definition
	Labels      map[string]string `json:"labels,omitempty"`
	// Deployed is the current deployment. Details of its run are included only if the
	// caller may read that run.
	Deployed *DeploymentView `json:"deployed,omitempty"`
	Queued   []RunView       `json:"queued,omitempty"` // up to 20 of the runs in `queue` that the caller may read
	Freeze   *FreezeView     `json:"freeze,omitempty"` // the current freeze, or else the next one
	Kept     string          `json:"kept,omitempty"`   // why `holder` still has the lock although it has ended. A user must check the environment and unlock it
	May      []string        `json:"may,omitempty"`    // the actions that the caller may perform: hold, free

	Live []ArtifactView `json:"live,omitempty"` // every artifact that is live in the environment
	// Canary is the unfinished deployment that may be serving traffic alongside `live`.
	Canary *CanaryView `json:"canary,omitempty"`
	// Behind compares the environment with each one that it promotes from.
	Behind     []EnvironmentComparison `json:"behind,omitempty"`
	RestartDue bool                    `json:"restartDue,omitempty"` // whether the target, config or secret references changed after the last deployment
}

// Reasons why an environment may not be running the version that was deployed last.
const (
	UncertainFailed      = "failed"      // a failed deployment left it in an unknown state
	UncertainDrift       = "drift"       // a worker has reported a difference for a minute
	UncertainUnconfirmed = "unconfirmed" // a worker has reported a difference for less than a minute
)

// FreezeView is a period during which an environment accepts no deployments.
type FreezeView struct {
	From   time.Time `json:"from"`             // when the freeze starts
	To     time.Time `json:"to"`               // when the freeze ends
	Reason string    `json:"reason,omitempty"` // the reason for the freeze
}

// ReadHistory lists the deployments of an environment.
type ReadHistory struct {
	Environment string `json:"environment" validate:"required"`
	Limit       int    `json:"limit,omitempty" validate:"gte=0,lte=1000"` // maximum number of deployments; defaults to 20
	All         bool   `json:"all,omitempty"`                             // also list deployments that are in progress, failed, or were undone by their run
}

// History is the deployment history of an environment, newest first.
type History struct {
	Environment string           `json:"environment"`
	Deployments []DeploymentView `json:"deployments"` // the deployments, newest first
}

// DeploymentView is a deployment to an environment. Details that are no longer known
// are omitted.
type DeploymentView struct {
	At         time.Time `json:"at"`       // when the deployment went live
	Artifact   string    `json:"artifact"` // the deployed artifact; empty if the environment was stopped
	URL        string    `json:"url,omitempty"`
	Commit     string    `json:"commit,omitempty"`     // the commit that the artifact was built from
	Repository string    `json:"repository,omitempty"` // the repository of that commit
	Run        string    `json:"run"`                  // ID of the run that made the deployment
	Workflow   string    `json:"workflow,omitempty"`
	State      string    `json:"state,omitempty"` // the state that made the deployment; a retry from that state restores it
	Title      string    `json:"title,omitempty"`
	StartedBy  string    `json:"startedBy,omitempty"`  // who started the run
	Authors    []string  `json:"authors,omitempty"`    // authors of the change, if known
	ApprovedBy []string  `json:"approvedBy,omitempty"` // who approved before it was deployed
	// Glass is the emergency override with which the run bypassed the environment's
	// rules, if any.
	Glass *GlassView `json:"glass,omitempty"`

	ID        string         `json:"id,omitempty"`        // ID of the deployment
	Kind      string         `json:"kind,omitempty"`      // deploy, rollback, restart or stop
	Status    string         `json:"status,omitempty"`    // inProgress, live, replaced, rolledBack or failed
	Artifacts []ArtifactView `json:"artifacts,omitempty"` // all of its artifacts; artifact is the first one
	StartedAt *time.Time     `json:"startedAt,omitempty"` // when a worker started the deployment
	EndedAt   *time.Time     `json:"endedAt,omitempty"`   // when the deployment failed, or was replaced or rolled back
	EndedBy   string         `json:"endedBy,omitempty"`   // ID of the run that replaced it or rolled it back
	Served    bool           `json:"served,omitempty"`    // whether the deployment served or interrupted traffic
	Restores  string         `json:"restores,omitempty"`  // for a rollback or restart, the ID of the deployment that first made this version live
	Order     string         `json:"order,omitempty"`     // older for a downgrade; unknown if its commit could not be ordered against the one that it replaced
	Marks     []MarkView     `json:"marks,omitempty"`     // marks that keep its artifacts out of this environment
}

// StopEnvironment stops what is deployed in an environment.
type StopEnvironment struct {
	ID          string `json:"id" validate:"required,max=100"`
	Environment string `json:"environment" validate:"required"`
	Remove      bool   `json:"remove,omitempty"`                     // also delete the application's files
	Reason      string `json:"reason,omitempty" validate:"max=2000"` // the reason for stopping, which is recorded with the run
}

// TopicDeployed is the topic on which workers serve application logs. The request is
// a ReadDeployed, and the response is a DeployedOutput.
const TopicDeployed = "deployed"

// ReadDeployed reads the logs of the application in an environment.
type ReadDeployed struct {
	Environment string `json:"environment" validate:"required"`
	After       string `json:"after,omitempty" validate:"max=65536"` // the value of next from the previous response; if omitted, the most recent output is returned
	Wait        int64  `json:"waitMs,omitempty" validate:"gte=0"`    // how long to wait for new output, in milliseconds
}

// DeployedOutput is a page of application logs.
type DeployedOutput struct {
	Chunks []DeployedChunk `json:"chunks"` // the output of each instance
	Next   string          `json:"next"`   // cursor to pass as after in the next request
}

// DeployedChunk is a chunk of one instance's logs.
type DeployedChunk struct {
	Instance string `json:"instance"` // the instance that wrote the text
	Text     string `json:"text"`     // the log text
}

// HoldView is a hold, which blocks new deployments to an environment.
type HoldView struct {
	ID     string     `json:"id"`
	By     string     `json:"by"`               // the user who placed the hold
	Reason string     `json:"reason,omitempty"` // the reason for the hold
	At     time.Time  `json:"at"`
	Until  *time.Time `json:"until,omitempty"` // when the hold expires; omitted if it lasts until it is removed
}

// FreeEnvironment unlocks an environment whose lock is held by a run that ended with
// an unknown result there.
type FreeEnvironment struct {
	ID          string `json:"id" validate:"required,max=100"`
	Environment string `json:"environment" validate:"required"`
	Reason      string `json:"reason,omitempty" validate:"max=2000"` // the reason for unlocking, which is recorded
}

// AddPrincipal creates a credential.
type AddPrincipal struct {
	Kind string `json:"kind" validate:"required,oneof=user worker publisher client admin"`
	Name string `json:"name" validate:"required,max=100"`
	Pool string `json:"pool,omitempty"` // for a worker, its pool
	// Environments limits a client to the flags of matching environments. Patterns may
	// contain *. Empty means all.
	Environments []string `json:"environments,omitempty" validate:"max=100,dive,required,max=200"`
	Lifetime
	// Force allows a name that previously belonged to someone else.
	Force bool `json:"force,omitempty"`
}

// Lifetime sets when a credential expires, by the engine's clock. If it is empty, a
// new credential never expires, and a renewed one gets its previous duration.
type Lifetime struct {
	Lasts     int64     `json:"lastsMs,omitempty" validate:"gte=0,lte=3153600000000"` // duration from now, in milliseconds
	ExpiresAt time.Time `json:"expiresAt,omitzero"`
	Endless   bool      `json:"endless,omitempty"`
}

// RenewPrincipal gives a credential a new secret and expiration time. The previous
// secret stays valid for SecretOverlap, unless the credential expires earlier.
type RenewPrincipal struct {
	Kind string `json:"kind" validate:"required,oneof=user worker publisher client admin"`
	Name string `json:"name" validate:"required"`
	Lifetime
	SameSecret bool `json:"sameSecret,omitempty"` // change only the expiration time
	EndOld     bool `json:"endOld,omitempty"`     // only invalidate the replaced secrets, immediately
}

// SecretOverlap is how long a secret stays valid after it was replaced.
const SecretOverlap = 7 * 24 * time.Hour

// RevokePrincipal revokes a credential.
type RevokePrincipal struct {
	Kind string `json:"kind" validate:"required,oneof=user worker publisher client admin"`
	Name string `json:"name" validate:"required"`
}

// Revoked is the response to RevokePrincipal.
type Revoked struct {
	Left []string `json:"left,omitempty"` // manual steps that remain to be done outside Penstock
}

// Principals lists credentials, without their secrets.
type Principals struct {
	Principals []Principal         `json:"principals"`
	Roles      map[string][]string `json:"roles,omitempty"` // roles of users and administrators, by name
}

// Principal is an identity that has a credential.
type Principal struct {
	Kind         string    `json:"kind"` // "user", "worker", "publisher", "client", "admin"
	Name         string    `json:"name"`
	Pool         string    `json:"pool,omitempty"`
	Environments []string  `json:"environments,omitempty"` // for a client, the only environments whose flags it can read
	CreatedAt    time.Time `json:"createdAt"`
	RenewedAt    time.Time `json:"renewedAt,omitzero"`
	ExpiresAt    time.Time `json:"expiresAt,omitzero"`  // when the credential expires
	OldUntil     time.Time `json:"oldUntil,omitzero"`   // when the replaced secret stops working
	LastUsedAt   time.Time `json:"lastUsedAt,omitzero"` // accurate to a few minutes
}

// EndingCredential is a credential that expires soon.
type EndingCredential struct {
	Kind      string    `json:"kind"`      // user, worker or publisher
	Name      string    `json:"name"`      // name of its principal
	ExpiresAt time.Time `json:"expiresAt"` // when it expires
}
