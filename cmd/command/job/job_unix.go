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

// Job is a program with its descendants.
type Job struct {
	// group is the ID of the program's process and of its process group.
	group    int
	left     func() time.Duration
	watchdog *watchdogProcess
	terminal *terminal
	// exited and code describe the program itself.
	exited bool
	code   int
	// empty is set when the group is gone and its ID may be reused.
	empty atomic.Bool
	done  chan int
}

// New prepares a job, which the caller must close. It starts the watchdog, so that Start need not wait for that.
func New() *Job {
	w, _ := startWatchdog() // Start tries again, and reports the error
	return &Job{watchdog: w, done: make(chan int, 1)}
}

// Close waits for the watchdog to exit. If the job has started, Done must have delivered its status.
func (j *Job) Close() {
	if j.watchdog != nil {
		j.watchdog.close()
	}
}

// awaitWatchdog replaces a watchdog that has failed since New, which can be long ago.
func (j *Job) awaitWatchdog() (err error) {
	if j.watchdog != nil && j.watchdog.awaitReady() == nil {
		return nil
	}
	j.Close()
	if j.watchdog, err = startWatchdog(); err != nil {
		return err
	}
	return j.watchdog.awaitReady()
}

// Start runs cmd as the job, and may be called once. The streams of cmd must be files or nil. The job calls left
// periodically for the time that it may still run, and is killed after that time even if the calling process is stopped.
// If ctx has ended, the program is not started; afterwards ctx has no effect.
func (j *Job) Start(ctx context.Context, cmd *exec.Cmd, left func() time.Duration) error {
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
		j.done <- j.code
		if err != nil {
			started <- err
		}
	}()
	return <-started
}

func (j *Job) start(ctx context.Context, cmd *exec.Cmd) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if j.left() <= 0 {
		return errors.New("the deadline passed before the command started")
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	adopt(cmd.SysProcAttr)
	j.terminal.prepare(cmd.SysProcAttr)
	err := cmd.Start()
	// Ignoring SIGTTOU lets this process take the terminal back. The program must not inherit that.
	signal.Ignore(unix.SIGTTOU)
	if err != nil {
		return err
	}
	j.group = cmd.Process.Pid
	j.watchdog.arm(j.group, j.left)
	return nil
}

// Done delivers the program's exit status after every process of the job has exited. If a signal killed
// the program, the status is 128 plus the signal's number.
func (j *Job) Done() <-chan int { return j.done }

// Terminate asks every process of the job to exit.
func (j *Job) Terminate() { j.relay(unix.SIGTERM) }

// Kill kills every process of the job.
func (j *Job) Kill() { j.signal(unix.SIGKILL) }

func (j *Job) signal(s syscall.Signal) {
	if !j.empty.Load() {
		_ = unix.Kill(-j.group, s) // the group may have just exited
	}
}

func (j *Job) relay(s syscall.Signal) {
	j.signal(s)
	if s == unix.SIGTERM || s == unix.SIGINT || s == unix.SIGHUP || s == unix.SIGQUIT {
		j.resume() // a stopped process cannot handle the signal
	}
}

// resume continues a stopped job, unless its time is up.
func (j *Job) resume() {
	if j.left() <= 0 {
		j.Kill()
		return
	}
	j.signal(unix.SIGCONT)
}

// supervise returns when the process group is empty.
func (j *Job) supervise(signals <-chan os.Signal) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for !j.exited || !errors.Is(unix.Kill(-j.group, 0), unix.ESRCH) {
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
func (j *Job) reap() {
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
		case status.Signaled():
			j.exited, j.code = true, 128+int(status.Signal())
		case status.Exited():
			j.exited, j.code = true, status.ExitStatus()
		}
	}
}
