package job

import (
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Die kills the calling process with a signal, without a core dump. It returns if the signal has no effect, as in
// the first process of a container.
func Die(s syscall.Signal) {
	_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // cannot fail for this value
	raise(s)
}

// raise takes a signal's default action. If that stops the process, raise returns when the process continues.
// Package signal cannot do that, because Go's runtime keeps its own handler after signal.Reset.
func raise(s syscall.Signal) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var byDefault, previous action
	if sigaction(s, &byDefault, &previous) { // it fails for SIGKILL, which needs no change
		defer sigaction(s, &previous, nil)
	}
	_ = unix.Tgkill(unix.Getpid(), unix.Gettid(), s)
}

// action has room for the kernel's struct sigaction on every architecture. Its zero value is SIG_DFL.
type action [8]uint64

func sigaction(s syscall.Signal, next, previous *action) (ok bool) {
	const sigsetSize = 8
	_, _, errno := unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(s), uintptr(unsafe.Pointer(next)), uintptr(unsafe.Pointer(previous)), sigsetSize, 0, 0)
	return errno == 0
}
