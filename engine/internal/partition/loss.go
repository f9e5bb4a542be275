package partition

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/record"
)

// watchStore checks after each connection interruption that the store still has what
// it acknowledged. A server that restarts after a power failure may have lost the end
// of the journal. The next owner would detect that from the checkpoint, but the
// current owner must stop too.
func (o *Owner) watchStore() {
	for seen := uint64(0); repeat.Pause(o.ctx, time.Second); {
		now := o.o.Journal.Interruptions()
		if now == seen {
			continue
		}
		err := o.checkForLostRecords()
		if err == nil {
			seen = now
			continue
		}
		if !errors.Is(err, context.Canceled) { // canceled means that the engine is stopping
			o.o.Log.Warn("the connection was interrupted; cannot check yet whether the store lost data", "error", err)
		}
		if !repeat.Pause(o.ctx, time.Second) {
			return
		}
	}
}

// checkForLostRecords stops the partitions whose newest record the store has lost. It
// checks every partition, because later writes may have reused the lost sequences.
func (o *Owner) checkForLostRecords() error {
	for p := range o.held {
		m := p.out.last()
		if m.Seq == 0 || p.stopReason() != nil {
			continue
		}
		e, err := o.o.Journal.At(p.ctx, m.Seq)
		switch {
		case err == nil && record.Hash(e.Data) == m.Hash, errors.Is(err, journal.ErrNotFound): // a record that is not found may have been purged, which is not a loss
		case err == nil, errors.Is(err, journal.ErrLost):
			p.stop(fmt.Errorf("the record at sequence %d is no longer in the store: the newest records were lost", m.Seq))
		case p.ctx.Err() == nil: // otherwise the partition is no longer ours
			return err
		}
	}
	return nil
}
