package events

import "time"

// Kinds of wait, the values of WaitReason.What.
const (
	WaitAnalysis    = "analysis"    // a canary is being analyzed
	WaitApproval    = "approval"    // an approval is open
	WaitChild       = "child"       // a child run is in progress
	WaitClaim       = "claim"       // the run keeps a lock for an unfinished deployment
	WaitEnvironment = "environment" // an environment is being checked or no longer exists
	WaitEvent       = "event"       // an event has not arrived
	WaitHeld        = "held"        // a condition cannot be evaluated, or a rollout is on hold
	WaitKey         = "key"         // another run has the concurrency key
	WaitLock        = "lock"        // another run has the environment's lock
	WaitPaused      = "paused"      // a user paused the run
	WaitPeople      = "people"      // approval will be requested when the environment opens
	WaitPool        = "pool"        // the worker pool may not run the task
	WaitPromotion   = "promotion"   // the artifact has not passed an earlier environment
	WaitRule        = "rule"        // a rule of the environment fails
	WaitTask        = "task"        // a task is running
	WaitTimer       = "timer"       // a delay has not elapsed
	WaitUndo        = "undo"        // a deployment is being rolled back
	WaitWindow      = "window"      // the environment is closed
	WaitWorker      = "worker"      // no worker has picked up the task
)

// WaitKinds returns every value of WaitReason.What.
func WaitKinds() []string {
	return []string{WaitAnalysis, WaitApproval, WaitChild, WaitClaim, WaitEnvironment, WaitEvent, WaitHeld, WaitKey, WaitLock, WaitPaused,
		WaitPeople, WaitPool, WaitPromotion, WaitRule, WaitTask, WaitTimer, WaitUndo, WaitWindow, WaitWorker}
}

// Special cases of a kind of wait, the values of WaitReason.Code.
const (
	WaitCodeBlocked         = "blocked"         // approval: not requested, because a rule fails that no approver can change
	WaitCodeStarting        = "starting"        // child: the child run does not exist yet; timer: the task starts after others in its state
	WaitCodeStopping        = "stopping"        // child, task: it was asked to stop
	WaitCodeUndefined       = "undefined"       // environment: its definition was removed
	WaitCodeCannotStart     = "cannotStart"     // held: the state's settings cannot be evaluated
	WaitCodeEventError      = "eventError"      // held: the condition on a received event cannot be evaluated
	WaitCodeTransitionError = "transitionError" // held: the condition of a transition cannot be evaluated
	WaitCodeInvariant       = "invariant"       // held: an invariant forbids the transition or cannot be evaluated
	WaitCodeFlagOff         = "flagOff"         // held: the feature flag that is being released is turned off
	WaitCodeStepDelayed     = "stepDelayed"     // held, analysis: the next rollout step cannot start yet
	WaitCodeCleared         = "cleared"         // pool, promotion, rule: the obstacle is gone and the run is about to continue
	WaitCodeRechecking      = "rechecking"      // promotion: it is being checked again
	WaitCodeRecovering      = "recovering"      // task: a worker is checking the result of a lost attempt
	WaitCodeFlagUpdate      = "flagUpdate"      // task: a feature flag is being changed
	WaitCodeFlagRestore     = "flagRestore"     // task: a feature flag is being restored
	WaitCodeRetry           = "retry"           // timer: a failed task will be retried
	WaitCodeWave            = "wave"            // timer: the next wave of a forEach state will start
	WaitCodeUntrustedKey    = "untrustedKey"    // worker: the online workers do not trust the engine's signing key
)

