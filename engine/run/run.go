// Package run is the deterministic core of the engine. It decides what a workflow
// run does next:
//
//	Step(definitions, state, input) → transition
//
// The package uses no clock, I/O, goroutines, random numbers or map iteration order.
// Time arrives with the input and never decreases, and IDs are derived from the run.
// The same definitions, state and input always produce the same transition, so a run
// can be replayed from its records. Everything that explains or tests a workflow
// builds on this package.
//
// It guarantees the following:
//
//   - A state is left by the first transition whose outcome and condition match. A
//     condition that cannot be evaluated holds the run in that state; it counts as
//     neither true nor false.
//   - A task attempt is granted once: to the first worker that requests it or, if
//     workers may start without a grant, to the first that reports a result. A
//     report about an attempt that is not current changes nothing.
//   - A user fills one seat of a quorum. Late and duplicate decisions, decisions
//     on outdated content, and decisions by excluded or unauthorized users are
//     rejected, and the rejection is recorded with its reason.
//   - An environment's rules must pass before anything enters it, and again when
//     its lock is granted.
//   - Cancellation always completes: running tasks are told to stop, and are
//     abandoned after a timeout.
//   - An environment's lock is released when the work there has succeeded or was
//     undone. If the result is unknown, the lock is kept until a user unlocks it.
//     A released grant is never accepted again.
//   - A retried run keeps its ID, definition and results. Reports from before the
//     retry are never mistaken for reports about the new work.
//   - An unfinished run always waits for something that Why can name.
//
// docs/semantics.md lists the rules, each with a transcript that demonstrates it.
// The code is organized as follows:
//
//   - state.go defines the stored state, and size.go limits its size.
//   - step.go dispatches inputs, flow.go moves between states, and invariant.go
//     checks transitions. task.go handles attempts, stale.go outdated reports,
//     pool.go worker pools, secret.go secret inputs, and effects.go the work that
//     can be undone.
//   - kind.go defines the hooks of a state kind. body.go, parallel.go, foreach.go,
//     approval.go, wait.go, emit.go, compensate.go and final.go implement the
//     kinds, and tolerance.go optional branches and minSuccesses.
//   - rollout.go, analysis.go and metric_watch.go implement staged deployments,
//     release.go flag releases, and child.go child runs.
//   - lock.go, environment_entry.go, rules.go and breakglass.go handle
//     environments, environment_snapshot.go the definition that a task started
//     with, and rule_timer.go rules that depend on the time. claim.go releases and
//     keeps locks, and key.go handles concurrency keys.
//   - order.go, candidates.go, admission.go and outdated.go order deployments
//     against the live version. report.go, named.go and checks.go report them to
//     the environment.
//   - redeploy.go, redeploy_plan.go and preempt.go implement rollbacks and
//     restarts.
//   - decide.go, approval_revoke.go, content.go and remind.go handle approval
//     decisions. authors*.go and users.go identify the users involved.
//   - pause.go, cancel.go and retry.go handle commands, signal.go events, and
//     notify.go and notify_channel.go notifications.
//   - scope.go and deployed.go define what expressions can read, and failed_rule.go
//     describes those that cannot be evaluated.
//   - why*.go explain what a run waits for, and wait_kind.go classifies it. view.go
//     and brief.go build the API views, and verify.go audits records.
//   - signatures.go decides which signatures and attestations are trusted.
//   - probe.go and probe_clauses.go evaluate changed rules against recorded runs.
package run

import (
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Definitions holds the definitions that a step uses: the workflow and task kinds
// that the run started with, and the active catalog (Now), which supplies
// environments, roles and channels.
type Definitions struct {
	Workflow *workflows.Workflow
	Kinds    map[string]*workflows.TaskKind
	Now      *workflows.Catalog
	// Pinned is the catalog that the run was started with. A rollback reads the
	// approvals of the original run's parents from it.
	Pinned *workflows.Catalog

	original *workflows.Workflow // the workflow that Workflow was derived from; see For
}

// Transition is the result of a step. If Record is false, nothing changed and
// nothing needs to be stored: the input was a duplicate or referred to something
// unknown.
type Transition struct {
	Record    bool
	Answer    record.Answer
	At        int64 // for a duplicate input: the version of the record that holds the original Answer
	Decisions []record.Decision
	Events    []record.Emitted
	Tasks     []*events.Task
	State     *State
}

// CoreVersion is the version of the core's decisions. It increases with every
// change that makes the same definitions, state and input produce a different
// transition. Rewording a message does not count: a replay tells wording apart
// from decisions (see record.Compare). A record written by another version may replay differently
// without being damaged.
const CoreVersion = 18

// coreVersionResults is the first core version whose runs expose run.error and their
// approvers.
const coreVersionResults = 6

// coreVersionSources is the first core version whose runs record the source of each
// artifact that they build.
const coreVersionSources = 7

// coreVersionLiveWatch is the first core version whose runs watch the live versions
// while they wait.
const coreVersionLiveWatch = 13

// Timeouts and limits that definitions cannot configure.
const (
	Heartbeat                = 5 * time.Second  // how often workers send heartbeats
	HeartbeatTimeout         = 20 * time.Second // a worker is considered lost after this long without a heartbeat
	cancelTimeout            = 60 * time.Second // a canceled task that has not stopped by then is abandoned
	commandDedupWindow       = 15 * time.Minute // how long a command ID is kept to detect retries; no command is valid for longer
	defaultBackoff           = 2 * time.Second
	defaultMaxBackoff        = 5 * time.Minute
	workerLostAttempts       = 3              // default number of attempts for a repeatable task whose workers are lost
	maxRetryAfter            = 24 * time.Hour // upper limit on the retry delay that a worker can request
	maxWorkerStops           = 10             // maximum attempts that are not counted because their worker was stopped; ends tasks that outlive every worker
	legacyNotifyAttempts     = 5              // attempts per notification in runs that started before core version 5
	maxNotifyAttempts        = 40             // attempts per notification within notifyRetryWindow
	notifyRetryWindow        = 24 * time.Hour // how long a notification is retried
	slowNotifyThreshold      = time.Minute    // a notification that waits longer for a worker is reported as delayed
	maxStatusChecks          = 5              // maximum number of status checks for a lost attempt
	notifyStartTimeout       = time.Hour      // a notification fails if no worker has taken it by then
	maxStatesPerStep         = 200            // maximum states entered in one step; more indicates a loop that never waits
	maxRecentCommands        = 400            // user commands kept to detect retries
	maxRecentCommandsPerUser = 100            // user commands kept per user to detect retries
	maxDecisions             = 100            // decisions kept per approval; exceeded only if they are all from different users
	maxEndedAttempts         = 32             // finished attempts kept to detect duplicate results
	maxPathVisits            = 32             // visits kept in the state, besides each state's latest; the records have all of them
	maxGivenApprovals        = 20             // completed approvals kept per state
)
