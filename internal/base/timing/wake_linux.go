package timing

import (
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// alarm is a timerfd that Go's network poller watches. Nobody reads it: the poller is edge-triggered, and runs the due
// timers whenever it wakes.
type alarm struct {
	fd int
	// file keeps fd open and registered with the poller.
	file *os.File
}

var processAlarm = sync.OnceValues(func() (alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return alarm{}, os.NewSyscallError("timerfd_create", err)
	}
	return alarm{fd, os.NewFile(uintptr(fd), "alarm")}, nil
})

// WakeAfter makes a timer that was just set to d fire on time. An idle process otherwise oversleeps by up to a
// millisecond plus its timer slack, which does not apply to a timerfd. Each call replaces the previous one.
func WakeAfter(d time.Duration) {
	if a, err := processAlarm(); err == nil {
		// After an error the timer is merely late.
		_ = unix.TimerfdSettime(a.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil)
	}
}
