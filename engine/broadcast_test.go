package engine

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
)

// TestAcceptClock_ReachesAllEngines makes one engine's clock jump, and accepts it
// through another engine.
func TestAcceptClock_ReachesAllEngines(t *testing.T) {
	t.Parallel()
	external := startExternalNATS(t)
	begun := time.Now()
	var step atomic.Int64
	a := startEngineAndWait(t, external, "a")
	b := startEngineAndWait(t, external, "b", func(e *Engine) {
		e.monotonicClock = func() time.Duration { return time.Since(begun) }
		e.wallClock = func() time.Time { return time.Now().Add(time.Duration(step.Load())) }
	})
	awaitPartitionsShared(t, a, b)
	step.Store(int64(2 * time.Hour))
	if why := b.owner.ClockHeld(); !strings.Contains(why, "penstock admin clock accept") {
		t.Fatalf("of a clock that has stepped it says %q", why)
	}
	refused := a.svc.Handle(t.Context(), service.Principal{Kind: "user", Name: "marta"}, events.VerbClockAccept, []byte(`{"reason":"it is"}`))
	if refused.Code != events.CodeDenied || b.owner.ClockHeld() == "" {
		t.Errorf("somebody who is no administrator is answered %+v", refused)
	}
	var done events.ClockAccepted
	a.mustRequest(t, events.VerbClockAccept, events.AcceptClock{Reason: "NTP has set it"}, &done)
	if len(done.Engines) != 2 || done.Engines[0].Held != "" || done.Engines[1].Instance != "b" || !strings.Contains(done.Engines[1].Held, "2h0m") {
		t.Errorf("told %+v", done.Engines)
	}
	if why := b.owner.ClockHeld(); why != "" {
		t.Errorf("after it was accepted: %q", why)
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		var page events.AuditPage
		b.mustRequest(t, events.VerbAuditLog, events.ReadAudit{}, &page)
		if slices.ContainsFunc(page.Entries, func(e events.AuditEntry) bool {
			return e.Verb == events.VerbClockAccept && e.By == "admin" && strings.Contains(e.What, "NTP has set it")
		}) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the audit log does not tell of it: %+v", page.Entries)
		}
	}
}

// TestNewEpoch_ResumesPartitionOnAnotherEngine stops a partition on each of two
// engines, and resumes them through a third.
func TestNewEpoch_ResumesPartitionOnAnotherEngine(t *testing.T) {
	t.Parallel()
	external := startExternalNATS(t)
	a, b, c := startEngineAndWait(t, external, "a"), startEngineAndWait(t, external, "b"), startEngineAndWait(t, external, "c")
	awaitPartitionsShared(t, a, b, c)
	of := map[int]*testEngine{}
	for _, m := range []*testEngine{a, b} {
		vp := m.membership.Held().Partitions.List()[0]
		m.owner.Stop(vp, errors.New("its record is not what it was"))
		of[vp] = m
	}
	var list events.Epochs
	c.mustRequest(t, events.VerbNewEpoch, events.NewEpoch{}, &list)
	if len(list.Epochs) != 2 || of[list.Epochs[0].Partition] == nil || of[list.Epochs[1].Partition] == nil ||
		!strings.Contains(list.Epochs[0].Stopped, "its record is not what it was") {
		t.Errorf("stopped are %+v, want those of %v", list.Epochs, of)
	}
	for vp, m := range of {
		var done events.Epochs
		c.mustRequest(t, events.VerbNewEpoch, events.NewEpoch{Partition: &vp, Reason: "it was looked at", Confirm: true}, &done)
		if len(done.Epochs) != 1 || !done.Epochs[0].Resumed || len(m.owner.Stopped()) != 0 || !m.owner.Owns(vp) {
			t.Errorf("partition %d of %s: %+v; stopped there: %v", vp, m.o.Instance, done.Epochs, m.owner.Stopped())
		}
		body, err := json.Marshal(events.NewEpoch{Partition: &vp, Reason: "again", Confirm: true})
		if err != nil {
			t.Fatal(err)
		}
		again := c.svc.Handle(t.Context(), service.Principal{Kind: "admin", Name: "admin"}, events.VerbNewEpoch, body)
		if again.Code != events.CodeConflict || !strings.Contains(again.Reason, "not stopped on any engine") {
			t.Errorf("of a partition that goes on it says %+v", again)
		}
	}
	var page events.AuditPage
	a.mustRequest(t, events.VerbAuditLog, events.ReadAudit{}, &page)
	noted := 0
	for _, e := range page.Entries {
		if e.Kind == "epoch" && e.By == "admin" && e.Reason == "it was looked at" {
			noted++
		}
	}
	if noted != 2 {
		t.Errorf("%d epochs are in the audit log, want 2: %+v", noted, page.Entries)
	}
}

// An engine that starts with a wrong clock fires no timer early and reports the
// problem itself. The timestamps of its records are not ahead of those that other
// engines write.
func TestClockSkew_SuspendsTimersOnSkewedEngine(t *testing.T) {
	t.Parallel()
	external := startExternalNATS(t)
	begun := time.Now()
	a := startEngineAndWait(t, external, "a")
	b := startEngineAndWait(t, external, "b", func(e *Engine) {
		e.monotonicClock = func() time.Duration { return time.Since(begun) }
		e.wallClock = func() time.Time { return time.Now().Add(72 * time.Hour) }
	})
	awaitPartitionsShared(t, a, b)
	if why := b.owner.ClockHeld(); !strings.Contains(why, "3d ahead of the NATS server's") {
		t.Errorf("the wrong clock: %q", why)
	}
	if why := a.owner.ClockHeld(); why != "" {
		t.Errorf("the right clock: %q", why)
	}
	if ahead := b.owner.Now() - time.Now().UnixMilli(); ahead > 1000 {
		t.Errorf("what the wrong clock writes is %d ms ahead", ahead)
	}
}
