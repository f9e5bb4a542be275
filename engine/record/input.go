package record

import (
	"encoding/json"

	"github.com/penstock-cd/penstock/events"
)

// Input kinds. Everything that can happen to an aggregate is one of these.
const (
	// Inputs that a run accepts.
	InStart         = "run.start"
	InAttemptStart  = "attempt.start"
	InAttemptFinish = "attempt.finish"
	InAttemptLost   = "attempt.lost"
	InDecide        = "run.decide"
	InCancel        = "run.cancel"
	InTimer         = "timer"
	InGranted       = "env.granted"
	InFreed         = "env.freed"
	InSendAnswer    = "send.answer"
	InPause         = "run.pause"
	InResume        = "run.resume"
	InRetry         = "run.retry"
	InBreakGlass    = "run.breakGlass"
	InReview        = "run.review"   // a user has reviewed an emergency override
	InTell          = "run.tell"     // notifies a channel about the run; only the engine sends it
	InSignal        = "run.signal"   // an event that the run listens for
	InChildEnded    = "child.ended"  // a child run has ended
	InEnvState      = "env.state"    // reports whether an environment is open
	InProven        = "env.proven"   // reports whether an artifact succeeded in an environment
	InKeyGranted    = "key.granted"  // the run has acquired its concurrency key
	InKeyDenied     = "key.denied"   // another run holds the key or has superseded this one
	InVerdicts      = "env.verdicts" // reports how the artifacts to deploy compare with the live version
	InPreempt       = "env.preempt"  // a rollback needs the lock that the run's canary holds
	// Inputs that an environment accepts, in addition to timers.
	InEnvReport  = "env.report"  // the lock holder reports a deployment or a task
	InEnvWatch   = "env.watch"   // a waiting run asks to be notified if its artifacts become outdated
	InEnvResumed = "env.resumed" // the environment's partition was resumed after records were lost
	InEnvRequest = "env.request"
	InEnvRelease = "env.release"
	InEnvFree    = "env.free"
	InEnvHold    = "env.hold"
	InEnvUnhold  = "env.unhold"
	InEnvLook    = "env.look"  // a run subscribes to whether the environment is open
	InEnvProve   = "env.prove" // a run asks whether an artifact succeeded in the environment
	// Inputs that a flag accepts in one environment (see workflows.FlagPlace).
	InFlagShare = "flag.share" // the lock holder sets the percentage of users who get the flag
	InFlagOff   = "flag.off"   // a user turns the flag off
	InFlagOn    = "flag.on"    // a user turns the flag on again
	// Inputs that a concurrency key accepts.
	InKeyRequest = "key.request"
	InKeyRelease = "key.release"
	// Inputs that a schedule accepts, in addition to timers.
	InScheduleSet = "schedule.set" // the definitions have changed, which may change the next firing time
	// Inputs that a page of deployment history accepts.
	InPageStore = "page.store"
	// Inputs that mark an artifact digest as bad or clear the mark.
	InMark   = "artifact.mark"
	InUnmark = "artifact.unmark"
	// InIdentify stores the identification of an author, or reports it to a run.
	InIdentify = "author.identify"
	// InMerged stores who opened the pull request that a commit merged.
	InMerged = "author.merged"
	// Inputs that an incoming event accepts.
	InEvent = "event.received"
)

