package run

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/sequential"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/wire"
)

// Phases of a run.
const (
	phaseRunning = "running"
	phaseFinally = "finally" // the outcome is decided and the finally tasks are running
	phaseDone    = "done"
)

// State is the complete state of a run after a record. Times are Unix milliseconds,
// or 0 if unset. The state is stored in every record, so it must stay small: large
// values are stored by reference.
type State struct {
	ID          string                   `json:"id"`
	Workflow    string                   `json:"wf"`
	Def         string                   `json:"def"`              // digest of the workflow
	Catalog     string                   `json:"start"`            // digest of the catalog that the run started with
	Origin      *events.Origin           `json:"origin,omitempty"` // where the workflow came from, if known
	Title       string                   `json:"title"`
	Labels      map[string]string        `json:"labels,omitempty"`
	Inputs      record.Values            `json:"inputs,omitempty"`
	RequestedBy string                   `json:"by"`
	Cause       *events.Cause            `json:"cause,omitempty"`
	Authors     []string                 `json:"authors,omitempty"`
	AuthorsSet  bool                     `json:"authorsSet,omitempty"` // whether the authors of the change have been reported
	AuthorsOf   string                   `json:"authorsOf,omitempty"`  // how the authors were determined, if that needs explaining
	Unsaid      map[string]string        `json:"unsaid,omitempty"`     // by task path: why the build could not determine its authors
	People      map[string][]string      `json:"people,omitempty"`     // identities of the users involved in the run, by the user name that they had
	Starter     []string                 `json:"starter,omitempty"`    // other names that RequestedBy has had since the run started
	Groups      map[string][]string      `json:"groups,omitempty"`     // by user: login groups at the time of their last decision
	Subject     string                   `json:"subject,omitempty"`    // subject line of the change, as reported by the build
	Source      record.Source            `json:"source,omitzero"`      // the source that was built, as reported by the build
	Ran         map[string]record.Source `json:"ran,omitempty"`        // by environment: the source that was live when the run started

	// HistorySkipped means that a build for a first deployment was not asked for the
	// authors of the whole history, because nothing needed them then.
	HistorySkipped bool `json:"historySkipped,omitempty"`

	Opener     *record.Account                  `json:"opener,omitempty"`     // the account that opened the pull request, which is one of Authors
	Identified map[string]record.Identification `json:"identified,omitempty"` // by canonical identity: who an author is whom Roles does not list
	Declared   []string                         `json:"declared,omitempty"`   // canonical identities of authors that a user has accounted for in this run

	Ranges      []record.CommitRange `json:"ranges,omitempty"`      // the commits that Authors covers; never modified in place
	Regressions []record.Regression  `json:"regressions,omitempty"` // environments that have lost commits since then

	RolledBackBy string                     `json:"rolledBackBy,omitempty"` // the user whose retry restores an older version; counts as the run's requester from then on
	Back         string                     `json:"back,omitempty"`         // text that describes the newer deployments that a retry would replace
	Beside       map[string][]record.Source `json:"beside,omitempty"`       // by environment: live sources from other repositories, in addition to Ran
	Built        map[string]record.Source   `json:"built,omitempty"`        // source by artifact digest; before core version 7, only those that differ from Source

	Beat      int64 `json:"beat"`      // heartbeat interval in milliseconds
	BeatLimit int64 `json:"beatLimit"` // heartbeat timeout in milliseconds
	StartedAt int64 `json:"t0"`
	EndedAt   int64 `json:"t1,omitempty"`
	Now       int64 `json:"t"` // time of the last record

	Phase    string                        `json:"phase"`
	Outcome  string                        `json:"outcome,omitempty"`
	Error    *events.TaskError             `json:"error,omitempty"`
	At       string                        `json:"at"`    // name of the current state
	Visit    int                           `json:"visit"` // 1-based visit number of the current state
	Visits   map[string]int                `json:"visits,omitempty"`
	Path     []Visited                     `json:"path,omitempty"`
	Values   record.Values                 `json:"values,omitempty"`   // outputs by state; for a parallel state, by branch within it
	Tasks    []*Task                       `json:"tasks,omitempty"`    // tasks of the current state, finally tasks and pending notifications
	Open     *Approval                     `json:"open,omitempty"`     // the pending approval
	Given    []*Approval                   `json:"given,omitempty"`    // completed approvals
	WakeAt   int64                         `json:"wakeAt,omitempty"`   // when the current wait ends
	LookAt   int64                         `json:"lookAt,omitempty"`   // when time-dependent rules are next evaluated
	Grants   map[string]int64              `json:"grants,omitempty"`   // by environment: grant number of the lock that the run holds
	Taken    map[string]int64              `json:"taken,omitempty"`    // by environment: the highest grant number that the run has accepted
	Kept     map[string]string             `json:"kept,omitempty"`     // by environment: why it stays locked, typically because its contents are unknown
	KeptFor  map[string]string             `json:"keptFor,omitempty"`  // by environment in Kept: the path of the task whose result is unknown, or ""
	HalfDone map[string]bool               `json:"halfDone,omitempty"` // by environment in Kept: only the effect of a run task is unknown, not the deployed version
	Put      map[string]*record.Deployment `json:"put,omitempty"`      // by environment: what the run deployed, until the lock is released
	There    map[string]*record.Deployment `json:"there,omitempty"`    // by environment: what was deployed when the lock was granted
	Held     *Held                         `json:"held,omitempty"`     // set if a transition or rule could not be evaluated
	Message  string                        `json:"message,omitempty"`  // one-line message of the final state
	Cancel   *Cancelled                    `json:"cancel,omitempty"`
	Paused   *Cancelled                    `json:"paused,omitempty"`   // who paused the run, when and why; nil if it is not paused
	Key      *Key                          `json:"key,omitempty"`      // the concurrency key
	Parent   *record.Parent                `json:"parent,omitempty"`   // the parent run, which waits for this one
	Outputs  record.Values                 `json:"outputs,omitempty"`  // outputs of the run, set on success
	Each     *Each                         `json:"each,omitempty"`     // progress of the current forEach state
	Effects  []*Effect                     `json:"effects,omitempty"`  // started work that may need to be undone, in order
	Undoing  *Undoing                      `json:"undoing,omitempty"`  // the compensation in progress
	Parts    int                           `json:"parts,omitempty"`    // number of undo and sample tasks created, used for their IDs
	Leaving  *Leaving                      `json:"leaving,omitempty"`  // a transition that is taken once all work has stopped
	Over     *Over                         `json:"over,omitempty"`     // result of a finished state that the paused run has not left yet
	Winner   string                        `json:"winner,omitempty"`   // the deciding branch of a parallel state with join any or race
	Listen   []string                      `json:"listen,omitempty"`   // event types that the run listens for; a trailing * matches any suffix
	Doors    map[string]*Door              `json:"doors,omitempty"`    // last reported status of each environment that the run wants to enter
	Heard    map[string]int64              `json:"heard,omitempty"`    // by environment: sequence number of its latest status report
	Off      map[string]string             `json:"off,omitempty"`      // by flag and environment that the run releases to: who turned the flag off, and why
	Glass    map[string]*Cancelled         `json:"glass,omitempty"`    // by environment: the active emergency override and who used it
	Broken   []*Glass                      `json:"broken,omitempty"`   // all emergency overrides ever used for this run, with their reviews
	Anew     map[string]bool               `json:"anew,omitempty"`     // environments that stayed locked when the run ended; a retry must pass their entry checks again
	Undone   map[string][]string           `json:"undone,omitempty"`   // by environment: rolled-back artifacts, to be reported when the lock is released
	Proofs   map[string]*record.Proof      `json:"proofs,omitempty"`   // by environment and artifact: whether the artifact succeeded there
	Attested []map[string]any              `json:"attested,omitempty"` // attestations of the artifacts being released
	Outbox   []record.Send                 `json:"outbox,omitempty"`   // messages to other aggregates that await a response
	Sent     int64                         `json:"sent,omitempty"`     // number of messages sent, used for their IDs
	Seen     []Seen                        `json:"seen,omitempty"`     // recent commands, kept to detect retries
	Ended    []Ended                       `json:"ended,omitempty"`    // recently finished attempts, kept to detect duplicate results
	Told     []bool                        `json:"told,omitempty"`     // by notify rule: whether its condition was true when last evaluated
	Ends     int                           `json:"ends,omitempty"`     // how many times the run has finished, used for the IDs of finally tasks
	Notes    int                           `json:"notes,omitempty"`    // number of notification tasks created, used for their paths
	Later    []*Note                       `json:"later,omitempty"`    // notifications deferred until quiet hours end
	Untold   []Untold                      `json:"untold,omitempty"`   // channels whose last notification could not be delivered
	URL      string                        `json:"url,omitempty"`      // external URL of the server, if known
	Core     int                           `json:"core,omitempty"`     // core version that the run started with; 0 before version 5
	Slim     bool                          `json:"slim,omitempty"`     // whether large outputs that the workflow does not read are pruned from later records
	Quotes   bool                          `json:"quotes,omitempty"`   // whether notifications quote the lines that come from inputs
	Whole    map[string]int64              `json:"whole,omitempty"`    // by state whose outputs were pruned: version of the record that holds the full outputs

	RemindedAt int64 `json:"remindedAt,omitempty"` // when the last reminder to review an emergency override was sent

	Collected map[string]record.Values `json:"collected,omitempty"` // by approval state: the values that it collected; a rollback or restart has those of the original run

	Redeploy     *record.Redeploy                 `json:"redeploy,omitempty"`     // set for a rollback or restart
	KeptVotes    []*Approval                      `json:"keptVotes,omitempty"`    // for a restart: the approvals of the live deployment, until they are used
	EventAt      int64                            `json:"eventAt,omitempty"`      // the timestamp that the sender gave the event that started the run
	Retried      bool                             `json:"retried,omitempty"`      // a user retried the run or a parent, so its deployments are never outdated
	Ancestry     map[string]events.CommitAncestry `json:"ancestry,omitempty"`     // ancestry of the built commits, by commit
	LabelCommits map[string]string                `json:"labelCommits,omitempty"` // by image digest: the unverified commit in the image's label; see record.Artifact.LabelCommit
	Reads        map[string]record.Values         `json:"reads,omitempty"`        // the pinned results of deployed(), by environment name
	Orders       map[string]Order                 `json:"orders,omitempty"`       // by environment: how the run's deployments compare with the live version
	Tracked      map[string]Tracking              `json:"tracked,omitempty"`      // data kept for each environment whose lock the run holds
	Rechecks     map[string][]string              `json:"rechecks,omitempty"`     // by environment: keys of the promotion checks that were repeated when its lock was granted
	FailedChecks map[string][]string              `json:"failedChecks,omitempty"` // by environment: states that did not succeed after a deployment there
	Preempted    map[string]*record.Preemption    `json:"preempted,omitempty"`    // by environment: the rollback that is waiting for this run's lock
	Signatures   []events.Signature               `json:"signatures,omitempty"`   // what build and image tasks signed or found; never modified in place
}

