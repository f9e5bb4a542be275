package partition_test

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

const flowDefinitions = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: ears}
spec:
  initial: ready
  states:
    ready:
      wait: {event: com.acme.ready.*, when: event.data.version > 3}
      events: [{event: com.acme.stop, to: stopped}]
      next: done
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: parent}
spec:
  initial: piece
  states:
    piece:
      workflow: {name: piece}
      transitions: [{when: outcome == "succeeded" && piece.n == 1, to: done}, {to: stopped}]
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: piece}
spec:
  outputs: {n: {type: int, value: '${{ work.n }}'}}
  initial: work
  states:
    work: {task: noop, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: alone}
spec:
  concurrency: {key: train}
  initial: work
  states:
    work: {task: noop, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: minutely}
spec:
  triggers: [{schedule: {cron: '* * * * *'}}]
  initial: nap
  states:
    nap: {wait: {for: 1ms}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: teller}
spec:
  initial: tell
  states:
    tell: {emit: {type: com.acme.told, data: {n: '${{ 6 * 7 }}'}}, next: answer}
    answer: {wait: {event: com.acme.answer, when: event.data.n == 43}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: listener}
spec:
  inputs: {n: {type: int}}
  triggers: [{event: com.acme.told, when: event.source.startsWith("/penstock/workflow/teller/"), inputs: {n: '${{ event.data.n }}'}}]
  initial: answer
  states:
    answer: {emit: {type: com.acme.answer, data: {n: '${{ inputs.n + 1 }}'}}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: echo}
spec:
  triggers: [{event: com.acme.echo}]
  initial: call
  states:
    call: {emit: {type: com.acme.echo}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: noop}
