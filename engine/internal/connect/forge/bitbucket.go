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
type bitbucketCloud struct{ *Client }

const (
	maxCloudStatusKey       = 40 // maximum length in characters
	maxBitbucketDescription = 255
)

func (b bitbucketCloud) setCommitStatus(ctx context.Context, at commitRef, r *runReport) error {
	key := r.statusName
	if len(key) > maxCloudStatusKey {
		key = key[:maxCloudStatusKey-9] + fmt.Sprintf("-%x", sha256.Sum256([]byte(key)))[:9]
	}
	return b.doInRepo(ctx, at, http.MethodPost, jsonObject{"key": key, "name": r.statusName, "state": cloudStatusStates[r.phase], "description": descriptionText(r.reason, maxBitbucketDescription),
		"url": cmp.Or(r.link, "https://bitbucket.org/"+at.Path+"/commits/"+at.SHA)}, nil, "commit/%s/statuses/build", at.SHA)
}

// updateDeployment does nothing, because only Bitbucket Pipelines can create
// deployments in Bitbucket Cloud.
func (bitbucketCloud) updateDeployment(context.Context, commitRef, *runReport, *deploymentState) error {
	return nil
}

// findMergeRequest returns the number of the pull request that contains a commit, or
// 0. It works only if the Pull Request Commit Links app is installed.
func (b bitbucketCloud) findMergeRequest(ctx context.Context, at commitRef) (int64, error) {
	return ignoreNotFound(b.firstItemInt(ctx, at, "id", "commit/%s/pullrequests", at.SHA))
}

// ignoreNotFound treats a 404 response as a commit without a merge request.
func ignoreNotFound(id int64, err error) (int64, error) {
	if forgeapi.StatusOf(err) == http.StatusNotFound {
		return 0, nil
	}
	return id, err
}

func (bitbucketCloud) commentAPI() commentEndpoints {
	return commentEndpoints{collectionPath: "pullrequests/%d/comments", itemPath: "pullrequests/%d/comments/%d", updateMethod: http.MethodPut, textField: "content.raw",
		encodeBody: func(c requestComment) jsonObject { return jsonObject{"content": jsonObject{"raw": c.text}} }}
}

// bitbucketDataCenter is the provider for Bitbucket Data Center.
type bitbucketDataCenter struct{ *Client }

func (b bitbucketDataCenter) targetURL(at commitRef, r *runReport) string {
	project, name, _ := strings.Cut(at.Path, "/")
	return cmp.Or(r.link, strings.TrimSuffix(b.Root(), "rest/api/latest/")+"projects/"+project+"/repos/"+name+"/commits/"+at.SHA)
}

func (b bitbucketDataCenter) setCommitStatus(ctx context.Context, at commitRef, r *runReport) error {
	return b.doInRepo(ctx, at, http.MethodPost, jsonObject{"key": r.statusName, "name": r.statusName,
		"state": dataCenterStatusStates[r.phase], "description": descriptionText(r.reason, maxBitbucketDescription), "url": b.targetURL(at, r)}, nil, "commits/%s/builds", at.SHA)
}

// updateDeployment is idempotent, because Bitbucket identifies deployments by key,
// environment and sequence number, which all come from the run.
func (b bitbucketDataCenter) updateDeployment(ctx context.Context, at commitRef, r *runReport, p *deploymentState) error {
	return b.doInRepo(ctx, at, http.MethodPost, jsonObject{
		"key": r.statusName, "deploymentSequenceNumber": r.started.UnixMilli(), "displayName": descriptionText(r.title, maxBitbucketDescription), "description": descriptionText(r.reason, maxBitbucketDescription),
		"environment": jsonObject{"key": p.Name, "displayName": p.Name, "url": p.URL}.omitEmpty(), "state": dataCenterDeploymentStates[p.Phase], "url": b.targetURL(at, r)}, nil,
		"commits/%s/deployments", at.SHA)
}

func (b bitbucketDataCenter) findMergeRequest(ctx context.Context, at commitRef) (int64, error) {
	return ignoreNotFound(b.firstItemInt(ctx, at, "id", "commits/%s/pull-requests", at.SHA))
}

func (bitbucketDataCenter) commentAPI() commentEndpoints {
	return commentEndpoints{collectionPath: "pull-requests/%d/comments", itemPath: "pull-requests/%d/comments/%d", listPath: "pull-requests/%d/activities", updateMethod: http.MethodPut, textField: "text",
		encodeBody: func(c requestComment) jsonObject {
			if c.id == 0 {
				return jsonObject{"text": c.text}
			}
			return jsonObject{"text": c.text, "version": c.version}
		}}
}
