package events

import (
	"encoding/json"
	"slices"
	"time"
)

// Verbs of the engine's API. A person, bot or program sends a JSON request to
// UserSubject(uid, verb) and gets an Answer whose Result has the type that is
// named here. The HTTP API offers the same.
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
	VerbAuditVerify  = "audit.verify"        // VerifyAudit → AuditReport; who may read all runs
	VerbExport       = "audit.export"        // ExportRun → Exported; who may read all runs
	VerbAuditLog     = "audit.log"           // ReadAudit → AuditPage; who may read all runs
	VerbNewEpoch     = "admin.newEpoch"      // NewEpoch → Epochs; administrators
	VerbClockAccept  = "admin.clockAccept"   // AcceptClock → ClockAccepted; administrators
	VerbOwner        = "admin.owner"         // NameOwner → OwnerNamed; administrators
	VerbOutput       = "run.output"          // ReadOutput → Output
	VerbArtifact     = "artifact.read"       // ReadArtifact → ArtifactPart
	VerbEvents       = "event.list"          // ReadEvents → EventPage
	VerbPublish      = "event.publish"       // Event in structured JSON → nothing
	VerbApply        = "definition.apply"    // Apply → Applied
	VerbDefinitions  = "definition.list"     // nothing → Definitions
	VerbTexts        = "definition.read"     // ReadDefinitions → DefinitionPage
	VerbServer       = "server.info"         // nothing → ServerInfo
	VerbEnvironments = "environment.list"    // nothing → Environments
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

// Verbs of workers, on WorkerSubject.
const (
	VerbAttemptStart     = "attempt.start"     // StartRequest
	VerbAttemptHeartbeat = "attempt.heartbeat" // HeartbeatRequest
	VerbAttemptFinish    = "attempt.finish"    // FinishRequest
	VerbWorkerHello      = "worker.hello"      // Hello: says which kinds it serves; answered with ServerInfo
)

// Codes of an Answer that refuses or fails.
const (
	CodeInvalid  = "invalid"   // the request makes no sense as it stands
	CodeNotFound = "not_found" // no such run, workflow, state
	CodeConflict = "conflict"  // finished, decided already, changed since it was shown
	CodeDenied   = "denied"    // not allowed to this principal
	CodeFull     = "full"      // the store takes no more; nothing was stored
	CodeInternal = "internal"  // logged at the engine
	CodeNotOwner = "not_owner" // another engine owns the partition, or none yet; nothing was decided
	CodeStopped  = "stopped"   // the partition is stopped until somebody has looked; nothing was decided
)

// Decisions on an approval.
const (
	Approve        = "approved"
	Reject         = "rejected"
	RequestChanges = "requestChanges" // blocks until its author approves or withdraws
	Delegate       = "delegate"       // somebody else decides in one's place
	Defer          = "deferred"       // an approval that counts from a time on
	Escalate       = "escalated"      // the next role is told now
	NameAuthors    = "authorsNamed"   // says who wrote the change, where nobody can find that out
	Withdraw       = "withdrawn"      // one's earlier word is taken back
)

// What a run does, in a word. Its status says less: what a freeze keeps out of an
// environment is "running" there.
const (
	DoingPeople   = "people"   // it needs a decision
	DoingWorking  = "working"  // a worker has a task
	DoingWatching = "watching" // a canary is judged
	DoingQueued   = "queued"   // others have the environment or the concurrency key
	DoingWaits    = "waits"    // for a window, a time, an event, a worker, another run
	DoingFrozen   = "frozen"   // by a freeze of the environment
	DoingHeld     = "held"     // by a hold of the environment
	DoingPaused   = "paused"   // by a person
	DoingStuck    = "stuck"    // until somebody changes something: a condition cannot be evaluated, for example
)

// StartRun starts a run. ID is chosen by the caller; a repeat with the same
// ID is the same start.
type StartRun struct {
	ID       string         `json:"id" validate:"required,max=100"`
	Workflow string         `json:"workflow" validate:"required"` // name of the workflow
	Inputs   map[string]any `json:"inputs,omitempty"`             // inputs by name, as the workflow declares them; text is read by the declared type
}

// SecretsNeeded is the result of an answer that refuses to start a run, or to let
// one begin again, since secret inputs are missing: the request is repeated with them.
type SecretsNeeded struct {
	Secrets []string `json:"secrets"` // their names
}

// GetRun names a run, by its id or a prefix of it that fits one run only.
type GetRun struct {
	Run   string `json:"run" validate:"max=200"`
	At    int64  `json:"at,omitempty"`    // number of a record of the run: why it says what it says
	After uint64 `json:"after,omitempty"` // only records behind this one: the next of the answer before
}

// ListRuns selects runs, newest first.
type ListRuns struct {
	Workflow string `json:"workflow,omitempty"`                                                                                                      // only runs of this workflow
	Status   string `json:"status,omitempty" validate:"omitempty,oneof=running waiting done succeeded failed rejected expired cancelled superseded"` // only runs that are running, waiting or done, or that ended with this outcome
	Limit    int    `json:"limit,omitempty" validate:"gte=0"`                                                                                        // how many runs at most: 50 when 0, never more than 1000
	Cursor   string `json:"cursor,omitempty"`                                                                                                        // the next of the page before

	// With the following a page may have fewer runs than there are, and Next: the
	// search goes on from there.
	Mine        bool      `json:"mine,omitempty"`                           // only runs that wait for an approval which the caller can give
	By          string    `json:"by,omitempty" validate:"max=200"`          // only runs that this person started, or is an author of
	Environment string    `json:"environment,omitempty" validate:"max=200"` // only runs that have been in this environment, or want to enter it
	Text        string    `json:"text,omitempty" validate:"max=200"`        // only runs with this in their title, id or commit, in capitals or not
	Since       time.Time `json:"since,omitzero"`                           // only runs that started then or later
}

// RunList is a page of runs.
type RunList struct {
	Runs []RunView `json:"runs"`           // the runs, newest first
	Next string    `json:"next,omitempty"` // cursor of the next page; none at the end
}

