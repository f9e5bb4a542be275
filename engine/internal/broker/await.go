package broker

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events/bus"
)

// leaderTimeout is how long startup waits for a cluster to elect a leader, for example
// while its servers start one by one or just after one has failed.
const leaderTimeout = 30 * time.Second

// errBeingCreated means that a stream's name is taken but the stream does not exist
// yet.
var errBeingCreated = errors.New("the cluster is still creating the stream")

// isLeaderless reports whether err indicates a cluster without a leader: the cluster
// says so, does not respond, or has not completed an earlier request. A newly started
// cluster may also not have discovered all its servers.
func isLeaderless(err error) bool {
	return bus.StoreErrorOf(err) == bus.StoreNoLeader || isClusterIncomplete(err) ||
		errors.Is(err, errBeingCreated) || errors.Is(err, nats.ErrTimeout) || errors.Is(err, context.DeadlineExceeded)
}

// awaitLeader calls do, and retries for up to leaderTimeout while an external cluster
// has no leader.
func (b *Broker) awaitLeader(ctx context.Context, do func(context.Context) error) error {
	if b.opts.External == nil {
		return do(ctx)
	}
	return awaitLeader(ctx, leaderTimeout, func(err error) { b.log.Warn("waiting for the NATS cluster to elect a leader", "error", err) }, do)
}

func awaitLeader(ctx context.Context, wait time.Duration, onWait func(error), do func(context.Context) error) error {
	deadline := time.Now().Add(wait)
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()
	for notified := false; ; {
		err := do(ctx)
		if err == nil || ctx.Err() != nil || !isLeaderless(err) || time.Now().After(deadline) {
			return err
		}
		if !notified {
			onWait(err)
			notified = true
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return err
		}
	}
}
