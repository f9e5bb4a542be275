package janitor_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/audit/janitor"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// recordsFixture is a fixture with LOG, the audit log and a Records janitor.
type recordsFixture struct {
	*brokerFixture
	js          jetstream.JetStream
	log         *journal.Log
	store       *flakyAuditStore
	r           *janitor.Records
	clockOffset time.Duration // offset of the janitor's clock
	lastHashes  map[string]string
	runState    string // stored state of runs, for tests that need it
}

func newRecordsFixture(t testing.TB) *recordsFixture {
	w := newBrokerFixtureTB(t, 0)
	a := &recordsFixture{brokerFixture: w, lastHashes: map[string]string{}}
	var err error
	if a.js, err = jetstream.New(w.b.Engine); err != nil {
		t.Fatal(err)
	}
	a.open()
	t.Cleanup(func() { _ = a.log.Close(context.Background()) })
	kv, err := a.js.KeyValue(t.Context(), events.BucketDefs)
	if err != nil {
		t.Fatal(err)
	}
	passed := map[int]uint64{}
	for vp := range events.Partitions {
		passed[vp] = 1 << 60
	}
	a.store = &flakyAuditStore{Store: audit.Open(a.js)}
	a.r = &janitor.Records{Audit: a.store, Log: a.js, Marks: kv, Passed: func(context.Context) (map[int]uint64, error) { return passed, nil }, Keep: time.Hour,
		Now: func() time.Time { return time.Now().Add(a.clockOffset) }}
	return a
}

// open opens LOG, creating it if necessary.
func (a *recordsFixture) open() {
	a.Helper()
	err := journal.EnsureStreams(a.Context(), a.js, journal.Streams(1)...)
	if err != nil {
		a.Fatal(err)
	}
	if a.log, err = journal.Open(a.Context(), a.js, journal.Options{Sync: journal.SyncLazy}); err != nil {
		a.Fatal(err)
	}
	all := make([]int, events.Partitions)
	for vp := range all {
		all[vp] = vp
	}
	if err := a.log.Own(a.Context(), all, []byte("owner")); err != nil {
		a.Fatal(err)
	}
}

// storeRun stores the given number of records for id. If done is set, the last one
// is final.
func (a *recordsFixture) storeRun(id string, records int, done bool) {
	a.Helper()
	var work sync.WaitGroup
	for v := 1; v <= records; v++ {
		r := &record.Record{Aggregate: record.Run, ID: id, V: int64(v), Prev: a.lastHashes[id], T: time.Now().UnixMilli(),
			Summary: &record.Summary{Status: "running"}, State: []byte(cmp.Or(a.runState, `{"x":"`+strings.Repeat("y", 500)+`"}`))}
		if done && v == records {
			r.Summary.Status = "done"
		}
		data, err := r.Encode()
		if err != nil {
			a.Fatal(err)
		}
		a.lastHashes[id] = record.Hash(data)
		work.Add(1)
		a.log.Append(events.Partition(record.Run, id), events.LogSubject(record.Run, id), data, func(_ uint64, err error) {
			if err != nil {
				a.Error(err)
			}
			work.Done()
		})
	}
	work.Wait()
}

// copyToAuditLog copies LOG to the audit log, except for the given number of
// trailing probes.
func (a *recordsFixture) copyToAuditLog(probes ...uint64) {
	a.Helper()
	last, err := a.log.Last(a.Context(), ">")
	if err != nil {
		a.Fatal(err)
	}
	w := audit.NewWriter(audit.Options{Source: a.log, Store: a.store})
	ctx, stop := context.WithCancel(a.Context())
	var work sync.WaitGroup
	work.Go(func() { w.Run(ctx) })
	for deadline := time.Now().Add(time.Minute); w.Confirmed() < last.Seq-slices.Max(append(probes, 0)); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			a.Fatalf("the audit log stays at %d of %d", w.Confirmed(), last.Seq)
		}
	}
	stop()
	work.Wait()
}

func (a *recordsFixture) countRecords(id string) int {
	a.Helper()
	list, err := a.log.History(a.Context(), events.LogSubject(record.Run, id))
	if err != nil {
		a.Fatal(err)
	}
	return len(list)
}