spec: {runs: repeatable, outputs: {n: int}}
`

func startWithFlowDefinitions(t *testing.T, m *memory.Store, instance string, wall func() time.Time) *fixture {
	t.Helper()
	index := index.New()
	f := startOwnerWith(t, partition.Options{Journal: m.Open(), Catalogs: staticCatalogs{compile(t, flowDefinitions)}, Instance: instance,
		Beat: 50 * time.Millisecond, BeatOut: time.Minute, Clock: partition.Clock{Wall: wall}, Index: fakeDeps{observe: index.Observe}})
	f.index = index
	return f
}

// sendEvent records an event and returns its stored state.
func (f *fixture) sendEvent(t *testing.T, id, typ, data string) *env.Event {
	t.Helper()
	raw, err := json.Marshal(events.Event{ID: id, Source: "git", Type: typ, Data: []byte(data)})
	if err != nil {
		t.Fatal(err)
	}
	if a := f.Do(t.Context(), record.Event, id, record.Input{ID: id, Kind: record.InEvent, By: "event:git", Event: raw,
		Listening: f.index.Listening(raw)}); a.Status != events.StatusApplied {
		t.Fatalf("event %s: %+v", id, a)
	}
	state, _, err := f.State(t.Context(), record.Event, id)
	if err != nil {
		t.Fatal(err)
	}
	return state.(*env.Event)
}

func TestEventIsDeliveredToListeningRuns(t *testing.T) {
	f := startWithFlowDefinitions(t, memory.New(), "e", nil)
	f.startRun(t, "r1", "ears")
	f.startRun(t, "r2", "ears")
	if e := f.sendEvent(t, "e0", "com.acme.other", `{}`); len(e.Reasons) != 1 || strings.Contains(e.Reasons[0], "told") {
		t.Errorf("nobody listens for it: %v", e.Reasons)
	}
	e := f.sendEvent(t, "e1", "com.acme.ready.v1", `{"version": 4}`)
	if !strings.Contains(strings.Join(e.Reasons, "\n"), "delivered to 2 runs listening for it: r1, r2") {
		t.Errorf("its record says %v", e.Reasons)
	}
	f.waitForOutcome(t, "r1", events.Succeeded)
	f.waitForOutcome(t, "r2", events.Succeeded)
	if e := f.sendEvent(t, "e2", "com.acme.stop", `{}`); strings.Contains(strings.Join(e.Reasons, "\n"), "told") {
		t.Errorf("runs that have ended are told: %v", e.Reasons)
	}
}

func TestRunListensForEventsAfterRestart(t *testing.T) {
	m := memory.New()
	f := startWithFlowDefinitions(t, m, "e", nil)
	f.startRun(t, "r1", "ears")
	f.Close(t.Context())
	g := startWithFlowDefinitions(t, m, "f", nil)
	g.sendEvent(t, "e1", "com.acme.stop", `{}`)
	g.waitForOutcome(t, "r1", events.Failed)
}

func TestChildRunReportsToParent(t *testing.T) {
	f := startWithFlowDefinitions(t, memory.New(), "e", nil)
	f.startRun(t, "r1", "parent")
	child := f.runState(t, "r1").Tasks[0].Child
	task := f.waitForTask(t, child, 1)
	if s := f.runState(t, child); s.RequestedBy != "admin" || s.Parent.Run != "r1" {
		t.Errorf("asked for by %s, for %+v", s.RequestedBy, s.Parent)
	}
	f.startAttempt(t, task, "w")
	f.finishAttempt(t, task, "w")
	f.waitForOutcome(t, "r1", events.Succeeded)
}

func TestCancelingParentCancelsChild(t *testing.T) {
	f := startWithFlowDefinitions(t, memory.New(), "e", nil)
	f.startRun(t, "r1", "parent")
	child := f.runState(t, "r1").Tasks[0].Child
	f.waitForTask(t, child, 1)
	f.Do(t.Context(), record.Run, "r1", record.Input{ID: "c", Kind: record.InCancel, By: "admin", Admin: true, Cancel: &events.CancelRun{ID: "c", Run: "r1"}})
	f.waitForOutcome(t, child, events.Cancelled)
	f.waitForOutcome(t, "r1", events.Cancelled)
}

func TestChildRunUsesParentDefinitions(t *testing.T) {
	c := &flakyCatalogs{}
	c.pinned.Store(compile(t, flowDefinitions))
	c.current.Store(compile(t, strings.ReplaceAll(flowDefinitions, "work.n }}", "work.n + 7 }}")))
	f := startOwnerOn(t, memory.New().Open(), c, nil)
	start := &record.Start{Run: "c1", Workflow: "piece", Catalog: c.pinned.Load().Digest, Parent: &record.Parent{Run: "r1", Path: "piece", Task: "t", RequestedBy: "ana"}}
	if a := f.Do(t.Context(), record.Run, "c1", record.Input{ID: "s", Kind: record.InStart, By: "run:r1", Start: start}); a.Status != events.StatusApplied {
		t.Fatalf("%+v", a)
	}
	task := f.waitForTask(t, "c1", 1)
	f.startAttempt(t, task, "w")
	f.finishAttempt(t, task, "w")
	f.waitForOutcome(t, "c1", events.Succeeded)
	if s := f.runState(t, "c1"); s.Catalog != c.pinned.Load().Digest || s.Outputs["n"] != int64(1) {
		t.Errorf("with definitions %s it gives %v", s.Catalog, s.Outputs)
	}
}

func TestRunsWithSameKeyAreSerialized(t *testing.T) {
	f := startWithFlowDefinitions(t, memory.New(), "e", nil)
	f.startRun(t, "r1", "alone")
	first := f.waitForTask(t, "r1", 1)
	f.startRun(t, "r2", "alone")
	f.out.waitFor(t, "r2 is in the queue", func() bool {
		state, _, err := f.State(t.Context(), record.Key, "train")
		k, _ := state.(*env.Key)
		return err == nil && k != nil && k.Place("r2") == 1
	})
	if s := f.runState(t, "r2"); len(s.Path) != 0 || s.Key.Grant != 0 {
		t.Errorf("the second one has begun: %+v", s.Path)
	}
	f.startAttempt(t, first, "w")
	f.finishAttempt(t, first, "w")
	second := f.waitForTask(t, "r2", 1)
	if s := f.runState(t, "r1"); !s.Done() {
		t.Error("the second one goes on before the first one has ended")
	}
	f.startAttempt(t, second, "w")
	f.finishAttempt(t, second, "w")
	f.waitForOutcome(t, "r2", events.Succeeded)
}

func TestScheduleFiresWhenDue(t *testing.T) {
	t.Parallel()
	begin := time.Now()
	minute := begin.Truncate(time.Minute).Add(time.Minute)
	ahead := minute.Add(-time.Second).Sub(begin) // shift the clock to one second before the next minute
	wall := func() time.Time { return time.Now().Add(ahead) }
	f := startWithFlowDefinitions(t, memory.New(), "e", wall)
	if a := f.Do(t.Context(), record.Schedule, "minutely/0", record.Input{ID: "set", Kind: record.InScheduleSet, By: "engine"}); a.Status != events.StatusApplied {
		t.Fatalf("%+v", a)
	}
	f.out.waitFor(t, "a run that was started by the clock ends", f.out.locked(func() bool { return slices.Contains(f.out.types, events.RunFinished) }))
	state, _, err := f.State(t.Context(), record.Schedule, "minutely/0")
	if err != nil {
		t.Fatal(err)
	}
	s := state.(*env.Schedule)
	if s.Last != minute.UnixMilli() || s.Next != minute.Add(time.Minute).UnixMilli() || len(s.Runs) != 1 {
		t.Fatalf("%+v", s)
	}
	if r := f.runState(t, s.Runs[0]); r.RequestedBy != "event:schedule:minutely/0" || r.Cause.Type != events.ScheduleFired {
		t.Errorf("asked for by %s, cause %+v", r.RequestedBy, r.Cause)
	}
}

// emittedEvent returns the stored state of the event that a workflow state emitted.
func (f *fixture) emittedEvent(t *testing.T, run, state string) *env.Event {
	t.Helper()
	var e *env.Event
	f.out.waitFor(t, "the event of "+run+" is recorded", func() bool {
		is, _, err := f.State(t.Context(), record.Event, record.Derive("emit", run, state, 1))
		e, _ = is.(*env.Event)
		return err == nil && e != nil
	})
	return e
}

// An engine dies before a run's event or the response to it is recorded. The next
// engine resends the event, and exactly one run starts.
func TestEmittedEventIsDeliveredOnceAfterCrash(t *testing.T) {
	for _, recorded := range []bool{false, true} {
		m, index := memory.New(), index.New()
		sends := func(f **fixture) func(context.Context, string, string, record.Input) events.Answer {
			return func(ctx context.Context, agg, id string, in record.Input) events.Answer {
				if in.Kind == record.InEvent {
					in.Listening = index.Listening(in.Event)
				}
				return (*f).Do(ctx, agg, id, in)
			}
		}
		var first, second *fixture
		ready, reached := make(chan struct{}), make(chan struct{}, 1)
		first = startOwnerWith(t, partition.Options{Journal: m.Open(), Catalogs: staticCatalogs{compile(t, flowDefinitions)}, Instance: "e", Index: fakeDeps{observe: index.Observe},
			Send: func(ctx context.Context, agg, id string, in record.Input) events.Answer {
				<-ready
				if recorded && agg == record.Event {
					sends(&first)(ctx, agg, id, in)
				}
				select {
				case reached <- struct{}{}:
				default:
				}
				return events.Answer{Status: events.StatusBusy}
			}})
		close(ready)
		first.startRun(t, "r1", "teller")
		<-reached
		first.Close(t.Context())

		ready = make(chan struct{})
		second = startOwnerWith(t, partition.Options{Journal: m.Open(), Catalogs: staticCatalogs{compile(t, flowDefinitions)}, Instance: "f", Index: fakeDeps{observe: index.Observe},
			Send: func(ctx context.Context, agg, id string, in record.Input) events.Answer {
				<-ready
				return sends(&second)(ctx, agg, id, in)
			}})
		close(ready)
		second.waitForOutcome(t, "r1", events.Succeeded) // succeeds only if the run was already waiting when the reply event arrived
		e := second.emittedEvent(t, "r1", "tell")
		if len(e.Runs) != 1 || e.Cause.Source != "/penstock/workflow/teller/r1" {
			t.Fatalf("%+v", e)
		}
		second.waitForOutcome(t, e.Runs[0], events.Succeeded)
		if r := second.runState(t, e.Runs[0]); r.RequestedBy != "admin" || r.Cause.Depth != 1 || r.Inputs["n"] != int64(42) {
			t.Errorf("started by %s, %+v, with %v", r.RequestedBy, r.Cause, r.Inputs)
		}
	}
}

func TestRunTriggerLoopTerminates(t *testing.T) {
	f := startWithFlowDefinitions(t, memory.New(), "e", nil)
	f.startRun(t, "r0", "echo")
	run, n := "r0", 0
	for e := f.emittedEvent(t, run, "call"); len(e.Runs) > 0; e = f.emittedEvent(t, run, "call") {
		run = e.Runs[0]
		n++
		f.waitForOutcome(t, run, events.Succeeded)
	}
	if e := f.emittedEvent(t, run, "call"); n != 20 || !strings.Contains(strings.Join(e.Reasons, ""), "20 runs have triggered each other") {
		t.Errorf("%d runs: %v", n, e.Reasons)
	}
}
