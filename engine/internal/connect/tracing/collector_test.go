package tracing

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	collector "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	trace "go.opentelemetry.io/proto/slim/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
)

func newTestTracer(env map[string]string) (*Tracer, error) {
	return New(func(name string) string { return env[name] }, "v1", slog.New(slog.DiscardHandler))
}

func TestNew_StandardEnvironmentVariables(t *testing.T) {
	type env = map[string]string
	const to = "OTEL_EXPORTER_OTLP_ENDPOINT"
	for _, c := range []struct {
		env  env
		want string // the URL, "" for no tracing, or part of the error
	}{
		{env{}, ""},
		{env{to: "http://c:4318"}, "http://c:4318/v1/traces"},
		{env{to: "https://c/otlp/"}, "https://c/otlp/v1/traces"},
		{env{to: "http://c", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://d/x"}, "http://d/x"},
		{env{to: "http://c", "OTEL_SDK_DISABLED": "True"}, ""},
		{env{to: "http://c", "OTEL_TRACES_EXPORTER": "none"}, ""},
		{env{to: "localhost:4318"}, "must be a URL such as http://"},
		{env{to: "http://c:4317", "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"}, "port 4318"},
		{env{to: "http://c", "OTEL_EXPORTER_OTLP_HEADERS": "secret"}, "OTEL_EXPORTER_OTLP_HEADERS must be name=value"},
		{env{to: "http://c", "OTEL_TRACES_SAMPLER": "traceidratio", "OTEL_TRACES_SAMPLER_ARG": "20%"}, "a number from 0 to 1"},
		{env{to: "http://c", "OTEL_TRACES_SAMPLER": "jaeger_remote"}, "use always_on"},
		{env{to: "http://c", "OTEL_EXPORTER_OTLP_TIMEOUT": "10s"}, "use a number of milliseconds"},
		{env{to: "http://c", "OTEL_EXPORTER_OTLP_CERTIFICATE": "/nowhere.pem"}, "no such file"},
	} {
		got, err := newTestTracer(c.env)
		switch {
		case err != nil:
			if !strings.Contains(err.Error(), c.want) || c.want == "" || strings.Contains(err.Error(), "secret") {
				t.Errorf("%v: %v", c.env, err)
			}
		case got == nil && c.want != "", got != nil && got.url != c.want:
			t.Errorf("%v: got %+v, want %q", c.env, got, c.want)
		}
	}
}

func TestSamplingSelectsWholeRuns(t *testing.T) {
	tr, err := newTestTracer(map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c", "OTEL_TRACES_SAMPLER": "parentbased_traceidratio", "OTEL_TRACES_SAMPLER_ARG": "0.25"})
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for i := range 4000 {
		if tr.sampled(fmt.Sprint("run", i)) {
			n++
		}
	}
	if n < 900 || n > 1100 {
		t.Errorf("%d of 4000 runs are shown, not a quarter", n)
	}
}

var testStartTime = time.Now()

// fakeRun serves the events of a run as the engine would.
type fakeRun struct {
	list []events.Event
}

func (r *fakeRun) add(typ string, at time.Duration, h events.Happening) {
	h.Record = int64(len(r.list) + 1)
	data, _ := json.Marshal(h)
	r.list = append(r.list, events.Event{ID: fmt.Sprint(len(r.list)), Type: typ, Time: testStartTime.Add(at), Data: data})
}

func (r *fakeRun) serveRequest(_ context.Context, _ string, request, result any) error {
	page := result.(*events.EventPage)
	after := int(request.(events.ReadEvents).After)
	page.Events = r.list[after:min(after+2, len(r.list))]
	page.Next = uint64(after + len(page.Events))
	return nil
}

// If the collector is down or rate limiting, every span is delivered later, exactly
// once.
func TestMirror_RetriesUnavailableCollector(t *testing.T) {
	var status int
	var got []string
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if status != 0 {
			w.Header().Set("Retry-After", "7")
			w.WriteHeader(status)
			return
		}
		z, err := gzip.NewReader(r.Body)
		if err != nil {
			t.Error(err)
			return
		}
		body, _ := io.ReadAll(z)
		var req collector.ExportTraceServiceRequest
		if err := proto.Unmarshal(body, &req); err != nil {
			t.Error(err)
		}
		for _, s := range req.ResourceSpans[0].ScopeSpans[0].Spans {
			got = append(got, s.Name)
			if s.Kind == trace.Span_SPAN_KIND_SERVER && (len(s.Links) != 1 || string(s.Links[0].TraceId) != string(idBytes(rootOf("parent", 0, "").trace))) {
				t.Errorf("%s does not lead to the run that has started it: %v", s.Name, s.Links)
			}
		}
	}))
	defer srv.Close()
	tr, err := newTestTracer(map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": srv.URL, "OTEL_EXPORTER_OTLP_COMPRESSION": "gzip"})
	if err != nil {
		t.Fatal(err)
	}
	r := &fakeRun{}
	m := &Mirror{Tracer: tr, Ask: r.serveRequest}
	change := connect.Change{Run: &events.RunView{ID: "r", Workflow: "w", Parent: "parent"}}
	update := func() error {
		shown, err := m.Update(t.Context(), change)
		if err == nil {
			change.Before = shown.Memory
		}
		return err
	}
	r.add(events.RunStarted, 0, events.Happening{})
	r.add(events.StateEntered, 0, events.Happening{State: "a", Visit: 1, Kind: "make"})
	r.add(events.TaskFinished, time.Second, events.Happening{State: "a", Kind: "make", Worker: "x", Outcome: events.Succeeded, DurationMs: 900})
	r.add(events.StateLeft, time.Second, events.Happening{State: "a", Visit: 1, Outcome: events.Succeeded})
	r.add(events.StateEntered, time.Second, events.Happening{State: "b", Visit: 1})
	for status = range map[int]bool{429: true, 503: true, 401: true} {
		var busy *connect.Busy
		if err := update(); !errors.As(err, &busy) || busy.After != 7*time.Second {
			t.Errorf("after %d: %v", status, err)
		}
	}
	m.since = time.Now().Add(-2 * maxOutage)
	if err := update(); !errors.As(err, new(*connect.Refused)) {
		t.Errorf("after days without a collector: %v", err)
	}
	status = 0
	for range 2 { // the second update has no new spans to send
		if err := update(); err != nil {
			t.Fatal(err)
		}
	}
	r.add(events.RunFinished, 2*time.Second, events.Happening{State: "b", Outcome: events.Succeeded})
	if err := update(); err != nil {
		t.Fatal(err)
	}
	if text := strings.Join(got, ", "); text != "task make, a, b, RUN w" {
		t.Errorf("the collector has %s", text)
	}
	if n := len(change.Before); n > 400 {
		t.Errorf("%d bytes are kept of a run that has ended: %s", n, change.Before)
	}
}

func idBytes(id [16]byte) []byte { return id[:] }
