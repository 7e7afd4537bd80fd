//go:build unix

package job

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/latchkey-db/latchkey/cmd/command/job/watchdog"
)

// watchdogProcess is the caller's end of a watchdog.
type watchdogProcess struct {
	// orders is the watchdog's standard input, and ready its output.
	orders, ready *os.File
	process       *os.Process
	deadline      time.Duration
}

// startWatchdog does not wait until the watchdog is ready.
func startWatchdog() (*watchdogProcess, error) {
	path, err := executable()
	if err != nil {
		return nil, err
	}
	in, orders, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer func() { _ = in.Close() }()
	ready, out, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, orders.Close())
	}
	defer func() { _ = out.Close() }()
	// In its own session, the watchdog receives no signal that is meant for the caller's group.
	cmd := &exec.Cmd{Path: path, Args: []string{os.Args[0], watchdog.Command}, Stdin: in, Stdout: out, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(err, orders.Close(), ready.Close())
	}
	return &watchdogProcess{orders: orders, ready: ready, process: cmd.Process}, nil
}

// awaitReady returns nil when the watchdog is ready for orders. It fails if the process has died or is stopped.
func (w *watchdogProcess) awaitReady() error {
	pid, err := unix.Wait4(w.process.Pid, nil, unix.WNOHANG|unix.WUNTRACED, nil)
	if err != nil {
		return err
	}
	if pid != 0 {
		return errors.New("it was killed or stopped")
	}
	_, err = w.ready.Read(make([]byte, 1))
	return err
}

// arm sends the job's deadline if it has moved.
func (w *watchdogProcess) arm(group int, left func() time.Duration) {
	// The clock is read first, so a pause between the two calls cannot extend the deadline.
	if deadline := watchdog.Now() + left(); deadline > w.deadline+time.Millisecond {
		w.deadline = deadline
		w.send(watchdog.Order{Group: int64(group), Deadline: deadline})
	}
}

// send ignores errors: without its watchdog, the caller still supervises the job.
func (w *watchdogProcess) send(o watchdog.Order) {
	_ = w.orders.SetWriteDeadline(time.Now().Add(pollInterval))
	_ = o.Send(w.orders)
}

// dismiss tells the watchdog to exit without harm to the job. It is idempotent.
func (w *watchdogProcess) dismiss() {
	w.send(watchdog.Order{})
	_ = w.orders.Close()
}

// close dismisses the watchdog and waits for its exit. The process may have been reaped already.
func (w *watchdogProcess) close() {
	w.dismiss()
	_ = w.process.Signal(unix.SIGCONT)
	_, _ = w.process.Wait()
	_ = w.ready.Close()
}
