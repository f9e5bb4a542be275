package tracing

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path"
	"strconv"
	"strings"
	"time"

	collector "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	common "go.opentelemetry.io/proto/slim/otlp/common/v1"
	resource "go.opentelemetry.io/proto/slim/otlp/resource/v1"
	trace "go.opentelemetry.io/proto/slim/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/penstock-cd/penstock/engine/internal/connect"
)

// Tracer sends spans to a collector by OTLP over HTTP.
type Tracer struct {
	url      string
	headers  map[string]string
	gzip     bool
	client   *http.Client
	ratio    float64 // fraction of runs that are sampled
	resource *resource.Resource
	version  string
	log      *slog.Logger
}

// New configures a Tracer from the standard OpenTelemetry environment variables.
// It returns nil if no endpoint is set or tracing is disabled.
func New(getenv func(string) string, version string, log *slog.Logger) (*Tracer, error) {
	get := func(name string) string {
		return cmp.Or(getenv("OTEL_EXPORTER_OTLP_TRACES_"+name), getenv("OTEL_EXPORTER_OTLP_"+name))
	}
	if get("ENDPOINT") == "" || strings.EqualFold(getenv("OTEL_SDK_DISABLED"), "true") || getenv("OTEL_TRACES_EXPORTER") == "none" {
		return nil, nil
	}
	t := &Tracer{version: version, log: log, gzip: get("COMPRESSION") == "gzip"}
	if e := getenv("OTEL_TRACES_EXPORTER"); e != "" && e != "otlp" {
		return nil, fmt.Errorf("OTEL_TRACES_EXPORTER is %q: use otlp or none", e)
	}
	if p := get("PROTOCOL"); p != "" && p != "http/protobuf" {
		return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL is %q: use http/protobuf (collector port 4318)", p)
	}
	var err error
	if t.url, err = endpointURL(getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"), getenv("OTEL_EXPORTER_OTLP_ENDPOINT")); err != nil {
		return nil, err
	}
	if t.headers, err = parsePairs("OTEL_EXPORTER_OTLP_HEADERS", get("HEADERS")); err != nil {
		return nil, err
	}
	if t.client, err = newHTTPClient(get); err != nil {
		return nil, err
	}
	if t.ratio, err = samplingRatio(getenv("OTEL_TRACES_SAMPLER"), getenv("OTEL_TRACES_SAMPLER_ARG")); err != nil {
		return nil, err
	}
	attributes, err := parsePairs("OTEL_RESOURCE_ATTRIBUTES", getenv("OTEL_RESOURCE_ATTRIBUTES"))
	if err != nil {
		return nil, err
	}
	attributes["service.name"] = cmp.Or(getenv("OTEL_SERVICE_NAME"), attributes["service.name"], "penstock")
	attributes["service.version"] = cmp.Or(attributes["service.version"], version)
	t.resource = &resource.Resource{}
	for name, value := range attributes {
		t.resource.Attributes = append(t.resource.Attributes, stringAttr(name, value))
	}
	return t, nil
}

// endpointURL returns the URL for traces. A trace-specific endpoint is used
// unchanged.
func endpointURL(traces, all string) (string, error) {
	u, err := url.Parse(cmp.Or(traces, all))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return "", fmt.Errorf("OTEL_EXPORTER_OTLP_ENDPOINT must be a URL such as http://collector:4318")
	}
	if traces == "" {
		u.Path = path.Join("/", u.Path, "v1/traces")
	}
	return u.String(), nil
}

// parsePairs parses "name=value,name=value" with percent-encoded values. Errors
// omit the input because it may contain a secret.
func parsePairs(variable, list string) (map[string]string, error) {
	all := map[string]string{}
	for pair := range strings.SplitSeq(list, ",") {
		if strings.TrimSpace(pair) == "" {
			continue
		}
		name, value, ok := strings.Cut(pair, "=")
		value, err := url.PathUnescape(strings.TrimSpace(value))
		if name = strings.TrimSpace(name); !ok || err != nil || name == "" {
			return nil, fmt.Errorf("%s must be name=value,name=value with percent-encoded values", variable)
		}
		all[name] = value
	}
	return all, nil
}

