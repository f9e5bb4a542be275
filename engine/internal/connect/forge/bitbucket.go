package forge

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

// bitbucketCloud is the provider for Bitbucket Cloud.
type cloud struct{ *Client }

const (
	cloudKey      = 40 // in characters
	bitbucketText = 255
)

func (b cloud) status(ctx context.Context, at commit, r *report) error {
	key := r.name
	if len(key) > cloudKey {
		key = key[:cloudKey-9] + fmt.Sprintf("-%x", sha256.Sum256([]byte(key)))[:9]
	}
	return b.send(ctx, at, http.MethodPost, object{"key": key, "name": r.name, "state": cloudStatus[r.phase], "description": cut(r.reason, bitbucketText),
		"url": cmp.Or(r.link, "https://bitbucket.org/"+at.Path+"/commits/"+at.SHA)}, nil, "commit/%s/statuses/build", at.SHA)
}

// updateDeployment does nothing, because only Bitbucket Pipelines can create
// deployments in Bitbucket Cloud.
func (cloud) deployment(context.Context, commit, *report, *place) error { return nil }

// findMergeRequest works only if the Pull Request Commit Links app is installed.
func (b cloud) request(ctx context.Context, at commit) (int64, error) {
	return orNone(b.first(ctx, at, "id", "commit/%s/pullrequests", at.SHA))
}

// ignoreNotFound treats a 404 response as a commit without a merge request.
func orNone(id int64, err error) (int64, error) {
	if forgeapi.StatusOf(err) == http.StatusNotFound {
		return 0, nil
	}
	return id, err
}

func (cloud) thread() thread {
	return thread{all: "pullrequests/%d/comments", one: "pullrequests/%d/comments/%d", change: http.MethodPut, text: "content.raw",
		body: func(c comment) object { return object{"content": object{"raw": c.text}} }}
}

// bitbucketDataCenter is the provider for Bitbucket Data Center.
type dataCenter struct{ *Client }

func (b dataCenter) link(at commit, r *report) string {
	project, name, _ := strings.Cut(at.Path, "/")
	return cmp.Or(r.link, strings.TrimSuffix(b.Root(), "rest/api/latest/")+"projects/"+project+"/repos/"+name+"/commits/"+at.SHA)
}

func (b dataCenter) status(ctx context.Context, at commit, r *report) error {
	return b.send(ctx, at, http.MethodPost, object{"key": r.name, "name": r.name,
		"state": dataCenterStatus[r.phase], "description": cut(r.reason, bitbucketText), "url": b.link(at, r)}, nil, "commits/%s/builds", at.SHA)
}

// updateDeployment is idempotent, because Bitbucket identifies deployments by key,
// environment and sequence number, which all come from the run.
func (b dataCenter) deployment(ctx context.Context, at commit, r *report, p *place) error {
	return b.send(ctx, at, http.MethodPost, object{
		"key": r.name, "deploymentSequenceNumber": r.started.UnixMilli(), "displayName": cut(r.title, bitbucketText), "description": cut(r.reason, bitbucketText),
		"environment": object{"key": p.Name, "displayName": p.Name, "url": p.URL}.filled(), "state": dataCenterDeployment[p.Phase], "url": b.link(at, r)}, nil,
		"commits/%s/deployments", at.SHA)
}

func (b dataCenter) request(ctx context.Context, at commit) (int64, error) {
	return orNone(b.first(ctx, at, "id", "commits/%s/pull-requests", at.SHA))
}

func (dataCenter) thread() thread {
	return thread{all: "pull-requests/%d/comments", one: "pull-requests/%d/comments/%d", listed: "pull-requests/%d/activities", change: http.MethodPut, text: "text",
		body: func(c comment) object {
			if c.id == 0 {
				return object{"text": c.text}
			}
			return object{"text": c.text, "version": c.version}
		}}
}