// Visited is one visit to a state.
type Visited struct {
	State   string            `json:"s"`
	Visit   int               `json:"n"`
	In      int64             `json:"in"`
	Out     int64             `json:"out,omitempty"`
	Outcome string            `json:"o,omitempty"`
	Error   *events.TaskError `json:"e,omitempty"`

	Skips   int      `json:"skips,omitempty"`   // number of forEach members that were skipped
	Skipped []string `json:"skipped,omitempty"` // the first maxReportedSkips of them

	Failures  int                 `json:"failures,omitempty"`  // number of branches or members whose failure was tolerated
	Tolerated []events.FailedTask `json:"tolerated,omitempty"` // the first maxReportedFailures of them
}

// Task statuses.
const (
	taskAwaitingEnv      = "locked"  // waiting to enter its environment
	taskQueued           = "queued"  // published but not yet granted to a worker
	taskRunning          = "running" // granted to a worker
	taskBackoff          = "backoff" // failed; will be retried at RetryAt
	taskCancelling       = "cancelling"
	taskBetweenSteps     = "between"   // a rollout that is waiting to start its next step
	taskInPauseStep      = "pausing"   // a rollout in a pause step
	taskAnalyzing        = "analyzing" // a rollout in an analysis step
	taskAwaitingApproval = "asking"    // a rollout in an approval step
	taskUpdatingFlag     = "sharing"   // a flag release that awaits the response to a percentage change
	taskUndoing          = "undoing"   // a deployment that is being rolled back
	taskParked           = "paused"    // ready to be published, but the run is paused
	taskPoolDenied       = "barred"    // not permitted to run in its pool
	taskChildRunning     = "child"     // a child run in progress
	taskChildStopping    = "stopping"  // a child run that was told to stop
	taskDone             = "done"
)

