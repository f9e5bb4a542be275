package events

import (
	"encoding/json"
	"strings"
	"time"
)

// TypePrefix is the prefix of every event type that Penstock emits; each type ends
// in ".v1". Types are stable: data fields may be added but are never renamed, and an
// incompatible change adds a ".v2" type.
const TypePrefix = "dev.penstock."

// Types of the events that Penstock emits. Their data is a Happening. Each comment
// lists the fields that are set besides Run, Workflow, Title and Record, and then
// describes the event. The table in docs/events.md is generated from these comments.
const (
	RunStarted  = "dev.penstock.run.started.v1"  // Inputs, RequestedBy, Cause, Redeploy, Environment, Reason: a run started. A rollback or restart has `redeploy`, `environment` and `reason`
	RunFinished = "dev.penstock.run.finished.v1" // State, Outcome, Error, Text, DurationMs: a run ended, including `finally`: succeeded, failed, rejected, expired, cancelled or superseded. `text` is the `message` of the final state
	RunHeld     = "dev.penstock.run.held.v1"     // State, Outcome, Reason: a condition cannot be evaluated, or the next step would violate an invariant. The run waits for a new input or a retry
	RunAuthors  = "dev.penstock.run.authors.v1"  // Authors, Reason: the authors of the change were determined
	RunPaused   = "dev.penstock.run.paused.v1"   // State, By, Reason: a user paused the run. Running tasks finish
	RunResumed  = "dev.penstock.run.resumed.v1"  // State, By, Reason: a user resumed the run
	RunRetried  = "dev.penstock.run.retried.v1"  // State, To, By, Reason: a user retried a finished or held run. It enters `to` once its work has stopped and it holds its concurrency key
	RunPaged    = "dev.penstock.run.paged.v1"    // State, Outcome, Roles: a run reached a final state with `page`

	RunHeard     = "dev.penstock.run.heard.v1"     // State, To, Cause, Reason: an event that the state listens for arrived. If `reason` is set, it was ignored
	RunEmitted   = "dev.penstock.run.emitted.v1"   // State, Visit, Cause, Data: a state emitted an event. `cause` has its ID, source and type
	ChildStarted = "dev.penstock.child.started.v1" // State, Kind, Child: the run started a child run and waits for it. `kind` is workflow
	MemberLeft   = "dev.penstock.member.left.v1"   // State, Environment, Reason: a `forEach` member was skipped because its environment is closed

	KeyQueued   = "dev.penstock.key.queued.v1"   // State, Key: the run waits for a concurrency key
	KeyGranted  = "dev.penstock.key.granted.v1"  // State, Key, Grant: the run acquired the concurrency key
	KeyReleased = "dev.penstock.key.released.v1" // Key, Grant: the run released the concurrency key

	StateEntered = "dev.penstock.state.entered.v1" // State, Visit, Kind: the run entered a state. If `kind` is set, the state's task was also queued
	StateLeft    = "dev.penstock.state.left.v1"    // State, Visit, Outcome, To, Outputs, Error: the run left a state. Without `to`, the run ends there

	TaskQueued   = "dev.penstock.task.queued.v1"   // State, Kind, Attempt: an attempt was queued for a worker. Not emitted if `state.entered` already reported it
	TaskStarted  = "dev.penstock.task.started.v1"  // State, Kind, Attempt, Worker: a worker started the attempt. Tasks that start without a grant report this only after 2 seconds
	TaskFinished = "dev.penstock.task.finished.v1" // State, Kind, Attempt, Worker, Outcome, Outputs, Error, DurationMs: the last attempt ended: succeeded, failed, timedOut, cancelled or inconclusive. Without `worker`, no worker took the task
	TaskRetrying = "dev.penstock.task.retrying.v1" // State, Kind, Attempt, Error, At, Reason: the next attempt starts at `at`. If `reason` is set, a worker was lost, and another one checks the attempt's status
	TaskRefused  = "dev.penstock.task.refused.v1"  // State, Worker, Reason: a worker's report was late or referred to an old attempt

	GateEvaluated = "dev.penstock.gate.evaluated.v1" // State, Visit, Outcome, Reasons, Warnings: a gate succeeded or failed. `reasons` lists the failed conditions, and `warnings` the `warn` conditions that are true

	ApprovalRequested = "dev.penstock.approval.requested.v1" // State, Visit, Environments, Missing, Content, Deadline: an approval was requested
	ApprovalDecided   = "dev.penstock.approval.decided.v1"   // State, Visit, Environments, By, Roles, Decision, Comment, Missing, Seats, At, To, Authors, Inputs: a decision was accepted. `at` is set for a deferred approval, and `to` for a delegation
	ApprovalRefused   = "dev.penstock.approval.refused.v1"   // State, By, Decision, Comment, Reason: a decision was not accepted
	ApprovalStale     = "dev.penstock.approval.stale.v1"     // State, Visit, By, Decision, Reasons, Content: a decision no longer counts, because the content changed or the user is no longer eligible. `reasons` lists each changed value, before and after
	ApprovalReminded  = "dev.penstock.approval.reminded.v1"  // State, Visit, Environments, Missing, Content, Deadline: a reminder was sent for a pending approval
	ApprovalEscalated = "dev.penstock.approval.escalated.v1" // State, Visit, Environments, By, Roles, Missing, Content, Deadline: an approval was escalated to `roles`, after a timeout or at a user's request
	ApprovalClosed    = "dev.penstock.approval.closed.v1"    // State, Visit, Environments, Outcome, Reason: an approval ended: succeeded, rejected, expired or cancelled. If `reason` is set, no decision was needed

	CommandRefused = "dev.penstock.command.refused.v1" // State, Environment, By, Decision, Comment, Reason: a command was denied or came too late. Without `run`, the command was for an environment, such as an unlock

	EnvironmentGranted  = "dev.penstock.environment.granted.v1"  // State, Environment, Grant: the run acquired the lock
	EnvironmentQueued   = "dev.penstock.environment.queued.v1"   // State, Environment: the run waits for the lock
	EnvironmentDeployed = "dev.penstock.environment.deployed.v1" // State, Environment, Grant, Artifact, URL: the artifact was deployed
	EnvironmentReleased = "dev.penstock.environment.released.v1" // Environment, Grant, By, Reason: the lock was released. If `by` is set, a user unlocked the environment
	EnvironmentClosed   = "dev.penstock.environment.closed.v1"   // State, Environment, Reason, Closure, Deadline: the run waits for a window to open, a hold to end or a flag to be turned on, until `deadline` if that is known
	EnvironmentOpened   = "dev.penstock.environment.opened.v1"   // State, Environment: the environment is open to the run again
	EnvironmentHeld     = "dev.penstock.environment.held.v1"     // Environment, By, Reason, Deadline: a user placed a hold, which blocks new runs
	EnvironmentUnheld   = "dev.penstock.environment.unheld.v1"   // Environment, By, Reason: a hold was removed. Without `by`, it expired
	GlassBroken         = "dev.penstock.glass.broken.v1"         // State, Environment, By, Roles, Reason, ReviewBy: a user applied an emergency override, which bypasses rules, windows and holds
	GlassReviewed       = "dev.penstock.glass.reviewed.v1"       // State, Environment, By, Roles, Comment: another user reviewed an emergency override
	GlassReminded       = "dev.penstock.glass.reminded.v1"       // State, Environment, By, Reason, ReviewBy: the review of an emergency override is overdue. Repeated daily, even after the run has ended

	DeploymentStep   = "dev.penstock.deployment.step.v1"   // State, Environment, Reason: the next step of a deployment started
	DeploymentJudged = "dev.penstock.deployment.judged.v1" // State, Environment, Outcome, Reasons, Comparisons: an analysis succeeded, failed or was inconclusive. `reasons` lists the deciding metrics
	EffectUndone     = "dev.penstock.effect.undone.v1"     // State, Environment, Artifact: the work of a state was undone. `artifact` is the restored artifact, if any

	DeploymentSkipped = "dev.penstock.deployment.skipped.v1" // State, Environment, Artifact, Reason: a deployment did not start, because a newer version is live or this one was rolled back
	DeploymentWarning = "dev.penstock.deployment.warning.v1" // State, Environment, Artifact, Reason: a deployment is a downgrade, or its commit cannot be ordered against the live one
	ArtifactMarked    = "dev.penstock.artifact.marked.v1"    // Artifact, Environments, By, Reason: a user marked a digest as bad. Without `environments`, the mark applies to all of them
	ArtifactUnmarked  = "dev.penstock.artifact.unmarked.v1"  // Artifact, Environments, By, Reason: a user cleared the marks that apply only to `environments`, or all marks

	FlagChanged = "dev.penstock.flag.changed.v1" // Flag, Environment, Share, By, Reason: the percentage of users who get a flag changed. If `by` is set, a user turned the flag off or on

	EventMatched = "dev.penstock.event.matched.v1" // Cause, Runs, Reasons: an incoming event started runs. `reasons` has a line for each trigger of its type
	EventIgnored = "dev.penstock.event.ignored.v1" // Cause, Reasons: an incoming event started no run
	EventRefused = "dev.penstock.event.refused.v1" // Cause, Runs, Reasons: an incoming event was malformed or had an invalid source, or a trigger or run failed. `runs` lists the runs that did start

	DefinitionApplied     = "dev.penstock.definition.applied.v1"     // By, Definitions, Commit, Author, Warnings: definitions were activated. `warnings` lists the safeguards that the change weakens
	DefinitionRemoved     = "dev.penstock.definition.removed.v1"     // By, Definitions, Commit, Author, Warnings: definitions were removed. Runs that have already started still use them
	DefinitionRefused     = "dev.penstock.definition.refused.v1"     // By, Reasons, Commit, Author: documents were rejected, with one problem per line. The previous versions stay active. A watched source is reported once per change
	DefinitionRecovered   = "dev.penstock.definition.recovered.v1"   // By, Commit, Author: a rejected or unreachable source has recovered
	DefinitionUnreachable = "dev.penstock.definition.unreachable.v1" // By, Reason, Commit: a source cannot be read. Its definitions stay active

	StoreFrozen    = "dev.penstock.store.frozen.v1"    // By, Reason: a stream is rejecting writes because of its disk or cluster. Acknowledged data is safe; the engine is not ready
	StoreRecovered = "dev.penstock.store.recovered.v1" // By: the stream is accepting writes again

	PartitionStopped = "dev.penstock.partition.stopped.v1" // Reason: a partition stopped because its records are damaged or from a newer version
	PartitionResumed = "dev.penstock.partition.resumed.v1" // By, Reason, Reasons, Runs: an administrator resumed a partition. `reasons` describes what was lost, and `runs` lists the affected runs
	ClockStepped     = "dev.penstock.clock.stepped.v1"     // Reason: a clock jumped by more than 30 seconds. Timers are suspended until it is correct again or a user accepts it

	Notification          = "dev.penstock.notification.v1"           // State, Outcome, Channel, Text, Standard, Reason, Roles, Content, Missing, Environments, Deadline, Why: a `notify` rule matched, or a channel's own filter selected the run. For a repeated notification, `reason` is "reminder" or "escalated to" the role in `roles`
	NotificationCollected = "dev.penstock.notification.collected.v1" // State, Outcome, Channel: a `notify` rule matched, and the notification was added to its channel's digest
	NotificationFailed    = "dev.penstock.notification.failed.v1"    // State, Channel, Error: a notification could not be rendered or delivered. The run does not wait for it
)

