// Package repeat runs functions periodically until a context is done.
package repeat

import (
	"context"
	"time"
)

// Pause sleeps for d or until ctx is done, and reports whether ctx is still active.
func Pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Every calls do immediately and again after each interval, until ctx is done. It
// passes errors from do to onError.
func Every(ctx context.Context, interval time.Duration, do func(context.Context) error, onError func(error)) {
	for again := true; again; again = Pause(ctx, interval) {
		if err := do(ctx); err != nil && ctx.Err() == nil {
			onError(err)
		}
	}
}
