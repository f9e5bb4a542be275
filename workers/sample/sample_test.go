package sample

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

const (
	newDigest = "sha256:aa"
	oldDigest = "sha256:bb"
)

// takeSample runs a sample task for a new version that has an older baseline
// version, and returns the result.
func takeSample(t *testing.T, opts Options, provider, query string, config map[string]any) events.Result {
	t.Helper()
	job := workertest.New(t, map[string]any{"query": map[string]any{provider: query}, "metric": "m", "artifact": newDigest, "window": "30s",
		"version":  map[string]any{"digest": newDigest, "commit": "new1", "tag": `v2"'&`},
		"baseline": map[string]any{"digest": oldDigest, "commit": "old1"}})
	job.Environment = &events.TaskEnvironment{Name: "production", Target: map[string]any{"local": map[string]any{}}, Config: config}
	return New(opts).Do(t.Context(), job)
}

// In a flag release, a query can use the flag's variant to distinguish users who
// have the flag from those who do not.
func TestExpand_VersionAndEnvironmentValues(t *testing.T) {
	q := &sampleRequest{text: "${{ flag.variant }} in ${{ env.name }}, ${{ env.config.zone }}", job: workertest.New(t, nil)}
	q.job.Environment = &events.TaskEnvironment{Name: "new-checkout@production", Config: map[string]any{"zone": "eu"}}
	got, err := q.expand(map[string]any{"flag.variant": "one-page", "env.name": "production"}, strings.ToUpper)
	if err != nil || got != "ONE-PAGE in PRODUCTION, EU" {
		t.Errorf("%q, %v", got, err)
	}
}

// checkResult checks a result against a value and baseline (nil for none), or
// against a substring of the error message.
func checkResult(t *testing.T, r events.Result, value float64, baseline any, problem string) {
	t.Helper()
	switch {
	case problem != "":
		if r.Outcome != events.Failed || !strings.Contains(r.Error.Message, problem) {
			t.Errorf("got %+v %v, want a failure with %q", r, r.Error, problem)
		}
	case r.Outcome != events.Succeeded:
		t.Errorf("failed: %v", r.Error)
	case r.Outputs["value"] != value || r.Outputs["baseline"] != baseline:
		t.Errorf("got %v, want %v and baseline %v", r.Outputs, value, baseline)
	}
}

// serve starts a server that responds with answer's result, or 404 if it is "".
func serve(t *testing.T, answer func(r *http.Request) string) string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if text := answer(r); text != "" {
			w.Write([]byte(text))
			return
		}
		http.NotFound(w, r)
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func TestHTTPProvider(t *testing.T) {
	url := serve(t, func(r *http.Request) string {
		return map[string]string{
			"/number":                "0.25",
			"/stats":                 `{"errors": {"rate": 0.5, "a/b": "7"}, "list": [1, {"x": 2}], "none": null}`,
			"/stats?commit=new1":     `{"rate": 3}`,
			"/stats?commit=old1":     `{"rate": 4}`,
			"/stats?tag=v2%22%27%26": `1`,
			"/page":                  "<html>",
		}[r.URL.RequestURI()]
	})
	for _, c := range []struct {
		query    string
		value    float64
		baseline any
		problem  string
	}{
		{"/number", 0.25, nil, ""},
		{"/stats#/errors/rate", 0.5, nil, ""},
		{"/stats#/errors/a~1b", 7, nil, ""},
		{"/stats#/list/1/x", 2, nil, ""},
		{"/stats?commit=${{ artifact.commit }}#/rate", 3, 4.0, ""},
		{"/stats?tag=${{artifact.tag}}", 1, nil, ""}, // the old version has no tag, so there is no baseline
		{"/stats", 0, nil, "add the number's path after #"},
		{"/stats#/errors/gone", 0, nil, `key "gone" not found`},
		{"/stats#errors", 0, nil, "use #/errors"},
		{"/stats#/none", 0, nil, "null"},
		{"/stats?${{ inputs.x }}", 0, nil, "unknown variable inputs.x"},
		{"/page", 0, nil, "not JSON"},
		{"/gone", 0, nil, "404"},
	} {
		t.Run(c.query, func(t *testing.T) {
			checkResult(t, takeSample(t, Options{}, "http", url+c.query, nil), c.value, c.baseline, c.problem)
		})
	}
	checkResult(t, takeSample(t, Options{}, "http", "shop/stats", nil), 0, nil, "must be a URL like https://")
}

