package api

import (
	"net/http"
	"strings"
	"testing"
)

func TestBrowser_GetsErrorPage(t *testing.T) {
	h := New(testOptions(&fakeService{}))
	w := doRequest(t, h, "", "GET /", "", "Accept", "text/html,application/xhtml+xml,*/*;q=0.8", "X-Request-Id", "from-a-browser")
	if body := w.Body.String(); w.Code != 401 || !strings.HasPrefix(w.Header().Get("Content-Type"), "text/html") ||
		!strings.Contains(body, "penstock status") || !strings.Contains(body, "request from-a-browser") || !strings.Contains(body, "a token is required") {
		t.Errorf("%d %s\n%s", w.Code, w.Header().Get("Content-Type"), body)
	}
	wantProblem(t, doRequest(t, h, "", "GET /", "", "Accept", "*/*"), 401, "unauthenticated")
}

func TestBrowser_RedirectedToRunPage(t *testing.T) {
	o := testOptions(&fakeService{})
	o.Console = http.NotFoundHandler()
	h := New(o)
	w := doRequest(t, h, "", "GET /v1/runs/3j4qym5tgsvnv6bk", "", "Accept", "text/html,*/*;q=0.8")
	if to := w.Header().Get("Location"); w.Code != 302 || to != "/runs/3j4qym5tgsvnv6bk" {
		t.Errorf("a browser gets %d and is sent to %q", w.Code, to)
	}
	wantProblem(t, doRequest(t, h, "", "GET /v1/runs/3j4qym5tgsvnv6bk", "", "Accept", "*/*"), 401, "unauthenticated")
	if w := doRequest(t, h, "", "GET /v1/runs/r1/why", "", "Accept", "text/html"); w.Code != 401 {
		t.Errorf("another address gives %d", w.Code)
	}
}
