package rig

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// CPU returns the CPU time that a process has used. It reads the process's CPU clock, because /proc counts in steps of 10 ms.
func CPU(pid int) (time.Duration, error) {
	if pid <= 0 {
		return 0, fmt.Errorf("read the CPU time: %d is not a process ID", pid)
	}
	clock := ^int32(pid)<<3 | 2 // as clock_getcpuclockid(3) computes it
	var used unix.Timespec
	if err := unix.ClockGettime(clock, &used); err != nil {
		return 0, fmt.Errorf("read the CPU time of process %d, which may have ended: %w", pid, err)
	}
	return time.Duration(used.Nano()), nil
}
