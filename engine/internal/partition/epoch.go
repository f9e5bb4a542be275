package partition

import (
	"context"
	"errors"
	"fmt"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
)

// Epoch describes how a stopped partition resumes after an administrator has confirmed
// the loss.
type Epoch struct {
	Partition  int
	Stopped    string       // why the partition was stopped
	Known      Checkpoint   // its last checkpoint
	Newest     Mark         // the newest surviving record, after which the partition continues
	Unreadable []Unreadable // aggregates that cannot be recovered
}

// Unreadable is the last record of an aggregate that cannot be read.
type Unreadable struct {
	Seq     uint64
	Subject string
	Why     string
}

// NewEpoch resumes a stopped partition from its surviving records. It first calls
// confirm, so that the caller can record the epoch. The partition stays stopped if
// confirm fails, or if it was stopped because a newer version of Penstock wrote to it.
func (o *Owner) NewEpoch(ctx context.Context, vp int, confirm func(Epoch) error) error {
	p := o.parts[vp].Load()
	switch begins := o.Stopped()[vp] != nil; {
	case p == nil && begins:
		return fmt.Errorf("a new epoch is already starting for partition %d; try again shortly", vp)
	case p == nil:
		return fmt.Errorf("partition %d: %w", vp, ErrNotOwner)
	}
	why := p.stopReason()
	if !errors.Is(why, ErrStopped) {
		return fmt.Errorf("partition %d is not stopped, so it does not need a new epoch", vp)
	}
	o.setResuming(vp, why)
	defer o.setResuming(vp, nil)
	if err := o.Release(ctx, []int{vp}); err != nil {
		o.o.Log.Warn("could not release a stopped partition cleanly", "partition", vp, "error", err)
	}
	err := o.takeWithEpoch(ctx, vp, &Epoch{Partition: vp, Stopped: why.Error()}, confirm)
	if err != nil { // retake the partition normally, so that it is stopped again with the current reason
		return errors.Join(err, o.Take(ctx, []int{vp}))
	}
	return nil
}

// setResuming keeps a partition listed as stopped while its new epoch starts. A nil
// reason clears the entry once the attempt has finished.
func (o *Owner) setResuming(vp int, why error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if why == nil {
		delete(o.resuming, vp)
		return
	}
	if o.resuming == nil {
		o.resuming = map[int]error{}
	}
	o.resuming[vp] = why
}

// takeWithEpoch takes a partition, accepting its records as they are.
func (o *Owner) takeWithEpoch(ctx context.Context, vp int, epoch *Epoch, confirm func(Epoch) error) error {
	t, err := o.claim(ctx, []int{vp})
	if err != nil {
		return err
	}
	t.epoch, t.confirm = epoch, confirm
	if err := t.take(ctx); err != nil {
		t.abort()
		return err
	}
	t.activate()
	return nil
}

// confirmEpoch fills in the epoch and passes it to the confirm callback.
func (t *takeover) confirmEpoch() error {
	vp := t.epoch.Partition
	if err := t.bad[vp]; isNewerFormat(err) {
		return fmt.Errorf("partition %d has not lost any records: %w", vp, err)
	}
	delete(t.bad, vp) // forget the stop reason, because the new epoch replaces the partition's checkpoint
	t.epoch.Known, t.epoch.Newest = t.ckpts[vp], t.mark(vp)
	return t.confirm(*t.epoch)
}

// isNewerFormat reports whether err means that a newer version of Penstock wrote the
// record.
func isNewerFormat(err error) bool {
	_, unknown := errors.AsType[*record.FormatError](err)
	return unknown || errors.Is(err, env.ErrUnknown)
}
