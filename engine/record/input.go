package record

import (
	"encoding/json"

	"github.com/penstock-cd/penstock/events"
)

// Kinds of inputs. Everything that can happen to an aggregate is one of these.
const (
	// Of a run.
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
	InReview        = "run.review"   // a person has reviewed break-glass access
	InTell          = "run.tell"     // notifies a channel of the run; only the engine sends it
	InSignal        = "run.signal"   // an event that the run listens for
	InChildEnded    = "child.ended"  // a run that this one has started
	InEnvState      = "env.state"    // whether an environment lets anything in
	InProven        = "env.proven"   // whether an artifact succeeded in an environment
	InKeyGranted    = "key.granted"  // the run may continue
	InKeyDenied     = "key.denied"   // somebody else has the key, or has taken our place
	InVerdicts      = "env.verdicts" // how the run's candidates relate to the live version
	InPreempt       = "env.preempt"  // a rollback needs the lock that the run's canary holds
	// Of an environment; it takes timers too.
	InEnvReport  = "env.report"  // the holder reports a deployment or a task
	InEnvWatch   = "env.watch"   // a waiting run asks for verdicts
	InEnvResumed = "env.resumed" // its partition continues after records were lost
	InEnvRequest = "env.request"
	InEnvRelease = "env.release"
	InEnvFree    = "env.free"
	InEnvHold    = "env.hold"
	InEnvUnhold  = "env.unhold"
	InEnvLook    = "env.look"  // a run wants to know whether it lets anything in, and when that changes
	InEnvProve   = "env.prove" // a run asks whether an artifact succeeded there
	// Of the place of a flag in an environment (see workflows.FlagPlace).
	InFlagShare = "flag.share" // the run that has the lock gives the flag to a share of the users
	InFlagOff   = "flag.off"   // a person takes it from everybody
	InFlagOn    = "flag.on"    // and gives it back
	// Of a concurrency key.
	InKeyRequest = "key.request"
	InKeyRelease = "key.release"
	// Of a schedule; it takes timers too.
	InScheduleSet = "schedule.set" // definitions were put in force: its next time may be another one
	// Of a history page.
	InPageStore = "page.store"
	// Of the marks on a digest.
	InMark   = "artifact.mark"
	InUnmark = "artifact.unmark"
	// Of an event.
	InEvent = "event.received"
)

