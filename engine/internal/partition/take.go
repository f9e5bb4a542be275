package partition

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// Take acquires partitions. It stores owner records, which fence out other engines,
// reads the partitions, verifies them against their checkpoints, and resumes their
// work. Only then does it serve their commands. On success, every partition is held
// unless it has already been lost again. A partition whose records were lost or
// changed is held but stopped, and the others continue. On error, no additional
// partition is held.
//
// Take and Release may be called concurrently for different partitions.
func (o *Owner) Take(ctx context.Context, vps []int) error {
	t, err := o.claim(ctx, vps)
	if err != nil || len(t.vps) == 0 {
		return err
	}
	if err := t.take(ctx); err != nil {
		t.abort()
		return err
	}
	t.activate()
	return nil
}

// Release gives up partitions. It rejects new commands, finishes queued ones,
// publishes their messages and stores the checkpoints. Afterward none of the
// partitions is held, even on error.
func (o *Owner) Release(ctx context.Context, vps []int) error {
	parts := o.beginRelease(vps)
	for _, p := range parts {
		p.close(fmt.Errorf("partition %d: %w", p.vp, ErrNotOwner))
	}
	var errs []error
	for _, p := range parts {
		select {
		case <-p.idle:
		case <-ctx.Done():
			errs = append(errs, fmt.Errorf("partition %d was released with commands in flight: %w", p.vp, ctx.Err()))
		}
	}
	if len(parts) > 0 {
		errs = append(errs, o.flushAndCheckpoint(ctx, parts))
	}
	for _, p := range parts {
		o.remove(p, fmt.Errorf("partition %d: %w", p.vp, ErrNotOwner))
		o.endTransition(p)
	}
	return errors.Join(errs...)
}

// beginRelease marks the held partitions among vps as being released.
func (o *Owner) beginRelease(vps []int) (parts []*partition) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, vp := range vps {
		if p := o.parts[vp].Load(); p != nil && o.changing[vp] == nil {
			o.changing[vp] = p
			parts = append(parts, p)
		}
	}
	return parts
}

// endTransition marks a partition as no longer being taken or released.
func (o *Owner) endTransition(p *partition) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.changing[p.vp], o.previous[p.vp] = nil, p
}

// takeover is the state of a Take in progress.
type takeover struct {
	o       *Owner
	vps     []int
	parts   map[int]*partition
	ckpts   map[int]Checkpoint
	newest  map[int]journal.Entry // last record of each partition
	bad     map[int]error         // why each damaged partition must be stopped
	outbox  map[int]map[key]any   // by partition, the states that have messages awaiting a response
	epoch   *Epoch                // set if a loss was confirmed; the existing records are accepted
	confirm func(Epoch) error     // records the epoch
}

// claim reserves the partitions against concurrent Take and Release calls, and waits
// for commands from earlier ownership to finish.
func (o *Owner) claim(ctx context.Context, vps []int) (*takeover, error) {
	t := &takeover{o: o, parts: map[int]*partition{}, ckpts: map[int]Checkpoint{}, newest: map[int]journal.Entry{}, bad: map[int]error{}, outbox: map[int]map[key]any{}}
	var before []*partition
	o.mu.Lock()
	for _, vp := range vps {
		if o.closed.Load() || o.changing[vp] != nil {
			o.mu.Unlock()
			t.abort()
			if o.closed.Load() {
				return nil, errClosing
			}
			return nil, fmt.Errorf("partition %d is already being acquired or released", vp)
		}
		if o.parts[vp].Load() != nil {
			continue
		}
		p := o.newPartition(vp)
		o.changing[vp], t.parts[vp], t.vps = p, p, append(t.vps, vp)
		if o.previous[vp] != nil {
			before = append(before, o.previous[vp])
		}
	}
	o.mu.Unlock()
	for _, p := range before {
		// Records decided under the earlier ownership must not be appended under the new
		// fence.
		select {
		case <-p.idle:
		case <-ctx.Done():
			t.abort()
			return nil, fmt.Errorf("partition %d still has earlier commands in flight: %w", p.vp, ctx.Err())
		}
	}
	return t, nil
}

// abort cancels the takeover and leaves the partitions not held.
func (t *takeover) abort() {
	t.o.mu.Lock()
	defer t.o.mu.Unlock()
	for vp, p := range t.parts {
		t.o.o.Journal.Disown([]int{vp})
		t.o.changing[vp] = nil
		p.out.open.Store(false)
		p.cancel()
	}
}

func (t *takeover) take(ctx context.Context) error {
	t.o.watching.Do(t.o.startBackground) // start these first, because redo may wait for its messages to be published
	if err := t.o.o.Journal.Own(ctx, t.vps, t.o.token); err != nil {
		return fmt.Errorf("take over partitions: %w", err)
	}
	stored, err := t.o.o.Journal.LoadCheckpoints(ctx)
	if err != nil {
		return fmt.Errorf("read the checkpoints: %w", err)
	}
	for _, vp := range t.vps {
		if t.ckpts[vp], err = readCheckpoint(stored[vp]); err != nil {
			t.bad[vp] = err
		}
		t.parts[vp].skip = t.ckpts[vp].Skip
	}
	if err := t.o.o.Journal.LastPerSubject(ctx, Filters(t.vps), t.read); err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	if t.epoch != nil {
		err = t.confirmEpoch()
	} else {
		err = t.checkAuditLog(ctx)
	}
	if err != nil {
		return err
	}
	return t.redo(ctx)
}