// RunView is a run as people see it.
type RunView struct {
	ID          string     `json:"id"`
	Workflow    string     `json:"workflow"`
	Definition  string     `json:"definition"`       // digest of the workflow as it was when the run started
	Origin      *Origin    `json:"origin,omitempty"` // where that came from
	Title       string     `json:"title"`
	Status      string     `json:"status"`            // "running", "waiting" (for people) or "done"
	Outcome     string     `json:"outcome,omitempty"` // of a run that is done: succeeded, failed, cancelled, …
	State       string     `json:"state"`             // the state it is in, or ended in
	Message     string     `json:"message,omitempty"` // of the final state that it ended in, one line
	RequestedBy string     `json:"requestedBy"`       // who started it: a user, or event:SOURCE
	Authors     []string   `json:"authors,omitempty"` // who wrote the change, as far as known
	StartedAt   time.Time  `json:"startedAt"`
	EndedAt     *time.Time `json:"endedAt,omitempty"`
	Records     int64      `json:"records"`            // how many records it has
	Cause       *Cause     `json:"cause,omitempty"`    // the event that started it
	Parent      string     `json:"parent,omitempty"`   // id of the run that started this one and waits for it
	Redeploy    string     `json:"redeploy,omitempty"` // rollback or restart, if the run is one
	Reason      string     `json:"reason,omitempty"`   // of a rollback or restart: why it was requested
	// The following say in short what it waits for, or why it ended. They stand in
	// answers to run.list, run.get and run.why, as far as they are known in time.
	// Doing is what it does until it is done: people (it needs a decision), working, watching
	// (a canary is judged), queued (for an environment or a key), waits (for a window, a time,
	// an event, a worker or a run), frozen, held or paused, or stuck until somebody changes
	// something.
	Doing string     `json:"doing,omitempty"`
	End   *EndReason `json:"end,omitempty"`   // why it ended
	Short string     `json:"short,omitempty"` // what it waits for, or why it ended, in one line. It is missing where that was not known in time
	Since *time.Time `json:"since,omitempty"` // when it began to do that
	Until *time.Time `json:"until,omitempty"` // when that ends by itself, as far as known
	You   bool       `json:"you,omitempty"`   // an approval of who asks would count now
	Step  int        `json:"step,omitempty"`  // how far it is on the shortest way to success: in state step of steps
	Steps int        `json:"steps,omitempty"` // how many states that way has
	// Seats are those of the approval that it waits for, and SeatsFor the environments
	// that this is for. Both are empty where it needs something else than people.
	Seats    []SeatView `json:"seats,omitempty"`
	SeatsFor []string   `json:"seatsFor,omitempty"` // the environments that this approval is for
	// The following stand in an answer to run.get only.
	Inputs   map[string]any `json:"inputs,omitempty"`   // inputs by name
	Path     []Step         `json:"path,omitempty"`     // the states it went through
	Tasks    []TaskView     `json:"tasks,omitempty"`    // the tasks of the state it is in
	Waiting  []WaitReason   `json:"waiting,omitempty"`  // what it waits for
	Outputs  map[string]any `json:"outputs,omitempty"`  // what came of the run, by name
	Untold   []string       `json:"untold,omitempty"`   // channels that have not got a message, with the reason
	Children []string       `json:"children,omitempty"` // ids of the runs that it has started
	Ahead    []StateAhead   `json:"ahead,omitempty"`    // the states that come next when all goes well
	Glass    []GlassView    `json:"glass,omitempty"`    // glass that was broken for it, for good
	// Decisions are what people said on the approvals that were given and on the one
	// that is open; in an answer to run.why, too.
	Decisions []DecisionView `json:"decisions,omitempty"`
	Source    *RunSource     `json:"source,omitempty"` // the commit that it is about, as far as known
}

// RunSource is the commit that a run is about: the one that it has built, or that
// its inputs or the event name which started it.
type RunSource struct {
	Repository string `json:"repository,omitempty"` // its address, as the build or the event has it
	Commit     string `json:"commit"`               // the whole name of the commit
	Branch     string `json:"branch,omitempty"`     // a branch that has it
	Tag        string `json:"tag,omitempty"`        // a tag of it
}

// Origin says where a definition came from, as Definition does.
type Origin struct {
	Source string `json:"source,omitempty"` // folder:PATH or a Git address that the server watches, or apply:NAME
	File   string `json:"file,omitempty"`   // the file that it stands in
	Commit string `json:"commit,omitempty"` // the last commit that changed its file
	Author string `json:"author,omitempty"` // the address of that commit's author, or who applied it
}

// StateAhead is a state that a run has still before it.
type StateAhead struct {
	State   string `json:"state"`
	Kind    string `json:"kind"`              // what it is: task, deploy, approval, wait, final, …
	Outcome string `json:"outcome,omitempty"` // of a final state: what the run ends with
}

// Step is one visit of a state.
type Step struct {
	State     string         `json:"state"`
	Kind      string         `json:"kind,omitempty"` // "task", "deploy", "release", "workflow", "parallel", "forEach", "approval", "wait", "emit", "compensate", "final"
	Visit     int            `json:"visit"`          // which visit of it this is, from 1
	Outcome   string         `json:"outcome,omitempty"`
	EnteredAt time.Time      `json:"enteredAt"`         // when it was entered
	LeftAt    *time.Time     `json:"leftAt,omitempty"`  // when it was left
	Outputs   map[string]any `json:"outputs,omitempty"` // what came of it, by name
	Error     *TaskError     `json:"error,omitempty"`   // why it did not succeed
}

// TaskView is a task of a run.
type TaskView struct {
	ID        string     `json:"id"`      // id of the task
	State     string     `json:"state"`   // path of its state
	Kind      string     `json:"kind"`    // what a worker must be able to do: build, test, …
	Attempt   int        `json:"attempt"` // which attempt this is, from 1
	Status    string     `json:"status"`  // "locked", "queued", "running", "backoff", "cancelling", "paused", "barred", "child", "stopping", "done"
	Outcome   string     `json:"outcome,omitempty"`
	Worker    string     `json:"worker,omitempty"`    // who does it
	StartedAt *time.Time `json:"startedAt,omitempty"` // when the worker began
	Progress  string     `json:"progress,omitempty"`  // what the worker says of it
	Child     string     `json:"child,omitempty"`     // id of the child run that it is
	Error     *TaskError `json:"error,omitempty"`     // why the last attempt did not succeed
}

// PersonView says whether somebody could decide on an approval.
type PersonView struct {
	User   string   `json:"user,omitempty"`
	Group  string   `json:"group,omitempty"`  // in place of user: a group of a login, whose members are meant
	Roles  []string `json:"roles,omitempty"`  // the roles with which they would decide
	Can    bool     `json:"can"`              // whether their approval would count now
	Code   string   `json:"code,omitempty"`   // why not: permission, role, author, authors, starter, excluded, decided, delegated or credential
	Reason string   `json:"reason,omitempty"` // the same in words
}

// Why somebody cannot decide on an approval.
const (
	CannotPermission = "permission" // no role of theirs allows it
	CannotRole       = "role"       // theirs has no seat in the quorum
	CannotAuthor     = "author"     // they wrote the change
	CannotAuthors    = "authors"    // nobody knows who wrote it, and its authors may not
	CannotStarter    = "starter"    // they started the run
	CannotExcluded   = "excluded"   // the workflow names them
	CannotDecided    = "decided"    // they have approved already
	CannotDelegated  = "delegated"  // they left it to somebody else
	CannotCredential = "credential" // they have none, since they have left for example
)

