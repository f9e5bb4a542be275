package forgeapi_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

type fields = map[string]any

// fakeProvider holds the merge requests of the repository acme/clusters. Its routes
// respond as each provider's documentation describes.
type fakeProvider struct {
	title, text, from, into, state string // fields of request 7; "" until it is opened
	ready                          bool   // approved, and checks pass
	autoMerge                      bool   // auto-merge is enabled
	graphQLError                   string // error for GitHub's GraphQL API to return
}

func (d *fakeProvider) autoMergeIfReady() {
	if d.autoMerge && d.ready {
		d.state = "merged"
	}
}

func newFakeProvider(t *testing.T, routes func(d *fakeProvider, handle func(pattern string, answer func(r *http.Request, in fields) (int, any)))) (*fakeProvider, string) {
	d, mux := &fakeProvider{}, http.NewServeMux()
	routes(d, func(pattern string, answer func(*http.Request, fields) (int, any)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			in := fields{}
			if r.ContentLength > 0 {
				if err := json.NewDecoder(r.Body).Decode(&in); err != nil {
					t.Errorf("%s %s: %v", r.Method, r.URL, err)
				}
			}
			status, out := answer(r, in)
			w.WriteHeader(status)
			json.NewEncoder(w).Encode(out)
		})
	})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, pattern := mux.Handler(r); pattern == "" {
			t.Errorf("the forge has no %s %s", r.Method, r.URL)
		}
		mux.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return d, server.URL
}

func (d *fakeProvider) list(shown bool, one func() any) []any {
	if d.state == "" || !shown {
		return []any{}
	}
	return []any{one()}
}

func (d *fakeProvider) open(in fields, title, text, from, into string) {
	d.title, d.text, d.from, d.into, d.state = fmt.Sprint(in[title]), fmt.Sprint(in[text]), from, into, "open"
}

// registerPullRoutes registers the routes that GitHub and Gitea share.
func registerPullRoutes(d *fakeProvider, root string, handle func(string, func(*http.Request, fields) (int, any)), isGitHub bool) {
	pull := func() any {
		state, status := d.state, "blocked"
		if state == "merged" {
			state = "closed"
		}
		if d.ready {
			status = "clean"
		}
		out := fields{"number": 7, "title": d.title, "body": d.text, "state": state, "merged": d.state == "merged", "merge_commit_sha": "c7", "html_url": "https://forge/7",
			"updated_at": time.Now(), "head": fields{"label": d.from, "sha": "h7"}}
		if isGitHub {
			out["node_id"], out["mergeable_state"] = "PR_7", status
		}
		return out
	}
	handle("GET "+root+"/pulls", func(r *http.Request, _ fields) (int, any) {
		return 200, d.list(r.FormValue("state") == "all" && (!isGitHub || r.FormValue("head") == "acme:"+d.from), pull)
	})
	handle("POST "+root+"/pulls", func(_ *http.Request, in fields) (int, any) {
		d.open(in, "title", "body", fmt.Sprint(in["head"]), fmt.Sprint(in["base"]))
		return 201, pull()
	})
	handle("GET "+root+"/pulls/7", func(*http.Request, fields) (int, any) { d.autoMergeIfReady(); return 200, pull() })
	handle("PATCH "+root+"/pulls/7", func(_ *http.Request, in fields) (int, any) {
		if d.state = fmt.Sprint(in["state"]); !isGitHub {
			return 201, pull()
		}
		return 200, pull()
	})
}

