//go:build integration

package clients

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// childOf returns the ID and state of a process's watchdog, or 0.
func childOf(parent int) (pid int, state string) {
	for _, file := range must(filepath.Glob("/proc/[0-9]*/stat")) {
		stat, _ := os.ReadFile(file)
		var name string
		var ppid int
		fmt.Sscan(string(stat), &pid, &name, &state, &ppid)
		if ppid == parent && name == "(exe)" {
			return pid, state
		}
	}
	return 0, ""
}

// A waiter has its watchdog already. If that fails during the wait, the command must get another.
func TestLockCommandReplacesItsWatchdog(t *testing.T) {
	t.Parallel()
	for state, fault := range map[string]syscall.Signal{"Z": syscall.SIGKILL, "T": syscall.SIGSTOP} {
		t.Run(fault.String(), func(t *testing.T) {
			s := harness.Serve(t)
			holder := inBackground(t, latchkey(t, s.Process, "lock", "L"))
			holder.out.await(t, "\n")
			waiter := inBackground(t, latchkey(t, s.Process, "lock", "L", "--", "sh", "-c", `sh -c 'sleep 0.3; echo $$; exec sleep 90'; echo done`))
			eventually(t, "the waiter", func() bool { return s.Count("L/") == 2 })
			watchdog, _ := childOf(waiter.Process.Pid)
			if watchdog == 0 {
				t.Fatal("the waiter has no watchdog")
			}
			syscall.Kill(watchdog, fault)
			eventually(t, "the fault", func() bool {
				_, got := childOf(waiter.Process.Pid)
				threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", watchdog))
				return got == state && (fault == syscall.SIGSTOP || len(threads) == 1)
			})
			holder.Process.Signal(syscall.SIGTERM)
			waiter.out.await(t, "\n")
			var worker int
			must(fmt.Sscan(waiter.out.String(), &worker))
			if alive(watchdog) {
				t.Error("the failed watchdog still exists")
			}
			waiter.Process.Kill()
			eventually(t, "the worker's end", func() bool { return !alive(worker) })
		})
	}
}

func TestWatchdogSkipsTheServersInitialization(t *testing.T) {
	t.Parallel()
	for args, orders := range map[string][]byte{
		"lock-watchdog":   make([]byte, 16), // the order that dismisses it
		"lock-watchdog 0": nil,
	} {
		cmd := exec.Command(must(harness.Server()), strings.Fields(args)...)
		cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
		cmd.Stdin = bytes.NewReader(orders)
		trace := string(must(cmd.CombinedOutput()))
		if !strings.Contains(trace, "init os ") || strings.Contains(trace, "init net ") || strings.Contains(trace, "init regexp") {
			t.Errorf("%s has initialized other packages than the lowest:\n%s", args, trace)
		}
	}
}
