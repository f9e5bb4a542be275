// Package repeat provides helpers for retry and polling loops.
package repeat

import (
	"context"
	"time"
)

// Pause waits for d or until ctx ends, and reports whether ctx is still active.
func Pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
