package api

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
)

// serviceCall is one request that the fake service received.
type serviceCall struct {
	who  service.Principal
	verb string
	body string
}

// fakeService is a Service whose responses a test controls.
type fakeService struct {
	mu         sync.Mutex
	calls      []serviceCall
	ingested   []*events.Event
	publishers []string // the publisher of each event in ingested
	respond    func(ctx context.Context, verb string, body []byte) events.Answer
	ingestErr  func(n int) error // result for the nth event
}

func (f *fakeService) Handle(ctx context.Context, who service.Principal, verb string, body []byte) events.Answer {
	f.mu.Lock()
	f.calls = append(f.calls, serviceCall{who, verb, string(body)})
	f.mu.Unlock()
	if f.respond == nil {
		return events.Answer{Status: events.StatusApplied, Record: 7, Result: json.RawMessage(`{}`)}
	}
	return f.respond(ctx, verb, body)
}

func (f *fakeService) Ingest(_ context.Context, publisher string, ev *events.Event) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ingestErr != nil {
		if err := f.ingestErr(len(f.ingested)); err != nil {
			return err
		}
	}
	f.ingested, f.publishers = append(f.ingested, ev), append(f.publishers, publisher)
	return nil
}

func (f *fakeService) lastCall(t *testing.T) serviceCall {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.calls) == 0 {
		t.Fatal("the service was not asked")
	}
	return f.calls[len(f.calls)-1]
}

func (f *fakeService) callCount() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.calls) + len(f.ingested)
}

// fixedAnswerService returns a service that gives every request the same response.
func fixedAnswerService(a events.Answer) *fakeService {
	return &fakeService{respond: func(context.Context, string, []byte) events.Answer { return a }}
}

// testTokens maps the tokens that tests use to their principals.
var testTokens = map[string]events.Principal{
	"t-user":      {Kind: "user", Name: "marta"},
	"t-admin":     {Kind: "admin", Name: "admin"},
	"t-worker":    {Kind: "worker", Name: "w1", Pool: "default"},
	"t-publisher": {Kind: "publisher", Name: "ci.example.com"},
}

// syncBuffer is a log buffer that is safe for concurrent use.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

func testOptions(f Service) Options {
	return Options{Service: f, Version: "v0.0.0-test", Stats: func() Stats { return Stats{} },
		Authenticate: func(t string) (events.Principal, bool) { p, ok := testTokens[t]; return p, ok }}
}

func optionsWithLog(f Service) (Options, *syncBuffer) {
	log := &syncBuffer{}
	o := testOptions(f)
	o.Log = slog.New(slog.NewTextHandler(log, nil))
	return o, log
}

// doRequest sends a request with a token. headers alternates names and values.
func doRequest(t testing.TB, h http.Handler, token, route, body string, headers ...string) *httptest.ResponseRecorder {
	t.Helper()
	method, path, _ := strings.Cut(route, " ")
	r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
	r.RemoteAddr = "192.0.2.7:4711"
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i+1 < len(headers); i += 2 {
		if headers[i] == "Host" {
			r.Host = headers[i+1]
			continue
		}
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// wantProblem checks that a response is an RFC 9457 error, and returns the decoded
// error.
func wantProblem(t *testing.T, w *httptest.ResponseRecorder, status int, code string) problem {
	t.Helper()
	var p problem
	if err := json.Unmarshal(w.Body.Bytes(), &p); err != nil {
		t.Fatalf("status %d, body %q: not a problem: %v", w.Code, w.Body, err)
	}
	if got := w.Header().Get("Content-Type"); got != problemMediaType {
		t.Errorf("content type %q, want %q", got, problemMediaType)
	}
	if w.Code != status || p.Status != status || p.Code != code {
		t.Errorf("status %d, problem %+v, want %d %s", w.Code, p, status, code)
	}
	if p.Title == "" || p.Detail == "" || p.Type != "about:blank" || p.RequestID == "" || p.RequestID != w.Header().Get("X-Request-Id") {
		t.Errorf("the problem is not complete: %+v, X-Request-Id %q", p, w.Header().Get("X-Request-Id"))
	}
	return p
}

// contextWithTimeout returns a context that keeps a test from hanging.
func contextWithTimeout(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// httpGet sends a GET request to a real server.
func httpGet(ctx context.Context, t *testing.T, url, token string, headers ...string) *http.Response {
	t.Helper()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+token)
	for i := 0; i+1 < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { resp.Body.Close() })
	return resp
}