// Task is one unit of work across all of its attempts.
type Task struct {
	ID       string            `json:"id"`   // ID of the current attempt
	Path     string            `json:"path"` // "build", "verify.test", "finally.1", "notify.3"
	Kind     string            `json:"kind"`
	Pool     string            `json:"pool"`
	Runs     string            `json:"runs"`
	Attempt  int               `json:"n"`
	Status   string            `json:"s"`
	Detached bool              `json:"detached,omitempty"` // a notification, which the run does not wait for
	Closing  bool              `json:"closing,omitempty"`  // a finally task, which runs after the outcome is decided
	Doubt    bool              `json:"doubt,omitempty"`    // for a finally task: its condition could not be evaluated
	Env      string            `json:"env,omitempty"`
	Before   string            `json:"before,omitempty"` // the entry check that blocks the task from requesting the lock
	Deploys  bool              `json:"deploys,omitempty"`
	Artifact string            `json:"artifact,omitempty"`
	Worker   string            `json:"worker,omitempty"`
	V        int64             `json:"v,omitempty"`     // version of the record in which the current attempt was granted
	Lost     string            `json:"lost,omitempty"`  // ID of the lost attempt whose status this attempt checks
	Asked    int               `json:"asked,omitempty"` // number of status checks for the lost attempt
	QueuedAt int64             `json:"q,omitempty"`
	BeganAt  int64             `json:"b,omitempty"`
	EndedAt  int64             `json:"e,omitempty"`
	StartBy  int64             `json:"startBy,omitempty"`
	RunBy    int64             `json:"runBy,omitempty"`
	RetryAt  int64             `json:"retryAt,omitempty"`
	GiveUpAt int64             `json:"giveUpAt,omitempty"` // when a canceled task is abandoned
	Outcome  string            `json:"o,omitempty"`
	Error    *events.TaskError `json:"err,omitempty"`
	With     record.Values     `json:"with,omitempty"`    // inputs of a notification or sample, which no definition contains
	Member   string            `json:"member,omitempty"`  // the forEach member that the task handles
	Of       string            `json:"of,omitempty"`      // path of the owning task: the deployment that is sampled, or the task that is undone
	Child    string            `json:"child,omitempty"`   // ID of the child run
	Roll     *Roll             `json:"roll,omitempty"`    // progress of a deployment with steps
	Part     int               `json:"part,omitempty"`    // for an undo or sample: its sequence number in the run
	Resumes  string            `json:"resumes,omitempty"` // path of the unfinished deployment that this one resumes
	Stops    int               `json:"stops,omitempty"`   // attempts that ended because their worker was stopped; they do not count toward the limit
	Lines    []int             `json:"lines,omitempty"`   // for each failed attempt: the 1-based retryOn entry that matched, or 0 if the retry policy applied
	Note     *Note             `json:"note,omitempty"`    // the notification that the task delivers
	Place    *Place            `json:"place,omitempty"`   // environment snapshot from the first attempt; moves to the task's effect if it has one

	Named    map[string]string `json:"named,omitempty"`    // the named artifacts that the task deploys; never modified in place
	Target   string            `json:"target,omitempty"`   // for a deployment: fingerprint of the environment's target; see TargetFingerprint
	Reported bool              `json:"reported,omitempty"` // the start was reported to the environment
	Served   bool              `json:"served,omitempty"`   // the environment was told that the deployment has served traffic

	KeepsLock bool `json:"keepsLock,omitempty"` // for a command: its keepLock input is true

	Object record.Values `json:"object,omitempty"` // the fields of Member, if it is an object; never modified in place
}

