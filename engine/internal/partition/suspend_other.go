//go:build !linux

package partition

import "time"

// suspended returns 0 because suspend time is not available on this system. A suspend
// therefore looks like a wall clock step.
func suspended() time.Duration { return 0 }
