package service_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/running"
)

// BenchmarkList lists runs of an installation with 10,000 of them, all of which
// wait for an approval by two of 40 people under three rules of production.
func BenchmarkList(b *testing.B) {
	const runs, atOnce = 10_000, 64
	dir := b.TempDir()
	running.Engine(b, engine.Options{Dir: dir, Owned: true, Listen: "127.0.0.1:0", HTTP: "none", Sync: "lazy"})
	cred, err := bus.ReadCredential(filepath.Join(dir, engine.AdminFile))
	if err != nil {
		b.Fatal(err)
	}
	conn, err := bus.Connect(b.Context(), cred)
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	people := make([]string, 40)
	for i := range people {
		people[i] = fmt.Sprint("user", i)
	}
	text := strings.ReplaceAll(listBenchmarkYAML, "PEOPLE", strings.Join(people, ", "))
	if _, err := conn.Request(b.Context(), events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: text}}}, nil); err != nil {
		b.Fatal(err)
	}
	var starting sync.WaitGroup
	for first := range atOnce {
		starting.Go(func() {
			for i := first; i < runs; i += atOnce {
				start := events.StartRun{ID: fmt.Sprint(i), Workflow: "release", Inputs: map[string]any{"commit": fmt.Sprint(i)}}
				if _, err := conn.Request(b.Context(), events.VerbStart, start, nil); err != nil {
					b.Error(err)
				}
			}
		})
	}
	starting.Wait()
	for b.Loop() {
		var list events.RunList
		if _, err := conn.Request(b.Context(), events.VerbList, events.ListRuns{}, &list); err != nil {
			b.Fatal(err)
		}
		if len(list.Runs) != 50 || list.Runs[0].Doing != events.DoingPeople {
			b.Fatalf("%d runs: %+v", len(list.Runs), list.Runs)
		}
	}
}

const listBenchmarkYAML = `apiVersion: penstock/v1
kind: TaskKind
metadata: {name: migrate}
spec: {runs: once}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {commit: {type: string}}
  initial: approve
  states:
    approve: {approval: {environments: [production], quorum: [{role: managers, count: 2}], exclude: [starter], expires: 24h}, next: production, onFail: stopped}
    production: {task: migrate, environment: production, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  require:
    - {name: four eyes, expression: 'approvals.exists(a, a.user != run.requestedBy)'}
    - {name: two, expression: 'size(approvals) >= 2'}
    - {name: a starter, expression: 'run.requestedBy != ""'}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: roles}
spec:
  roles: {managers: {users: [PEOPLE]}}
  permissions: [{roles: [managers], allow: [run.approve, run.read]}]
`
