package forge_test

import (
	"net/http"
	"slices"
	"testing"
)

func bitbucketList(items ...any) jsonMap {
	return jsonMap{"values": append([]any{}, items...), "isLastPage": true}
}

func cloudList(items ...any) jsonMap { return jsonMap{"values": append([]any{}, items...)} }

// newFakeBitbucketCloud returns a fake Bitbucket Cloud. A status replaces an earlier
// one with the same key.
func newFakeBitbucketCloud(t *testing.T) *fakeForge {
	return newFakeForge(t, "/2.0/repositories/acme/checkout", func(f *fakeForge, handle func(string, func(*http.Request, jsonMap) (int, any))) {
		handle("POST /commit/{sha}/statuses/build", func(_ *http.Request, in jsonMap) (int, any) {
			wrong := func(field, message string) (int, any) {
				return 400, jsonMap{"type": "error", "error": jsonMap{"message": field + ": " + message, "fields": jsonMap{field: []string{message}}}}
			}
			switch {
			case !slices.Contains([]string{"SUCCESSFUL", "FAILED", "INPROGRESS", "STOPPED"}, stringField(in, "state")):
				return wrong("state", "is not a valid choice")
			case tooLong(in, "key", 40):
				return wrong("key", "Ensure this value has at most 40 characters.")
			case stringField(in, "url") == "":
				return wrong("url", "required key not provided")
			}
			f.recordPublished("%s %s: %s", stringField(in, "name"), stringField(in, "state"), stringField(in, "description"))
			return 201, jsonMap{}
		})
		handle("GET /commit/{sha}/pullrequests", func(*http.Request, jsonMap) (int, any) {
			if !f.merged { // Bitbucket also returns 404 if the Pull Request Commit Links app is not installed
				return 404, jsonMap{"type": "error", "error": jsonMap{"message": "Resource not found"}}
			}
			return 200, cloudList(jsonMap{"id": 7})
		})
		out := func(r *fakeComment) jsonMap {
			return jsonMap{"id": r.ID, "content": jsonMap{"raw": r.Body}, "deleted": false}
		}
		raw := func(in jsonMap) string {
			content, _ := in["content"].(jsonMap)
			return stringField(content, "raw")
		}
		handle("GET /pullrequests/7/comments", func(*http.Request, jsonMap) (int, any) {
			all := []any{jsonMap{"id": 1, "deleted": true, "content": jsonMap{"raw": ""}}}
			for _, r := range f.comments {
				all = append(all, out(r))
			}
			return 200, cloudList(all...)
		})
		handle("POST /pullrequests/7/comments", func(_ *http.Request, in jsonMap) (int, any) { return 201, out(f.saveComment(nil, raw(in))) })
		handle("GET /pullrequests/7/comments/{id}", func(r *http.Request, _ jsonMap) (int, any) { return 200, out(f.findComment(r.PathValue("id"))) })
		handle("PUT /pullrequests/7/comments/{id}", func(r *http.Request, in jsonMap) (int, any) {
			return 200, out(f.saveComment(f.findComment(r.PathValue("id")), raw(in)))
		})
	})
}

// newFakeDataCenter returns a fake Bitbucket Data Center. It responds to a status
// with 204 and no body.
func newFakeDataCenter(t *testing.T) *fakeForge {
	return newFakeForge(t, "/rest/api/latest/projects/acme/repos/checkout", func(f *fakeForge, handle func(string, func(*http.Request, jsonMap) (int, any))) {
		wrong := jsonMap{"errors": []jsonMap{{"context": "state", "message": "A valid state is required.", "exceptionName": nil}}}
		handle("POST /commits/{sha}/builds", func(_ *http.Request, in jsonMap) (int, any) {
			if !slices.Contains([]string{"SUCCESSFUL", "FAILED", "INPROGRESS", "CANCELLED", "UNKNOWN"}, stringField(in, "state")) || stringField(in, "key") == "" || stringField(in, "url") == "" {
				return 400, wrong
			}
			f.recordPublished("%s %s: %s", stringField(in, "key"), stringField(in, "state"), stringField(in, "description"))
			return 204, nil
		})
		handle("POST /commits/{sha}/deployments", func(_ *http.Request, in jsonMap) (int, any) {
			environment, _ := in["environment"].(jsonMap)
			for _, required := range []string{"description", "displayName", "key", "url"} {
				if stringField(in, required) == "" || in["deploymentSequenceNumber"] == nil || stringField(environment, "key") == "" {
					return 400, wrong
				}
			}
			if !slices.Contains([]string{"PENDING", "IN_PROGRESS", "CANCELLED", "FAILED", "ROLLED_BACK", "SUCCESSFUL", "UNKNOWN"}, stringField(in, "state")) {
				return 400, wrong
			}
			f.recordPublished("deployment to %s %s %s", stringField(environment, "key"), stringField(in, "state"), stringField(environment, "url"))
			return 200, jsonMap{}
		})
		handle("GET /commits/{sha}/pull-requests", func(*http.Request, jsonMap) (int, any) {
			if !f.merged {
				return 200, bitbucketList()
			}
			return 200, bitbucketList(jsonMap{"id": 7})
		})
		out := func(r *fakeComment) jsonMap { return jsonMap{"id": r.ID, "text": r.Body, "version": r.Version} }
		handle("GET /pull-requests/7/activities", func(*http.Request, jsonMap) (int, any) {
			all := []any{jsonMap{"id": 1, "action": "MERGED"}}
			for _, r := range slices.Backward(f.comments) {
				all = append(all, jsonMap{"action": "COMMENTED", "commentAction": "ADDED", "comment": out(r)})
			}
			return 200, bitbucketList(all...)
		})
		handle("POST /pull-requests/7/comments", func(_ *http.Request, in jsonMap) (int, any) {
			return 201, out(f.saveComment(nil, stringField(in, "text")))
		})
		handle("GET /pull-requests/7/comments/{id}", func(r *http.Request, _ jsonMap) (int, any) { return 200, out(f.findComment(r.PathValue("id"))) })
		handle("PUT /pull-requests/7/comments/{id}", func(r *http.Request, in jsonMap) (int, any) {
			c := f.findComment(r.PathValue("id"))
			if in["version"] != float64(c.Version) {
				return 409, jsonMap{"errors": []jsonMap{{"message": "You are attempting to modify a comment based on out-of-date information."}}}
			}
			return 200, out(f.saveComment(c, stringField(in, "text")))
		})
	})
}
