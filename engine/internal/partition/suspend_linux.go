package partition

import (
	"time"

	"golang.org/x/sys/unix"
)

// suspended returns the total time the machine has been suspended since boot. The boot
// clock advances during a suspend; the monotonic clock does not.
func suspended() time.Duration {
	var boot, mono unix.Timespec
	if unix.ClockGettime(unix.CLOCK_BOOTTIME, &boot) != nil || unix.ClockGettime(unix.CLOCK_MONOTONIC, &mono) != nil {
		return 0
	}
	return max(0, time.Duration(boot.Nano()-mono.Nano()))
}
