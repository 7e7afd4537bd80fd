//go:build integration && linux

package clients

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/cmd/command/job/proc"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// workerScript prints its process ID, and runs while the file "working" exists. It needs a while to handle SIGTERM.
const workerScript = `#!/bin/sh
exec 2>/dev/null
trap 'trap "" TERM; echo terminated; sleep 0.5; exit' TERM
echo worker=$$
while [ -e working ]; do sleep 0.1; done
sleep 0.5`

// escapee is a latchkey lock whose workers have left the command's process group or lost their parent.
type escapee struct {
	*background
	server  *harness.Served
	dir     string
	workers []int
}

func startEscapee(t *testing.T, flags, last string) *escapee {
	t.Helper()
	e := &escapee{server: harness.Serve(t), dir: t.TempDir()}
	must(0, os.WriteFile(filepath.Join(e.dir, "working"), nil, 0o600))
	starts := []string{"sh work", "timeout 60 sh work", "setsid sh work", "(setsid sh work &)"}
	if os.Getuid() == 0 { // otherwise su asks for a password
		starts = append(starts, "su -s /bin/sh -c 'sh work'")
	}
	must(0, os.WriteFile(filepath.Join(e.dir, "work"), []byte(workerScript), 0o600))
	lk := latchkey(t, e.server.Process)
	env := append(lk.Env, "LK="+lk.Path, "JOB=echo token=$LATCHKEY_FENCING_TOKEN; "+strings.Join(starts, " & ")+" & "+last)
	e.background = inSession(t, e.dir, env, `exec $LK lock L --ttl 4s `+flags+` -- sh -c "$JOB"`)
	eventually(t, "the workers", func() bool { return len(e.printed("worker")) == len(starts) })
	e.workers = e.printed("worker")
	return e
}

// printed returns the numbers in the output's lines of the form name=N.
func (b *background) printed(name string) (numbers []int) {
	for _, match := range regexp.MustCompile(name+`=(\d+)\n`).FindAllStringSubmatch(b.out.String(), -1) {
		numbers = append(numbers, must(strconv.Atoi(match[1])))
	}
	return numbers
}

// rival queues a command that prints the workers that exist when it gets the lock.
func (e *escapee) rival(t *testing.T) *background {
	t.Helper()
	script := "for p in " + strings.Trim(fmt.Sprint(e.workers), "[]") + "; do [ -e /proc/$p ] && echo overlap=$p; done; echo rival"
	return inBackground(t, latchkey(t, e.server.Process, "lock", "L", "--", "sh", "-c", script))
}

func (e *escapee) signalWatchdog(t *testing.T, s syscall.Signal) {
	t.Helper()
	pid, _ := childOf(e.Process.Pid)
	watchdog, ok := proc.Find(pid)
	if !ok {
		t.Fatal("the holder has no watchdog")
	}
	watchdog.Signal(s)
}

func (e *escapee) wantNoWorker(t *testing.T) {
	t.Helper()
	for _, pid := range e.workers {
		if alive(pid) {
			t.Errorf("worker %d runs without the lock", pid)
		}
	}
}

