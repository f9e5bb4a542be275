package engine

import (
	"encoding/json"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

const queuedTaskYAML = `apiVersion: penstock/v1
kind: TaskKind
metadata: {name: noop}
spec: {runs: repeatable}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: waits}
spec:
  initial: work
  states:
    work: {task: noop, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`

// Task messages expire, but tasks do not. A task whose message is gone is
// republished once and can still be started.
func TestRepublish_ReplacesMissingTaskMessage(t *testing.T) {
	t.Parallel()
	e := startStandalone(t)
	e.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: queuedTaskYAML}}}, nil)
	var view events.RunView
	e.mustRequest(t, events.VerbStart, events.StartRun{ID: "1", Workflow: "waits"}, &view)
	stream, err := e.js.work.Stream(t.Context(), events.StreamTasks)
	if err != nil {
		t.Fatal(err)
	}
	count := func() uint64 {
		t.Helper()
		info, err := stream.Info(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return info.State.Msgs
	}
	published := func() {
		t.Helper()
		for deadline := time.Now().Add(30 * time.Second); count() == 0; time.Sleep(5 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("the task is not published")
			}
		}
	}
	published()
	if err := stream.Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := e.republishStaleTasks(t.Context(), e.owner.Now()-time.Hour.Milliseconds()); err != nil || count() != 0 {
		t.Errorf("a task that has just begun to wait is missed already: %d messages, %v", count(), err)
	}
	for range 2 {
		if err := e.republishStaleTasks(t.Context(), e.owner.Now()); err != nil {
			t.Fatal(err)
		}
		published()
	}
	if n := count(); n != 1 {
		t.Errorf("%d messages of one task are there", n)
	}
	m, err := stream.GetMsg(t.Context(), 2)
	if err != nil {
		t.Fatal(err)
	}
	var task events.Task
	if err := json.Unmarshal(m.Data, &task); err != nil || task.Run != view.ID || task.AtOnce {
		t.Errorf("published is %+v, %v; a worker has to ask before it begins", task, err)
	}
	old, err := listPublishedTasks(t.Context(), e.js.work, time.Now(), e.newSignatureCheck())
	if err != nil || len(old) != 0 {
		t.Errorf("messages from before now count as new: %v, %v", old, err)
	}
	// Simulate a restore from a backup: the task message exists, but is not signed with
	// this engine's key.
	if err := stream.Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := e.js.work.Publish(t.Context(), m.Subject, m.Data); err != nil {
		t.Fatal(err)
	}
	if err := e.republishStaleTasks(t.Context(), e.owner.Now()); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(30 * time.Second); count() < 2; time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("a task whose message no worker takes is not published again")
		}
	}
	a := e.svc.Handle(t.Context(), service.Principal{Kind: "worker", Name: "w", Pool: events.DefaultPool}, events.VerbAttemptStart,
		[]byte(`{"run":"`+task.Run+`","task":"`+task.ID+`","worker":"w-1"}`))
	if a.Status != events.StatusApplied {
		t.Errorf("who takes it is answered %+v", a)
	}
}

// The republisher skips a stopped partition, and republishes the partition's tasks
// once it resumes.
func TestRepublish_AfterPartitionResumes(t *testing.T) {
	t.Parallel()
	began := time.Now()
	var ahead atomic.Int64
	e := startStandalone(t, func(e *Engine) {
		e.wallClock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		e.monotonicClock = func() time.Duration { return time.Since(began) + time.Duration(ahead.Load()) }
	})
	e.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: queuedTaskYAML}}}, nil)
	var view events.RunView
	e.mustRequest(t, events.VerbStart, events.StartRun{ID: "1", Workflow: "waits"}, &view)
	stream, err := e.js.work.Stream(t.Context(), events.StreamTasks)
	if err != nil {
		t.Fatal(err)
	}
	there := func() bool {
		info, err := stream.Info(t.Context())
		return err == nil && info.State.Msgs > 0
	}
	eventually(t, "the task is published", there)
	time.Sleep(2 * time.Second) // let the startup check finish
	vp := events.Partition(record.Run, view.ID)
	e.owner.Stop(vp, errors.New("it is looked at"))
	if err := stream.Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	ahead.Store(int64(2 * taskPublishGrace))
	if there() {
		t.Fatal("the task is published while its partition is stopped")
	}
	e.mustRequest(t, events.VerbNewEpoch, events.NewEpoch{Partition: &vp, Reason: "it was looked at", Confirm: true}, nil)
	for deadline := time.Now().Add(taskPublishGrace / 2); !there(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the task is not published again")
		}
	}
}
