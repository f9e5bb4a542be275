package audit

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Memory is an in-memory Store for tests and simulations.
type Memory struct {
	now func() time.Time

	mu    sync.Mutex
	msgs  []Raw
	fault func(n int) Fault
}

// Fault is a failure injected into Memory.Append.
type Fault struct {
	// Stored is how many of the messages are stored, or -1 for all. A partial count
	// simulates a torn batch.
	Stored int
	Err    error // returned by Append
}

// NewMemory returns an empty log that uses the clock now, or the real clock if it is
// nil.
func NewMemory(now func() time.Time) *Memory {
	if now == nil {
		now = time.Now
	}
	return &Memory{now: now}
}

var _ Store = (*Memory)(nil)

// Inject calls f for every Append, with the number of messages. f is called with the
// log locked.
func (m *Memory) Inject(f func(n int) Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = f
}

// Change lets f modify the stored messages, to simulate tampering on disk.
func (m *Memory) Change(f func(msgs []Raw) []Raw) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.msgs = f(slices.Clone(m.msgs))
}

// Last implements Store.
func (m *Memory) Last(ctx context.Context) (Raw, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.msgs) == 0 {
		return Raw{}, ctx.Err()
	}
	return m.msgs[len(m.msgs)-1], ctx.Err()
}

// Append implements Store.
func (m *Memory) Append(_ context.Context, after uint64, msgs []Out) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	last := uint64(0)
	if n := len(m.msgs); n > 0 {
		last = m.msgs[n-1].Seq
	}
	if last != after {
		return ErrBehind
	}
	f := Fault{Stored: -1}
	if m.fault != nil {
		f = m.fault(len(msgs))
	}
	if f.Stored < 0 {
		f.Stored = len(msgs)
	}
	for _, o := range msgs[:f.Stored] {
		last++
		m.msgs = append(m.msgs, Raw{Seq: last, Subject: o.Subject, Time: m.now(), Data: bytes.Clone(o.Data)})
	}
	return f.Err
}

// Read implements Store.
func (m *Memory) Read(ctx context.Context, q Query, fn func(Raw) error) error {
	m.mu.Lock()
	msgs := m.msgs
	m.mu.Unlock()
	for _, raw := range msgs {
		if raw.Seq < q.From || !q.Since.IsZero() && raw.Time.Before(q.Since) || !q.matches(raw.Subject) {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := fn(raw); err != nil {
			if errors.Is(err, ErrEnough) {
				return nil
			}
			return err
		}
	}
	return nil
}

func (q Query) matches(subject string) bool {
	return len(q.Filters) == 0 || slices.ContainsFunc(q.Filters, func(f string) bool { return events.MatchSubject(f, subject) })
}