func (a *recordsFixture) sweepUntilDone() {
	a.Helper()
	for more := true; more; {
		var err error
		if more, err = a.r.Sweep(a.Context()); err != nil {
			a.Fatal(err)
		}
	}
}

// flakyAuditStore is an audit log whose writes fail randomly or always.
type flakyAuditStore struct {
	audit.Store
	mu         sync.Mutex
	rng        *rand.Rand
	alwaysFail bool
}

func (s *flakyAuditStore) Append(ctx context.Context, after uint64, msgs []audit.Out) error {
	s.mu.Lock()
	lost, unheard := s.alwaysFail, false
	if s.rng != nil {
		lost, unheard = lost || s.rng.IntN(3) == 0, s.rng.IntN(3) == 0
	}
	s.mu.Unlock()
	if lost {
		return errors.New("it did not arrive")
	}
	if err := s.Store.Append(ctx, after, msgs); err != nil || !unheard {
		return err
	}
	return errors.New("the answer did not arrive")
}

func TestEndedRunRecordsAreRemovedAfterRetention(t *testing.T) {
	t.Parallel()
	a := newRecordsFixture(t)
	a.storeRun("done", 20, true)
	a.storeRun("waits", 20, false)
	a.sweepUntilDone()
	a.clockOffset = 2 * time.Hour
	a.sweepUntilDone()
	if n := a.countRecords("done"); n != 20 {
		t.Fatalf("%d records are left, and the audit log has none of them", n)
	}
	a.copyToAuditLog()
	a.clockOffset = 0
	a.sweepUntilDone()
	if n := a.countRecords("done"); n != 20 {
		t.Fatalf("%d records are left of a run that has just ended", n)
	}
	a.clockOffset = 2 * time.Hour
	a.r.Passed = func(context.Context) (map[int]uint64, error) { return nil, nil }
	a.sweepUntilDone()
	if n := a.countRecords("done"); n != 20 {
		t.Fatalf("%d records are left, and the relay has not carried them out", n)
	}
}

// idInSamePartition returns the ID of the nth other run in a run's partition.
func idInSamePartition(id string, n int) string {
	for i := 0; ; i++ {
		other := fmt.Sprint("r", i)
		if events.Partition(record.Run, other) != events.Partition(record.Run, id) {
			continue
		}
		if n--; n < 0 {
			return other
		}
	}
}

// Viewing or rerunning an old run needs its last record. The oldest such records are
// removed only when LOG has too many aggregates, and never a partition's newest
// record, which its checkpoint names.
func TestLastRunRecordIsKeptUntilLogIsOverLimit(t *testing.T) {
	t.Parallel()
	a := newRecordsFixture(t)
	a.storeRun("done", 20, true)
	a.storeRun("waits", 20, false)
	a.copyToAuditLog()
	step := func(what string, done int) {
		t.Helper()
		a.sweepUntilDone()
		if d, w := a.countRecords("done"), a.countRecords("waits"); d != done || w != 20 {
			t.Errorf("%s: %d records of the run that has ended, %d of the one that waits; want %d and 20", what, d, w, done)
		}
		list, err := audit.History(t.Context(), a.log, a.store, record.Run, "done", time.Now())
		if err != nil || len(list) != 20 || record.Hash(list[19].Data) != a.lastHashes["done"] {
			t.Errorf("%s: its history has %d records, %v", what, len(list), err)
		}
	}
	a.clockOffset = 400 * 24 * time.Hour
	step("there is room", 1)
	a.r.Runs = 1
	step("LOG is crowded, and it is the newest of its partition", 1)
	second, glass := idInSamePartition("done", 0), idInSamePartition("done", 1)
	a.storeRun(second, 3, true)
	a.runState = `{"broken":[{"env":"shop","by":"jonas","t":1,"review":{"by":"li","t":2}}]}`
	a.storeRun(glass, 3, true)
	a.runState = ""
	a.storeRun(idInSamePartition("done", 2), 1, false)
	a.copyToAuditLog()
	step("another one is newer", 1) // an earlier sweep skipped this record, and it is not revisited
	if n, kept := a.countRecords(second), a.countRecords(glass); n != 0 || kept != 1 {
		t.Errorf("%d records are left of an old run in a crowded LOG, want 0; %d of one with broken glass, want 1", n, kept)
	}
}

