package events

import "time"

// VerbCommitStatus reports where a commit is deployed: FindCommit → CommitStatus.
const VerbCommitStatus = "commit.status"

// FindCommit asks where a commit is deployed.
type FindCommit struct {
	Commit string `json:"commit" validate:"required,max=64"` // the commit's hash, or at least its first 7 digits
}

// CommitStatus is what the runs and environments know about a commit. Without runs,
// environments and candidates, the commit is unknown.
type CommitStatus struct {
	Commit     string   `json:"commit"`               // the longest known form of the hash
	Candidates []string `json:"candidates,omitempty"` // if the hash is ambiguous, the commits that start with it; nothing else is then set
	// Abbreviated means that no build reported the full hash, so the commit was
	// recognized by its first 8 digits or fewer.
	Abbreviated  bool                `json:"abbreviated,omitempty"`
	Subject      string              `json:"subject,omitempty"`      // the start of the commit message, if known
	Author       string              `json:"author,omitempty"`       // the commit's author, if known
	Environments []CommitEnvironment `json:"environments,omitempty"` // up to 100 environments, first those where the commit is not live
	Total        int                 `json:"total,omitempty"`        // number of environments, including those that are not listed
	Runs         []CommitRun         `json:"runs,omitempty"`         // recent runs that include the commit and that the caller may read, newest first
	MoreRuns     bool                `json:"moreRuns,omitempty"`     // whether older runs may include the commit too
}

// Statuses of a commit in an environment.
const (
	CommitLive        = "live"
	CommitPartlyLive  = "partlyLive" // only some of the repository's live artifacts are known to include it
	CommitDeploying   = "deploying"
	CommitWaiting     = "waiting" // an unfinished run includes it
	CommitRolledBack  = "rolledBack"
	CommitReplaced    = "replaced" // it was live until a version without it was deployed, or the application was stopped
	CommitFailed      = "failed"   // its deployment failed
	CommitRunEnded    = "runEnded" // the newest run that includes it ended without deploying it here
	CommitNotDeployed = "notDeployed"
	CommitUnknown     = "unknown" // the live version may or may not include it
)

// CommitEnvironment is the status of a commit in one environment.
type CommitEnvironment struct {
	Environment string     `json:"environment"`
	Status      string     `json:"status"`              // live, partlyLive, deploying, waiting, rolledBack, replaced, failed, runEnded, notDeployed or unknown
	Live        string     `json:"live,omitempty"`      // the commit that is live there, if known
	Artifacts   []string   `json:"artifacts,omitempty"` // for partlyLive, the artifacts that include the commit
	Run         string     `json:"run,omitempty"`       // ID of the run that the status refers to
	EndedBy     string     `json:"endedBy,omitempty"`   // ID of the run that rolled the commit back or replaced it
	At          *time.Time `json:"at,omitempty"`        // when the live version was deployed, or when the deployment or run ended
	Uncertain   string     `json:"uncertain,omitempty"` // why the environment may not be running what was deployed: failed, drift or unconfirmed
}

// CommitRun is a run that includes a commit.
type CommitRun struct {
	RunView
	SupersededBy string `json:"supersededBy,omitempty"` // ID of the run that superseded this one, if known
}
