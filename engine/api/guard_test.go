package api

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/integration/pages"
)

// protectedRoutes maps routes that require a token to a valid body.
var protectedRoutes = map[string]string{
	"POST /v1/runs":       `{"workflow":"x"}`,
	"GET /v1/runs":        "",
	"GET /v1/runs/r1":     "",
	"GET /v1/runs/r1/why": "",

	"GET /v1/runs/r1/eval?expression=state": "",
	"POST /v1/runs/r1/approve":              `{"content":"c"}`,
	"POST /v1/runs/r1/reject":               `{"content":"c"}`,
	"POST /v1/runs/r1/cancel":               "",
	"GET /v1/runs/r1/records":               "",
	"GET /v1/runs/r1/verify":                "",
	"GET /v1/runs/r1/output":                "",
	"GET /v1/events":                        "",
	"POST /v1/events":                       `{"specversion":"1.0","id":"1","source":"ci.example.com","type":"t"}`,
	"GET /v1/definitions":                   "",
	"POST /v1/definitions":                  `{"files":[{"name":"a","content":"b"}]}`,
	"GET /v1/environments":                  "",
	"GET /v1/measures":                      "",
	"GET /v1/server":                        "",
	"GET /metrics":                          "",
	"GET /nowhere":                          "",
}

func TestAuth_RequiresToken(t *testing.T) {
	f := &fakeService{}
	h := New(testOptions(f))
	for route, body := range protectedRoutes {
		for name, header := range map[string]string{"none": "", "unknown": "Bearer nobody", "empty": "Bearer ", "another scheme": "Basic t-user", "bare": "t-user"} {
			w := doRequest(t, h, "", route, body, "Authorization", header)
			wantProblem(t, w, 401, "unauthenticated")
			if !strings.HasPrefix(w.Header().Get("WWW-Authenticate"), "Bearer ") {
				t.Errorf("%s, token %s: WWW-Authenticate %q", route, name, w.Header().Get("WWW-Authenticate"))
			}
		}
	}
	if w := doRequest(t, h, "", "GET /v1/runs?token=t-user&access_token=t-user", ""); w.Code != 401 {
		t.Errorf("a token in the URL, where logs keep it, is taken: %d", w.Code)
	}
	if f.callCount() != 0 {
		t.Error("the service was asked")
	}
}

func TestAuth_DeniesWorkersAndPublishersOnUserRoutes(t *testing.T) {
	f := &fakeService{}
	h := New(testOptions(f))
	for route, body := range protectedRoutes {
		wantProblem(t, doRequest(t, h, "t-worker", route, body), 403, "denied")
		if route != "POST /v1/events" {
			wantProblem(t, doRequest(t, h, "t-publisher", route, body), 403, "denied")
		}
	}
	if f.callCount() != 0 {
		t.Error("the service was asked")
	}
	if w := doRequest(t, h, "t-publisher", "POST /v1/events", protectedRoutes["POST /v1/events"]); w.Code != 202 {
		t.Errorf("a publisher may not publish: %d %s", w.Code, w.Body)
	}
}