// Input is the cause of a transition. ID is unique per sender, so an input with the
// same ID is a duplicate. The field that corresponds to Kind is set.
type Input struct {
	ID     string   `json:"id"`
	Kind   string   `json:"kind"`
	By     string   `json:"by,omitempty"`     // a user, "event:<publisher>", "worker:<id>" or "engine"
	Groups []string `json:"groups,omitempty"` // the groups of By, as verified at sign-in
	Admin  bool     `json:"admin,omitempty"`  // the credential is an administrator's
	Named  bool     `json:"named,omitempty"`  // if any roles are defined, the administrator may approve and review only with the roles of a named user
	Via    string   `json:"via,omitempty"`    // "bus", "http", …

	Start     *Start                  `json:"start,omitempty"`
	Attempt   *Attempt                `json:"attempt,omitempty"`
	Decide    *events.Decide          `json:"decide,omitempty"`
	Cancel    *events.CancelRun       `json:"cancel,omitempty"`
	Granted   *Granted                `json:"granted,omitempty"`
	Freed     *Granted                `json:"freed,omitempty"` // the lock grant that a user revoked
	Sent      *Sent                   `json:"sent,omitempty"`
	Request   *EnvRequest             `json:"request,omitempty"`
	Release   *EnvRelease             `json:"release,omitempty"`
	Pause     *events.PauseRun        `json:"pause,omitempty"` // for pause and resume
	Retry     *events.RetryRun        `json:"retry,omitempty"`
	Glass     *events.BreakGlass      `json:"glass,omitempty"`
	Review    *events.ReviewRun       `json:"review,omitempty"`
	Tell      *Tell                   `json:"tell,omitempty"`
	Signal    *Signal                 `json:"signal,omitempty"`
	Child     *ChildEnded             `json:"child,omitempty"`
	EnvState  *EnvState               `json:"envState,omitempty"`
	Hold      *events.HoldEnvironment `json:"hold,omitempty"`  // for hold and unhold; for free, flag.off and flag.on, it carries the reason
	Proof     *Proof                  `json:"proof,omitempty"` // for env.prove and env.proven
	Key       *Claim                  `json:"key,omitempty"`
	Share     *FlagShare              `json:"share,omitempty"`
	Listening []string                `json:"listening,omitempty"` // for an event: the runs that were listening for its type when it arrived
	Event     json.RawMessage         `json:"event,omitempty"`     // a CloudEvent in structured JSON
	Bad       string                  `json:"bad,omitempty"`       // for an event: why it is invalid
	Depth     int                     `json:"depth,omitempty"`     // for an event that a run emitted: the number of runs in the chain that led to it
	Commit    *string                 `json:"commit,omitempty"`    // for a schedule's timer: the workflow's commit; if nil, it is taken from the definitions
	Live      map[string]*Deployment  `json:"live,omitempty"`      // for a retry: what is live in the environments that the run deploys to
	Workers   map[string]int          `json:"workers,omitempty"`   // for a timer: live workers by "pool/kind" for tasks that were not taken in time, if known
	Large     int                     `json:"large,omitempty"`     // for a run: how many times the record was too large to store; higher values make the step omit more

	Report     *Report      `json:"report,omitempty"`
	Watch      *Watch       `json:"watch,omitempty"` // for env.watch and env.verdicts
	Preemption *Preemption  `json:"preemption,omitempty"`
	Page       *HistoryPage `json:"page,omitempty"`
	Mark       *Mark        `json:"mark,omitempty"` // for artifact.mark and artifact.unmark
	// Marks holds the bad-artifact marks on what a run would deploy, and Deployed holds
	// the live versions that deployed() may read. The partition owner adds both to a
	// run's input.
	Marks    []Mark            `json:"marks,omitempty"`
	Deployed map[string]Values `json:"deployed,omitempty"`
	// LiveNames holds the live named artifacts of the environments for which the run
	// plans a deployment of named artifacts. The partition owner adds it, too.
	LiveNames map[string]map[string]string `json:"liveNames,omitempty"`
	// Identified holds the identification of an author.identify input. To other inputs of
	// a run, the partition owner adds those of its authors that it does not have yet.
	Identified []Identification `json:"identified,omitempty"`
	// Merges holds the merge of an author.merged input. To the inputs of a run, the
	// partition owner adds the merges of its new commits whose openers it lacks.
	Merges []Merge `json:"merges,omitempty"`
	// Opener is set for an event that a run emitted, if that run has one.
	Opener *Account `json:"opener,omitempty"`
	// StoreMerge makes an event about a merged pull request send author.merged. The
	// partition owner sets it since core version 18.
	StoreMerge bool `json:"storeMerge,omitempty"`
	// Regressions lists the environments that have lost commits since the run determined
	// its authors. The partition owner adds it to a run's input.
	Regressions []Regression `json:"regressions,omitempty"`
	// Sender is set for a comment event from a connected Git provider. Groups are then
	// those of the account's user.
	Sender *Sender `json:"sender,omitempty"`

	// Clock is the wall-clock time in Unix milliseconds. It is set if the record's time
	// is significantly ahead of it because a clock was wrong. Windows, freezes, holds
	// and schedules use it. The partition owner adds it to the inputs of environments
	// and schedules.
	Clock int64 `json:"clock,omitempty"`
}

