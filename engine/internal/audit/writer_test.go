package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// logFixture is an in-memory LOG with an audit log and helpers for writers.
type logFixture struct {
	*testing.T
	mem         *memory.Store
	log         journal.Journal
	store       *Memory
	audit       Store // defaults to store
	lastRecords map[string]*record.Record
	lastHashes  map[string]string

	mu      sync.Mutex
	stopped map[int]string
}

func newLogFixture(t *testing.T) *logFixture {
	l := &logFixture{T: t, mem: memory.New(), store: NewMemory(nil), lastRecords: map[string]*record.Record{}, lastHashes: map[string]string{}, stopped: map[int]string{}}
	l.audit = l.store
	l.openJournal()
	return l
}

func (l *logFixture) openJournal() {
	l.log = l.mem.Open()
	l.Cleanup(func() { _ = l.log.Close(context.Background()) })
	all := make([]int, events.Partitions)
	for vp := range all {
		all[vp] = vp
	}
	if err := l.log.Own(l.Context(), all, []byte("owner")); err != nil {
		l.Fatal(err)
	}
}

// appendNext stores the next record of a run.
func (l *logFixture) appendNext(id string) *record.Record {
	l.Helper()
	r := &record.Record{Aggregate: record.Run, ID: id, V: 1, State: []byte(`{"x":1}`)}
	if before := l.lastRecords[id]; before != nil {
		r.V, r.Prev = before.V+1, l.lastHashes[id]
	}
	l.appendRecord(r)
	return r
}

// appendRecord stores a record unchanged.
func (l *logFixture) appendRecord(r *record.Record) {
	l.Helper()
	data, err := r.Encode()
	if err != nil {
		l.Fatal(err)
	}
	l.lastRecords[r.ID], l.lastHashes[r.ID] = r, record.Hash(data)
	l.appendRaw(r.Aggregate, r.ID, string(data))
}

// appendRaw stores arbitrary data as a record.
func (l *logFixture) appendRaw(aggregate, id, data string) {
	l.Helper()
	done := make(chan error, 1)
	l.log.Append(events.Partition(aggregate, id), events.LogSubject(aggregate, id), []byte(data), func(_ uint64, err error) { done <- err })
	if err := <-done; err != nil {
		l.Fatal(err)
	}
}

func (l *logFixture) newWriter(name string) *Writer {
	w := NewWriter(Options{Source: l.log, Store: l.audit, Instance: name, Stop: func(vp int, err error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.stopped[vp] = err.Error()
	}})
	w.flushInterval, w.tailCheckInterval = 5*time.Millisecond, 20*time.Millisecond
	return w
}

// runUntilCaughtUp runs writers until the audit log has caught up with LOG.
func (l *logFixture) runUntilCaughtUp(writers ...*Writer) {
	l.Helper()
	ctx, stop := context.WithCancel(l.Context())
	var work sync.WaitGroup
	for _, w := range writers {
		work.Go(func() { w.Run(ctx) })
	}
	l.waitFor(func() bool { return l.auditPosition() >= l.lastLogSeq() })
	stop()
	work.Wait()
}

func (l *logFixture) waitFor(done func() bool) {
	l.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			l.Fatal("timed out waiting for the condition")
		}
	}
}

func (l *logFixture) auditPosition() uint64 {
	p, err := findPosition(l.Context(), l.audit)
	if err != nil {
		l.Fatal(err)
	}
	if p.open() {
		return 0
	}
	return p.pos
}

func (l *logFixture) lastLogSeq() (end uint64) {
	err := l.log.From(l.Context(), 1, func(e journal.Entry) error { end = e.Seq; return nil })
	if err != nil {
		l.Fatal(err)
	}
	return end
}

