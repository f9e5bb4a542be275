package service

import (
	"context"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// stoppedClock is an Owner that only tells the time.
type stoppedClock struct{ Owner }

func (stoppedClock) Now() int64 { return 0 }

// A run starts its child with a message, so it knows the child's ID before the child
// exists.
func TestCompleteWaitReasons_WaitsForChildRun(t *testing.T) {
	s := &Service{o: Options{Owner: stoppedClock{}, Index: index.New(), TimersHeld: func(string) string { return "" }}}
	child := events.WaitReason{What: events.WaitChild, Run: "inner", Next: []string{"penstock why inner"}}

	outer := &run.State{ID: "outer"}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	waiting := []events.WaitReason{child}
	if s.completeWaitReasons(over, nil, run.Definitions{}, outer, waiting); waiting[0].Code != events.WaitCodeStarting || waiting[0].Next != nil {
		t.Errorf("before the child has begun: %+v", waiting[0])
	}

	go s.o.Index.Observe(partition.Entry{Aggregate: record.Run, ID: "inner", V: 1})
	waiting = []events.WaitReason{child}
	if s.completeWaitReasons(t.Context(), nil, run.Definitions{}, outer, waiting); !s.o.Index.Has("inner") || waiting[0].Summary != "Waiting for run inner" || len(waiting[0].Next) != 1 {
		t.Errorf("when it begins: %+v", waiting[0])
	}
}

func TestAddUnservedWarning(t *testing.T) {
	set, problems := parse.Files([]parse.File{{Name: "d.yaml", Content: []byte(`apiVersion: penstock/v1
kind: Environment
metadata: {name: far}
spec: {target: {kubernetes: {}}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: ship
  states:
    ship: {deploy: {environment: far, strategy: recreate, artifact: 'sha256:aa'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`)}})
	d := run.Definitions{Now: set.Catalog(), Workflow: set.Catalog().Workflows["w"]}
	if d.Workflow == nil {
		t.Fatal(problems)
	}
	s := &Service{workers: newWorkerRegistry()}
	said := func() string {
		var w events.WaitReason
		s.addUnservedWarning(d, &run.State{}, &w)
		return strings.Join(w.Notes, "; ")
	}
	hello := func(target string) {
		s.workers.recordHello(events.DefaultPool, events.Hello{Worker: target, Kinds: []string{"deploy"}, TargetKinds: []string{target}})
	}
	hello("local")
	if got := said(); got != "" {
		t.Errorf("before all workers could say hello: %s", got)
	}
	s.workers.startedAt = s.workers.startedAt.Add(-workerTimeout)
	if got := said(); !strings.Contains(got, "no live worker deploys to targets of kind kubernetes") {
		t.Errorf("with a worker of another target: %q", got)
	}
	hello("kubernetes")
	if got := said(); got != "" {
		t.Errorf("with a worker of the target: %s", got)
	}
}
