//go:build unix

package job

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/latchkey-db/latchkey/cmd/command/job/watchdog"
)

// groupJob is a job that consists of a process group.
type groupJob struct {
	Options

	// group is the ID of the program's process and of its process group.
	group    int
	left     func() time.Duration
	watchdog *watchdogProcess
	terminal *terminal
	// exited and result describe the program itself.
	exited bool
	result Result
	// stopping is set once the job has been told to stop.
	stopping atomic.Bool
	// empty is set when the group is gone and its ID may be reused.
	empty atomic.Bool
	done  chan Result
}

func newGroup(o Options) *groupJob {
	w, _ := startWatchdog() // Start tries again, and reports the error
	return &groupJob{Options: o, watchdog: w, done: make(chan Result, 1)}
}

// Close implements Job.
func (j *groupJob) Close() {
	if j.watchdog != nil {
		j.watchdog.close()
	}
}

// awaitWatchdog replaces a watchdog that has failed since New, which can be long ago.
func (j *groupJob) awaitWatchdog() (err error) {
	if j.watchdog != nil && j.watchdog.awaitReady() == nil {
		return nil
	}
	j.Close()
	if j.watchdog, err = startWatchdog(); err != nil {
		return err
	}
	return j.watchdog.awaitReady()
}

// Start implements Job.
func (j *groupJob) Start(ctx context.Context, cmd *exec.Cmd, left func() time.Duration) error {
	if err := j.awaitWatchdog(); err != nil {
		return fmt.Errorf("start the watchdog process: %w", err)
	}
	j.left = left
	j.terminal = openTerminal()
	started := make(chan error)
	go func() {
		signals := make(chan os.Signal, 64)
		signal.Notify(signals, unix.SIGCHLD, unix.SIGCONT, unix.SIGTTIN)
		// The job has its own process group, so a signal from the terminal reaches either the job or the caller, never both.
		for _, s := range watchdog.Relayed {
			if !signal.Ignored(s) { // as under nohup; the program inherits that
				signal.Notify(signals, s)
			}
		}
		runtime.LockOSThread() // Linux kills the program when the thread that started it exits
		err := j.start(ctx, cmd)
		if err == nil {
			started <- nil
			j.supervise(signals)
		}
		runtime.UnlockOSThread() // signal.Stop, like Notify, is slow on a locked thread
		j.empty.Store(true)
		j.watchdog.dismiss()
		j.terminal.close()
		signal.Stop(signals)
		j.done <- j.result
		if err != nil {
			started <- err
		}
	}()
	return <-started
}

func (j *groupJob) start(ctx context.Context, cmd *exec.Cmd) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if j.left() <= 0 {
		return errLate
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	adopt(cmd.SysProcAttr)
	j.terminal.prepare(cmd.SysProcAttr)
	err := cmd.Start()
	if errors.Is(err, unix.ENOEXEC) {
		cmd = &exec.Cmd{
			Path: watchdog.Shell, Args: watchdog.ScriptArgs(cmd.Path, cmd.Args), Env: cmd.Env,
			Stdin: cmd.Stdin, Stdout: cmd.Stdout, Stderr: cmd.Stderr, SysProcAttr: cmd.SysProcAttr,
		}
		err = cmd.Start()
	}
	// Ignoring SIGTTOU lets this process take the terminal back. The program must not inherit that.
	signal.Ignore(unix.SIGTTOU)
	if err != nil {
		return err
	}
	j.group = cmd.Process.Pid
	j.watchdog.arm(j.group, j.left)
	return nil
}

// Done implements Job.
func (j *groupJob) Done() <-chan Result { return j.done }

// Terminate implements Job.
func (j *groupJob) Terminate() { j.relay(unix.SIGTERM) }

// Kill implements Job.
func (j *groupJob) Kill() { j.signal(unix.SIGKILL) }

func (j *groupJob) signal(s syscall.Signal) {
	if s == unix.SIGKILL || s == unix.SIGTERM || s == unix.SIGINT {
		j.stopping.Store(true)
	}
	if !j.empty.Load() {
		_ = unix.Kill(-j.group, s) // the group may have just exited
	}
}

func (j *groupJob) relay(s syscall.Signal) {
	j.signal(s)
	if watchdog.Ends(s) {
		j.resume() // a stopped process cannot handle the signal
	}
}

// resume continues a stopped job, unless its time is up.
func (j *groupJob) resume() {
	if j.left() <= 0 {
		j.Kill()
		return
	}
	j.signal(unix.SIGCONT)
}

// ended reports whether the process group is empty, or has only a daemon left.
func (j *groupJob) ended() bool {
	if j.exited && j.Daemon && j.result.Signal == 0 && !j.stopping.Load() {
		return true
	}
	return j.exited && errors.Is(unix.Kill(-j.group, 0), unix.ESRCH)
}

// supervise returns when the job has ended.
func (j *groupJob) supervise(signals <-chan os.Signal) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for !j.ended() {
		select {
		case <-tick.C:
			j.watchdog.arm(j.group, j.left)
		case received := <-signals:
			switch s, _ := received.(syscall.Signal); s {
			case unix.SIGCHLD:
			case unix.SIGCONT:
				j.terminal.resumed(j.group)
				j.resume()
			case unix.SIGTTIN: // another command of the caller's pipeline wants to read
				j.terminal.reclaim()
			case unix.SIGTSTP:
				j.terminal.suspending = true
				j.relay(s)
			default:
				j.relay(s)
			}
		}
		j.reap()
	}
}

// reap collects the state changes of all children, including adopted ones.
func (j *groupJob) reap() {
	for {
		var status unix.WaitStatus
		pid, _ := unix.Wait4(-1, &status, unix.WNOHANG|unix.WUNTRACED, nil) // the next tick retries
		switch {
		case pid <= 0:
			return
		case status.Stopped():
			group, _ := unix.Getpgid(pid)
			if (pid == j.group || j.exited && group == j.group) && j.terminal.stopped(j.group, status.StopSignal()) {
				j.resume()
			}
		case pid != j.group:
		case status.Signaled() || status.Exited():
			j.exited, j.result = true, resultOf(syscall.WaitStatus(status))
		}
	}
}
