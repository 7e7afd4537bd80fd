//go:build unix && !linux

package job

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

// New prepares a job, which the caller must close. It starts the watchdog, so that Start need not wait for that.
func New(o Options) Job { return newGroup(o) }

// Die kills the calling process with a signal. It returns if Go's runtime would not die from that signal.
func Die(s syscall.Signal) {
	if s == syscall.SIGHUP || s == syscall.SIGINT || s == syscall.SIGTERM || s == syscall.SIGKILL {
		signal.Reset(s)
		_ = syscall.Kill(os.Getpid(), s)
		time.Sleep(time.Second) // another thread may handle the signal
	}
}

func adopt(*syscall.SysProcAttr) {}

func executable() (string, error) { return os.Executable() }
