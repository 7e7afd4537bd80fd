package job

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/latchkey-db/latchkey/cmd/command/job/proc"
	"github.com/latchkey-db/latchkey/cmd/command/job/watchdog"
)

var errWatchdogDied = errors.New("the watchdog process died, so the command was killed")

// tree is a job that consists of all descendants of its watchdog. After Start, only supervise uses the fields
// that are not safe for concurrent use.
type tree struct {
	Options

	watchdog *treeWatchdog
	canary   *canary
	// inherited has the children that the process had before the job, such as those of a shell's process substitution.
	inherited  map[int]bool
	left       func() time.Duration
	supervisor sync.WaitGroup
	done       chan Result
	// stopping is set once the job has been told to stop.
	stopping atomic.Bool

	// command is the command's process ID, or 0 before its start.
	command int
	exited  bool
	// exitedAt is when the owner learned of the command's exit, and explainAt when explainLeftovers is due.
	exitedAt, explainAt time.Time
	result              Result
	origins             origins
	// received has the signals that the owner has received.
	received map[syscall.Signal]bool
	// suspending is set from a SIGTSTP until the next SIGCONT.
	suspending bool
}

// New prepares a job, which the caller must close. It starts the helper processes, so that Start need not wait for that.
func New(o Options) Job {
	if !proc.Available() {
		return newGroup(o)
	}
	j := &tree{Options: o, inherited: make(map[int]bool), done: make(chan Result, 1), received: make(map[syscall.Signal]bool)}
	if unix.Waitid(unix.P_ALL, 0, new(unix.Siginfo), unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil) == nil {
		for _, pid := range proc.Children() {
			j.inherited[pid] = true
		}
	}
	_ = j.startHelpers() // Start tries again, and reports the error
	return j
}

// startHelpers also replaces a helper that has failed since New, which can be long ago.
func (j *tree) startHelpers() (err error) {
	if j.watchdog != nil && !j.watchdog.healthy() {
		j.watchdog.close()
		j.watchdog = nil
	}
	if j.watchdog == nil {
		if j.watchdog, err = startTreeWatchdog(); err != nil {
			return err
		}
	}
	if j.canary != nil && !j.canary.healthy() {
		j.canary.close()
		j.canary = nil
	}
	if j.canary == nil {
		j.canary, _ = startCanary() // a container may have no shell
	}
	return nil
}

// Close implements Job.
func (j *tree) Close() {
	j.supervisor.Wait()
	if j.canary != nil {
		j.canary.close()
	}
	if j.watchdog != nil {
		j.watchdog.close()
	}
}

// Start implements Job.
func (j *tree) Start(ctx context.Context, cmd *exec.Cmd, left func() time.Duration) error {
	if cmd.Err != nil {
		return cmd.Err
	}
	if err := j.startHelpers(); err != nil {
		return fmt.Errorf("start the watchdog process: %w", err)
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("become a subreaper: %w", err)
	}
	signals := make(chan os.Signal, 64)
	signal.Notify(signals, unix.SIGCHLD, unix.SIGCONT)
	watchdog.Catch(signals, watchdog.Relayed...)
	if ctx.Err() != nil {
		signal.Stop(signals)
		return context.Cause(ctx)
	}
	j.left = left
	j.watchdog.extend(left)
	// A large environment fills the socket's buffer, and a stopped watchdog needs supervise to continue it.
	j.supervisor.Go(func() { j.watchdog.send(watchdog.Program{Path: cmd.Path, Args: cmd.Args, Env: cmd.Environ()}.Order()) })
	started := make(chan error, 1)
	j.supervisor.Go(func() {
		defer signal.Stop(signals)
		if err := j.awaitStart(cmd.Path); err != nil {
			started <- err
			return
		}
		started <- nil
		j.supervise(ctx, signals)
		j.done <- j.result
	})
	return <-started
}

// awaitStart returns an error only if the command has certainly not started.
func (j *tree) awaitStart(path string) error {
	for {
		select {
		case <-time.After(pollInterval):
			j.reap()
		case m, ok := <-j.watchdog.reports:
			switch {
			case !ok:
				return nil // supervise kills whatever has started
			case m.Kind == watchdog.Received:
				j.origins.beforeStart = append(j.origins.beforeStart, m.Signal())
			case m.Kind == watchdog.Started:
				j.command = int(m.Value)
				return nil
			case m.Kind == watchdog.NotStarted:
				return &fs.PathError{Op: "fork/exec", Path: path, Err: syscall.Errno(m.Value)}
			case m.Kind == watchdog.Expired:
				return errLate
			}
		}
	}
}

