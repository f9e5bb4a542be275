package partition

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

var testPublicKey, testPrivateKey, _ = ed25519.GenerateKey(nil)

// emptyCatalogs provides no definitions.
type emptyCatalogs struct{}

func (emptyCatalogs) Current() *workflows.Catalog                 { return &workflows.Catalog{} }
func (emptyCatalogs) ByDigest(string) (*workflows.Catalog, error) { return &workflows.Catalog{}, nil }

// publishFixture is an Owner whose records are supplied by the test.
type publishFixture struct {
	*Owner
	t          *testing.T
	lastHashes map[string]string // hash of the last record, by run
}

func newPublishFixture(t *testing.T, m *memory.Store) *publishFixture {
	return &publishFixture{t: t, lastHashes: map[string]string{}, Owner: New(Options{Journal: m.Open(), Tasks: m.Publisher(events.StreamTasks), Out: m.Publisher(events.StreamOut),
		Key: testPrivateKey, Catalogs: emptyCatalogs{}, Instance: "e"})}
}

func (r *publishFixture) start() {
	r.t.Helper()
	if err := r.Start(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
	if stopped := r.Stopped(); len(stopped) != 0 {
		r.t.Fatal(stopped)
	}
}

// partitionFor returns a run's partition.
func (r *publishFixture) partitionFor(id string) *partition {
	return r.parts[events.Partition(record.Run, id)].Load()
}

func newTestRecord(id string, v int64) *record.Record {
	return &record.Record{Format: 1, Aggregate: record.Run, ID: id, V: v, T: 1000, State: json.RawMessage(`{}`),
		Events: []record.Emitted{{Type: events.TaskQueued, Data: events.Happening{Run: id, Workflow: "w", Environment: "prod"}}},
		Tasks:  []*events.Task{{ID: fmt.Sprintf("%s-%d", id, v), Run: id, Kind: "build", Pool: "default"}}}
}

// storeRecord appends a record and dispatches it unless crash is set.
func (r *publishFixture) storeRecord(rec *record.Record, crash bool) uint64 {
	r.t.Helper()
	p := r.partitionFor(rec.ID)
	sent := p.begin()
	rec.Prev = r.lastHashes[rec.ID]
	data, err := rec.Encode()
	if err != nil {
		r.t.Fatal(err)
	}
	r.lastHashes[rec.ID] = record.Hash(data)
	seq := make(chan uint64, 1)
	r.o.Journal.Append(p.vp, events.LogSubject(rec.Aggregate, rec.ID), data, func(s uint64, err error) {
		if err != nil {
			r.t.Error(err)
		}
		seq <- s
	})
	s := <-seq
	if !crash {
		sent.acknowledged(Mark{Seq: s, Hash: record.Hash(data)}, rec)
	}
	return s
}

// close waits briefly for pending messages. Tests that depend on the result run in
// virtual time.
func (r *publishFixture) close() {
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	r.Close(ctx)
	r.t.Cleanup(func() { r.o.Journal.Close(context.Background()) })
}

// eventually waits until ok returns true.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(10 * time.Second); !ok(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("never: " + what)
		}
	}
}

func TestTasksAreSignedAndEventIDsAreStable(t *testing.T) {
	m := memory.New()
	r := newPublishFixture(t, m)
	r.start()
	for i := range 5 {
		r.storeRecord(newTestRecord(fmt.Sprintf("r%d", i), 1), false)
	}
	eventually(t, "all is published", func() bool {
		tasks := m.Published(events.StreamTasks)
		out := m.Published(events.StreamOut)
		return len(tasks) == 5 && len(out) == 5
	})
	tasks := m.Published(events.StreamTasks)
	for i, task := range tasks {
		if err := events.VerifySigned([]ed25519.PublicKey{testPublicKey}, task.Data, tasks[i].Header[events.HeaderSignature][0]); err != nil {
			t.Error(err)
		}
	}
	out := m.Published(events.StreamOut)
	var e events.Event
	if err := json.Unmarshal(out[0].Data, &e); err != nil {
		t.Fatal(err)
	}
	if err := e.Validate(); err != nil {
		t.Error(err)
	}
	if want := events.OutSubject("default", "prod", "w", "task.queued"); out[0].Subject != want {
		t.Errorf("subject %s, want %s", out[0].Subject, want)
	}
	r.close()
}