// Place is a snapshot of an environment's definition, taken when work in it started.
type Place struct {
	Target  record.Values     `json:"target,omitempty"`
	Config  record.Values     `json:"config,omitempty"`
	Secrets map[string]string `json:"secrets,omitempty"` // secret references by name, limited to those that the task requested

	SecretEnv map[string]string `json:"secretEnv,omitempty"` // references to the secrets that the application gets without a request
}

// Key is the status of a run's concurrency key.
type Key struct {
	Key   string `json:"key"`
	Grant int64  `json:"grant,omitempty"` // 0 while the run waits for the key
	Taken int64  `json:"taken,omitempty"` // highest grant number accepted
	Asked int64  `json:"asked,omitempty"` // how many times the run has started to wait for the key
	Then  string `json:"then,omitempty"`  // the state to enter when the key is granted
}

// Each is the progress of a forEach state.
type Each struct {
	Members    []string          `json:"members"`
	Next       int               `json:"next"`              // index of the first member that has not started
	Wave       int               `json:"wave"`              // 0-based index of the current wave
	WaveEnd    int               `json:"waveEnd"`           // index after the last member of the current wave
	Skipped    map[string]string `json:"skipped,omitempty"` // by member: why it was skipped
	Failed     int               `json:"failed,omitempty"`
	Asleep     bool              `json:"asleep,omitempty"`     // the state is waiting between two waves
	Error      *events.TaskError `json:"e,omitempty"`          // errors of the first failed members, or why there are no members
	Outcome    string            `json:"o,omitempty"`          // outcome of the first failed member
	Outdated   int               `json:"outdated,omitempty"`   // how many members were skipped as outdated
	Superseded *events.TaskError `json:"superseded,omitempty"` // why the first outdated member was skipped

	Objects map[string]record.Values `json:"objects,omitempty"` // by member: its fields, if the members are objects; never modified in place
}

