//go:build unix

package job

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// terminal shares the controlling terminal between the caller's process group and the job's. Only the
// foreground group may read from it.
//
// A command typed at a prompt gets the foreground at once. In a script or a pipeline, other processes
// share the caller's group and need the terminal too, so the job gets it only when it tries to use it.
type terminal struct {
	// fd is negative if there is no controlling terminal.
	fd int
	// own is the caller's process group.
	own int
	// eager is set for a command typed at a prompt, and lent while the job has the foreground.
	eager, lent bool
	// suspending is set after a relayed Ctrl-Z, until the job stops.
	suspending bool
}

func openTerminal() *terminal {
	own, _ := unix.Getpgid(0) // cannot fail for the calling process
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return &terminal{fd: -1, own: own}
	}
	return &terminal{fd: fd, own: own, eager: own == unix.Getpid() && foreground(unix.Stdin) > 0 && foreground(unix.Stdout) > 0}
}

// foreground returns the foreground process group, or -1 if fd is not the controlling terminal.
func foreground(fd int) int {
	group, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP)
	if err != nil {
		return -1
	}
	return group
}

func (t *terminal) prepare(attr *syscall.SysProcAttr) {
	if t.eager && foreground(t.fd) == t.own {
		attr.Foreground, attr.Ctty, t.lent = true, t.fd, true
	}
}

// lend moves the job to the foreground if the caller is there, and reports whether the job has it.
func (t *terminal) lend(group int) bool {
	if foreground(t.fd) == t.own {
		_ = unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, group) // checked below
	}
	t.lent = foreground(t.fd) == group
	return t.lent
}

// takeBack reverses lend, and reports whether the job had the foreground.
func (t *terminal) takeBack() bool {
	was := t.lent
	t.lent = false
	return was && unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, t.own) == nil
}

// reclaim takes the foreground back and continues the processes that were stopped for lack of it.
func (t *terminal) reclaim() {
	if t.takeBack() && !t.eager {
		_ = unix.Kill(0, unix.SIGCONT) // cannot fail for the caller's own group
	}
}

// stopped handles a stop of the job, and reports whether the job should continue at once.
func (t *terminal) stopped(group int, cause syscall.Signal) bool {
	if cause == unix.SIGSTOP && t.suspending {
		cause = unix.SIGTSTP
	}
	t.suspending = false
	switch {
	case t.fd < 0:
		return false
	case cause == unix.SIGSTOP && !t.lent:
		// Some programs, including this one, handle a lack of the terminal by stopping themselves.
		return t.lend(group)
	case (cause == unix.SIGTTIN || cause == unix.SIGTTOU) && t.lend(group):
		return true
	}
	if session, _ := unix.Getsid(0); session == t.own {
		return cause == unix.SIGTSTP // there is no job-control shell to resume the caller
	}
	// Stop the caller too, so that the shell shows its prompt.
	t.takeBack()
	_ = unix.Kill(0, unix.SIGSTOP) // cannot fail for the caller's own group
	return false
}

// resumed handles the shell's fg and bg.
func (t *terminal) resumed(group int) {
	if t.eager || t.lent {
		t.lend(group)
	}
}

func (t *terminal) close() {
	if t.fd >= 0 {
		t.reclaim()
		_ = unix.Close(t.fd) // nothing was written
	}
}