func TestMetadataOfCloudsIsNeverRead(t *testing.T) {
	for ip, refuse := range map[string]bool{"169.254.169.254": true, "::ffff:169.254.169.254": true, "fd00:ec2::254": true, "127.0.0.1": false, "10.1.2.3": false} {
		if err := checkAddress(netip.MustParseAddr(ip)); (err != nil) != refuse {
			t.Errorf("%s: %v", ip, err)
		}
	}
}

func TestPrometheus_Responses(t *testing.T) {
	answers := map[string]string{
		"one":                    `{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1,"0.5"]}]}}`,
		"scalar":                 `{"status":"success","warnings":["PromQL info: metric might not be a counter"],"data":{"resultType":"scalar","result":[1,"2"]}}`,
		"empty":                  `{"status":"success","data":{"resultType":"vector","result":[]}}`,
		"two":                    `{"status":"success","data":{"resultType":"vector","result":[{"metric":{"code":"500"},"value":[1,"1"]},{"metric":{"code":"502"},"value":[1,"1"]}]}}`,
		"nan":                    `{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1,"NaN"]}]}}`,
		"inf":                    `{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1,"+Inf"]}]}}`,
		"matrix":                 `{"status":"success","data":{"resultType":"matrix","result":[]}}`,
		"warned":                 `{"status":"success","warnings":["store eu-1 is down"],"data":{"resultType":"scalar","result":[1,"0"]}}`,
		"partial":                `{"status":"success","isPartial":true,"data":{"resultType":"scalar","result":[1,"0"]}}`,
		`up{tenant="12345678"}`:  `{"status":"success","data":{"resultType":"scalar","result":[1,"8"]}}`,
		"login":                  `<html>log in</html>`,
		`up{commit="new1"}`:      `{"status":"success","data":{"resultType":"scalar","result":[1,"3"]}}`,
		`up{commit="old1"}`:      `{"status":"success","data":{"resultType":"scalar","result":[1,"4"]}}`,
		`up{tag="v2\x22\x27&"}`:  `{"status":"success","data":{"resultType":"scalar","result":[1,"5"]}}`,
		`up{at="production/eu"}`: `{"status":"success","data":{"resultType":"scalar","result":[1,"6"]}}`,
		`half{commit="new1"}`:    `{"status":"success","data":{"resultType":"scalar","result":[1,"7"]}}`,
		`half{commit="old1"}`:    `{"status":"success","data":{"resultType":"vector","result":[]}}`,
	}
	url := serve(t, func(r *http.Request) string {
		if r.URL.Path != "/prom/api/v1/query" || r.FormValue("extra_label") != "team=shop" || r.FormValue("partial_response") != "false" {
			return ""
		}
		return answers[r.FormValue("query")]
	})
	config := map[string]any{"prometheus": url + "/prom?extra_label=team%3Dshop", "region": "eu", "tenant": 12345678.0}
	for _, c := range []struct {
		query    string
		value    float64
		baseline any
		problem  string
	}{
		{"one", 0.5, nil, ""},
		{"scalar", 2, nil, ""},
		{"empty", 0, nil, "no Prometheus series matches"},
		{"two", 0, nil, `{"code":"500"}`},
		{"nan", 0, nil, "nothing to count"},
		{"inf", math.MaxFloat64, nil, ""},
		{"matrix", 0, nil, "rate(…)"},
		{"warned", 0, nil, "may be partial: store eu-1 is down"},
		{"partial", 0, nil, "partial response"},
		{`up{tenant="${{ env.config.tenant }}"}`, 8, nil, ""},
		{"login", 0, nil, "is not from Prometheus"},
		{`up{commit="${{ artifact.commit }}"}`, 3, 4.0, ""},
		{`up{tag="${{ artifact.tag }}"}`, 5, nil, ""},
		{`up{at="${{ env.name }}/${{ env.config.region }}"}`, 6, nil, ""},
		{`half{commit="${{ artifact.commit }}"}`, 7, nil, ""},
	} {
		t.Run(c.query, func(t *testing.T) {
			checkResult(t, takeSample(t, Options{}, "prometheus", c.query, config), c.value, c.baseline, c.problem)
		})
	}
	checkResult(t, takeSample(t, Options{}, "prometheus", "one", map[string]any{"prometheus": url}), 0, nil, "may be missing a path")
}

