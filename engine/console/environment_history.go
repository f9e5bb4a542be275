package console

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// The number of deployments that the history lists by default, and when the user
// asks for more.
const (
	defaultHistoryLimit = 10
	maxHistoryLimit     = 100
)

// pastDeployment is a row of an environment's history.
type pastDeployment struct {
	events.DeploymentView
	Restorable bool   // the user can roll back to it
	Uncertain  string // see events.EnvironmentView
}

var deploymentBadges = map[string]badge{
	events.DeploymentInProgress: {"work", "In progress", "work"},
	events.DeploymentLive:       {"check", "Live", "good"},
	events.DeploymentReplaced:   {"arrow", "Replaced", "still"},
	events.DeploymentRolledBack: {"undo", "Rolled back", "bad"},
	events.DeploymentFailed:     {"x", "Failed", "bad"},
}

// Look returns the badge for the deployment's status.
func (d pastDeployment) Look() badge {
	if note := describeUncertainty(d.Uncertain); note != nil && d.Status == events.DeploymentLive {
		return note.badge
	}
	return cmp.Or(deploymentBadges[d.Status], badge{"flag", d.Status, "still"})
}

// KindLabel returns the kind, or "" for an ordinary deployment.
func (d pastDeployment) KindLabel() string {
	if kind := render.Kind(&d.DeploymentView); kind != events.KindDeploy {
		return kind
	}
	return ""
}

// Duration returns how long the deployment was live, or 0.
func (d pastDeployment) Duration() time.Duration {
	if d.EndedAt == nil || d.Status == events.DeploymentFailed {
		return 0
	}
	return d.EndedAt.Sub(d.At)
}

// AllArtifacts returns the artifacts of the deployment.
func (d pastDeployment) AllArtifacts() []events.ArtifactView {
	return render.ArtifactsOf(&d.DeploymentView)
}

// Unmarked returns the artifacts that are not marked as bad.
func (d pastDeployment) Unmarked() []events.ArtifactView {
	return slices.DeleteFunc(slices.Clone(d.AllArtifacts()), func(a events.ArtifactView) bool {
		return slices.ContainsFunc(d.Marks, func(m events.MarkView) bool { return m.Artifact == events.ArtifactDigest(a.Artifact) })
	})
}

// readHistory loads the environment's deployments and marks those that the user can
// roll back to.
func (b *environmentBody) readHistory(v *userRequest, defs *activeDefinitions) {
	limit := defaultHistoryLimit
	if b.Expanded = v.URL.Query().Has("all"); b.Expanded {
		limit = maxHistoryLimit
	}
	completed := queryRequired[events.History](v, events.VerbEnvHistory, events.ReadHistory{Environment: b.Name, Limit: limit + 1}).Deployments
	all := queryRequired[events.History](v, events.VerbEnvHistory, events.ReadHistory{Environment: b.Name, Limit: limit + 1, All: true}).Deployments
	offerable := map[string]bool{} // IDs of rollback candidates: one deployment for each version that is not live
	if len(completed) > 0 {
		b.Last, b.Reverted = &completed[0], b.Uncertain != events.UncertainFailed && isReverted(completed)
		b.Retry = b.mayRedeploy(v, defs, b.Last.Workflow)
		seen := map[string]bool{}
		for _, d := range completed {
			version := cmp.Or(d.Restores, d.ID)
			offerable[d.ID] = !seen[version] && d.Status != events.DeploymentLive && d.Artifact != "" && len(d.Marks) == 0
			seen[version] = true
		}
	}
	b.Older = len(all) > limit
	for _, d := range all[:min(limit, len(all))] {
		b.History = append(b.History, pastDeployment{d, offerable[d.ID] && b.mayRedeploy(v, defs, d.Workflow).May, b.Uncertain})
	}
}

// mayRedeploy checks whether the user can roll back to, or restart, a deployment of
// a workflow.
func (b *environmentBody) mayRedeploy(v *userRequest, defs *activeDefinitions, workflow string) accessCheck {
	if e := b.Definition; e != nil && e.Spec.Rollback != nil && e.Spec.Rollback.Disabled {
		return accessCheck{Why: cmp.Or(e.Spec.Rollback.Reason, "This environment does not allow rollbacks or restarts.")}
	}
	if workflow == "" {
		return accessCheck{Why: "You cannot read the run that deployed this version."}
	}
	return v.checkAccess(defs, workflows.ActRunRetry, workflow)
}

// isReverted reports whether the live artifact was first deployed before another one
// in the list, which is newest first.
func isReverted(list []events.DeploymentView) bool {
	if list[0].Kind == events.KindRollback {
		return true
	}
	first := map[string]time.Time{}
	for _, d := range list {
		first[events.ArtifactDigest(d.Artifact)] = d.At
	}
	now := events.ArtifactDigest(list[0].Artifact)
	return now != "" && len(list[0].Artifacts) <= 1 && slices.ContainsFunc(list, func(d events.DeploymentView) bool {
		return d.Artifact != "" && first[events.ArtifactDigest(d.Artifact)].After(first[now])
	})
}

func markArtifact(v *userRequest) (string, error) {
	req := events.MarkArtifact{ID: commandID(v), Artifact: v.PostFormValue("artifact"), Reason: strings.TrimSpace(v.PostFormValue("reason"))}
	if req.Reason == "" {
		return "", httpErrorf(http.StatusUnprocessableEntity, "a mark needs a reason, which is shown to everyone who tries to deploy the artifact")
	}
	_, err := v.callService(events.VerbArtifactMark, req)
	return environmentPath(v.PathValue("name")), err
}

func unmarkArtifact(v *userRequest) (string, error) {
	_, err := v.callService(events.VerbArtifactUnmark, events.UnmarkArtifact{ID: commandID(v), Artifact: v.PostFormValue("artifact")})
	return environmentPath(v.PathValue("name")), err
}
