package record

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
)

// Artifact is one artifact of a version.
type Artifact struct {
	Name   string `json:"name,omitempty"` // the key under artifacts in the workflow; empty if the deployment uses the single artifact key
	Ref    string `json:"ref"`            // a digest, or an image with its digest
	Source Source `json:"source,omitzero"`
	Depth  int    `json:"depth,omitempty"` // see events.CommitAncestry.Depth
	// Image is the repository of the image that the artifact replaces. It is set only
	// for targets that match images; see targets.ReplacedImage.
	Image string `json:"image,omitempty"`
	// LabelCommit is the commit that an image claims to come from. It is only displayed;
	// see events.FactLabelCommit.
	LabelCommit string `json:"labelCommit,omitempty"`
	// Unchanged means that the digest was already live when it was deployed.
	Unchanged bool `json:"unchanged,omitempty"`
	// Descends means that the artifact's commit is known to be a descendant of the
	// commit that it replaced.
	Descends bool `json:"descends,omitempty"`
}

// DeploymentEntry is one attempt to put a version into an environment. Runs report
// it to the environment, which owns it. Times are milliseconds since 1970 UTC.
type DeploymentEntry struct {
	ID string `json:"id"`
	// Seq numbers the deployments of an environment from 1. Those imported from
	// data format 1 count down from 0.
	Seq       int64      `json:"seq,omitempty"`
	Kind      string     `json:"kind"`   // one of the deployment kinds, such as events.KindDeploy
	Status    string     `json:"status"` // one of the deployment statuses, such as events.DeploymentLive
	Run       string     `json:"run"`
	Workflow  string     `json:"wf,omitempty"`
	Path      string     `json:"path,omitempty"` // path of the deploy task
	Grant     int64      `json:"grant,omitempty"`
	Artifacts []Artifact `json:"artifacts,omitempty"` // sorted by name; none for a stop
	Settings  string     `json:"settings,omitempty"`  // fingerprint of the deploy settings
	Target    string     `json:"target,omitempty"`    // fingerprint of the environment's target, config and secret references
	URL       string     `json:"url,omitempty"`
	EventAt   int64      `json:"eventAt,omitempty"` // the timestamp that the sender gave the event that started the run
	Canary    bool       `json:"canary,omitempty"`

	StartedAt int64 `json:"t0,omitempty"`
	ServedAt  int64 `json:"served,omitempty"` // when the deployment first served or interrupted traffic
	LiveAt    int64 `json:"live,omitempty"`   // when the deployment completed
	EndedAt   int64 `json:"t1,omitempty"`     // when the deployment failed, or was replaced or rolled back

	Unknown bool   `json:"unknown,omitempty"` // the deployment failed and left the environment in an unknown state
	Undone  bool   `json:"undone,omitempty"`  // the run that made the deployment also rolled it back
	EndedBy string `json:"endedBy,omitempty"` // the run that replaced or rolled back the deployment
	// Order is how the deployed version compares with the one that it replaced, such as
	// OrderOlder. It is empty if there was nothing to compare.
	Order    string   `json:"order,omitempty"`
	Replaces []string `json:"replaces,omitempty"` // IDs of the deployments that were live before this one
	Restores *Origin  `json:"restores,omitempty"` // set for a rollback or restart

	// Change holds the run's details for the history. It is nil if they must be read
	// from the run, as for imported deployments.
	Change *DeployedChange `json:"change,omitempty"`
}

// DeployedChange is what the history shows of a deployment's run. Keeping it in the
// entry saves reading one run for each row.
type DeployedChange struct {
	Title      string   `json:"title,omitempty"`
	StartedBy  string   `json:"by,omitempty"`
	Authors    []string `json:"authors,omitempty"`
	ApprovedBy []string `json:"approvedBy,omitempty"`
}

// Origin identifies the deployment that first made a version live.
type Origin struct {
	ID    string `json:"id"`
	Seq   int64  `json:"seq"`
	Grant int64  `json:"grant,omitempty"`
}

// Origin returns the deployment that first made the version of d live.
func (d *DeploymentEntry) Origin() Origin {
	if d.Restores != nil {
		return *d.Restores
	}
	return Origin{ID: d.ID, Seq: d.Seq, Grant: d.Grant}
}

// How a commit relates to the live commit.
const (
	OrderOlder   = "older"
	OrderNewer   = "newer"
	OrderUnknown = "unknown" // divergent, or not enough ancestry was reported
)

