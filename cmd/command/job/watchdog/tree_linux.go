package watchdog

import (
	"errors"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/latchkey-db/latchkey/cmd/command/job/proc"
)

const (
	// prSetChildSubreaper is Linux's PR_SET_CHILD_SUBREAPER.
	prSetChildSubreaper = 36
	// retryInterval is how often the watchdog repeats a signal that has not had its effect yet.
	retryInterval = 20 * time.Millisecond
	// clockInterval bounds a sleep, because Go's timers stand still while the machine is suspended.
	clockInterval = 250 * time.Millisecond
	// reportQueue is how many reports can wait for a stopped owner.
	reportQueue = 64
)

// tree is a job that consists of all descendants of the watchdog.
type tree struct {
	// owner and group are the IDs of the owner's process and process group.
	owner, group int
	reports      chan Message
	deadline     time.Duration
	// command is the command's process ID, or 0 before its start.
	command int
	// stopped and exited describe the command.
	stopped, exited bool
	// relayed has the latest relay order for each signal that has arrived while the command ran.
	relayed map[syscall.Signal]Kind
	// suspended is set between Suspend and Resume.
	suspended bool
	killing   bool
}

func init() {
	if len(os.Args) != 3 || os.Args[1] != Command {
		return
	}
	fd, err := strconv.Atoi(os.Args[2])
	if err != nil {
		os.Exit(1)
	}
	syscall.CloseOnExec(fd)
	// Linux kills the command when the thread that started it exits. init runs on the main thread, which never does.
	guardTree(os.NewFile(uintptr(fd), "owner"))
	os.Exit(0)
}

// Catch delivers the signals of a list to c, except those that the process ignores. A child gets the default action
// for a caught signal, and inherits an ignore.
func Catch(c chan<- os.Signal, signals ...os.Signal) {
	ignored := proc.Ignored(signals)
	for _, s := range signals {
		if !ignored[s] {
			signal.Notify(c, s)
		}
	}
}

func guardTree(owner *os.File) {
	t := &tree{owner: os.Getppid(), group: syscall.Getpgrp(), reports: make(chan Message, reportQueue), relayed: make(map[syscall.Signal]Kind)}
	signals, children, orders := make(chan os.Signal, reportQueue), make(chan os.Signal, 1), make(chan Message)
	Catch(signals, append([]os.Signal{syscall.SIGTTIN, syscall.SIGTTOU}, Relayed...)...)
	signal.Notify(children, syscall.SIGCHLD)
	go Receive(owner, orders)
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		for m := range t.reports {
			_ = m.Send(owner) // the end of the orders shows that the owner is gone
		}
	}()
	t.run(orders, signals, children)
	t.wakeOwner()
	t.reports <- Message{Kind: Ended}
	close(t.reports)
	<-sent
}

// run returns when the job has ended or the watchdog is dismissed.
func (t *tree) run(orders <-chan Message, signals, children <-chan os.Signal) {
	var wake <-chan time.Time
	for {
		select {
		case order, ok := <-orders:
			switch {
			case !ok:
				orders, t.killing = nil, true
			case order.Kind == Dismiss && !t.killing:
				return
			default:
				t.follow(order)
			}
		case received := <-signals:
			s, _ := received.(syscall.Signal)
			t.hint(Message{Kind: Received, Value: int64(s)})
		case <-children:
		case <-wake:
		}
		if t.command == 0 && !t.killing {
			continue
		}
		if !t.reap() {
			return
		}
		wake = time.After(t.enforce())
	}
}

// hint sends a report that may be lost. A stopped owner reads nothing, and must not block the watchdog.
func (t *tree) hint(m Message) {
	if len(t.reports) < reportQueue/2 {
		t.reports <- m
	}
}

func (t *tree) follow(order Message) {
	switch order.Kind { //nolint:exhaustive // the others are reports
	case Extend:
		t.deadline = time.Duration(order.Value)
	case Start:
		t.start(order.program())
	case RelayToAll, RelayOutsideGroup, RelayToNone:
		t.relay(order.Signal(), order.Kind)
	case Terminate:
		delete(t.relayed, syscall.SIGTERM)
		t.signalAll(syscall.SIGTERM, RelayToAll)
	case Kill:
		t.killing = true
	case Suspend:
		t.suspended = true
	case Resume:
		t.suspended = false
		t.relay(syscall.SIGCONT, RelayToAll)
	}
}

func (t *tree) start(p Program) {
	if t.expire(); t.killing {
		return
	}
	pid, err := spawn(p)
	if err != nil {
		number, _ := errors.AsType[syscall.Errno](err)
		t.reports <- Message{Kind: NotStarted, Value: int64(number)}
		return
	}
	t.command = pid
	// The command has inherited the owner's process group. From now on, no signal to that group reaches the watchdog.
	_, _ = syscall.Setsid() // fails only for the leader of a group
	t.reports <- Message{Kind: Started, Value: int64(pid)}
}

func spawn(p Program) (pid int, err error) {
	if _, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, prSetChildSubreaper, 1, 0); errno != 0 {
		return 0, errno
	}
	attr := &syscall.ProcAttr{Env: p.Env, Files: []uintptr{0, 1, 2}, Sys: &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}}
	pid, err = syscall.ForkExec(p.Path, p.Args, attr)
	if errors.Is(err, syscall.ENOEXEC) {
		return syscall.ForkExec(Shell, ScriptArgs(p.Path, p.Args), attr)
	}
	return pid, err
}

func (t *tree) expire() {
	if !t.killing && Now() >= t.deadline {
		t.killing = true
		t.reports <- Message{Kind: Expired}
	}
}

// enforce sends the signals that are due, and returns the time until its next call.
func (t *tree) enforce() time.Duration {
	t.expire()
	switch {
	case t.killing:
		for _, p := range proc.Descendants(nil) {
			p.Signal(syscall.SIGKILL)
		}
		return retryInterval
	case t.suspended && !t.stopped:
		t.wakeOwner() // repeatedly, because the owner can still be about to stop
		return min(retryInterval, t.deadline-Now())
	}
	return min(clockInterval, t.deadline-Now())
}

// wakeOwner continues an owner that has stopped with the command, so that it can renew or release the lease.
func (t *tree) wakeOwner() {
	if t.suspended && os.Getppid() == t.owner {
		_ = syscall.Kill(t.owner, syscall.SIGCONT)
	}
}

// reap collects the state changes of all children, and reports whether any child remains.
func (t *tree) reap() bool {
	orphaned, status := false, syscall.WaitStatus(0)
	for {
		var s syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &s, syscall.WNOHANG|syscall.WUNTRACED|syscall.WCONTINUED|syscall.WALL, nil)
		switch {
		case errors.Is(err, syscall.ECHILD):
			return false
		case pid <= 0:
			if orphaned {
				t.passOn(status)
			}
			return true
		case pid != t.command || t.exited:
		case s.Stopped():
			t.stopped = true
			t.hint(Message{Kind: Stopped, Value: int64(s.StopSignal())})
		case s.Continued():
			t.stopped = false
		default:
			t.stopped, t.exited, orphaned, status = false, true, true, s
			t.reports <- Message{Kind: Exited, Value: int64(s)}
		}
	}
}