// Effect is work that was granted to a worker and may have changed something.
type Effect struct {
	Path   string `json:"path"`
	State  string `json:"s"`
	Visit  int    `json:"n"`
	Member string `json:"member,omitempty"`
	Env    string `json:"env,omitempty"`
	// Status is "begun", "done" or "unknown". An effect is removed once it was undone or
	// is known to have changed nothing.
	Status   string             `json:"st"`
	Deploys  bool               `json:"deploys,omitempty"`
	Grant    int64              `json:"grant,omitempty"`    // grant number of the environment's lock when the work started
	Artifact string             `json:"artifact,omitempty"` // the deployed artifact
	Previous string             `json:"previous,omitempty"` // the artifact that the deployment replaced
	Before   *record.Deployment `json:"before,omitempty"`   // the environment's record of the replaced deployment
	Step     int                `json:"step,omitempty"`     // index of the rollout step reached
	Weight   int                `json:"weight,omitempty"`   // current percentage of the traffic
	Beside   bool               `json:"beside,omitempty"`   // the new version runs alongside the old one, without traffic
	Outputs  record.Values      `json:"outputs,omitempty"`
	Undo     int                `json:"undo,omitempty"`  // Task.Part of the task that undoes the effect
	Stuck    bool               `json:"stuck,omitempty"` // the undo failed
	Place    *Place             `json:"place,omitempty"` // snapshot of the environment

	Named         map[string]string `json:"named,omitempty"`         // the named artifacts that the effect deploys
	PreviousNamed map[string]string `json:"previousNamed,omitempty"` // all named artifacts that were live before

	Object record.Values `json:"object,omitempty"` // the fields of Member, if it is an object
}

// Undoing is a compensation in progress. Effects are undone in reverse order.
type Undoing struct {
	States []string          `json:"states,omitempty"` // the states whose effects are undone; if empty, all unfinished deployments
	Cancel bool              `json:"cancel,omitempty"` // triggered by cancellation; the run ends when it completes
	Error  *events.TaskError `json:"error,omitempty"`  // error of the failed undo
}

// Leaving is a transition, triggered by an event or a retry, that is taken once the
// state's work has stopped.
type Leaving struct {
	To    string       `json:"to"`
	Cause events.Cause `json:"cause"`        // the triggering event
	By    string       `json:"by,omitempty"` // the user who requested the retry
}

// Over is the result of a state that has finished but has not been left yet.
type Over struct {
	Outcome string            `json:"o"`
	Error   *events.TaskError `json:"e,omitempty"`
}

// Door is an environment's last reported status: whether it is open to deployments.
type Door struct {
	Asked   bool           `json:"asked,omitempty"` // the status was requested, and the response is pending
	Rules   bool           `json:"rules,omitempty"` // the status is unknown: rules block the run, which has subscribed only to definition changes
	Open    bool           `json:"open,omitempty"`
	Reason  string         `json:"why,omitempty"`
	Closure events.Closure `json:"closure,omitzero"` // why the environment is closed; older records have only Reason
	Until   int64          `json:"until,omitempty"`
	AtEnd   string         `json:"atEnd,omitempty"` // what happens to a deployment in progress when the window closes: hold or undo
}

// isClosed reports whether the environment has reported that it is closed.
func (d *Door) isClosed() bool { return d != nil && !d.Asked && !d.Rules && !d.Open }

// closure returns the reason that the environment is closed.
func (d *Door) closure() events.Closure {
	if d.Closure.Kind == "" {
		return record.DecodeClosure(d.Reason)
	}
	return d.Closure
}

// Roll is the progress of a deployment with steps.
type Roll struct {
	Step    int                `json:"step"`            // index of the current step
	Going   bool               `json:"going,omitempty"` // the current step has started
	Until   int64              `json:"until,omitempty"` // when the pause or analysis ends
	Began   int64              `json:"began,omitempty"` // when the analysis started
	Metrics map[string]*Metric `json:"metrics,omitempty"`
	Stopped int64              `json:"stopped,omitempty"` // when the step's timer was suspended because the run is paused or the flag is off
	Late    bool               `json:"late,omitempty"`    // the analysis period is over, but a sample is still pending
	Verdict string             `json:"verdict,omitempty"` // why the rollout was aborted
	Outcome string             `json:"o,omitempty"`       // the outcome to end with once the rollback completes
	Watch   *Watch             `json:"watch,omitempty"`   // samples of the watched metrics; set after the first weight step

	Tests map[string]sequential.Test `json:"tests,omitempty"` // the comparisons by metric, over all steps so far
}

// Watch holds the samples of the metrics that are evaluated throughout a rollout.
type Watch struct {
	Began   int64              `json:"began"`
	Metrics map[string]*Metric `json:"metrics"`
}

// Metric holds the samples and verdicts of one metric in an analysis.
type Metric struct {
	Samples  []float64 `json:"samples,omitempty"`  // the most recent values
	Baseline *float64  `json:"baseline,omitempty"` // the previous version's value in the latest sample
	Failed   int       `json:"failed,omitempty"`
	Neither  int       `json:"neither,omitempty"` // number of inconclusive samples
	Last     string    `json:"last,omitempty"`    // "pass", "fail" or "inconclusive"
	Why      string    `json:"why,omitempty"`     // why the latest sample was inconclusive
	NextAt   int64     `json:"next,omitempty"`
	Asked    int       `json:"asked,omitempty"`   // number of samples requested
	Cursor   string    `json:"cursor,omitempty"`  // where the latest sample ended, as its worker reported
	Partial  bool      `json:"partial,omitempty"` // a sample was rejected as incomplete, so there may be data

	Counts sequential.Counts `json:"counts,omitzero"` // for a comparison: the requests in this step
	Ms     int64             `json:"ms,omitempty"`    // for a comparison: the time that Counts covers
	Until  int64             `json:"until,omitempty"` // for a comparison: the milliseconds into the step at which the latest sample ended
}

