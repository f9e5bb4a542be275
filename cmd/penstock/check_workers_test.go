package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestCheck_WarnsAboutMissingWorkers(t *testing.T) {
	f := newFakeEngine(t)
	file := filepath.Join(f.dir, "w.yaml")
	text := `apiVersion: penstock/v1
kind: Environment
metadata: {name: far}
spec: {target: {kubernetes: {}}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: look
  states:
    look: {task: command, pool: lab, with: {run: [ls]}, next: ship, onFail: stopped}
    ship: {deploy: {environment: far, strategy: recreate, artifact: 'sha256:aa'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	worker := events.WorkerInfo{Pool: "default", Hello: events.Hello{Kinds: []string{"command", "deploy"}, TargetKinds: []string{"local"}}}
	f.stubResults(events.VerbServer, events.ServerInfo{Workers: []events.WorkerInfo{worker}})
	got := runCLI(t, "check", file, "--workers")
	for _, want := range []string{"look would wait or fail: no live worker runs tasks of kind command in pool lab", "ship would wait or fail: no live worker deploys to targets of kind kubernetes in pool default"} {
		if got.code != 0 || !strings.Contains(got.out, want) {
			t.Errorf("exit %d, want %q in\n%s%s", got.code, want, got.out, got.stderr)
		}
	}
	if got := runCLI(t, "check", file); strings.Contains(got.out, "no live worker") {
		t.Errorf("without --workers:\n%s", got.out)
	}
}
