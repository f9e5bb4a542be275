package journal

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
)

// Reads from a cluster can be stale. A deposed leader answers until it notices that
// it has lost its quorum, any replica reports the stream's state while there is no
// leader, and a consumer may be placed on a replica that is still catching up. Only
// an acknowledged write proves where the log ends.

// writeBarrier stores a probe in the log and returns its sequence. Every record that
// was acknowledged earlier, and has not been lost, has a lower sequence.
func (l *Log) writeBarrier(ctx context.Context) (uint64, error) {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	responses := make(chan []byte, 1)
	inbox, stop, err := l.t.Listen(func(m *nats.Msg) {
		select {
		case responses <- m.Data:
		default:
		}
	})
	if err == nil {
		defer stop()
		err = l.t.Send(&nats.Msg{Subject: probeLog, Reply: inbox + "barrier"})
	}
	if err == nil {
		select {
		case data := <-responses:
			var ack pubAck
			if json.Unmarshal(data, &ack) != nil { // a "no responders" status has no body
				err = nats.ErrNoResponders
				break
			}
			if ack.Error != nil {
				ack.Error.stream = events.StreamLog
				return 0, ack.Error
			}
			return ack.Seq, nil
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return 0, fmt.Errorf("stream %s: write a probe: %w: %w", events.StreamLog, err, ErrUnavailable)
}

// checkTail returns ErrLost if a stream that reports last as its last sequence has
// lost records before next. In a cluster it first confirms the report with a write,
// and returns ErrUnavailable if the report was stale or cannot be confirmed.
func (l *Log) checkTail(ctx context.Context, stream string, last, next uint64) error {
	if next <= last+1 {
		return nil
	}
	if l.replicated && stream == events.StreamLog {
		barrier, err := l.writeBarrier(ctx)
		if err != nil {
			return fmt.Errorf("cannot confirm that the log ends at sequence %d: %v: %w", last, err, ErrUnavailable)
		}
		if barrier >= next {
			return fmt.Errorf("stream %s: a stale replica responded: %w", stream, ErrUnavailable)
		}
	}
	return fmt.Errorf("stream %s ends at sequence %d, but sequence %d was already read: %w", stream, last, next-1, ErrLost)
}
