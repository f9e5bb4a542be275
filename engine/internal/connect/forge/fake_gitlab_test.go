package forge_test

import (
	"net/http"
	"slices"
	"testing"
	"time"
)

// newFakeGitLab returns a fake GitLab. Writes require the numeric project ID, as
// they do after a project has moved. Statuses and deployments follow GitLab's state
// machines.
func newFakeGitLab(t *testing.T) *fakeForge {
	return newFakeForge(t, "/api/v4", func(f *fakeForge, handle func(string, func(*http.Request, jsonMap) (int, any))) {
		handle("GET /projects/acme%2Fcheckout", func(*http.Request, jsonMap) (int, any) { return 200, jsonMap{"id": 9} })
		handle("POST /projects/acme%2Fcheckout/{rest...}", func(*http.Request, jsonMap) (int, any) {
			return 405, jsonMap{"message": "Non GET methods are not allowed for moved projects"}
		})
		handle("POST /projects/9/statuses/{sha}", func(r *http.Request, in jsonMap) (int, any) {
			to, open := stringField(in, "state"), f.lastStatusState == "pending" || f.lastStatusState == "running"
			switch {
			case r.PathValue("sha") != commitSHA:
				return 404, jsonMap{"message": "404 Commit Not Found"}
			case !slices.Contains([]string{"pending", "running", "success", "failed", "canceled", "skipped"}, to):
				return 400, jsonMap{"error": "state does not have a valid value"}
			case tooLong(in, "description", 255):
				return 400, jsonMap{"message": jsonMap{"description": []string{"is too long (maximum is 255 characters)"}}}
			case open && in["pipeline_id"] != 70.0:
				return 400, jsonMap{"message": "the status of the first pipeline never ends"}
			case open && (to == "pending" || to == f.lastStatusState):
				return 400, jsonMap{"message": "Cannot transition status via :enqueue from :" + f.lastStatusState + " (Reason(s): Status cannot transition via \"enqueue\")"}
			}
			f.lastStatusState = to
			f.recordPublished("%s %s: %s", stringField(in, "name"), to, stringField(in, "description"))
			return 201, jsonMap{"id": 1, "pipeline_id": 70}
		})
		deployment := func(p *fakeDeployment) jsonMap {
			return jsonMap{"id": p.id, "sha": commitSHA, "created_at": p.identity, "status": p.state, "deployable": nil, "environment": jsonMap{"id": 3, "name": p.environment, "external_url": nil}}
		}
		handle("GET /projects/9/deployments", func(r *http.Request, _ jsonMap) (int, any) {
			all := paginatedList{}
			for _, p := range slices.Backward(f.deployments) {
				if p.environment == r.FormValue("environment") {
					all = append(all, deployment(p))
				}
			}
			return 200, append(all, jsonMap{"id": 2, "sha": commitSHA, "created_at": "2016-08-11T07:36:40.222Z", "deployable": nil})
		})
		states := []string{"running", "success", "failed", "canceled"}
		handle("POST /projects/9/deployments", func(_ *http.Request, in jsonMap) (int, any) {
			if !slices.Contains(states, stringField(in, "status")) || stringField(in, "ref") == "" || in["tag"] == nil || stringField(in, "sha") != commitSHA {
				return 400, jsonMap{"error": "status does not have a valid value"}
			}
			p := &fakeDeployment{id: 10 + len(f.deployments), environment: stringField(in, "environment"), state: stringField(in, "status"), identity: time.Now()}
			f.deployments = append(f.deployments, p)
			f.recordPublished("deployment %d of %s to %s %s", p.id, stringField(in, "ref"), p.environment, p.state)
			return 201, deployment(p)
		})
		handle("PUT /projects/9/deployments/{id}", func(r *http.Request, in jsonMap) (int, any) {
			p := f.findDeployment(r.PathValue("id"))
			if to := stringField(in, "status"); !slices.Contains(states, to) || to == p.state || to == "running" {
				return 400, jsonMap{"message": "400 Bad request"}
			}
			p.state = stringField(in, "status")
			f.recordPublished("deployment %d to %s %s", p.id, p.environment, p.state)
			return 200, deployment(p)
		})
		handle("PUT /projects/9/environments/3", func(_ *http.Request, in jsonMap) (int, any) {
			f.recordPublished("environment %s", stringField(in, "external_url"))
			return 200, jsonMap{}
		})
		handle("GET /projects/9/repository/commits/{sha}/merge_requests", func(*http.Request, jsonMap) (int, any) {
			if !f.merged {
				return 200, paginatedList{}
			}
			return 200, paginatedList{jsonMap{"id": 4711, "iid": 7}}
		})
		handle("GET /projects/9/merge_requests/7/notes", func(*http.Request, jsonMap) (int, any) { return 200, toPaginatedList(f.comments) })
		handle("POST /projects/9/merge_requests/7/notes", func(_ *http.Request, in jsonMap) (int, any) { return 201, f.saveComment(nil, stringField(in, "body")) })
		handle("GET /projects/9/merge_requests/7/notes/{id}", func(r *http.Request, _ jsonMap) (int, any) { return 200, f.findComment(r.PathValue("id")) })
		handle("PUT /projects/9/merge_requests/7/notes/{id}", func(r *http.Request, in jsonMap) (int, any) {
			return 200, f.saveComment(f.findComment(r.PathValue("id")), stringField(in, "body"))
		})
	})
}