// assertMatchesLog fails unless the audit log holds exactly the records of LOG, in
// order.
func (l *logFixture) assertMatchesLog() {
	l.Helper()
	var all []journal.Entry
	if err := l.log.From(l.Context(), 1, func(e journal.Entry) error { all = append(all, e); return nil }); err != nil {
		l.Fatal(err)
	}
	got := map[uint64]Entry{}
	byVP := map[int]uint64{}
	err := l.audit.Read(l.Context(), Query{}, func(raw Raw) error {
		m, err := decode(raw)
		if err != nil {
			return err
		}
		for _, e := range m.Entries() {
			if _, twice := got[e.Seq]; twice {
				l.Errorf("sequence %d is in the audit log twice", e.Seq)
			}
			got[e.Seq] = e
			if e.Seq <= byVP[e.VP] {
				l.Errorf("partition %d: sequence %d comes after %d", e.VP, e.Seq, byVP[e.VP])
			}
			byVP[e.VP] = e.Seq
		}
		return nil
	})
	if err != nil {
		l.Fatal(err)
	}
	if len(got) != len(all) {
		l.Errorf("LOG has %d entries, the audit log %d", len(all), len(got))
	}
	for _, e := range all {
		if a, ok := got[e.Seq]; !ok || a.Subject() != e.Subject || !bytes.Equal(a.Data, e.Data) || a.Time != e.Time.UnixMilli() {
			l.Errorf("sequence %d: LOG has %s %s, the audit log %s %s", e.Seq, e.Subject, e.Data, a.Subject(), a.Data)
		}
	}
	if problems := l.verifyAuditLog(); len(problems) > 0 {
		l.Errorf("the audit log does not verify: %v", problems)
	}
}

func (l *logFixture) verifyAuditLog() []string {
	l.Helper()
	r, err := VerifyLog(l.Context(), l.audit)
	if err != nil {
		l.Fatal(err)
	}
	return r.Problems
}

func TestEveryRecordIsInTheAuditLogOnce(t *testing.T) {
	l := newLogFixture(t)
	for i := range 500 {
		l.appendNext(fmt.Sprint("r", i%70))
	}
	l.runUntilCaughtUp(l.newWriter("a"))
	l.assertMatchesLog()
	for range 20 {
		l.appendNext("r1")
	}
	l.openJournal() // simulate another engine, whose owner records are audited too
	l.runUntilCaughtUp(l.newWriter("a"))
	l.assertMatchesLog()
	if len(l.stopped) > 0 {
		t.Errorf("partitions were stopped: %v", l.stopped)
	}
}

// Two concurrent writers, one of which may be stale, store every record once and in
// order. So does a writer whose writes fail, are partially stored or have an unknown
// outcome.
func TestFailingOrConcurrentWritersStoreEverythingOnce(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 1))
		l := newLogFixture(t)
		for i := range 300 {
			l.appendNext(fmt.Sprint("r", i%50))
		}
		faults := 20
		l.store.Inject(func(n int) Fault {
			if faults--; faults < 0 || rng.IntN(2) == 0 {
				return Fault{Stored: -1}
			}
			return Fault{Stored: rng.IntN(n + 1), Err: errors.New("no answer")}
		})
		writers := []*Writer{l.newWriter("a"), l.newWriter("b")}
		ctx, stop := context.WithCancel(t.Context())
		var work sync.WaitGroup
		for _, w := range writers {
			work.Go(func() {
				for ctx.Err() == nil {
					_ = w.session(ctx) // call session directly to skip the backoff in Run
				}
			})
		}
		for i := range 200 {
			l.appendNext(fmt.Sprint("r", i%30))
			if i%50 == 0 {
				if err := appendStandalone(ctx, l.store, Header{Kind: KindNote, VP: noteVP, Notes: []Note{{Verb: "auth.add", By: "marta"}}}, time.Now()); err != nil {
					t.Fatal(err)
				}
			}
		}
		l.waitFor(func() bool { return l.auditPosition() >= l.lastLogSeq() })
		stop()
		work.Wait()
		l.assertMatchesLog()
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func TestChainBreakIsRecordedAndStopsPartition(t *testing.T) {
	for name, spoil := range map[string]func(r *record.Record){
		"a version is missing":  func(r *record.Record) { r.V++ },
		"a version comes twice": func(r *record.Record) { r.V-- },
		"another record before": func(r *record.Record) { r.Prev = strings.Repeat("0", 64) },
		"no record before":      func(r *record.Record) { r.Prev = "" },
		"not a record":          nil,
	} {
		t.Run(name, func(t *testing.T) {
			l := newLogFixture(t)
			l.appendNext("x")
			r := *l.appendNext("x")
			l.appendNext("other")
			r.V, r.Prev = 3, l.lastHashes["x"]
			if spoil != nil {
				spoil(&r)
				l.appendRecord(&r)
			} else {
				l.appendRaw(record.Run, "x", `{"f":1,"agg":`)
			}
			l.appendNext("other")
			l.runUntilCaughtUp(l.newWriter("a"))
			l.assertMatchesLog()
			vp := events.Partition(record.Run, "x")
			if len(l.stopped) != 1 || l.stopped[vp] == "" {
				t.Errorf("stopped: %v, want partition %d only", l.stopped, vp)
			}
			found := 0
			_ = l.store.Read(t.Context(), Query{Filters: []string{filterOf(vp)}}, func(raw Raw) error {
				m, err := decode(raw)
				if err != nil {
					t.Fatal(err)
				}
				found += len(m.Breaks)
				return nil
			})
			if found != 1 {
				t.Errorf("%d breaks are in the audit log, want 1", found)
			}
		})
	}
}

