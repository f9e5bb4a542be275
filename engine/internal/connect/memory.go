package connect

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// Memory is the persistent state of a mirror: its event cursor and, for each run,
// the result of the last Update.
type Memory struct {
	kv   jetstream.KeyValue
	name string
}

// NewMemory returns the Memory of the mirror with the given unique name.
func NewMemory(kv jetstream.KeyValue, mirror string) Memory {
	return Memory{kv, events.Token(mirror)}
}

// runEntry is the stored form of Shown.
type runEntry struct {
	Memory []byte    `json:"memory,omitempty"`
	Again  time.Time `json:"again,omitzero"`
}

func (m Memory) cursor() string       { return m.name + ".cursor" }
func (m Memory) run(id string) string { return m.name + ".run." + id }

// Load returns the cursor, which is 0 at the first start, and the time of each
// run's next scheduled update.
func (m Memory) Load(ctx context.Context) (cursor uint64, again map[string]time.Time, err error) {
	again = map[string]time.Time{}
	err = Entries(ctx, m.kv, m.name+".>", func(e jetstream.KeyValueEntry) error {
		if e.Key() == m.cursor() {
			return json.Unmarshal(e.Value(), &cursor)
		}
		run, isRun := strings.CutPrefix(e.Key(), m.run(""))
		if !isRun {
			return nil
		}
		var r runEntry
		err := json.Unmarshal(e.Value(), &r)
		if !r.Again.IsZero() {
			again[run] = r.Again
		}
		return err
	})
	return cursor, again, err
}

// Save stores the cursor.
func (m Memory) Save(ctx context.Context, cursor uint64) error {
	_, err := m.kv.Put(ctx, m.cursor(), fmt.Append(nil, cursor))
	return err
}

// SaveStatus stores the mirror's status.
func (m Memory) SaveStatus(ctx context.Context, s Status) error {
	p, err := json.Marshal(s)
	if err == nil {
		_, err = m.kv.Put(ctx, m.name+".status", p)
	}
	return err
}

// Status returns the mirror's last stored status.
func (m Memory) Status(ctx context.Context) (s Status, err error) {
	e, err := m.kv.Get(ctx, m.name+".status")
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(e.Value(), &s)
	}
	return s, err
}

// Forget deletes the cursor, so the mirror starts with the next event, as it does
// at its first start.
func (m Memory) Forget(ctx context.Context) error { return m.kv.Delete(ctx, m.cursor()) }

// Get returns the stored state of a run.
func (m Memory) Get(ctx context.Context, run string) (Shown, error) {
	e, err := m.kv.Get(ctx, m.run(run))
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return Shown{}, nil
	}
	if err != nil {
		return Shown{}, err
	}
	var r runEntry
	err = json.Unmarshal(e.Value(), &r)
	return Shown(r), err
}

// Put stores the state of a run if it has changed.
func (m Memory) Put(ctx context.Context, run string, before, now Shown) error {
	if bytes.Equal(before.Memory, now.Memory) && before.Again.Equal(now.Again) {
		return nil
	}
	p, err := json.Marshal(runEntry(now))
	if err == nil {
		_, err = m.kv.Put(ctx, m.run(run), p)
	}
	return err
}
