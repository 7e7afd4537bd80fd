//go:build unix && !linux

package watchdog

import (
	"time"

	"golang.org/x/sys/unix"
)

// Now reads a monotonic clock that all processes share.
func Now() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &t) // this clock always exists
	return time.Duration(t.Nano())
}
