package main

import (
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// scheduleAsBatch puts this process and its later children under SCHED_BATCH. Otherwise a node would be preempted by
// each peer that it sends a message to, which does not happen on a machine of its own.
func scheduleAsBatch() error {
	return eachThread(os.Getpid(), func(thread int) error {
		attr, err := unix.SchedGetAttr(thread, 0)
		if err != nil {
			return fmt.Errorf("read the scheduling policy: %w", err)
		}
		return os.NewSyscallError("set SCHED_BATCH", unix.SchedSetAttr(thread, &unix.SchedAttr{Policy: unix.SCHED_BATCH, Nice: attr.Nice}, 0))
	})
}

// pin binds a process to the n-th of the cores that this process may use, modulo their number.
func pin(pid, n int) error {
	var allowed, chosen unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return fmt.Errorf("list the cores: %w", err)
	}
	var cores []int
	for core := 0; len(cores) < allowed.Count(); core++ {
		if allowed.IsSet(core) {
			cores = append(cores, core)
		}
	}
	chosen.Set(cores[n%len(cores)])
	return eachThread(pid, func(thread int) error {
		return os.NewSyscallError("set the CPU affinity", unix.SchedSetaffinity(thread, &chosen))
	})
}

// eachThread calls set for all threads of a process, including those that start meanwhile. Later ones inherit the setting.
func eachThread(pid int, set func(thread int) error) error {
	done := make(map[int]bool)
	for {
		entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
		if err != nil {
			return err
		}
		before := len(done)
		for _, entry := range entries {
			thread, err := strconv.Atoi(entry.Name())
			if err != nil || done[thread] {
				continue
			}
			done[thread] = true
			if err := set(thread); err != nil && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}
		if len(done) == before {
			return nil
		}
	}
}