// Approval is an approval request and the decisions made on it.
type Approval struct {
	State    string     `json:"s"`
	Visit    int        `json:"n"`
	Implicit bool       `json:"implicit,omitempty"` // required by an environment's rules rather than by an approval state
	Again    bool       `json:"again,omitempty"`    // reopened on entering the environment, because approvers are no longer eligible
	Envs     []string   `json:"envs,omitempty"`
	Content  string     `json:"content"` // digest of the content being approved
	AskedAt  int64      `json:"t"`
	Expires  int64      `json:"expires,omitempty"`
	Said     []Decision `json:"said,omitempty"`

	// Of and the following fields identify the rollout step that requested the approval:
	// the path of the deployment, the 1-based step number, and the environment.
	Of   string `json:"of,omitempty"`
	Step int    `json:"step,omitempty"`
	Env  string `json:"env,omitempty"`

	Bound      map[string]string `json:"bound,omitempty"`      // abbreviated content by path, used to report what changed
	RemindAt   int64             `json:"remindAt,omitempty"`   // when the next reminder is due
	EscalateAt int64             `json:"escalateAt,omitempty"` // when the approval is escalated
	Stale      bool              `json:"stale,omitempty"`      // for a completed approval: the approved content has since changed
	Unasked    bool              `json:"unasked,omitempty"`    // not requested yet, because rules that approvals cannot satisfy are failing
}

// guardsEntry reports whether the approval was opened to let a task enter an
// environment, rather than by the current state.
func (a *Approval) guardsEntry() bool { return a != nil && (a.Implicit || a.Again) }

// About returns the environments that the approval applies to.
func (a *Approval) About() []string {
	if a.Step > 0 {
		return []string{a.Env}
	}
	return a.Envs
}

// Decision is a user's decision on an approval, with the roles that they held at the
// time.
type Decision struct {
	ID       string   `json:"id"`
	User     string   `json:"u"`
	Roles    []string `json:"r,omitempty"`
	Decision string   `json:"d"`
	Comment  string   `json:"c,omitempty"`
	At       int64    `json:"t"`
	Via      string   `json:"via,omitempty"`

	As     string `json:"as,omitempty"`     // the user's name in Roles, if it differs from User
	Lapsed string `json:"lapsed,omitempty"` // why the decision was revoked: the user is no longer eligible

	To        string   `json:"to,omitempty"`        // for a delegation: the delegate
	For       []string `json:"for,omitempty"`       // the delegating users on whose behalf the decision was also made
	NotBefore int64    `json:"notBefore,omitempty"` // for a deferred approval: when it takes effect
	Content   string   `json:"content,omitempty"`   // digest of the content decided on; if empty, that of the approval
	Stale     bool     `json:"stale,omitempty"`     // the content has changed since the decision
	Kept      bool     `json:"kept,omitempty"`      // a restart inherited the decision from the live deployment

	Inputs record.Values `json:"inputs,omitempty"` // for an approval: the values of the approval's inputs, with defaults; never modified in place
}

// Held describes why a run is stuck in its state, such as an expression that cannot
// be evaluated or a violated invariant.
type Held struct {
	Reason  string      `json:"why"`
	Outcome string      `json:"o"`              // the outcome with which the state ended
	Rule    *FailedRule `json:"rule,omitempty"` // the expression that could not be evaluated; older records have only Reason
	Of      string      `json:"of,omitempty"`   // the cause: heldBegin, heldEvent or heldInvariant, or empty for a transition's condition
}

// Causes of a hold other than a transition's condition.
const (
	heldBegin     = "begin"     // the state cannot start; retried on every input
	heldEvent     = "event"     // an event's condition cannot be evaluated; the next event decides
	heldInvariant = "invariant" // an invariant forbids the transition
)

// Cancelled records who canceled a run, when and why. It also records pauses and
// emergency overrides.
type Cancelled struct {
	By      string `json:"by"`
	Reason  string `json:"why,omitempty"`
	At      int64  `json:"t"`
	Through bool   `json:"through,omitempty"` // all work has stopped, and the run continues from onCancel
	Last    bool   `json:"last,omitempty"`    // canceled again during onCancel, so the run ends
}

// Ended identifies an attempt whose result was accepted.
type Ended struct {
	Task   string `json:"id"`
	Worker string `json:"w"`
	V      int64  `json:"v"`
}