// The audit log distinguishes an expired newest record from a lost one.
func TestAuditLogIdentifiesEndedAggregates(t *testing.T) {
	t.Parallel()
	a := newRecordsFixture(t)
	a.storeRun("done", 3, true)
	a.storeRun("waits", 3, false)
	a.copyToAuditLog()
	at := map[int]uint64{}
	for _, id := range []string{"done", "waits"} {
		e, err := a.log.Last(t.Context(), events.LogSubject(record.Run, id))
		if err != nil {
			t.Fatal(err)
		}
		at[events.Partition(record.Run, id)] = e.Seq
	}
	if got, err := audit.Ended(t.Context(), a.store, at, time.Now().Add(-janitor.KeepLast)); err != nil || len(got) != 0 {
		t.Errorf("of what has ended just now nothing was removed, and a lost record is not told from one that was: %v, %v", got, err)
	}
	got, err := audit.Ended(t.Context(), a.store, at, time.Now().Add(time.Second))
	want := map[int]string{events.Partition(record.Run, "done"): a.lastHashes["done"]}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("ended with %v, %v; want %v", got, err, want)
	}
}

// A partition with undispatched records keeps them, possibly for days, without holding
// back other partitions. They are removed after dispatch.
func TestUndispatchedRecordsAreRemovedLater(t *testing.T) {
	t.Parallel()
	a := newRecordsFixture(t)
	a.storeRun("stays", 4, true)
	slow := events.Partition(record.Run, "stays")
	a.r.Runs = 1
	second := idInSamePartition("stays", 0)
	a.storeRun("goes", 4, true)
	a.storeRun(second, 4, true)
	a.storeRun(idInSamePartition("goes", 0), 1, false)
	a.storeRun(idInSamePartition("stays", 1), 1, false)
	a.copyToAuditLog()
	a.clockOffset = 32 * 24 * time.Hour
	passed, err := a.r.Passed(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	upTo := func(seq uint64) {
		passed = maps.Clone(passed)
		passed[slow] = seq
	}
	a.r.Passed = func(context.Context) (map[int]uint64, error) { return passed, nil }
	left := func(want ...int) {
		t.Helper()
		a.sweepUntilDone()
		a.sweepUntilDone()
		if got := []int{a.countRecords("stays"), a.countRecords("goes"), a.countRecords(second)}; !slices.Equal(got, want) {
			t.Errorf("%v records are left of the runs, want %v", got, want)
		}
	}
	upTo(events.Partitions + 1)
	left(4, 0, 4)
	a.storeRun("newest", 4, true)
	a.copyToAuditLog()
	left(4, 0, 4)
	upTo(events.Partitions + 4)
	left(0, 0, 4)
	upTo(1 << 60)
	left(0, 0, 0)
	third := idInSamePartition("stays", 2)
	a.storeRun(third, 4, true)
	a.storeRun(idInSamePartition("stays", 3), 1, false)
	a.copyToAuditLog()
	a.sweepUntilDone()
	if n := a.countRecords(third); n != 0 {
		t.Errorf("%d records are left of runs that have ended after the partition had caught up", n)
	}
}

// recreateLog replaces LOG with an empty stream, to simulate a lost tail.
func (a *recordsFixture) recreateLog() {
	a.Helper()
	if err := a.log.Close(a.Context()); err != nil {
		a.Fatal(err)
	}
	if err := a.js.DeleteStream(a.Context(), events.StreamLog); err != nil {
		a.Fatal(err)
	}
	clear(a.lastHashes)
	a.open()
}

// LOG may have lost the last record of a run that the audit log shows as ended. Its
// older records must then be kept, whatever has replaced the lost one.
func TestOlderRecordsStayWhenTheLastOneIsLost(t *testing.T) {
	t.Parallel()
	for name, again := range map[string]func(*recordsFixture){
		"lost":              func(a *recordsFixture) { a.storeRun("done", 19, false) },
		"another's instead": func(a *recordsFixture) { a.storeRun("done", 19, false); a.storeRun("other", 1, false) },
		"another instead":   func(a *recordsFixture) { a.storeRun("done", 20, false) },
	} {
		a := newRecordsFixture(t)
		a.storeRun("done", 20, true)
		a.storeRun("newest", 1, false)
		a.copyToAuditLog()
		a.recreateLog()
		again(a)
		before := a.countRecords("done")
		a.clockOffset = 32 * 24 * time.Hour
		a.sweepUntilDone()
		if n := a.countRecords("done"); n != before {
			t.Errorf("%s: %d records are left of %d", name, n, before)
		}
	}
}

// No record is removed from LOG unless it is in the audit log, regardless of audit
// write failures and sweep timing. This is invariant I16 in docs/internals/reliability.md.
func TestUnauditedRecordsAreNeverRemoved(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3) {
		a := newRecordsFixture(t)
		a.clockOffset = 2 * time.Hour
		a.store.rng = rand.New(rand.NewPCG(seed, 16))
		w := audit.NewWriter(audit.Options{Source: a.log, Store: a.store})
		ctx, stop := context.WithCancel(t.Context())
		var work sync.WaitGroup
		work.Go(func() { w.Run(ctx) })
		const runs = 25
		for i := range runs {
			a.storeRun(fmt.Sprint("r", i), 2+i%7, true)
			if i%5 == 0 {
				a.sweepUntilDone()
				for j := range i + 1 {
					list, err := audit.History(ctx, a.log, a.store, record.Run, fmt.Sprint("r", j), time.Time{})
					if err != nil || len(list) != 2+j%7 {
						t.Fatalf("seed %d: run %d has %d records, %v", seed, j, len(list), err)
					}
				}
			}
		}
		last, err := a.log.Last(ctx, ">")
		if err != nil {
			t.Fatal(err)
		}
		for w.Confirmed() < last.Seq {
			time.Sleep(5 * time.Millisecond)
		}
		a.sweepUntilDone()
		for i := range runs {
			if n := a.countRecords(fmt.Sprint("r", i)); n != 1 {
				t.Errorf("seed %d: run %d has %d records left, want 1", seed, i, n)
			}
		}
		stop()
		work.Wait()
	}
}