// Report tells an environment about work of the run that holds its lock. Either
// Deployment or Task is set.
type Report struct {
	Run        string           `json:"run"`
	Grant      int64            `json:"grant"`
	Deployment *DeploymentEntry `json:"deployment,omitempty"`
	// Ancestry has the ancestry of the commits of a completed deployment, by commit.
	Ancestry map[string]events.CommitAncestry `json:"ancestry,omitempty"`
	Task     *TaskEntry                       `json:"task,omitempty"`
}

// TaskEntry is a task other than a deployment that may have changed an
// environment, such as a migration.
type TaskEntry struct {
	Run    string `json:"run"`
	Path   string `json:"path"`
	Kind   string `json:"kind,omitempty"`
	Grant  int64  `json:"grant,omitempty"`
	At     int64  `json:"t,omitempty"`
	Undone bool   `json:"undone,omitempty"`
	// Live is true for a run task without an artifact, such as a scheduled job.
	Live bool `json:"live,omitempty"`
	// Outcome is set once the task has ended without succeeding.
	Outcome string `json:"outcome,omitempty"`
}

// LiveArtifact is an artifact that is live in an environment.
type LiveArtifact struct {
	Artifact
	Deployment string `json:"deployment"`          // ID of the deployment that made the artifact live
	Run        string `json:"run"`                 // ID of that deployment's run
	Workflow   string `json:"wf,omitempty"`        // name of that run's workflow
	Since      int64  `json:"since"`               // when the artifact went live
	EventAt    int64  `json:"eventAt,omitempty"`   // see DeploymentEntry.EventAt
	Ancestors  string `json:"ancestors,omitempty"` // see events.CommitAncestry.Ancestors
}

// RolledBack is an artifact that was rolled back in an environment and has not
// been deployed there since.
type RolledBack struct {
	Deployment string `json:"deployment"` // ID of the deployment that was rolled back
	Name       string `json:"name,omitempty"`
	Image      string `json:"image,omitempty"` // see Artifact.Image
	Digest     string `json:"digest"`
	Commit     string `json:"commit,omitempty"`
	Depth      int    `json:"depth,omitempty"` // depth of the commit
	Settings   string `json:"settings,omitempty"`
	// SettingsOnly means that the digest stayed live with other settings.
	SettingsOnly bool   `json:"settingsOnly,omitempty"`
	Undone       bool   `json:"undone,omitempty"` // rolled back by its own run, not by a user
	By           string `json:"by"`               // the run that performed the rollback
	At           int64  `json:"t"`
}

// Matches reports whether an artifact with some settings is the version that was rolled back.
func (r RolledBack) Matches(artifact, settings string) bool {
	return r.Digest == events.ArtifactDigest(artifact) && (!r.SettingsOnly || r.Settings == settings)
}

// Versions is what an environment tells a run about its versions when it grants
// the lock.
type Versions struct {
	Live       []LiveArtifact `json:"live,omitempty"`
	RolledBack []RolledBack   `json:"rolledBack,omitempty"` // newest first
}

// Candidate is an artifact that a run intends to deploy.
type Candidate struct {
	Artifact
	Run       string `json:"run"`
	Exempt    bool   `json:"exempt,omitempty"` // the run is a retry, rollback or restart, so the artifact is never outdated
	Workflow  string `json:"wf"`
	Settings  string `json:"settings,omitempty"`
	StartedAt int64  `json:"t0"`                // when the run, or its topmost parent, started
	ByEvent   bool   `json:"byEvent,omitempty"` // an event started the run
	EventAt   int64  `json:"eventAt,omitempty"`
	// Reverts is the ID of the deployment that a rollback was requested for.
	Reverts string `json:"reverts,omitempty"`
	// Ancestry is the commit ancestry that the artifact's build reported.
	Ancestry events.CommitAncestry `json:"ancestry,omitzero"`
}

// Verdict is the result of comparing an artifact that a run intends to deploy with
// an environment's live and rolled-back versions.
type Verdict struct {
	Name     string `json:"name,omitempty"`
	Ref      string `json:"ref"`
	Order    string `json:"order,omitempty"`    // one of the Order constants; empty if there is nothing to compare
	Outdated bool   `json:"outdated,omitempty"` // the candidate must not be deployed
	// RolledBack means that the candidate is outdated because it was rolled back
	// earlier.
	RolledBack bool   `json:"rolledBack,omitempty"`
	Commits    int    `json:"commits,omitempty"` // number of commits that deploying an older candidate would remove; 0 if unknown
	Live       string `json:"live,omitempty"`    // the live commit, or the live artifact if it has no commit
	Run        string `json:"run,omitempty"`     // the run that deployed the live version, or rolled the candidate back

	RolledBackBy string `json:"rolledBackBy,omitempty"` // the run that rolled back a candidate that may be deployed anyway
	Unplanned    bool   `json:"unplanned,omitempty"`    // the candidate is a rollback, and the live version is newer than its request
}