// SeatView is how many people of a role an approval wants.
type SeatView struct {
	Role  string `json:"role"`
	Count int    `json:"count"` // how many people of it are wanted
	Taken int    `json:"taken"` // how many of these seats are taken
}

// RuleReason is a condition, and how it comes to its value.
type RuleReason struct {
	Name     string           `json:"name"`               // "four eyes", "quorum", "rule", "auto", "reject", "when", …
	Of       string           `json:"of"`                 // whose it is: Workflow/NAME, Environment/NAME or Policy/NAME
	At       string           `json:"at,omitempty"`       // where it stands: file, line and column
	Source   string           `json:"source"`             // the expression, or the condition in words
	Value    any              `json:"value,omitempty"`    // what it gives
	Error    string           `json:"error,omitempty"`    // why it gives nothing
	Parts    []EvaluationPart `json:"parts,omitempty"`    // what was evaluated of it, outer parts first
	Residual string           `json:"residual,omitempty"` // what is left to be decided by people
	Missing  string           `json:"missing,omitempty"`  // what it still needs, in words
}

// WhyView says what a run waits for, or why it ended as it did.
type WhyView struct {
	Run     RunView      `json:"run"`               // the run
	Short   string       `json:"short"`             // one line
	Waiting []WaitReason `json:"waiting,omitempty"` // what it waits for
	Ended   []string     `json:"ended,omitempty"`   // for a run that is done: how it came to its end, in words
	Locks   []KeptLock   `json:"locks,omitempty"`   // the environments that stay locked after the run has ended
	At      *RecordWhy   `json:"at,omitempty"`      // the record that was asked for; the rest is as it was after it
	You     string       `json:"you,omitempty"`     // the user who asks, as `can` and `cannot` name people
}

// RecordWhy says why a record of a run says what it says.
type RecordWhy struct {
	Record    int64        `json:"record"`              // number of the record
	Time      time.Time    `json:"time"`                // when it was made
	Cause     string       `json:"cause"`               // what came in, in words
	Answer    string       `json:"answer,omitempty"`    // what that was answered, where it was refused
	Decisions []RuleReason `json:"decisions,omitempty"` // each condition that was evaluated
	Happened  []string     `json:"happened"`            // what happened, in words
}

// EvalRun asks for the value of an expression on what a run knows now.
type EvalRun struct {
	Run         string `json:"run" validate:"required,max=200"`
	Expression  string `json:"expression" validate:"required,max=8192"`  // a CEL expression
	Environment string `json:"environment,omitempty" validate:"max=200"` // an environment, whose rules' names it may read too
}

// Evaluation is the value of an expression, and how it comes about.
type Evaluation struct {
	Value    any              `json:"value,omitempty"`    // the value; left out where there is none
	Error    string           `json:"error,omitempty"`    // why there is no value
	Parts    []EvaluationPart `json:"parts,omitempty"`    // what was evaluated of it, outer parts first
	Problems []string         `json:"problems,omitempty"` // why it is no expression, each with a caret under the place
}

// EvaluationPart is a part of an expression with its value.
type EvaluationPart struct {
	Source string `json:"source"`          // the part
	Depth  int    `json:"depth"`           // how deep it stands; 0 is the whole
	Value  any    `json:"value,omitempty"` // what it gives
	Error  string `json:"error,omitempty"` // why it gives nothing
}

// Decide is a decision on an approval.
type Decide struct {
	ID        string    `json:"id" validate:"required,max=100"` // chosen by the caller; a repeat is the same decision
	Run       string    `json:"run" validate:"required"`
	State     string    `json:"state,omitempty"` // the state that waits for approval; may be left out when one approval is open
	Decision  string    `json:"decision" validate:"required,oneof=approved rejected requestChanges delegate deferred escalated withdrawn authorsNamed"`
	To        string    `json:"to,omitempty"`                          // of delegate: the person who decides instead
	Authors   []string  `json:"authors,omitempty" validate:"max=100"`  // of authorsNamed: everybody who wrote the change: users, or git: and an e-mail address
	NotBefore time.Time `json:"notBefore,omitzero"`                    // of an approval that is deferred: it is valid now and counts from this time on
	Comment   string    `json:"comment,omitempty" validate:"max=2000"` // shown with the decision
	Content   string    `json:"content,omitempty"`                     // digest of what was shown, from the waiting reasons of the run or the event approval.requested. A decision on something else is refused
	NotAfter  time.Time `json:"notAfter,omitzero"`                     // the decision does not count after this time; 15 minutes from now at most, and by default
	Via       string    `json:"via,omitempty"`                         // "cli", "http", "slack"
}

// CancelRun cancels a run.
type CancelRun struct {
	ID     string `json:"id" validate:"required,max=100"`
	Run    string `json:"run" validate:"required"`
	Reason string `json:"reason,omitempty" validate:"max=2000"` // shown with the run
}

// PauseRun pauses a run, or lets it go on.
type PauseRun struct {
	ID     string `json:"id" validate:"required,max=100"`
	Run    string `json:"run" validate:"required"`
	Reason string `json:"reason,omitempty" validate:"max=2000"` // shown with the run
}

// RetryRun lets a run that has ended, or is held, begin again at a state.
type RetryRun struct {
	ID     string `json:"id" validate:"required,max=100"`
	Run    string `json:"run" validate:"required"`
	From   string `json:"from,omitempty"`                       // a state; the last one that is no end where empty
	Reason string `json:"reason,omitempty" validate:"max=2000"` // shown with the run
	// Ask begins at the approval before From when people have to approve anew.
	Ask bool `json:"ask,omitempty"`
	// Secrets are secret inputs by name. Their values are gone when a run has
	// ended, and it needs them again.
	Secrets map[string]string `json:"secrets,omitempty"`
}

// BreakGlass passes an environment's rules, windows and holds for one run.
type BreakGlass struct {
	ID          string `json:"id" validate:"required,max=100"`
	Run         string `json:"run" validate:"required"`
	Environment string `json:"environment" validate:"required"`     // the environment whose rules, windows and holds are passed
	Reason      string `json:"reason" validate:"required,max=2000"` // why; it is in the record for good
}

// GlassView is broken glass: a run was let past the rules of an environment. The
// last fields say who has looked at that, and are missing until somebody has.
type GlassView struct {
	Environment string     `json:"environment"` // whose rules were passed
	By          string     `json:"by"`          // who broke the glass
	Reason      string     `json:"reason,omitempty"`
	At          time.Time  `json:"at"`
	ReviewBy    *time.Time `json:"reviewBy,omitempty"`   // from then on people are reminded that nobody has reviewed it
	ReviewedBy  string     `json:"reviewedBy,omitempty"` // who has reviewed it; missing while nobody has
	ReviewedAt  *time.Time `json:"reviewedAt,omitempty"` // when that was
	Comment     string     `json:"comment,omitempty"`    // what that person has found
}

