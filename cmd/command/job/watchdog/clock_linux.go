package watchdog

import (
	"syscall"
	"time"
	"unsafe"
)

// clockMonotonic is Linux's CLOCK_MONOTONIC. golang.org/x/sys/unix has it too, but is initialized late.
const clockMonotonic = 1

// Now reads a monotonic clock that all processes share.
func Now() time.Duration {
	var t syscall.Timespec
	_, _, _ = syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockMonotonic, uintptr(unsafe.Pointer(&t)), 0) // this clock always exists
	return time.Duration(t.Nano())
}