func TestLockCommandNeverOverlapsARival(t *testing.T) {
	t.Parallel()
	send := func(to func(*background, syscall.Signal), s syscall.Signal) func(*testing.T, *escapee) {
		return func(_ *testing.T, e *escapee) { to(e.background, s) }
	}
	finish := func(_ *testing.T, e *escapee) { must(0, os.Remove(filepath.Join(e.dir, "working"))) }
	for name, tc := range map[string]struct {
		flags, last string
		event       func(*testing.T, *escapee)
		// status and text are expected of the holder.
		status, text string
	}{
		"command exits":              {"", "exit 3", finish, "exit status 3", ""},
		"SIGTERM":                    {"", "wait", send(toProcess, syscall.SIGTERM), "signal: terminated", "terminated"},
		"SIGTERM to the group":       {"", "wait", send(toGroup, syscall.SIGTERM), "signal: terminated", "terminated"},
		"SIGTERM to every process":   {"", "wait", send(toEveryProcess, syscall.SIGTERM), "signal: terminated", "terminated"},
		"SIGTERM is trapped":         {"", "trap 'exit 4' TERM; wait", send(toProcess, syscall.SIGTERM), "exit status 4", "terminated"},
		"SIGTERM after the exit":     {"", "exit 3", send(toProcess, syscall.SIGTERM), "", "terminated"},
		"SIGTERM with --daemon":      {"--daemon", "wait", send(toProcess, syscall.SIGTERM), "signal: terminated", "terminated"},
		"SIGHUP":                     {"", "wait", send(toProcess, syscall.SIGHUP), "signal: hangup", ""},
		"owner killed":               {"", "wait", send(toProcess, syscall.SIGKILL), "signal: killed", ""},
		"owner killed with group":    {"", "wait", send(toGroup, syscall.SIGKILL), "signal: killed", ""},
		"owner killed with --daemon": {"--daemon", "wait", send(toProcess, syscall.SIGKILL), "signal: killed", ""},
		"owner stopped":              {"", "wait", send(toProcess, syscall.SIGSTOP), "exit status 1", `lost lock "L"`},
		"group stopped":              {"", "wait", send(toGroup, syscall.SIGSTOP), "exit status 1", `lost lock "L"`},
		"watchdog killed": {"", "wait", func(t *testing.T, e *escapee) {
			t.Helper()
			e.signalWatchdog(t, syscall.SIGKILL)
		}, "exit status 1", "the watchdog process died"},
		"watchdog stopped": {"", "wait", func(t *testing.T, e *escapee) {
			t.Helper()
			e.signalWatchdog(t, syscall.SIGSTOP)
			finish(t, e)
		}, "exit status 0", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := startEscapee(t, tc.flags, tc.last)
			rival := e.rival(t)
			eventually(t, "the rival", func() bool { return e.server.Count("L/") == 2 || rival.out.String() != "" })
			tc.event(t, e)
			if rival.wantExit(t, 0, "rival"); len(rival.printed("overlap")) > 0 {
				t.Errorf("workers %v ran beside the rival", rival.printed("overlap"))
			}
			e.Process.Signal(syscall.SIGCONT)
			harness.Within(t, "the holder's exit", harness.LongWait, e.exited)
			if got := e.ProcessState.String(); !strings.HasPrefix(got, tc.status) || !strings.Contains(e.out.String(), tc.text) {
				t.Errorf("%s with %q, want %s with %q", got, &e.out, tc.status, tc.text)
			}
		})
	}
}

func TestLockCommandStopsEveryDescendantAfterALoss(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]string{"default": "", "daemon": "--daemon"} {
		t.Run("force-release/"+name, func(t *testing.T) {
			t.Parallel()
			e := startEscapee(t, flags, "wait")
			outcome(t, latchkey(t, e.server.Process, "locks", "force-release", "L", strconv.Itoa(e.printed("token")[0])))
			e.wantExit(t, 1, `lost lock "L"`)
			e.wantNoWorker(t)
		})
	}
	t.Run("no quorum", func(t *testing.T) {
		t.Parallel()
		e := startEscapee(t, "", "(trap '' TERM; while [ -e working ]; do setsid sleep 1 & sleep 0.05; done) & wait")
		e.server.Cmd.Process.Signal(syscall.SIGSTOP)
		defer e.server.Cmd.Process.Signal(syscall.SIGCONT)
		time.Sleep(4 * time.Second)
		e.wantNoWorker(t)
		e.wantExit(t, 1, `lost lock "L"`)
	})
}

func TestLockCommandExplainsAndEndsItsWaitForLeftovers(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		signals []syscall.Signal
		status  string
	}{
		"SIGTERM":      {[]syscall.Signal{syscall.SIGTERM}, "signal: terminated"},
		"SIGINT twice": {[]syscall.Signal{syscall.SIGINT, syscall.SIGINT}, "signal: interrupt"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := startEscapee(t, "", "exit 0")
			eventually(t, "the explanation", func() bool { return strings.Contains(e.out.String(), "pass --daemon") })
			for _, s := range tc.signals {
				toGroup(e.background, s)
				time.Sleep(time.Second / 2) // the kernel merges pending signals
			}
			harness.Within(t, "the holder's exit", harness.LongWait, e.exited)
			e.wantNoWorker(t)
			if got := e.ProcessState.String(); got != tc.status {
				t.Errorf("%s with %q, want %s", got, &e.out, tc.status)
			}
		})
	}
}

func TestLockCommandLeavesADaemon(t *testing.T) {
	t.Parallel()
	e := startEscapee(t, "--daemon", "exit 3")
	e.wantExit(t, 3, "")
	rival := e.rival(t)
	if rival.wantExit(t, 0, "rival"); len(rival.printed("overlap")) != len(e.workers) {
		t.Errorf("of the daemons %v, only %v run", e.workers, rival.printed("overlap"))
	}
	inBackground(t, latchkey(t, e.server.Process, "lock", "L", "--daemon")).wantExit(t, 2, "require a command")
}

// The shell's process substitution is a child of latchkey lock, but no part of the job.
func TestLockCommandSparesItsInheritedChildren(t *testing.T) {
	t.Parallel()
	lk := latchkey(t, harness.NewProcess(t))
	b := inSession(t, t.TempDir(), append(lk.Env, "LK="+lk.Path),
		`exec $LK lock L -- sh -c 'kill -9 $PPID; exec sleep 90' 2> >(cat; echo spared)`)
	b.wantExit(t, 1, "so the command was killed\nspared")
}
