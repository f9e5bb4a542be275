package events

import "strings"

// Earlier returns the deployments of the runs whose IDs start with run, newest
// first. If run is "", it returns the deployments that were not rolled back and
// whose artifact differs from the live one.
func (h *History) Earlier(run string) (found []DeploymentView) {
	for _, d := range h.Deployments {
		if d.Artifact != "" && (run != "" && strings.HasPrefix(d.Run, run) || run == "" && d.Status != DeploymentRolledBack && ArtifactDigest(d.Artifact) != ArtifactDigest(h.Deployments[0].Artifact)) {
			found = append(found, d)
		}
	}
	return found
}

// Again returns a request that retries the deployment's run to deploy it again. The
// environment's rules apply, and approvals are requested again. It requires
// DeploymentView.State. The run continues through its later states; use
// VerbEnvRollback to change only one environment.
func (d *DeploymentView) Again(id, reason string) RetryRun {
	return RetryRun{ID: id, Run: d.Run, From: d.State, Reason: reason, Ask: true}
}
