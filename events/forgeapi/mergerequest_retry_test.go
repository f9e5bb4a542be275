package forgeapi_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

func TestMergeWhenReady_GitHubFailureIsNotAcceptance(t *testing.T) {
	const root, queue = "/api/v3/repos/acme/clusters", "Changes must be made through the merge queue"
	for name, c := range map[string]struct {
		state, message string
		status         int
		accepted       bool
	}{
		"outage":             {"clean", "Server Error", 502, false},
		"rejected merge":     {"clean", "Base branch was modified", 405, false},
		"rejected automerge": {"blocked", "", 0, false},
		"merge queue":        {"clean", queue, 405, true},
	} {
		_, address := newFakeProvider(t, func(_ *fakeProvider, handle func(string, func(*http.Request, fields) (int, any))) {
			handle("GET "+root, func(*http.Request, fields) (int, any) { return 200, fields{} })
			handle("GET "+root+"/pulls/7", func(*http.Request, fields) (int, any) {
				return 200, fields{"number": 7, "state": "open", "mergeable_state": c.state}
			})
			handle("PUT "+root+"/pulls/7/merge", func(*http.Request, fields) (int, any) { return c.status, fields{"message": c.message} })
			handle("POST /api/graphql", func(_ *http.Request, in fields) (int, any) {
				if strings.Contains(in["query"].(string), "enqueuePullRequest") {
					return 200, fields{"data": fields{}}
				}
				return 200, fields{"errors": []fields{{"message": "Auto merge is not allowed for this repository"}}}
			})
		})
		requests := newClient(t, forgeapi.GitHub, address, "t").MergeRequests("acme/clusters")
		r, err := requests.Get(t.Context(), 7)
		if err != nil {
			t.Fatal(err)
		}
		if accepted, err := requests.MergeWhenReady(t.Context(), r); accepted != c.accepted || (err == nil) != c.accepted {
			t.Errorf("%s: got %t, %v", name, accepted, err)
		}
	}
}