// ReviewRun says that somebody has looked at the broken glass of a run.
type ReviewRun struct {
	ID          string `json:"id" validate:"required,max=100"`
	Run         string `json:"run" validate:"required"`
	Environment string `json:"environment,omitempty" validate:"max=200"` // only the glass of this environment; all that waits for a review where it is missing
	Comment     string `json:"comment" validate:"required,max=2000"`     // what you have found; it is in the record for good
}

// ListReviews asks for broken glass that nobody has reviewed, of the newest runs first.
type ListReviews struct {
	Limit  int    `json:"limit,omitempty" validate:"gte=0"` // of how many runs at most: 50 when 0, never more than 1000
	Cursor string `json:"cursor,omitempty"`                 // the next of the page before
}

// Reviews is a page of it.
type Reviews struct {
	Reviews []ReviewView `json:"reviews"`        // broken glass, of the newest runs first
	Next    string       `json:"next,omitempty"` // cursor of the next page; none at the end
}

// ReviewView is broken glass that waits for a review, and the run that it was broken for.
type ReviewView struct {
	Run      string `json:"run"` // id of the run that it was broken for
	Title    string `json:"title"`
	Workflow string `json:"workflow"`
	GlassView
}

// HoldEnvironment keeps everything out of an environment, or takes a hold away.
type HoldEnvironment struct {
	ID          string    `json:"id" validate:"required,max=100"`
	Environment string    `json:"environment" validate:"required"`
	Hold        string    `json:"hold,omitempty"`                       // of an unhold: id of one hold; all of them where it is missing
	Until       time.Time `json:"until,omitzero"`                       // when the hold ends by itself; for good where it is missing
	Reason      string    `json:"reason,omitempty" validate:"max=2000"` // shown to those who wait
}

// Records are the records of a run, oldest first, as stored. Next is set when
// there are more than fit into one answer: GetRun.After of the next request.
type Records struct {
	Records []StoredRecord `json:"records"`
	Next    uint64         `json:"next,omitempty"` // set when there are more: the after of the next request
}

// StoredRecord is a record with its place in the stream.
type StoredRecord struct {
	Seq    uint64          `json:"seq"`    // sequence in the store
	Hash   string          `json:"hash"`   // hash of the record; the next one of the run holds it
	Record json.RawMessage `json:"record"` // the record as it is stored
}

// Verification is what an audit of a run found.
type Verification struct {
	Run       string   `json:"run"`
	Records   int      `json:"records"`            // how many records were checked
	Decisions int      `json:"decisions"`          // how many rules were evaluated again
	Head      string   `json:"head"`               // hash of the last record
	OK        bool     `json:"ok"`                 // nothing is wrong
	Problems  []string `json:"problems,omitempty"` // what is wrong
	// OtherCore counts the records that another version of Penstock decided and
	// that this one decides or words otherwise. That is no problem.
	OtherCore int `json:"otherCore,omitempty"`
}

// VerifyAudit asks to have a partition verified: all of its aggregates, in the
// store and in the audit log. Without one, the audit log is, by itself.
type VerifyAudit struct {
	Partition *int `json:"partition,omitempty" validate:"omitempty,gte=0,lt=256"`
	All       bool `json:"all,omitempty"` // all partitions and the audit log at once
	// ID stands for one verification: a repeat of the request waits for the same one.
	ID string `json:"id,omitempty" validate:"max=200"`
	// Wait is how long to wait for the end, in milliseconds, at most a minute. The
	// answer is busy until then; the verification goes on and is asked for again.
	Wait int64 `json:"waitMs,omitempty" validate:"gte=0,lte=60000"`
}

// AuditReport is what such a verification found.
type AuditReport struct {
	Messages   int      `json:"messages"`             // of the audit log
	Records    int      `json:"records"`              // decided again, or counted in the audit log
	Aggregates int      `json:"aggregates,omitempty"` // runs, environments, events, keys and schedules
	Decisions  int      `json:"decisions,omitempty"`  // rules evaluated again
	OK         bool     `json:"ok"`
	All        bool     `json:"all,omitempty"` // of all partitions and the audit log
	Problems   []string `json:"problems,omitempty"`
	Known      []string `json:"known,omitempty"`     // what was wrong, and is written down with who let it go on and why
	OtherCore  int      `json:"otherCore,omitempty"` // as in Verification
}

// ExportRun asks for an archive of evidence of a run.
type ExportRun struct {
	Run string `json:"run" validate:"required"`
	// Wait is how long the caller waits for the answer, in milliseconds, at most a minute.
	Wait int64 `json:"waitMs,omitempty" validate:"gte=0,lte=60000"`
}

// Exported is an archive of evidence, which is stored as an artifact for some time.
type Exported struct {
	Run    string `json:"run"`
	Digest string `json:"digest"`
	Size   int64  `json:"size"`
}

// NewEpoch lets a stopped partition go on from what there is of its record.
// Without Confirm it only tells what is lost; without a partition, of all that
// are stopped.
type NewEpoch struct {
	Partition *int   `json:"partition,omitempty" validate:"omitempty,gte=0,lt=256"`
	Reason    string `json:"reason,omitempty" validate:"max=2000"`
	Confirm   bool   `json:"confirm,omitempty"`
}

// Epochs are partitions that are, or were, stopped.
type Epochs struct {
	Epochs []Epoch `json:"epochs"`
}

// Epoch is a partition that was stopped, and what is known to be lost of it.
type Epoch struct {
	Partition  int      `json:"partition"`
	Stopped    string   `json:"stopped"`              // why
	Checkpoint uint64   `json:"checkpoint,omitempty"` // the newest record that is known to have been stored
	Last       uint64   `json:"last,omitempty"`       // the newest that there is
	Lost       []string `json:"lost,omitempty"`       // "run k3f9: had 7 records, has 5"
	Problems   []string `json:"problems,omitempty"`   // all that is wrong
	Resumed    bool     `json:"resumed,omitempty"`
}

// AcceptClock says that the clocks of all engines are right, so that timers
// go on where they are held.
type AcceptClock struct {
	Reason string `json:"reason" validate:"required,max=2000"` // stands in the audit log
}

// ClockAccepted tells of each engine why it had held timers.
type ClockAccepted struct {
	Engines []EngineClock `json:"engines"`
}

// EngineClock is an engine whose clock was accepted.
type EngineClock struct {
	Instance string `json:"instance"`
	Held     string `json:"held,omitempty"` // why its timers were held; empty when they were not
}