// samplingRatio returns the fraction of runs that a sampler selects. A run has no
// parent span, so parent-based samplers use their root sampler.
func samplingRatio(sampler, arg string) (float64, error) {
	switch strings.TrimPrefix(sampler, "parentbased_") {
	case "", "always_on":
		return 1, nil
	case "always_off":
		return 0, nil
	case "traceidratio":
		r, err := strconv.ParseFloat(cmp.Or(arg, "1"), 64)
		if err != nil || !(r >= 0 && r <= 1) {
			return 0, fmt.Errorf("OTEL_TRACES_SAMPLER_ARG is %q: use a number from 0 to 1", arg)
		}
		return r, nil
	}
	return 0, fmt.Errorf("OTEL_TRACES_SAMPLER is %q: use always_on, always_off or traceidratio", sampler)
}

func newHTTPClient(get func(string) string) (*http.Client, error) {
	timeout, err := strconv.Atoi(cmp.Or(get("TIMEOUT"), "10000"))
	if err != nil || timeout <= 0 {
		return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_TIMEOUT is %q: use a number of milliseconds", get("TIMEOUT"))
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = &tls.Config{}
	if file := get("CERTIFICATE"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_CERTIFICATE: %w", err)
		}
		transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		if !transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_CERTIFICATE: %s contains no certificate", file)
		}
	}
	if file := get("CLIENT_CERTIFICATE"); file != "" {
		own, err := tls.LoadX509KeyPair(file, get("CLIENT_KEY"))
		if err != nil {
			return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE: %w", err)
		}
		transport.TLSClientConfig.Certificates = []tls.Certificate{own}
	}
	return &http.Client{Transport: transport, Timeout: time.Duration(timeout) * time.Millisecond,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}, nil // do not send the headers to another address
}

// send exports spans. It returns a *connect.Busy if they can be retried later, and
// a *connect.Refused if the collector cannot parse them.
func (t *Tracer) send(ctx context.Context, spans []*trace.Span) error {
	body, err := proto.Marshal(&collector.ExportTraceServiceRequest{ResourceSpans: []*trace.ResourceSpans{{Resource: t.resource,
		ScopeSpans: []*trace.ScopeSpans{{Scope: &common.InstrumentationScope{Name: "penstock", Version: t.version}, Spans: spans}}}}})
	if err != nil {
		return &connect.Refused{Err: err}
	}
	if t.gzip {
		var b bytes.Buffer
		z := gzip.NewWriter(&b)
		z.Write(body)
		z.Close()
		body = b.Bytes()
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, t.url, bytes.NewReader(body))
	if err != nil {
		return &connect.Refused{Err: err}
	}
	for name, value := range t.headers {
		req.Header.Set(name, value)
	}
	req.Header.Set("Content-Type", "application/x-protobuf")
	if t.gzip {
		req.Header.Set("Content-Encoding", "gzip")
	}
	resp, err := t.client.Do(req)
	if err != nil {
		if req.URL.Port() == "4317" {
			err = fmt.Errorf("%w; port 4317 is for gRPC, use 4318", err)
		}
		return &connect.Busy{Err: fmt.Errorf("cannot send a trace: %w", err)}
	}
	defer resp.Body.Close()
	said, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	if err := connect.Judge(resp, "the trace collector"); err != nil {
		return err
	}
	var answer collector.ExportTraceServiceResponse
	if proto.Unmarshal(said, &answer) == nil && answer.GetPartialSuccess().GetRejectedSpans() > 0 {
		t.log.Warn("the trace collector rejected spans", "spans", answer.PartialSuccess.RejectedSpans, "reason", answer.PartialSuccess.ErrorMessage)
	}
	return nil
}

func stringAttr(name, value string) *common.KeyValue {
	return &common.KeyValue{Key: name, Value: &common.AnyValue{Value: &common.AnyValue_StringValue{StringValue: strings.ToValidUTF8(value, "\uFFFD")}}}
}

func intAttr(name string, value int64) *common.KeyValue {
	return &common.KeyValue{Key: name, Value: &common.AnyValue{Value: &common.AnyValue_IntValue{IntValue: value}}}
}
