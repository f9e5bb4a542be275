package sample

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/workertest"
)

const scalarOne = `{"status":"success","data":{"resultType":"scalar","result":[1,"1"]}}`

func TestPrometheus_HeadersAndLogin(t *testing.T) {
	received := make(chan string, 1)
	record := func(r *http.Request) string {
		user, password, _ := r.BasicAuth()
		received <- fmt.Sprint(user, ":", password, " ", r.Header["X-Scope-Orgid"], r.Header["X-Key"])
		return scalarOne
	}
	own, other := serve(t, record), serve(t, record)
	redirect := httptest.NewServer(http.RedirectHandler(other, http.StatusFound))
	defer redirect.Close()
	t.Setenv("PROMETHEUS_USERNAME", "ci")
	t.Setenv("PROMETHEUS_PASSWORD", "s3cret")
	tenant := map[string]any{"X-Scope-OrgID": 12345678.0}
	for _, c := range []struct{ worker, headers, server, want string }{
		{own, "X-Key: k", own, "ci:s3cret [12345678] [k]"},
		{own, "X-Key: k\nx-scope-orgid: shop\n", own, "ci:s3cret [shop] [k]"},
		{own, "X-Key: k", other, ": [12345678] []"},
		{redirect.URL, "X-Key: k", redirect.URL, ": [] []"},
	} {
		t.Setenv("PROMETHEUS_URL", c.worker)
		t.Setenv("PROMETHEUS_HEADERS", c.headers)
		r := takeSample(t, Options{}, "prometheus", "up", map[string]any{"prometheus": c.server, "prometheusHeaders": tenant})
		if r.Outcome != events.Succeeded {
			t.Fatal(r.Error)
		}
		if got := <-received; got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
	checkResult(t, takeSample(t, Options{}, "prometheus", "up", map[string]any{"prometheusHeaders": "shop"}), 0, nil, "must map header names")
	t.Setenv("PROMETHEUS_HEADERS", "shop")
	checkResult(t, takeSample(t, Options{}, "prometheus", "up", nil), 0, nil, "one header on each line")
}

func TestSample_LogsTheQueryWithoutSecrets(t *testing.T) {
	server := strings.Replace(serve(t, func(*http.Request) string { return scalarOne }), "//", "//ci:s3cret@", 1)
	for provider, query := range map[string]string{"prometheus": `up{commit="${{ artifact.commit }}"}`, "http": server + "/?api_key=s3cret&commit=${{ artifact.commit }}#/data/result/1"} {
		job := workertest.New(t, map[string]any{"query": map[string]any{provider: query}, "version": map[string]any{"commit": "new1"}})
		job.Environment = &events.TaskEnvironment{Config: map[string]any{"prometheus": server + "?token=s3cret"}}
		var log strings.Builder
		job.Note = &log
		checkResult(t, New(Options{}).Do(t.Context(), job), 1, nil, "")
		if !strings.Contains(log.String(), "new1") || strings.Contains(log.String(), "s3cret") {
			t.Errorf("%s logged %s", provider, &log)
		}
	}
}

func TestPrometheus_SameCommitNeedsTheRun(t *testing.T) {
	server := serve(t, func(*http.Request) string { return scalarOne })
	take := func(query string) events.Result {
		job := workertest.New(t, map[string]any{"query": map[string]any{"prometheus": query},
			"version": map[string]any{"commit": "c", "branch": "main", keyRun: "r2"}, "baseline": map[string]any{"commit": "c", "branch": "main", keyRun: "r1"}})
		job.Environment = &events.TaskEnvironment{Config: map[string]any{"prometheus": server}}
		return New(Options{}).Do(t.Context(), job)
	}
	checkResult(t, take(`up{commit="${{ artifact.commit }}"}`), 0, nil, `add run="${{ deployment.run }}"`)
	checkResult(t, take(`up{commit="${{ artifact.commit }}",run="${{ deployment.run }}"}`), 1, 1.0, "")
	checkResult(t, take(`up{branch="${{ artifact.branch }}"}`), 1, nil, "")
}
