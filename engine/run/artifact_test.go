package run_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const configArtifactWorkflow = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: put
  states:
    put:
      deploy: {environment: shelf, strategy: recreate, artifact: '${{ env.config.image }}'}
      retry: {attempts: 3, backoff: 1s}
      next: done
      onFail: broken
    done: {final: succeeded}
    broken: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: shelf}
spec: {target: {local: {}}, config: {image: 'sha256:aa'}}
`

func TestDeploy_RetryKeepsOriginalArtifact(t *testing.T) {
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(configArtifactWorkflow)}), "w")
	w.startRun("marta", nil)
	w.grantLock("shelf", 1)
	fails := events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "busy", Message: "later", Retryable: true}}
	w.startAttempt(w.published[0].ID, "w1")
	w.activateCatalog(loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(strings.Replace(configArtifactWorkflow, "sha256:aa", "sha256:bb", 1))}))
	w.reportResult(w.published[0].ID, "w1", fails)
	w.clock = w.state.NextDeadline()
	w.applyInput(record.Input{ID: "timer", Kind: record.InTimer, By: "engine"})
	if len(w.published) != 2 {
		t.Fatalf("%d attempts were published", len(w.published))
	}
	if got := w.published[1].With["artifact"]; got != "sha256:aa" {
		t.Errorf("the second attempt puts %v there, and nobody was asked about that", got)
	}
}

const buildAndPromoteWorkflow = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  inputs: {digest: {type: string}}
  initial: build
  states:
    build: {task: build, with: {repository: shop, commit: c1}, outputs: {digest: string}, next: staging}
    staging: {deploy: {environment: staging, strategy: recreate, artifact: '${{ inputs.digest }}'}, next: production}
    production: {deploy: {environment: production, strategy: recreate, artifact: '${{ inputs.digest }}'}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  promotesFrom: staging
  require: [{name: main, expression: artifact.branch == "main"}]
`

func TestRules_UnbuiltArtifactHasNoTrustedSource(t *testing.T) {
	for digest, in := range map[string]bool{"sha256:a1": true, "sha256:a2": false, "registry.acme.example/shop@sha256:a1": true, "registry.acme.example/shop@sha256:a2": false} {
		w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(buildAndPromoteWorkflow)}), "w")
		w.startRun("marta", record.Values{"digest": digest})
		w.startAttempt(w.published[0].ID, "w1")
		w.reportResult(w.published[0].ID, "w1", events.Result{Outcome: events.Succeeded, Outputs: record.Values{"digest": "sha256:a1"},
			Facts: map[string]any{"commit": "c1", "branch": "main", "tag": ""}})
		w.grantLock("staging", 1)
		w.startAttempt(w.published[1].ID, "w1")
		w.reportResult(w.published[1].ID, "w1", events.Result{Outcome: events.Succeeded, Outputs: record.Values{"artifact": digest, "url": "", "previous": "", "instances": int64(1), "durationMs": int64(1)}})
		var told record.Source
		asked := false
		for _, m := range w.state.Outbox {
			if m.Input.Release != nil {
				told = m.Input.Release.Deployed.Source
			}
			asked = asked || m.ID == "production" && m.Input.Kind == record.InEnvRequest
		}
		if told.Commit != "c1" || told.Located != in || asked != in {
			t.Errorf("%s: staging is told %+v; production asked for its lock: %v, want %v", digest, told, asked, in)
		}
	}
}