// Complete reports whether the field that corresponds to the input's kind is set.
func (in *Input) Complete() bool {
	switch in.Kind {
	case InStart:
		return in.Start != nil
	case InAttemptStart, InAttemptLost:
		return in.Attempt != nil
	case InAttemptFinish:
		return in.Attempt != nil && in.Attempt.Result != nil
	case InDecide:
		return in.Decide != nil
	case InCancel:
		return in.Cancel != nil
	case InGranted:
		return in.Granted != nil
	case InFreed:
		return in.Freed != nil
	case InSendAnswer:
		return in.Sent != nil
	case InEnvRequest, InEnvLook:
		return in.Request != nil
	case InEnvRelease:
		return in.Release != nil
	case InPause, InResume:
		return in.Pause != nil
	case InRetry:
		return in.Retry != nil
	case InBreakGlass:
		return in.Glass != nil
	case InReview:
		return in.Review != nil
	case InTell:
		return in.Tell != nil
	case InSignal:
		return in.Signal != nil
	case InChildEnded:
		return in.Child != nil
	case InEnvState:
		return in.EnvState != nil
	case InFlagShare:
		return in.Share != nil
	case InEnvHold, InEnvUnhold, InFlagOff, InFlagOn:
		return in.Hold != nil
	case InEnvProve, InProven:
		return in.Proof != nil
	case InKeyRequest, InKeyRelease, InKeyGranted, InKeyDenied:
		return in.Key != nil
	case InEnvReport:
		return in.Report != nil
	case InEnvWatch, InVerdicts:
		return in.Watch != nil
	case InPreempt:
		return in.Preemption != nil
	case InPageStore:
		return in.Page != nil
	case InMark, InUnmark:
		return in.Mark != nil
	case InMerged:
		return len(in.Merges) == 1
	case InIdentify:
		return len(in.Identified) == 1
	}
	return true
}

// Start starts a run.
type Start struct {
	Run      string        `json:"run"` // ID of the run, derived from the requester and the request
	Workflow string        `json:"workflow"`
	Inputs   Values        `json:"inputs,omitempty"`
	Cause    *events.Cause `json:"cause,omitempty"`
	Parent   *Parent       `json:"parent,omitempty"`  // set for a child run
	Catalog  string        `json:"catalog,omitempty"` // digest of the definitions to start with; defaults to the active ones
	// Running maps each environment to the source that is live there when the run
	// starts. The authors of a change are the authors of the commits that any of those
	// environments lacks.
	Running map[string]Source `json:"running,omitempty"`
	// Beside maps each environment to the newest deployed commit of every repository
	// other than the one in Running.
	Beside map[string][]Source `json:"beside,omitempty"`
	// Beat is the heartbeat interval and BeatLimit the heartbeat timeout, in
	// milliseconds. 0 selects the default.
	Beat      int64 `json:"beat,omitempty"`
	BeatLimit int64 `json:"beatLimit,omitempty"`
	// Core is the core version that the run starts with, or 0 before version 5.
	Core int `json:"core,omitempty"`
	// URL is the external URL of the server, if known.
	URL string `json:"url,omitempty"`
	// Slim makes the run prune large outputs that its workflow does not read from later
	// records.
	Slim bool `json:"slim,omitempty"`
	// Text makes the run parse string inputs as their declared type.
	Text bool `json:"text,omitempty"`
	// Quotes makes the title a single line, and makes notifications quote the lines that
	// come from inputs.
	Quotes bool `json:"quotes,omitempty"`
	// EventAt is the timestamp that the sender gave the event in Cause, in Unix
	// milliseconds.
	EventAt int64 `json:"eventAt,omitempty"`
	// Opener is the account that opened the pull request of the event in Cause.
	Opener *Account `json:"opener,omitempty"`
	// Redeploy makes the run a rollback or restart. Inherited is then the part of the
	// original run's state that it inherits.
	Redeploy  *Redeploy       `json:"redeploy,omitempty"`
	Inherited json.RawMessage `json:"inherited,omitempty"`
}

// Attempt is a worker's request or report for one attempt of a task.
type Attempt struct {
	Task   string   `json:"task"`
	Worker string   `json:"worker,omitempty"`
	Pool   string   `json:"pool,omitempty"`  // the pool of the worker's credential; empty in older records
	Kinds  []string `json:"kinds,omitempty"` // the kinds that the credential is limited to; empty means all
	// Secrets is true if the worker requests the values of secret inputs.
	Secrets bool           `json:"secrets,omitempty"`
	Result  *events.Result `json:"result,omitempty"`
	Took    int64          `json:"took,omitempty"` // duration in milliseconds, as reported by the worker
}

