package forge_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
)

// newFakeGitHub returns a fake GitHub Enterprise Server whose repository was renamed
// from acme/old.
func newFakeGitHub(t *testing.T) *fakeForge {
	return newFakeForge(t, "/api/v3", func(f *fakeForge, handle func(string, func(*http.Request, jsonMap) (int, any))) {
		handle("GET /repos/acme/old/{rest...}", func(r *http.Request, _ jsonMap) (int, any) { return http.StatusMovedPermanently, redirectToNewName(r) })
		handle("POST /repos/acme/old/{rest...}", func(r *http.Request, _ jsonMap) (int, any) { return http.StatusTemporaryRedirect, redirectToNewName(r) })
		registerGitHubRoutes(f, handle)
		handle("GET /repos/acme/checkout/commits/{sha}/pulls", func(r *http.Request, _ jsonMap) (int, any) {
			switch {
			case r.PathValue("sha") != commitSHA:
				return 422, jsonMap{"message": "No commit found for SHA: " + r.PathValue("sha")}
			case !f.merged:
				return 200, paginatedList{}
			}
			return 200, paginatedList{jsonMap{"number": 5, "merge_commit_sha": "other", "head": jsonMap{"sha": "other"}}, jsonMap{"number": 7, "merge_commit_sha": commitSHA, "head": jsonMap{"sha": "x"}}}
		})
		handle("GET /repos/acme/checkout/deployments", func(r *http.Request, _ jsonMap) (int, any) {
			all := paginatedList{jsonMap{"id": 1, "payload": "text of somebody else"}}
			for _, p := range f.deployments {
				if p.environment == r.FormValue("environment") && r.FormValue("sha") == commitSHA {
					all = append(all, jsonMap{"id": p.id, "payload": p.identity})
				}
			}
			return 200, all
		})
		handle("POST /repos/acme/checkout/deployments", func(_ *http.Request, in jsonMap) (int, any) {
			if contexts, ok := in["required_contexts"].([]any); in["auto_merge"] != false || !ok || len(contexts) > 0 {
				return 409, jsonMap{"message": "Conflict: Commit status checks failed for " + stringField(in, "ref") + "."}
			}
			if stringField(in, "ref") != commitSHA {
				return 422, jsonMap{"message": "No ref found for: " + stringField(in, "ref")}
			}
			p := &fakeDeployment{id: 10 + len(f.deployments), environment: stringField(in, "environment"), identity: in["payload"]}
			f.deployments = append(f.deployments, p)
			return 201, jsonMap{"id": p.id, "payload": p.identity, "environment": p.environment}
		})
		handle("POST /repos/acme/checkout/deployments/{id}/statuses", func(r *http.Request, in jsonMap) (int, any) {
			p := f.findDeployment(r.PathValue("id"))
			if p == nil {
				return 404, jsonMap{"message": "Not Found"}
			}
			if !slices.Contains([]string{"error", "failure", "inactive", "in_progress", "queued", "pending", "success"}, stringField(in, "state")) || tooLong(in, "description", 140) {
				return 422, jsonMap{"message": "Validation Failed"}
			}
			p.state = stringField(in, "state")
			f.recordPublished("deployment %d to %s %s %s", p.id, p.environment, p.state, stringField(in, "environment_url"))
			return 201, jsonMap{}
		})
	})
}

func redirectToNewName(r *http.Request) redirectResponse {
	return redirectResponse("/api/v3/repos/acme/checkout/" + r.PathValue("rest") + "?" + r.URL.RawQuery)
}

// rejectedText stands for text that a provider rejects for a reason Penstock cannot predict.
const rejectedText = "unacceptable"

// registerGitHubRoutes registers the routes that GitHub and Gitea have in common.
func registerGitHubRoutes(f *fakeForge, handle func(string, func(*http.Request, jsonMap) (int, any))) {
	handle("POST /repos/acme/checkout/statuses/{sha}", func(r *http.Request, in jsonMap) (int, any) {
		wrong := func(field, message string) (int, any) {
			return 422, jsonMap{"message": "Validation Failed", "errors": []jsonMap{{"resource": "Status", "code": "custom", "field": field, "message": message}}}
		}
		switch f.statusCount++; {
		case r.PathValue("sha") != commitSHA:
			return 422, jsonMap{"message": "No commit found for SHA: " + r.PathValue("sha")}
		case !slices.Contains([]string{"error", "failure", "pending", "success"}, stringField(in, "state")):
			return wrong("state", "state is not included in the list")
		case tooLong(in, "description", 140):
			return wrong("description", "description is too long (maximum is 140 characters)")
		case strings.ContainsFunc(stringField(in, "description"), func(r rune) bool { return r > 0xFFFF }), strings.Contains(stringField(in, "description"), rejectedText):
			return wrong("description", "description is invalid")
		case in["target_url"] == "":
			return wrong("target_url", "target_url must use http(s) scheme")
		case f.statusCount > 1000:
			return wrong("", "This SHA and context has reached the maximum number of statuses.")
		}
		if f.lastStatusState = stringField(in, "state"); stringField(in, "context") == "penstock/release" {
			f.releaseStatusURL = stringField(in, "target_url")
		}
		f.recordPublished("%s %s: %s", stringField(in, "context"), f.lastStatusState, stringField(in, "description"))
		return 201, jsonMap{}
	})
	handle("GET /repos/acme/checkout/issues/7/comments", func(*http.Request, jsonMap) (int, any) { return 200, toPaginatedList(f.comments) })
	handle("POST /repos/acme/checkout/issues/7/comments", func(_ *http.Request, in jsonMap) (int, any) { return 201, f.saveComment(nil, stringField(in, "body")) })
	for method, status := range map[string]int{"GET": 200, "PATCH": 200} {
		handle(method+" /repos/acme/checkout/issues/comments/{id}", func(r *http.Request, in jsonMap) (int, any) {
			c := f.findComment(r.PathValue("id"))
			if c == nil {
				return 404, jsonMap{"message": "Not Found"}
			}
			if method == "PATCH" {
				f.saveComment(c, stringField(in, "body"))
			}
			return status, c
		})
	}
}

// newFakeGitea returns a fake Gitea or Forgejo, which finds only merged pull
// requests by commit.
func newFakeGitea(t *testing.T) *fakeForge {
	return newFakeForge(t, "/api/v1", func(f *fakeForge, handle func(string, func(*http.Request, jsonMap) (int, any))) {
		registerGitHubRoutes(f, handle)
		handle("GET /repos/acme/checkout/commits/{sha}/pull", func(r *http.Request, _ jsonMap) (int, any) {
			if r.PathValue("sha") != commitSHA || !f.merged {
				return 404, jsonMap{"message": "pull request does not exist", "url": f.URL + "/api/swagger", "errors": nil}
			}
			return 200, jsonMap{"number": 7, "merge_commit_sha": commitSHA}
		})
	})
}

// deleteComments deletes all comments, as a user might.
func (f *fakeForge) deleteComments() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.comments = nil
}

// onlyCommentBody returns the text of the comment, and fails the test unless there
// is exactly one.
func (f *fakeForge) onlyCommentBody(t *testing.T) string {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.comments) != 1 {
		t.Fatalf("there are %d comments: %s", len(f.comments), strings.Join(f.published, "\n"))
	}
	return fmt.Sprint(f.comments[0].Body)
}