// Messages are built while the append is in flight, and published only if it succeeds.
func TestPrebuiltMessagesArePublishedOnlyIfStored(t *testing.T) {
	m := memory.New()
	r := newPublishFixture(t, m)
	r.start()
	r.storeRecord(newTestRecord("first", 1), false) // the first record makes the publisher prepare the pool and task kind
	eventually(t, "the first is published", func() bool { tasks := m.Published(events.StreamTasks); return len(tasks) == 1 })
	for i, stored := range []bool{false, true, false, true} {
		rec := newTestRecord(fmt.Sprint("r", i), 1)
		sent := r.partitionFor(rec.ID).begin()
		r.pub.prebuild(sent, rec)
		if stored {
			sent.acknowledged(Mark{Seq: uint64(1000 + i)}, rec)
		} else {
			sent.drop()
		}
	}
	eventually(t, "what was stored is published", func() bool {
		tasks := m.Published(events.StreamTasks)
		out := m.Published(events.StreamOut)
		return len(tasks) == 3 && len(out) == 3
	})
	tasks := m.Published(events.StreamTasks)
	for i, want := range []string{"first-1", "r1-1", "r3-1"} {
		var task events.Task
		if err := json.Unmarshal(tasks[i].Data, &task); err != nil || task.ID != want {
			t.Errorf("task %d is %s, %v; want %s", i, task.ID, err, want)
		}
		if err := events.VerifySigned([]ed25519.PublicKey{testPublicKey}, tasks[i].Data, tasks[i].Header[events.HeaderSignature][0]); err != nil {
			t.Error(err)
		}
	}
	r.close()
}

func TestUnpublishedRecordsArePublishedAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := memory.New()
		r := newPublishFixture(t, m)
		r.start()
		r.storeRecord(newTestRecord("a", 1), false)
		r.storeRecord(newTestRecord("b", 1), true) // simulate a crash after the record is stored but before its messages are published
		r.storeRecord(newTestRecord("c", 1), false)
		eventually(t, "a and c are published", func() bool { out := m.Published(events.StreamOut); return len(out) == 2 })
		r.close() // stores a checkpoint, which must stay before run b's unpublished record

		again := newPublishFixture(t, m)
		again.start()
		eventually(t, "b is published", func() bool {
			tasks := m.Published(events.StreamTasks)
			for _, task := range tasks {
				if strings.Contains(string(task.Data), `"id":"b-1"`) {
					return true
				}
			}
			return false
		})
		ids := map[string]map[string]bool{}
		eventually(t, "repeats have the ids of the first", func() bool {
			out := m.Published(events.StreamOut)
			clear(ids)
			for _, o := range out {
				var e events.Event
				if json.Unmarshal(o.Data, &e) != nil {
					return false
				}
				if ids[e.Subject] == nil {
					ids[e.Subject] = map[string]bool{}
				}
				ids[e.Subject][e.ID] = true
			}
			return len(ids) == 3 && len(ids["a"]) == 1 && len(ids["b"]) == 1 && len(ids["c"]) == 1
		})
		again.close()
	})
}

// fakeAudit reports the hash of the expired record that ended a run.
type fakeAudit struct{ hash string }

func (fakeAudit) Missing(context.Context, []int) (map[int]error, error) { return nil, nil }
func (a fakeAudit) Ended(_ context.Context, newest map[int]uint64) (map[int]string, error) {
	ended := map[int]string{}
	for vp := range newest {
		ended[vp] = a.hash
	}
	return ended, nil
}

// A checkpoint is replaced only after pending messages are published, even when an
// owner takes its first partitions.
func TestPendingMessagesArePublishedBeforeCheckpointIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := memory.New()
		m.Inject(func(subject string, _ []byte) memory.Fault {
			if strings.HasPrefix(subject, "penstock.task.") {
				return memory.Full
			}
			return memory.None
		})
		r := newPublishFixture(t, m)
		r.start()
		r.storeRecord(newTestRecord("a", 1), false)
		r.storeRecord(newTestRecord("a", 2), false)
		r.close()
		m.Inject(nil)
		m.LoseTail(1) // simulate the expiry of the newest record

		again := newPublishFixture(t, m)
		again.o.Audit = fakeAudit{r.lastHashes["a"]}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := again.Start(ctx); err != nil {
			t.Fatal(err)
		}
		if stopped := again.Stopped(); len(stopped) != 0 {
			t.Error(stopped)
		}
		if tasks := m.Published(events.StreamTasks); len(tasks) != 1 {
			t.Errorf("%d tasks were published, want 1", len(tasks))
		}
		again.close()
	})
}

func TestNothingIsRepublishedAfterCleanStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := memory.New()
		r := newPublishFixture(t, m)
		r.start()
		r.storeRecord(newTestRecord("a", 1), false)
		eventually(t, "a is published", func() bool { out := m.Published(events.StreamOut); return len(out) == 1 })
		r.close()
		again := newPublishFixture(t, m)
		again.start()
		again.storeRecord(newTestRecord("z", 1), false)
		eventually(t, "z is published", func() bool { out := m.Published(events.StreamOut); return len(out) >= 2 })
		if out := m.Published(events.StreamOut); len(out) != 2 {
			t.Errorf("%d events, want 2", len(out))
		}
		again.close()
	})
}

func TestRejectedMessageIsRepublished(t *testing.T) {
	m := memory.New()
	var n atomic.Int64
	m.Inject(func(subject string, _ []byte) memory.Fault {
		if strings.HasPrefix(subject, "penstock.task.") && n.Add(1) <= 2 {
			return memory.Full
		}
		return memory.None
	})
	r := newPublishFixture(t, m)
	r.start()
	r.storeRecord(newTestRecord("a", 1), false)
	eventually(t, "the task is published", func() bool { tasks := m.Published(events.StreamTasks); return len(tasks) == 1 })
	if tasks := m.Published(events.StreamTasks); len(tasks[0].Header[events.HeaderSignature]) != 1 {
		t.Error("the repeated task is not signed")
	}
	r.close()
}

// A record's events keep their order when they are republished after an outage.
func TestRepublishedEventsKeepOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := memory.New()
		var down atomic.Bool
		m.Inject(func(subject string, _ []byte) memory.Fault {
			if strings.HasPrefix(subject, "penstock.out.") && down.Load() {
				return memory.Full
			}
			return memory.None
		})
		r := newPublishFixture(t, m)
		r.start()
		rec := newTestRecord("a", 1)
		for i := range 8 {
			rec.Events = append(rec.Events, record.Emitted{Type: fmt.Sprint(events.TaskQueued, i), Data: events.Happening{Run: "a", Workflow: "w"}})
		}
		down.Store(true)
		r.storeRecord(rec, false)
		time.Sleep(50 * time.Millisecond) // virtual time, so all pending work finishes
		down.Store(false)
		time.Sleep(time.Minute)
		out := m.Published(events.StreamOut)
		if len(out) != 9 {
			t.Fatalf("%d events were published, want 9", len(out))
		}
		for i, e := range out[1:] {
			if !strings.HasSuffix(e.Subject, fmt.Sprint(i)) {
				t.Errorf("event %d comes as number %d", i, slices.IndexFunc(out, func(x fakejs.Stored) bool { return strings.HasSuffix(x.Subject, fmt.Sprint(i)) }))
			}
		}
		r.close()
		if err := r.o.Journal.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestCheckpointStaysBelowUnknownOutcome(t *testing.T) {
	m := memory.New()
	r := newPublishFixture(t, m)
	r.start()
	first := r.storeRecord(newTestRecord("a", 1), false)
	vp := events.Partition(record.Run, "a")
	r.partitionFor("a").begin().abandon()
	second := r.storeRecord(newTestRecord("a", 2), false)
	if err := r.Release(t.Context(), []int{vp}); err != nil {
		t.Fatal(err)
	}
	stored, err := r.o.Journal.LoadCheckpoints(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var c Checkpoint
	if err := json.Unmarshal(stored[vp], &c); err != nil {
		t.Fatal(err)
	}
	if c.Seq != first || c.Last != second || c.Hash == "" {
		t.Errorf("checkpoint %+v, want it at %d and the newest record at %d", c, first, second)
	}
	r.close()
}

func TestCloseBeforeStart(t *testing.T) {
	newPublishFixture(t, memory.New()).close()
}

// prepareFunc implements Workers with only a Prepare function.
type prepareFunc func(pool, kind string) error

func (f prepareFunc) Prepare(_ context.Context, pool, kind string) error { return f(pool, kind) }
func (f prepareFunc) Serving(string, string) (int, bool)                 { return 0, false }

func TestFailedConsumerCreationIsRetried(t *testing.T) {
	var tries atomic.Int64
	made := make(chan string, 10)
	r := newPublishFixture(t, memory.New())
	r.o.Workers = prepareFunc(func(pool, kind string) error {
		if tries.Add(1) < 3 {
			return fmt.Errorf("not now")
		}
		made <- pool + "/" + kind
		return nil
	})
	r.start()
	r.pub.ensureConsumer("default", "build")
	select {
	case got := <-made:
		if got != "default/build" {
			t.Error(got)
		}
	case <-time.After(10 * time.Second):
		t.Error("never made")
	}
	r.close()
}
