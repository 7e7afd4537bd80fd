package watchdog

import (
	"syscall"
	"time"
	"unsafe"
)

// clockBoottime is Linux's CLOCK_BOOTTIME. golang.org/x/sys/unix has it too, but is initialized late.
const clockBoottime = 7

// Now reads a monotonic clock that all processes share. It keeps running while the machine is suspended, as a lease does.
func Now() time.Duration {
	var t syscall.Timespec
	_, _, _ = syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&t)), 0) // this clock always exists
	return time.Duration(t.Nano())
}
