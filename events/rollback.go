package events

import "time"

// Verbs for rolling back, restarting and comparing environments, and for marking
// artifacts as bad.
const (
	VerbEnvRollbackPlan = "environment.rollbackPlan" // PlanRollback → RollbackPlan
	VerbEnvRollback     = "environment.rollback"     // RollbackEnvironment → Redeployment
	VerbEnvRestart      = "environment.restart"      // RestartEnvironment → Redeployment
	VerbEnvCompare      = "environment.compare"      // CompareEnvironments → EnvironmentComparison
	VerbArtifactMark    = "artifact.mark"            // MarkArtifact → nothing
	VerbArtifactUnmark  = "artifact.unmark"          // UnmarkArtifact → nothing
	VerbArtifactMarks   = "artifact.marks"           // nothing → ArtifactMarks
)

// Statuses of a deployment.
const (
	DeploymentInProgress = "inProgress"
	DeploymentLive       = "live"
	DeploymentReplaced   = "replaced"   // replaced by a later deployment
	DeploymentRolledBack = "rolledBack" // rolled back by a user or by its workflow
	DeploymentFailed     = "failed"
)

// Kinds of deployments.
const (
	KindDeploy   = "deploy"
	KindRollback = "rollback"
	KindRestart  = "restart"
	KindStop     = "stop"
)

// Error codes of deployments that did not start.
const (
	CodeOutdated       = "outdated"        // a newer version is live, or this version was rolled back
	CodeMarkedBad      = "marked_bad"      // a user marked the artifact as bad
	CodePreempted      = "preempted"       // a rollback canceled the canary
	CodeVersionChanged = "version_changed" // the version to restart is no longer live
	CodeNoRollback     = "no_rollback"     // the environment does not allow rollbacks and restarts
)

// FactServed is the fact in which a deploy worker reports that a deployment which
// did not succeed served or interrupted traffic. Its value is true.
const FactServed = "served"

// PlanRollback previews a rollback. It changes nothing.
type PlanRollback struct {
	Environment string `json:"environment" validate:"required"`
	To          string `json:"to,omitempty" validate:"max=200"` // ID, or ID prefix, of a deployment or of its run. Default: the previous version
}

// RollbackEnvironment starts a run that deploys an earlier version to one environment.
type RollbackEnvironment struct {
	ID          string `json:"id" validate:"required,max=100"`
	Environment string `json:"environment" validate:"required"`
	To          string `json:"to,omitempty" validate:"max=200"`      // ID, or ID prefix, of a deployment or of its run. Default: the previous version
	Expect      string `json:"expect,omitempty" validate:"max=200"`  // ID of the plan that was shown. The request is rejected if the plan has changed
	Hold        bool   `json:"hold,omitempty"`                       // also hold the environment, so that only this rollback enters it
	Reason      string `json:"reason,omitempty" validate:"max=2000"` // the reason for the rollback, which is recorded with the run
	// Secrets are the secret inputs that the deployment reads, by name.
	Secrets map[string]string `json:"secrets,omitempty"`
}

// RestartEnvironment starts a run that deploys the live version again, or the last
// one if the environment was stopped.
type RestartEnvironment struct {
	ID          string `json:"id" validate:"required,max=100"`
	Environment string `json:"environment" validate:"required"`
	Reason      string `json:"reason,omitempty" validate:"max=2000"` // the reason for the restart, which is recorded with the run
	// Secrets are the secret inputs that the deployment reads, by name.
	Secrets map[string]string `json:"secrets,omitempty"`
}

// Redeployment is a rollback or restart that has started.
type Redeployment struct {
	Run  RunView      `json:"run"`  // the new run
	Plan RollbackPlan `json:"plan"` // what the run does. The response to a repeated request has only the environment and the two versions
}

// RollbackPlan summarizes a rollback or restart.
type RollbackPlan struct {
	ID          string `json:"id"` // identifies the two versions; send it as expect
	Environment string `json:"environment"`
	// Current is the deployment to roll back: the live one, or a newer one that is
	// in progress or whose result is unknown. It is missing if the environment is stopped.
	Current *DeploymentView `json:"current,omitempty"`
	// Target is the deployment whose version is restored. Its artifacts are only those that are restored.
	Target       DeploymentView `json:"target"`
	SettingsOnly bool           `json:"settingsOnly,omitempty"` // the artifacts stay the same, and only the deploy settings change
	// CommitsRemoved is the number of commits that the environment loses. It is missing if that is unknown.
	CommitsRemoved *int     `json:"commitsRemoved,omitempty"`
	Commits        []Commit `json:"commits,omitempty"` // the removed commits that are known, newest first
	// Tasks are the tasks, such as migrations, that ran in the environment after the
	// target version and that the rollback does not undo. They are listed oldest first.
	Tasks []EnvironmentTask `json:"tasks,omitempty"`
	// TasksIncomplete is true if more tasks may have run than are listed.
	TasksIncomplete bool `json:"tasksIncomplete,omitempty"`
	// Approvals are the approvals that are still needed before the version is deployed.
	Approvals []PlannedApproval `json:"approvals,omitempty"`
	Expedited bool              `json:"expedited,omitempty"` // the caller's role skips approvals and windows, and another person must review that
	Cancels   string            `json:"cancels,omitempty"`   // ID of the run whose canary is canceled
	Secrets   []string          `json:"secrets,omitempty"`   // names of the secret inputs to provide again
	Blockers  []string          `json:"blockers,omitempty"`  // what the run would wait for besides approvals, one sentence each: a window, hold, rule or lock
	Warnings  []string          `json:"warnings,omitempty"`  // warnings to consider before continuing, one sentence each
	MayHold   bool              `json:"mayHold,omitempty"`   // whether the caller may place a hold on the environment
	// MayOverride is whether the caller may use an emergency override for the new run.
	MayOverride bool `json:"mayOverride,omitempty"`
	// ApprovalsDespiteOverride are the approvals that an emergency override does not bypass.
	ApprovalsDespiteOverride []PlannedApproval `json:"approvalsDespiteOverride,omitempty"`
	// OwnApprovalSuffices is whether one approval by the caller completes approvalsDespiteOverride.
	OwnApprovalSuffices bool `json:"ownApprovalSuffices,omitempty"`
}

