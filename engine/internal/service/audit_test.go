package service_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/events"
)

func TestAuditLog_IsCompleteAndVerifies(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	marta := s.addPrincipal("user", "marta", "")
	martas := s.connect(marta)
	for i := range 5 {
		event := json.RawMessage(fmt.Sprintf(`{"specversion":"1.0","id":"%d","source":"git","type":"org.example.go","data":{"commit":"c%d"}}`, i, i))
		if a := s.request(martas, events.UserSubject("marta", events.VerbPublish), event); a.Status != events.StatusApplied {
			t.Fatalf("%+v", a)
		}
	}
	var runs events.RunList
	eventually(t, func() bool {
		s.asAdmin(events.VerbList, events.ListRuns{Status: "waiting"}, &runs)
		return len(runs.Runs) == 5
	})
	for i, r := range runs.Runs {
		if i < 2 {
			s.asAdmin(events.VerbCancel, events.CancelRun{ID: fmt.Sprint("c", i), Run: r.ID}, nil)
		}
	}
	// The audit log must not record a denied read request.
	if a := s.request(martas, events.UserSubject("marta", events.VerbSessions), events.ListSessions{Name: "li"}); a.Code != events.CodeDenied {
		t.Fatalf("%+v", a)
	}
	// The audit log must record a denied write request.
	if a := s.request(martas, events.UserSubject("marta", events.VerbAuthAdd), events.AddPrincipal{Kind: "admin", Name: "marta"}); a.Code != events.CodeDenied {
		t.Fatalf("%+v", a)
	}

	verify := func(sum *events.AuditReport, q events.VerifyAudit) {
		t.Helper()
		var r events.AuditReport
		s.asAdmin(events.VerbAuditVerify, q, &r)
		if !r.OK || len(r.Known) > 0 {
			t.Errorf("%v %v", r.Problems, r.Known)
		}
		sum.Records += r.Records
		sum.Aggregates += r.Aggregates
	}
	var sum events.AuditReport
	round := 0
	eventually(t, func() bool { // retry, because runs and events may still be writing records
		var before, after events.AuditReport
		round++
		verify(&before, events.VerifyAudit{All: true, ID: fmt.Sprint("before ", round)})
		sum = events.AuditReport{}
		for vp := range events.Partitions {
			verify(&sum, events.VerifyAudit{Partition: &vp})
		}
		verify(&after, events.VerifyAudit{All: true, ID: fmt.Sprint("after ", round)})
		if before.Records == after.Records && (after.Records != sum.Records || after.Aggregates != sum.Aggregates) {
			t.Fatalf("at once: %d records of %d aggregates; one by one: %d of %d", after.Records, after.Aggregates, sum.Records, sum.Aggregates)
		}
		return before.Records == after.Records
	})
	// Expect at least 10 aggregates (five events and five runs) and 12 records (one
	// start record for each aggregate, and two end records).
	if sum.Aggregates < 10 || sum.Records < 12 {
		t.Errorf("%d records of %d aggregates were verified", sum.Records, sum.Aggregates)
	}
	eventually(t, func() bool {
		var r events.AuditReport
		s.asAdmin(events.VerbAuditVerify, events.VerifyAudit{}, &r)
		return r.OK && r.Records >= sum.Records+events.Partitions // a full verification also counts each partition's owner record
	})

	var entries []string
	eventually(t, func() bool {
		var page events.AuditPage
		s.asAdmin(events.VerbAuditLog, events.ReadAudit{}, &page)
		entries = nil
		for _, e := range page.Entries {
			entries = append(entries, strings.Join([]string{e.Verb, e.By, e.Status, e.Code}, " "))
		}
		return slices.Contains(entries, "auth.add marta error denied") && slices.Contains(entries, "auth.add admin applied ") &&
			slices.Contains(entries, "definition.apply admin applied ")
	})
	if slices.Contains(entries, "session.list marta error denied") {
		t.Error("the audit log has a refusal to read")
	}
	if a := s.request(martas, events.UserSubject("marta", events.VerbAuditVerify), events.VerifyAudit{}); a.Status != events.StatusApplied {
		t.Errorf("marta may read runs, and is answered %+v", a)
	}
}

// A partition whose checkpoint is ahead of its records stays stopped until an
// administrator resumes it, which is audited.
func TestNewEpoch_ResumesStoppedPartition(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startTestEngine(t, dir)
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: baseDefinitionsYAML}}}, nil)
	var r events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "1", Workflow: "pooled"}, &r)
	s.shutdown()
	vp := events.Partition("run", r.ID)

	b, err := broker.Start(t.Context(), broker.Options{Dir: dir, Listen: broker.ListenNot, Sync: broker.SyncAlways})
	if err != nil {
		t.Fatal(err)
	}
	js, err := jetstream.New(b.Engine)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.Publish(t.Context(), events.CkptSubject(vp), []byte(`{"seq":1000000,"last":1000000}`)); err != nil {
		t.Fatal(err)
	}
	if err := b.Close(t.Context()); err != nil {
		t.Fatal(err)
	}

	s = startTestEngine(t, dir)
	var list events.Epochs
	s.asAdmin(events.VerbNewEpoch, events.NewEpoch{}, &list)
	if len(list.Epochs) != 1 || list.Epochs[0].Partition != vp || list.Epochs[0].Resumed || list.Epochs[0].Checkpoint != 1_000_000 {
		t.Fatalf("stopped: %+v, want partition %d", list.Epochs, vp)
	}
	cancel := func() events.Answer {
		return s.request(s.admin, events.AdminSubject("admin", events.VerbCancel), events.CancelRun{ID: "c", Run: r.ID})
	}
	if a := cancel(); a.Code != events.CodeStopped {
		t.Errorf("a command to a stopped partition: %+v", a)
	}
	s.asAdmin(events.VerbNewEpoch, events.NewEpoch{Partition: &vp, Reason: "the disk was replaced", Confirm: true}, &list)
	if len(list.Epochs) != 1 || !list.Epochs[0].Resumed {
		t.Fatalf("%+v", list.Epochs)
	}
	if a := cancel(); a.Status != events.StatusApplied {
		t.Errorf("a command after the epoch: %+v", a)
	}
	var page events.AuditPage
	s.asAdmin(events.VerbAuditLog, events.ReadAudit{}, &page)
	if !slices.ContainsFunc(page.Entries, func(e events.AuditEntry) bool {
		return e.Kind == "epoch" && e.By == "admin" && e.Reason == "the disk was replaced" && e.Partition != nil && *e.Partition == vp
	}) {
		t.Errorf("the audit log does not tell of it: %+v", page.Entries)
	}
}

func eventually(t *testing.T, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("it does not come about")
		}
	}
}