// WaitReason is one thing that a run is waiting for. Programs should read its
// typed fields: the wording of the summary and other sentences can change.
type WaitReason struct {
	State string `json:"state"` // path of the state that is waiting
	// What is the kind of wait: analysis, approval, child, claim, environment, event,
	// held, key, lock, paused, people, pool, promotion, rule, task, timer, undo, window
	// or worker.
	What    string     `json:"what"`
	Summary string     `json:"summary"`           // the reason on one line, for display
	Rule    string     `json:"rule,omitempty"`    // the expression or quorum that must be satisfied
	Missing []string   `json:"missing,omitempty"` // the requirements that are not met yet, for display
	Have    []string   `json:"have,omitempty"`    // the decisions so far, for display
	Can     []string   `json:"can,omitempty"`     // who can act, for display
	Cannot  []string   `json:"cannot,omitempty"`  // who cannot act and why, for display
	Since   *time.Time `json:"since,omitempty"`   // when the wait started
	Until   *time.Time `json:"until,omitempty"`   // when the wait ends or times out
	Content string     `json:"content,omitempty"` // digest of what is being approved; send it with the decision
	// Bound has the values that the content digest covers, abbreviated and keyed by
	// path. It is set only in responses to run.get and run.why.
	Bound        map[string]string `json:"bound,omitempty"`
	Environments []string          `json:"environments,omitempty"` // the environments that an approval is for
	Environment  string            `json:"environment,omitempty"`  // the environment that the wait is about
	Kind         string            `json:"kind,omitempty"`         // the kind of task
	Pool         string            `json:"pool,omitempty"`         // the task's worker pool
	Key          string            `json:"key,omitempty"`          // the concurrency key
	Run          string            `json:"run,omitempty"`          // ID of the child run
	Rules        []RuleReason      `json:"rules,omitempty"`        // the conditions involved, each with its evaluation
	Place        int               `json:"place,omitempty"`        // position in the queue for a lock or key; 1 is next
	Holder       string            `json:"holder,omitempty"`       // ID of the run that has the lock or key
	Workers      *int              `json:"workers,omitempty"`      // number of online workers that can run a queued task
	Next         []string          `json:"next,omitempty"`         // suggested commands
	Warnings     []string          `json:"warnings,omitempty"`     // what to consider before approving, such as a downgrade; the summary includes them
	// People lists every known user and group, and whether each can approve. It is
	// set only in responses to run.get and run.why.
	People []PersonView `json:"people,omitempty"`
	Seats  []SeatView   `json:"seats,omitempty"` // how many approvals the quorum needs from each role
	// Plans has the deployment plans that an approval is bound to. It is set only in
	// responses to run.get and run.why.
	Plans []PlanView `json:"plans,omitempty"`
	// Inputs has the values that an approver must provide. It is set only in responses
	// to run.get and run.why.
	Inputs []InputView `json:"inputs,omitempty"`
	// Values has the inputs that earlier approvers gave, which further approvals must match.
	Values map[string]any `json:"values,omitempty"`

	// Code identifies a special case of the kind: blocked, starting, stopping,
	// undefined, cannotStart, eventError, transitionError, invariant, flagOff,
	// stepDelayed, cleared, rechecking, recovering, flagUpdate, flagRestore, retry, wave
	// or untrustedKey. It is omitted in the ordinary case.
	Code        string       `json:"code,omitempty"`
	Reason      string       `json:"reason,omitempty"`      // the cause, such as an error or a user's comment, for display
	Notes       []string     `json:"notes,omitempty"`       // additional facts, for display; the summary includes them
	By          string       `json:"by,omitempty"`          // the user who paused the run
	Outcome     string       `json:"outcome,omitempty"`     // the outcome of the state that a held run cannot leave
	Worker      string       `json:"worker,omitempty"`      // the worker that is running the task
	Attempt     int          `json:"attempt,omitempty"`     // the attempt that is running or scheduled, starting at 1
	Progress    string       `json:"progress,omitempty"`    // the latest progress message from the worker
	Event       string       `json:"event,omitempty"`       // type of the expected event
	Workflow    string       `json:"workflow,omitempty"`    // workflow of the child run
	Wave        int          `json:"wave,omitempty"`        // the wave that has completed, starting at 1
	HolderSince *time.Time   `json:"holderSince,omitempty"` // when the holder acquired the lock or key
	RecheckAt   *time.Time   `json:"recheckAt,omitempty"`   // when rules that depend on the time are evaluated again
	Closure     *Closure     `json:"closure,omitempty"`     // why the environment is closed
	Rollout     *RolloutView `json:"rollout,omitempty"`     // the current step of a deployment or flag release
}

// RolloutView is the position of a deployment or flag release in its steps.
type RolloutView struct {
	Step    int          `json:"step"`           // the current step, starting at 1
	Steps   int          `json:"steps"`          // total number of steps
	Current RolloutStep  `json:"current"`        // what the current step does
	Next    *RolloutStep `json:"next,omitempty"` // what the following step does
}

// Actions of a rollout step, the values of RolloutStep.Action.
const (
	StepTraffic  = "traffic"  // send a percentage of the traffic to the new version
	StepUsers    = "users"    // turn a feature flag on for a percentage of users
	StepPause    = "pause"    // wait
	StepAnalyze  = "analyze"  // evaluate metrics
	StepApproval = "approval" // request an approval
)

// RolloutStep is one step of a deployment or flag release.
type RolloutStep struct {
	Action     string `json:"action"`               // traffic, users, pause, analyze or approval
	Percent    int    `json:"percent,omitempty"`    // percentage of the traffic or users
	DurationMs int64  `json:"durationMs,omitempty"` // length of a pause or analysis
	Quorum     string `json:"quorum,omitempty"`     // who must approve, for display
}

// Kinds of closure, the values of Closure.Kind.
const (
	ClosedByFreeze  = "freeze"  // a freeze is in effect
	ClosedByHold    = "hold"    // a user placed a hold
	ClosedByWindow  = "window"  // the time is outside the deployment windows
	ClosedByInvalid = "invalid" // the deployment windows cannot be read
)

// Closure is the reason that an environment does not accept deployments.
type Closure struct {
	Kind   string `json:"kind"`             // freeze, hold, window or invalid
	By     string `json:"by,omitempty"`     // the user who placed the hold
	Reason string `json:"reason,omitempty"` // the reason given for the freeze or hold, the schedule of the windows, or the error
}