func TestPrometheus_ServerAndTokenSelection(t *testing.T) {
	t.Setenv("PROMETHEUS_URL", "")
	checkResult(t, takeSample(t, Options{}, "prometheus", "up", nil), 0, nil, "PROMETHEUS_URL")
	checkResult(t, takeSample(t, Options{}, "prometheus", "up", map[string]any{"prometheus": 9090}), 0, nil, "must be a string")

	guarded := func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer s3cret" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.Write([]byte(`{"status":"success","data":{"resultType":"scalar","result":[1,"1"]}}`))
	}
	own, other := httptest.NewTLSServer(http.HandlerFunc(guarded)), httptest.NewServer(http.HandlerFunc(guarded))
	defer own.Close()
	defer other.Close()
	t.Setenv("PROMETHEUS_URL", own.URL)
	checkResult(t, takeSample(t, Options{}, "prometheus", "up", nil), 0, nil, "SSL_CERT_FILE")

	trusting := New(Options{}).(*handler)
	trusting.client.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: own.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs}
	up := func(config map[string]any) events.Result {
		job := workertest.New(t, map[string]any{"query": map[string]any{"prometheus": "up"}, "metric": "m"})
		job.Environment = &events.TaskEnvironment{Name: "production", Config: config}
		return trusting.Do(t.Context(), job)
	}
	checkResult(t, up(nil), 0, nil, "401 Unauthorized; set PROMETHEUS_URL and PROMETHEUS_TOKEN")
	t.Setenv("PROMETHEUS_TOKEN", "s3cret")
	checkResult(t, up(nil), 1, nil, "")
	checkResult(t, up(map[string]any{"prometheus": own.URL}), 1, nil, "")
	checkResult(t, up(map[string]any{"prometheus": other.URL}), 0, nil, "401") // a definition cannot redirect the token to another server

	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("s3cret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PROMETHEUS_TOKEN", "")
	t.Setenv("PROMETHEUS_TOKEN_FILE", file)
	checkResult(t, up(nil), 1, nil, "")
}

func TestCommandProvider(t *testing.T) {
	for query, c := range map[string]struct {
		value    float64
		baseline any
		problem  string
	}{
		"echo working; echo 0.5":                {0.5, nil, ""},
		`echo '{"value": 1, "baseline": 2}'`:    {1, 2.0, ""},
		`echo '{"value": 1, "baseline": null}'`: {1, nil, ""},
		`[ "$PENSTOCK_ENVIRONMENT $PENSTOCK_ARTIFACT $PENSTOCK_COMMIT $PENSTOCK_BASELINE $PENSTOCK_BASELINE_COMMIT" = "production sha256:aa new1 sha256:bb old1" ] && echo 1`: {1, nil, ""},
		"true":                            {0, nil, "expected a number or"},
		"echo many":                       {0, nil, `"many"`},
		"echo NaN":                        {0, nil, "NaN"},
		"echo no such metric >&2; exit 3": {0, nil, "exit code 3\nno such metric"},
		"echo ${{ artifact.tag }}":        {0, nil, "$PENSTOCK_ARTIFACT"},
	} {
		t.Run(query, func(t *testing.T) {
			checkResult(t, takeSample(t, Options{Commands: true}, "command", query, nil), c.value, c.baseline, c.problem)
		})
	}
	checkResult(t, takeSample(t, Options{}, "command", "echo 1", nil), 0, nil, "does not serve the command task kind")
}

// fakeTarget has a router that reports fixed metrics.
type fakeTarget struct {
	deploy.Driver
	seen deploy.Seen
}

func (f fakeTarget) Watch(_ context.Context, r deploy.Request, window time.Duration) (deploy.Seen, error) {
	if r.Environment != "production" || r.Artifact != newDigest || window != 30*time.Second {
		return f.seen, errors.New("asked for something else")
	}
	return f.seen, nil
}

func (f fakeTarget) Match(_ context.Context, _ deploy.Request, pattern string, _ time.Duration) (deploy.Matches, error) {
	return map[string]deploy.Matches{"panic": {New: new(4.0), Old: new(2.0)}, "first": {New: new(0.0)}}[pattern], nil
}

func TestLogProvider(t *testing.T) {
	opts := Options{Targets: map[string]deploy.Driver{"local": fakeTarget{}}}
	checkResult(t, takeSample(t, opts, "log", "panic", nil), 4, 2.0, "")
	checkResult(t, takeSample(t, opts, "log", "first", nil), 0, nil, "")
	checkResult(t, takeSample(t, opts, "log", "gone", nil), 0, nil, "no instance of the new version")
	checkResult(t, takeSample(t, opts, "log", "(", nil), 0, nil, "not a valid RE2 regular expression")
}

