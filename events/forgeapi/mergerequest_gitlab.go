package forgeapi

import (
	"cmp"
	"context"
	"net/http"
	"time"
)

type gitLabRequests struct{ repoClient }

func (g gitLabRequests) Find(ctx context.Context, branch string, _ time.Time) (int64, error) {
	return g.findFirst(ctx, "/merge_requests"+query("state", "all", "source_branch", branch), "iid", nil)
}

func (g gitLabRequests) Get(ctx context.Context, number int64) (*MergeRequest, error) {
	m, err := g.send(ctx, http.MethodGet, nil, "/merge_requests/%d", number)
	status := cmp.Or(m.Text("detailed_merge_status"), m.Text("merge_status")) // detailed_merge_status requires GitLab 15.6
	r := &MergeRequest{Number: m.Int("iid"), Title: m.Text("title"), Text: m.Text("description"), URL: m.Text("web_url"), head: m.Text("sha"),
		status: status, autoMerge: m.Is("merge_when_pipeline_succeeds"), Outdated: status == "need_rebase" || status == "conflict" || status == "cannot_be_merged"}
	switch m.Text("state") {
	case "merged":
		r.State, r.Commit = Merged, cmp.Or(m.Text("merge_commit_sha"), m.Text("squash_commit_sha"), r.head)
	case "closed":
		r.State = Closed
	}
	return r, err
}

func (g gitLabRequests) Open(ctx context.Context, r MergeRequest) (int64, error) {
	m, err := g.send(ctx, http.MethodPost, object{"title": r.Title, "description": r.Text, "source_branch": r.From, "target_branch": r.Into, "remove_source_branch": true}, "/merge_requests")
	return m.Int("iid"), err
}

func (g gitLabRequests) Close(ctx context.Context, r *MergeRequest) error {
	_, err := g.send(ctx, http.MethodPut, object{"state_event": "close"}, "/merge_requests/%d", r.Number)
	return err
}

// MergeWhenReady merges a ready request directly, because GitLab rejects auto-merge if
// there is no pipeline to wait for.
func (g gitLabRequests) MergeWhenReady(ctx context.Context, r *MergeRequest) (bool, error) {
	in := object{"sha": r.head, "should_remove_source_branch": true}
	switch r.status {
	case "preparing", "checking", "unchecked", "approvals_syncing":
		return false, nil
	case "mergeable", "can_be_merged":
	default:
		in["auto_merge"], in["merge_when_pipeline_succeeds"] = true, true // GitLab before 17.11 uses merge_when_pipeline_succeeds
	}
	if r.autoMerge {
		return true, nil
	}
	_, err := g.send(ctx, http.MethodPut, in, "/merge_requests/%d/merge", r.Number)
	return err == nil, err
}
