package flags

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// Queue holds the commands to turn off flags whose partitions are stopped, and
// delivers them when the partitions resume. A queued flag counts as off, so that a
// flag in a restored backup can be turned off before any user gets it again.
type Queue struct {
	kv      jetstream.KeyValue
	changes atomic.Uint64

	mu      sync.Mutex
	pending map[string]queuedSwitch // by key
}

// queuedSwitch is a stored command to turn off a flag.
type queuedSwitch struct {
	Place string       `json:"place"` // FLAG@ENVIRONMENT
	At    int64        `json:"t"`     // Unix milliseconds
	Input record.Input `json:"input"`

	revision uint64
}

const (
	queuePrefix        = "flag-off."
	queueRetryInterval = time.Second
)

func queueKey(place string) string { return queuePrefix + hex.EncodeToString([]byte(place)) }

// OpenQueue loads the queue from a bucket.
func OpenQueue(ctx context.Context, kv jetstream.KeyValue) (*Queue, error) {
	q := &Queue{kv: kv, pending: map[string]queuedSwitch{}}
	w, err := kv.Watch(ctx, queuePrefix+"*", jetstream.IgnoreDeletes())
	if err != nil {
		return nil, fmt.Errorf("read the flags to turn off: %w", err)
	}
	defer w.Stop()
	for {
		select {
		case e := <-w.Updates():
			if e == nil { // end of the existing entries
				return q, ctx.Err()
			}
			if err := q.apply(e); err != nil {
				return nil, err
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// apply updates the queue from an entry of the bucket.
func (q *Queue) apply(e jetstream.KeyValueEntry) error {
	s := queuedSwitch{revision: e.Revision()}
	if e.Operation() == jetstream.KeyValuePut {
		if err := json.Unmarshal(e.Value(), &s); err != nil {
			return fmt.Errorf("read the flag to turn off at %s: %w", e.Key(), err)
		}
	}
	q.set(e.Key(), s)
	return nil
}

// set stores a switch in memory unless a newer one is there. A switch without a place
// removes the key.
func (q *Queue) set(key string, s queuedSwitch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending[key].revision > s.revision {
		return
	}
	if q.pending[key] = s; s.Place == "" {
		delete(q.pending, key)
	}
	q.changes.Add(1)
}

// Add queues a command to turn off a flag. The caller must have authorized it.
func (q *Queue) Add(ctx context.Context, place string, in record.Input, now time.Time) error {
	s := queuedSwitch{Place: place, At: now.UnixMilli(), Input: in}
	p, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if s.revision, err = q.kv.Put(ctx, queueKey(place), p); err != nil {
		return err
	}
	q.set(queueKey(place), s)
	return nil
}

// Places returns the queued flags as FLAG@ENVIRONMENT, in no particular order.
func (q *Queue) Places() (places []string) {
	for _, s := range q.snapshot() {
		places = append(places, s.Place)
	}
	return places
}

func (q *Queue) snapshot() map[string]queuedSwitch {
	q.mu.Lock()
	defer q.mu.Unlock()
	return maps.Clone(q.pending)
}

func (q *Queue) version() uint64 {
	if q == nil {
		return 0
	}
	return q.changes.Load()
}

// off returns the queued switch of a flag, or nil if there is none.
func (q *Queue) off(place string) *env.Off {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	s, queued := q.pending[queueKey(place)]
	if !queued {
		return nil
	}
	return &env.Off{By: s.Input.By, Reason: s.Input.Hold.Reason, At: s.At}
}

// Send sends a command to an aggregate.
type Send func(ctx context.Context, aggregate, id string, in record.Input) events.Answer

// Run follows the changes that other engines make to the queue and delivers its
// commands, until ctx is done.
func (q *Queue) Run(ctx context.Context, send Send, log *slog.Logger) {
	repeat.Every(ctx, queueRetryInterval, func(ctx context.Context) error { return q.follow(ctx, send, log) },
		func(err error) { log.Warn("cannot process the flags to turn off; retrying", "error", err) })
}

func (q *Queue) follow(ctx context.Context, send Send, log *slog.Logger) error {
	w, err := q.kv.Watch(ctx, queuePrefix+"*")
	if err != nil {
		return err
	}
	defer w.Stop()
	for {
		var retry <-chan time.Time
		if len(q.snapshot()) > 0 {
			retry = time.After(queueRetryInterval)
		}
		select {
		case e, open := <-w.Updates():
			if !open {
				return errors.New("the watch was closed")
			}
			if e != nil {
				err = q.apply(e)
			}
		case <-retry:
			err = q.deliver(ctx, send, log)
		case <-ctx.Done():
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// deliver sends the queued commands, and removes those that were decided. Several
// engines may send the same command, which its environment recognizes by its ID.
func (q *Queue) deliver(ctx context.Context, send Send, log *slog.Logger) error {
	for key, s := range q.snapshot() {
		a := send(ctx, record.Environment, s.Place, s.Input)
		if !a.Final() {
			continue
		}
		if a.Status != events.StatusApplied && a.Status != events.StatusAlready {
			log.Warn("a queued command to turn off a flag was rejected", "flag", s.Place, "by", s.Input.By, "reason", a.Reason)
		}
		if err := q.kv.Delete(ctx, key, jetstream.LastRevision(s.revision)); err != nil && !errors.Is(err, jetstream.ErrKeyRevisionMismatch) {
			return err
		}
	}
	return nil
}