// ScheduleFired is the type of the event that a scheduled trigger's expressions see.
// Its data has "at", the scheduled time, and "head", the commit of the workflow's
// file if it has one. It appears only in records.
const ScheduleFired = "dev.penstock.schedule.fired.v1"

// Reminder is the Reason of a Notification that repeats an earlier one.
const Reminder = "reminder"

// Types returns every event type that Penstock emits, in documentation order.
func Types() []string {
	return []string{RunStarted, RunFinished, RunHeld, RunAuthors, RunPaused, RunResumed, RunRetried, RunPaged, RunHeard, RunEmitted,
		ChildStarted, MemberLeft, KeyQueued, KeyGranted, KeyReleased, StateEntered, StateLeft, TaskQueued, TaskStarted, TaskFinished,
		TaskRetrying, TaskRefused, GateEvaluated, ApprovalRequested, ApprovalDecided, ApprovalRefused, ApprovalStale, ApprovalReminded, ApprovalEscalated, ApprovalClosed,
		CommandRefused, EnvironmentGranted, EnvironmentQueued, EnvironmentDeployed, EnvironmentReleased,
		EnvironmentClosed, EnvironmentOpened, EnvironmentHeld, EnvironmentUnheld, GlassBroken, GlassReviewed, GlassReminded, DeploymentStep,
		DeploymentJudged, EffectUndone, DeploymentSkipped, DeploymentWarning, ArtifactMarked, ArtifactUnmarked, FlagChanged, EventMatched,
		EventIgnored, EventRefused,
		DefinitionApplied, DefinitionRemoved, DefinitionRefused, DefinitionRecovered, DefinitionUnreachable,
		StoreFrozen, StoreRecovered,
		PartitionStopped, PartitionResumed, ClockStepped,
		Notification, NotificationCollected, NotificationFailed}
}

