package events

import (
	"encoding/json"
	"strings"
	"time"
)

// TypePrefix begins the type of every event that Penstock emits; the type
// ends in ".v1". Types are stable: fields of their data are added, never
// renamed, and what cannot be said so becomes ".v2" beside it.
const TypePrefix = "dev.penstock."

// Types of the events that Penstock emits. Their data is a Happening. Each
// comment names its fields beside Run, Workflow, Title and Record, and says
// what has happened. The table in docs/events.md is made of these comments.
const (
	RunStarted  = "dev.penstock.run.started.v1"  // Inputs, RequestedBy, Cause, Redeploy, Environment, Reason: a run has started. A rollback or restart has `redeploy`, `environment` and `reason`
	RunFinished = "dev.penstock.run.finished.v1" // State, Outcome, Error, Text, DurationMs: a run has ended, `finally` included: succeeded, failed, rejected, expired, cancelled or superseded. `text` is the `message` of the final state
	RunHeld     = "dev.penstock.run.held.v1"     // State, Outcome, Reason: a condition cannot be evaluated, or the next step would violate an invariant. The run waits for a new input or a retry
	RunAuthors  = "dev.penstock.run.authors.v1"  // Authors, Reason: who wrote the change, if known
	RunPaused   = "dev.penstock.run.paused.v1"   // State, By, Reason: a person paused the run. Running tasks finish
	RunResumed  = "dev.penstock.run.resumed.v1"  // State, By, Reason: a person let it continue
	RunRetried  = "dev.penstock.run.retried.v1"  // State, To, By, Reason: a person restarted an ended or held run. It enters `to` when its work has stopped and it has its concurrency key
	RunPaged    = "dev.penstock.run.paged.v1"    // State, Outcome, Roles: a run has reached a final state with `page`

	RunHeard     = "dev.penstock.run.heard.v1"     // State, To, Cause, Reason: an event arrived that the state listens for. With a `reason` it changes nothing
	RunEmitted   = "dev.penstock.run.emitted.v1"   // State, Visit, Cause, Data: a state has sent an event. `cause` is its id, source and type
	ChildStarted = "dev.penstock.child.started.v1" // State, Kind, Child: the run waits for another run. `kind` is workflow
	MemberLeft   = "dev.penstock.member.left.v1"   // State, Environment, Reason: a member of `forEach` was skipped, because its environment is closed

	KeyQueued   = "dev.penstock.key.queued.v1"   // State, Key: the run waits for a concurrency key
	KeyGranted  = "dev.penstock.key.granted.v1"  // State, Key, Grant: the run has the key
	KeyReleased = "dev.penstock.key.released.v1" // Key, Grant: the run has returned the key

	StateEntered = "dev.penstock.state.entered.v1" // State, Visit, Kind: a state was entered. With `kind`, its task is queued too
	StateLeft    = "dev.penstock.state.left.v1"    // State, Visit, Outcome, To, Outputs, Error: a state was left. Without `to` the run ends there

	TaskQueued   = "dev.penstock.task.queued.v1"   // State, Kind, Attempt: an attempt waits for a worker, unless `state.entered` said so
	TaskStarted  = "dev.penstock.task.started.v1"  // State, Kind, Attempt, Worker: a worker has the attempt. Tasks that begin at once report it only after 2 seconds
	TaskFinished = "dev.penstock.task.finished.v1" // State, Kind, Attempt, Worker, Outcome, Outputs, Error, DurationMs: the last attempt has ended: succeeded, failed, timedOut, cancelled or inconclusive. Without `worker`, nobody took the task
	TaskRetrying = "dev.penstock.task.retrying.v1" // State, Kind, Attempt, Error, At, Reason: the next attempt begins at `at`. With `reason`, a worker was lost, and another one is asked what happened
	TaskRefused  = "dev.penstock.task.refused.v1"  // State, Worker, Reason: a worker's report came for an old attempt or too late

	GateEvaluated = "dev.penstock.gate.evaluated.v1" // State, Visit, Outcome, Reasons, Warnings: a gate has succeeded or failed. `reasons` are the lines that do not hold, `warnings` the `warn` lines that do

	ApprovalRequested = "dev.penstock.approval.requested.v1" // State, Visit, Environments, Missing, Content, Deadline: people are asked
	ApprovalDecided   = "dev.penstock.approval.decided.v1"   // State, Visit, Environments, By, Roles, Decision, Comment, Missing, Seats, At, To, Authors: a decision counts. `at` belongs to a deferred approval, `to` to a delegation
	ApprovalRefused   = "dev.penstock.approval.refused.v1"   // State, By, Decision, Comment, Reason: a decision does not count
	ApprovalStale     = "dev.penstock.approval.stale.v1"     // State, Visit, By, Decision, Reasons, Content: a decision lapsed, because what it approved has changed. `reasons` name each value, before and after
	ApprovalReminded  = "dev.penstock.approval.reminded.v1"  // State, Visit, Environments, Missing, Content, Deadline: people are reminded
	ApprovalEscalated = "dev.penstock.approval.escalated.v1" // State, Visit, Environments, By, Roles, Missing, Content, Deadline: `roles` are notified, after a time or because a person asked
	ApprovalClosed    = "dev.penstock.approval.closed.v1"    // State, Visit, Environments, Outcome, Reason: an approval is over: succeeded, rejected, expired or cancelled. With `reason` nobody had to decide

	CommandRefused = "dev.penstock.command.refused.v1" // State, Environment, By, Decision, Comment, Reason: a command was not allowed or came too late. Without `run`, somebody wanted to free an environment

	EnvironmentGranted  = "dev.penstock.environment.granted.v1"  // State, Environment, Grant: the run has the lock
	EnvironmentQueued   = "dev.penstock.environment.queued.v1"   // State, Environment: the run waits for the lock
	EnvironmentDeployed = "dev.penstock.environment.deployed.v1" // State, Environment, Grant, Artifact, URL: the artifact runs there
	EnvironmentReleased = "dev.penstock.environment.released.v1" // Environment, Grant, By, Reason: the lock is free. With `by` a person freed it
	EnvironmentClosed   = "dev.penstock.environment.closed.v1"   // State, Environment, Reason, Closure, Deadline: the run waits for a window, the end of a hold or a flag that is off, until `deadline` if that is known
	EnvironmentOpened   = "dev.penstock.environment.opened.v1"   // State, Environment: the environment lets the run in
	EnvironmentHeld     = "dev.penstock.environment.held.v1"     // Environment, By, Reason, Deadline: a person keeps new runs out
	EnvironmentUnheld   = "dev.penstock.environment.unheld.v1"   // Environment, By, Reason: a hold has ended. Without `by` its time was over
	GlassBroken         = "dev.penstock.glass.broken.v1"         // State, Environment, By, Roles, Reason, ReviewBy: a person let the run pass the rules, windows and holds
	GlassReviewed       = "dev.penstock.glass.reviewed.v1"       // State, Environment, By, Roles, Comment: another person has reviewed that
	GlassReminded       = "dev.penstock.glass.reminded.v1"       // State, Environment, By, Reason, ReviewBy: nobody has reviewed it in time. Repeated daily, also after the end of the run

	DeploymentStep   = "dev.penstock.deployment.step.v1"   // State, Environment, Reason: the next step of a deployment begins
	DeploymentJudged = "dev.penstock.deployment.judged.v1" // State, Environment, Outcome, Reasons: an analysis has succeeded, failed or is inconclusive. `reasons` are the metrics that decided
	EffectUndone     = "dev.penstock.effect.undone.v1"     // State, Environment, Artifact: the work of a state was undone. `artifact` runs again, if there was one

	DeploymentSkipped = "dev.penstock.deployment.skipped.v1" // State, Environment, Artifact, Reason: a deployment did not start, because a newer version is live or this one was rolled back
	DeploymentWarning = "dev.penstock.deployment.warning.v1" // State, Environment, Artifact, Reason: a deployment is a downgrade, or its commit cannot be ordered against the live one
	ArtifactMarked    = "dev.penstock.artifact.marked.v1"    // Artifact, Environments, By, Reason: a person marked a digest as bad. Without `environments`, the mark applies to all of them
	ArtifactUnmarked  = "dev.penstock.artifact.unmarked.v1"  // Artifact, Environments, By, Reason: a person cleared the marks that apply only to `environments`, or all marks

	FlagChanged = "dev.penstock.flag.changed.v1" // Flag, Environment, Share, By, Reason: a flag is given to another share of the users. With `by` a person switched it off or on

	EventMatched = "dev.penstock.event.matched.v1" // Cause, Runs, Reasons: an incoming event starts runs. `reasons` have a line for each trigger of its type
	EventIgnored = "dev.penstock.event.ignored.v1" // Cause, Reasons: an incoming event starts nothing
	EventRefused = "dev.penstock.event.refused.v1" // Cause, Runs, Reasons: an incoming event is malformed or has a wrong source, or a trigger or run failed. `runs` did start

	DefinitionApplied     = "dev.penstock.definition.applied.v1"     // By, Definitions, Commit, Author, Warnings: definitions are in force. `warnings` are what the change weakens
	DefinitionRemoved     = "dev.penstock.definition.removed.v1"     // By, Definitions, Commit, Author, Warnings: definitions are out of force, except for runs that have begun
	DefinitionRefused     = "dev.penstock.definition.refused.v1"     // By, Reasons, Commit, Author: documents have problems, one in a line. What was in force stays. A watched source is reported once for each change
	DefinitionRecovered   = "dev.penstock.definition.recovered.v1"   // By, Commit, Author: a refused or unreachable source is good again
	DefinitionUnreachable = "dev.penstock.definition.unreachable.v1" // By, Reason, Commit: a source cannot be read. What came from it stays in force

	StoreFrozen    = "dev.penstock.store.frozen.v1"    // By, Reason: a stream takes no writes, because of its disk or cluster. Acknowledged data is safe; the engine is not ready
	StoreRecovered = "dev.penstock.store.recovered.v1" // By: the stream takes writes again

	PartitionStopped = "dev.penstock.partition.stopped.v1" // Reason: a partition stops: its records are damaged or of a newer version
	PartitionResumed = "dev.penstock.partition.resumed.v1" // By, Reason, Reasons, Runs: an administrator let it continue. `reasons` say what is lost, of which `runs`
	ClockStepped     = "dev.penstock.clock.stepped.v1"     // Reason: a clock stepped by more than 30 seconds. Timers wait until it agrees or a person accepts it

	Notification          = "dev.penstock.notification.v1"           // State, Outcome, Channel, Text, Standard, Reason, Roles, Content, Missing, Environments, Deadline, Why: a rule under `notify` holds, or a channel is about the run. `reason` of a repeated one is "reminder" or "escalated to" a role
	NotificationCollected = "dev.penstock.notification.collected.v1" // State, Outcome, Channel: a rule under `notify` holds, and its channel gets a digest
	NotificationFailed    = "dev.penstock.notification.failed.v1"    // State, Channel, Error: a notification could not be made or delivered. The run does not wait for it
)

