package rig

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// CPU returns the CPU time that a process has used.
func CPU(pid int) (time.Duration, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	return parseStat(string(text))
}

// OwnCPU returns the CPU time that this process has used.
func OwnCPU() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it fails only for invalid arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// parseStat returns the time in user and in kernel mode that Linux tells of a process.
func parseStat(text string) (sum time.Duration, err error) {
	// Linux counts in hundredths of a second.
	const tick = 10 * time.Millisecond
	// The fields behind the name, which is in parentheses, begin with the third.
	fields := strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
	const user, kernel = 14 - 3, 15 - 3
	if len(fields) <= kernel {
		return 0, fmt.Errorf("no CPU time in %q", text)
	}
	for _, i := range []int{user, kernel} {
		n, err := strconv.ParseInt(fields[i], 10, 64)
		if err != nil {
			return 0, err
		}
		sum += time.Duration(n) * tick
	}
	return sum, nil
}

// RSS returns the memory that a process holds, in MiB.
func RSS(pid int) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		return 0, err
	}
	pages, err := strconv.ParseFloat(strings.Fields(string(text))[1], 64)
	return pages * float64(syscall.Getpagesize()) / (1 << 20), err
}

// PeakRSS returns the most memory that a process has held, in MiB.
func PeakRSS(pid int) (float64, error) { return statusMiB(pid, "VmHWM") }

// Anonymous returns the resident memory of a process without its mapped files, in MiB.
func Anonymous(pid int) (float64, error) { return statusMiB(pid, "RssAnon") }

func statusMiB(pid int, field string) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(text), field+":")
	var kib float64
	if _, err := fmt.Sscan(rest, &kib); err != nil {
		return 0, fmt.Errorf("read %s of process %d: %w", field, pid, err)
	}
	return kib / 1024, nil
}