func (a *recordsFixture) writeProbes(n int) {
	a.Helper()
	for range n {
		if err := journal.Probe(a.Context(), a.js, events.StreamLog); err != nil {
			a.Fatal(err)
		}
	}
}

// The engine writes probes to an idle LOG. Probes do not count as lost records and
// do not accumulate.
func TestProbesLeaveNoGapAndAreRemovedOnceAudited(t *testing.T) {
	t.Parallel()
	a := newRecordsFixture(t)
	size := func() uint64 {
		t.Helper()
		s, err := a.js.Stream(t.Context(), events.StreamLog)
		if err != nil {
			t.Fatal(err)
		}
		return s.CachedInfo().State.Msgs
	}
	a.storeRun("one", 2, false)
	a.writeProbes(3)
	a.storeRun("two", 2, false)
	a.writeProbes(2)
	records := size() - 5
	a.copyToAuditLog(2)
	a.sweepUntilDone()
	if left := size() - records; left < 1 || left > 2 {
		t.Errorf("%d probes are left; want those behind the last record, or the last one", left)
	}
	a.writeProbes(1000)
	a.copyToAuditLog(719)
	a.sweepUntilDone()
	if left := size() - records; left < 1 || left > 719 {
		t.Errorf("%d probes are left of 1000 with no record among them; want those of an hour at most", left)
	}
	a.storeRun("three", 2, false)
	a.copyToAuditLog(0)
	report, err := audit.VerifyLog(t.Context(), a.store)
	if err != nil || len(report.Problems) > 0 {
		t.Errorf("the audit log does not verify: %v %v", report.Problems, err)
	}
}

// BenchmarkCompaction measures removing the records of an ended 20-record run that are
// interleaved with others.
func BenchmarkCompaction(b *testing.B) {
	a := newRecordsFixture(b)
	for i := range b.N {
		a.storeRun(fmt.Sprint("r", i), 20, true)
	}
	a.copyToAuditLog()
	a.clockOffset = 2 * time.Hour
	b.ResetTimer()
	a.r.SetDutyCycle(1)
	a.sweepUntilDone()
}
