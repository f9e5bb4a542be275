package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// Registry is the shared store in which engines publish their status and watch each
// other. Revisions increase across all keys.
type Registry struct{ kv jetstream.KeyValue }

// Entry is a key and its value in the registry.
type Entry struct {
	Key      string
	Value    []byte // nil if the key was deleted
	Revision uint64
	At       time.Time // when the server stored it, by the server's clock
	Caught   bool      // marker: all existing entries have been delivered
}

// ErrConflict means that the key has changed since the expected revision.
var ErrConflict = errors.New("the entry was changed by another writer")

// Others reports whether another engine has sent a heartbeat recently enough to be
// alive. It runs before an engine joins and compares this host's clock with the
// server's, so callers may use the result to order their work but must not rely on
// it for correctness.
func Others(ctx context.Context, b Registry, instance string) (bool, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	entries, err := b.Watch(ctx)
	if err != nil {
		return false, fmt.Errorf("cannot watch the other engines: %w", err)
	}
	others := false
	for e := range entries {
		if e.Caught {
			return others, nil
		}
		others = others || e.Value != nil && isOther(e.Key, instance) && time.Since(e.At) < expiry
	}
	return others, fmt.Errorf("cannot watch the other engines: %w", cmp.Or(ctx.Err(), errWatchEnded))
}

var errWatchEnded = errors.New("the watch was closed")

func isOther(key, instance string) bool {
	return strings.HasPrefix(key, enginePrefix) && key != engineKey(instance)
}

// InBucket returns a Registry backed by a key-value bucket.
func InBucket(kv jetstream.KeyValue) Registry { return Registry{kv} }

// Put stores a value if the key's revision is still last (0 for a new key), and
// returns ErrConflict otherwise. After any other error, the value may or may not be
// stored.
func (b Registry) Put(ctx context.Context, key string, value []byte, last uint64) (uint64, error) {
	revision, err := b.kv.Update(ctx, key, value, last)
	return revision, wrapConflict(err)
}

// Delete removes a key if its revision is still last, and returns ErrConflict
// otherwise.
func (b Registry) Delete(ctx context.Context, key string, last uint64) error {
	return wrapConflict(b.kv.Delete(ctx, key, jetstream.LastRevision(last)))
}

func wrapConflict(err error) error {
	if errors.Is(err, jetstream.ErrKeyRevisionMismatch) {
		return fmt.Errorf("%w: %w", ErrConflict, err)
	}
	return err
}

// Watch delivers all existing entries, then a Caught marker, then every change in
// revision order. The channel is closed when ctx ends or the watch fails. Values that
// have already been replaced may be skipped.
func (b Registry) Watch(ctx context.Context) (<-chan Entry, error) {
	w, err := b.kv.WatchAll(ctx)
	if err != nil {
		return nil, err
	}
	out := make(chan Entry)
	go func() {
		defer close(out)
		defer w.Stop() // if Stop fails, the watcher's consumer expires automatically
		for {
			var e Entry
			select {
			case <-ctx.Done():
				return
			case u, open := <-w.Updates():
				if !open {
					return
				}
				e = entryOf(u)
			}
			select {
			case out <- e:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out, nil
}

func entryOf(u jetstream.KeyValueEntry) Entry {
	if u == nil {
		return Entry{Caught: true}
	}
	e := Entry{Key: u.Key(), Revision: u.Revision(), At: u.Created()}
	if u.Operation() == jetstream.KeyValuePut {
		e.Value = u.Value()
	}
	return e
}
