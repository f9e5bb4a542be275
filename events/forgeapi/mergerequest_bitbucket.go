package forgeapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// cloudRequests implements MergeRequests for Bitbucket Cloud.
type cloudRequests struct{ repoClient }

func (b cloudRequests) Find(ctx context.Context, branch string, _ time.Time) (int64, error) {
	return b.findFirst(ctx, "/pullrequests"+query("q", fmt.Sprintf("source.branch.name = %q", branch), "sort", "-created_on",
		"state", "OPEN", "state", "MERGED", "state", "DECLINED", "state", "SUPERSEDED"), "id", nil)
}

func (b cloudRequests) Get(ctx context.Context, number int64) (*MergeRequest, error) {
	p, err := b.send(ctx, http.MethodGet, nil, "/pullrequests/%d", number)
	return &MergeRequest{Number: number, Title: p.Text("title"), Text: p.Text("description"), URL: p.Text("links.html.href"),
		Commit: p.Text("merge_commit.hash"), State: bitbucketState(p)}, err
}

func bitbucketState(p Payload) State {
	switch p.Text("state") {
	case "OPEN":
		return Open
	case "MERGED":
		return Merged
	}
	return Closed
}

func (b cloudRequests) Open(ctx context.Context, r MergeRequest) (int64, error) {
	branch := func(name string) object { return object{"branch": object{"name": name}} }
	p, err := b.send(ctx, http.MethodPost, object{"title": r.Title, "description": r.Text, "source": branch(r.From), "destination": branch(r.Into), "close_source_branch": true}, "/pullrequests")
	return p.Int("id"), err
}

func (b cloudRequests) Close(ctx context.Context, r *MergeRequest) error {
	_, err := b.send(ctx, http.MethodPost, nil, "/pullrequests/%d/decline", r.Number)
	return err
}

func (b cloudRequests) MergeWhenReady(context.Context, *MergeRequest) (bool, error) {
	return false, &Refused{errors.New("the Bitbucket Cloud API does not support auto-merge")}
}

// dataCenterRequests implements MergeRequests for Bitbucket Data Center.
type dataCenterRequests struct{ repoClient }

const branchRefPrefix = "refs/heads/"

func (b dataCenterRequests) Find(ctx context.Context, branch string, _ time.Time) (int64, error) {
	return b.findFirst(ctx, "/pull-requests"+query("at", branchRefPrefix+branch, "direction", "OUTGOING", "state", "ALL", "order", "NEWEST"), "id", nil)
}

func (b dataCenterRequests) Get(ctx context.Context, number int64) (*MergeRequest, error) {
	p, err := b.send(ctx, http.MethodGet, nil, "/pull-requests/%d", number)
	r := &MergeRequest{Number: number, Title: p.Text("title"), Text: p.Text("description"), State: bitbucketState(p), Commit: p.Text("properties.mergeCommit.id"),
		Outdated: p.Text("properties.mergeResult.outcome") == "CONFLICTED", head: p.Text("fromRef.latestCommit"), version: int(p.Int("version"))}
	if self := p.List("links.self"); len(self) > 0 {
		r.URL = self[0].Text("href")
	}
	return r, err
}

func (b dataCenterRequests) Open(ctx context.Context, r MergeRequest) (int64, error) {
	project, name, _ := strings.Cut(b.path, "/")
	ref := func(branch string) object {
		return object{"id": branchRefPrefix + branch, "repository": object{"slug": name, "project": object{"key": project}}}
	}
	p, err := b.send(ctx, http.MethodPost, object{"title": r.Title, "description": r.Text, "fromRef": ref(r.From), "toRef": ref(r.Into)}, "/pull-requests")
	return p.Int("id"), err
}

func (b dataCenterRequests) Close(ctx context.Context, r *MergeRequest) error {
	_, err := b.send(ctx, http.MethodPost, object{}, "/pull-requests/%d/decline?version=%d", r.Number, r.version)
	return err
}

func (b dataCenterRequests) MergeWhenReady(ctx context.Context, r *MergeRequest) (bool, error) {
	_, err := b.send(ctx, http.MethodPost, object{"autoMerge": true, "version": r.version}, "/pull-requests/%d/merge?version=%d", r.Number, r.version)
	return err == nil, err
}
