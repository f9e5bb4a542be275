package forge_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"unicode/utf8"
)

const commitSHA = "1f2e3d4c5b6a79880123456789abcdef01234567"

// fakeForge is a Git provider with the repository acme/checkout, which contains
// commitSHA. It responds as the real provider's documentation specifies, and records
// what is published.
type fakeForge struct {
	*httptest.Server
	mu           sync.Mutex
	published    []string // lines such as "status penstock/release pending: …"
	requestCount int
	intercept    func(w http.ResponseWriter, r *http.Request) bool // returns true if it handled the request
	dropResponse func(r *http.Request) bool                        // reports whether to process a request but fail its response

	statusCount      int
	lastStatusState  string
	releaseStatusURL string // target URL of the release workflow's status
	deployments      []*fakeDeployment
	comments         []*fakeComment
	merged           bool // whether the commit belongs to merge request 7
}

type fakeDeployment struct {
	id                 int
	environment, state string
	identity           any // how the client recognizes the deployment: by its payload or its creation time
}

type fakeComment struct {
	ID      int    `json:"id"`
	Body    string `json:"body"`
	Version int    `json:"-"` // only Bitbucket Data Center has versions
}

type jsonMap = map[string]any

// newFakeForge serves routes under root, which must not end with a slash.
func newFakeForge(t *testing.T, root string, routes func(f *fakeForge, handle func(pattern string, answer func(r *http.Request, in jsonMap) (int, any)))) *fakeForge {
	f, mux := &fakeForge{merged: true}, http.NewServeMux()
	routes(f, func(pattern string, answer func(*http.Request, jsonMap) (int, any)) {
		method, path, _ := strings.Cut(pattern, " ")
		mux.HandleFunc(method+" "+root+path, func(w http.ResponseWriter, r *http.Request) {
			in := jsonMap{}
			if r.Method != http.MethodGet {
				if err := json.NewDecoder(r.Body).Decode(&in); err != nil {
					t.Errorf("%s %s: %v", r.Method, r.URL, err)
				}
			}
			status, out := answer(r, in)
			if to, moves := out.(redirectResponse); moves {
				w.Header().Set("Location", string(to))
			}
			if list, isList := out.(paginatedList); isList {
				out = list.selectPage(w, r)
			}
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(status)
			if out != nil {
				json.NewEncoder(w).Encode(out)
			}
		})
	})
	f.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.requestCount++
		if f.intercept != nil && f.intercept(w, r) {
			return
		}
		if _, pattern := mux.Handler(r); pattern == "" {
			t.Errorf("the forge has no %s %s", r.Method, r.URL)
		}
		if f.dropResponse != nil && f.dropResponse(r) {
			mux.ServeHTTP(httptest.NewRecorder(), r)
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		mux.ServeHTTP(w, r)
	}))
	t.Cleanup(f.Close)
	return f
}

// redirectResponse is the new location of a renamed repository.
type redirectResponse string

// paginatedList is a list response that is paginated with the Link header.
type paginatedList []any

func (l paginatedList) selectPage(w http.ResponseWriter, r *http.Request) any {
	q := r.URL.Query()
	size, _ := strconv.Atoi(q.Get("per_page"))
	n, _ := strconv.Atoi(q.Get("page"))
	size, n = max(min(size, 100), 1), max(n, 1)
	rest := l[min((n-1)*size, len(l)):]
	if len(rest) > size {
		q.Set("page", fmt.Sprint(n+1))
		w.Header().Set("Link", fmt.Sprintf(`<http://%s%s?%s>; rel="next"`, r.Host, r.URL.Path, q.Encode()))
		rest = rest[:size]
	}
	return append([]any{}, rest...) // encode an empty page as [] rather than null
}

func toPaginatedList[T any](items []T) (l paginatedList) {
	for _, item := range items {
		l = append(l, item)
	}
	return l
}

// recordPublished records a line that users of the provider would see.
func (f *fakeForge) recordPublished(format string, args ...any) {
	f.published = append(f.published, strings.TrimSpace(fmt.Sprintf(format, args...)))
}

// takePublished returns and clears the recorded lines.
func (f *fakeForge) takePublished() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer func() { f.published = nil }()
	return f.published
}

func (f *fakeForge) findDeployment(id string) *fakeDeployment {
	for _, p := range f.deployments {
		if fmt.Sprint(p.id) == id {
			return p
		}
	}
	return nil
}

func (f *fakeForge) findComment(id string) *fakeComment {
	for _, r := range f.comments {
		if fmt.Sprint(r.ID) == id {
			return r
		}
	}
	return nil
}

// saveComment updates r, or creates a comment if r is nil. It records the text
// without the marker lines.
func (f *fakeForge) saveComment(r *fakeComment, text string) *fakeComment {
	verb := "changes"
	if r == nil {
		r, verb = &fakeComment{ID: 100 + len(f.comments)}, "says"
		f.comments = append(f.comments, r)
	}
	r.Body, r.Version = text, r.Version+1
	lines := slices.DeleteFunc(strings.Split(text, "\n"), func(s string) bool { return s == "" || strings.HasPrefix(s, "[//]: # (") })
	f.recordPublished("%s %s", verb, strings.Join(lines, " / "))
	return r
}

func stringField(in jsonMap, name string) string {
	s, _ := in[name].(string)
	return s
}

// tooLong reports whether a string field has more than n characters.
func tooLong(in jsonMap, name string, n int) bool {
	return utf8.RuneCountInString(stringField(in, name)) > n
}