// ScheduleFired is the type of the event that a trigger's expressions see when
// its time has come: Data is {"at": the time, "head": commit of the workflow's
// file, where it has one}. It stands in records only.
const ScheduleFired = "dev.penstock.schedule.fired.v1"

// Reminder is the Reason of a Notification that tells again what was told before.
const Reminder = "reminder"

// Types lists every type of event that is emitted, in the order of the documentation.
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

// ShortType is a type without prefix and version: "run.started".
func ShortType(typ string) string {
	return strings.TrimSuffix(strings.TrimPrefix(typ, TypePrefix), ".v1")
}

// Happening is the data of every event that Penstock emits. The types say which
// fields are set. The table in docs/events.md is made of the comments.
type Happening struct {
	Run      string `json:"run,omitempty"`      // id of the run
	Workflow string `json:"workflow,omitempty"` // its workflow
	Title    string `json:"title,omitempty"`    // its title
	Record   int64  `json:"record,omitempty"`   // number of the record

	State      string         `json:"state,omitempty"`      // a state, or `state.branch`
	Visit      int            `json:"visit,omitempty"`      // how often the run has entered the state
	To         string         `json:"to,omitempty"`         // the next state, or a person
	Outcome    string         `json:"outcome,omitempty"`    // how it ended
	Kind       string         `json:"kind,omitempty"`       // kind of the task
	Attempt    int            `json:"attempt,omitempty"`    // number of the attempt, from 1
	Worker     string         `json:"worker,omitempty"`     // the worker's process
	Inputs     map[string]any `json:"inputs,omitempty"`     // inputs of the run, with defaults
	Outputs    map[string]any `json:"outputs,omitempty"`    // outputs by name, of a parallel state by branch
	Error      *TaskError     `json:"error,omitempty"`      // `code` is stable, `message` is for people; `retryable`, `retryAfterMs`
	DurationMs int64          `json:"durationMs,omitempty"` // of the run or attempt
	At         *time.Time     `json:"at,omitempty"`         // when something will begin or count

	RequestedBy string     `json:"requestedBy,omitempty"` // who started the run: a user, or `event:PUBLISHER`
	Authors     []string   `json:"authors,omitempty"`     // users, or `git:E-MAIL`
	By          string     `json:"by,omitempty"`          // who did it, as proved by the server; a source of definitions; a stream
	Roles       []string   `json:"roles,omitempty"`       // roles that the person has, or that are called
	Decision    string     `json:"decision,omitempty"`    // what was decided
	Comment     string     `json:"comment,omitempty"`     // what the person wrote
	Reason      string     `json:"reason,omitempty"`      // why, in words
	Reasons     []string   `json:"reasons,omitempty"`     // the same, line by line
	Warnings    []string   `json:"warnings,omitempty"`    // what deserves attention
	Missing     []string   `json:"missing,omitempty"`     // what an approval still needs, in words
	Content     string     `json:"content,omitempty"`     // digest of what is approved; a decision must name it
	Deadline    *time.Time `json:"deadline,omitempty"`    // until when it waits or lasts
	ReviewBy    *time.Time `json:"reviewBy,omitempty"`    // until when another person must review it

	Environment  string   `json:"environment,omitempty"`  // its name
	Environments []string `json:"environments,omitempty"` // those whose rules count
	Grant        int64    `json:"grant,omitempty"`        // number of the lock's grant. It only grows; targets refuse older ones
	Artifact     string   `json:"artifact,omitempty"`     // what is deployed: the digest of a file, or an image, name@sha256:…
	URL          string   `json:"url,omitempty"`          // address of the application, if the target has one
	Key          string   `json:"key,omitempty"`          // concurrency key
	Flag         string   `json:"flag,omitempty"`         // name of the flag
	Share        *int     `json:"share,omitempty"`        // percentage of the users who get the flag
	Child        string   `json:"child,omitempty"`        // id of the run that this one waits for

	Redeploy string `json:"redeploy,omitempty"` // `rollback` or `restart`

	Cause       *Cause   `json:"cause,omitempty"`       // `id`, `source` and `type` of the incoming event; empty if it could not be read. `depth`: how many runs have led to it by events of their own
	Runs        []string `json:"runs,omitempty"`        // ids of runs
	Definitions []string `json:"definitions,omitempty"` // kind, name and digest of each
	Commit      string   `json:"commit,omitempty"`      // newest commit of the repository of definitions
	Author      string   `json:"author,omitempty"`      // its author's e-mail address
	Data        any      `json:"data,omitempty"`        // of the event that the run has sent
	Channel     string   `json:"channel,omitempty"`     // its name
	Text        string   `json:"text,omitempty"`        // message for people

	Seats    []SeatView `json:"seats,omitempty"`    // the quorum: each `role`, the `count` of approvals it needs, and how many are `taken`
	Closure  *Closure   `json:"closure,omitempty"`  // why the environment is closed: `kind` (freeze, hold, window or invalid), `by` and `reason`
	Standard bool       `json:"standard,omitempty"` // the notification has the standard status text, not text from a template, digest or override reminder

	Why []WaitReason `json:"why,omitempty"` // what the run waits for, as in `penstock why RUN -o json`, cut to 8 KiB
}

// Cause names the event that something goes back to.
type Cause struct {
	ID     string `json:"id"`
	Source string `json:"source"`
	Type   string `json:"type"`
	// Depth is how many runs have led to this event by events that they sent.
	Depth int `json:"depth,omitempty"`
}

// DecodeHappening reads the data of an event that Penstock emitted.
func DecodeHappening(e *Event) (*Happening, error) {
	var h Happening
	if err := json.Unmarshal(e.Data, &h); err != nil {
		return nil, err
	}
	return &h, nil
}