// Granted tells a run that it holds an environment's lock, and what is deployed
// there.
type Granted struct {
	Environment string      `json:"env"`
	Grant       int64       `json:"grant"`
	Deployed    *Deployment `json:"deployed,omitempty"`
	Off         string      `json:"off,omitempty"`      // for a flag placement: who turned the flag off, and why
	Versions    *Versions   `json:"versions,omitempty"` // nil for a flag, and in records of data format 1
}

// Parent describes the run that started a child run, and the task that represents
// the child.
type Parent struct {
	Run  string `json:"run"`
	Path string `json:"path"`
	Task string `json:"task"` // ID of the parent's task, which ChildEnded refers to
	// RequestedBy and Authors are inherited, so that a child run cannot be used to evade
	// approval exclusions.
	RequestedBy string   `json:"by,omitempty"`
	Starter     []string `json:"starter,omitempty"` // other names of RequestedBy
	Authors     []string `json:"authors,omitempty"`
	AuthorsSet  bool     `json:"authorsSet,omitempty"`
	Keeper      string   `json:"keeper,omitempty"` // ID of the run under which the values of secret inputs are stored
	Keys        []string `json:"keys,omitempty"`   // concurrency keys that the parent and its ancestors hold, which the child need not acquire

	Opener   *Account      `json:"opener,omitempty"`   // the account that opened the parent's pull request
	Declared []string      `json:"declared,omitempty"` // authors that a user has accounted for in the parent
	Ranges   []CommitRange `json:"ranges,omitempty"`   // the commits that Authors covers

	Source  Source            `json:"source,omitzero"`   // the source that the parent built
	Built   map[string]Source `json:"built,omitempty"`   // the source of each artifact that the parent built, by digest
	Deploys [][]string        `json:"deploys,omitempty"` // for each state of the parent, the environments that it deploys to, which may receive the child's builds

	Ancestry  map[string]events.CommitAncestry `json:"ancestry,omitempty"` // ancestry of the commits that the parent has built
	StartedAt int64                            `json:"t0,omitempty"`       // when the topmost parent started
	Retried   bool                             `json:"retried,omitempty"`  // a user retried the parent or one of its ancestors
}

// Tell makes a run send a notification that no workflow rule triggers. It reports
// the end of the run if End is set, and otherwise the open approval.
type Tell struct {
	Channel string `json:"channel"`
	Reason  string `json:"reason,omitempty"` // appended to the text of a repeated notification
	End     bool   `json:"end,omitempty"`
	Urgent  bool   `json:"urgent,omitempty"` // ignores quiet hours
	Text    string `json:"text,omitempty"`   // replaces the generated text
	Once    bool   `json:"once,omitempty"`   // not retried after a failure
}

// Signal delivers an event to a run that listens for it.
type Signal struct {
	Cause events.Cause    `json:"cause"`
	Event json.RawMessage `json:"event"` // a CloudEvent in structured JSON
}

// ChildEnded reports the result of a child run to its parent.
type ChildEnded struct {
	Run     string            `json:"run"`
	Task    string            `json:"task"` // Parent.Task
	Outcome string            `json:"outcome"`
	Outputs Values            `json:"outputs,omitempty"`
	Error   *events.TaskError `json:"error,omitempty"`

	Source     Source                           `json:"source,omitzero"` // the source that the child built
	Built      map[string]Source                `json:"built,omitempty"` // the source of each artifact that the child built, by digest
	Authors    []string                         `json:"authors,omitempty"`
	AuthorsSet bool                             `json:"authorsSet,omitempty"`
	Unsaid     map[string]string                `json:"unsaid,omitempty"`   // by task path: why a build could not determine its authors
	Ancestry   map[string]events.CommitAncestry `json:"ancestry,omitempty"` // ancestry of the commits that the child has built
	Declared   []string                         `json:"declared,omitempty"` // authors that a user has accounted for in the child
	Ranges     []CommitRange                    `json:"ranges,omitempty"`   // the commits that Authors covers
}

// EnvState tells a run whether an environment is open.
type EnvState struct {
	Environment string         `json:"env"`
	N           int64          `json:"n"` // sequence number, which increases with each message
	Open        bool           `json:"open"`
	Reason      string         `json:"reason,omitempty"` // why the environment is closed, as a sentence
	Closure     events.Closure `json:"closure,omitzero"` // why the environment is closed; older records have only Reason
	Until       int64          `json:"until,omitempty"`  // when the environment opens, in Unix milliseconds, if known
	AtEnd       string         `json:"atEnd,omitempty"`  // what the lock holder must do now that its window has closed: hold or undo
	Off         string         `json:"off,omitempty"`    // for a run that releases a flag: who turned the flag off, and why
}

