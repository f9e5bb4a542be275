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

const gitLabText = 255 // in characters

// setCommitStatus keeps using the pipeline of its first call. Otherwise GitLab
// would add later statuses to a newer pipeline of the same commit, and the old
// pipeline would run forever.
func (g gitLab) status(ctx context.Context, at commit, r *report) error {
	in := object{"state": gitLabStatus[r.phase], "name": r.name, "description": cut(r.reason, gitLabText), "target_url": r.link}
	if !r.phase.final() { // GitLab keeps the description until the state changes, so the reason could go stale
		in["description"] = cut(r.title, gitLabText)
	}
	if r.earlier != 0 {
		in["pipeline_id"] = r.earlier
	}
	var made forgeapi.Payload
	err := g.send(ctx, at, http.MethodPost, in.filled(), &made, "statuses/%s", at.SHA)
	if r.note = made.Int("pipeline_id"); err != nil && strings.Contains(err.Error(), "Cannot transition status") {
		r.note, err = r.earlier, nil // the status is already in or past that state
	}
	return err
}

func (g gitLab) deployment(ctx context.Context, at commit, r *report, p *place) error {
	status := gitLabDeployment[p.Phase]
	if status == "" || p.ID == 0 && (p.Phase == cancelled || p.Phase == undone) || p.ID != 0 && p.Phase == working {
		return nil // GitLab cannot return a finished deployment to running, but its outcome can still change
	}
	var d forgeapi.Payload // GitLab's deployment
	var err error
	if p.ID == 0 {
		if d, err = g.deploymentOf(ctx, at, r, p); err != nil {
			return err
		}
		p.ID = d.Int("id")
	}
	switch {
	case p.ID == 0:
		err = g.send(ctx, at, http.MethodPost, object{"environment": p.Name, "sha": at.SHA, "ref": cmp.Or(at.Branch, at.Tag, at.SHA),
			"tag": at.Branch == "" && at.Tag != "", "status": status}, &d, "deployments")
		p.ID = d.Int("id")
	case d.Text("status") != status:
		err = g.send(ctx, at, http.MethodPut, object{"status": status}, &d, "deployments/%d", p.ID)
	}
	environment := d.Int("environment.id")
	if err != nil || p.URL == "" || environment == 0 || d.Text("environment.external_url") != "" {
		return err
	}
	return g.send(ctx, at, http.MethodPut, object{"external_url": p.URL}, nil, "environments/%d", environment)
}

// findDeployment returns a deployment of the commit that was created after the run
// started, and not by a GitLab CI job. It returns nil if there is none.
func (g gitLab) deploymentOf(ctx context.Context, at commit, r *report, p *place) (found forgeapi.Payload, err error) {
	query := url.Values{"environment": {p.Name}, "order_by": {"id"}, "sort": {"desc"}}
	err = g.each(ctx, at, func(d forgeapi.Payload) bool {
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

func (g gitLab) request(ctx context.Context, at commit) (int64, error) {
	return g.first(ctx, at, "iid", "repository/commits/%s/merge_requests", at.SHA)
}

func (gitLab) thread() thread {
	return thread{all: "merge_requests/%d/notes", one: "merge_requests/%d/notes/%d", listed: "merge_requests/%d/notes?sort=asc", change: http.MethodPut, text: "body", body: inBody}
}
