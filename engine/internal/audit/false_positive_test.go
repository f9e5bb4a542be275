package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// failingDefinitions has failing expressions, whose errors include their source
// position, and a schedule that reads its workflow's commit.
const failingDefinitions = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: asked}
spec:
  triggers:
    - {event: org.example.go, when: event.data.count > 3, inputs: {commit: '${{ event.data.commit }}'}}
    - {schedule: {cron: "0 2 * * *"}, inputs: {commit: '${{ has(event.data.head) ? event.data.head : "none" }}'}}
  inputs: {commit: {type: string}}
  initial: sleep
  states:
    sleep: {wait: {until: timestamp(inputs.commit)}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: roles}
spec:
  roles: {managers: {users: [marta]}}
  permissions: [{roles: [managers], allow: [run.cancel, run.start]}]
`

// Renaming a file, moving it to or from Git, or inserting lines above a definition
// does not invalidate the records decided with it.
func TestMovedDefinitionStillVerifies(t *testing.T) {
	places := map[string]parse.File{
		"folder":  {Name: "wf/ship.yaml", Content: []byte(failingDefinitions), Source: "folder:wf"},
		"renamed": {Name: "elsewhere/my release.yaml", Content: []byte(failingDefinitions), Source: "folder:elsewhere"},
		"git":     {Name: "ship.yaml", Content: []byte("# released\n---\n" + failingDefinitions), Source: "git+https://example.org/x", Commit: "c0ffee", Author: "marta"},
	}
	for from, first := range places {
		t.Run(from, func(t *testing.T) {
			l := newLogFixture(t)
			f := newRecordBuilderFor(t, l, first)
			f.startRun("x")
			f.cancelRun("x")
			f.applyInput(record.Event, "e", record.Input{ID: "e", Kind: record.InEvent, By: "event:github", Event: json.RawMessage(
				`{"specversion":"1.0","id":"1","source":"github","type":"org.example.go","data":{"commit":"abc"}}`)})
			f.applyInput(record.Schedule, "asked/1", record.Input{ID: "set", Kind: record.InScheduleSet, By: "engine"})
			f.now = f.states["asked/1"].(*env.Schedule).Next
			f.applyInput(record.Schedule, "asked/1", record.Input{ID: "t", Kind: record.InTimer, By: "engine", Commit: new(env.CommitOf(f.cat, "asked/1"))})
			l.runUntilCaughtUp(l.newWriter("a"))
			was := f.cat.Digest
			for to, file := range places {
				if f.setDefinitions(file); f.cat.Digest != was {
					t.Fatalf("the definitions from %s are others", to)
				}
				for _, vp := range []int{events.Partition(record.Run, "x"), events.Partition(record.Event, "e"), events.Partition(record.Schedule, "asked/1")} {
					if r := f.verify(l.log, vp); len(r.Problems) > 0 || r.Records == 0 {
						t.Errorf("then from %s: %d records, %v", to, r.Records, r.Problems)
					}
				}
			}
		})
	}
}

func TestTemporarilyUnreadableDefinitionsAreNotAProblem(t *testing.T) {
	l := newLogFixture(t)
	f := newRecordBuilder(t, l)
	vp := f.populate()
	l.runUntilCaughtUp(l.newWriter("a"))
	f.cat = nil
	r, err := (&Verifier{Log: l.log, Store: l.audit, Definitions: f}).Partition(t.Context(), vp, time.Time{})
	if err == nil || len(r.Problems) > 0 {
		t.Errorf("%v, %v", r.Problems, err)
	}
}

// sweptLog simulates the janitor removing a run's older records after the first one
// has been read.
type sweptLog struct {
	journal.Journal
	run   string
	swept bool
}

func (s *sweptLog) Select(ctx context.Context, filter string, seq uint64, fn func(journal.Entry) error) error {
	newest, err := s.Last(ctx, events.LogSubject(record.Run, s.run))
	if err != nil {
		return err
	}
	return s.Journal.Select(ctx, filter, seq, func(e journal.Entry) error {
		if e.Subject == newest.Subject && e.Seq < newest.Seq && s.swept {
			return nil
		}
		s.swept = s.swept || e.Subject == newest.Subject
		return fn(e)
	})
}

func TestRecordsRemovedDuringVerificationAreNotLost(t *testing.T) {
	l := newLogFixture(t)
	f := newRecordBuilder(t, l)
	f.startRun("x")
	for i := range 2 {
		f.applyInput(record.Run, "x", record.Input{ID: fmt.Sprint("p", i), Kind: record.InPause, By: "marta", Admin: true, Pause: &events.PauseRun{ID: fmt.Sprint("p", i), Run: "x"}})
		f.applyInput(record.Run, "x", record.Input{ID: fmt.Sprint("r", i), Kind: record.InResume, By: "marta", Admin: true, Pause: &events.PauseRun{ID: fmt.Sprint("r", i), Run: "x"}})
	}
	f.cancelRun("x")
	l.runUntilCaughtUp(l.newWriter("a"))
	log := &sweptLog{Journal: l.log, run: "x"}
	if r := f.verify(log, events.Partition(record.Run, "x")); len(r.Problems) > 0 || !log.swept {
		t.Errorf("%v", r.Problems)
	}
}

// A run may have ended while the clock was ahead. Both the janitor and verification
// use the time at which its last record was stored.
func TestEndedAggregateAgeUsesStorageTime(t *testing.T) {
	l := newLogFixture(t)
	f := newRecordBuilder(t, l)
	f.now += (90 * 24 * time.Hour).Milliseconds()
	f.startRun("x")
	f.cancelRun("x")
	l.runUntilCaughtUp(l.newWriter("a"))
	gone := filteredLog{l.log, func(e journal.Entry) bool { return false }}
	for days, lost := range map[time.Duration]bool{10: true, 31: false} {
		v := &Verifier{Log: gone, Store: l.audit, Definitions: f, Now: func() time.Time { return time.Now().Add(days * 24 * time.Hour) }}
		r, err := v.Partition(t.Context(), events.Partition(record.Run, "x"), time.Time{})
		if err != nil || (r.Broken() != nil) != lost {
			t.Errorf("after %d days: %v %v", days, r.Problems, err)
		}
	}
}

// During an upgrade, a newer engine may write records that this engine cannot read.
// Such records must not stop a partition.
func TestNewerRecordFormatStopsNoPartition(t *testing.T) {
	l := newLogFixture(t)
	f := newRecordBuilder(t, l)
	f.startRun("x")
	newer := fmt.Sprintf(`{"f":%d,"agg":"run","id":"x","v":2,"prev":%q,"more":true}`, record.FormatVersion+1, f.lastHashes["x"])
	l.appendRaw(record.Run, "x", newer)
	r := f.verify(l.log, events.Partition(record.Run, "x"))
	if r.Broken() != nil || len(r.Problems) != 1 {
		t.Errorf("before it is in the audit log: %v", r.Problems)
	}
	l.runUntilCaughtUp(l.newWriter("a"))
	if r := f.verify(l.log, events.Partition(record.Run, "x")); r.Broken() != nil || len(r.Problems) != 1 {
		t.Errorf("%v", r.Problems)
	}
	if len(l.stopped) > 0 {
		t.Errorf("the writer stops %v", l.stopped)
	}
}

// An attacker who changes a stored record can recompute the later hashes and claim
// that another version of Penstock wrote it. Verification still detects the change,
// because the audit log has the original record.
func TestRewrittenChainIsDetected(t *testing.T) {
	l := newLogFixture(t)
	f := newRecordBuilder(t, l)
	f.startRun("x")
	f.cancelRun("x")
	l.runUntilCaughtUp(l.newWriter("a"))
	list, err := l.log.History(t.Context(), events.LogSubject(record.Run, "x"))
	if err != nil {
		t.Fatal(err)
	}
	if problems, err := Altered(t.Context(), l.audit, list, time.Now()); len(problems) > 0 || err != nil {
		t.Errorf("as it was stored: %v %v", problems, err)
	}
	for i := range list {
		r, err := record.Decode(list[i].Data)
		if err != nil {
			t.Fatal(err)
		}
		if r.In.By, r.Core = "somebody", run.CoreVersion-1; i > 0 {
			r.Prev = record.Hash(list[i-1].Data)
		}
		if list[i].Data, err = r.Encode(); err != nil {
			t.Fatal(err)
		}
	}
	if problems, err := Altered(t.Context(), l.audit, list, time.Now()); len(problems) != 2 || err != nil {
		t.Errorf("altered: %v %v", problems, err)
	}
	forged := substitutedLog{l.log, list}
	if r := f.verify(forged, events.Partition(record.Run, "x")); r.Broken() == nil {
		t.Errorf("its partition goes on: %v", r.Problems)
	}
}

func TestUnreadableAuditRecordCountsAsAltered(t *testing.T) {
	l := newLogFixture(t)
	l.appendNext("x")
	l.appendNext("x")
	l.runUntilCaughtUp(l.newWriter("a"))
	list, err := l.log.History(t.Context(), events.LogSubject(record.Run, "x"))
	if err != nil || len(list) != 2 {
		t.Fatal(list, err)
	}
	l.store.Change(func(msgs []Raw) []Raw {
		for i := range msgs {
			msgs[i].Data = bytes.Replace(msgs[i].Data, list[0].Data, bytes.Repeat([]byte("x"), len(list[0].Data)), 1)
		}
		return msgs
	})
	if problems, err := Altered(t.Context(), l.audit, list, time.Now()); len(problems) != 1 || err != nil {
		t.Errorf("got %q, %v", problems, err)
	}
}

// substitutedLog is a LOG in which some records are substituted.
type substitutedLog struct {
	journal.Journal
	substitutes []journal.Entry
}

func (r substitutedLog) Select(ctx context.Context, filter string, seq uint64, fn func(journal.Entry) error) error {
	return r.Journal.Select(ctx, filter, seq, func(e journal.Entry) error {
		for _, other := range r.substitutes {
			if other.Seq == e.Seq {
				e = other
			}
		}
		return fn(e)
	})
}
