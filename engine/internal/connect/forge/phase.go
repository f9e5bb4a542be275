package forge

import (
	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
)

// phase is the state of a run or a deployment, reduced to the values that Git
// providers distinguish.
type phase string

const (
	phaseWaiting    phase = "waiting" // waiting for approval, or to enter an environment
	phaseRunning    phase = "working"
	phaseSucceeded  phase = "succeeded"
	phaseFailed     phase = "failed"
	phaseCanceled   phase = "cancelled"
	phaseRolledBack phase = "undone" // applies only to deployments
)

func (p phase) isFinal() bool { return p != phaseWaiting && p != phaseRunning }

func runPhase(r *events.RunView) phase {
	switch {
	case r.EndedAt == nil && r.Status == "waiting":
		return phaseWaiting
	case r.EndedAt == nil:
		return phaseRunning
	}
	return outcomePhase(r.Outcome)
}

// outcomePhase returns the phase that corresponds to an outcome.
func outcomePhase(outcome string) phase {
	switch outcome {
	case events.Succeeded:
		return phaseSucceeded
	case events.Cancelled, events.Superseded:
		return phaseCanceled
	}
	return phaseFailed
}

// stateNames maps phases to a provider's state values.
type stateNames map[phase]string

// Commit status states, by provider.
var (
	gitHubStatusStates     = stateNames{phaseWaiting: "pending", phaseRunning: "pending", phaseSucceeded: "success", phaseFailed: "failure", phaseCanceled: "error"}
	gitLabStatusStates     = stateNames{phaseWaiting: "pending", phaseRunning: "running", phaseSucceeded: "success", phaseFailed: "failed", phaseCanceled: "canceled"}
	cloudStatusStates      = stateNames{phaseWaiting: "INPROGRESS", phaseRunning: "INPROGRESS", phaseSucceeded: "SUCCESSFUL", phaseFailed: "FAILED", phaseCanceled: "STOPPED"}
	dataCenterStatusStates = stateNames{phaseWaiting: "INPROGRESS", phaseRunning: "INPROGRESS", phaseSucceeded: "SUCCESSFUL", phaseFailed: "FAILED", phaseCanceled: "CANCELLED"}
)

// Deployment states, by provider. GitLab has no state for a waiting deployment.
var (
	gitHubDeploymentStates     = stateNames{phaseWaiting: "queued", phaseRunning: "in_progress", phaseSucceeded: "success", phaseFailed: "failure", phaseCanceled: "error", phaseRolledBack: "inactive"}
	gitLabDeploymentStates     = stateNames{phaseRunning: "running", phaseSucceeded: "success", phaseFailed: "failed", phaseCanceled: "canceled", phaseRolledBack: "canceled"}
	dataCenterDeploymentStates = stateNames{phaseWaiting: "PENDING", phaseRunning: "IN_PROGRESS", phaseSucceeded: "SUCCESSFUL", phaseFailed: "FAILED", phaseCanceled: "CANCELLED", phaseRolledBack: "ROLLED_BACK"}
)

// newProvider returns the provider implementation for a client.
func newProvider(c *Client) provider {
	switch {
	case c.Kind() == connect.GitHub:
		return gitHub{c}
	case c.Kind() == connect.GitLab:
		return gitLab{c}
	case c.Kind() == connect.Gitea:
		return gitea{gitHub{c}}
	case c.Cloud():
		return bitbucketCloud{c}
	}
	return bitbucketDataCenter{c}
}
