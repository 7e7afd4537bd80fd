package rig

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// AnyPeerURL is the peer URL of a server that is a cluster of its own. The system chooses the port.
const AnyPeerURL = "http://127.0.0.1:0"

// stopTimeout bounds the wait for a process to exit after a signal.
const stopTimeout = time.Minute

// Node is one server process and its directory. A node that does not come from Layout is a cluster of its own, and
// needs Binary, Dir, Client and Output. Changes to the fields take effect at the next Launch.
type Node struct {
	Name   string
	Binary string
	// Dir is the data directory.
	Dir string
	// Client is the client address, as host:port.
	Client string
	// ClientTLS is the second client address, if Options asked for one.
	ClientTLS string
	// ClusterFlags name the node's cluster. They follow all other flags.
	ClusterFlags []string
	// Wrap, if not empty, is a command that runs the server's command line.
	Wrap []string
	// Output, if not nil, receives the server's output in place of the log file.
	Output io.Writer

	args    []string
	peer    string
	tls     *tls.Config
	logFile string

	mu sync.Mutex
	// process is nil before Launch, and after Kill or Terminate. Protected by mu.
	process *process
}

// process is one run of a node.
type process struct {
	cmd *exec.Cmd
	// exited is closed after the process has exited and err is set.
	exited chan struct{}
	err    error
}

func (p *process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// URL returns the client URL.
func (n *Node) URL() string { return url(n.Client, n.tls != nil) }

// Peer returns the peer URL.
func (n *Node) Peer() string { return n.peer }

// MemberFlags returns the flags for the node's name and peer URL.
func (n *Node) MemberFlags() []string {
	if n.peer == "" {
		return []string{"--listen-peer-urls", AnyPeerURL}
	}
	return []string{"--name", n.Name, "--listen-peer-urls", n.peer, "--initial-advertise-peer-urls", n.peer}
}

// Flags returns all command-line flags of the node.
func (n *Node) Flags() []string {
	listen := n.URL()
	if n.ClientTLS != "" {
		listen += ",https://" + n.ClientTLS
	}
	own := []string{"--data-dir", n.Dir, "--listen-client-urls", listen, "--advertise-client-urls", n.URL()}
	return slices.Concat(own, n.MemberFlags(), n.args, n.ClusterFlags)
}

// AddFlags adds flags for the node's later starts. They override the flags that the rig builds, except ClusterFlags.
func (n *Node) AddFlags(flags ...string) { n.args = append(n.args, flags...) }

// Launch starts the process, unless it runs. It does not wait for the server to serve.
func (n *Node) Launch() (err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process != nil && n.process.running() {
		return nil
	}
	n.process = nil
	output := n.Output
	if output == nil {
		var log *os.File
		log, err = os.OpenFile(n.logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, log.Close()) }()
		output = log
	}
	args := slices.Concat(n.Wrap, []string{n.Binary}, n.Flags())
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = slices.DeleteFunc(os.Environ(), isTestSetting)
	cmd.Stdout, cmd.Stderr = output, output
	if err := cmd.Start(); err != nil {
		return err
	}
	p := &process{cmd: cmd, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		p.err = cmd.Wait()
	}()
	n.process = p
	return nil
}

// isTestSetting reports whether an environment variable belongs to the tests. The server would take it for a flag.
func isTestSetting(variable string) bool {
	return strings.HasPrefix(variable, "LATCHKEY_E2E_") || strings.HasPrefix(variable, "LATCHKEY_TEST_")
}

func (n *Node) current() *process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.process
}

// Command returns the command of the process, or nil if there is none. Use Ended instead of its Wait method.
func (n *Node) Command() *exec.Cmd {
	if p := n.current(); p != nil {
		return p.cmd
	}
	return nil
}

// PID returns the ID of the process, or 0 if there is none.
func (n *Node) PID() int {
	if p := n.current(); p != nil {
		return p.cmd.Process.Pid
	}
	return 0
}

// Exited returns a channel that is closed when the process exits, or nil if there is no process.
func (n *Node) Exited() <-chan struct{} {
	if p := n.current(); p != nil {
		return p.exited
	}
	return nil
}

// Ended waits for a limited time until the process exits. It reports whether it did, and with which error.
func (n *Node) Ended(within time.Duration) (ended bool, how error) {
	p := n.current()
	if p == nil {
		return true, nil
	}
	select {
	case <-p.exited:
	case <-time.After(within):
	}
	if p.running() {
		return false, nil
	}
	return true, p.err
}

// Freeze suspends the process.
func (n *Node) Freeze() error { return n.current().signal(syscall.SIGSTOP) }

// Thaw resumes a suspended process.
func (n *Node) Thaw() error { return n.current().signal(syscall.SIGCONT) }

// signal does nothing if p is nil or has exited.
func (p *process) signal(s syscall.Signal) error {
	if p == nil {
		return nil
	}
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// Kill ends the process as a crash would, and waits for it.
func (n *Node) Kill() error {
	_, err := n.end(syscall.SIGKILL)
	return err
}

// Terminate asks the process to stop, and returns how long that took. It fails unless the process exits cleanly.
func (n *Node) Terminate() (took time.Duration, err error) {
	begin := time.Now()
	ended, err := n.end(syscall.SIGTERM)
	if exit, ok := errors.AsType[*exec.ExitError](ended); ok {
		if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signal() == syscall.SIGTERM {
			ended = nil // etcd ends by the signal
		}
	}
	if err == nil && ended != nil {
		err = fmt.Errorf("%s ended with %w", n.Name, ended)
	}
	return time.Since(begin), err
}

// end sends a signal, and returns the error with which the process then exits.
func (n *Node) end(s syscall.Signal) (ended, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.process
	if p == nil {
		return nil, nil
	}
	if err := p.signal(s); err != nil {
		return nil, err
	}
	select {
	case <-p.exited:
		n.process = nil
		return p.err, nil
	case <-time.After(stopTimeout):
		return nil, fmt.Errorf("%s does not stop", n.Name)
	}
}

// Log returns the end of the log file. It is empty if Output is set.
func (n *Node) Log() string {
	const most = 8 << 10
	if n.Output != nil {
		return ""
	}
	text, err := os.ReadFile(n.logFile)
	if err != nil {
		return err.Error()
	}
	text = text[max(0, len(text)-most):]
	return string(bytes.TrimSpace(text))
}
