package integration_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy/docker"
	"github.com/penstock-cd/penstock/workers/deploy/local"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// discoveryDefinitions defines a canary that fails only once Prometheus reports a
// version one higher than the baseline's. It has the same artifact as release 1. Release 3
// has another, and is undone.
const discoveryDefinitions = `
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  config: {prometheus: 'http://%[1]s'}
  target: {%[2]s: {instances: 2, health: tcp, bake: 10ms, healthTimeout: 1m, workers: {jobs: {args: [work]}}}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: queue}
spec: {target: {local: {args: [work], healthCommand: ['true'], bake: 10ms, healthTimeout: 1m}}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release-1}
spec:
  inputs: {repository: {type: string}, commit: {type: string}}
  initial: build
  states:
    build:
      task: build
      with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}', command: [cp, '%[3]s', app], artifact: app}
      next: first
    first: {deploy: {environment: production, strategy: recreate, artifact: '${{ build.digest }}', with: {env: {VERSION: '1'}}}, next: queue}
    queue: {deploy: {environment: queue, strategy: recreate, artifact: '${{ build.digest }}'}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release-2}
spec:
  inputs: {repository: {type: string}, commit: {type: string}}
  initial: build
  states:
    build:
      task: build
      with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}', command: [cp, '%[3]s', app], artifact: app}
      next: canary
    canary:
      deploy:
        environment: production
        strategy: canary
        artifact: '${{ build.digest }}'
        with: {env: {VERSION: '2'}}
        steps: [{weight: 50}, {pause: 1h}, {weight: 100}]
        analysis:
          - name: version
            query: {prometheus: 'max(shop_version{environment="${{ env.name }}",digest="${{ artifact.digest }}",commit="${{ artifact.commit }}",run="${{ deployment.run }}"})'}
            every: 1s
            pass: value != baseline + 1.0
            inconclusive: 1000
            watch: true
      next: done
      onFail: stopped
    done: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release-3}
spec:
  inputs: {repository: {type: string}, commit: {type: string}}
  initial: build
  states:
    build:
      task: build
      with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}', command: [sh, -c, 'cp %[3]s app; echo >> app'], artifact: app}
      next: production
    production: {deploy: {environment: production, strategy: recreate, artifact: '${{ build.digest }}'}, next: undo}
    undo: {compensate: [production], next: done}
    done: {final: succeeded}
`

// Prometheus finds the live instances and a canary of the same artifact, and a query
// distinguishes them.
func TestDiscovery_PrometheusDistinguishesVersions(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	for _, target := range []string{"local", "docker"} {
		t.Run(target, func(t *testing.T) {
			if target == "docker" {
				dockerClient(t)
			}
			app, err := buildStatic("./integration/testdata/metricsapp")
			requireNoError(t, err)
			address, repo := freeAddress(t), workertest.NewRepo(t)
			d := newShellEnv(t, fmt.Sprintf(discoveryDefinitions, address, target, app))
			admin := d.credential(filepath.Join("data", engine.AdminFile))
			p := startPrometheusWith(t, address, fmt.Sprintf(`scrape_configs:
  - job_name: applications
    scrape_interval: 1s
    http_sd_configs: [{url: '%s/v1/instances', refresh_interval: 5s, authorization: {type: Bearer, credentials: '%s'}}]
`, admin.HTTP, admin.Token))
			d.removeTargetsAtEnd(target == "docker")
			d.startScript("penstock worker --work-dir work 2> worker.log")
			release := func(version string) (run events.RunView, commit string) {
				commit = repo.Commit(version, map[string]string{"version": version})
				_, err := d.conn.Request(t.Context(), events.VerbStart, events.StartRun{ID: version, Workflow: "release-" + version,
					Inputs: map[string]any{"repository": repo.Dir, "commit": commit}}, &run)
				requireNoError(t, err)
				for until := time.Now().Add(5 * time.Minute); run.Status != "done"; time.Sleep(100 * time.Millisecond) {
					if time.Now().After(until) {
						t.Fatalf("release %s did not finish:\n%s", version, d.runScript("penstock why "+run.ID))
					}
					_, err := d.conn.Request(t.Context(), events.VerbGet, events.GetRun{Run: run.ID}, &run)
					requireNoError(t, err)
				}
				return run, commit
			}

			first, firstCommit := release("1")
			if first.Outcome != events.Succeeded {
				t.Fatalf("first release: %+v", first)
			}
			second, secondCommit := release("2")
			if !strings.Contains(second.Message, "metric version") || !strings.Contains(second.Message, "failed") {
				t.Fatalf("the query did not distinguish the versions: %s", second.Message)
			}
			for query, want := range map[string]int{
				fmt.Sprintf(`max(max_over_time(shop_version{run=%q,commit=%q}[1h])) == 2`, second.ID, secondCommit): 1,
				fmt.Sprintf(`shop_version{run=%q,commit=%q,host!=""} == 1`, first.ID, firstCommit):                  2,
			} {
				eventually(t, query, func() (bool, error) {
					found, err := p.query(query)
					return len(found) == want, err
				})
			}

			get := func(query, token string) (status int, list []events.ScrapeTarget) {
				req, err := http.NewRequest(http.MethodGet, admin.HTTP+"/v1/instances"+query, nil)
				requireNoError(t, err)
				req.Header.Set("Authorization", "Bearer "+token)
				resp, err := http.DefaultClient.Do(req)
				requireNoError(t, err)
				defer resp.Body.Close()
				if resp.StatusCode == http.StatusOK {
					requireNoError(t, json.NewDecoder(resp.Body).Decode(&list))
				}
				return resp.StatusCode, list
			}
			if third, _ := release("3"); third.Outcome != events.Succeeded {
				t.Fatalf("third release: %+v", third)
			}
			eventually(t, "only the restored instances with a port are listed", func() (bool, error) {
				_, list := get("", admin.Token)
				return len(list) == 2 && list[0].Labels["run"] == first.ID && list[1].Labels["commit"] == firstCommit, nil
			})
			if status, list := get("?environment=queue", admin.Token); status != http.StatusOK || list == nil || len(list) > 0 {
				t.Errorf("environment without a port: status %d, %v", status, list)
			}
			if status, _ := get("?environment=prod", admin.Token); status != http.StatusNotFound {
				t.Errorf("unknown environment: status %d", status)
			}
			if status, _ := get("", ""); status != http.StatusUnauthorized {
				t.Errorf("without a token: status %d", status)
			}
		})
	}
}

// removeTargetsAtEnd stops the processes and containers that the test deploys.
func (d *shellEnv) removeTargetsAtEnd(usesDocker bool) {
	var server events.ServerInfo
	_, err := d.conn.Request(d.t.Context(), events.VerbServer, nil, &server)
	requireNoError(d.t, err)
	d.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
		defer cancel()
		for _, dir := range local.Dirs(filepath.Join(d.dir, "data", "targets")) {
			requireNoError(d.t, local.Down(ctx, dir))
		}
		if usesDocker {
			driver := docker.New(docker.Options{})
			driver.Greet(server)
			requireNoError(d.t, driver.Down(ctx))
		}
	})
}
