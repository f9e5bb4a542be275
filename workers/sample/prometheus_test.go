package sample

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// startPrometheus starts a real server that scrapes the applications and
// returns its URL.
func startPrometheus(t *testing.T, applications ...string) string {
	t.Helper()
	program, err := exec.LookPath("prometheus")
	if err != nil {
		if slices.Contains(strings.Split(os.Getenv("PENSTOCK_REQUIRE"), ","), "prometheus") {
			t.Fatalf("prometheus is required by PENSTOCK_REQUIRE: %v", err)
		}
		t.Skipf("needs prometheus: %v", err)
	}
	dir := t.TempDir()
	config := filepath.Join(dir, "prometheus.yml")
	if err := os.WriteFile(config, fmt.Appendf(nil, `global: {scrape_interval: 200ms}
scrape_configs: [{job_name: shop, static_configs: [{targets: ['%s']}]}]
`, strings.Join(applications, "', '")), 0o600); err != nil {
		t.Fatal(err)
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := free.Addr().String()
	free.Close()
	var log bytes.Buffer
	ctx, cancel := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, program, "--config.file="+config, "--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+address)
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		cmd.Wait()
		if t.Failed() {
			t.Logf("prometheus said:\n%s", log.Bytes())
		}
	})
	return "http://" + address
}

// A canary with more errors than the old version is identified by the commit
// label on the application's metrics.
func TestARealPrometheusTellsVersionsApart(t *testing.T) {
	t.Parallel() // the first scrape takes a few seconds
	application := func(commit string, failed int) string {
		return strings.TrimPrefix(serve(t, func(*http.Request) string {
			return fmt.Sprintf(`http_requests_total{commit="%s",code="200"} %d`+"\n"+`http_requests_total{commit="%[1]s",code="500"} %[3]d`+"\n", commit, 100-failed, failed)
		}), "http://")
	}
	config := map[string]any{"prometheus": startPrometheus(t, application("new1", 25), application("old1", 5))}
	const share = `(sum(http_requests_total{commit="${{ artifact.commit }}",code=~"5.."}) or vector(0)) / sum(http_requests_total{commit="${{ artifact.commit }}"})`
	var r events.Result
	for until := time.Now().Add(time.Minute); r.Outputs["baseline"] == nil && time.Now().Before(until); time.Sleep(50 * time.Millisecond) {
		r = takeSample(t, Options{}, "prometheus", share, config) // repeat until Prometheus has scraped both versions
	}
	checkResult(t, r, 0.25, 0.05, "")
	checkResult(t, takeSample(t, Options{}, "prometheus", `http_requests_total`, config), 0, nil, "sum(…)")
	checkResult(t, takeSample(t, Options{}, "prometheus", `http_requests_total{commit="none"}`, config), 0, nil, "no Prometheus series matches")
	checkResult(t, takeSample(t, Options{}, "prometheus", `sum(`, config), 0, nil, "rejected the query")
	checkResult(t, takeSample(t, Options{}, "prometheus", `http_requests_total[5m]`, config), 0, nil, "rate(…)")
	checkResult(t, takeSample(t, Options{}, "prometheus", `vector(0) / 0`, config), 0, nil, "nothing to count")
}
