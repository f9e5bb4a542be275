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
func newGitHub(t *testing.T) *fake {
	return newFake(t, "/api/v3", func(f *fake, handle func(string, func(*http.Request, fields) (int, any))) {
		handle("GET /repos/acme/old/{rest...}", func(r *http.Request, _ fields) (int, any) { return http.StatusMovedPermanently, renamed(r) })
		handle("POST /repos/acme/old/{rest...}", func(r *http.Request, _ fields) (int, any) { return http.StatusTemporaryRedirect, renamed(r) })
		gitHubLike(f, handle)
		handle("GET /repos/acme/checkout/commits/{sha}/pulls", func(r *http.Request, _ fields) (int, any) {
			switch {
			case r.PathValue("sha") != sha:
				return 422, fields{"message": "No commit found for SHA: " + r.PathValue("sha")}
			case !f.merged:
				return 200, linked{}
			}
			return 200, linked{fields{"number": 5, "merge_commit_sha": "other", "head": fields{"sha": "other"}}, fields{"number": 7, "merge_commit_sha": sha, "head": fields{"sha": "x"}}}
		})
		handle("GET /repos/acme/checkout/deployments", func(r *http.Request, _ fields) (int, any) {
			all := linked{fields{"id": 1, "payload": "text of somebody else"}}
			for _, p := range f.places {
				if p.environment == r.FormValue("environment") && r.FormValue("sha") == sha {
					all = append(all, fields{"id": p.id, "payload": p.of})
				}
			}
			return 200, all
		})
		handle("POST /repos/acme/checkout/deployments", func(_ *http.Request, in fields) (int, any) {
			if contexts, ok := in["required_contexts"].([]any); in["auto_merge"] != false || !ok || len(contexts) > 0 {
				return 409, fields{"message": "Conflict: Commit status checks failed for " + text(in, "ref") + "."}
			}
			if text(in, "ref") != sha {
				return 422, fields{"message": "No ref found for: " + text(in, "ref")}
			}
			p := &fakePlace{id: 10 + len(f.places), environment: text(in, "environment"), of: in["payload"]}
			f.places = append(f.places, p)
			return 201, fields{"id": p.id, "payload": p.of, "environment": p.environment}
		})
		handle("POST /repos/acme/checkout/deployments/{id}/statuses", func(r *http.Request, in fields) (int, any) {
			p := f.place(r.PathValue("id"))
			if p == nil {
				return 404, fields{"message": "Not Found"}
			}
			if !slices.Contains([]string{"error", "failure", "inactive", "in_progress", "queued", "pending", "success"}, text(in, "state")) || tooLong(in, "description", 140) {
				return 422, fields{"message": "Validation Failed"}
			}
			p.state = text(in, "state")
			f.show("deployment %d to %s %s %s", p.id, p.environment, p.state, text(in, "environment_url"))
			return 201, fields{}
		})
	})
}

func renamed(r *http.Request) moved {
	return moved("/api/v3/repos/acme/checkout/" + r.PathValue("rest") + "?" + r.URL.RawQuery)
}

// registerGitHubRoutes registers the routes that GitHub and Gitea have in common.
func gitHubLike(f *fake, handle func(string, func(*http.Request, fields) (int, any))) {
	handle("POST /repos/acme/checkout/statuses/{sha}", func(r *http.Request, in fields) (int, any) {
		wrong := func(field, message string) (int, any) {
			return 422, fields{"message": "Validation Failed", "errors": []fields{{"resource": "Status", "code": "custom", "field": field, "message": message}}}
		}
		switch f.statuses++; {
		case r.PathValue("sha") != sha:
			return 422, fields{"message": "No commit found for SHA: " + r.PathValue("sha")}
		case !slices.Contains([]string{"error", "failure", "pending", "success"}, text(in, "state")):
			return wrong("state", "state is not included in the list")
		case tooLong(in, "description", 140):
			return wrong("description", "description is too long (maximum is 140 characters)")
		case in["target_url"] == "":
			return wrong("target_url", "target_url must use http(s) scheme")
		case f.statuses > 1000:
			return wrong("", "This SHA and context has reached the maximum number of statuses.")
		}
		if f.state = text(in, "state"); text(in, "context") == "penstock/release" {
			f.link = text(in, "target_url")
		}
		f.show("%s %s: %s", text(in, "context"), f.state, text(in, "description"))
		return 201, fields{}
	})
	handle("GET /repos/acme/checkout/issues/7/comments", func(*http.Request, fields) (int, any) { return 200, listOf(f.remarks) })
	handle("POST /repos/acme/checkout/issues/7/comments", func(_ *http.Request, in fields) (int, any) { return 201, f.say(nil, text(in, "body")) })
	for method, status := range map[string]int{"GET": 200, "PATCH": 200} {
		handle(method+" /repos/acme/checkout/issues/comments/{id}", func(r *http.Request, in fields) (int, any) {
			c := f.remark(r.PathValue("id"))
			if c == nil {
				return 404, fields{"message": "Not Found"}
			}
			if method == "PATCH" {
				f.say(c, text(in, "body"))
			}
			return status, c
		})
	}
}

// newFakeGitea returns a fake Gitea or Forgejo, which finds only merged pull
// requests by commit.
func newGitea(t *testing.T) *fake {
	return newFake(t, "/api/v1", func(f *fake, handle func(string, func(*http.Request, fields) (int, any))) {
		gitHubLike(f, handle)
		handle("GET /repos/acme/checkout/commits/{sha}/pull", func(r *http.Request, _ fields) (int, any) {
			if r.PathValue("sha") != sha || !f.merged {
				return 404, fields{"message": "pull request does not exist", "url": f.URL + "/api/swagger", "errors": nil}
			}
			return 200, fields{"number": 7, "merge_commit_sha": sha}
		})
	})
}

// deleteComments deletes all comments, as a user might.
func (f *fake) gone() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.remarks = nil
}

// onlyCommentBody returns the text of the comment, and fails the test unless there
// is exactly one.
func (f *fake) body(t *testing.T) string {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.remarks) != 1 {
		t.Fatalf("there are %d comments: %s", len(f.remarks), strings.Join(f.shown, "\n"))
	}
	return fmt.Sprint(f.remarks[0].Body)
}