// Input is the cause of a transition. ID identifies it for its sender: a
// repeat with the same ID is the same input. The field of its kind is set.
type Input struct {
	ID     string   `json:"id"`
	Kind   string   `json:"kind"`
	By     string   `json:"by,omitempty"`     // a user, "event:<publisher>", "worker:<id>" or "engine"
	Groups []string `json:"groups,omitempty"` // that the login of By proved
	Admin  bool     `json:"admin,omitempty"`  // the credential is an administrator's
	Named  bool     `json:"named,omitempty"`  // and it decides and reviews only as somebody whom a role names, where there are any
	Via    string   `json:"via,omitempty"`    // "bus", "http", …

	Start     *Start                  `json:"start,omitempty"`
	Attempt   *Attempt                `json:"attempt,omitempty"`
	Decide    *events.Decide          `json:"decide,omitempty"`
	Cancel    *events.CancelRun       `json:"cancel,omitempty"`
	Granted   *Granted                `json:"granted,omitempty"`
	Freed     *Granted                `json:"freed,omitempty"` // a grant that a person took back
	Sent      *Sent                   `json:"sent,omitempty"`
	Request   *EnvRequest             `json:"request,omitempty"`
	Release   *EnvRelease             `json:"release,omitempty"`
	Pause     *events.PauseRun        `json:"pause,omitempty"` // and of resume
	Retry     *events.RetryRun        `json:"retry,omitempty"`
	Glass     *events.BreakGlass      `json:"glass,omitempty"`
	Review    *events.ReviewRun       `json:"review,omitempty"`
	Tell      *Tell                   `json:"tell,omitempty"`
	Signal    *Signal                 `json:"signal,omitempty"`
	Child     *ChildEnded             `json:"child,omitempty"`
	EnvState  *EnvState               `json:"envState,omitempty"`
	Hold      *events.HoldEnvironment `json:"hold,omitempty"`  // and of unhold; of free, flag.off and flag.on the reason
	Proof     *Proof                  `json:"proof,omitempty"` // of env.prove and env.proven
	Key       *Claim                  `json:"key,omitempty"`
	Share     *FlagShare              `json:"share,omitempty"`
	Listening []string                `json:"listening,omitempty"` // of an event: runs that listen for its type, at the moment it came
	Event     json.RawMessage         `json:"event,omitempty"`     // a CloudEvent in structured JSON
	Bad       string                  `json:"bad,omitempty"`       // of an event: why it is none
	Depth     int                     `json:"depth,omitempty"`     // of an event that a run has sent: how many runs have led to each other so, up to it
	Commit    *string                 `json:"commit,omitempty"`    // of a schedule's timer: the commit that its workflow came from; the definitions say it where this is nil
	Live      map[string]*Deployment  `json:"live,omitempty"`      // of a retry: what runs in the environments that the run deploys to
	Workers   map[string]int          `json:"workers,omitempty"`   // of a timer: live workers by "pool/kind", of tasks that nobody took in time, as far as known
	Large     int                     `json:"large,omitempty"`     // of a run: how often the record was too large to be stored, so that less is to be recorded

	Report     *Report      `json:"report,omitempty"`
	Watch      *Watch       `json:"watch,omitempty"` // of env.watch and env.verdicts
	Preemption *Preemption  `json:"preemption,omitempty"`
	Page       *HistoryPage `json:"page,omitempty"`
	Mark       *Mark        `json:"mark,omitempty"` // of artifact.mark and artifact.unmark
	// Marks and Deployed are added to the input of a run by its owner: the marks on
	// what the run would deploy, and the live versions that deployed() may read.
	Marks    []Mark            `json:"marks,omitempty"`
	Deployed map[string]Values `json:"deployed,omitempty"`

	// Clock is the time on the wall in milliseconds, where the record's time is
	// ahead of it by more than a little because a clock was wrong. Calendars go
	// by it: windows, freezes, holds and schedules. To the input of an
	// environment or a schedule the owner adds it.
	Clock int64 `json:"clock,omitempty"`
}

// Complete reports whether the field of the input's kind is set.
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
	}
	return true
}

// Start starts a run.
type Start struct {
	Run      string        `json:"run"` // id of the run, derived from who started it with what
	Workflow string        `json:"workflow"`
	Inputs   Values        `json:"inputs,omitempty"`
	Cause    *events.Cause `json:"cause,omitempty"`
	Parent   *Parent       `json:"parent,omitempty"`  // the run that waits for this one
	Catalog  string        `json:"catalog,omitempty"` // digest of the definitions to start with; those in force where empty
	// Running are what runs in environments at the start, by environment: the
	// authors of a change are those of what is new to one of them.
	Running map[string]Source `json:"running,omitempty"`
	// Beside are the newest commits of other repositories that were deployed
	// there, by environment.
	Beside map[string][]Source `json:"beside,omitempty"`
	// Beat and BeatLimit say, in milliseconds, how often workers report and
	// when one is lost; 0 is the default.
	Beat      int64 `json:"beat,omitempty"`
	BeatLimit int64 `json:"beatLimit,omitempty"`
	// Core is the version of the core that the run begins with, 0 before 5.
	Core int `json:"core,omitempty"`
	// URL is what people reach the server by, as far as it knows.
	URL string `json:"url,omitempty"`
	// Slim has the run repeat of its large results only what it reads.
	Slim bool `json:"slim,omitempty"`
	// Text says that inputs given as text are to be read by their declared type.
	Text bool `json:"text,omitempty"`
	// Quotes says that the title is one line, and that messages show which lines
	// come from inputs.
	Quotes bool `json:"quotes,omitempty"`
	// EventAt is the sender's time of the event in Cause, in milliseconds.
	EventAt int64 `json:"eventAt,omitempty"`
	// Redeploy makes the run a rollback or restart. Inherited is then the part of the
	// original run's state that it takes over.
	Redeploy  *Redeploy       `json:"redeploy,omitempty"`
	Inherited json.RawMessage `json:"inherited,omitempty"`
}