// NeedsNotice reports whether a waiting run must be notified of the verdict.
func (v Verdict) NeedsNotice() bool {
	return v.Outdated || v.Order == OrderOlder || v.RolledBackBy != "" || v.Unplanned
}

// Watch is a run's request to be notified when the artifacts that it intends to
// deploy become older than an environment's live version. The environment's
// notifications use the same type.
type Watch struct {
	Run         string      `json:"run"`
	Environment string      `json:"env"`
	Candidates  []Candidate `json:"candidates,omitempty"` // in a request: the artifacts that the run intends to deploy
	Verdicts    []Verdict   `json:"verdicts,omitempty"`   // in a report: only candidates that are older or outdated
	N           int64       `json:"n,omitempty"`          // in a report: sequence number
}

// Priority lets a rollback or restart overtake the runs that wait for an environment.
type Priority struct {
	Preempt     bool   `json:"preempt,omitempty"`     // cancel a canary that holds the lock
	SkipWindows bool   `json:"skipWindows,omitempty"` // windows and freezes do not apply
	Hold        string `json:"hold,omitempty"`        // ID of the hold placed with this rollback; if set, holds placed by rollbacks do not block it
	By          string `json:"by,omitempty"`          // the user who requested the rollback or restart
}

// Preemption asks the run that holds an environment to cancel its canary there.
type Preemption struct {
	Environment string `json:"env"`
	Grant       int64  `json:"grant"`
	Run         string `json:"run"` // ID of the rollback's run
	By          string `json:"by"`  // who requested the rollback
}

// Verification lists artifacts that a run deployed to an environment and then
// checked with other states there.
type Verification struct {
	Failed []string `json:"failed,omitempty"` // artifacts for which a checking state did not succeed
	Passed []string `json:"passed,omitempty"` // artifacts for which the failed state succeeded on a later visit
}

// Redeploy describes a run that rolls back or restarts one environment. The run
// uses the definitions of the run that made the original deployment.
type Redeploy struct {
	Kind        string `json:"kind"` // events.KindRollback or events.KindRestart
	Environment string `json:"env"`
	Reason      string `json:"reason,omitempty"`

	Restores  Origin     `json:"restores"`
	Target    string     `json:"target"`            // ID of the deployment whose version is deployed
	Current   string     `json:"current,omitempty"` // ID of the deployment that is rolled back or restarted
	Artifacts []Artifact `json:"artifacts"`
	Path      string     `json:"path"` // path of the original deploy task
	Strategy  string     `json:"strategy"`
	// With has the recorded settings. Those that read the environment or a secret
	// input are evaluated again.
	With     Values  `json:"with,omitempty"`
	Settings string  `json:"settings,omitempty"` // see DeploymentEntry.Settings
	EventAt  int64   `json:"eventAt,omitempty"`  // see DeploymentEntry.EventAt
	Guards   []Guard `json:"guards,omitempty"`   // the original deployment's approvals, in the order in which they were given

	Previous  bool   `json:"previous,omitempty"`  // the target is the previous version
	Expedited bool   `json:"expedited,omitempty"` // the requester's role skips approvals and windows
	Hold      string `json:"hold,omitempty"`      // ID of the environment hold that was placed with the rollback

	Roles    []string `json:"roles,omitempty"`    // the requester's roles that allow an expedited rollback
	Restarts []string `json:"restarts,omitempty"` // names of other live artifacts that a restart covers
}

// RollbackHold is the prefix of the ID of a hold that was placed with a rollback.
const RollbackHold = "rollback-"

// Guard is an approval state that guarded the original deployment.
type Guard struct {
	Workflow string `json:"wf"`
	State    string `json:"state"`
	// Scope holds the inputs and outputs that the approval reads. It is set only if the
	// approval belongs to a parent of the run that deployed.
	Scope Values `json:"scope,omitempty"`
}

// Mark is a person's statement that an artifact is bad.
type Mark struct {
	Digest       string   `json:"digest"`
	By           string   `json:"by"`
	Reason       string   `json:"why,omitempty"`
	At           int64    `json:"t,omitempty"`
	Environments []string `json:"envs,omitempty"` // sorted; empty for all
}

// Covers reports whether the mark applies to an environment.
func (m Mark) Covers(environment string) bool {
	return len(m.Environments) == 0 || slices.Contains(m.Environments, environment)
}

// HistoryPage is a batch of deployments that no longer fit in the state of their
// environment, oldest first.
type HistoryPage struct {
	Deployments []DeploymentEntry `json:"deployments"`
}
