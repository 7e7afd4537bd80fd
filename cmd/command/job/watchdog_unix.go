//go:build unix

package job

import (
	"encoding/binary"
	"errors"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// order tells the watchdog to kill a process group at a deadline. The zero order dismisses it.
type order struct {
	Group    int64
	Deadline time.Duration
}

// now reads a monotonic clock that all processes share.
func now() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &t) // this clock always exists
	return time.Duration(t.Nano())
}

// watchdog is the caller's end of the pipe to the watchdog process.
type watchdog struct {
	pipe     *os.File
	process  *os.Process
	deadline time.Duration
}

// startWatchdog returns when the watchdog process is ready for orders.
func startWatchdog() (*watchdog, error) {
	path, err := executable()
	if err != nil {
		return nil, err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }()
	// In its own session, the watchdog receives no signal that is meant for the caller's group.
	cmd := &exec.Cmd{Path: path, Args: []string{os.Args[0], WatchdogCommand}, Stdin: r, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	ready, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err == nil {
		_, err = ready.Read(make([]byte, 1))
		err = errors.Join(err, ready.Close())
	}
	if err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return &watchdog{pipe: w, process: cmd.Process}, nil
}

// arm sends the job's deadline if it has moved.
func (w *watchdog) arm(group int, left func() time.Duration) {
	// The clock is read first, so a pause between the two calls cannot extend the deadline.
	if deadline := now() + left(); deadline > w.deadline+time.Millisecond {
		w.deadline = deadline
		w.send(order{int64(group), deadline})
	}
}

// send ignores errors: without its watchdog, the caller still supervises the job.
func (w *watchdog) send(o order) {
	_ = w.pipe.SetWriteDeadline(time.Now().Add(pollInterval))
	_ = binary.Write(w.pipe, binary.BigEndian, o)
}

// dismiss ends the watchdog without harm to the job. The process may have been reaped already.
func (w *watchdog) dismiss() {
	w.send(order{})
	_ = w.pipe.Close()
	_ = w.process.Signal(unix.SIGCONT)
	_, _ = w.process.Wait()
}

// Watchdog is the body of the watchdog process. It kills the job when its deadline passes, or when in is
// closed because the job's owner has died.
func Watchdog(in io.Reader, ready io.Writer) error {
	signal.Ignore(relayed...) // a service manager signals every process of a service
	if _, err := ready.Write([]byte{'\n'}); err != nil {
		return err
	}
	timer := time.NewTimer(0)
	for last := (order{}); ; {
		var next order
		err := binary.Read(in, binary.BigEndian, &next)
		timer.Stop()
		switch {
		case err != nil:
			last.execute()
			return err
		case next == order{}:
			return nil
		}
		last, timer = next, time.AfterFunc(next.Deadline-now(), next.execute)
	}
}

func (o order) execute() {
	if o.Group > 1 { // kill gives 0 and -1 other meanings
		_ = unix.Kill(-int(o.Group), unix.SIGKILL) // the group may have exited
	}
}
