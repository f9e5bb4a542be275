package integration_test

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/workers/workertest"
)

const comparisonEnvironment = `
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  config: {prometheus: 'http://%s'}
  target: {local: {health: tcp, bake: 10ms, healthTimeout: 1m, drain: 1s}}
`

// comparisonWorkflow takes its name, the application, the strategy and the metrics.
const comparisonWorkflow = `---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: %s}
spec:
  inputs: {repository: {type: string}, commit: {type: string}, mode: {type: string}}
  initial: build
  states:
    build:
      task: build
      with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}', command: [cp, '%s', app], artifact: app}
      next: production
    production:
      deploy: {environment: production, artifact: '${{ build.digest }}', with: {env: {MODE: '${{ inputs.mode }}'}}, %s}
      next: done
      onInconclusive: undo
      onFail: stopped
    undo: {compensate: [production], next: inconclusive, onFail: stopped}
    done: {final: succeeded, message: 'at ${{ production.url }}'}
    inconclusive: {final: failed, message: try again}
    stopped: {final: failed}
`

// Every version is the same artifact with another setting, so the metrics must also
// tell deployments apart.
func TestComparison_UnderLoad(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	const settings, run = "every: 2s, warmup: 4s, minRequests: 20, inconclusive: 1000", `run="${{ deployment.run }}"`
	for provider, queries := range map[string][2]string{
		"router":     {"query: {router: errors}", "query: {router: latency}"},
		"prometheus": {`query: {prometheus: 'requests_total{` + run + `,code="500"}'}, total: 'requests_total{` + run + `}'`, `query: {prometheus: 'seconds_bucket{` + run + `}'}`},
	} {
		t.Run(provider, func(t *testing.T) {
			t.Parallel()
			app, err := buildStatic("./integration/testdata/canaryapp")
			requireNoError(t, err)
			canary := func(name, length string) string {
				return fmt.Sprintf(comparisonWorkflow, name, app, fmt.Sprintf("strategy: canary, steps: [{weight: 50}, {analyze: %s}, {weight: 100}], "+
					"analysis: [{name: errors, compare: errors, %s, %s}, {name: latency, compare: latency, %[2]s, %[4]s}]", length, settings, queries[0], queries[1]))
			}
			address, repo := freeAddress(t), workertest.NewRepo(t)
			d := newShellEnv(t, fmt.Sprintf(comparisonEnvironment, address)+fmt.Sprintf(comparisonWorkflow, "first", app, "strategy: recreate")+canary("short", "25s")+canary("long", "3m"))
			if provider == "prometheus" {
				admin := d.credential(filepath.Join("data", engine.AdminFile))
				startPrometheusWith(t, address, fmt.Sprintf(`scrape_configs:
  - job_name: applications
    scrape_interval: 1s
    http_sd_configs: [{url: '%s/v1/instances', refresh_interval: 2s, authorization: {type: Bearer, credentials: '%s'}}]
`, admin.HTTP, admin.Token))
			}
			d.removeTargetsAtEnd(false)
			d.startScript("penstock worker --work-dir work 2> worker.log")
			commit := repo.Commit("first", map[string]string{"README": "shop"})
			release := func(workflow, mode string) string {
				ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
				defer cancel()
				out, err := d.command(ctx, fmt.Sprintf("penstock run %s --wait --input repository=%s --input commit=%s --input mode=%s || true", workflow, repo.Dir, commit, mode)).CombinedOutput()
				if err != nil {
					t.Fatalf("%v: %s", err, out)
				}
				return string(out)
			}
			sendImpatientRequests(t, regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(release("first", "healthy")))

			for mode, verdict := range map[string]string{"erroring": `% errors against`, "slow": `latency of \S+ against`, "hanging": `(% errors|latency of \S+) against`} {
				if out := release("long", mode); !regexp.MustCompile(`rolled back at step 2 .*` + verdict + ` \S+ for the old version \(`).MatchString(out) {
					t.Errorf("a version that is %s:\n%s", mode, out)
				}
			}
			out := release("short", "identical")
			for try := 0; try < 4 && strings.Contains(out, "try again"); try++ { // an overloaded machine can leave too few samples
				out = release("short", "identical")
			}
			if !strings.Contains(out, "Run succeeded") {
				t.Errorf("an identical version:\n%s", out)
			}
			d.runScript("penstock audit verify --all --timeout 1m") // fails unless every decision replays
		})
	}
}

// sendImpatientRequests sends up to 40 requests per second until the test ends. Each
// client gives up after four seconds.
func sendImpatientRequests(t *testing.T, url string) {
	ctx, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	t.Cleanup(func() { stop(); clients.Wait() })
	client, ticks := &http.Client{Timeout: 4 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 50}}, time.Tick(25*time.Millisecond)
	for range 50 {
		clients.Go(func() {
			for ; ctx.Err() == nil; <-ticks {
				if resp, err := client.Get(url); err == nil {
					resp.Body.Close()
				}
			}
		})
	}
}
