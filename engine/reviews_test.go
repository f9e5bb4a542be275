package engine

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/evidence"
	"github.com/penstock-cd/penstock/engine/internal/audit/janitor"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

const breakGlassYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: fix}
spec:
  initial: ship
  states:
    ship: {deploy: {environment: shop, strategy: recreate, artifact: a1}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
  notify: [{when: outcome == "failed", channel: incidents}]
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: shop}
spec:
  target: {local: {}}
  require: [{name: four eyes, expression: size(approvals) > 1}]
  breakGlass: {roles: [oncall], reviewWithin: 1s}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: incidents}
spec: {}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {managers: {users: [ana, li]}, oncall: {users: [jonas]}}
  permissions: [{roles: [managers, oncall], allow: [run.start, run.approve, run.cancel]}]
`

// requestAs sends a request as a user.
func (m *testEngine) requestAs(t testing.TB, user, verb string, req any) events.Answer {
	t.Helper()
	body, err := json.Marshal(req)
	if err != nil {
		t.Fatal(err)
	}
	return m.svc.Handle(t.Context(), service.Principal{Kind: "user", Name: user, Via: "bus"}, verb, body)
}

// An emergency override still awaits review after its run has finished, its engine
// was replaced, and its records moved to the audit log.
func TestBreakGlass_ReviewOutlivesRunRecords(t *testing.T) {
	t.Parallel()
	external := startExternalNATS(t)
	a := startEngineAndWait(t, external, "a")
	a.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: breakGlassYAML}}}, nil)
	ends := func(id string, glass bool) string {
		var r events.RunView
		if err := json.Unmarshal(a.requestAs(t, "ana", events.VerbStart, events.StartRun{ID: id, Workflow: "fix"}).Result, &r); err != nil {
			t.Fatal(err)
		}
		if glass {
			if got := a.requestAs(t, "jonas", events.VerbBreakGlass, events.BreakGlass{ID: id, Run: r.ID, Environment: "shop", Reason: "it is down"}); got.Status != events.StatusApplied {
				t.Fatalf("%+v", got)
			}
		}
		a.mustRequest(t, events.VerbCancel, events.CancelRun{ID: id, Run: r.ID}, nil)
		a.awaitOutcome(t, r.ID, events.Cancelled)
		return r.ID
	}
	// A partition's newest record is never deleted, so add a later run to the same
	// partition.
	other, run := ends("s0", false), ends(samePartitionStartID("s0", 1), true)
	ends(samePartitionStartID("s0", 2), false)
	a.stop()
	if err := <-a.runErr; err != nil {
		t.Fatal(err)
	}

	b := startEngineAndWait(t, external, "b")
	eventually(t, "people are reminded", func() bool {
		text := strings.Join(b.publishedEvents(t), "\n")
		return strings.Contains(text, events.GlassReminded) && strings.Contains(text, "penstock review "+run)
	})
	eventually(t, "the review is late", func() bool { return b.collectStats().LateReviews == 1 })
	b.sweepOldRecords(t, other, run)
	b.stop()
	if err := <-b.runErr; err != nil {
		t.Fatal(err)
	}

	c := startEngineAndWait(t, external, "c")
	waiting := func() (list events.Reviews) {
		c.mustRequest(t, events.VerbReviews, events.ListReviews{}, &list)
		return list
	}
	if l := waiting().Reviews; len(l) != 1 || l[0].Run != run || l[0].By != "jonas" || l[0].Environment != "shop" {
		t.Errorf("what waits for a review is %+v", l)
	}
	if got := c.requestAs(t, "zoe", events.VerbReviews, events.ListReviews{}); got.Code != events.CodeDenied {
		t.Errorf("somebody without a permission sees %s", got.Result)
	}
	for _, who := range []string{"ana", "jonas", "zoe", "li"} {
		got := c.requestAs(t, who, events.VerbReview, events.ReviewRun{ID: who, Run: run, Comment: "it was right"})
		if who == "li" && got.Status != events.StatusApplied || who != "li" && got.Code != events.CodeDenied {
			t.Errorf("%s reviews it: %+v", who, got)
		}
	}
	if l := waiting().Reviews; len(l) != 0 {
		t.Errorf("%+v still waits for a review", l)
	}
	eventually(t, "no review is late", func() bool { return c.collectStats().LateReviews == 0 })
	var r events.RunView
	c.mustRequest(t, events.VerbGet, events.GetRun{Run: run}, &r)
	if len(r.Glass) != 1 || r.Glass[0].By != "jonas" || r.Glass[0].ReviewedBy != "li" || r.Glass[0].Comment != "it was right" {
		t.Errorf("the run tells of %+v", r.Glass)
	}
	for _, id := range []string{run, other} {
		if got := c.exportAndVerify(t, id); !got.OK {
			t.Errorf("the evidence of run %s, from the audit log: %+v", id, got)
		}
	}
}

// exportAndVerify exports a run's evidence archive and verifies it.
func (m *testEngine) exportAndVerify(t *testing.T, run string) *evidence.Report {
	t.Helper()
	var made events.Exported
	m.mustRequest(t, events.VerbExport, events.ExportRun{Run: run}, &made)
	artifacts, err := bus.NewArtifacts(m.broker.Work)
	if err != nil {
		t.Fatal(err)
	}
	var archive bytes.Buffer
	if err := artifacts.Get(t.Context(), made.Digest, &archive); err != nil {
		t.Fatal(err)
	}
	r, err := evidence.Verify(archive.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// samePartitionStartID returns the nth start ID whose run is in the same partition
// as that of start.
func samePartitionStartID(start string, n int) string {
	of := func(id string) int {
		return events.Partition(record.Run, record.Derive("start", "user", "ana", id, "fix"))
	}
	for i := 1; ; i++ {
		if id := fmt.Sprint("s", i); of(id) == of(start) {
			if n--; n == 0 {
				return id
			}
		}
	}
}

// sweepOldRecords runs the janitor as if two months had passed. It returns once the
// run named by all has no records left and the run named by but has only its last
// record.
func (m *testEngine) sweepOldRecords(t *testing.T, all, but string) {
	t.Helper()
	r := janitor.Records{Audit: m.audit, Log: m.js.engine, Marks: m.kv, Passed: m.processedSequences, Keep: time.Hour, Runs: 1,
		Now: func() time.Time { return time.Now().Add(60 * 24 * time.Hour) }, Logger: m.o.Log}
	eventually(t, "the records are in the audit log only, except the last one of the run with an emergency override", func() bool {
		if _, err := r.Sweep(t.Context()); err != nil {
			t.Fatal(err)
		}
		return m.storedRecordCount(t, all) == 0 && m.storedRecordCount(t, but) == 1
	})
}

// storedRecordCount returns how many records of a run the log has.
func (m *testEngine) storedRecordCount(t *testing.T, run string) int {
	t.Helper()
	list, err := m.log.History(t.Context(), events.LogSubject(record.Run, run))
	if err != nil {
		t.Fatal(err)
	}
	return len(list)
}