// Done implements Job.
func (j *tree) Done() <-chan Result { return j.done }

// Terminate implements Job.
func (j *tree) Terminate() { j.stop(watchdog.Terminate) }

// Kill implements Job.
func (j *tree) Kill() { j.stop(watchdog.Kill) }

func (j *tree) stop(order watchdog.Kind) {
	j.stopping.Store(true)
	j.watchdog.send(watchdog.Message{Kind: order})
}

// supervise returns when the job has ended.
func (j *tree) supervise(ctx context.Context, signals <-chan os.Signal) {
	var canaryReports <-chan syscall.Signal
	if j.canary != nil {
		canaryReports = j.canary.reports
		j.origins.watch(j.canary.ping)
	}
	cancelled := ctx.Done()
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			j.watchdog.extend(j.left)
			j.explainLeftovers()
		case <-j.origins.wake(time.Now()):
		case received := <-signals:
			s, _ := received.(syscall.Signal)
			j.receive(s)
		case <-cancelled:
			cancelled = nil
			// The signal that has cancelled ctx can have arrived just before Start began to catch it.
			if cause, ok := errors.AsType[Interrupted](context.Cause(ctx)); ok && !j.received[cause.Signal] {
				j.receive(cause.Signal)
			}
		case s, ok := <-canaryReports:
			if !ok {
				canaryReports = nil
			}
			j.origins.fromCanary(s, ok, time.Now())
		case m, ok := <-j.watchdog.reports:
			if !ok {
				j.killAdopted()
				j.result.Err = errWatchdogDied
				return
			}
			if m.Kind == watchdog.Ended {
				return
			}
			j.handle(m)
		}
		for _, d := range j.origins.decide(time.Now()) {
			j.relay(d)
		}
		if j.leavesDaemon() {
			j.watchdog.send(watchdog.Message{Kind: watchdog.Dismiss})
			j.Daemon = false // one order is enough
		}
	}
}

func (j *tree) handle(m watchdog.Message) {
	switch m.Kind { //nolint:exhaustive // the others are orders, or precede the start
	case watchdog.Received:
		j.origins.fromWatchdog(m.Signal(), time.Now())
	case watchdog.Stopped:
		j.followStop(m.Signal())
	case watchdog.Expired:
		j.result.Err = ErrDeadline
	case watchdog.Exited:
		result := resultOf(syscall.WaitStatus(m.Value))
		j.exited, j.result.Code, j.result.Signal = true, result.Code, result.Signal
		j.exitedAt, j.explainAt = time.Now(), time.Now().Add(explainAfter)
		if result.Signal != 0 {
			j.origins.expect(result.Signal, time.Now())
		}
	}
}

// leavesDaemon reports whether the job may end although processes remain. After a signal that stops the job, these
// processes can be the command's unfinished work.
func (j *tree) leavesDaemon() bool {
	return j.Daemon && j.exited && j.origins.idle() && !j.stopping.Load() && !j.received[unix.SIGTERM] && !j.received[j.result.Signal]
}

// reap collects the state changes of all children, and continues a stopped helper.
func (j *tree) reap() {
	for {
		var status unix.WaitStatus
		pid, _ := unix.Wait4(-1, &status, unix.WNOHANG|unix.WUNTRACED|unix.WALL, nil)
		if pid <= 0 {
			return
		}
		j.watchdog.changed(pid, status)
		if j.canary != nil {
			j.canary.changed(pid, status)
		}
		if !status.Stopped() {
			delete(j.inherited, pid)
		}
	}
}

// killAdopted kills the job after the death of the watchdog, whose children the owner has adopted.
func (j *tree) killAdopted() {
	j.watchdog.end()
	if j.canary != nil {
		j.canary.end()
	}
	for {
		j.reap()
		remaining := false
		for _, pid := range proc.Children() {
			remaining = remaining || !j.inherited[pid]
		}
		if !remaining {
			return
		}
		for _, p := range proc.Descendants(j.inherited) {
			p.Signal(unix.SIGKILL)
		}
		time.Sleep(pollInterval)
	}
}
