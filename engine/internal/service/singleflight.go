package service

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// singleflight runs a slow request once, however often it is sent. Duplicates wait
// for the same result.
type singleflight[T any] struct {
	noResultCache bool // share the result only with concurrent callers, because a later call may give a different one
	mu            sync.Mutex
	calls         map[[32]byte]*singleflightCall[T]
}

type singleflightCall[T any] struct {
	done   chan struct{}
	result T
	err    error
}

const (
	singleflightTimeout   = 10 * time.Minute
	singleflightResultTTL = time.Minute // how long a result is kept for a retry that was in flight when the call finished
)

// do returns the result of a request, keyed by caller and content. The work
// continues even if every caller stops waiting.
func (r *singleflight[T]) do(ctx context.Context, who string, req any, work func(context.Context) (T, error)) (zero T, err error) {
	encoded, err := json.Marshal(req)
	if err != nil {
		return zero, err
	}
	key := sha256.Sum256(append([]byte(who+"\x00"), encoded...))
	r.mu.Lock()
	w := r.calls[key]
	if w == nil {
		w = &singleflightCall[T]{done: make(chan struct{})}
		if r.calls == nil {
			r.calls = map[[32]byte]*singleflightCall[T]{}
		}
		r.calls[key] = w
		go r.runCall(context.WithoutCancel(ctx), key, w, work)
	}
	r.mu.Unlock()
	select {
	case <-w.done:
		return w.result, w.err
	case <-ctx.Done():
		return zero, ctx.Err()
	}
}

func (r *singleflight[T]) runCall(ctx context.Context, key [32]byte, w *singleflightCall[T], work func(context.Context) (T, error)) {
	ctx, cancel := context.WithTimeout(ctx, singleflightTimeout)
	defer cancel()
	forget := func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.calls, key)
	}
	defer func() {
		if p := recover(); p != nil {
			w.err = requestErrorf(events.CodeInternal, "internal error while handling the request: %v", p)
		}
		if close(w.done); r.noResultCache || w.err != nil { // errors are not cached, because a retry may succeed
			forget()
			return
		}
		time.AfterFunc(singleflightResultTTL, forget)
	}()
	w.result, w.err = work(ctx)
}