// Seen is a processed command and its response, kept to detect retries.
type Seen struct {
	ID     string        `json:"id"`
	Kind   string        `json:"k"` // the input kind
	By     string        `json:"by"`
	V      int64         `json:"v"`
	Until  int64         `json:"until"`
	Answer record.Answer `json:"a"`
}

// AppendJSON appends the same bytes as json.Marshal, but faster.
func (s *State) AppendJSON(b []byte) ([]byte, error)   { return wire.Append(b, s) }
func (v *Visited) AppendJSON(b []byte) ([]byte, error) { return wire.Append(b, v) }
func (t *Task) AppendJSON(b []byte) ([]byte, error)    { return wire.Append(b, t) }
func (e *Ended) AppendJSON(b []byte) ([]byte, error)   { return wire.Append(b, e) }

// Load decodes the state stored in a record.
func Load(p []byte) (*State, error) {
	var s State
	if err := json.Unmarshal(p, &s); err != nil {
		return nil, err
	}
	return &s, nil
}

// Done reports whether the run has ended, including its finally tasks.
func (s *State) Done() bool { return s.Phase == phaseDone }

// Idle reports whether the run has ended and has no pending notifications or
// outgoing messages.
func (s *State) Idle() bool {
	return s.Done() && len(s.Outbox)+len(s.Later) == 0 && !slices.ContainsFunc(s.Tasks, func(t *Task) bool { return t.Status != taskDone })
}

// clone returns a copy that a step can modify.
func (s *State) clone() *State {
	c := *s
	c.Visits = cloneMap(s.Visits)
	c.Grants = cloneMap(s.Grants)
	c.Taken = cloneMap(s.Taken)
	c.Kept, c.KeptFor, c.HalfDone = cloneMap(s.Kept), cloneMap(s.KeptFor), cloneMap(s.HalfDone)
	c.Put = cloneMap(s.Put)
	c.There = cloneMap(s.There)
	c.Path = slices.Clone(s.Path)
	c.Values, c.Whole = cloneMap(s.Values), cloneMap(s.Whole)
	c.Tasks = make([]*Task, len(s.Tasks))
	for i, t := range s.Tasks {
		c.Tasks[i] = new(*t)
	}
	if s.Open != nil {
		c.Open = new(*s.Open)
		c.Open.Said = slices.Clone(s.Open.Said)
	}
	c.Given = slices.Clone(s.Given) // completed approvals are immutable
	c.Outbox = slices.Clone(s.Outbox)
	c.Seen = slices.Clone(s.Seen)
	c.Ended = slices.Clone(s.Ended)
	c.Told, c.Untold, c.Later = slices.Clone(s.Told), slices.Clone(s.Untold), slices.Clone(s.Later) // deferred notes are immutable
	s.cloneProgress(&c)
	return &c
}

// cloneProgress deep-copies into c the remaining fields that a step modifies in
// place.
func (s *State) cloneProgress(c *State) {
	c.Heard, c.Off, c.Anew, c.Undone = cloneMap(s.Heard), cloneMap(s.Off), cloneMap(s.Anew), cloneMap(s.Undone)
	c.People, c.Unsaid, c.Built = cloneMap(s.People), cloneMap(s.Unsaid), cloneMap(s.Built)
	c.Groups, c.Ancestry, c.Reads, c.Orders = cloneMap(s.Groups), cloneMap(s.Ancestry), cloneMap(s.Reads), cloneMap(s.Orders)
	c.Tracked, c.Rechecks, c.FailedChecks, c.Preempted = cloneMap(s.Tracked), cloneMap(s.Rechecks), cloneMap(s.FailedChecks), cloneMap(s.Preempted)
	c.LabelCommits, c.Identified, c.Collected = cloneMap(s.LabelCommits), cloneMap(s.Identified), cloneMap(s.Collected)
	c.Doors, c.Proofs, c.Glass, c.Broken = cloneMap(s.Doors), cloneMap(s.Proofs), cloneMap(s.Glass), s.allOverrides()
	for name, d := range c.Doors {
		c.Doors[name] = new(*d)
	}
	if s.Key != nil {
		c.Key = new(*s.Key)
	}
	if s.Each != nil {
		c.Each = new(*s.Each)
		c.Each.Skipped = cloneMap(s.Each.Skipped)
	}
	c.Effects = make([]*Effect, len(s.Effects))
	for i, e := range s.Effects {
		c.Effects[i] = new(*e)
	}
	if s.Undoing != nil {
		c.Undoing = new(*s.Undoing)
	}
	for _, t := range c.Tasks {
		if t.Roll == nil {
			continue
		}
		t.Roll = new(*t.Roll)
		t.Roll.Metrics, t.Roll.Tests = cloneMetrics(t.Roll.Metrics), cloneMap(t.Roll.Tests)
		if w := t.Roll.Watch; w != nil {
			t.Roll.Watch = &Watch{w.Began, cloneMetrics(w.Metrics)}
		}
	}
}

