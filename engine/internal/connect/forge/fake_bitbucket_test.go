package forge_test

import (
	"net/http"
	"slices"
	"testing"
)

func values(items ...any) fields {
	return fields{"values": append([]any{}, items...), "isLastPage": true}
}

// newFakeBitbucketCloud returns a fake Bitbucket Cloud. A status replaces an earlier
// one with the same key.
func newCloud(t *testing.T) *fake {
	return newFake(t, "/2.0/repositories/acme/checkout", func(f *fake, handle func(string, func(*http.Request, fields) (int, any))) {
		handle("POST /commit/{sha}/statuses/build", func(_ *http.Request, in fields) (int, any) {
			wrong := func(field, message string) (int, any) {
				return 400, fields{"type": "error", "error": fields{"message": field + ": " + message, "fields": fields{field: []string{message}}}}
			}
			switch {
			case !slices.Contains([]string{"SUCCESSFUL", "FAILED", "INPROGRESS", "STOPPED"}, text(in, "state")):
				return wrong("state", "is not a valid choice")
			case tooLong(in, "key", 40):
				return wrong("key", "Ensure this value has at most 40 characters.")
			case text(in, "url") == "":
				return wrong("url", "required key not provided")
			}
			f.show("%s %s: %s", text(in, "name"), text(in, "state"), text(in, "description"))
			return 201, fields{}
		})
		handle("GET /commit/{sha}/pullrequests", func(*http.Request, fields) (int, any) {
			if !f.merged { // the response is the same if the app is not installed
				return 404, fields{"type": "error", "error": fields{"message": "Resource not found"}}
			}
			return 200, values(fields{"id": 7})
		})
		out := func(r *fakeRemark) fields {
			return fields{"id": r.ID, "content": fields{"raw": r.Body}, "deleted": false}
		}
		raw := func(in fields) string {
			content, _ := in["content"].(fields)
			return text(content, "raw")
		}
		handle("GET /pullrequests/7/comments", func(*http.Request, fields) (int, any) {
			all := []any{fields{"id": 1, "deleted": true, "content": fields{"raw": ""}}}
			for _, r := range f.remarks {
				all = append(all, out(r))
			}
			return 200, values(all...)
		})
		handle("POST /pullrequests/7/comments", func(_ *http.Request, in fields) (int, any) { return 201, out(f.say(nil, raw(in))) })
		handle("GET /pullrequests/7/comments/{id}", func(r *http.Request, _ fields) (int, any) { return 200, out(f.remark(r.PathValue("id"))) })
		handle("PUT /pullrequests/7/comments/{id}", func(r *http.Request, in fields) (int, any) {
			return 200, out(f.say(f.remark(r.PathValue("id")), raw(in)))
		})
	})
}

// newFakeDataCenter returns a fake Bitbucket Data Center. It responds to a status
// with 204 and no body.
func newDataCenter(t *testing.T) *fake {
	return newFake(t, "/rest/api/latest/projects/acme/repos/checkout", func(f *fake, handle func(string, func(*http.Request, fields) (int, any))) {
		wrong := fields{"errors": []fields{{"context": "state", "message": "A valid state is required.", "exceptionName": nil}}}
		handle("POST /commits/{sha}/builds", func(_ *http.Request, in fields) (int, any) {
			if !slices.Contains([]string{"SUCCESSFUL", "FAILED", "INPROGRESS", "CANCELLED", "UNKNOWN"}, text(in, "state")) || text(in, "key") == "" || text(in, "url") == "" {
				return 400, wrong
			}
			f.show("%s %s: %s", text(in, "key"), text(in, "state"), text(in, "description"))
			return 204, nil
		})
		handle("POST /commits/{sha}/deployments", func(_ *http.Request, in fields) (int, any) {
			environment, _ := in["environment"].(fields)
			for _, required := range []string{"description", "displayName", "key", "url"} {
				if text(in, required) == "" || in["deploymentSequenceNumber"] == nil || text(environment, "key") == "" {
					return 400, wrong
				}
			}
			if !slices.Contains([]string{"PENDING", "IN_PROGRESS", "CANCELLED", "FAILED", "ROLLED_BACK", "SUCCESSFUL", "UNKNOWN"}, text(in, "state")) {
				return 400, wrong
			}
			f.show("deployment to %s %s %s", text(environment, "key"), text(in, "state"), text(environment, "url"))
			return 200, fields{}
		})
		handle("GET /commits/{sha}/pull-requests", func(*http.Request, fields) (int, any) {
			if !f.merged {
				return 200, values()
			}
			return 200, values(fields{"id": 7})
		})
		out := func(r *fakeRemark) fields { return fields{"id": r.ID, "text": r.Body, "version": r.Version} }
		handle("GET /pull-requests/7/activities", func(*http.Request, fields) (int, any) {
			all := []any{fields{"id": 1, "action": "MERGED"}}
			for _, r := range slices.Backward(f.remarks) {
				all = append(all, fields{"action": "COMMENTED", "commentAction": "ADDED", "comment": out(r)})
			}
			return 200, values(all...)
		})
		handle("POST /pull-requests/7/comments", func(_ *http.Request, in fields) (int, any) { return 201, out(f.say(nil, text(in, "text"))) })
		handle("GET /pull-requests/7/comments/{id}", func(r *http.Request, _ fields) (int, any) { return 200, out(f.remark(r.PathValue("id"))) })
		handle("PUT /pull-requests/7/comments/{id}", func(r *http.Request, in fields) (int, any) {
			c := f.remark(r.PathValue("id"))
			if in["version"] != float64(c.Version) {
				return 409, fields{"errors": []fields{{"message": "You are attempting to modify a comment based on out-of-date information."}}}
			}
			return 200, out(f.say(c, text(in, "text")))
		})
	})
}
