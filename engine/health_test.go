package engine

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
)

// expiredKeeper is a cluster.Keeper whose lease has expired.
type expiredKeeper struct{ cluster.Keeper }

func (expiredKeeper) Valid() bool { return false }

func TestHealth_UnreadyOnlyIfAllPartitionsStop(t *testing.T) {
	t.Parallel()
	m := startStandalone(t)
	if err := m.checkReady(); err != nil || m.degradations()["partitions"] != "" {
		t.Fatalf("at the start: %v, %v", err, m.degradations())
	}
	for vp := range events.Partitions {
		m.owner.Stop(vp, errors.New("its record is not what it was"))
		err, why := m.checkReady(), m.degradations()["partitions"]
		if !strings.Contains(why, "its record is not what it was") {
			t.Fatalf("%d partitions are stopped, and it says %q", vp+1, why)
		}
		if last := vp == events.Partitions-1; (err != nil) != last {
			t.Fatalf("%d partitions are stopped: %v", vp+1, err)
		}
	}
	var info events.ServerInfo
	m.mustRequest(t, events.VerbServer, struct{}{}, &info)
	if !strings.Contains(info.NotReady, "no partition is available") || len(info.Degraded) == 0 {
		t.Errorf("status says %q, %q", info.NotReady, info.Degraded)
	}
	x := &Engine{broker: m.broker, membership: expiredKeeper{m.membership}}
	if err := x.checkReady(); err == nil || !strings.Contains(err.Error(), "lease") {
		t.Errorf("without a lease it says %v", err)
	}
}

func TestSummarizePartitions_IncludesPeers(t *testing.T) {
	half := func(from int) (s cluster.Set) {
		for vp := from; vp < events.Partitions; vp += 2 {
			s = s.Union(cluster.Partitions(vp))
		}
		return s
	}
	a, b := cluster.Member{Holds: half(0)}, cluster.Member{Holds: half(1)}
	if p := summarizePartitions([]cluster.Member{a, b}); p.availableCount() != events.Partitions {
		t.Errorf("all are good: %s", p)
	}
	if p := summarizePartitions([]cluster.Member{a}); p.availableCount() != events.Partitions/2 {
		t.Errorf("half is held by nobody: %s", p)
	}
	a.Halted, b.Halted = 128, 128 // not all stopped partitions are listed individually
	if p := summarizePartitions([]cluster.Member{a, b}); p.availableCount() != 0 {
		t.Errorf("all are stopped: %s", p)
	}
}

// TestHealth_ReportsFullExternalServer fills a 20 MB server first with task output,
// which must not block runs, and then with records.
func TestHealth_ReportsFullExternalServer(t *testing.T) {
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("takes long: PENSTOCK_LONG=1 runs it")
	}
	external, nats := startExternalNATSWith(t, func(o *server.Options) { o.JetStreamMaxStore, o.SyncAlways = 20_000_000, false })
	m := startEngineAndWait(t, external, "one")
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: approvalWorkflowYAML}}}, nil)
	noise := make([]byte, 256<<10)
	_, _ = rand.Read(noise)
	for range 120 {
		if _, err := m.js.work.Publish(t.Context(), events.OutputSubject("r", "s", "a"), noise); err != nil {
			t.Fatalf("output stops: %v", err)
		}
	}
	var r events.RunView
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "s", Workflow: "asking"}, &r)
	if err := m.checkReady(); err != nil {
		t.Errorf("output has filled the server up to its limit, and the engine says %v", err)
	}

	const nobody = "penstock.own.probe" // readers of the log skip this subject
	fill := func() {
		for size := len(noise); size > 0; size /= 8 {
			for err := error(nil); err == nil; {
				_, err = m.js.engine.Publish(t.Context(), nobody, noise[:size], jetstream.WithRetryAttempts(0))
			}
		}
	}
	fill()
	eventually(t, "the engine says that the store is full", func() bool {
		err := m.checkReady()
		return err != nil && strings.Contains(err.Error(), "max_file_store")
	})
	body, err := json.Marshal(events.StartRun{ID: "full", Workflow: "asking"})
	if err != nil {
		t.Fatal(err)
	}
	fill()
	a := m.svc.Handle(t.Context(), service.Principal{Kind: "admin", Name: "admin", Via: "bus"}, events.VerbStart, body)
	if a.Code != events.CodeFull || !strings.Contains(a.Reason, "max_file_store") {
		t.Errorf("a start is answered %+v", a)
	}
	m.mustRequest(t, events.VerbGet, events.GetRun{Run: r.ID}, &r)
	if !m.membership.Valid() {
		t.Error("the lease has run out")
	}

	log, err := m.js.engine.Stream(t.Context(), events.StreamLog)
	if err != nil {
		t.Fatal(err)
	}
	if err := log.Purge(t.Context(), jetstream.WithPurgeSubject(nobody)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it is ready when there is room again", func() bool { return m.checkReady() == nil })
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "full", Workflow: "asking"}, &r)

	nats.Shutdown()
	eventually(t, "it says that NATS is gone", func() bool { return m.checkReady() != nil })
}