// During a rolling upgrade, the older version may write the audit log and see records
// in an unknown format. They do not break the chain or stop a partition. Other records
// are still checked.
func TestNewerRecordFormatIsStoredWithoutBreak(t *testing.T) {
	l := newLogFixture(t)
	first := *l.appendNext("x")
	l.appendRaw(record.Run, "x", fmt.Sprintf(`{"f":%d,"agg":"run","id":"x","v":2}`, record.FormatVersion+1))
	first.V, first.Prev = 3, strings.Repeat("1", 64) // the writer cannot check this hash, because the previous record is unreadable
	l.appendRecord(&first)
	l.appendNext("other")
	l.runUntilCaughtUp(l.newWriter("a"))
	l.assertMatchesLog()
	if len(l.stopped) != 0 {
		t.Errorf("stopped: %v", l.stopped)
	}
	_ = l.store.Read(t.Context(), Query{Filters: []string{filterOf(events.Partition(record.Run, "x"))}}, func(raw Raw) error {
		if m, err := decode(raw); err != nil || len(m.Breaks) > 0 {
			t.Errorf("the audit log has %v, %v", m.Breaks, err)
		}
		return nil
	})
}

// A power failure loses the tail of LOG. The audit log keeps its copy, the partitions
// stop, and records later stored under the same sequences are audited too.
func TestLostTailIsDetectedAndRecorded(t *testing.T) {
	for _, more := range []int{0, 2, 40} {
		t.Run(fmt.Sprint(more, " records after it"), func(t *testing.T) {
			l := newLogFixture(t)
			for i := range 30 {
				l.appendNext(fmt.Sprint("r", i))
			}
			l.appendNext("lost")
			l.runUntilCaughtUp(l.newWriter("a"))
			end := l.lastLogSeq()
			l.mem.LoseTail(1)
			delete(l.lastRecords, "lost")
			for i := range more {
				l.appendNext(fmt.Sprint("r", i%30))
			}
			w := l.newWriter("b")
			ctx, stop := context.WithCancel(t.Context())
			var work sync.WaitGroup
			work.Go(func() { w.Run(ctx) })
			var losses []*Loss
			l.waitFor(func() bool {
				losses = nil
				_ = l.store.Read(t.Context(), Query{}, func(raw Raw) error {
					m, err := decode(raw)
					if err == nil && m.Loss != nil {
						losses = append(losses, m.Loss)
					}
					return err
				})
				return len(losses) > 0 && l.auditPosition() == l.lastLogSeq()
			})
			stop()
			work.Wait()
			vp := events.Partition(record.Run, "lost")
			if len(losses) != 1 || losses[0].From != end || losses[0].To != end || len(losses[0].Partitions) != 1 || losses[0].Partitions[0] != vp {
				t.Fatalf("losses: %+v; want sequence %d of partition %d", losses, end, vp)
			}
			if len(l.stopped) != 1 || l.stopped[vp] == "" {
				t.Errorf("stopped: %v, want partition %d", l.stopped, vp)
			}
			if problems := l.verifyAuditLog(); len(problems) > 0 {
				t.Errorf("the audit log does not verify: %v", problems)
			}
		})
	}
}

// A power failure truncates the audit log while its writer is running but idle. The
// lost part is stored again.
func TestLostAuditTailIsStoredAgain(t *testing.T) {
	l := newLogFixture(t)
	for i := range 20 {
		l.appendNext(fmt.Sprint("r", i))
	}
	ctx, stop := context.WithCancel(t.Context())
	var work sync.WaitGroup
	w := l.newWriter("a")
	work.Go(func() { w.Run(ctx) })
	l.waitFor(func() bool { return l.auditPosition() == l.lastLogSeq() })
	l.store.Change(func(msgs []Raw) []Raw { return msgs[:len(msgs)-1] })
	l.waitFor(func() bool { return l.auditPosition() == l.lastLogSeq() })
	stop()
	work.Wait()
	l.assertMatchesLog()
}

