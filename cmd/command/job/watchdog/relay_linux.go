package watchdog

import (
	"syscall"

	"github.com/latchkey-db/latchkey/cmd/command/job/proc"
)

// relay passes a signal to the command, or to the remaining processes if the command has exited.
func (t *tree) relay(s syscall.Signal, to Kind) {
	if t.exited {
		t.signalAll(s, to)
		return
	}
	t.relayed[s] = to
	if p, ok := proc.Find(t.command); ok {
		t.signal(p, s, to)
	} else if to == RelayToAll && t.command != 0 {
		_ = syscall.Kill(t.command, s) // the mount option hidepid hides a setuid program
	}
}

// passOn gives the remaining processes the signal that has ended the command. A shell script dies without stopping its children.
func (t *tree) passOn(status syscall.WaitStatus) {
	for _, s := range []syscall.Signal{status.Signal(), syscall.SIGTERM} {
		if to, ok := t.relayed[s]; ok {
			delete(t.relayed, s)
			t.signalAll(s, to)
		}
	}
}

func (t *tree) signalAll(s syscall.Signal, to Kind) {
	for _, p := range proc.Descendants(nil) {
		t.signal(p, s, to)
	}
}

// signal sends s to a process if the sender has missed that process.
func (t *tree) signal(p proc.Process, s syscall.Signal, to Kind) {
	if to == RelayToNone || to == RelayOutsideGroup && p.Group == t.group {
		return
	}
	if s != syscall.SIGCONT {
		p.Signal(s)
	}
	if p.Stopped && (s == syscall.SIGCONT || Ends(s)) && Now() < t.deadline {
		p.Signal(syscall.SIGCONT) // a stopped process cannot handle a signal
	}
}
