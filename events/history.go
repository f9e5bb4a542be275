package events

import "strings"

// Earlier returns the deployments of the runs whose IDs start with run, newest first.
// With "", it returns those of other artifacts than the live one that were not rolled back.
func (h *History) Earlier(run string) (found []DeploymentView) {
	for _, d := range h.Deployments {
		if d.Artifact != "" && (run != "" && strings.HasPrefix(d.Run, run) || run == "" && d.Status != DeploymentRolledBack && ArtifactDigest(d.Artifact) != ArtifactDigest(h.Deployments[0].Artifact)) {
			found = append(found, d)
		}
	}
	return found
}

// Again asks the run that has made a deployment to make it once more, by the
// rules of the environment: people who have to approve are asked anew. It needs
// DeploymentView.State. The run continues through its later states; use
// VerbEnvRollback to change one environment only.
func (d *DeploymentView) Again(id, reason string) RetryRun {
	return RetryRun{ID: id, Run: d.Run, From: d.State, Reason: reason, Ask: true}
}