var providers = map[string]struct {
	kind   string
	api    string // API path, if it cannot be derived from the URL
	routes func(d *fakeProvider, handle func(string, func(*http.Request, fields) (int, any)))
}{
	"GitHub": {kind: forgeapi.GitHub, routes: func(d *fakeProvider, handle func(string, func(*http.Request, fields) (int, any))) {
		const root = "/api/v3/repos/acme/clusters"
		registerPullRoutes(d, root, handle, true)
		handle("GET "+root, func(*http.Request, fields) (int, any) { return 200, fields{"allow_merge_commit": true} })
		handle("PUT "+root+"/pulls/7/merge", func(_ *http.Request, in fields) (int, any) {
			if !d.ready || in["sha"] != "h7" {
				return 405, fields{"message": "At least 1 approving review is required by reviewers with write access."}
			}
			d.state = "merged"
			return 200, fields{"merged": true}
		})
		handle("POST /api/graphql", func(_ *http.Request, in fields) (int, any) {
			if v := in["variables"].(fields); d.graphQLError != "" || d.ready || v["id"] != "PR_7" || v["method"] != "MERGE" {
				return 200, fields{"data": nil, "errors": []fields{{"message": d.graphQLError}}}
			}
			d.autoMerge = true
			return 200, fields{"data": fields{}}
		})
	}},
	"Gitea": {kind: forgeapi.Gitea, routes: func(d *fakeProvider, handle func(string, func(*http.Request, fields) (int, any))) {
		const root = "/api/v1/repos/acme/clusters"
		registerPullRoutes(d, root, handle, false)
		handle("GET "+root, func(*http.Request, fields) (int, any) { return 200, fields{"default_merge_style": "rebase"} })
		handle("POST "+root+"/pulls/7/merge", func(_ *http.Request, in fields) (int, any) {
			if in["Do"] != "rebase" || in["merge_when_checks_succeed"] != true {
				return 405, fields{"message": "merge is not allowed an allowed merge style for this repository"}
			}
			if d.autoMerge {
				return 409, fields{"message": "pull request is already scheduled to auto merge when checks succeed"}
			}
			d.autoMerge = true
			return 201, nil
		})
	}},
	"GitLab": {kind: forgeapi.GitLab, routes: func(d *fakeProvider, handle func(string, func(*http.Request, fields) (int, any))) {
		const root = "/api/v4/projects/9/merge_requests"
		request := func() any {
			status := "not_approved"
			if d.ready {
				status = "mergeable"
			}
			return fields{"iid": 7, "title": d.title, "description": d.text, "state": strings.Replace(d.state, "open", "opened", 1), "web_url": "https://forge/7", "merge_commit_sha": "c7", "sha": "h7", "detailed_merge_status": status}
		}
		handle("GET /api/v4/projects/{path}", func(r *http.Request, _ fields) (int, any) {
			if r.PathValue("path") != "acme/clusters" {
				return 404, fields{"message": "404 Project Not Found"}
			}
			return 200, fields{"id": 9}
		})
		handle("GET "+root, func(r *http.Request, _ fields) (int, any) {
			return 200, d.list(r.FormValue("state") == "all" && r.FormValue("source_branch") == d.from, request)
		})
		handle("POST "+root, func(_ *http.Request, in fields) (int, any) {
			d.open(in, "title", "description", fmt.Sprint(in["source_branch"]), fmt.Sprint(in["target_branch"]))
			return 201, request()
		})
		handle("GET "+root+"/7", func(*http.Request, fields) (int, any) { d.autoMergeIfReady(); return 200, request() })
		handle("PUT "+root+"/7", func(_ *http.Request, in fields) (int, any) {
			if in["state_event"] == "close" {
				d.state = "closed"
			}
			return 200, request()
		})
		handle("PUT "+root+"/7/merge", func(_ *http.Request, in fields) (int, any) {
			if in["sha"] != "h7" || !d.ready && in["auto_merge"] != true {
				return 405, fields{"message": "405 Method Not Allowed"}
			}
			d.autoMerge = true
			return 200, request()
		})
	}},
	"Bitbucket Cloud": {kind: forgeapi.Bitbucket, api: "/2.0/", routes: func(d *fakeProvider, handle func(string, func(*http.Request, fields) (int, any))) {
		const root = "/2.0/repositories/acme/clusters/pullrequests"
		request := func() any {
			return fields{"id": 7, "title": d.title, "description": d.text, "state": map[string]string{"open": "OPEN", "merged": "MERGED", "closed": "DECLINED"}[d.state],
				"merge_commit": fields{"hash": "c7"}, "links": fields{"html": fields{"href": "https://forge/7"}}}
		}
		branch := func(v any) string { return fmt.Sprint(v.(fields)["branch"].(fields)["name"]) }
		handle("GET "+root, func(r *http.Request, _ fields) (int, any) {
			return 200, fields{"values": d.list(r.FormValue("q") == `source.branch.name = "`+d.from+`"` && len(r.Form["state"]) == 4, request)}
		})
		handle("POST "+root, func(_ *http.Request, in fields) (int, any) {
			d.open(in, "title", "description", branch(in["source"]), branch(in["destination"]))
			return 201, request()
		})
		handle("GET "+root+"/7", func(*http.Request, fields) (int, any) { return 200, request() })
		handle("POST "+root+"/7/decline", func(*http.Request, fields) (int, any) { d.state = "closed"; return 200, request() })
	}},
	"Bitbucket Data Center": {kind: forgeapi.Bitbucket, routes: func(d *fakeProvider, handle func(string, func(*http.Request, fields) (int, any))) {
		const root = "/rest/api/latest/projects/acme/repos/clusters/pull-requests"
		request := func() any {
			return fields{"id": 7, "version": 3, "title": d.title, "description": d.text, "state": map[string]string{"open": "OPEN", "merged": "MERGED", "closed": "DECLINED"}[d.state],
				"properties": fields{"mergeCommit": fields{"id": "c7"}}, "links": fields{"self": []fields{{"href": "https://forge/7"}}}}
		}
		changes := func(r *http.Request, to func()) (int, any) {
			if r.FormValue("version") != "3" {
				return 409, fields{"errors": []fields{{"message": "You are attempting to modify a pull request based on out-of-date information."}}}
			}
			to()
			return 200, request()
		}
		branch := func(v any) string { return strings.TrimPrefix(fmt.Sprint(v.(fields)["id"]), "refs/heads/") }
		handle("GET "+root, func(r *http.Request, _ fields) (int, any) {
			return 200, fields{"isLastPage": true, "values": d.list(r.FormValue("at") == "refs/heads/"+d.from && r.FormValue("direction") == "OUTGOING" && r.FormValue("state") == "ALL", request)}
		})
		handle("POST "+root, func(_ *http.Request, in fields) (int, any) {
			d.open(in, "title", "description", branch(in["fromRef"]), branch(in["toRef"]))
			return 201, request()
		})
		handle("GET "+root+"/7", func(*http.Request, fields) (int, any) { d.autoMergeIfReady(); return 200, request() })
		handle("POST "+root+"/7/decline", func(r *http.Request, _ fields) (int, any) { return changes(r, func() { d.state = "closed" }) })
		handle("POST "+root+"/7/merge", func(r *http.Request, in fields) (int, any) {
			return changes(r, func() { d.autoMerge = in["autoMerge"] == true })
		})
	}},
}

