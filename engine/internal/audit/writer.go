package audit

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
)

// Batch size limits.
const (
	groupBytes       = 4 << 20   // record bytes per group under load
	partBytes        = 256 << 10 // record bytes per message, unless a single record is larger
	maxPendingProbes = 720       // write probes to collect before storing them; one hour's worth on an idle LOG
)

// Source is the writer's view of LOG. journal.Journal implements it.
type Source interface {
	From(ctx context.Context, seq uint64, fn func(journal.Entry) error) error
	Tail(ctx context.Context, seq uint64, fn func(journal.Entry) error) error
}

// Options configure a Writer.
type Options struct {
	Source   Source
	Store    Store
	Instance string
	// Stop is called for partitions with inconsistent records. The partition may already
	// be stopped, or be owned by another engine.
	Stop func(vp int, err error)
	Log  *slog.Logger
	Now  func() time.Time // time.Now when nil
}

// Writer copies LOG into the audit log. One writer is enough, but concurrent writers
// are safe.
type Writer struct {
	o                 Options
	flushInterval     time.Duration // maximum time between groups
	tailCheckInterval time.Duration // how often to check that the log's end is unchanged
	confirmed         atomic.Uint64
}

// NewWriter returns a Writer. Call Run to start it.
func NewWriter(o Options) *Writer {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return &Writer{o: o, flushInterval: time.Second, tailCheckInterval: defaultTailCheckInterval}
}

// Confirmed returns the LOG sequence up to which this writer knows the audit log to be
// complete.
func (w *Writer) Confirmed() uint64 { return w.confirmed.Load() }

// initialRetryDelay is Run's delay after the first failure.
const initialRetryDelay = 100 * time.Millisecond

// Run writes until ctx ends. After any error it backs off and restarts from the
// position stored in the audit log.
func (w *Writer) Run(ctx context.Context) {
	for wait := initialRetryDelay; ; wait = min(2*wait, 10*time.Second) {
		before, began := w.Confirmed(), time.Now()
		err := w.session(ctx)
		if ctx.Err() != nil {
			return
		}
		if w.Confirmed() > before || time.Since(began) >= w.flushInterval {
			wait = initialRetryDelay
		}
		level := levelOf(err, wait)
		w.o.Log.Log(ctx, level, "writing to the audit log was interrupted; resuming from the last position", "error", err)
		if !repeat.Pause(ctx, wait) {
			return
		}
	}
}

// levelOf returns the log level for the error that ended a session. Every note
// advances the audit log, so ErrBehind is normal unless it keeps recurring.
func levelOf(err error, wait time.Duration) slog.Level {
	if errors.Is(err, ErrBehind) && wait < 8*initialRetryDelay {
		return slog.LevelDebug
	}
	return slog.LevelWarn
}

