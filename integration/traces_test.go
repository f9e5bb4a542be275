package integration_test

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	collector "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	trace "go.opentelemetry.io/proto/slim/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
	workerexec "github.com/penstock-cd/penstock/workers/exec"
)

// spanRecorder holds the trace data that a collector received.
type spanRecorder struct {
	mu   sync.Mutex
	list []*trace.Span
}

// startCollector runs an OTLP collector. Servers started afterward send their traces
// to it.
func startCollector(t *testing.T) *spanRecorder {
	all := &spanRecorder{}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		var req collector.ExportTraceServiceRequest
		if err == nil {
			err = proto.Unmarshal(body, &req)
		}
		if err != nil || r.URL.Path != "/v1/traces" || r.Header.Get("Api-Key") != "a b" {
			t.Errorf("%s with %q: %v", r.URL, r.Header, err)
		}
		all.mu.Lock()
		defer all.mu.Unlock()
		for _, of := range req.ResourceSpans {
			if !strings.Contains(of.Resource.String(), `"delivery"`) {
				t.Errorf("spans are of %s", of.Resource)
			}
			all.list = append(all.list, of.ScopeSpans[0].Spans...)
		}
	}))
	t.Cleanup(srv.Close)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", srv.URL)
	t.Setenv("OTEL_EXPORTER_OTLP_HEADERS", "api-key=a%20b")
	t.Setenv("OTEL_SERVICE_NAME", "delivery")
	return all
}

// findByName returns the spans with the given name.
func (s *spanRecorder) findByName(name string) (found []*trace.Span) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, x := range s.list {
		if x.Name == name {
			found = append(found, x)
		}
	}
	return found
}

const tracedDefinitions = rolesYAML + taskKindsYAML + `
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: road}
spec:
  triggers: [{event: com.example.change.merged}]
  initial: build
  states:
    build: {task: make, with: {change: a}, next: approve, onFail: broken}
    approve: {approval: {quorum: [{role: releaser, count: 1}], expires: 1h}, next: ship, onFail: broken}
    ship: {task: ship, environment: harbour, with: {change: a}, next: done, onFail: broken}
    done: {final: succeeded}
    broken: {final: failed}
`

// One trace covers a change from its event to the program that deploys it, even
// across a server restart.
func TestTracing_OneTracePerRun(t *testing.T) {
	all := startCollector(t)
	s := newServer(t, serverConfig{}, tracedDefinitions)
	s.start()
	c := newClient(s)
	cred, log := c.addPrincipal(events.AddPrincipal{Kind: bus.KindWorker, Name: "w"}), &tailBuffer{}
	work := func(kind, script string) {
		w, err := workers.New(workers.Options{Conn: workers.OnBus(s.connect(cred)), Dir: t.TempDir(), Log: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug})),
			Kinds: map[string]workers.Handler{kind: workerexec.Handler{Args: []string{"sh", "-c", script}}}})
		requireNoError(t, err)
		go w.Run(t.Context())
	}
	work("make", `echo '{"size": 1}'`)

	const cause = "0af7651916cd43dd8448eb211c80319c"
	requireNoError(t, c.git.Publish(t.Context(), &events.Event{ID: "e1", Source: "git", Type: "com.example.change.merged", Data: json.RawMessage(`{}`),
		Extensions: map[string]string{"traceparent": "00-" + cause + "-b7ad6b7169203331-01"}}))
	run := c.waitForTriggeredRun("e1")
	content := c.waitForApprovalRequest(run)
	eventually(t, "the build is shown", func() (bool, error) { return len(all.findByName("build")) > 0, nil })
	requireNoError(t, s.proc.stop(t))
	s.start()
	work("ship", `printf '{"place": "%s"}' "$TRACEPARENT"`)
	c.mustRequest(c.marta, events.VerbDecide, events.Decide{ID: "d", Run: run, Decision: "approved", Content: content}, nil)
	done := c.waitDone(run)
	eventually(t, "the run is shown", func() (bool, error) { return len(all.findByName("RUN road")) > 0, nil })

	root := all.findByName("RUN road")[0]
	if len(root.Links) != 1 || hex.EncodeToString(root.Links[0].TraceId) != cause {
		t.Errorf("the run goes back to %v, not to the event", root.Links)
	}
	above := map[string]string{"build": "RUN road", "approve": "RUN road", "ship": "RUN road", "done": "RUN road", "task make": "build", "task ship": "ship", "RUN road": ""}
	for name, parent := range above {
		found := all.findByName(name)
		if len(found) != 1 {
			t.Errorf("%d spans are called %s", len(found), name)
			continue
		}
		if x := found[0]; !slices.Equal(x.TraceId, root.TraceId) || parent != "" && !slices.Equal(x.ParentSpanId, all.findByName(parent)[0].SpanId) {
			t.Errorf("%s is not below %s: %v", name, parent, x)
		}
	}
	if ids := fmt.Sprintf("trace_id=%x span_id=%x", root.TraceId, all.findByName("task ship")[0].SpanId); !strings.Contains(log.String(), ids) {
		t.Errorf("no line of the worker's log has %s:\n%s", ids, log)
	}
	for _, step := range done.Path {
		if task := all.findByName("task ship"); step.State == "ship" && step.Outputs["place"] != fmt.Sprintf("00-%x-%x-01", root.TraceId, task[0].SpanId) {
			t.Errorf("the program was told of %v", step.Outputs["place"])
		}
	}
}
