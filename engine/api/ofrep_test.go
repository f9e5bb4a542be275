package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/index/flags"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const flagFile = `apiVersion: penstock/v1
kind: Environment
metadata: {name: production, formerly: [live]}
spec: {target: {local: {}}}
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: banner}
spec: {shares: {production: 100}}
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: new-checkout}
spec: {shares: {production: 50}, targeting: [{when: context.plan == "beta", variant: on}]}
`

// optionsWithFlags returns options with the flags in flagFile. The client token is
// t-client.
func optionsWithFlags(t testing.TB, more ...string) Options {
	set, problems := parse.Files([]parse.File{{Name: "flags.yaml", Content: []byte(flagFile + strings.Join(more, ""))}})
	if len(problems) > 0 {
		t.Fatal(parse.Text(problems))
	}
	o := testOptions(&fakeService{})
	o.Flags = flags.New(flags.Source{Definitions: set.Catalog, Changed: func() uint64 { return 0 },
		Place: func(string) *env.Environment { return nil }})
	known := o.Authenticate
	o.Authenticate = func(token string) (events.Principal, bool) {
		switch token {
		case "t-client":
			return events.Principal{Kind: "client", Name: "web"}, true
		case "t-staging":
			return events.Principal{Kind: "client", Name: "staging", Environments: []string{"staging*"}}, true
		case "t-production":
			return events.Principal{Kind: "client", Name: "shop", Environments: []string{"production"}}, true
		case "t-live":
			return events.Principal{Kind: "client", Name: "live", Environments: []string{"li*"}}, true
		}
		return known(token)
	}
	return o
}

const evaluateOne, evaluateAll = "POST /flags/production/ofrep/v1/evaluate/flags/", "POST /flags/production/ofrep/v1/evaluate/flags"

func TestOFREP_Evaluate(t *testing.T) {
	t.Parallel()
	h := New(optionsWithFlags(t))
	for _, c := range []struct {
		token, route, body string
		status             int
		want               string
	}{
		{"t-client", evaluateOne + "banner", `{"context":{"targetingKey":"ana"}}`, 200, `{"key":"banner","value":true,"variant":"on","reason":"STATIC"}`},
		{"t-client", evaluateOne + "banner", `{}`, 200, `{"key":"banner","value":true,"variant":"on","reason":"STATIC"}`},
		{"t-client", evaluateOne + "new-checkout", `{"context":{"targetingKey":"ana"}}`, 200, `{"key":"new-checkout","value":true,"variant":"on","reason":"SPLIT"}`},
		{"t-client", evaluateOne + "new-checkout", `{"context":{"targetingKey":"ben"}}`, 200, `{"key":"new-checkout","value":false,"variant":"off","reason":"SPLIT"}`},
		{"t-client", evaluateOne + "new-checkout", `{"context":{"targetingKey":"ben","plan":"beta"}}`, 200, `{"key":"new-checkout","value":true,"variant":"on","reason":"TARGETING_MATCH"}`},
		{"t-client", evaluateOne + "new-checkout", `{"context":{}}`, 400, `{"key":"new-checkout","errorCode":"TARGETING_KEY_MISSING","errorDetails":"a targetingKey is required: 50% of users get new-checkout"}`},
		{"t-client", evaluateOne + "new-checkout", `{"context":{"targetingKey":7}}`, 400, `{"key":"new-checkout","errorCode":"INVALID_CONTEXT","errorDetails":"targetingKey must be a string, not 7"}`},
		{"t-client", evaluateOne + "banner", `{"context":`, 400, `{"key":"banner","errorCode":"PARSE_ERROR","errorDetails":"the request must have the form {\"context\": {…}}: unexpected end of JSON input"}`},
		{"t-client", evaluateOne + "banner", `{"context":{"a":"` + strings.Repeat("x", maxContextBytes) + `"}}`, 400, `{"key":"banner","errorCode":"INVALID_CONTEXT","errorDetails":"the context is larger than 65536 bytes"}`},
		{"t-client", evaluateOne + "baner", `{}`, 404, `{"key":"baner","errorCode":"FLAG_NOT_FOUND","errorDetails":"flag baner not found"}`},
		{"t-client", "POST /flags/prod/ofrep/v1/evaluate/flags/banner", `{}`, 404, `{"key":"banner","errorCode":"FLAG_NOT_FOUND","errorDetails":"environment \"prod\" not found"}`},
		{"t-live", "POST /flags/live/ofrep/v1/evaluate/flags/banner", `{}`, 200, `{"key":"banner","value":true,"variant":"on","reason":"STATIC"}`}, // "live" is a former name of the environment
		{"t-production", "POST /ofrep/v1/evaluate/flags/banner", `{}`, 200, `{"key":"banner","value":true,"variant":"on","reason":"STATIC"}`},
		{"t-client", evaluateAll, `{"context":{}}`, 200, `{"flags":[{"key":"banner","value":true,"variant":"on","reason":"STATIC"},` +
			`{"key":"new-checkout","errorCode":"TARGETING_KEY_MISSING","errorDetails":"a targetingKey is required: 50% of users get new-checkout"}]}`},
	} {
		w := doRequest(t, h, c.token, c.route, c.body)
		if got := strings.TrimSpace(w.Body.String()); w.Code != c.status || got != c.want {
			t.Errorf("%s of %.60s:\n%d %s, want\n%d %s", c.route, c.body, w.Code, got, c.status, c.want)
		}
		if w.Header().Get("Access-Control-Allow-Origin") != "*" || w.Header().Get("Content-Type") != "application/json" {
			t.Errorf("%s: %v", c.route, w.Header())
		}
	}
}

func TestOFREP_RequiresClientToken(t *testing.T) {
	t.Parallel()
	h := New(optionsWithFlags(t))
	for _, token := range []string{"t-user", "t-admin", "t-worker", "t-publisher", "t-staging"} {
		wantProblem(t, doRequest(t, h, token, evaluateAll, `{}`), http.StatusForbidden, "denied")
	}
	w := doRequest(t, h, "", evaluateAll, `{}`, "Origin", "https://shop.acme.example", "Sec-Fetch-Site", "cross-site")
	wantProblem(t, w, http.StatusUnauthorized, "unauthenticated")
	if w.Header().Get("Access-Control-Allow-Origin") != "*" || !strings.Contains(w.Body.String(), "penstock auth client add") { // otherwise the page cannot read the error
		t.Errorf("%v %s", w.Header(), w.Body)
	}
	if w := doRequest(t, h, "t-client", "POST /ofrep/v1/evaluate/flags", `{}`); w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "the base URL") {
		t.Errorf("without an environment: %d %s", w.Code, w.Body)
	}
	for route, body := range protectedRoutes {
		if route != "GET /nowhere" {
			wantProblem(t, doRequest(t, h, "t-client", route, body), http.StatusForbidden, "denied")
		}
	}
}

func TestOFREP_AllowsCrossOriginPage(t *testing.T) {
	t.Parallel()
	h := New(optionsWithFlags(t))
	page := []string{"Origin", "https://shop.acme.example", "Sec-Fetch-Site", "cross-site"}
	w := doRequest(t, h, "", "OPTIONS /flags/production/ofrep/v1/evaluate/flags", "", append(page, "Access-Control-Request-Method", "POST")...)
	for name, want := range map[string]string{"Access-Control-Allow-Origin": "*", "Access-Control-Allow-Methods": "POST", "Access-Control-Allow-Headers": "Authorization, Content-Type, If-None-Match"} {
		if got := w.Header().Get(name); w.Code != http.StatusNoContent || got != want {
			t.Errorf("%d, %s: %q, want %q", w.Code, name, got, want)
		}
	}
	w = doRequest(t, h, "t-client", evaluateAll, `{"context":{"targetingKey":"ana"}}`, page...)
	tag := w.Header().Get("ETag")
	if w.Code != http.StatusOK || tag == "" || w.Header().Get("Access-Control-Expose-Headers") != "ETag, Retry-After" {
		t.Fatalf("%d %v", w.Code, w.Header())
	}
	for _, same := range []string{tag, "W/" + tag, strings.Trim(tag, `"`)} {
		if w := doRequest(t, h, "t-client", evaluateAll, `{"context":{"targetingKey":"ana"}}`, "If-None-Match", same); w.Code != http.StatusNotModified || w.Body.Len() > 0 {
			t.Errorf("If-None-Match: %s: %d %s", same, w.Code, w.Body)
		}
	}
	if w := doRequest(t, h, "t-client", evaluateAll, `{"context":{"targetingKey":"ben"}}`, "If-None-Match", tag); w.Code != http.StatusOK {
		t.Errorf("another user gets %d", w.Code)
	}
}

