package partition

import (
	"context"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// redo reads the records after the checkpoints of partitions that are being taken, so
// that they are dispatched again. It also verifies the records against the
// checkpoints.
type redo struct {
	t       *takeover
	from    uint64          // first sequence to read; 0 if there is nothing to read
	newest  map[int]uint64  // sequence of the last record of each partition that must be read
	known   map[uint64]int  // maps the newest sequence in each checkpoint to its partition
	chains  map[string]link // last record that was read, by subject
	pending []*entry        // entries to dispatch, in order
}

// link is the version and hash that an aggregate's next record must follow.
type link struct {
	v    int64
	hash string
}

// redo dispatches the pending records of the healthy partitions.
func (t *takeover) redo(ctx context.Context) error {
	r := &redo{t: t, newest: map[int]uint64{}, known: map[uint64]int{}, chains: map[string]link{}}
	removed := t.expiredTails(ctx)
	for _, vp := range t.vps {
		if t.bad[vp] == nil {
			r.add(vp, t.epoch != nil || removed[vp])
		}
	}
	if r.from > 0 {
		if err := t.o.o.Journal.From(ctx, r.from, r.read); err != nil {
			return fmt.Errorf("read undispatched records: %w", err)
		}
	}
	var replaced []*partition
	for vp, p := range t.parts {
		if t.bad[vp] == nil {
			p.out.open.Store(true)
			if p.out.replace {
				replaced = append(replaced, p)
			}
		}
	}
	t.o.pub.ready.put(r.pending...)
	t.o.pub.ready.nudge()
	return t.o.flushAndCheckpoint(ctx, replaced)
}

// add determines where to start reading a partition: after the last dispatched record,
// or at the record that the checkpoint names, to verify its hash. With replace, the
// existing records are accepted regardless of the checkpoint.
func (r *redo) add(vp int, replace bool) {
	p, c, newest := r.t.parts[vp], r.t.ckpts[vp], r.t.mark(vp)
	c.Skip = p.skip
	p.out.stored, p.out.ckpt, p.out.replace = newest, c, replace
	if replace {
		p.out.ckpt = Checkpoint{Skip: c.Skip}
	} else if err := c.checkTail(newest); err != nil {
		r.t.bad[vp] = err
		return
	}
	if newest.Seq <= c.Seq {
		return
	}
	from := c.Seq + 1
	if !replace && c.Hash != "" && c.Last < newest.Seq {
		r.known[c.Last] = vp
		from = min(from, c.Last)
	}
	r.newest[vp] = newest.Seq
	if r.from == 0 || from < r.from {
		r.from = from
	}
}

// read handles a record stored after one of the checkpoints.
func (r *redo) read(e journal.Entry) error {
	t := r.t
	if e.Damaged {
		r.damaged(e.Seq)
		return nil
	}
	vp := events.LogPartition(e.Subject)
	if of, ok := r.known[e.Seq]; ok {
		if err := t.ckpts[of].Check(Mark{e.Seq, record.Hash(e.Data)}); err != nil {
			t.bad[of] = err
		}
	}
	p := t.parts[vp]
	if p == nil || t.bad[vp] != nil || e.Seq <= t.ckpts[vp].Seq || e.Seq > r.newest[vp] || slices.Contains(p.skip, e.Seq) {
		return nil
	}
	if err := r.queueRecord(p, e); err != nil && !p.out.replace {
		t.bad[vp] = fmt.Errorf("%s, sequence %d: %w", e.Subject, e.Seq, err)
	}
	return nil
}

// damaged stops every partition that could have an undispatched record at seq, because
// the store cannot tell which partition an unreadable record belongs to.
func (r *redo) damaged(seq uint64) {
	t := r.t
	for vp := range r.newest {
		if p := t.parts[vp]; t.ckpts[vp].Seq < seq && t.bad[vp] == nil && !p.out.replace && !slices.Contains(p.skip, seq) {
			t.bad[vp] = fmt.Errorf("cannot read a record at or before sequence %d because the store file is damaged; it may be an undispatched record of this partition", seq)
		}
	}
}

// queueRecord checks that a record follows its predecessor and queues its tasks and
// events for publishing.
func (r *redo) queueRecord(p *partition, e journal.Entry) error {
	rec, err := record.Decode(e.Data)
	if err != nil {
		return err
	}
	if before, ok := r.chains[e.Subject]; ok && !p.out.replace && (rec.V != before.v+1 || rec.Prev != before.hash) {
		return fmt.Errorf("version %d does not follow the previous record, version %d", rec.V, before.v)
	}
	r.chains[e.Subject] = link{rec.V, record.Hash(e.Data)}
	if len(rec.Tasks)+len(rec.Events) == 0 {
		return nil
	}
	if r.t.o.o.Traces == nil {
		rec.State = nil // drop the state, which is large and not needed for publishing
	}
	x := p.out.add(p, e.Seq-1)
	x.r = rec
	r.pending = append(r.pending, x)
	return nil
}
