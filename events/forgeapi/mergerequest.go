package forgeapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// MergeRequest is a merge request, which some providers call a pull request.
type MergeRequest struct {
	Number      int64
	Title, Text string
	From, Into  string // source and target branches
	State       State
	URL         string // URL of the merge request's web page
	Commit      string // merge commit, if the provider reports it
	// Outdated means that the branch must be recreated on top of Into before it can be merged.
	Outdated bool

	head      string // head commit of From
	status    string // provider-specific merge status
	autoMerge bool   // auto-merge is enabled
	nodeID    string // GitHub's GraphQL node ID
	version   int    // Bitbucket Data Center's optimistic locking version
}

// State is the state of a merge request.
type State int

// States of merge requests.
const (
	Open State = iota
	Merged
	Closed
)

// MergeRequests manages the merge requests of one repository.
type MergeRequests interface {
	// Find returns the number of the newest merge request from branch, or 0 if there is
	// none. Requests opened before since may be ignored.
	Find(ctx context.Context, branch string, since time.Time) (int64, error)
	Get(ctx context.Context, number int64) (*MergeRequest, error)
	// Open creates a merge request from the title, text and branches of r, and returns its number.
	Open(ctx context.Context, r MergeRequest) (int64, error)
	Close(ctx context.Context, r *MergeRequest) error
	// MergeWhenReady asks the provider to merge r as soon as its requirements are met.
	// It reports whether the provider accepted; if not, call it again later.
	MergeWhenReady(ctx context.Context, r *MergeRequest) (bool, error)
}

// MergeRequests returns the merge request API for a repository path such as acme/clusters.
func (c *Client) MergeRequests(path string) MergeRequests {
	r := repoClient{c, path}
	switch {
	case c.opts.Kind == GitHub:
		return gitHubRequests{r}
	case c.opts.Kind == GitLab:
		return gitLabRequests{r}
	case c.opts.Kind == Gitea:
		return giteaRequests{gitHubRequests{r}}
	case c.Cloud():
		return cloudRequests{r}
	}
	return dataCenterRequests{r}
}

// MergesAlone reports whether MergeWhenReady is supported. The Bitbucket Cloud API has
// no auto-merge.
func (c *Client) MergesAlone() bool { return !c.Cloud() }

type object map[string]any

// repoClient is a Client scoped to one repository.
type repoClient struct {
	*Client
	path string
}

// send calls Do with a path under the repository and returns the response.
func (r repoClient) send(ctx context.Context, method string, in any, format string, args ...any) (out Payload, err error) {
	root, err := r.Repository(ctx, r.path)
	if err != nil {
		return nil, err
	}
	err = r.Do(ctx, method, root+fmt.Sprintf(format, args...), in, &out)
	return out, err
}

// findFirst pages through the repository endpoint list and returns the integer field
// named number from the first item that is not skipped. If next is not nil, it
// reports whether to skip an item and whether to keep searching.
func (r repoClient) findFirst(ctx context.Context, list, number string, next func(Payload) (skip, more bool)) (found int64, err error) {
	root, err := r.Repository(ctx, r.path)
	if err != nil {
		return 0, err
	}
	err = r.Pages(ctx, root+list, func(item json.RawMessage) (bool, error) {
		var one Payload
		if err := json.Unmarshal(item, &one); err != nil {
			return false, err
		}
		if next != nil {
			if skip, more := next(one); skip {
				return more, nil
			}
		}
		found = one.Int(number)
		return false, nil
	})
	return found, err
}

func query(pairs ...string) string {
	q := url.Values{}
	for i := 0; i < len(pairs); i += 2 {
		q.Add(pairs[i], pairs[i+1])
	}
	return "?" + q.Encode()
}

type gitHubRequests struct{ repoClient }

func (g gitHubRequests) Find(ctx context.Context, branch string, _ time.Time) (int64, error) {
	owner, _, _ := strings.Cut(g.path, "/")
	return g.findFirst(ctx, "/pulls"+query("state", "all", "head", owner+":"+branch), "number", nil)
}

func (g gitHubRequests) Get(ctx context.Context, number int64) (*MergeRequest, error) {
	p, err := g.send(ctx, http.MethodGet, nil, "/pulls/%d", number)
	status := p.Text("mergeable_state")
	r := &MergeRequest{Number: p.Int("number"), Title: p.Text("title"), Text: p.Text("body"), URL: p.Text("html_url"), head: p.Text("head.sha"),
		nodeID: p.Text("node_id"), status: status, Outdated: status == "dirty" || status == "behind", autoMerge: p["auto_merge"] != nil}
	switch {
	case p.Is("merged"):
		r.State, r.Commit = Merged, p.Text("merge_commit_sha")
	case p.Text("state") != "open":
		r.State = Closed
	}
	return r, err
}

func (g gitHubRequests) Open(ctx context.Context, r MergeRequest) (int64, error) {
	p, err := g.send(ctx, http.MethodPost, object{"title": r.Title, "body": r.Text, "head": r.From, "base": r.Into}, "/pulls")
	return p.Int("number"), err
}