func TestMergeRequest_Lifecycle(t *testing.T) {
	for name, f := range providers {
		t.Run(name, func(t *testing.T) {
			d, address := newFakeProvider(t, f.routes)
			o := forgeapi.Options{Name: name, Kind: f.kind, URL: address, Token: staticToken("t")}
			if f.api != "" {
				o.API = address + f.api
			}
			c, err := forgeapi.New(o)
			if err != nil {
				t.Fatal(err)
			}
			requests, since := c.MergeRequests("acme/clusters"), time.Now().Add(-time.Hour)
			if n, err := requests.Find(t.Context(), "penstock/a", since); n != 0 || err != nil {
				t.Fatalf("before there is one: %d, %v", n, err)
			}
			if n, err := requests.Open(t.Context(), forgeapi.MergeRequest{Title: "Deploy", Text: "it", From: "penstock/a", Into: "main"}); n != 7 || err != nil {
				t.Fatalf("opened %d, %v", n, err)
			}
			if n, err := requests.Find(t.Context(), "penstock/a", since); n != 7 || err != nil || d.into != "main" {
				t.Fatalf("found %d into %s, %v", n, d.into, err)
			}
			if n, err := requests.Find(t.Context(), "penstock/b", since); n != 0 || err != nil {
				t.Errorf("another branch: %d, %v", n, err)
			}
			get := func(state forgeapi.State) *forgeapi.MergeRequest {
				t.Helper()
				r, err := requests.Get(t.Context(), 7)
				if err != nil || r.State != state || r.URL != "https://forge/7" || r.Title != "Deploy" || r.Text != "it" || r.Outdated {
					t.Fatalf("%+v, %v", r, err)
				}
				return r
			}
			done, err := requests.MergeWhenReady(t.Context(), get(forgeapi.Open))
			if done != c.MergesAlone() || (err == nil) != done {
				t.Fatalf("it will merge: %v, %v", done, err)
			}
			if get(forgeapi.Open); !done {
				d.state = "merged" // simulate a manual merge
			}
			d.ready = true
			if r := get(forgeapi.Merged); r.Commit != "c7" {
				t.Errorf("merged by %s", r.Commit)
			}
			d.state, d.autoMerge = "open", false
			if err := requests.Close(t.Context(), get(forgeapi.Open)); err != nil {
				t.Error(err)
			}
			get(forgeapi.Closed)
			d.state = "open"
			if _, err := requests.MergeWhenReady(t.Context(), get(forgeapi.Open)); done && err != nil {
				t.Errorf("one that is ready: %v", err)
			}
			if done {
				get(forgeapi.Merged)
			}
		})
	}
}

func TestMergeWhenReady_ReportsGitHubError(t *testing.T) {
	d, address := newFakeProvider(t, providers["GitHub"].routes)
	d.state, d.graphQLError = "open", "Auto merge is not allowed for this repository"
	requests := newClient(t, forgeapi.GitHub, address, "t").MergeRequests("acme/clusters")
	r, err := requests.Get(t.Context(), 7)
	if err == nil {
		_, err = requests.MergeWhenReady(t.Context(), r)
	}
	if err == nil || !strings.Contains(err.Error(), d.graphQLError) {
		t.Error(err)
	}
}