// ReadAudit asks for what stands in the audit log beside the records.
type ReadAudit struct {
	After uint64 `json:"after,omitempty"` // the next of the answer before
	// Only entries about an environment, by somebody, of a kind, of a period.
	Environment string    `json:"environment,omitempty" validate:"max=200"` // only commands to this environment, and changes of its definition
	By          string    `json:"by,omitempty" validate:"max=500"`          // only what this principal did
	Kind        string    `json:"kind,omitempty" validate:"max=100"`        // only entries with this verb, its first or its last word
	From        time.Time `json:"from,omitzero"`
	To          time.Time `json:"to,omitzero"` // not included
}

// AuditPage is a part of it, oldest first; Next is set when there may be more.
type AuditPage struct {
	Entries []AuditEntry `json:"entries"`        // each entry, oldest first
	Next    uint64       `json:"next,omitempty"` // set while there may be more: the after of the next request
}

// AuditEntry is what was done or refused without a record: by whom, when, how
// it was answered; or a partition that was let go on after a loss.
type AuditEntry struct {
	Seq       uint64    `json:"seq"` // its place in the audit log
	Time      time.Time `json:"time"`
	Kind      string    `json:"kind"` // "api", "epoch" or "loss"
	By        string    `json:"by,omitempty"`
	Principal string    `json:"principal,omitempty"` // what that is: user, admin, worker or publisher
	Via       string    `json:"via,omitempty"`       // how: bus or http
	Verb      string    `json:"verb,omitempty"`      // what was asked for
	What      string    `json:"what,omitempty"`
	Status    string    `json:"status,omitempty"` // how it was answered
	Code      string    `json:"code,omitempty"`   // why it was refused, for programs
	Reason    string    `json:"reason,omitempty"` // why, for people
	Count     int       `json:"count,omitempty"`  // how many like this one were too many to be noted
	Partition *int      `json:"partition,omitempty"`
	Lost      []string  `json:"lost,omitempty"` // "run k3f9: had 7 records, has 5"
}

// ReadOutput asks for output of a run's tasks.
type ReadOutput struct {
	Run   string `json:"run"`
	State string `json:"state,omitempty"`                   // only output of this state, and of the branches in it
	After uint64 `json:"after,omitempty"`                   // cursor: the next of the answer before; 0 is the beginning
	Limit int    `json:"limit,omitempty" validate:"gte=0"`  // how many chunks at most; 200 when 0
	Wait  int64  `json:"waitMs,omitempty" validate:"gte=0"` // how long to wait when there is nothing, at most 20000
}

// Output is a piece of output.
type Output struct {
	Chunks []OutputChunk `json:"chunks"` // the output, oldest first
	Next   uint64        `json:"next"`   // cursor: the after of the next request
	// Done says that the run has ended and no more will come.
	Done bool `json:"done,omitempty"`
	// RemovedAfter is how many days output is kept, of a run that ended before
	// then: what there was has been removed.
	RemovedAfter int `json:"removedAfterDays,omitempty"`
}

// OutputChunk is a Chunk with its task.
type OutputChunk struct {
	State string `json:"state"` // path of the state, verify.test for a branch
	Task  string `json:"task"`  // id of the task
	Chunk
}

// ReadArtifact asks for a part of an artifact: what a build made, its bill of
// materials, the report of a scan.
type ReadArtifact struct {
	Digest string `json:"digest" validate:"required,max=71"` // "sha256:…"
	After  uint64 `json:"after,omitempty"`                   // ArtifactPart.Next of the answer before
}

// ArtifactPart is a part of an artifact. The parts in their order are the
// whole; whoever puts them together compares its digest.
type ArtifactPart struct {
	Data []byte `json:"data"` // base64 in JSON
	Size uint64 `json:"size"` // of the whole, in bytes
	Next uint64 `json:"next"`
	Done bool   `json:"done,omitempty"` // this was the last one
}

// ReadEvents asks for events that were sent, oldest first.
type ReadEvents struct {
	After uint64   `json:"after,omitempty"` // cursor
	Run   string   `json:"run,omitempty"`
	Types []string `json:"types,omitempty"` // full types or short ones; a final * matches any rest
	Limit int      `json:"limit,omitempty" validate:"gte=0"`
	Wait  int64    `json:"waitMs,omitempty" validate:"gte=0"`
	// End asks for no events, only for Next: the cursor of the newest event.
	End bool `json:"end,omitempty"`
	// Whole reads the events of Run from its record: all of them, however long
	// ago they were, at a cost that other runs do not add to. Cursors are then
	// good for such requests only.
	Whole bool `json:"whole,omitempty" validate:"excluded_without=Run"`
}

// EventPage is a page of events. Next is the cursor behind the page: it moves
// on over events that were not asked for, and is After when nothing came after.
// A page may be empty and there may be more all the same, as long as Next moves.
type EventPage struct {
	Events  []Event  `json:"events"`
	Cursors []uint64 `json:"cursors,omitempty"` // the cursor behind each event
	Next    uint64   `json:"next"`
}

// Apply puts definitions in force.
type Apply struct {
	ID     string       `json:"id" validate:"required,max=100"`
	Files  []SourceFile `json:"files" validate:"required,min=1"` // the files; each may hold several documents
	DryRun bool         `json:"dryRun,omitempty"`                // only say what would change
	// Source is the name that these files are applied under.
	Source string `json:"source,omitempty" validate:"max=500"`
	// Prune removes what was applied under that name and is not in Files.
	Prune bool `json:"prune,omitempty"`
	// NoWeaker refuses all of it when it weakens anything.
	NoWeaker bool `json:"noWeaker,omitempty"`
	// Wait is how long the caller waits for an answer before it repeats the request.
	Wait int64 `json:"waitMs,omitempty" validate:"gte=0"`
}

// SourceFile is a file of definitions.
type SourceFile struct {
	Name    string `json:"name"`    // name of the file, for messages
	Content string `json:"content"` // what is in it: YAML, one or more documents
}

// Applied says what came of an Apply. With problems that are not warnings
// nothing of the bad documents is in force; the good ones are.
type Applied struct {
	Definitions []Definition      `json:"definitions"`        // each document, and what came of it
	Problems    []json.RawMessage `json:"problems,omitempty"` // what is wrong, each with file, line, column and a hint; warnings keep nothing from counting
	Text        string            `json:"text,omitempty"`     // the problems for people
	Meaning     []Meaning         `json:"meaning,omitempty"`  // what the change means, what weakens something first
	// Wide are permissions in force that reach further than they say, as long as
	// the installation has no owner.
	Wide []string `json:"wide,omitempty"`
}

// NameOwner names the owner of the installation: the source that may bring every
// definition.
type NameOwner struct {
	Source string `json:"source,omitempty" validate:"required_without=None,max=2000"` // as Definition has it
	None   bool   `json:"none,omitempty"`                                             // nobody
	DryRun bool   `json:"dryRun,omitempty"`
}

