package forgeapi_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

func newClient(t *testing.T, kind, address, token string) *forgeapi.Client {
	t.Helper()
	c, err := forgeapi.New(forgeapi.Options{Name: kind, Kind: kind, URL: address, Token: staticToken(token)})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// staticToken returns an Options.Token function for a fixed token.
func staticToken(token string) func() (string, error) {
	return func() (string, error) { return token, nil }
}

// startFakeProvider starts a fake Git provider and returns its URL.
func startFakeProvider(t *testing.T, h http.HandlerFunc) string {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s.URL
}

func TestNew_DerivesAPIRootFromWebURL(t *testing.T) {
	for _, c := range []struct{ kind, address, root string }{
		{forgeapi.GitHub, "", "https://api.github.com/"},
		{forgeapi.GitHub, "https://github.com", "https://api.github.com/"},
		{forgeapi.GitHub, "https://acme.ghe.com/", "https://api.acme.ghe.com/"},
		{forgeapi.GitHub, "https://git.acme.example", "https://git.acme.example/api/v3/"},
		{forgeapi.GitHub, "https://git.acme.example/api/v3", "https://git.acme.example/api/v3/"},
		{forgeapi.GitLab, "", "https://gitlab.com/api/v4/"},
		{forgeapi.GitLab, "https://acme.example:8443/gitlab/", "https://acme.example:8443/gitlab/api/v4/"},
		{forgeapi.Gitea, "https://codeberg.org", "https://codeberg.org/api/v1/"},
		{forgeapi.Bitbucket, "", "https://api.bitbucket.org/2.0/"},
		{forgeapi.Bitbucket, "https://bitbucket.org/", "https://api.bitbucket.org/2.0/"},
		{forgeapi.Bitbucket, "https://bitbucket.acme.example", "https://bitbucket.acme.example/rest/api/latest/"},
	} {
		if got := newClient(t, c.kind, c.address, "t").Root(); got != c.root {
			t.Errorf("%s at %q has its API at %s", c.kind, c.address, got)
		}
	}
	for _, wrong := range []forgeapi.Options{
		{Kind: forgeapi.Gitea}, {Kind: "slack"}, {Kind: forgeapi.GitHub, URL: "git.acme.example"}, {Kind: forgeapi.GitHub, URL: "https://me:word@git.acme.example"},
		{Kind: forgeapi.GitHub, Token: staticToken("a b")},
	} {
		if wrong.Token == nil {
			wrong.Token = staticToken("t")
		}
		if _, err := forgeapi.New(wrong); err == nil {
			t.Errorf("%+v is a forge", wrong)
		}
	}
}

func TestDo_AuthHeaderPerProvider(t *testing.T) {
	var got http.Header
	address := startFakeProvider(t, func(_ http.ResponseWriter, r *http.Request) { got = r.Header })
	for _, c := range []struct{ kind, token, header, value string }{
		{forgeapi.GitHub, "ghp_1", "Authorization", "Bearer ghp_1"},
		{forgeapi.GitLab, "glpat-1", "PRIVATE-TOKEN", "glpat-1"},
		{forgeapi.Gitea, "t1", "Authorization", "token t1"},
		{forgeapi.Bitbucket, "t1", "Authorization", "Bearer t1"},
		{forgeapi.Bitbucket, "ada@acme.example:t1", "Authorization", "Basic YWRhQGFjbWUuZXhhbXBsZTp0MQ=="},
	} {
		if err := newClient(t, c.kind, address, c.token).Do(t.Context(), "GET", "user", nil, nil); err != nil || got.Get(c.header) != c.value {
			t.Errorf("%s got %s %q, %v", c.kind, c.header, got.Get(c.header), err)
		}
	}
}

func TestDo_ReloadsRotatedToken(t *testing.T) {
	token := "old"
	address := startFakeProvider(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer new" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	c, err := forgeapi.New(forgeapi.Options{Kind: forgeapi.GitHub, URL: address, Token: func() (string, error) { return token, nil }})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Do(t.Context(), "POST", "x", struct{}{}, nil); err == nil {
		t.Error("an old token is taken")
	}
	token = "new"
	if err := c.Do(t.Context(), "POST", "x", struct{}{}, nil); err != nil {
		t.Error(err)
	}
}

func TestDo_ClassifiesErrors(t *testing.T) {
	soon := fmt.Sprint(time.Now().Add(90 * time.Second).Unix())
	for _, c := range []struct {
		kind   string
		status int
		header map[string]string
		body   string
		busy   bool
		after  time.Duration // minimum expected retry delay
		says   string
	}{
		{forgeapi.GitHub, 401, nil, `{"message":"Bad credentials"}`, true, 0, "401 Bad credentials"},
		{forgeapi.GitHub, 403, nil, `{"message":"Resource not accessible by personal access token"}`, false, 0, "403 Resource not accessible"},
		{forgeapi.GitHub, 403, map[string]string{"X-RateLimit-Remaining": "0", "X-RateLimit-Reset": soon}, `{"message":"API rate limit exceeded for user ID 1."}`, true, 80 * time.Second, "API rate limit"},
		{forgeapi.GitHub, 403, map[string]string{"Retry-After": "30", "X-RateLimit-Remaining": "4000"}, `{"message":"You have exceeded a secondary rate limit."}`, true, 30 * time.Second, "secondary"},
		{forgeapi.GitHub, 403, map[string]string{"X-RateLimit-Remaining": "4000", "X-RateLimit-Reset": soon}, `{"message":"You have exceeded a secondary rate limit."}`, true, time.Minute, "secondary"},
		{forgeapi.GitHub, 404, nil, `{"message":"Not Found"}`, false, 0, "404 Not Found"},
		{forgeapi.GitHub, 409, nil, `{"message":"Conflict: Commit status checks failed for main."}`, false, 0, "409 Conflict"},
		{forgeapi.GitHub, 422, nil, `{"message":"Validation Failed","errors":[{"resource":"Status","code":"custom","field":"description","message":"description is too long (maximum is 140 characters)"}]}`, false, 0, "422 Validation Failed; description: description is too long"},
		{forgeapi.GitHub, 422, nil, `{"message":"Validation Failed","errors":[{"resource":"Hook","code":"custom","message":"Hook already exists on this repository"}]}`, false, 0, "Hook already exists"},
		{forgeapi.GitHub, 502, nil, `<html>Unicorn!</html>`, true, 0, "502 Bad Gateway"},
		{forgeapi.GitLab, 429, map[string]string{"Retry-After": "7"}, `Retry later`, true, 7 * time.Second, "429 Too Many Requests"},
		{forgeapi.GitLab, 400, nil, `{"message":{"name":["has already been taken"]}}`, false, 0, "name: has already been taken"},
		{forgeapi.GitLab, 404, nil, `{"message":"404 Project Not Found"}`, false, 0, "404 Project Not Found"},
		{forgeapi.GitLab, 400, nil, `{"error":"environment is missing"}`, false, 0, "environment is missing"},
		{forgeapi.Gitea, 404, nil, `{"message":"GetRepositoryByName","url":"https://git.example/api/swagger","errors":null}`, false, 0, "GetRepositoryByName"},
		{forgeapi.Bitbucket, 400, nil, `{"type":"error","error":{"message":"Bad request","fields":{"url":["required key not provided"]}}}`, false, 0, "Bad request; url: required key"},
		{forgeapi.Bitbucket, 401, nil, `{"errors":[{"context":null,"message":"Authentication failed for ghp_1","exceptionName":"x"}]}`, true, 0, "Authentication failed for [token]"},
		{forgeapi.Bitbucket, 500, nil, ``, false, 0, "500 Internal Server Error"},
	} {
		address := startFakeProvider(t, func(w http.ResponseWriter, _ *http.Request) {
			for k, v := range c.header {
				w.Header().Set(k, v)
			}
			w.WriteHeader(c.status)
			io.WriteString(w, c.body)
		})
		err := newClient(t, c.kind, address, "ghp_1").Do(t.Context(), "POST", "x", struct{}{}, nil)
		busy, isBusy := errors.AsType[*forgeapi.Busy](err)
		_, isRefused := errors.AsType[*forgeapi.Refused](err)
		refusal, isError := errors.AsType[*forgeapi.Error](err)
		if isBusy != c.busy || isRefused == (c.busy || c.status == 500) || !isError || refusal.Status != c.status || !strings.Contains(err.Error(), c.says) || strings.Contains(err.Error(), "ghp_1") {
			t.Errorf("%s %d %s: %T %v", c.kind, c.status, c.body, err, err)
		}
		if isBusy && (busy.After < c.after || busy.After > c.after+12*time.Second) {
			t.Errorf("%s %d %s: again after %s", c.kind, c.status, c.body, busy.After)
		}
	}
	if _, isBusy := errors.AsType[*forgeapi.Busy](newClient(t, forgeapi.Gitea, "http://127.0.0.1:1", "t").Do(t.Context(), "GET", "x", nil, nil)); !isBusy {
		t.Error("a forge that is away is not busy")
	}
}

func TestDo_RedirectKeepsMethodAndBody(t *testing.T) {
	stranger := startFakeProvider(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("a stranger got %s", r.Header) })
	var got string
	address := startFakeProvider(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch r.URL.Path {
		case "/api/v3/repos/acme/old":
			http.Redirect(w, r, "/api/v3/repositories/9", http.StatusMovedPermanently)
		case "/api/v3/repos/acme/away":
			http.Redirect(w, r, strings.Replace(stranger, "127.0.0.1", "localhost", 1), http.StatusTemporaryRedirect)
		default:
			got = fmt.Sprintf("%s %s %s %s", r.Method, r.URL, r.Header.Get("Authorization"), body)
		}
	})
	c := newClient(t, forgeapi.GitHub, address, "t")
	if err := c.Do(t.Context(), "POST", "repos/acme/old", map[string]int{"a": 1}, nil); err != nil || got != `POST /api/v3/repositories/9 Bearer t {"a":1}` {
		t.Errorf("got %q, %v", got, err)
	}
	err := c.Do(t.Context(), "POST", "repos/acme/away", nil, nil)
	if _, refused := errors.AsType[*forgeapi.Refused](err); !refused || !strings.Contains(err.Error(), "connect with its URL") {
		t.Errorf("to another host: %v", err)
	}
}