// ShortType returns a type without its prefix and version, such as "run.started".
func ShortType(typ string) string {
	return strings.TrimSuffix(strings.TrimPrefix(typ, TypePrefix), ".v1")
}

// Happening is the data of every event that Penstock emits. The event type
// determines which fields are set. The table in docs/events.md is generated from the
// field comments.
type Happening struct {
	Run      string `json:"run,omitempty"`      // ID of the run
	Workflow string `json:"workflow,omitempty"` // name of the run's workflow
	Title    string `json:"title,omitempty"`    // title of the run
	Record   int64  `json:"record,omitempty"`   // number of the record

	State      string         `json:"state,omitempty"`      // a state, or `state.branch`
	Visit      int            `json:"visit,omitempty"`      // visit number of the state, starting at 1
	To         string         `json:"to,omitempty"`         // the next state, or the user that a decision is delegated to
	Outcome    string         `json:"outcome,omitempty"`    // outcome of the run, state, task or approval
	Kind       string         `json:"kind,omitempty"`       // kind of the task
	Attempt    int            `json:"attempt,omitempty"`    // attempt number, starting at 1
	Worker     string         `json:"worker,omitempty"`     // ID of the worker process
	Inputs     map[string]any `json:"inputs,omitempty"`     // inputs of the run or of an approval, with defaults
	Outputs    map[string]any `json:"outputs,omitempty"`    // outputs by name; for a parallel state, by branch
	Error      *TaskError     `json:"error,omitempty"`      // the error: a stable `code`, a human-readable `message`, `retryable` and `retryAfterMs`
	DurationMs int64          `json:"durationMs,omitempty"` // duration of the run or attempt, in milliseconds
	At         *time.Time     `json:"at,omitempty"`         // when a retry starts or a deferred approval takes effect

	RequestedBy string     `json:"requestedBy,omitempty"` // who started the run: a user, or `event:PUBLISHER`
	Authors     []string   `json:"authors,omitempty"`     // authors of the change: users, or `git:E-MAIL`
	By          string     `json:"by,omitempty"`          // the authenticated user who acted, a definition source, or a stream
	Roles       []string   `json:"roles,omitempty"`       // the user's roles, or the roles that are notified
	Decision    string     `json:"decision,omitempty"`    // the decision on an approval
	Comment     string     `json:"comment,omitempty"`     // the user's comment
	Reason      string     `json:"reason,omitempty"`      // human-readable reason
	Reasons     []string   `json:"reasons,omitempty"`     // human-readable reasons, one per line
	Warnings    []string   `json:"warnings,omitempty"`    // human-readable warnings
	Missing     []string   `json:"missing,omitempty"`     // what an approval still needs
	Content     string     `json:"content,omitempty"`     // digest of the content being approved; a decision must include it
	Deadline    *time.Time `json:"deadline,omitempty"`    // when the wait, approval or hold ends
	ReviewBy    *time.Time `json:"reviewBy,omitempty"`    // deadline for another user's review

	Environment  string   `json:"environment,omitempty"`  // name of the environment
	Environments []string `json:"environments,omitempty"` // the environments whose rules apply
	Grant        int64    `json:"grant,omitempty"`        // grant number of the lock. It only increases, and targets reject lower numbers
	Artifact     string   `json:"artifact,omitempty"`     // the deployed artifact: the digest of a file, or an image, name@sha256:…
	URL          string   `json:"url,omitempty"`          // URL of the application, if the target has one
	Key          string   `json:"key,omitempty"`          // concurrency key
	Flag         string   `json:"flag,omitempty"`         // name of the flag
	Share        *int     `json:"share,omitempty"`        // percentage of users who get the flag
	Child        string   `json:"child,omitempty"`        // ID of the child run

	Redeploy string `json:"redeploy,omitempty"` // `rollback` or `restart`

	Cause       *Cause   `json:"cause,omitempty"`       // `id`, `source` and `type` of the incoming event; empty if it could not be parsed. `depth` is the number of runs in the chain of emitted events that led to it
	Runs        []string `json:"runs,omitempty"`        // IDs of runs
	Definitions []string `json:"definitions,omitempty"` // kind, name and digest of each definition
	Commit      string   `json:"commit,omitempty"`      // newest commit of the definition repository
	Author      string   `json:"author,omitempty"`      // email address of that commit's author
	Data        any      `json:"data,omitempty"`        // data of the event that the run emitted
	Channel     string   `json:"channel,omitempty"`     // name of the channel
	Text        string   `json:"text,omitempty"`        // human-readable message

	Seats    []SeatView `json:"seats,omitempty"`    // the quorum: each `role`, the `count` of approvals it needs, and how many are `taken`
	Closure  *Closure   `json:"closure,omitempty"`  // why the environment is closed: `kind` (freeze, hold, window or invalid), `by` and `reason`
	Standard bool       `json:"standard,omitempty"` // the notification has the standard status text, not text from a template, digest or override reminder

	Comparisons []Comparison `json:"comparisons,omitempty"` // the statistical comparisons of an analysis: each `metric`, its `verdict`, and the counts of both versions

	Why []WaitReason `json:"why,omitempty"` // what the run waits for, as in `penstock why RUN -o json`, truncated to 8 KiB
}

// Cause identifies the event that triggered something.
type Cause struct {
	ID     string `json:"id"`
	Source string `json:"source"`
	Type   string `json:"type"`
	// Depth is the number of runs in the chain of emitted events that led to this event.
	Depth int `json:"depth,omitempty"`
	// Connection is the connection that delivered a comment command, whose run is requested
	// by the commenter.
	Connection string `json:"connection,omitempty"`
}

// DecodeHappening decodes the data of an event that Penstock emitted.
func DecodeHappening(e *Event) (*Happening, error) {
	var h Happening
	if err := json.Unmarshal(e.Data, &h); err != nil {
		return nil, err
	}
	return &h, nil
}