// OwnerNamed says what came of naming an owner.
type OwnerNamed struct {
	Owner   string   `json:"owner"` // empty: nobody
	Before  string   `json:"before,omitempty"`
	Changes []string `json:"changes,omitempty"` // what changes by it
	DryRun  bool     `json:"dryRun,omitempty"`  // nothing has changed
}

// Meaning is one thing that a change of definitions means.
type Meaning struct {
	Text   string `json:"text"`             // "Workflow release, approve: quorum lowered from 2 × lead to 1 × lead"
	Weaker bool   `json:"weaker,omitempty"` // it lets through what was held before
}

// Definition is a document in force.
type Definition struct {
	Kind   string `json:"kind"`             // "Workflow", "Environment", "Channel", "Roles" and others
	Name   string `json:"name"`             // its name, unique for its kind
	Digest string `json:"digest"`           // sha256:HEX; it changes with the content
	Change string `json:"change,omitempty"` // what applying it did: created, changed, unchanged, removed or refused
	File   string `json:"file,omitempty"`   // the file that it stands in
	Source string `json:"source,omitempty"` // "folder:PATH", "apply:NAME", or the address of a Git repository
	Commit string `json:"commit,omitempty"` // the last commit that changed its file
	Author string `json:"author,omitempty"` // the address of that commit's author, or who applied it
}

// Definitions lists what is in force.
type Definitions struct {
	Catalog     string       `json:"catalog"` // digest that stands for all definitions together
	Definitions []Definition `json:"definitions"`
}

// ReadDefinitions asks for the text of definitions: of one document, or of all
// in a catalog, page by page.
type ReadDefinitions struct {
	Digest  string `json:"digest,omitempty" validate:"max=71"`  // of one document, which is or was in force
	Catalog string `json:"catalog,omitempty" validate:"max=71"` // what is in force when empty
	After   int    `json:"after,omitempty" validate:"gte=0"`    // DefinitionPage.Next of the answer before
}

// DefinitionPage is a page of documents, in the order of the catalog. Next is
// 0 when there are no more.
type DefinitionPage struct {
	Catalog   string           `json:"catalog,omitempty"` // digest; the next request names it
	Documents []DefinitionText `json:"documents"`
	Next      int              `json:"next,omitempty"`
}

// DefinitionText is a document as it was written.
type DefinitionText struct {
	Definition
	Line int    `json:"line,omitempty"` // of File, where it begins
	Text string `json:"text"`
}

// ServerInfo tells what the engine is.
type ServerInfo struct {
	Version   string       `json:"version"`  // version of Penstock
	Instance  string       `json:"instance"` // name of this engine
	StartedAt time.Time    `json:"startedAt"`
	HTTP      string       `json:"http,omitempty"`   // where the HTTP API is
	NATS      string       `json:"nats,omitempty"`   // where the bus is
	Data      string       `json:"data,omitempty"`   // its data directory, on its host
	Runs      int          `json:"runs"`             // how many runs it knows
	Waiting   int          `json:"waiting"`          // how many of them wait for people
	Untold    []string     `json:"untold,omitempty"` // the newest runs of the last week of which a channel has not got a message
	Workers   []WorkerInfo `json:"workers,omitempty"`
	Engines   []EngineInfo `json:"engines,omitempty"`  // the live engines, the one that answers first
	TaskKeys  []string     `json:"taskKeys,omitempty"` // public keys that sign tasks, base64 ed25519
	// Sources are those of definitions that the engine watches.
	Sources []DefinitionSource `json:"sources,omitempty"`
	// Installation identifies the records that the engine works on: it is the
	// same for all engines that share them, and after a restore.
	Installation string `json:"installation,omitempty"`
	// Owner is the source that may bring every definition; empty where the
	// installation has none. Wide is then how many permissions reach further than
	// they say.
	Owner string `json:"owner,omitempty"`
	Wide  int    `json:"wide,omitempty"` // how many permissions reach further than they say, where there is no owner
	// Deployed is for workers, in the answer to a hello: the environments among its
	// targets that were deployed by runs of this installation.
	Deployed []string `json:"deployed,omitempty"`
	// NotReady says why the engine that answers takes no work; Degraded what else
	// does not work.
	NotReady string   `json:"notReady,omitempty"`
	Degraded []string `json:"degraded,omitempty"` // what else does not work, though the engine is ready, one line each
	// EndingCredentials end soon: all for administrators, and for others their own.
	EndingCredentials []EndingCredential `json:"endingCredentials,omitempty"`
	// FlagDebts are feature flags of which everybody has got the same for a month.
	FlagDebts []string `json:"flagDebts,omitempty"`
}

// EngineInfo is a live engine.
type EngineInfo struct {
	Instance   string    `json:"instance"`
	Version    string    `json:"version"` // version of Penstock that it is
	StartedAt  time.Time `json:"startedAt"`
	HTTP       string    `json:"http,omitempty"`       // where its HTTP API is
	Partitions int       `json:"partitions"`           // how many of the 256 partitions it holds
	Singletons []string  `json:"singletons,omitempty"` // what only one engine does and this one does: router, janitor, sources, schedules, audit
	Leaving    bool      `json:"leaving,omitempty"`    // it is being stopped and hands over
	// Stopped are partitions in which nothing goes on until somebody has looked.
	Stopped []StoppedPartition `json:"stopped,omitempty"`
	Clock   string             `json:"clock,omitempty"` // why its timers are held; missing when they are not
	// Differ are partitions in which a decision comes out otherwise when it is made
	// again. Work goes on there.
	Differ []StoppedPartition `json:"differ,omitempty"`
	// Folders are those of definitions whose copies there are not what is in force from them.
	Folders []string `json:"folders,omitempty"`
}

// StoppedPartition is a partition whose record is not what it was.
type StoppedPartition struct {
	Partition int    `json:"partition"` // number of the partition
	Reason    string `json:"reason"`    // what is wrong with its record
}

// DefinitionSource is a folder or a Git repository that definitions come from.
type DefinitionSource struct {
	Source   string     `json:"source"`             // folder:PATH or a Git address that the server watches, or apply:NAME
	Commit   string     `json:"commit,omitempty"`   // the newest commit that was read
	Author   string     `json:"author,omitempty"`   // the address of its author
	ReadAt   *time.Time `json:"readAt,omitempty"`   // when something new was read last
	Problems int        `json:"problems,omitempty"` // how many problems keep something of it out of force
	Problem  string     `json:"problem,omitempty"`  // the first of them
	Error    string     `json:"error,omitempty"`    // why it cannot be read now; what came from it stays in force
	Since    *time.Time `json:"since,omitempty"`    // since when that is so
}