// Attempt is about one attempt of a task.
type Attempt struct {
	Task   string   `json:"task"`
	Worker string   `json:"worker,omitempty"`
	Pool   string   `json:"pool,omitempty"`  // of the worker's credential; empty in records of before
	Kinds  []string `json:"kinds,omitempty"` // the only ones that the credential is for; none is no limit
	// Secrets says that the worker asks for the values of secret inputs.
	Secrets bool           `json:"secrets,omitempty"`
	Result  *events.Result `json:"result,omitempty"`
	Took    int64          `json:"took,omitempty"` // how long it took, in milliseconds, as the worker says
}

// Granted tells a run that an environment is its own, and what is deployed there.
type Granted struct {
	Environment string      `json:"env"`
	Grant       int64       `json:"grant"`
	Deployed    *Deployment `json:"deployed,omitempty"`
	Off         string      `json:"off,omitempty"`      // who has switched off the flag whose place it is, and why
	Versions    *Versions   `json:"versions,omitempty"` // nil for a flag, and in records of data format 1
}

// Parent is the run that has started another one, and the path of the work
// that the other one is.
type Parent struct {
	Run  string `json:"run"`
	Path string `json:"path"`
	Task string `json:"task"` // id of that work: its answer names it
	// RequestedBy and Authors are the parent's, so that nobody hides behind it.
	RequestedBy string   `json:"by,omitempty"`
	Starter     []string `json:"starter,omitempty"` // other names of RequestedBy
	Authors     []string `json:"authors,omitempty"`
	AuthorsSet  bool     `json:"authorsSet,omitempty"`
	Keeper      string   `json:"keeper,omitempty"` // the run for which the values of its secret inputs are kept
	Keys        []string `json:"keys,omitempty"`   // concurrency keys that it and its own parents have: the child needs them no more

	Source  Source            `json:"source,omitzero"`   // what it has built
	Built   map[string]Source `json:"built,omitempty"`   // and by artifact
	Deploys [][]string        `json:"deploys,omitempty"` // environments that it deploys to, by state: what the child builds may go there

	Ancestry  map[string]events.CommitAncestry `json:"ancestry,omitempty"` // of the commits that it has built
	StartedAt int64                            `json:"t0,omitempty"`       // when the topmost parent started
	Retried   bool                             `json:"retried,omitempty"`  // a person retried it, or one of its parents
}

// Tell has a run send a notification that its workflow does not ask for: about its
// end, or else about the approval that is open.
type Tell struct {
	Channel string `json:"channel"`
	Reason  string `json:"reason,omitempty"` // what is added to the text, where it tells again
	End     bool   `json:"end,omitempty"`
	Urgent  bool   `json:"urgent,omitempty"` // it waits for no quiet time
	Text    string `json:"text,omitempty"`   // in place of what the run says of itself
	Once    bool   `json:"once,omitempty"`   // it is not sent again after a failure
}

// Signal is an event that came while the run listens for it.
type Signal struct {
	Cause events.Cause    `json:"cause"`
	Event json.RawMessage `json:"event"` // a CloudEvent in structured JSON
}

// ChildEnded tells a parent how a run that it has started came to its end.
type ChildEnded struct {
	Run     string            `json:"run"`
	Task    string            `json:"task"` // Parent.Task
	Outcome string            `json:"outcome"`
	Outputs Values            `json:"outputs,omitempty"`
	Error   *events.TaskError `json:"error,omitempty"`

	Source     Source                           `json:"source,omitzero"` // what it has built
	Built      map[string]Source                `json:"built,omitempty"` // and by artifact
	Authors    []string                         `json:"authors,omitempty"`
	AuthorsSet bool                             `json:"authorsSet,omitempty"`
	Unsaid     map[string]string                `json:"unsaid,omitempty"`   // why it is not known who wrote a part of it, by path
	Ancestry   map[string]events.CommitAncestry `json:"ancestry,omitempty"` // of the commits that it has built
}