func TestOFREP_Returns429WhenOverloaded(t *testing.T) {
	t.Parallel()
	o := optionsWithFlags(t)
	synctest.Test(t, func(t *testing.T) {
		s := newServer(o)
		h := s.newHandler()
		for range cap(s.evaluationSlots) {
			s.evaluationSlots <- struct{}{}
		}
		w := doRequest(t, h, "t-client", evaluateOne+"banner", `{}`)
		if wantProblem(t, w, http.StatusTooManyRequests, "busy"); w.Header().Get("Retry-After") != "1" {
			t.Errorf("%v", w.Header())
		}
		<-s.evaluationSlots
		if w := doRequest(t, h, "t-client", evaluateOne+"banner", `{}`); w.Code != http.StatusOK {
			t.Errorf("%d %s", w.Code, w.Body)
		}
	})
}

// fakeTickets lets the client web subscribe to flag changes.
type fakeTickets struct{}

func (fakeTickets) FlagTicket(client string) string { return "t." + client }

func (fakeTickets) ByFlagTicket(ticket string) (events.Principal, bool) {
	return events.Principal{Kind: "client", Name: "web", Environments: []string{"production"}}, ticket == "t.web"
}

func TestOFREP_NotifiesPageOfChanges(t *testing.T) {
	t.Parallel()
	o, changed, off := optionsWithFlags(t), atomic.Uint64{}, env.Environment{Flag: &env.Flag{Off: &env.Off{By: "ana"}}}
	set, _ := parse.Files([]parse.File{{Name: "flags.yaml", Content: []byte(flagFile)}})
	o.Tickets = fakeTickets{}
	o.Flags = flags.New(flags.Source{Definitions: set.Catalog, Changed: changed.Load, Place: func(string) *env.Environment {
		if changed.Load() == 0 {
			return nil
		}
		return &off
	}})
	srv := httptest.NewServer(New(o))
	t.Cleanup(srv.Close)
	var all flagValues
	w := doRequest(t, New(o), "t-client", evaluateAll, `{"context":{"targetingKey":"ana"}}`)
	if err := json.Unmarshal(w.Body.Bytes(), &all); err != nil || len(all.EventStreams) != 1 {
		t.Fatalf("%v: %s", err, w.Body)
	}
	at := all.EventStreams[0].Endpoint.RequestURI
	for path, want := range map[string]int{"/flags/production/changes?ticket=t.other": 401, "/flags/elsewhere/changes?ticket=t.web": 401, "/flags/production/changes": 401} {
		if resp := httpGet(contextWithTimeout(t), t, srv.URL+path, ""); resp.StatusCode != want {
			t.Errorf("%s: %d, want %d", path, resp.StatusCode, want)
		}
	}
	lines := bufio.NewScanner(httpGet(contextWithTimeout(t), t, srv.URL+at, "").Body)
	next := func() string {
		for lines.Scan() {
			if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
				return data
			}
		}
		t.Fatalf("the stream has ended: %v", lines.Err())
		return ""
	}
	first := next() // the flags are recent, so they may have changed since the page evaluated them
	changed.Add(1)
	if second := next(); !strings.Contains(second, `"type":"refetchEvaluation"`) || second == first {
		t.Errorf("after a change: %s, before: %s", second, first)
	}
}