// EnvironmentTask is a task other than a deployment that may have changed an environment.
type EnvironmentTask struct {
	Run   string    `json:"run"`   // ID of its run
	State string    `json:"state"` // path of its state
	Kind  string    `json:"kind"`  // its task kind
	At    time.Time `json:"at"`    // when the task started
	// Live is true if the task ran the live version, as a scheduled job or a one-off command does.
	Live bool `json:"live,omitempty"`
	// Outcome is set if the task is known to have ended without succeeding.
	Outcome string `json:"outcome,omitempty"`
}

// PlannedApproval is an approval that a rollback or restart will request.
type PlannedApproval struct {
	State   string   `json:"state"`         // the state that requests the approval
	Missing []string `json:"missing"`       // what the approval needs, such as "needs 2 approvals from release-manager"
	Can     []string `json:"can,omitempty"` // who can approve, for display
	// People lists every known user and group, and whether each can approve.
	People []PersonView `json:"people,omitempty"`
}

// ArtifactView is one artifact of a version.
type ArtifactView struct {
	Name       string `json:"name,omitempty"` // the artifact's key in the deployment's `artifacts` field; omitted if the deployment uses the single `artifact` field
	Artifact   string `json:"artifact"`       // a digest, or an image with its digest
	Repository string `json:"repository,omitempty"`
	Commit     string `json:"commit,omitempty"` // the commit that the artifact was built from
	Branch     string `json:"branch,omitempty"` // the branch that had the commit
}

// CompareEnvironments reports how many commits one environment is behind another.
type CompareEnvironments struct {
	Environment string `json:"environment" validate:"required"`
	With        string `json:"with" validate:"required,max=200"` // the other environment
	Commits     bool   `json:"commits,omitempty"`                // also list the commits between the two versions
}

// EnvironmentComparison compares the live versions of two environments.
type EnvironmentComparison struct {
	Environment string               `json:"environment"`
	With        string               `json:"with"`      // the other environment
	Artifacts   []ArtifactComparison `json:"artifacts"` // each artifact that is live in either environment
	// Changes has the commits between the two versions, once for each pair of commits, if
	// they were requested, are known, and the caller may read the run that built them.
	// deployed is this environment's commit, and back is true if it is the newer one.
	Changes []ChangeView `json:"changes,omitempty"`
}

// Relations between the versions of an artifact in two environments.
const (
	RelationSame    = "same"
	RelationBehind  = "behind"
	RelationAhead   = "ahead"
	RelationUnknown = "unknown" // the histories diverged, a commit or what is running is not known, or one environment lacks the artifact
)

// ArtifactComparison compares one artifact in two environments.
type ArtifactComparison struct {
	Name     string        `json:"name,omitempty"`    // the artifact's key in the deployment's `artifacts` field
	Here     *ArtifactView `json:"here,omitempty"`    // what is live in the environment
	There    *ArtifactView `json:"there,omitempty"`   // what is live in the other environment
	Relation string        `json:"relation"`          // how the environment relates to the other one: same, behind, ahead or unknown
	Commits  int           `json:"commits,omitempty"` // by how many commits it is behind or ahead; missing if that is unknown

	HereUncertain  string `json:"hereUncertain,omitempty"`  // why `here` may not be what is running: failed, drift or unconfirmed. The relation is then never same
	ThereUncertain string `json:"thereUncertain,omitempty"` // the same for `there`
}

// MarkArtifact marks an artifact as bad. It can then no longer be deployed to the
// environments on which the caller may place a hold.
type MarkArtifact struct {
	ID       string `json:"id" validate:"required,max=100"`
	Artifact string `json:"artifact" validate:"required,max=1000"` // a digest, an image with its digest, or the first 12 or more digits of a digest that was deployed
	Reason   string `json:"reason" validate:"required,max=2000"`   // why the artifact is bad; shown to everyone who tries to deploy it
}

// UnmarkArtifact clears the marks of an artifact that the caller's permission covers.
type UnmarkArtifact struct {
	ID       string `json:"id" validate:"required,max=100"`
	Artifact string `json:"artifact" validate:"required,max=1000"` // a digest, an image with its digest, or the first 12 or more digits of a marked digest
	Reason   string `json:"reason,omitempty" validate:"max=2000"`  // why the marks are cleared; recorded in the audit log
}

// ArtifactMarks lists the artifacts that are marked as bad.
type ArtifactMarks struct {
	Marks []MarkView `json:"marks"` // each mark, newest first
}

// MarkView is a mark on a bad artifact.
type MarkView struct {
	Artifact     string    `json:"artifact"` // digest of the artifact
	By           string    `json:"by"`       // who marked the artifact
	Reason       string    `json:"reason"`
	At           time.Time `json:"at"`
	Environments []string  `json:"environments,omitempty"` // the environments that the artifact cannot be deployed to; omitted if the mark applies to all environments
}