func TestNotes_OrderedAndFlushedOnClose(t *testing.T) {
	l := newLogFixture(t)
	n := NewNotes(l.store, "a", slog.New(slog.DiscardHandler))
	const many = 3000
	for i := range many {
		if err := n.Add(t.Context(), Note{Verb: "auth.add", What: fmt.Sprint(i)}); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	var got []string
	err := l.store.Read(t.Context(), Query{Filters: []string{"penstock.audit.*.api"}}, func(raw Raw) error {
		m, err := decode(raw)
		for _, note := range m.Notes {
			got = append(got, note.What)
		}
		return err
	})
	if err != nil || len(got) != many {
		t.Fatalf("%d notes of %d, %v", len(got), many, err)
	}
	for i, what := range got {
		if what != fmt.Sprint(i) {
			t.Fatalf("note %d is %s", i, what)
		}
	}
	if err := n.Add(t.Context(), Note{}); err == nil {
		t.Error("a note is taken after the end")
	}
}

// cancelingSource stops a writer as soon as it has received the last record.
type cancelingSource struct {
	journal.Journal
	last   uint64
	cancel func()
}

func (c cancelingSource) Tail(ctx context.Context, seq uint64, fn func(journal.Entry) error) error {
	return c.Journal.Tail(ctx, seq, func(e journal.Entry) error {
		if e.Seq == c.last {
			defer c.cancel()
		}
		return fn(e)
	})
}

func TestCleanStopStoresPendingRecords(t *testing.T) {
	l := newLogFixture(t)
	for range 50 {
		l.appendNext("a")
		ctx, end := context.WithCancel(t.Context())
		w := l.newWriter("a")
		w.o.Source, w.flushInterval = cancelingSource{l.log, l.lastLogSeq(), end}, time.Hour
		w.Run(ctx)
		if got, want := l.auditPosition(), l.lastLogSeq(); got != want {
			t.Fatalf("the audit log ends at %d, and %d was read", got, want)
		}
	}
}

// A stopping engine cancels its requests, but their completed actions must still be
// noted.
func TestNoteIsStoredAfterRequestIsCanceled(t *testing.T) {
	n := NewNotes(newLogFixture(t).store, "a", slog.New(slog.DiscardHandler))
	ended, end := context.WithCancel(t.Context())
	end()
	for range 20 {
		if err := n.Add(ended, Note{Verb: "auth.revoke"}); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// Denials that do not fit in the queue are counted.
func TestDenialsAreNotedOrCounted(t *testing.T) {
	l := newLogFixture(t)
	hold := make(chan struct{})
	l.store.Inject(func(int) Fault { <-hold; return Fault{Stored: -1} })
	n := NewNotes(l.store, "a", slog.New(slog.DiscardHandler))
	const many = 5000
	for range many {
		n.Refused(Note{Verb: "run.cancel", Status: events.StatusError, Code: events.CodeDenied})
	}
	close(hold)
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	sum := 0
	err := l.store.Read(t.Context(), Query{}, func(raw Raw) error {
		m, err := decode(raw)
		for _, note := range m.Notes {
			sum += max(1, note.Count)
		}
		return err
	})
	if err != nil || sum != many {
		t.Errorf("%d refusals are noted or counted, want %d, %v", sum, many, err)
	}
}

func TestHistoryIncludesCompactedRecords(t *testing.T) {
	l := newLogFixture(t)
	for i := range 60 {
		l.appendNext(fmt.Sprint("r", i%3))
	}
	l.runUntilCaughtUp(l.newWriter("a"))
	full, err := History(t.Context(), l.log, l.store, record.Run, "r1", time.Time{})
	if err != nil || len(full) != 20 {
		t.Fatalf("%d records, %v", len(full), err)
	}
	for _, keep := range []int{1, 7, 0} {
		got, err := History(t.Context(), purgedLog{l.log, keep}, l.store, record.Run, "r1", time.Now().Add(-time.Minute))
		if err != nil || len(got) != 20 {
			t.Fatalf("with %d records in LOG: %d records, %v", keep, len(got), err)
		}
		for i := range got {
			if got[i].Seq != full[i].Seq || got[i].Subject != full[i].Subject || !bytes.Equal(got[i].Data, full[i].Data) {
				t.Errorf("with %d records in LOG, record %d is another", keep, i+1)
			}
		}
	}
	// An unknown or wrong start time only makes the lookup slower.
	if got, err := History(t.Context(), purgedLog{l.log, 1}, l.store, record.Run, "r2", time.Now().Add(time.Hour)); err != nil || len(got) != 20 {
		t.Errorf("with a wrong beginning: %d records, %v", len(got), err)
	}
}

// purgedLog is a LOG in which only the last records of a subject are left.
type purgedLog struct {
	journal.Journal
	keep int
}

func (p purgedLog) History(ctx context.Context, subject string) ([]journal.Entry, error) {
	all, err := p.Journal.History(ctx, subject)
	return all[len(all)-p.keep:], err
}

// A recorded loss survives a restart. It is reported to any engine that takes the
// partition until it is confirmed.
func TestLost_ReportsLossUntilConfirmed(t *testing.T) {
	l := newLogFixture(t)
	for i := range 30 {
		l.appendNext(fmt.Sprint("r", i))
	}
	l.appendNext("lost")
	l.runUntilCaughtUp(l.newWriter("a"))
	l.mem.LoseTail(1)
	vp := events.Partition(record.Run, "lost")
	for _, when := range []string{"found by whoever takes the partition", "written down by the writer"} {
		lost, err := Lost(t.Context(), l.store, l.log)
		if err != nil || len(lost) != 1 || lost[vp] == nil {
			t.Errorf("%s: lost %v, %v; want partition %d", when, lost, err, vp)
		}
		if when == "found by whoever takes the partition" {
			l.writeLoss()
		}
	}
	if err := PutEpoch(t.Context(), l.store, "b", Epoch{Partition: vp, By: "admin", Reason: "it was looked at"}, time.Now()); err != nil {
		t.Fatal(err)
	}
	if lost, err := Lost(t.Context(), l.store, l.log); err != nil || len(lost) != 0 {
		t.Errorf("after an epoch: lost %v, %v", lost, err)
	}
}

// writeLoss runs a writer until it has recorded a loss.
func (l *logFixture) writeLoss() {
	ctx, stop := context.WithCancel(l.Context())
	var work sync.WaitGroup
	work.Go(func() { l.newWriter("b").Run(ctx) })
	l.waitFor(func() (written bool) {
		_ = l.store.Read(ctx, Query{}, func(raw Raw) error {
			m, err := decode(raw)
			written = written || err == nil && m.Loss != nil
			return err
		})
		return written
	})
	stop()
	work.Wait()
}

// levelRecorder is a log handler that records the level of each message.
type levelRecorder struct {
	slog.Handler
	logged chan slog.Level
}

func (l levelRecorder) Enabled(context.Context, slog.Level) bool { return true }

func (l levelRecorder) Handle(_ context.Context, r slog.Record) error {
	l.logged <- r.Level
	return nil
}

// Every note advances the audit log, and the writer resumes after it. That is routine
// in a quiet installation and must not log a warning.
func TestNotesDoNotCauseWriterWarnings(t *testing.T) {
	l := newLogFixture(t)
	log := levelRecorder{slog.DiscardHandler, make(chan slog.Level, 100)}
	w := l.newWriter("a")
	w.o.Log = slog.New(log)
	ctx, stop := context.WithCancel(t.Context())
	over := make(chan struct{})
	go func() { defer close(over); w.Run(ctx) }()
	l.appendNext("x")
	l.waitFor(func() bool { return l.auditPosition() >= l.lastLogSeq() })
	for heard := 0; heard < 5; { // keep adding notes, because the writer misses those that arrive while it restarts
		if err := appendStandalone(ctx, l.audit, Header{Kind: KindNote, Writer: "b", VP: noteVP, Notes: []Note{{By: "marta", Verb: "auth.add"}}}, time.Now()); err != nil {
			t.Fatal(err)
		}
		select {
		case level := <-log.logged:
			if heard++; level >= slog.LevelWarn {
				t.Errorf("the writer tells of a note as %v", level)
			}
		case <-time.After(20 * time.Millisecond):
		}
	}
	stop()
	<-over
}