func TestOFREP_StreamOpensWithAnID(t *testing.T) {
	t.Parallel()
	o := optionsWithFlags(t)
	o.Tickets = fakeTickets{}
	synctest.Test(t, func(t *testing.T) {
		h, tag := New(o), o.Flags.In("production").Tag
		time.Sleep(2 * maxEvaluationAge)
		listen := func(lastID string) string {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/flags/production/changes?ticket=t.web", nil)
			r.Header.Set("Last-Event-ID", lastID)
			h.ServeHTTP(w, r)
			return w.Body.String()
		}
		if got := listen(""); !strings.HasPrefix(got, "id: "+tag+"\n") || strings.Contains(got, "refetchEvaluation") {
			t.Errorf("a new stream: %q", got)
		}
		if got := listen("older"); !strings.Contains(got, "refetchEvaluation") {
			t.Errorf("a page that missed a change: %q", got)
		}
	})
}

func TestOFREP_StoppedPartitionServesNoValue(t *testing.T) {
	t.Parallel()
	o := optionsWithFlags(t)
	set, _ := parse.Files([]parse.File{{Name: "flags.yaml", Content: []byte(flagFile)}})
	var stopped [events.Partitions]bool
	o.Flags = flags.New(flags.Source{Definitions: set.Catalog, Changed: func() uint64 { return 0 }, Place: func(string) *env.Environment { return nil },
		Stopped: func() [events.Partitions]bool { return stopped }})
	h, user, tag := New(o), `{"context":{"targetingKey":"ana"}}`, o.Flags.In("production").Tag
	stopped[events.Partition("env", "banner@live")] = true
	wantProblem(t, doRequest(t, h, "t-client", evaluateOne+"banner", user), http.StatusServiceUnavailable, events.CodeStopped)
	if got := doRequest(t, h, "t-client", evaluateAll, user).Body.String(); !strings.Contains(got, `{"key":"banner","errorCode":"GENERAL"`) || !strings.Contains(got, `{"key":"new-checkout","value":true`) {
		t.Errorf("with one stopped partition: %s", got)
	}
	if o.Flags.In("production").Tag == tag {
		t.Error("pages are not notified")
	}
	stopped[events.Partition("env", "new-checkout@live")] = true
	wantProblem(t, doRequest(t, h, "t-client", evaluateAll, user), http.StatusServiceUnavailable, events.CodeStopped)
}