// Proof is a query, and its response, about whether an artifact has succeeded in an
// environment or has run there for some time.
type Proof struct {
	Run         string `json:"run"`
	Environment string `json:"env"`
	Artifact    string `json:"artifact"`
	Proven      bool   `json:"proven,omitempty"`
	By          string `json:"by,omitempty"`    // the run that deployed the artifact
	Source      Source `json:"source,omitzero"` // the artifact's source, if known
	Soak        int64  `json:"soak,omitempty"`  // how long the artifact must have run in the environment continuously, in milliseconds
	Until       int64  `json:"until,omitempty"` // in a response: when the soak time will be complete, in Unix milliseconds
	// Revoked is RevokedRolledBack or RevokedFailed if the artifact no longer counts as succeeded.
	Revoked string `json:"revoked,omitempty"`
	// Ancestors and Depth describe the ancestry of the artifact's commit, as far as the
	// environment knows it; see events.CommitAncestry.
	Ancestors string `json:"ancestors,omitempty"`
	Depth     int    `json:"depth,omitempty"`
}

// Reasons why an artifact no longer counts as succeeded in an environment.
const (
	RevokedRolledBack = "rolledBack"
	RevokedFailed     = "failed" // a later state of the deploying run failed in that environment
)

// Reasons why a run is denied its concurrency key.
const (
	Superseded = "superseded" // a later run has replaced this run
	Taken      = "taken"      // another run holds the key, and this one does not wait
)

// Claim is a request, grant, release or denial of a concurrency key.
type Claim struct {
	Key    string `json:"key"`
	Run    string `json:"run"`
	Grant  int64  `json:"grant,omitempty"`
	Policy string `json:"policy,omitempty"` // in a request: the concurrency policy
	Asked  int64  `json:"asked,omitempty"`  // sequence number of the run's request; in a denial, of the denied request
	Reason string `json:"reason,omitempty"` // in a denial: Superseded or Taken
	Holder string `json:"holder,omitempty"` // in a denial: the run that holds the key or has superseded this one
}

// Sent is another aggregate's response to an outbox message (see Send).
type Sent struct {
	ID     string `json:"id"` // ID of the Send's input
	Status string `json:"status"`
	Reason string `json:"reason,omitempty"`
}

// EnvRequest requests an environment's lock or subscribes to its status.
type EnvRequest struct {
	Run      string    `json:"run"`
	State    string    `json:"state,omitempty"`
	Glass    bool      `json:"glass,omitempty"`    // the run has an emergency override, so windows and holds do not apply
	Rules    bool      `json:"rules,omitempty"`    // for a subscription: rules block the run, so it needs only definition changes
	Priority *Priority `json:"priority,omitempty"` // set for a rollback or restart
}

// EnvRelease releases an environment's lock.
type EnvRelease struct {
	Run      string       `json:"run"`
	Grant    int64        `json:"grant"` // 0 withdraws a pending request
	Deployed *Deployment  `json:"deployed,omitempty"`
	Undone   []string     `json:"undone,omitempty"` // artifacts that the run deployed there and then rolled back
	Checks   Verification `json:"checks,omitzero"`
}

// FlagShare sets the percentage of users who get a flag.
type FlagShare struct {
	Run   string `json:"run"`
	Grant int64  `json:"grant"`
	Share int    `json:"share"`
	// Undo reverts the run's flag release. It restores the release made by the run named
	// in Before or, if Before is empty, the percentage in the flag's definition.
	Undo   bool   `json:"undo,omitempty"`
	Before string `json:"before,omitempty"`
}

// Source is a commit of a repository.
type Source struct {
	Repository string `json:"repository"`
	Commit     string `json:"commit"`
	// Branch and Tag are the refs that pointed to the commit when it was built, if any.
	// Located is true if the build checked them.
	Branch  string `json:"branch,omitempty"`
	Tag     string `json:"tag,omitempty"`
	Located bool   `json:"located,omitempty"`
}

// Deployment is what is deployed in an environment.
type Deployment struct {
	Run      string `json:"run"`
	Artifact string `json:"artifact"`
	URL      string `json:"url,omitempty"`
	Grant    int64  `json:"grant"`
	At       int64  `json:"at"`              // Unix milliseconds
	Source   Source `json:"source,omitzero"` // the artifact's source, if known
	Share    int    `json:"share,omitempty"` // for a flag: percentage of users for whom the flag is on
}