func TestAuth_SchemeIsCaseInsensitive(t *testing.T) {
	if w := doRequest(t, New(testOptions(&fakeService{})), "", "GET /v1/runs", "", "Authorization", "bearer  t-user"); w.Code != 200 {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestAuth_ProbesAndOpenAPIArePublic(t *testing.T) {
	h := New(testOptions(&fakeService{}))
	for _, route := range []string{"GET /livez", "GET /readyz", "GET /openapi.json", "HEAD /livez"} {
		if w := doRequest(t, h, "", route, ""); w.Code != 200 {
			t.Errorf("%s: %d", route, w.Code)
		}
	}
}

func TestCrossOriginPage_CannotPost(t *testing.T) {
	f := &fakeService{}
	h := New(testOptions(f))
	for route, body := range protectedRoutes {
		if !strings.HasPrefix(route, "POST ") {
			continue
		}
		wantProblem(t, doRequest(t, h, "t-user", route, body, "Sec-Fetch-Site", "cross-site"), 403, "denied")
		wantProblem(t, doRequest(t, h, "t-user", route, body, "Origin", "https://evil.example"), 403, "denied")
		if f.callCount() != 0 {
			t.Fatalf("%s: the service was asked", route)
		}
		if w := doRequest(t, h, "t-user", route, body, "Origin", "http://penstock.example", "Host", "penstock.example"); w.Code >= 300 {
			t.Errorf("%s from a page of its own: %d %s", route, w.Code, w.Body)
		}
		f.calls = nil
	}
}

func TestRouting_UnknownPathOrMethod(t *testing.T) {
	h := New(testOptions(&fakeService{}))
	wantProblem(t, doRequest(t, h, "t-user", "GET /v1/nothing", ""), 404, "not_found")
	wantProblem(t, doRequest(t, h, "t-user", "GET /docs", ""), 404, "not_found")
	w := doRequest(t, h, "t-user", "DELETE /v1/runs", "")
	wantProblem(t, w, 405, "invalid")
	if allow := w.Header().Get("Allow"); !strings.Contains(allow, "GET") || !strings.Contains(allow, "POST") {
		t.Errorf("Allow: %q", allow)
	}
}

func TestRequestID_EchoedIfValid(t *testing.T) {
	h := New(testOptions(&fakeService{}))
	if got := doRequest(t, h, "t-user", "GET /v1/runs", "", "X-Request-Id", "abc-1.2_3").Header().Get("X-Request-Id"); got != "abc-1.2_3" {
		t.Errorf("got %q", got)
	}
	for _, bad := range []string{"", "a b", "<script>", strings.Repeat("x", 65)} {
		if got := doRequest(t, h, "t-user", "GET /v1/runs", "", "X-Request-Id", bad).Header().Get("X-Request-Id"); got == bad || len(got) != 36 {
			t.Errorf("%q became %q", bad, got)
		}
	}
}

func TestHandlerPanic_Returns500AndLogs(t *testing.T) {
	o, log := optionsWithLog(&fakeService{respond: func(context.Context, string, []byte) events.Answer { panic("of the moon") }})
	for _, route := range []string{"GET /v1/runs", "GET /v1/events"} {
		w := doRequest(t, New(o), "t-user", route, "")
		wantProblem(t, w, 500, "internal")
		if strings.Contains(w.Body.String(), "moon") || !strings.Contains(log.String(), "of the moon") {
			t.Errorf("%s: body %s, log %s", route, w.Body, log)
		}
	}
}

func TestReadiness_ReflectsEngineStatus(t *testing.T) {
	o := testOptions(&fakeService{})
	h := New(o)
	if w := doRequest(t, h, "", "GET /readyz", ""); w.Code != 200 || w.Body.String() != "ready\n" {
		t.Errorf("%d %q", w.Code, w.Body)
	}
	o.Stats = func() Stats { return Stats{Ready: errors.New("not connected to NATS"), Runs: 3} }
	h = New(o)
	if w := doRequest(t, h, "", "GET /readyz?verbose", ""); w.Code != 503 || w.Body.String() != "not ready\n" || w.Header().Get("Retry-After") == "" {
		t.Errorf("a stranger is told %d %q", w.Code, w.Body)
	}
	if w := doRequest(t, h, "t-user", "GET /readyz?verbose=1", ""); w.Code != 503 || !strings.Contains(w.Body.String(), "not connected to NATS") || !strings.Contains(w.Body.String(), "runs: 3") {
		t.Errorf("a user is told %d %q", w.Code, w.Body)
	}
	if w := doRequest(t, h, "", "GET /livez", ""); w.Code != 200 {
		t.Errorf("alive though not ready: %d", w.Code)
	}
}

func TestReadiness_DegradedEngineStaysReady(t *testing.T) {
	o := testOptions(&fakeService{})
	o.Stats = func() Stats { return Stats{Degraded: map[string]string{"partitions": "of 256, 1 is stopped"}} }
	h := New(o)
	if w := doRequest(t, h, "t-user", "GET /readyz?verbose", ""); w.Code != 200 || !strings.Contains(w.Body.String(), "degraded: partitions: of 256, 1 is stopped") {
		t.Errorf("%d %q", w.Code, w.Body)
	}
	text := doRequest(t, h, "t-admin", "GET /metrics", "").Body.String()
	for _, want := range []string{"penstock_ready 1", `penstock_degraded{what="partitions"} 1`, `penstock_degraded{what="store"} 0`} {
		if !strings.Contains(text, want) {
			t.Errorf("metrics lack %s", want)
		}
	}
}

func TestMetrics_MatchMonitoringPageAndAlerts(t *testing.T) {
	rules, err := os.ReadFile(filepath.FromSlash("../../deployments/prometheus-rules.yml"))
	if err != nil {
		t.Fatal(err)
	}
	o := testOptions(&fakeService{})
	o.Stats = func() Stats {
		return Stats{Frozen: map[string]error{"S": errors.New("no answer")}, Differ: []string{"folder:x"}, Sources: []events.DefinitionSource{{Source: "folder:x"}}, Engines: []events.EngineInfo{{}},
			Queues: []Queue{{Kind: "build", Workers: WorkersNone, Tasks: 1, Since: time.Now()}}, Needed: map[string]int{"build": 0}, Ended: map[string]int{"failed": 1}, Workers: []events.WorkerInfo{{Hello: events.Hello{Kinds: []string{"test"}}}},
			Store: Store{Used: 1, Limit: 2, Streams: []Fill{{Stream: "S", Used: 1, Limit: 2}, {Stream: "D", Used: 1, Limit: 2, Drops: true}}}}
	}
	h := New(o)
	doRequest(t, h, "t-user", "GET /v1/runs", "")
	text := doRequest(t, h, "t-admin", "GET /metrics", "").Body.String()
	for _, want := range []string{`penstock_kind_workers{kind="build"} 0`, `penstock_runs_ended_total{outcome="failed"} 1`, `penstock_stream_max_bytes{stream="S"} 2`} {
		if !strings.Contains(text, want) {
			t.Errorf("metrics lack %s", want)
		}
	}
	if strings.Contains(text, `penstock_stream_max_bytes{stream="D"}`) {
		t.Error("a stream that drops its oldest looks as if it would refuse")
	}
	known := map[string]bool{}
	var rows [][]string
	for _, m := range regexp.MustCompile(`(?m)^# HELP (penstock_\w+) (.*)$`).FindAllStringSubmatch(text, -1) {
		known[m[1]] = true
		var labels []string
		if line := regexp.MustCompile(`(?m)^` + m[1] + `(?:_count)?\{(.*)\}`).FindStringSubmatch(text); line != nil {
			for _, l := range regexp.MustCompile(`(\w+)="`).FindAllStringSubmatch(line[1], -1) {
				labels = append(labels, l[1])
			}
		}
		name := m[1]
		if labels != nil {
			name += "{" + strings.Join(labels, ", ") + "}"
		}
		rows = append(rows, []string{"`" + name + "`", m[2]})
	}
	pages.Holds(t, "docs/monitoring.md", "metrics", pages.Table([]string{"metric{labels}", "value"}, rows...), *update)
	board, err := os.ReadFile(filepath.FromSlash("../../deployments/grafana.json"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range regexp.MustCompile(`penstock_\w+`).FindAllString(string(board), -1) {
		if !known[strings.TrimSuffix(name, "_bucket")] {
			t.Errorf("the dashboard shows %s, which there is not", name)
		}
	}
	for _, m := range regexp.MustCompile(`(?m)- alert: (\w+)\n\s+expr: (.*)$`).FindAllStringSubmatch(string(rules), -1) {
		for _, name := range regexp.MustCompile(`penstock_\w+`).FindAllString(m[2], -1) {
			if !known[name] {
				t.Errorf("%s waits for %s, which there is not", m[1], name)
			}
		}
	}
}

func TestMetrics_LabelsContainNoIDs(t *testing.T) {
	o := testOptions(fixedAnswerService(events.Answer{Status: events.StatusError, Code: events.CodeNotFound}))
	o.Stats = func() Stats {
		hello := func(kinds ...string) events.WorkerInfo { return events.WorkerInfo{Hello: events.Hello{Kinds: kinds}} }
		return Stats{Applied: 42, Runs: 5, Waiting: 2, Workers: []events.WorkerInfo{hello("build", "test"), hello("test", "test")}}
	}
	h := New(o)
	doRequest(t, h, "t-user", "GET /v1/runs/secret-run-id", "")
	doRequest(t, h, "t-user", "GET /nowhere/secret-path", "")
	text := doRequest(t, h, "t-admin", "GET /metrics", "").Body.String()
	for _, want := range []string{`penstock_build_info{goversion="go`, `version="v0.0.0-test"} 1`, "penstock_records_total 42", "penstock_runs 5", "penstock_runs_waiting 2", "penstock_ready 1",
		`penstock_workers{kind="build"} 1`, `penstock_workers{kind="test"} 2`, `penstock_http_request_duration_seconds_count{code="404",route="GET /v1/runs/{run}"} 1`,
		`penstock_http_request_duration_seconds_count{code="404",route="none"} 1`, "go_goroutines", "process_start_time_seconds"} {
		if !strings.Contains(text, want) {
			t.Errorf("metrics lack %s", want)
		}
	}
	if strings.Contains(text, "secret") {
		t.Error("metrics have an id or a path")
	}
}

func TestMetrics_PublicOnlyOnLoopback(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		remote, host string
		headers      []string
		status       int
	}{
		{"127.0.0.1:5000", "127.0.0.1:8420", nil, 200},
		{"[::1]:5000", "localhost:8420", nil, 200},
		{"127.0.0.1:5000", "[::1]:8420", nil, 200},
		{"192.0.2.7:5000", "127.0.0.1:8420", nil, 401},
		{"127.0.0.1:5000", "rebound.evil.example:8420", nil, 401},
		{"127.0.0.1:5000", "127.0.0.1:8420", []string{"X-Forwarded-For", "192.0.2.7"}, 401},
		{"127.0.0.1:5000", "127.0.0.1:8420", []string{"Forwarded", "for=192.0.2.7"}, 401},
	} {
		h := New(testOptions(&fakeService{}))
		r := httptest.NewRequest("GET", "http://"+c.host+"/metrics", nil)
		r.RemoteAddr = c.remote
		for i := 0; i+1 < len(c.headers); i += 2 {
			r.Header.Set(c.headers[i], c.headers[i+1])
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != c.status {
			t.Errorf("%+v: status %d", c, w.Code)
		}
	}
}

func TestHandlerPanic_AbortsPartialResponse(t *testing.T) {
	s := newServer(testOptions(&fakeService{}))
	s.mux.HandleFunc("GET /v1/half", func(w http.ResponseWriter, _ *http.Request) {
		w.Write([]byte(strings.Repeat("x", 1<<16)))
		panic("in the middle")
	})
	srv := httptest.NewServer(s.newHandler())
	defer srv.Close()
	resp := httpGet(contextWithTimeout(t), t, srv.URL+"/v1/half", "t-user")
	n, err := resp.Body.Read(make([]byte, 1))
	for err == nil {
		n, err = resp.Body.Read(make([]byte, 4096))
	}
	if err.Error() == "EOF" {
		t.Errorf("the body ended as if it were whole (%d)", n)
	}
}
