package forge

import (
	"context"
	"net/http"
	"net/url"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

// gitHub is the provider for GitHub and GitHub Enterprise Server.
type gitHub struct{ *Client }

const maxGitHubDescription = 140 // in characters

func (g gitHub) setCommitStatus(ctx context.Context, at commitRef, r *runReport) error {
	return g.doInRepo(ctx, at, http.MethodPost, jsonObject{
		"state": gitHubStatusStates[r.phase], "context": r.statusName, "description": descriptionText(r.reason, maxGitHubDescription), "target_url": r.link}.omitEmpty(), nil, "statuses/%s", at.SHA)
}

func (g gitHub) updateDeployment(ctx context.Context, at commitRef, r *runReport, p *deploymentState) error {
	if p.ID == 0 {
		var err error
		if p.ID, err = g.findOrCreateDeployment(ctx, at, r, p); err != nil {
			return err
		}
	}
	return g.doInRepo(ctx, at, http.MethodPost, jsonObject{
		"state": gitHubDeploymentStates[p.Phase], "description": descriptionText(r.reason, maxGitHubDescription), "log_url": r.link, "environment_url": p.URL}.omitEmpty(), nil, "deployments/%d/statuses", p.ID)
}

// findOrCreateDeployment returns the ID of the run's deployment, creating it if
// necessary.
func (g gitHub) findOrCreateDeployment(ctx context.Context, at commitRef, r *runReport, p *deploymentState) (id int64, err error) {
	query := url.Values{"sha": {at.SHA}, "environment": {p.Name}}
	err = g.listInRepo(ctx, at, func(d forgeapi.Payload) bool {
		if d.Text("payload.run") == r.runID {
			id = d.Int("id")
		}
		return id == 0
	}, "deployments?%s", query.Encode())
	if err != nil || id != 0 {
		return id, err
	}
	var created forgeapi.Payload
	err = g.doInRepo(ctx, at, http.MethodPost, jsonObject{
		"ref": at.SHA, "environment": p.Name, "description": descriptionText(r.title, maxGitHubDescription), "payload": jsonObject{"run": r.runID},
		"auto_merge": false, "required_contexts": []string{}}, &created, "deployments") // by default, GitHub merges the default branch and requires passing statuses
	return created.Int("id"), err
}

func (g gitHub) findMergeRequest(ctx context.Context, at commitRef) (number int64, err error) {
	err = g.listInRepo(ctx, at, func(p forgeapi.Payload) bool {
		exact := p.Text("merge_commit_sha") == at.SHA || p.Text("head.sha") == at.SHA
		if number == 0 || exact {
			number = p.Int("number")
		}
		return !exact
	}, "commits/%s/pulls", at.SHA)
	return number, err
}

func (gitHub) commentAPI() commentEndpoints {
	return commentEndpoints{collectionPath: "issues/%d/comments", itemPath: "issues/comments/%[2]d", updateMethod: http.MethodPatch, textField: "body", encodeBody: plainCommentBody}
}

func plainCommentBody(c requestComment) jsonObject { return jsonObject{"body": c.text} }

// gitea is the provider for Gitea and Forgejo, whose API is almost the same as
// GitHub's.
type gitea struct{ gitHub }

// updateDeployment does nothing, because Gitea has no deployments.
func (gitea) updateDeployment(context.Context, commitRef, *runReport, *deploymentState) error {
	return nil
}

func (g gitea) findMergeRequest(ctx context.Context, at commitRef) (int64, error) {
	var p forgeapi.Payload
	err := g.doInRepo(ctx, at, http.MethodGet, nil, &p, "commits/%s/pull", at.SHA)
	return ignoreNotFound(p.Int("number"), err)
}
