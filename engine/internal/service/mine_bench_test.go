package service_test

import (
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/running"
)

// BenchmarkMine lists a user's pending approvals among 10,000 runs, of which 500
// wait for approval: all of them for jonas, and the oldest one for marta.
func BenchmarkMine(b *testing.B) {
	const runs, waiting, atOnce = 10_000, 500, 64
	dir := b.TempDir()
	running.Engine(b, engine.Options{Dir: dir, Owned: true, Listen: "127.0.0.1:0", HTTP: "none", Sync: "lazy"})
	cred, err := bus.ReadCredential(filepath.Join(dir, engine.AdminFile))
	if err != nil {
		b.Fatal(err)
	}
	admin, err := bus.Connect(b.Context(), cred)
	if err != nil {
		b.Fatal(err)
	}
	defer admin.Close()
	ask := func(conn *bus.Conn, verb string, req, out any) {
		if _, err := conn.Request(b.Context(), verb, req, out); err != nil {
			b.Error(err)
		}
	}
	ask(admin, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: mineBenchmarkYAML}}}, nil)
	start := func(workflow string, n int) {
		var starting sync.WaitGroup
		for first := range atOnce {
			starting.Go(func() {
				for i := first; i < n; i += atOnce {
					ask(admin, events.VerbStart, events.StartRun{ID: fmt.Sprint(i), Workflow: workflow}, nil)
				}
			})
		}
		starting.Wait()
	}
	start("for-marta", 1)
	start("for-jonas", waiting-1)
	start("ends", runs-waiting)
	for name, want := range map[string]int{"marta": 1, "jonas": waiting} {
		var c bus.Credential
		ask(admin, events.VerbAuthAdd, events.AddPrincipal{Kind: "user", Name: name}, &c)
		conn, err := bus.Connect(b.Context(), &c)
		if err != nil {
			b.Fatal(err)
		}
		defer conn.Close()
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				var list events.RunList
				if ask(conn, events.VerbList, events.ListRuns{Mine: true, Limit: 1000}, &list); len(list.Runs) != want || list.Next != "" {
					b.Fatalf("%d runs, next %q", len(list.Runs), list.Next)
				}
			}
		})
	}
}

const mineBenchmarkYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: for-marta}
spec:
  initial: ask
  states:
    ask: {approval: {quorum: [{role: managers, count: 1}], expires: 1h}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: for-jonas}
spec:
  initial: ask
  states:
    ask: {approval: {quorum: [{role: owners, count: 1}], expires: 1h}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: ends}
spec:
  initial: ask
  states:
    ask: {approval: {quorum: [{role: managers, count: 1}], auto: 'true', expires: 1h}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: roles}
spec:
  roles: {managers: {users: [marta, jonas]}, owners: {users: [jonas]}}
  permissions: [{roles: [managers, owners], allow: [run.approve, run.read]}]
`