// startBackground starts the goroutines that run for the lifetime of the owner.
func (o *Owner) startBackground() {
	o.pub.work.Go(o.pub.run)
	o.pub.work.Go(func() { o.checkpointLoop(o.pub.ctx) })
	o.work.Go(o.watchBeats)
	o.work.Go(o.watchStore)
	o.work.Go(o.evict)
}

// checkAuditLog stops partitions whose lost records only the audit log reveals.
func (t *takeover) checkAuditLog(ctx context.Context) error {
	if t.o.o.Audit == nil {
		return nil
	}
	lost, err := t.o.o.Audit.Missing(ctx, t.vps)
	if err != nil {
		return fmt.Errorf("compare the log with the audit log: %w", err)
	}
	stopped := map[int][]byte{}
	for _, vp := range t.vps {
		if t.bad[vp] != nil || lost[vp] == nil {
			continue
		}
		t.bad[vp] = lost[vp]
		if c := t.ckpts[vp]; c.Stop == "" {
			c.Stop = lost[vp].Error()
			stopped[vp], _ = json.Marshal(c) // numbers and strings always encode
		}
	}
	if len(stopped) == 0 {
		return nil
	}
	// Save the reason, because the audit log may not report the loss at the next start.
	return t.o.o.Journal.Checkpoint(ctx, stopped)
}

// maxFilters is the most partitions that are read with individual filters. Above it,
// all records are read and those of other partitions are skipped.
const maxFilters = 128

// Filters returns subject filters for the records of the partitions. They may also
// match other records.
func Filters(vps []int) []string {
	if len(vps) > maxFilters {
		return []string{journal.AllRecords}
	}
	var filters []string
	for _, vp := range vps {
		filters = append(filters, fmt.Sprintf("penstock.log.%d.>", vp))
	}
	return filters
}

// read handles the last record of an aggregate.
func (t *takeover) read(e journal.Entry) error {
	vp := events.LogPartition(e.Subject)
	p := t.parts[vp]
	if p == nil {
		return nil
	}
	if e.Seq > t.newest[vp].Seq {
		t.newest[vp] = e
	}
	if slices.Contains(p.skip, e.Seq) {
		return nil
	}
	err := errDamaged
	if !e.Damaged {
		err = t.recover(p, e)
	}
	switch {
	case err == nil:
	case t.epoch != nil && !isNewerFormat(err):
		t.epoch.Unreadable = append(t.epoch.Unreadable, Unreadable{e.Seq, e.Subject, err.Error()})
		p.skip = append(p.skip[:len(p.skip):len(p.skip)], e.Seq)
	default:
		t.bad[vp] = fmt.Errorf("%s, sequence %d: %w", e.Subject, e.Seq, err)
	}
	return nil
}

// errDamaged means that the store has a record but cannot read it.
var errDamaged = errors.New("cannot read the record: the store file is damaged")

// expiredTails returns the partitions whose newest checkpointed record was deleted
// because of its age, after it had ended its run or event. Nothing was lost in that
// case, and the existing records are accepted.
func (t *takeover) expiredTails(ctx context.Context) map[int]bool {
	asked := map[int]uint64{}
	for _, vp := range t.vps {
		known := t.ckpts[vp].newest()
		if t.bad[vp] == nil && t.epoch == nil && t.ckpts[vp].Stop == "" && t.mark(vp).Seq < known.Seq {
			asked[vp] = known.Seq
		}
	}
	if len(asked) == 0 || t.o.o.Audit == nil {
		return nil
	}
	hashes, err := t.o.o.Audit.Ended(ctx, asked)
	if err != nil {
		t.o.o.Log.Error("cannot read the audit log to check whether missing records expired", "error", err)
		return nil
	}
	removed := map[int]bool{}
	for vp, hash := range hashes {
		known := t.ckpts[vp].newest()
		removed[vp] = known.Hash == "" || known.Hash == hash
	}
	return removed
}

// mark returns the sequence and hash of a partition's newest record.
func (t *takeover) mark(vp int) Mark {
	e, ok := t.newest[vp]
	if !ok || e.Damaged { // a missing or damaged record has no known hash
		return Mark{Seq: e.Seq}
	}
	return Mark{e.Seq, record.Hash(e.Data)}
}

// activate marks the partitions as held and starts serving their commands.
func (t *takeover) activate() {
	o := t.o
	stopped := map[string][]int{} // group partitions by stop reason, so that all restored partitions are reported once
	for _, vp := range t.vps {
		if err := t.bad[vp]; err != nil && t.parts[vp].halt(err) {
			stopped[err.Error()] = append(stopped[err.Error()], vp)
		}
	}
	for _, vps := range stopped {
		o.reportStopped(vps, t.bad[vps[0]])
	}
	o.mu.Lock()
	for vp, p := range t.parts {
		o.parts[vp].Store(p)
		o.changing[vp], o.previous[vp] = nil, p
	}
	closed := o.closed.Load()
	o.mu.Unlock()
	for vp, p := range t.parts {
		switch {
		case closed:
			p.end(errClosing)
		case t.bad[vp] == nil:
			p.goIfActive(func() { p.timers(p.due, p) })
			p.goIfActive(func() { p.timers(p.calendarDue, wall{t.o.clock}) })
			for k, state := range t.outbox[vp] {
				p.deliver(k, outboxOf(state))
			}
		}
	}
	t.reportRecordsAhead()
	o.requestTaskRecheck()
}
