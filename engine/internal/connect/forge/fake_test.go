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

const sha = "1f2e3d4c5b6a79880123456789abcdef01234567"

// fakeForge is a Git provider with the repository acme/checkout, which contains
// commitSHA. It responds as the real provider's documentation specifies, and records
// what is published.
type fake struct {
	*httptest.Server
	mu       sync.Mutex
	shown    []string // "status penstock/release pending: …"
	requests int
	fail     func(w http.ResponseWriter, r *http.Request) bool // returns true if it handled the request
	lose     func(r *http.Request) bool                        // reports whether to process a request but fail its response

	statuses int
	state    string // of the latest commit status
	link     string // target URL of the release workflow's status
	places   []*fakePlace
	remarks  []*fakeRemark
	merged   bool // merge request 7 introduced the commit
}

type fakePlace struct {
	id                 int
	environment, state string
	of                 any // what the client uses to recognize it: a payload or a creation time
}

type fakeRemark struct {
	ID      int    `json:"id"`
	Body    string `json:"body"`
	Version int    `json:"version"`
}

type fields = map[string]any

// newFakeForge serves routes under root, which must not end with a slash.
func newFake(t *testing.T, root string, routes func(f *fake, handle func(pattern string, answer func(r *http.Request, in fields) (int, any)))) *fake {
	f, mux := &fake{merged: true}, http.NewServeMux()
	routes(f, func(pattern string, answer func(*http.Request, fields) (int, any)) {
		method, path, _ := strings.Cut(pattern, " ")
		mux.HandleFunc(method+" "+root+path, func(w http.ResponseWriter, r *http.Request) {
			in := fields{}
			if r.Method != http.MethodGet {
				if err := json.NewDecoder(r.Body).Decode(&in); err != nil {
					t.Errorf("%s %s: %v", r.Method, r.URL, err)
				}
			}
			status, out := answer(r, in)
			if to, moves := out.(moved); moves {
				w.Header().Set("Location", string(to))
			}
			if list, isList := out.(linked); isList {
				out = list.page(w, r)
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
		f.requests++
		if f.fail != nil && f.fail(w, r) {
			return
		}
		if _, pattern := mux.Handler(r); pattern == "" {
			t.Errorf("the forge has no %s %s", r.Method, r.URL)
		}
		if f.lose != nil && f.lose(r) {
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
type moved string

// paginatedList is a list response that is paginated with the Link header.
type linked []any

func (l linked) page(w http.ResponseWriter, r *http.Request) any {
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
	return append([]any{}, rest...) // never null
}

func listOf[T any](items []T) (l linked) {
	for _, item := range items {
		l = append(l, item)
	}
	return l
}

// recordPublished records a line that users of the provider would see.
func (f *fake) show(format string, args ...any) {
	f.shown = append(f.shown, strings.TrimSpace(fmt.Sprintf(format, args...)))
}

// takePublished returns and clears the recorded lines.
func (f *fake) since() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer func() { f.shown = nil }()
	return f.shown
}

func (f *fake) place(id string) *fakePlace {
	for _, p := range f.places {
		if fmt.Sprint(p.id) == id {
			return p
		}
	}
	return nil
}

func (f *fake) remark(id string) *fakeRemark {
	for _, r := range f.remarks {
		if fmt.Sprint(r.ID) == id {
			return r
		}
	}
	return nil
}

// saveComment updates r, or creates a comment if r is nil. It records the text
// without the marker lines.
func (f *fake) say(r *fakeRemark, text string) *fakeRemark {
	verb := "changes"
	if r == nil {
		r, verb = &fakeRemark{ID: 100 + len(f.remarks)}, "says"
		f.remarks = append(f.remarks, r)
	}
	r.Body, r.Version = text, r.Version+1
	lines := slices.DeleteFunc(strings.Split(text, "\n"), func(s string) bool { return s == "" || strings.HasPrefix(s, "[//]: # (") })
	f.show("%s %s", verb, strings.Join(lines, " / "))
	return r
}

func text(in fields, name string) string {
	s, _ := in[name].(string)
	return s
}

// tooLong reports whether a string field has more than n characters.
func tooLong(in fields, name string, n int) bool { return utf8.RuneCountInString(text(in, name)) > n }
