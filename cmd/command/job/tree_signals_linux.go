package job

import (
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/latchkey-db/latchkey/cmd/command/job/proc"
	"github.com/latchkey-db/latchkey/cmd/command/job/watchdog"
)

// receive handles a signal to the owner.
func (j *tree) receive(s syscall.Signal) {
	switch s {
	case unix.SIGCHLD:
		j.reap()
	case unix.SIGCONT:
		j.resume()
	default:
		j.interruptLeftovers(s)
		j.received[s] = true
		j.origins.fromOwner(s, time.Now())
		if s == unix.SIGTSTP {
			j.suspending = true
			j.followStop(s) // the command can have stopped first
		}
	}
}

func (j *tree) relay(d decision) {
	if d.noCanary && fromTerminal(d.signal) {
		d.order = watchdog.RelayOutsideGroup
	}
	j.watchdog.send(watchdog.Message{Kind: d.order, Value: int64(d.signal)})
	if d.signal == unix.SIGTSTP && j.exited {
		raise(unix.SIGTSTP) // there is no command whose stop the owner could follow
		j.resume()
	}
}

// fromTerminal guesses whether the terminal has sent a signal to the owner's process group.
func fromTerminal(s syscall.Signal) bool {
	self, ok := proc.Find(os.Getpid())
	return ok && self.Foreground == self.Group && (s == unix.SIGINT || s == unix.SIGQUIT || s == unix.SIGTSTP || s == unix.SIGWINCH)
}

// followStop stops the owner if job control has stopped the command, so that the shell shows its prompt.
// After any other stop, the owner keeps renewing the lease.
func (j *tree) followStop(cause syscall.Signal) {
	command, _ := proc.Find(j.command)
	if j.exited || !command.Stopped { // the report can be older than a SIGCONT
		return
	}
	if j.suspending {
		cause = unix.SIGTSTP
	} else if cause == unix.SIGSTOP || command.Foreground < 0 {
		return
	}
	j.watchdog.extend(j.left)
	j.watchdog.send(watchdog.Message{Kind: watchdog.Suspend})
	raise(cause)
	j.resume()
}

func (j *tree) resume() {
	j.suspending = false
	j.origins.forget(unix.SIGTSTP)
	j.watchdog.send(watchdog.Message{Kind: watchdog.Resume})
}
