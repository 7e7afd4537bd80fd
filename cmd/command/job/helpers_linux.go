package job

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/latchkey-db/latchkey/cmd/command/job/watchdog"
)

// helper is a child process with a socket to the owner.
type helper struct {
	pid    int
	socket *os.File
	// reaped is set when pid may be reused.
	reaped bool
}

// startHelper passes the helper's end of the socket to spawn, which returns the ID of the new process.
func startHelper(spawn func(socket int) (int, error)) (helper, error) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return helper{}, err
	}
	defer func() { _ = unix.Close(ends[1]) }()
	var pid int
	if err = unix.SetNonblock(ends[0], true); err == nil { // so that Close interrupts a read
		pid, err = spawn(ends[1])
	}
	if err != nil {
		_ = unix.Close(ends[0])
		return helper{}, err
	}
	return helper{pid: pid, socket: os.NewFile(uintptr(ends[0]), "helper")}, nil
}

// healthy reports whether the process has neither exited nor stopped.
func (h *helper) healthy() bool {
	var status unix.WaitStatus
	pid, err := unix.Wait4(h.pid, &status, unix.WNOHANG|unix.WUNTRACED, nil)
	h.reaped = err != nil || pid != 0 && !status.Stopped()
	return pid == 0
}

// changed takes the result of a wait for any child.
func (h *helper) changed(pid int, status unix.WaitStatus) {
	switch {
	case pid != h.pid || h.reaped:
	case status.Stopped():
		_ = unix.Kill(h.pid, unix.SIGCONT)
	default:
		h.reaped = true
	}
}

// end kills the process and waits for it. It is idempotent.
func (h *helper) end() {
	if !h.reaped {
		_ = unix.Kill(h.pid, unix.SIGKILL)
		_, _ = unix.Wait4(h.pid, nil, 0, nil) // Go's signal handlers restart the call
		h.reaped = true
	}
	_ = h.socket.Close()
}

// treeWatchdog is the owner's end of a watchdog that starts the command.
type treeWatchdog struct {
	helper

	// reports is closed when the watchdog has exited.
	reports  chan watchdog.Message
	deadline time.Duration
}

func startTreeWatchdog() (*treeWatchdog, error) {
	h, err := startHelper(func(socket int) (int, error) {
		// The socket keeps its number. Any other could belong to a file that the command must inherit.
		if _, err := unix.FcntlInt(uintptr(socket), unix.F_SETFD, 0); err != nil {
			return 0, err
		}
		args := []string{os.Args[0], watchdog.Command, strconv.Itoa(socket)}
		return syscall.ForkExec(self, args, &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}})
	})
	if err != nil {
		return nil, err
	}
	w := &treeWatchdog{helper: h, reports: make(chan watchdog.Message)}
	go watchdog.Receive(h.socket, w.reports)
	return w, nil
}

// send is safe for concurrent use. It ignores errors, because the end of the reports shows that the watchdog is gone.
func (w *treeWatchdog) send(m watchdog.Message) { _ = m.Send(w.socket) }

// extend sends the job's deadline if it has moved.
func (w *treeWatchdog) extend(left func() time.Duration) {
	// The clock is read first, so a pause between the two calls cannot extend the deadline.
	if deadline := watchdog.Now() + left(); deadline > w.deadline+time.Millisecond {
		w.deadline = deadline
		w.send(watchdog.Message{Kind: watchdog.Extend, Value: int64(deadline)})
	}
}

// close must not be called while the watchdog has a job.
func (w *treeWatchdog) close() {
	w.end()
	for range w.reports { // until the reader has returned
	}
}

// canary is a shell in the owner's process group that reports the signals that it receives.
type canary struct {
	helper

	// reports has 0 for each ping, and is closed when the canary has exited.
	reports chan syscall.Signal
}

// canaryScript prints the number of each signal, and 0 for each line of input. It exits at the end of its input.
// A signal makes read fail too, so the traps set a variable.
func canaryScript() string {
	var script strings.Builder
	for _, s := range watchdog.Relayed {
		_, _ = fmt.Fprintf(&script, "trap 'echo %d; s=1' %[1]d; ", s)
	}
	return script.String() + `while s=; read -r line && echo 0 || [ "$s" ]; do :; done`
}

func startCanary() (*canary, error) {
	h, err := startHelper(func(socket int) (int, error) {
		// The arguments do not mention latchkey, so that pkill -f does not take the canary for the owner.
		fd := uintptr(socket)
		return syscall.ForkExec(watchdog.Shell, []string{"sh", "-c", canaryScript()}, &syscall.ProcAttr{Files: []uintptr{fd, fd, fd}})
	})
	if err != nil {
		return nil, err
	}
	w := &canary{helper: h, reports: make(chan syscall.Signal)}
	go func() {
		defer close(w.reports)
		for lines := bufio.NewScanner(h.socket); lines.Scan(); {
			if n, err := strconv.Atoi(lines.Text()); err == nil {
				w.reports <- syscall.Signal(n)
			}
		}
	}()
	return w, nil
}

func (w *canary) ping() {
	_ = w.socket.SetWriteDeadline(time.Now().Add(pollInterval))
	_, _ = w.socket.WriteString("\n") // the wait for the reply is bounded
}

func (w *canary) close() {
	w.end()
	for range w.reports { // until the reader has returned
	}
}
