// Package janitor frees space in streams that would otherwise fill up. TASKS, INGRESS
// and LOG reject new messages when full instead of dropping old ones.
//
// It removes only four things. A task is removed once the workers of its pool and kind
// have acknowledged it and all earlier tasks; the attempt's outcome is in the record.
// An incoming event is removed once the router has recorded it and stored a mark past
// it. A record is removed once the audit log has it and its aggregate has ended (see
// Records). An artifact is removed when nothing needs it (see Artifacts). The output
// and report streams are not touched.
//
// The acknowledged prefix of TASKS is purged in one operation, which costs the server
// almost nothing. Removing messages from the middle of a stream is slow, so individual
// subjects are purged only when the stream is half full. That happens when the workers
// of one kind are down and their tasks hold back the prefix.
package janitor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
)

// Every is how often Run sweeps.
const Every = time.Minute

// Options configure a janitor.
type Options struct {
	Work jetstream.JetStream // JetStream context of the account that holds the tasks
	Ext  jetstream.JetStream // JetStream context of the account that holds incoming events
	// Mark returns the sequence up to which incoming events are recorded.
	Mark func(ctx context.Context) (uint64, error)
	Log  *slog.Logger
}

// Run sweeps until ctx ends.
func Run(ctx context.Context, o Options) {
	repeat.Every(ctx, Every, func(ctx context.Context) error { return Sweep(ctx, o) }, func(err error) {
		o.Log.Warn("could not free space in the streams; retrying", "error", err)
	})
}

// Sweep removes acknowledged tasks and recorded events once.
func Sweep(ctx context.Context, o Options) error {
	return errors.Join(sweepTasks(ctx, o.Work), sweepIngress(ctx, o))
}

// sweepIngress removes the events that have been recorded.
func sweepIngress(ctx context.Context, o Options) error {
	mark, err := o.Mark(ctx)
	if err != nil {
		return err
	}
	s, err := o.Ext.Stream(ctx, events.StreamIngress)
	if err != nil {
		return fmt.Errorf("stream %s: %w", events.StreamIngress, err)
	}
	st := s.CachedInfo().State
	if mark > st.LastSeq {
		return nil // the stream was recreated or truncated, which the event router handles
	}
	return purge(ctx, s, st, mark, "")
}

// purge removes messages at or below upTo, limited to subject if it is set.
func purge(ctx context.Context, s jetstream.Stream, st jetstream.StreamState, upTo uint64, subject string) error {
	if upTo < st.FirstSeq || st.Msgs == 0 {
		return nil
	}
	opts := []jetstream.StreamPurgeOpt{jetstream.WithPurgeSequence(upTo + 1)}
	if subject != "" {
		opts = append(opts, jetstream.WithPurgeSubject(subject))
	}
	if err := s.Purge(ctx, opts...); err != nil {
		return fmt.Errorf("stream %s: delete processed messages up to sequence %d: %w", s.CachedInfo().Config.Name, upTo, err)
	}
	return nil
}

// sweepTasks removes the acknowledged tasks.
func sweepTasks(ctx context.Context, js jetstream.JetStream) error {
	s, err := js.Stream(ctx, events.StreamTasks)
	if err != nil {
		return fmt.Errorf("stream %s: %w", events.StreamTasks, err)
	}
	info, err := s.Info(ctx, jetstream.WithSubjectFilter("penstock.task.>"))
	if err != nil {
		return fmt.Errorf("stream %s: %w", events.StreamTasks, err)
	}
	taken, err := ackFloors(ctx, s)
	if err != nil {
		return err
	}
	upTo, err := purgeableUpTo(ctx, s, taken, info.State)
	if err == nil {
		err = purge(ctx, s, info.State, upTo, "")
	}
	if err != nil {
		return err
	}
	if info.Config.MaxBytes <= 0 || info.State.Bytes < uint64(info.Config.MaxBytes)/2 {
		return nil
	}
	for _, place := range slices.Sorted(maps.Keys(taken)) {
		if err := purge(ctx, s, info.State, taken[place], place+".*"); err != nil {
			return err
		}
	}
	return nil
}

// ackFloors returns the sequence up to which tasks are acknowledged for each subject
// prefix, "penstock.task.<pool>.<kind>". A consumer's pending count cannot be trusted,
// because the consumer learns of a message after the publisher does.
func ackFloors(ctx context.Context, s jetstream.Stream) (map[string]uint64, error) {
	out := map[string]uint64{}
	list := s.ListConsumers(ctx)
	for c := range list.Info() {
		place, all := strings.CutSuffix(c.Config.FilterSubject, ".*")
		if !all || strings.Count(place, ".") != 3 || c.Config.AckPolicy != jetstream.AckExplicitPolicy {
			continue // not a task consumer that Penstock created
		}
		floor := c.AckFloor.Stream
		if known, ok := out[place]; ok {
			floor = min(floor, known)
		}
		out[place] = floor
	}
	if err := list.Err(); err != nil {
		return nil, fmt.Errorf("list the consumers of %s: %w", events.StreamTasks, err)
	}
	return out, nil
}

// purgeableUpTo returns the sequence just before the earliest unacknowledged task. It
// returns 0 if any pool and kind has tasks but no consumer.
func purgeableUpTo(ctx context.Context, s jetstream.Stream, taken map[string]uint64, st jetstream.StreamState) (uint64, error) {
	for subject := range st.Subjects {
		if _, ok := taken[subject[:max(strings.LastIndexByte(subject, '.'), 0)]]; !ok {
			return 0, nil
		}
	}
	upTo := st.LastSeq
	for _, place := range slices.Sorted(maps.Keys(taken)) {
		floor := taken[place]
		if floor >= upTo {
			continue
		}
		first, err := s.GetMsg(ctx, floor+1, jetstream.WithGetMsgSubject(place+".*"))
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			continue
		}
		if err != nil {
			return 0, fmt.Errorf("stream %s: get the first task of %s: %w", events.StreamTasks, place, err)
		}
		upTo = min(upTo, first.Sequence-1)
	}
	return upTo, nil
}
