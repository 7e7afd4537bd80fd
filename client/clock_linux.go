package client

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// systemClock is CLOCK_BOOTTIME: time.Now stands still while a machine is suspended, and
// leases on the servers do not.
func systemClock() time.Duration {
	var t unix.Timespec
	if unix.ClockGettime(unix.CLOCK_BOOTTIME, &t) != nil {
		return wallClock()
	}
	return time.Duration(t.Nano())
}

// systemAlarm waits on CLOCK_BOOTTIME, so it returns when a suspend ends that was longer than d.
func systemAlarm(ctx context.Context, d time.Duration) bool {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return false
	}
	timer := os.NewFile(uintptr(fd), "timerfd")
	stop := func() { _ = timer.Close() } // fails only if it is closed
	defer stop()
	if unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil) != nil {
		return false
	}
	detach := context.AfterFunc(ctx, stop)
	defer detach()
	var expirations [8]byte
	_, err = timer.Read(expirations[:])
	return err == nil
}