func (g gitHubRequests) Close(ctx context.Context, r *MergeRequest) error {
	_, err := g.send(ctx, http.MethodPatch, object{"state": "closed"}, "/pulls/%d", r.Number)
	return err
}

// MergeWhenReady implements MergeRequests. It merges a pull request directly if it
// is already mergeable, because GitHub does not allow auto-merge in that case.
func (g gitHubRequests) MergeWhenReady(ctx context.Context, r *MergeRequest) (bool, error) {
	if r.autoMerge || r.status == "" || r.status == "unknown" {
		return r.autoMerge, nil
	}
	may, err := g.send(ctx, http.MethodGet, nil, "")
	if err != nil {
		return false, err
	}
	method, title, text := "merge", "", ""
	if may["allow_merge_commit"] == false { // the field is absent if the token lacks permission to read it
		method = "rebase"
		if may.Is("allow_squash_merge") {
			method, title, text = "squash", r.Title, r.Text
		}
	}
	switch r.status {
	case "clean", "has_hooks", "unstable":
		in := object{"merge_method": method, "sha": r.head}
		if title != "" {
			in["commit_title"], in["commit_message"] = title, text
		}
		_, err := g.send(ctx, http.MethodPut, in, "/pulls/%d/merge", r.Number)
		if StatusOf(err) == http.StatusMethodNotAllowed && strings.Contains(strings.ToLower(err.Error()), "merge queue") {
			err = g.mutate(ctx, enqueueMutation, object{"id": r.nodeID, "head": r.head})
		}
		return err == nil, err
	}
	err = g.enableAutoMerge(ctx, r, method, title, text)
	return err == nil, err
}

const enqueueMutation = `mutation($id: ID!, $head: GitObjectID) {
  enqueuePullRequest(input: {pullRequestId: $id, expectedHeadOid: $head}) { clientMutationId }
}`

const autoMergeMutation = `mutation($id: ID!, $method: PullRequestMergeMethod!, $title: String, $text: String, $head: GitObjectID) {
  enablePullRequestAutoMerge(input: {pullRequestId: $id, mergeMethod: $method, commitHeadline: $title, commitBody: $text, expectedHeadOid: $head}) { clientMutationId }
}`

// enableAutoMerge enables auto-merge, which only the GraphQL API supports.
func (g gitHubRequests) enableAutoMerge(ctx context.Context, r *MergeRequest, method, title, text string) error {
	variables := object{"id": r.nodeID, "method": map[string]string{"merge": "MERGE", "squash": "SQUASH", "rebase": "REBASE"}[method], "head": r.head}
	if title != "" {
		variables["title"], variables["text"] = title, text
	}
	return g.mutate(ctx, autoMergeMutation, variables)
}

// mutate sends a GraphQL mutation.
func (g gitHubRequests) mutate(ctx context.Context, mutation string, variables object) error {
	var answer Payload
	to := g.root.JoinPath("graphql")
	if g.root.Path != "/" { // a self-hosted server has its REST API at /api/v3/ and GraphQL at /api/graphql
		to = g.root.JoinPath("..", "graphql")
	}
	_, err := g.Client.send(ctx, http.MethodPost, to, object{"query": mutation, "variables": variables}, &answer)
	if errs := answer.List("errors"); err == nil && len(errs) > 0 {
		err = &Refused{fmt.Errorf("GitHub: %s", Line(errs[0].Text("message"), 300))}
	}
	return err
}

// giteaRequests implements MergeRequests for Gitea and Forgejo, which cannot filter by branch.
type giteaRequests struct{ gitHubRequests }

func (g giteaRequests) Find(ctx context.Context, branch string, since time.Time) (int64, error) {
	return g.findFirst(ctx, "/pulls"+query("state", "all", "sort", "recentupdate"), "number", func(p Payload) (skip, more bool) {
		updated, _ := time.Parse(time.RFC3339, p.Text("updated_at"))  // a missing time counts as old
		return p.Text("head.label") != branch, !updated.Before(since) // the label names the branch even after it is deleted
	})
}

func (g giteaRequests) MergeWhenReady(ctx context.Context, r *MergeRequest) (bool, error) {
	repository, err := g.send(ctx, http.MethodGet, nil, "")
	if err != nil {
		return false, err
	}
	style := cmp.Or(repository.Text("default_merge_style"), "merge")
	_, err = g.send(ctx, http.MethodPost, object{"Do": style, "merge_when_checks_succeed": true}, "/pulls/%d/merge", r.Number)
	switch StatusOf(err) {
	case http.StatusMethodNotAllowed: // Gitea has only just started checking the pull request
		return false, err
	case http.StatusConflict: // also returned for a merge conflict or an outdated branch
		if strings.Contains(err.Error(), "already scheduled") {
			return true, nil
		}
	}
	return err == nil, err
}