func TestRouterProvider(t *testing.T) {
	both := deploy.Seen{Window: deploy.Span(30 * time.Second),
		New: deploy.Traffic{Requests: 60, Errors: 3, P50: deploy.Span(10 * time.Millisecond), P95: deploy.Span(200 * time.Millisecond), P99: deploy.Span(time.Second)},
		Old: deploy.Traffic{Requests: 600, Errors: 6, P50: deploy.Span(20 * time.Millisecond), P95: deploy.Span(100 * time.Millisecond), P99: deploy.Span(2 * time.Second)}}
	idle, first := both, both
	idle.New, first.Old = deploy.Traffic{}, deploy.Traffic{}
	for _, c := range []struct {
		seen     deploy.Seen
		query    string
		value    float64
		baseline any
		problem  string
	}{
		{both, "requests", 2, 20.0, ""},
		{both, "errors", 0.05, 0.01, ""},
		{both, "p50", 0.01, 0.02, ""},
		{both, "p95", 0.2, 0.1, ""},
		{both, "p99", 1, 2.0, ""},
		{both, "mood", 0, nil, "available metrics: errors, p50, p95, p99, requests"},
		{idle, "requests", 0, 20.0, ""},
		{idle, "errors", 0, nil, "no requests in the last 30s"},
		{first, "errors", 0.05, nil, ""},
	} {
		t.Run(c.query, func(t *testing.T) {
			checkResult(t, takeSample(t, Options{Targets: map[string]deploy.Driver{"local": fakeTarget{seen: c.seen}}}, "router", c.query, nil), c.value, c.baseline, c.problem)
		})
	}
	checkResult(t, takeSample(t, Options{}, "router", "errors", nil), 0, nil, `does not support target "local"`)
}

func TestAnUnknownProvider(t *testing.T) {
	checkResult(t, takeSample(t, Options{}, "datadog", "x", nil), 0, nil, "available: command, http, log, prometheus, router")
}

func TestASampleEndsWithItsTask(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	url := serve(t, func(r *http.Request) string {
		cancel(workers.ErrCancelled)
		<-r.Context().Done()
		return "1"
	})
	job := workertest.New(t, map[string]any{"query": map[string]any{"http": url}, "metric": "m"})
	if r := New(Options{}).Do(ctx, job); r.Outcome != events.Cancelled {
		t.Errorf("got %+v", r)
	}
}

func TestRouterProvider_Compare(t *testing.T) {
	seen := deploy.Seen{Cursor: "next", Comparison: &deploy.Comparison{Bounds: []float64{1, 2, 3, 4, 5, 6, 7},
		New: deploy.Counts{Total: 8, Bad: 2, Buckets: []int64{0, 0, 2, 4, 0, 0, 0, 0}},
		Old: deploy.Counts{Total: 9, Buckets: []int64{0, 0, 9, 0, 0, 0, 0, 0}}}}
	idle := deploy.Seen{Comparison: &deploy.Comparison{Bounds: []float64{1, 2}, New: deploy.Counts{Buckets: make([]int64, 3)}, Old: deploy.Counts{Buckets: make([]int64, 3)}}}
	for _, c := range []struct {
		seen                           deploy.Seen
		provider, query, compare, want string
	}{
		{seen, "router", "errors", "errors", "map[bad:2 baselineBad:0 baselineTotal:9 cursor:next total:8 value:0.25]"},
		{seen, "router", "latency", "latency", "map[baselineBuckets:[0 9 0 0 0] bounds:[2 3 4 5] buckets:[0 2 4 0 0] cursor:next value:3.25]"},
		{idle, "router", "latency", "latency", "bounds:[1] buckets:[0 0] cursor: value:0]"},
		{seen, "router", "p99", "latency", "needs the query {router: latency}"},
		{seen, "log", "panic", "errors", "the log provider cannot count"},
		{deploy.Seen{}, "router", "errors", "errors", "supervisor is too old"},
	} {
		job := workertest.New(t, map[string]any{"query": map[string]any{c.provider: c.query}, "compare": c.compare, "artifact": newDigest, "window": "30s"})
		job.Environment = &events.TaskEnvironment{Name: "production", Target: map[string]any{"local": map[string]any{}}}
		r := New(Options{Targets: map[string]deploy.Driver{"local": fakeTarget{seen: c.seen}}}).Do(t.Context(), job)
		if got := fmt.Sprint(r.Outputs, r.Error); !strings.Contains(got, c.want) {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}
