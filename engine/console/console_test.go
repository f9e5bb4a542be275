package console

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
)

// fakeService maps each verb to a canned response, or to a function that computes
// one from the request body.
type fakeService map[string]any

func (f fakeService) Handle(_ context.Context, _ service.Principal, verb string, body []byte) events.Answer {
	response := f[verb]
	if answer, ok := response.(func(body []byte) any); ok {
		response = answer(body)
	}
	switch a := response.(type) {
	case nil:
		return events.Answer{Status: events.StatusApplied}
	case events.Answer:
		return a
	default:
		result, err := json.Marshal(a)
		if err != nil {
			panic(err)
		}
		return events.Answer{Status: events.StatusApplied, Result: result}
	}
}

func newTestConsole(f fakeService) http.Handler {
	signIn := func(_ context.Context, token, _ string) (string, error) { return token, nil }
	return New(Options{Service: f, SignIn: signIn, Authenticate: func(token string) (events.Principal, bool) {
		p, ok := map[string]events.Principal{"marta's": {Kind: "user", Name: "marta"}, "worker's": {Kind: "worker", Name: "w"}}[token]
		return p, ok
	}})
}

// httpGet requests a page with the given session token.
func httpGet(h http.Handler, token, path string) *httptest.ResponseRecorder {
	r := httptest.NewRequest("GET", path, nil)
	r.Header.Set("Accept", "text/html")
	if token != "" {
		r.AddCookie(&http.Cookie{Name: sessionCookie, Value: token})
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// postForm submits a form as marta.
func postForm(h http.Handler, path string, form url.Values) *httptest.ResponseRecorder {
	r := httptest.NewRequest("POST", path, strings.NewReader(form.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.AddCookie(&http.Cookie{Name: sessionCookie, Value: "marta's"})
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func TestConsole_RequiresSignIn(t *testing.T) {
	h := newTestConsole(fakeService{})
	for _, token := range []string{"", "nobody's", "worker's"} {
		if w := httpGet(h, token, "/runs?status=done"); w.Code != 303 || w.Header().Get("Location") != "/signin?to=%2Fruns%3Fstatus%3Ddone" {
			t.Errorf("with the token %q: %d to %s", token, w.Code, w.Header().Get("Location"))
		}
	}
	if w := httpGet(h, "marta's", "/"); w.Code != 200 || !strings.Contains(w.Body.String(), "Signed in as marta") {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestSignIn_RedirectsOnlyToSameServer(t *testing.T) {
	h := newTestConsole(fakeService{})
	for to, want := range map[string]string{"/runs?q=a%20b": "/runs?q=a%20b", "": "/", "https://elsewhere.example/": "/", "//elsewhere.example/": "/", `/\elsewhere.example`: "/", "runs": "/"} {
		r := httptest.NewRequest("POST", "/signin", strings.NewReader(url.Values{"token": {"marta's"}, "to": {to}}.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != 303 || w.Header().Get("Location") != want {
			t.Errorf("%q leads to %d %q", to, w.Code, w.Header().Get("Location"))
		}
	}
}

func TestConsole_EscapesUserText(t *testing.T) {
	h := newTestConsole(fakeService{events.VerbList: events.RunList{Runs: []events.RunView{{ID: "r1", Title: `<script>alert(1)</script><!--live-->`}}}})
	body := httpGet(h, "marta's", "/").Body.String()
	if strings.Contains(body, "<script>alert") || !strings.Contains(body, "&lt;script&gt;alert(1)") {
		t.Errorf("a title is not escaped:\n%s", body)
	}
}

func TestEncodeUpdates_SkipsUnchangedFragments(t *testing.T) {
	text := []byte(`<title> A &amp; B </title>` + fragmentStart + `runs" data-v="1">x` + fragmentEnd + fragmentStart + `other" data-v="2">y` + fragmentEnd)
	seen := map[string]string{}
	first := string(encodeUpdates(text, seen))
	for _, want := range []string{`data: {"id":"live-runs","v":"1","html":"x"}`, `data: {"id":"live-other","v":"2","html":"y"}`, `A \u0026 B`} {
		if !strings.Contains(first, want) {
			t.Errorf("%s is missing in\n%s", want, first)
		}
	}
	if again := string(encodeUpdates(text, seen)); again != string(keepAliveComment) {
		t.Errorf("sent again: %s", again)
	}
}
