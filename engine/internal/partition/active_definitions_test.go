package partition_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

const blockedDefinitions = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: asks}
spec:
  initial: approve
  states:
    approve: {approval: {environments: [shut], expires: 24h}, next: done, onReject: stopped, onExpire: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: shut}
spec: {require: [{name: never, expression: 'artifact.digest == "x"'}]}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: enters}
spec:
  initial: work
  states:
    work: {task: noop, environment: frozen, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: frozen}
spec: {windows: {freeze: [{from: '2020-01-01', to: '2099-01-01'}]}}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: noop}
spec: {runs: repeatable, outputs: {n: int}}
`

// If an engine stops after definitions change but before it wakes the affected
// aggregates, the next owner wakes them.
func TestTakeoverWakesRunsUnblockedByNewDefinitions(t *testing.T) {
	m, c := memory.New(), &flakyCatalogs{}
	c.pinned.Store(compile(t, blockedDefinitions))
	c.current.Store(c.pinned.Load())
	f := startOwnerOn(t, m.Open(), c, nil)
	f.startRun(t, "r1", "asks")
	f.startRun(t, "r2", "enters")
	f.out.waitFor(t, "the run stands at the environment", func() bool {
		state, _, err := f.State(t.Context(), record.Environment, "frozen")
		e, _ := state.(*env.Environment)
		return err == nil && e != nil && e.Waited()
	})
	if s := f.runState(t, "r1"); s.Status() != run.StatusWaiting {
		t.Fatalf("r1 is %s", s.Status())
	}
	f.Close(t.Context())

	c.current.Store(compile(t, strings.NewReplacer(`artifact.digest == "x"`, "true", "2099-01-01", "2021-01-01").Replace(blockedDefinitions)))
	f = startOwnerOn(t, m.Open(), c, nil)
	f.waitForOutcome(t, "r1", events.Succeeded)
	task := f.waitForTask(t, "r2", 1)
	f.startAttempt(t, task, "w")
	f.finishAttempt(t, task, "w")
	f.waitForOutcome(t, "r2", events.Succeeded)
}
