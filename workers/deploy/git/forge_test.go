package git_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// fakeGitHub is a self-hosted GitHub with the repository acme/clusters, whose main
// branch accepts commits only through merge requests.
type fakeGitHub struct {
	*cluster
	address string
	mux     *http.ServeMux
	mu      sync.Mutex
	pulls   []*pull
	// onPoll is called when the worker polls an open merge request.
	onPoll func(p *pull)
	fail   func(w http.ResponseWriter, r *http.Request) bool // if set, may send a response in place of the normal handler
}

type pull struct {
	number            int
	title, text, from string
	state             string // open, merged or closed
}

func newFakeGitHub(t *testing.T) *fakeGitHub {
	f := &fakeGitHub{cluster: newCluster(t, map[string]string{file: kustomization})}
	f.git("config", "http.receivepack", "true")
	f.people.Git("config", "user.name", "Ana")
	f.people.Git("config", "user.email", "ana@acme.example")
	f.hook("update", `[ -z "$REQUEST_METHOD" ] || [ "$1" != refs/heads/main ] || { echo 'main takes merge requests only' >&2; exit 1; }`)
	git, err := exec.LookPath("git")
	if err != nil {
		t.Skip("needs git")
	}
	mux := http.NewServeMux()
	f.mux = mux
	mux.Handle("/acme/", &cgi.Handler{Path: git, Args: []string{"http-backend"}, Root: "/acme", Env: []string{"GIT_PROJECT_ROOT=" + filepath.Dir(f.bare), "GIT_HTTP_EXPORT_ALL=1"}})
	f.routes(mux)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/api") {
			f.mu.Lock()
			defer f.mu.Unlock()
			if f.fail != nil && f.fail(w, r) {
				return
			}
		}
		mux.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	f.address = server.URL
	f.target["repository"], f.target["live"] = server.URL+"/acme/clusters.git", map[string]any{"url": f.url}
	f.target["mergeRequest"] = map[string]any{"forge": "github", "token": "env:GITHUB_TOKEN"}
	return f
}

// skipSlow skips a slow test of a rare case.
func skipSlow(t *testing.T) {
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("slow test; set PENSTOCK_LONG=1 to run it")
	}
}

func (f *fakeGitHub) routes(mux *http.ServeMux) {
	const root = "/api/v3/repos/acme/clusters"
	answer := func(w http.ResponseWriter, status int, out any) {
		w.WriteHeader(status)
		json.NewEncoder(w).Encode(out)
	}
	shown := func(p *pull) map[string]any {
		state, status := p.state, "blocked"
		if state == "merged" {
			state = "closed"
		}
		return map[string]any{"number": p.number, "title": p.title, "body": p.text, "state": state, "merged": p.state == "merged", "html_url": fmt.Sprint(f.address, "/acme/clusters/pull/", p.number), "mergeable_state": status}
	}
	mux.HandleFunc("GET "+root, func(w http.ResponseWriter, _ *http.Request) { answer(w, 200, map[string]any{}) })
	mux.HandleFunc("GET "+root+"/pulls", func(w http.ResponseWriter, r *http.Request) {
		list := []any{}
		for i := range f.pulls {
			if p := f.pulls[len(f.pulls)-1-i]; "acme:"+p.from == r.FormValue("head") {
				list = append(list, shown(p))
			}
		}
		answer(w, 200, list)
	})
	mux.HandleFunc("POST "+root+"/pulls", func(w http.ResponseWriter, r *http.Request) {
		var in struct{ Title, Body, Head, Base string }
		if err := json.NewDecoder(r.Body).Decode(&in); err != nil || in.Base != "main" || !f.hasBranch(in.Head) {
			answer(w, 422, map[string]any{"message": "Validation Failed"})
			return
		}
		for _, p := range f.pulls {
			if p.from == in.Head && p.state == "open" {
				answer(w, 422, map[string]any{"message": "A pull request already exists for acme:" + in.Head + "."})
				return
			}
		}
		f.pulls = append(f.pulls, &pull{number: len(f.pulls) + 1, title: in.Title, text: in.Body, from: in.Head, state: "open"})
		answer(w, 201, shown(f.pulls[len(f.pulls)-1]))
	})
	one := func(do func(p *pull, in map[string]any)) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			var n int
			fmt.Sscan(r.PathValue("n"), &n)
			in := map[string]any{}
			json.NewDecoder(r.Body).Decode(&in)
			do(f.pulls[n-1], in)
			answer(w, 200, shown(f.pulls[n-1]))
		}
	}
	mux.HandleFunc("GET "+root+"/pulls/{n}", one(func(p *pull, _ map[string]any) {
		if f.onPoll != nil && p.state == "open" {
			f.onPoll(p)
		}
	}))
	mux.HandleFunc("PATCH "+root+"/pulls/{n}", one(func(p *pull, in map[string]any) {
		if p.state == "open" {
			p.state = fmt.Sprint(in["state"])
		}
	}))
	mux.HandleFunc("POST /api/graphql", func(w http.ResponseWriter, _ *http.Request) {
		f.onPoll = f.mergeAsIs
		answer(w, 200, map[string]any{"data": nil})
	})
}

func (f *fakeGitHub) hasBranch(branch string) bool {
	return f.git("for-each-ref", "refs/heads/"+branch) != ""
}

// mergeAsIs merges a merge request with a merge commit, which preserves its commits.
func (f *fakeGitHub) mergeAsIs(p *pull) { f.merge(p, "--no-ff") }

// merge merges a merge request as a user would, at the current time. how is the
// option for git merge, such as --squash.
func (f *fakeGitHub) merge(p *pull, how string) {
	today := func(args ...string) {
		f.people.Git(append([]string{"-c", "alias.today=!GIT_AUTHOR_DATE= GIT_COMMITTER_DATE= git", "today"}, args...)...)
	}
	f.people.Git("fetch", "--quiet", "--prune", "origin")
	f.people.Git("reset", "--quiet", "--hard", "origin/main")
	today("merge", "--quiet", "origin/"+p.from, how)
	if how == "--squash" {
		today("commit", "--quiet", "-m", p.title)
	}
	f.people.Git("push", "--quiet", "origin", "main")
	p.state = "merged"
}

// wantCleanedUp checks that the given number of merge requests were opened, that
// none is still open, and that their branches were deleted.
func (f *fakeGitHub) wantCleanedUp(requests int) {
	f.Helper()
	if len(f.pulls) != requests {
		f.Errorf("there were %d requests, want %d", len(f.pulls), requests)
	}
	for _, p := range f.pulls {
		if p.state == "open" {
			f.Errorf("the request %d is open: %s", p.number, p.title)
		}
	}
	if left := f.git("for-each-ref", "refs/heads/penstock"); left != "" {
		f.Errorf("there are branches:\n%s", left)
	}
}