func cloneMetrics(of map[string]*Metric) map[string]*Metric {
	c := cloneMap(of)
	for name, m := range c {
		c[name] = new(*m)
		c[name].Samples = slices.Clone(m.Samples)
	}
	return c
}

// cloneMap copies a map. It returns nil for an empty map, to match a state that was
// stored and loaded.
func cloneMap[M ~map[string]V, V any](m M) M {
	if len(m) == 0 {
		return nil
	}
	return maps.Clone(m)
}

// setEntry sets a map entry, allocating the map if it is nil.
func setEntry[M ~map[string]V, V any](m *M, key string, v V) {
	if *m == nil {
		*m = M{}
	}
	(*m)[key] = v
}

// NextDeadline returns the earliest time at which the run needs a timer input, in
// Unix milliseconds, or 0 if there is none.
func (s *State) NextDeadline() int64 {
	var next int64
	consider := func(t int64) {
		if t > 0 && (next == 0 || t < next) {
			next = t
		}
	}
	consider(s.WakeAt)
	consider(s.LookAt)
	consider(s.nextReviewReminder())
	if s.Open != nil {
		s.Open.forEachDeadline(consider)
	}
	for _, n := range s.Later {
		consider(n.Until)
	}
	for _, t := range s.Tasks {
		consider(t.deadline())
		if !s.isSamplingSuspended(t) {
			consider(t.nextWatchSampleTime())
		}
	}
	return next
}

// deadline returns the deadline that applies in the task's current status, or 0.
func (t *Task) deadline() int64 {
	switch t.Status {
	case taskQueued, taskPoolDenied:
		return t.StartBy
	case taskRunning:
		return t.RunBy
	case taskBackoff:
		return t.RetryAt
	case taskCancelling:
		return t.GiveUpAt
	case taskInPauseStep, taskAnalyzing:
		return t.Roll.deadline()
	}
	return 0
}

// Running returns the worker of each granted attempt, by attempt ID. These attempts
// are expected to send heartbeats.
func (s *State) Running() map[string]string {
	held := map[string]string{}
	for _, t := range s.Tasks {
		if t.Worker != "" && (t.Status == taskRunning || t.Status == taskCancelling) {
			held[t.ID] = t.Worker
		}
	}
	return held
}

// Queued returns the pool and kind of each task that waits for a worker.
func (s *State) Queued() [][2]string {
	var waiting [][2]string
	for _, t := range s.Tasks {
		if t.Status == taskQueued {
			waiting = append(waiting, [2]string{t.Pool, t.Kind})
		}
	}
	return waiting
}

// Wait is a task that waits for a worker.
type Wait struct {
	Pool, Kind string
	Since      int64
}

// Waits returns the tasks that wait for a worker.
func (s *State) Waits() []Wait {
	var all []Wait
	for _, t := range s.Tasks {
		if t.Status == taskQueued {
			all = append(all, Wait{t.Pool, t.Kind, t.QueuedAt})
		}
	}
	return all
}

// Published returns the IDs of the queued tasks that were published at or before
// since.
func (s *State) Published(since int64) []string {
	var waiting []string
	for _, t := range s.Tasks {
		if t.Status == taskQueued && t.QueuedAt <= since {
			waiting = append(waiting, t.ID)
		}
	}
	return waiting
}

// NotTaken returns the pool and kind of each queued task whose start timeout has
// expired at now.
func (s *State) NotTaken(now int64) [][2]string {
	var late [][2]string
	for _, t := range s.Tasks {
		if t.Status == taskQueued && t.StartBy > 0 && t.StartBy <= now {
			late = append(late, [2]string{t.Pool, t.Kind})
		}
	}
	return late
}

// Verdict returns the response to a worker's heartbeat for an attempt.
func (s *State) Verdict(task, worker string) string {
	for _, t := range s.Tasks {
		if t.ID == task && t.Worker == worker {
			switch t.Status {
			case taskRunning:
				return events.GoOn
			case taskCancelling:
				return events.Cancel
			}
		}
	}
	return events.Stale
}

func (s *State) taskByID(id string) *Task {
	for _, t := range s.Tasks {
		if t.ID == id {
			return t
		}
	}
	return nil
}

func (s *State) taskByPath(path string) *Task {
	for _, t := range s.Tasks {
		if t.Path == path {
			return t
		}
	}
	return nil
}

func fromMillis(ms int64) time.Time { return time.UnixMilli(ms).UTC() }

func timePtr(ms int64) *time.Time {
	if ms == 0 {
		return nil
	}
	return new(fromMillis(ms))
}