func TestOFREP_WarnsAboutMistypedContext(t *testing.T) {
	t.Parallel()
	h := New(optionsWithFlags(t, "---\n{apiVersion: penstock/v1, kind: Flag, metadata: {name: adults}, spec: {targeting: [{when: context.age >= 18, variant: on}]}}\n"))
	for attributes, warns := range map[string]bool{`{"age":"20"}`: true, `{"age":17}`: false, `{}`: false} {
		got := doRequest(t, h, "t-client", evaluateOne+"adults", `{"context":`+attributes+`}`).Body.String()
		if strings.Contains(got, `"metadata":{"warning":"skipped targeting rule 1,`) != warns {
			t.Errorf("%s: %s", attributes, got)
		}
	}
}

func TestOFREP_PreflightAllowsRequestedHeaders(t *testing.T) {
	t.Parallel()
	h := New(optionsWithFlags(t))
	for _, path := range []string{"/flags/production/ofrep/v1/evaluate/flags", "/ofrep/v1/evaluate/flags"} {
		w := doRequest(t, h, "", "OPTIONS "+path, "", "Origin", "https://shop.acme.example", "Access-Control-Request-Headers", "authorization,traceparent")
		if w.Code != http.StatusNoContent || w.Header().Get("Access-Control-Allow-Headers") != "authorization,traceparent" {
			t.Errorf("%s: %d %v", path, w.Code, w.Header())
		}
	}
}

// BenchmarkOFREP produces the flag numbers in docs/performance.md: requests over
// persistent connections, for one flag and for all 20. The baseline ("floor") reads
// the same request and returns a fixed response.
func BenchmarkOFREP(b *testing.B) {
	var more []string
	for i := range 18 {
		more = append(more, fmt.Sprintf("---\n{apiVersion: penstock/v1, kind: Flag, metadata: {name: flag-%d}, spec: {shares: {production: 50}}}\n", i))
	}
	h, body := New(optionsWithFlags(b, more...)), `{"context":{"targetingKey":"ana","plan":"free"}}`
	for _, c := range []struct{ name, route string }{{"one", evaluateOne + "new-checkout"}, {"all", evaluateAll}} {
		same := doRequest(b, h, "t-client", c.route, body)
		floor := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			maps.Copy(w.Header(), same.Header())
			w.Write(same.Body.Bytes())
		})
		for name, handler := range map[string]http.Handler{"floor": floor, "flags": h} {
			b.Run(c.name+"/"+name, func(b *testing.B) { benchmarkRequests(b, handler, c.route, body) })
		}
	}
}

// benchmarkRequests sends the same request repeatedly. It barely parses the
// responses, so that it measures the server.
func benchmarkRequests(b *testing.B, h http.Handler, route, body string) {
	srv := httptest.NewServer(h)
	defer srv.Close()
	conn, err := net.Dial("tcp", srv.Listener.Addr().String())
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	request := fmt.Appendf(nil, "%s HTTP/1.1\r\nHost: penstock\r\nAuthorization: Bearer t-client\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", route, len(body), body)
	answer := make([]byte, 8<<10)
	before := processCPUTime(b)
	for b.Loop() {
		if _, err := conn.Write(request); err != nil {
			b.Fatal(err)
		}
		if n, err := conn.Read(answer); err != nil || !bytes.HasPrefix(answer[:n], []byte("HTTP/1.1 200")) {
			b.Fatalf("%v: %s", err, answer[:n])
		}
	}
	b.ReportMetric(float64(b.N)/(processCPUTime(b)-before).Seconds(), "requests/s-of-a-core")
}

// processCPUTime returns the CPU time that this process has used, including its
// clients. Other processes do not affect it.
func processCPUTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
