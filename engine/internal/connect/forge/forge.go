package forge

import (
	"context"
	"time"
)

// provider publishes run status through the API of one kind of Git host.
type forge interface {
	// setCommitStatus reports the state of a run on its commit.
	status(ctx context.Context, at commit, r *report) error
	// updateDeployment reports the progress of a run in an environment. It is
	// idempotent.
	deployment(ctx context.Context, at commit, r *report, p *place) error
	// findMergeRequest returns the number of the MR that introduced a commit, or 0.
	request(ctx context.Context, at commit) (int64, error)
	// commentAPI describes the endpoints for merge request comments.
	thread() thread
}

// commitRef identifies a revision in a repository on the Git provider.
type commit struct {
	Path   string `json:"path"` // repository path
	SHA    string `json:"sha"`
	Branch string `json:"branch,omitempty"`
	Tag    string `json:"tag,omitempty"`
}

// runReport is the information about a run to publish.
type report struct {
	run     string
	started time.Time
	name    string // context of the commit status
	title   string
	phase   phase
	reason  string // one line
	link    string // the run's URL; empty if the server's URL is unknown
	earlier int64  // GitLab only: the pipeline of the previous status
	note    int64  // GitLab only: set by setCommitStatus for the next call
}

// deploymentState tracks a run's deployment to one environment.
type place struct {
	Name  string    `json:"name"`
	Path  string    `json:"path,omitempty"` // path of the workflow state that deploys
	Phase phase     `json:"phase"`
	URL   string    `json:"url,omitempty"`
	At    time.Time `json:"at,omitzero"`  // when the deployment succeeded
	ID    int64     `json:"id,omitempty"` // the provider's deployment ID
	Told  phase     `json:"told,omitempty"`
}

// requestComment is a note on a merge request.
type comment struct {
	id      int64
	text    string
	version int // Bitbucket Data Center requires it for updates
}
