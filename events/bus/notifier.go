package bus

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// keyedNotifier signals subscribers by key.
type keyedNotifier struct {
	mu    sync.Mutex
	byKey map[string]map[chan struct{}]bool
}

// subscribe returns a channel that receives a value when key is signaled, and a
// function that unsubscribes.
func (w *keyedNotifier) subscribe(key string) (<-chan struct{}, func()) {
	ch := make(chan struct{}, 1)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byKey == nil {
		w.byKey = map[string]map[chan struct{}]bool{}
	}
	if w.byKey[key] == nil {
		w.byKey[key] = map[chan struct{}]bool{}
	}
	w.byKey[key][ch] = true
	return ch, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.byKey[key], ch)
		if len(w.byKey[key]) == 0 {
			delete(w.byKey, key)
		}
	}
}

func (w *keyedNotifier) notify(key string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for ch := range w.byKey[key] {
		select {
		case ch <- struct{}{}:
		default: // a signal is already pending
		}
	}
}

// notifier is a keyedNotifier with a single key.
type notifier struct{ w keyedNotifier }

func (s *notifier) subscribe() (<-chan struct{}, func()) { return s.w.subscribe("") }
func (s *notifier) notify()                              { s.w.notify("") }

// backoff spaces out retries. The delay starts at 50 ms and doubles up to 2 s, with
// jitter between half and all of that value.
type backoff struct{ next time.Duration }

func newBackoff() *backoff { return &backoff{next: 50 * time.Millisecond} }

const maxBackoff = 2 * time.Second

// sleep waits for the next delay, or for atLeast plus jitter if atLeast is positive.
// It returns ctx.Err() if ctx is done first.
func (b *backoff) sleep(ctx context.Context, atLeast time.Duration) error {
	d := b.next/2 + rand.N(b.next/2)
	b.next = min(2*b.next, maxBackoff)
	if atLeast > 0 {
		d = atLeast + rand.N(atLeast/2+1)
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}