// session writes until an error occurs.
func (w *Writer) session(ctx context.Context) error {
	at, err := findPosition(ctx, w.o.Store)
	if err != nil {
		return err
	}
	if at, err = w.reconcile(ctx, at); err != nil {
		return err
	}
	w.confirmed.Store(at.pos)
	g := &group{w: w, at: at, next: at.pos + 1, chain: newChain()}
	reading, stop := context.WithCancel(ctx)
	entries, ended := make(chan journal.Entry), make(chan error, 1)
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	work.Go(func() {
		ended <- w.o.Source.Tail(reading, g.next, func(e journal.Entry) error {
			select {
			case entries <- e:
				return nil
			case <-reading.Done():
				return reading.Err()
			}
		})
	})
	tick, looked := time.NewTicker(w.flushInterval), time.Now()
	defer tick.Stop()
	for err == nil {
		select {
		case e := <-entries:
			err = g.add(ctx, e)
		case <-tick.C:
			if err = g.store(ctx); err == nil && time.Since(looked) >= w.tailCheckInterval {
				looked, err = time.Now(), g.checkTail(ctx)
			}
		case err = <-ended:
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if ctx.Err() != nil { // clean shutdown: store what was read
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
		defer cancel()
		return g.store(last)
	}
	return err
}

// reconcile compares the end of the audit log with LOG and records any loss.
func (w *Writer) reconcile(ctx context.Context, at logPosition) (logPosition, error) {
	loss, changed, err := compareTail(ctx, w.o.Store, w.o.Source, at)
	if err != nil {
		return at, err
	}
	for vp, err := range changed {
		w.stop(vp, err)
	}
	if loss == nil {
		return at, nil
	}
	w.o.Log.Error("the store lost its newest records, which the audit log still has", "from", loss.From, "to", loss.To, "partitions", loss.Partitions)
	for _, vp := range loss.Partitions {
		w.stop(vp, loss.err())
	}
	now := w.o.Now()
	pos := min(at.pos, loss.From-1)
	maps.DeleteFunc(at.have, func(seq uint64, _ bool) bool { return seq >= loss.From })
	h := Header{Format: FormatVersion, Kind: KindLoss, Writer: w.o.Instance, At: now.UnixMilli(), Pos: pos, Open: at.open(), Prev: at.digest, VP: epochVP, Loss: loss}
	line, err := json.Marshal(h)
	if err != nil {
		return at, err
	}
	if err := w.o.Store.Append(ctx, at.seq, []Out{{Subject: subject(epochVP, now), Data: line}}); err != nil {
		return at, err
	}
	return findPosition(ctx, w.o.Store)
}

func (w *Writer) stop(vp int, err error) {
	w.o.Log.Error("the audit log found inconsistent records", "partition", vp, "error", err)
	if w.o.Stop != nil {
		w.o.Stop(vp, err)
	}
}

// group holds the records that were read but not yet stored.
type group struct {
	w     *Writer
	chain *chainChecker

	at      logPosition
	next    uint64 // the next expected LOG sequence
	entries []pendingRecord
	size    int
	missing [][2]uint64
	probes  [][2]uint64
}

// pendingRecord is a record read from LOG.
type pendingRecord struct {
	journal.Entry
	vp   int
	key  string
	hash [sha256.Size]byte
	why  string // why the record breaks the hash chain; empty if it does not
}

// add handles the next record of LOG.
func (g *group) add(ctx context.Context, e journal.Entry) error {
	if e.Damaged { // skip it; its sequence is reported as missing when the next record arrives
		return nil
	}
	if e.Seq > g.next {
		g.missing = append(g.missing, [2]uint64{g.next, e.Seq - 1})
		g.w.o.Log.Error("records are missing from the store", "from", g.next, "to", e.Seq-1)
	}
	g.next = e.Seq + 1
	if journal.IsProbe(e) {
		g.addProbe(e.Seq)
		return nil
	}
	t := pendingRecord{Entry: e, hash: sha256.Sum256(e.Data)}
	var err error
	if t.vp, t.key, err = parseLogSubject(e.Subject); err != nil {
		return err // unreachable: the stream accepts no other subjects
	}
	fault := g.chain.check(&t)
	if fault != nil {
		// If the audit log has advanced, a partition may have been resumed after a loss, which
		// invalidates the cached chain.
		if last, err := g.w.o.Store.Last(ctx); err != nil || last.Seq != g.at.seq {
			return cmp.Or(err, ErrBehind)
		}
		t.why = fault.Error()
	}
	if g.at.have[e.Seq] {
		return nil
	}
	g.entries = append(g.entries, t)
	if g.size += len(e.Data); g.size >= groupBytes || fault != nil {
		if err := g.store(ctx); err != nil {
			return err
		}
	}
	if fault != nil { // stop the partition only after storing the break, so that it is reported once
		g.w.stop(t.vp, fmt.Errorf("%s, sequence %d: %w", e.Subject, e.Seq, fault))
	}
	return nil
}

// addProbe records that a sequence of LOG holds a write probe instead of a record.
func (g *group) addProbe(seq uint64) {
	if n := len(g.probes); n > 0 && g.probes[n-1][1] == seq-1 {
		g.probes[n-1][1] = seq
		return
	}
	g.probes = append(g.probes, [2]uint64{seq, seq})
}

// idle reports whether the group has nothing that needs storing yet. A group with
// only write probes is still stored occasionally, because the janitor removes probes
// only after the audit log has accounted for them.
func (g *group) idle() bool {
	if len(g.entries) > 0 {
		return false
	}
	n := uint64(0)
	for _, p := range g.probes {
		n += p[1] - p[0] + 1
	}
	return n < maxPendingProbes
}

// store appends the pending records to the audit log as one atomic group of
// messages.
func (g *group) store(ctx context.Context) error {
	if g.idle() || g.next <= g.at.to { // the remainder of a partially written group must be stored in one batch
		return nil
	}
	msgs, digest, err := g.encode()
	if err == nil {
		err = g.w.o.Store.Append(ctx, g.at.seq, msgs)
	}
	if err != nil {
		return err
	}
	g.at = logPosition{seq: g.at.seq + uint64(len(msgs)), digest: digest, pos: g.next - 1}
	clear(g.entries)
	g.entries, g.size, g.missing, g.probes = g.entries[:0], 0, nil, nil
	g.w.confirmed.Store(g.at.pos)
	return nil
}

// defaultTailCheckInterval is how often the writer checks that the end of the audit
// log is unchanged, even when idle. A power failure may have truncated it, and the
// lost part must then be stored again.
const defaultTailCheckInterval = 5 * time.Second

func (g *group) checkTail(ctx context.Context) error {
	last, err := g.w.o.Store.Last(ctx)
	if err == nil && last.Seq != g.at.seq {
		return ErrBehind
	}
	return nil // the next append reports an unreachable store
}

// encode returns the messages of a group and the digest of the last one.
func (g *group) encode() ([]Out, string, error) {
	slices.SortStableFunc(g.entries, func(a, b pendingRecord) int { return cmp.Compare(a.vp, b.vp) })
	var parts [][]pendingRecord
	for rest := g.entries; len(rest) > 0; {
		n, size := 0, 0
		for n < len(rest) && rest[n].vp == rest[0].vp && (n == 0 || size+len(rest[n].Data) <= partBytes) {
			size += len(rest[n].Data)
			n++
		}
		parts = append(parts, rest[:n])
		rest = rest[n:]
	}
	if len(parts) == 0 {
		parts = append(parts, nil)
	}
	now := g.w.o.Now()
	h := Header{Format: FormatVersion, Kind: KindLog, Writer: g.w.o.Instance, At: now.UnixMilli(), Prev: g.at.digest,
		From: g.at.pos + 1, To: g.next - 1, Parts: len(parts)}
	msgs := make([]Out, len(parts))
	for i, part := range parts {
		h.Part, h.VP, h.Pos, h.Open, h.Missing, h.Probes = i+1, epochVP, g.at.pos, true, nil, nil
		if len(part) > 0 {
			h.VP = part[0].vp
		}
		if i == 0 {
			h.Missing, h.Probes = g.missing, g.probes
		}
		if i == len(parts)-1 {
			h.Pos, h.Open = h.To, false
		}
		data, digest, err := encode(h, part)
		if err != nil {
			return nil, "", err
		}
		msgs[i] = Out{Subject: subject(h.VP, now), Data: data}
		h.Prev = digest
	}
	return msgs, h.Prev, nil
}

// encode returns one message and its digest.
func encode(h Header, part []pendingRecord) (data []byte, digest string, err error) {
	h.Records, h.Breaks = make([]Stored, len(part)), nil
	size := 0
	for i, t := range part {
		h.Records[i] = Stored{Seq: t.Seq, Time: t.Time.UnixMilli(), Key: t.key, Size: len(t.Data)}
		size += len(t.Data) + 1
		if t.why != "" {
			h.Breaks = append(h.Breaks, Break{Seq: t.Seq, Why: t.why})
		}
	}
	line, err := json.Marshal(h)
	if err != nil {
		return nil, "", err
	}
	d := newDigest(h.Prev, line)
	data = make([]byte, 0, len(line)+1+size)
	data = append(append(data, line...), '\n')
	for _, t := range part {
		data = append(append(data, t.Data...), '\n')
		d.record(t.hash)
	}
	return data, d.sum(), nil
}

// errChain means that a record does not follow its predecessor.
var errChain = errors.New("the record hash chain is broken")
