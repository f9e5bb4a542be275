package forge

import (
	"context"
	"time"
)

// provider publishes run status through the API of one kind of Git host.
type provider interface {
	// setCommitStatus reports the state of a run on its commit.
	setCommitStatus(ctx context.Context, at commitRef, r *runReport) error
	// updateDeployment reports the progress of a run in an environment. It is
	// idempotent.
	updateDeployment(ctx context.Context, at commitRef, r *runReport, p *deploymentState) error
	// findMergeRequest returns the number of the MR that introduced a commit, or 0.
	findMergeRequest(ctx context.Context, at commitRef) (int64, error)
	// commentAPI describes the endpoints for merge request comments.
	commentAPI() commentEndpoints
}

// commitRef identifies a revision in a repository on the Git provider.
type commitRef struct {
	Path   string `json:"path"` // repository path
	SHA    string `json:"sha"`
	Branch string `json:"branch,omitempty"`
	Tag    string `json:"tag,omitempty"`
}

// runReport is the information about a run to publish.
type runReport struct {
	runID              string
	started            time.Time
	statusName         string // name of the commit status (its "context" on GitHub)
	title              string
	phase              phase
	reason             string // one-line explanation of the run's status
	link               string // the run's URL; empty if the server's URL is unknown
	previousPipelineID int64  // GitLab only: the pipeline of the previous status
	pipelineID         int64  // GitLab only: set by setCommitStatus for the next call
}

// deploymentState tracks a run's deployment to one environment.
type deploymentState struct {
	Name  string    `json:"name"`
	Path  string    `json:"path,omitempty"` // path of the workflow state that deploys
	Phase phase     `json:"phase"`
	URL   string    `json:"url,omitempty"`
	At    time.Time `json:"at,omitzero"`  // when the deployment succeeded
	ID    int64     `json:"id,omitempty"` // the provider's deployment ID
	Told  phase     `json:"told,omitempty"`
}

// requestComment is a note on a merge request.
type requestComment struct {
	id      int64
	text    string
	version int // comment version, which Bitbucket Data Center requires for updates
}