// Hello is what a worker says of itself, when it starts and every 10 s.
type Hello struct {
	Worker  string   `json:"worker" validate:"max=200"`
	Kinds   []string `json:"kinds" validate:"max=1000,dive,max=100"` // the kinds of tasks that it takes
	Host    string   `json:"host,omitempty" validate:"max=300"`      // where it runs
	Version string   `json:"version,omitempty" validate:"max=200"`   // its version
	Busy    int      `json:"busy"`                                   // how many tasks it does now
	Slots   int      `json:"slots"`                                  // how many it can do at a time
	Bye     bool     `json:"bye,omitempty"`                          // it is leaving
	// TargetKinds are the sorts of target that it deploys to; any where empty.
	TargetKinds []string `json:"targetKinds,omitempty" validate:"max=100,dive,max=100"`
	// Targets are the environments whose applications run beside the worker.
	Targets []TargetInfo `json:"targets,omitempty" validate:"max=1000,dive"`
	// TaskKeys are the only keys by which the worker trusts a task, where its
	// credential names them.
	TaskKeys []string `json:"taskKeys,omitempty" validate:"max=100,dive,max=100"`
}

// Trusts reports whether the worker takes tasks that are signed by one of the
// engine's keys.
func (h *Hello) Trusts(keys []string) bool {
	return len(h.TaskKeys) == 0 || len(keys) == 0 || slices.ContainsFunc(keys, func(k string) bool { return slices.Contains(h.TaskKeys, k) })
}

// Does reports whether the worker does tasks of a kind; of a deployment, whether
// it deploys to that sort of target, and "" is any.
func (h *Hello) Does(kind, target string) bool {
	return slices.Contains(h.Kinds, kind) && (target == "" || len(h.TargetKinds) == 0 || slices.Contains(h.TargetKinds, target))
}

// TargetInfo is what runs in an environment, as the worker beside it sees it.
type TargetInfo struct {
	Environment string `json:"environment" validate:"max=200"`
	Run         string `json:"run,omitempty" validate:"max=200"`       // id of the run that deployed what runs there
	Artifact    string `json:"artifact,omitempty" validate:"max=1000"` // what runs there
	Instances   int    `json:"instances"`                              // how many instances there are
	Healthy     int    `json:"healthy"`                                // how many of them are healthy
	Restarts    int    `json:"restarts,omitempty"`                     // how often, in a row, an instance was started again that does not stay up
	// Changed says what somebody has changed since the deployment, besides the artifact.
	Changed string `json:"changed,omitempty" validate:"max=1000"`
	// Artifacts has the named artifacts that run there, as a URL query: web=…&worker=….
	Artifacts string `json:"artifacts,omitempty"`
}

// WorkerInfo is a live worker.
type WorkerInfo struct {
	Hello
	Pool   string    `json:"pool"`
	SeenAt time.Time `json:"seenAt"` // when it was last heard of
}

// Environments lists the environments that are defined or were used.
type Environments struct {
	Environments []EnvironmentView `json:"environments"` // each environment, by name
}

// EnvironmentView is an environment as people see it.
type EnvironmentView struct {
	Name     string     `json:"name"`
	Holder   string     `json:"holder,omitempty"`   // id of the run that has its lock
	Grant    int64      `json:"grant,omitempty"`    // number of that grant; targets refuse the work of an older one
	Since    *time.Time `json:"since,omitempty"`    // when the lock was granted
	Queue    []string   `json:"queue,omitempty"`    // ids of the runs that wait for the lock, first in, first out
	Artifact string     `json:"artifact,omitempty"` // what is deployed there
	Run      string     `json:"run,omitempty"`      // id of the run that deployed it
	URL      string     `json:"url,omitempty"`
	At       *time.Time `json:"at,omitempty"`     // when it was deployed
	Commit   string     `json:"commit,omitempty"` // what it was built from

	Undefined bool `json:"undefined,omitempty"` // its definition is gone

	// Of what runs there, as far as a worker sees it.
	Instances int `json:"instances,omitempty"` // how many instances of it there are, as far as a worker sees them
	Healthy   int `json:"healthy,omitempty"`   // how many of them are healthy
	Restarts  int `json:"restarts,omitempty"`  // how often, in a row, an instance was started again that does not stay up
	// Drift says in what that differs from what was deployed, once it has for a minute.
	Drift string `json:"drift,omitempty"`

	Open    bool       `json:"open"`              // whether it lets in who gets the lock
	Closed  string     `json:"closed,omitempty"`  // why it does not: its windows, a freeze or a hold, in words
	Closure *Closure   `json:"closure,omitempty"` // why it is closed
	Until   *time.Time `json:"until,omitempty"`   // when it opens or closes, as far as that is known
	Holds   []HoldView `json:"holds,omitempty"`   // what keeps everything out, oldest first

	Description string            `json:"description,omitempty"` // what it is for
	Labels      map[string]string `json:"labels,omitempty"`
	// Deployed is what runs there. Of its run only those hear more who may read it.
	Deployed *DeploymentView `json:"deployed,omitempty"`
	Queued   []RunView       `json:"queued,omitempty"` // the runs in `queue`, those that the caller may read; 20 at most
	Freeze   *FreezeView     `json:"freeze,omitempty"` // the freeze that holds now, or else the next one
	Kept     string          `json:"kept,omitempty"`   // why `holder` keeps the lock though it has ended: somebody has to look, and free it
	May      []string        `json:"may,omitempty"`    // what the caller may do there: hold, free

	Live []ArtifactView `json:"live,omitempty"` // every artifact that is live there
	// Behind compares the environment with each one that it promotes from.
	Behind     []EnvironmentComparison `json:"behind,omitempty"`
	RestartDue bool                    `json:"restartDue,omitempty"` // its target, config or secret references changed after the last deployment
}

// FreezeView is a time in which an environment lets nothing in.
type FreezeView struct {
	From   time.Time `json:"from"`             // when it begins
	To     time.Time `json:"to"`               // when it ends
	Reason string    `json:"reason,omitempty"` // why, in words
}

// ReadHistory asks what ran in an environment.
type ReadHistory struct {
	Environment string `json:"environment" validate:"required"`
	Limit       int    `json:"limit,omitempty" validate:"gte=0,lte=1000"` // how many deployments at most; 20 when 0
	All         bool   `json:"all,omitempty"`                             // also list deployments that are in progress, failed, or were undone by their run
}

// History is what ran in an environment, newest first.
type History struct {
	Environment string           `json:"environment"`
	Deployments []DeploymentView `json:"deployments"` // each deployment, newest first
}