// EnvState tells a run whether an environment lets anything in now.
type EnvState struct {
	Environment string         `json:"env"`
	N           int64          `json:"n"` // grows from one to the next that a run is told
	Open        bool           `json:"open"`
	Reason      string         `json:"reason,omitempty"` // why not, in words
	Closure     events.Closure `json:"closure,omitzero"` // why it is closed; older records have only Reason
	Until       int64          `json:"until,omitempty"`  // milliseconds: when it opens, as far as known
	AtEnd       string         `json:"atEnd,omitempty"`  // to the run that has the lock, when its window has ended: hold or undo
	Off         string         `json:"off,omitempty"`    // to the run that releases a flag: who has switched it off, and why
}

// Proof is the question whether an artifact succeeded in an environment, or has
// run there for some time, and its answer.
type Proof struct {
	Run         string `json:"run"`
	Environment string `json:"env"`
	Artifact    string `json:"artifact"`
	Proven      bool   `json:"proven,omitempty"`
	By          string `json:"by,omitempty"`    // the run that deployed it
	Source      Source `json:"source,omitzero"` // what it was built from, as far as known
	Soak        int64  `json:"soak,omitempty"`  // how long it must have run there without a break, in milliseconds
	Until       int64  `json:"until,omitempty"` // of an answer: when that will be so if it stays, in milliseconds
	// Revoked is RevokedRolledBack or RevokedFailed if the artifact no longer counts as succeeded.
	Revoked string `json:"revoked,omitempty"`
	// Ancestors and Depth are what the environment knows about its commit; see events.CommitAncestry.
	Ancestors string `json:"ancestors,omitempty"`
	Depth     int    `json:"depth,omitempty"`
}

// Reasons why an artifact no longer counts as succeeded in an environment.
const (
	RevokedRolledBack = "rolledBack"
	RevokedFailed     = "failed" // a later state of its run did not succeed there
)

// Reasons for which a run does not get its concurrency key.
const (
	Superseded = "superseded" // a later run takes its place
	Taken      = "taken"      // another run has it, and this one does not wait
)

// Claim is about a concurrency key.
type Claim struct {
	Key    string `json:"key"`
	Run    string `json:"run"`
	Grant  int64  `json:"grant,omitempty"`
	Policy string `json:"policy,omitempty"` // of a request
	Asked  int64  `json:"asked,omitempty"`  // number of the run's request, and of a denial the one that it is about
	Reason string `json:"reason,omitempty"` // of a denial
	Holder string `json:"holder,omitempty"` // of a denial: the run that has it, or takes our place
}

// Sent is the answer to a Send: the aggregate's, or that it refused.
type Sent struct {
	ID     string `json:"id"` // of the Send's input
	Status string `json:"status"`
	Reason string `json:"reason,omitempty"`
}

// EnvRequest asks for an environment.
type EnvRequest struct {
	Run      string    `json:"run"`
	State    string    `json:"state,omitempty"`
	Glass    bool      `json:"glass,omitempty"`    // a person has broken the glass: windows and holds do not count
	Rules    bool      `json:"rules,omitempty"`    // of a look: rules keep the run out, and it wants to know of new definitions only
	Priority *Priority `json:"priority,omitempty"` // of a rollback or restart
}

// EnvRelease gives an environment back.
type EnvRelease struct {
	Run      string       `json:"run"`
	Grant    int64        `json:"grant"` // 0: withdraw the request
	Deployed *Deployment  `json:"deployed,omitempty"`
	Undone   []string     `json:"undone,omitempty"` // artifacts that the run had deployed there and has taken back
	Checks   Verification `json:"checks,omitzero"`
}

// FlagShare gives a flag to a percentage of the users.
type FlagShare struct {
	Run   string `json:"run"`
	Grant int64  `json:"grant"`
	Share int    `json:"share"`
	// Undo takes back what the run gave: users have again what Before gave them, or
	// what the file says where that is empty.
	Undo   bool   `json:"undo,omitempty"`
	Before string `json:"before,omitempty"`
}

// Source is a commit of a repository.
type Source struct {
	Repository string `json:"repository"`
	Commit     string `json:"commit"`
	// Branch and Tag are where the repository had the commit when it was built,
	// empty where it was on none. Located says that the build has looked.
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
	At       int64  `json:"at"`              // milliseconds
	Source   Source `json:"source,omitzero"` // what it was built from, as far as known
	Share    int    `json:"share,omitempty"` // of a flag: percentage of the users who get it
}
