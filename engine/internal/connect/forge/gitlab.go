package forge

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

// gitLab is the provider for GitLab.
type gitLab struct{ *Client }

const maxGitLabDescription = 255 // in characters

// setCommitStatus posts every status of a run to the pipeline that its first status
// went to. Otherwise GitLab would add later statuses to a newer pipeline of the same
// commit, and the old pipeline would run forever.
func (g gitLab) setCommitStatus(ctx context.Context, at commitRef, r *runReport) error {
	in := jsonObject{"state": gitLabStatusStates[r.phase], "name": r.statusName, "description": descriptionText(r.reason, maxGitLabDescription), "target_url": r.link}
	if !r.phase.isFinal() { // GitLab keeps the description until the state changes, so the reason could go stale
		in["description"] = descriptionText(r.title, maxGitLabDescription)
	}
	if r.previousPipelineID != 0 {
		in["pipeline_id"] = r.previousPipelineID
	}
	var made forgeapi.Payload
	err := g.doInRepo(ctx, at, http.MethodPost, in.omitEmpty(), &made, "statuses/%s", at.SHA)
	if r.pipelineID = made.Int("pipeline_id"); err != nil && strings.Contains(err.Error(), "Cannot transition status") {
		r.pipelineID, err = r.previousPipelineID, nil // not an error: the commit status has already reached or passed the requested state
	}
	return err
}

func (g gitLab) updateDeployment(ctx context.Context, at commitRef, r *runReport, p *deploymentState) error {
	status := gitLabDeploymentStates[p.Phase]
	if status == "" || p.ID == 0 && (p.Phase == phaseCanceled || p.Phase == phaseRolledBack) || p.ID != 0 && p.Phase == phaseRunning {
		return nil // GitLab cannot return a finished deployment to running, but its outcome can still change
	}
	var d forgeapi.Payload // the deployment as GitLab returns it
	var err error
	if p.ID == 0 {
		if d, err = g.findDeployment(ctx, at, r, p); err != nil {
			return err
		}
		p.ID = d.Int("id")
	}
	switch {
	case p.ID == 0:
		err = g.doInRepo(ctx, at, http.MethodPost, jsonObject{"environment": p.Name, "sha": at.SHA, "ref": cmp.Or(at.Branch, at.Tag, at.SHA),
			"tag": at.Branch == "" && at.Tag != "", "status": status}, &d, "deployments")
		p.ID = d.Int("id")
	case d.Text("status") != status:
		err = g.doInRepo(ctx, at, http.MethodPut, jsonObject{"status": status}, &d, "deployments/%d", p.ID)
	}
	environment := d.Int("environment.id")
	if err != nil || p.URL == "" || environment == 0 || d.Text("environment.external_url") != "" {
		return err
	}
	return g.doInRepo(ctx, at, http.MethodPut, jsonObject{"external_url": p.URL}, nil, "environments/%d", environment)
}

// findDeployment returns a deployment of the commit that was created after the run
// started, and not by a GitLab CI job. It returns nil if there is none.
func (g gitLab) findDeployment(ctx context.Context, at commitRef, r *runReport, p *deploymentState) (found forgeapi.Payload, err error) {
	query := url.Values{"environment": {p.Name}, "order_by": {"id"}, "sort": {"desc"}}
	err = g.listInRepo(ctx, at, func(d forgeapi.Payload) bool {
		if made, err := time.Parse(time.RFC3339, d.Text("created_at")); err != nil || made.Before(r.started) {
			return false
		}
		if d.Text("sha") == at.SHA && d["deployable"] == nil { // deployable is set for deployments by CI jobs
			found = d
		}
		return found == nil
	}, "deployments?%s", query.Encode())
	return found, err
}

func (g gitLab) findMergeRequest(ctx context.Context, at commitRef) (int64, error) {
	return g.firstItemInt(ctx, at, "iid", "repository/commits/%s/merge_requests", at.SHA)
}

func (gitLab) commentAPI() commentEndpoints {
	return commentEndpoints{collectionPath: "merge_requests/%d/notes", itemPath: "merge_requests/%d/notes/%d", listPath: "merge_requests/%d/notes?sort=asc", updateMethod: http.MethodPut, textField: "body", encodeBody: plainCommentBody}
}