func TestPagination(t *testing.T) {
	address := startFakeProvider(t, func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		switch r.URL.Path + " " + q.Get("page") + q.Get("start") {
		case "/api/v3/list ", "/api/v4/list ", "/api/v1/list ":
			q.Set("page", "2") // simulate a server that reports a different host name for itself
			w.Header().Set("Link", fmt.Sprintf(`<http://inside:3000%s?%s>; rel="next", <http://inside:3000%[1]s?page=2>; rel="last"`, r.URL.Path, q.Encode()))
			fmt.Fprintf(w, `["%s","b"]`, r.URL.RawQuery)
		case "/2.0/list ":
			fmt.Fprintf(w, `{"values":["%s","b"],"next":"http://inside/2.0/list?page=2"}`, r.URL.RawQuery)
		case "/rest/api/latest/list ":
			fmt.Fprintf(w, `{"values":["%s","b"],"isLastPage":false,"nextPageStart":2}`, r.URL.RawQuery)
		case "/api/v3/list 2", "/api/v4/list 2", "/api/v1/list 2":
			w.Header().Set("Link", `</list?page=1>; rel="prev"`)
			io.WriteString(w, `["c"]`)
		case "/2.0/list 2", "/rest/api/latest/list 2":
			io.WriteString(w, `{"values":["c"],"isLastPage":true}`)
		default:
			io.WriteString(w, map[bool]string{true: `{"values":[]}`, false: `[]`}[strings.Contains(r.URL.Path, "rest") || strings.Contains(r.URL.Path, "2.0")])
		}
	})
	cloud, err := forgeapi.New(forgeapi.Options{Kind: forgeapi.Bitbucket, API: address + "/2.0/", Token: staticToken("t")})
	if err != nil {
		t.Fatal(err)
	}
	for size, c := range map[string]*forgeapi.Client{
		"per_page=100": newClient(t, forgeapi.GitHub, address, "t"), "per_page=100 ": newClient(t, forgeapi.GitLab, address, "t"),
		"limit=50": newClient(t, forgeapi.Gitea, address, "t"), "limit=100": newClient(t, forgeapi.Bitbucket, address, "t"), "pagelen=50": cloud,
	} {
		read := func(path string, limit int) (all []string) {
			if err := c.Pages(t.Context(), path, func(item json.RawMessage) (bool, error) {
				all = append(all, strings.Trim(string(item), `"`))
				return len(all) < limit, nil
			}); err != nil {
				t.Errorf("%s: %v", c.Root(), err)
			}
			return all
		}
		if all := read("list", 9); !slices.Equal(all, []string{strings.TrimSpace(size), "b", "c"}) {
			t.Errorf("%s: read %q", c.Root(), all)
		}
		if all := read("list", 1); len(all) != 1 {
			t.Errorf("%s: went on after the first: %q", c.Root(), all)
		}
		if all := read("empty", 9); len(all) != 0 {
			t.Errorf("%s: an empty list has %q", c.Root(), all)
		}
	}
}
