// Package funnel lets many goroutines send over one connection without contending for its lock.
//
// A connection holds its lock while it flushes its buffer. When hundreds of goroutines
// send, each must be woken to acquire and release the lock, behind every other
// runnable goroutine. With a funnel, the first caller starts sending and later callers
// enqueue their values without waiting. Values are sent in order, by one goroutine at
// a time. An idle funnel adds no delay: the caller sends immediately.
package funnel

import "sync"

// Funnel batches values and sends them. Create one with New.
type Funnel[T any] struct {
	send func([]T)

	mu      sync.Mutex
	idle    sync.Cond
	waiting []T
	spare   []T
	sending bool
}

// New returns a Funnel. send is never called concurrently and must not retain the slice.
func New[T any](send func([]T)) *Funnel[T] {
	f := &Funnel[T]{send: send}
	f.idle.L = &f.mu
	return f
}

// Add sends v, either immediately on this goroutine or soon on another.
func (f *Funnel[T]) Add(v T) {
	f.mu.Lock()
	f.waiting = append(f.waiting, v)
	if f.sending {
		f.mu.Unlock()
		return
	}
	f.sending = true
	if f.sendBatch() {
		go f.drain() // do not block the first caller on other callers' values
	}
}

// sendBatch sends the queued values and reports whether more arrived meanwhile. If
// not, the funnel becomes idle. It must be called with the lock held, and releases it.
func (f *Funnel[T]) sendBatch() (more bool) {
	batch := f.waiting
	f.waiting, f.spare = f.spare[:0], nil
	f.mu.Unlock()
	f.send(batch)
	clear(batch)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.spare = batch
	f.sending = len(f.waiting) > 0
	if !f.sending {
		f.idle.Broadcast()
	}
	return f.sending
}

func (f *Funnel[T]) drain() {
	for more := true; more; {
		f.mu.Lock()
		more = f.sendBatch()
	}
}

// Wait blocks until all previously added values have been sent.
func (f *Funnel[T]) Wait() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for f.sending {
		f.idle.Wait()
	}
}
