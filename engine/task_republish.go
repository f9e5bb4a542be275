package engine

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

const (
	// taskCheckInterval is how often the engine checks that queued tasks are still in
	// their stream.
	taskCheckInterval = time.Hour
	// taskRepublishAge is the age at which the message of a queued task is replaced, two
	// days before the stream would drop it.
	taskRepublishAge = 5 * 24 * time.Hour
	// taskPublishGrace is how long a task must be queued before its message counts as
	// missing. Until then, the message may be in flight.
	taskPublishGrace = time.Minute
)

// runTaskRepublisher keeps queued tasks available to workers indefinitely. Messages
// in the task stream expire by the server's clock, but tasks do not: their records
// are authoritative. It therefore republishes missing and expiring messages at
// startup, when partitions are acquired or resumed, after a clock error, and
// periodically.
func (e *Engine) runTaskRepublisher(ctx context.Context) {
	next, until := taskCheckInterval, e.owner.Now()
	if !e.isStandalone() { // skip the grace period only for an embedded server, which can lose its latest tasks if it is killed
		until -= taskPublishGrace.Milliseconds()
	}
	for ; ctx.Err() == nil; until = e.owner.Now() - taskPublishGrace.Milliseconds() {
		for err := e.republishStaleTasks(ctx, until); err != nil && ctx.Err() == nil; err = e.republishStaleTasks(ctx, until) {
			e.o.Log.Warn("cannot check whether all waiting tasks are in their stream; retrying", "error", err)
			repeat.Pause(ctx, 10*time.Second)
		}
		select {
		case <-time.After(next):
			next = taskCheckInterval
		case <-e.owner.InDoubt():
			repeat.Pause(ctx, time.Second) // wait for more partitions, which tend to be acquired in bursts
			next = taskPublishGrace        // check again soon for tasks that were just queued
		case <-ctx.Done():
		}
	}
}

// republishStaleTasks republishes the queued tasks whose messages are missing or
// old. It considers only tasks that were queued at or before since.
func (e *Engine) republishStaleTasks(ctx context.Context, since int64) error {
	runs := e.owner.Queued()
	if len(runs) == 0 {
		return nil
	}
	published, err := listPublishedTasks(ctx, e.js.work, time.Now().Add(-taskRepublishAge), e.newSignatureCheck())
	if err != nil {
		return err
	}
	var errs []error
	for _, id := range runs {
		state, _, err := e.owner.State(ctx, record.Run, id)
		s, ok := state.(*run.State)
		if err != nil || !ok || s == nil {
			continue // another engine owns the run, or the run's partition is stopped
		}
		missing := slices.DeleteFunc(s.Published(since), func(task string) bool { return published[task] })
		if len(missing) > 0 {
			errs = append(errs, e.republishTasks(ctx, id, missing))
		}
	}
	return errors.Join(errs...)
}

// newSignatureCheck returns a function that reports whether workers would accept the
// signature of a task message. After a restore, a message may be signed with the
// original server's key.
func (e *Engine) newSignatureCheck() func(jetstream.Msg) bool {
	var keys []ed25519.PublicKey
	for _, text := range e.membership.TaskKeys() {
		if key, err := base64.StdEncoding.DecodeString(text); err == nil {
			keys = append(keys, key)
		}
	}
	verifier := events.NewVerifier(keys) // caches the signature of a batch
	return func(m jetstream.Msg) bool {
		return verifier.Verify(m.Data(), m.Headers().Get(events.HeaderSignature)) == nil
	}
}

// republishTasks republishes tasks of a run from its records. It tries the last
// record first, which usually has them and is much cheaper to read than the full
// history.
func (e *Engine) republishTasks(ctx context.Context, id string, tasks []string) error {
	subject := events.LogSubject(record.Run, id)
	last, err := e.log.Last(ctx, subject)
	if err == nil {
		tasks, err = e.republishFromRecord(last, tasks)
	}
	if err == nil && len(tasks) > 0 {
		var list []journal.Entry
		list, err = e.log.History(ctx, subject)
		for _, entry := range slices.Backward(list) {
			if err == nil && len(tasks) > 0 {
				tasks, err = e.republishFromRecord(entry, tasks)
			}
		}
	}
	if err != nil {
		return fmt.Errorf("run %s: %w", id, err)
	}
	return nil
}

// republishFromRecord republishes those tasks that the record contains, and returns
// the rest.
func (e *Engine) republishFromRecord(entry journal.Entry, tasks []string) (others []string, err error) {
	r, err := record.Decode(entry.Data)
	if err != nil {
		return tasks, err
	}
	others = slices.DeleteFunc(slices.Clone(tasks), func(id string) bool {
		return slices.ContainsFunc(r.Tasks, func(t *events.Task) bool { return t.ID == id })
	})
	if len(others) < len(tasks) {
		e.owner.Again(r, tasks)
		e.withTraceID(e.o.Log, r).Info("republished a queued task", "run", r.ID)
	}
	return others, nil
}

// listPublishedTasks returns the IDs of the tasks whose messages are in the stream,
// were stored after the given time and are valid.
func listPublishedTasks(ctx context.Context, js jetstream.JetStream, after time.Time, valid func(jetstream.Msg) bool) (map[string]bool, error) {
	published := map[string]bool{}
	cons, err := js.OrderedConsumer(ctx, events.StreamTasks, jetstream.OrderedConsumerConfig{DeliverPolicy: jetstream.DeliverAllPolicy})
	if err != nil {
		return nil, fmt.Errorf("stream %s: %w", events.StreamTasks, err)
	}
	info, err := cons.Info(ctx)
	if err != nil {
		return nil, fmt.Errorf("stream %s: %w", events.StreamTasks, err)
	}
	all, err := cons.Messages()
	if err != nil {
		return nil, fmt.Errorf("stream %s: %w", events.StreamTasks, err)
	}
	defer all.Stop()
	// Read only the messages that existed at the start. Tasks that are published during
	// the scan are too new to count as missing.
	for left, n := info.NumPending, uint64(0); left > 0 && n < info.NumPending; n++ {
		m, err := all.Next(jetstream.NextMaxWait(10 * time.Second))
		if err != nil {
			return nil, fmt.Errorf("stream %s: %w", events.StreamTasks, err)
		}
		meta, err := m.Metadata()
		if err != nil {
			return nil, err
		}
		left = meta.NumPending
		var task struct {
			ID string `json:"id"`
		}
		if err := json.Unmarshal(m.Data(), &task); err == nil && meta.Timestamp.After(after) && valid(m) {
			published[task.ID] = true
		}
	}
	return published, nil
}
