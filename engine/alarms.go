package engine

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// reportIngressLoss notifies subscribers that incoming events may have been lost
// because their stream was recreated, restored or truncated. It does not block.
func (e *Engine) reportIngressLoss(recorded, last uint64) {
	e.owner.Tell("/penstock/events", events.EventRefused, time.UnixMilli(e.peers.Now()).UTC(), events.Happening{Reasons: []string{fmt.Sprintf(
		"the stream of incoming events was recreated, restored from a backup or truncated: it ends at sequence %d, but events up to %d were already recorded; send the lost events again", last, recorded)}})
}

// timerHoldReason returns why the timers of a run are suspended, or "" if this
// engine knows of no reason.
func (e *Engine) timerHoldReason(run string) string {
	if why := e.owner.HeldFor(run); why != "" {
		return why
	}
	partitionID := events.Partition(record.Run, run)
	if e.owner.Owns(partitionID) {
		return ""
	}
	for _, m := range e.membership.Members() {
		if m.Holds.Partitions.Has(partitionID) {
			return m.Clock
		}
	}
	return ""
}

// measureServerSkew returns how far the NATS server's clock is ahead of this
// engine's.
func measureServerSkew(ctx context.Context, js jetstream.JetStream, wall func() time.Time) (time.Duration, error) {
	sentAt := wall()
	s, err := js.Stream(ctx, events.StreamLog)
	if err != nil {
		return 0, fmt.Errorf("stream %s: %w", events.StreamLog, err)
	}
	if at := s.CachedInfo().TimeStamp; !at.IsZero() {
		return at.Sub(sentAt.Add(wall().Sub(sentAt) / 2)), nil
	}
	return 0, nil
}