// DeploymentView is something that ran in an environment from a time on. What is
// not known any more is left out.
type DeploymentView struct {
	At         time.Time `json:"at"`       // since when it ran
	Artifact   string    `json:"artifact"` // "" for nothing: it was stopped
	URL        string    `json:"url,omitempty"`
	Commit     string    `json:"commit,omitempty"`     // what it was built from
	Repository string    `json:"repository,omitempty"` // where that commit is
	Run        string    `json:"run"`                  // id of the run that deployed it
	Workflow   string    `json:"workflow,omitempty"`
	State      string    `json:"state,omitempty"` // the state in which it did; a retry from there brings it back
	Title      string    `json:"title,omitempty"`
	StartedBy  string    `json:"startedBy,omitempty"`  // who started the run
	Authors    []string  `json:"authors,omitempty"`    // who wrote the change, as far as known
	ApprovedBy []string  `json:"approvedBy,omitempty"` // who approved before it was deployed
	// Glass is set where the run was let past the rules of the environment.
	Glass *GlassView `json:"glass,omitempty"`

	ID        string         `json:"id,omitempty"`        // ID of the deployment
	Kind      string         `json:"kind,omitempty"`      // deploy, rollback, restart or stop
	Status    string         `json:"status,omitempty"`    // inProgress, live, replaced, rolledBack or failed
	Artifacts []ArtifactView `json:"artifacts,omitempty"` // all of its artifacts; artifact is the first one
	StartedAt *time.Time     `json:"startedAt,omitempty"` // when a worker started it
	EndedAt   *time.Time     `json:"endedAt,omitempty"`   // when it failed, or was replaced or rolled back
	EndedBy   string         `json:"endedBy,omitempty"`   // ID of the run that replaced it or rolled it back
	Served    bool           `json:"served,omitempty"`    // it served or interrupted traffic
	Restores  string         `json:"restores,omitempty"`  // of a rollback or restart: ID of the deployment that first made this version live
	Order     string         `json:"order,omitempty"`     // older for a downgrade; unknown if its commit could not be ordered against the one that it replaced
	Marks     []MarkView     `json:"marks,omitempty"`     // marks that keep its artifacts out of this environment
}

// StopEnvironment takes away what is deployed in an environment.
type StopEnvironment struct {
	ID          string `json:"id" validate:"required,max=100"`
	Environment string `json:"environment" validate:"required"`
	Remove      bool   `json:"remove,omitempty"`                     // remove its files too
	Reason      string `json:"reason,omitempty" validate:"max=2000"` // recorded with it
}

// TopicDeployed is what workers are asked about that see applications run: the
// question is a ReadDeployed, the answer a DeployedOutput.
const TopicDeployed = "deployed"

// ReadDeployed asks what the application in an environment has printed.
type ReadDeployed struct {
	Environment string `json:"environment" validate:"required"`
	After       string `json:"after,omitempty" validate:"max=65536"` // cursor: the next of the answer before; without one the answer is the last that was printed
	Wait        int64  `json:"waitMs,omitempty" validate:"gte=0"`    // for how long to wait when there is nothing new
}

// DeployedOutput is a page of what an application has printed.
type DeployedOutput struct {
	Chunks []DeployedChunk `json:"chunks"` // the output of each instance
	Next   string          `json:"next"`   // cursor: the after of the next request
}

// DeployedChunk is what one instance has printed.
type DeployedChunk struct {
	Instance string `json:"instance"` // which instance printed it
	Text     string `json:"text"`     // what it printed
}

// HoldView is a hold that keeps everything out of an environment.
type HoldView struct {
	ID     string     `json:"id"`
	By     string     `json:"by"`               // who holds it
	Reason string     `json:"reason,omitempty"` // why, in words
	At     time.Time  `json:"at"`
	Until  *time.Time `json:"until,omitempty"` // until when; for good where it is missing
}

// FreeEnvironment takes the lock of an environment from a run that ended
// without knowing what it left there.
type FreeEnvironment struct {
	ID          string `json:"id" validate:"required,max=100"`
	Environment string `json:"environment" validate:"required"`
	Reason      string `json:"reason,omitempty" validate:"max=2000"` // for the record
}

// AddPrincipal makes a credential.
type AddPrincipal struct {
	Kind string `json:"kind" validate:"required,oneof=user worker publisher client admin"`
	Name string `json:"name" validate:"required,max=100"`
	Pool string `json:"pool,omitempty"` // of a worker
	// Environments are, of a client, the only ones whose flags it reads, as patterns
	// with *; all of them where empty.
	Environments []string `json:"environments,omitempty" validate:"max=100,dive,required,max=200"`
	Lifetime
	// Force gives a name that was somebody else's.
	Force bool `json:"force,omitempty"`
}

// Lifetime says when a credential ends, by the clock of the engine. Without any
// of it a new one has no end, and one that is renewed lasts for as long as before.
type Lifetime struct {
	Lasts     int64     `json:"lastsMs,omitempty" validate:"gte=0,lte=3153600000000"` // from now on
	ExpiresAt time.Time `json:"expiresAt,omitzero"`
	Endless   bool      `json:"endless,omitempty"`
}

// RenewPrincipal gives a credential a new secret and another end. The secret
// before works on for SecretOverlap, unless the credential ends earlier.
type RenewPrincipal struct {
	Kind string `json:"kind" validate:"required,oneof=user worker publisher client admin"`
	Name string `json:"name" validate:"required"`
	Lifetime
	SameSecret bool `json:"sameSecret,omitempty"` // only its end changes
	EndOld     bool `json:"endOld,omitempty"`     // secrets that were replaced end now, and nothing else changes
}

// SecretOverlap is how long a secret works on after it was replaced.
const SecretOverlap = 7 * 24 * time.Hour

// RevokePrincipal makes a credential useless.
type RevokePrincipal struct {
	Kind string `json:"kind" validate:"required,oneof=user worker publisher client admin"`
	Name string `json:"name" validate:"required"`
}

// Revoked is the answer to RevokePrincipal.
type Revoked struct {
	Left []string `json:"left,omitempty"` // what is to be done still, elsewhere
}

// Principals lists credentials, never their secrets.
type Principals struct {
	Principals []Principal         `json:"principals"`
	Roles      map[string][]string `json:"roles,omitempty"` // that users and administrators hold, by their names
}

// Principal is somebody whom the server knows.
type Principal struct {
	Kind         string    `json:"kind"` // "user", "worker", "publisher", "client", "admin"
	Name         string    `json:"name"`
	Pool         string    `json:"pool,omitempty"`
	Environments []string  `json:"environments,omitempty"` // of a client: the only ones whose flags it reads
	CreatedAt    time.Time `json:"createdAt"`
	RenewedAt    time.Time `json:"renewedAt,omitzero"`
	ExpiresAt    time.Time `json:"expiresAt,omitzero"`  // it does nothing from then on
	OldUntil     time.Time `json:"oldUntil,omitzero"`   // a secret that was replaced works until then
	LastUsedAt   time.Time `json:"lastUsedAt,omitzero"` // to some minutes
}

// EndingCredential is a credential that ends soon.
type EndingCredential struct {
	Kind      string    `json:"kind"`      // user, worker or publisher
	Name      string    `json:"name"`      // whose it is
	ExpiresAt time.Time `json:"expiresAt"` // when it ends
}
