package integration_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy/local"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// canaryDefinitions defines a canary deployment whose error rate is analyzed from
// the first request.
const canaryDefinitions = `
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {target: {local: {health: tcp, bake: 10ms, healthTimeout: 20s}}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop}
spec:
  inputs: {repository: {type: string}, commit: {type: string}}
  initial: build
  states:
    build:
      task: build
      with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}', command: [sh, build.sh], artifact: app}
      next: production
      onFail: stopped
    production:
      deploy:
        environment: production
        strategy: canary
        artifact: '${{ build.digest }}'
        with: {env: {PENSTOCK_TEST_ROLE: shop}}
        steps: [{weight: 50}, {pause: 5s}, {weight: 100}]
        analysis:
          - {name: errors, query: {router: errors}, every: 1s, pass: value < 0.05, inconclusive: 100, watch: true}
      next: done
      onFail: stopped
    done: {final: succeeded, message: 'at ${{ production.url }}'}
    stopped: {final: failed, message: '${{ run.error.message }}'}
`

// shopProcess is a test application. In mode "flaky", every tenth request fails. In
// mode "mortal", it exits after three seconds.
func shopProcess([]byte) error {
	mode := os.Getenv("PENSTOCK_TEST_MODE")
	var n atomic.Int64
	if mode == "mortal" {
		time.AfterFunc(3*time.Second, func() { os.Exit(7) })
	}
	return http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if n.Add(1)%10 == 0 && mode == "flaky" {
			http.Error(w, "no stock", http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, "a shop")
	}))
}

func TestCanary_RollsBackBadVersionAndReportsImpact(t *testing.T) {
	t.Parallel()
	skipUnlessLong(t)
	self, err := os.Executable()
	requireNoError(t, err)
	repo := workertest.NewRepo(t)
	d := newShellEnv(t, canaryDefinitions)
	t.Cleanup(func() {
		for _, dir := range local.Dirs(filepath.Join(d.dir, "data", "targets")) {
			requireNoError(t, local.Down(context.Background(), dir))
		}
	})
	d.startScript("penstock worker --work-dir work 2> worker.log")
	release := func(mode string) string {
		commit := repo.Commit(mode, map[string]string{"build.sh": "printf '#!/bin/sh\\nPENSTOCK_TEST_MODE=" + mode + " exec " + self + "\\n' > app; chmod +x app"})
		return d.runScript("penstock run shop --wait --input repository=" + repo.Dir + " --input commit=" + commit + " || true")
	}
	url := regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(release("good"))
	users, leave := context.WithCancel(t.Context())
	defer leave()
	for range 4 {
		go func() {
			for ; users.Err() == nil; time.Sleep(5 * time.Millisecond) { // limits the request rate
				if resp, err := http.Get(url); err == nil {
					resp.Body.Close()
				}
			}
		}()
	}
	reached := regexp.MustCompile(`[1-9]\d* of \d+ requests to the new version failed|served \d+ requests, of which [1-9]\d* failed`)
	// A sample may see the requests that an exit cuts off before the exit is reported.
	for mode, why := range map[string]string{"flaky": "metric errors", "mortal": "exit status 7|metric errors"} {
		if out := release(mode); !regexp.MustCompile(why).MatchString(out) || !reached.MatchString(out) {
			t.Errorf("a %s version:\n%s", mode, out)
		}
	}
	if out := release("better"); !strings.Contains(out, "Run succeeded") {
		t.Errorf("a good version after the bad ones:\n%s", out)
	}
}
