package forge

import (
	"context"
	"net/http"
	"net/url"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

// gitHub is the provider for GitHub and GitHub Enterprise Server.
type gitHub struct{ *Client }

const gitHubText = 140 // in characters

func (g gitHub) status(ctx context.Context, at commit, r *report) error {
	return g.send(ctx, at, http.MethodPost, object{
		"state": gitHubStatus[r.phase], "context": r.name, "description": cut(r.reason, gitHubText), "target_url": r.link}.filled(), nil, "statuses/%s", at.SHA)
}

func (g gitHub) deployment(ctx context.Context, at commit, r *report, p *place) error {
	if p.ID == 0 {
		var err error
		if p.ID, err = g.deploymentOf(ctx, at, r, p); err != nil {
			return err
		}
	}
	return g.send(ctx, at, http.MethodPost, object{
		"state": gitHubDeployment[p.Phase], "description": cut(r.reason, gitHubText), "log_url": r.link, "environment_url": p.URL}.filled(), nil, "deployments/%d/statuses", p.ID)
}

// findOrCreateDeployment returns the ID of the run's deployment, creating it if
// necessary.
func (g gitHub) deploymentOf(ctx context.Context, at commit, r *report, p *place) (id int64, err error) {
	query := url.Values{"sha": {at.SHA}, "environment": {p.Name}}
	err = g.each(ctx, at, func(d forgeapi.Payload) bool {
		if d.Text("payload.run") == r.run {
			id = d.Int("id")
		}
		return id == 0
	}, "deployments?%s", query.Encode())
	if err != nil || id != 0 {
		return id, err
	}
	var made forgeapi.Payload
	err = g.send(ctx, at, http.MethodPost, object{
		"ref": at.SHA, "environment": p.Name, "description": cut(r.title, gitHubText), "payload": object{"run": r.run},
		"auto_merge": false, "required_contexts": []string{}}, &made, "deployments") // by default, GitHub merges the default branch and requires passing statuses
	return made.Int("id"), err
}

func (g gitHub) request(ctx context.Context, at commit) (number int64, err error) {
	err = g.each(ctx, at, func(p forgeapi.Payload) bool {
		exact := p.Text("merge_commit_sha") == at.SHA || p.Text("head.sha") == at.SHA
		if number == 0 || exact {
			number = p.Int("number")
		}
		return !exact
	}, "commits/%s/pulls", at.SHA)
	return number, err
}

func (gitHub) thread() thread {
	return thread{all: "issues/%d/comments", one: "issues/comments/%[2]d", change: http.MethodPatch, text: "body", body: inBody}
}

func inBody(c comment) object { return object{"body": c.text} }

// gitea is the provider for Gitea and Forgejo, whose API is almost the same as
// GitHub's.
type gitea struct{ gitHub }

// updateDeployment does nothing, because Gitea has no deployments.
func (gitea) deployment(context.Context, commit, *report, *place) error { return nil }

func (g gitea) request(ctx context.Context, at commit) (int64, error) {
	var p forgeapi.Payload
	err := g.send(ctx, at, http.MethodGet, nil, &p, "commits/%s/pull", at.SHA)
	return orNone(p.Int("number"), err)
}
