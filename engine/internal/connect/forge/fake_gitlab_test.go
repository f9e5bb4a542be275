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
func newGitLab(t *testing.T) *fake {
	return newFake(t, "/api/v4", func(f *fake, handle func(string, func(*http.Request, fields) (int, any))) {
		handle("GET /projects/acme%2Fcheckout", func(*http.Request, fields) (int, any) { return 200, fields{"id": 9} })
		handle("POST /projects/acme%2Fcheckout/{rest...}", func(*http.Request, fields) (int, any) {
			return 405, fields{"message": "Non GET methods are not allowed for moved projects"}
		})
		handle("POST /projects/9/statuses/{sha}", func(r *http.Request, in fields) (int, any) {
			to, open := text(in, "state"), f.state == "pending" || f.state == "running"
			switch {
			case r.PathValue("sha") != sha:
				return 404, fields{"message": "404 Commit Not Found"}
			case !slices.Contains([]string{"pending", "running", "success", "failed", "canceled", "skipped"}, to):
				return 400, fields{"error": "state does not have a valid value"}
			case tooLong(in, "description", 255):
				return 400, fields{"message": fields{"description": []string{"is too long (maximum is 255 characters)"}}}
			case open && in["pipeline_id"] != 70.0:
				return 400, fields{"message": "the status of the first pipeline runs for ever"}
			case open && (to == "pending" || to == f.state):
				return 400, fields{"message": "Cannot transition status via :enqueue from :" + f.state + " (Reason(s): Status cannot transition via \"enqueue\")"}
			}
			f.state = to
			f.show("%s %s: %s", text(in, "name"), to, text(in, "description"))
			return 201, fields{"id": 1, "pipeline_id": 70}
		})
		deployment := func(p *fakePlace) fields {
			return fields{"id": p.id, "sha": sha, "created_at": p.of, "status": p.state, "deployable": nil, "environment": fields{"id": 3, "name": p.environment, "external_url": nil}}
		}
		handle("GET /projects/9/deployments", func(r *http.Request, _ fields) (int, any) {
			all := linked{}
			for _, p := range slices.Backward(f.places) {
				if p.environment == r.FormValue("environment") {
					all = append(all, deployment(p))
				}
			}
			return 200, append(all, fields{"id": 2, "sha": sha, "created_at": "2016-08-11T07:36:40.222Z", "deployable": nil})
		})
		states := []string{"running", "success", "failed", "canceled"}
		handle("POST /projects/9/deployments", func(_ *http.Request, in fields) (int, any) {
			if !slices.Contains(states, text(in, "status")) || text(in, "ref") == "" || in["tag"] == nil || text(in, "sha") != sha {
				return 400, fields{"error": "status does not have a valid value"}
			}
			p := &fakePlace{id: 10 + len(f.places), environment: text(in, "environment"), state: text(in, "status"), of: time.Now()}
			f.places = append(f.places, p)
			f.show("deployment %d of %s to %s %s", p.id, text(in, "ref"), p.environment, p.state)
			return 201, deployment(p)
		})
		handle("PUT /projects/9/deployments/{id}", func(r *http.Request, in fields) (int, any) {
			p := f.place(r.PathValue("id"))
			if to := text(in, "status"); !slices.Contains(states, to) || to == p.state || to == "running" {
				return 400, fields{"message": "400 Bad request"}
			}
			p.state = text(in, "status")
			f.show("deployment %d to %s %s", p.id, p.environment, p.state)
			return 200, deployment(p)
		})
		handle("PUT /projects/9/environments/3", func(_ *http.Request, in fields) (int, any) {
			f.show("environment %s", text(in, "external_url"))
			return 200, fields{}
		})
		handle("GET /projects/9/repository/commits/{sha}/merge_requests", func(*http.Request, fields) (int, any) {
			if !f.merged {
				return 200, linked{}
			}
			return 200, linked{fields{"id": 4711, "iid": 7}}
		})
		handle("GET /projects/9/merge_requests/7/notes", func(*http.Request, fields) (int, any) { return 200, listOf(f.remarks) })
		handle("POST /projects/9/merge_requests/7/notes", func(_ *http.Request, in fields) (int, any) { return 201, f.say(nil, text(in, "body")) })
		handle("GET /projects/9/merge_requests/7/notes/{id}", func(r *http.Request, _ fields) (int, any) { return 200, f.remark(r.PathValue("id")) })
		handle("PUT /projects/9/merge_requests/7/notes/{id}", func(r *http.Request, in fields) (int, any) {
			return 200, f.say(f.remark(r.PathValue("id")), text(in, "body"))
		})
	})
}
