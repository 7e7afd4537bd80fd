package dev

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// node is a member of the cluster, across restarts of its process.
type node struct {
	name, endpoint, logPath string
	// args are the program and its arguments.
	args, environ []string

	// process is the latest process, which may have exited.
	process *exec.Cmd
	started time.Time
	// logStart is the offset in the log at which that process began to write.
	logStart int64
	// failures counts the consecutive processes that failed soon after their start.
	failures int
}

// start starts a process, which is killed when ctx ends. The caller must wait for it.
//
// A kill loses no acknowledged write. Unlike SIGTERM, it is portable and ends a frozen node too.
func (n *node) start(ctx context.Context) error {
	log, err := os.OpenFile(n.logPath, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }() // the process has its own descriptor
	if n.logStart, err = log.Seek(0, io.SeekEnd); err != nil {
		return err
	}
	n.process, n.started = exec.CommandContext(ctx, n.args[0], n.args[1:]...), time.Now()
	n.process.Env, n.process.Stdout, n.process.Stderr, n.process.SysProcAttr = n.environ, log, log, ownProcessGroup()
	if _, err := n.process.StdinPipe(); err != nil { // stays open until Wait returns or this process dies
		return err
	}
	return n.process.Start()
}

// failed reports whether the process exited with an error, and not because of a signal.
func (n *node) failed() bool { return n.process.ProcessState.ExitCode() > 0 }

// outcome describes how the process ended.
func (n *node) outcome() string {
	switch {
	case n.failed():
		return fmt.Sprintf("%v: %s", n.process.ProcessState, n.logReason())
	case n.process.ProcessState.Success():
		return "stopped by a signal"
	}
	return n.process.ProcessState.String()
}

// logTailBytes is how much of a log logReason reads. It leaves room for the stack traces that follow a panic's message.
const logTailBytes = 16 << 20

// logReason returns the most telling line that the latest process has logged.
func (n *node) logReason() string {
	f, err := os.Open(n.logPath)
	if err != nil {
		return err.Error()
	}
	defer func() { _ = f.Close() }() // nothing was written
	size, _ := f.Seek(0, io.SeekEnd) // 0 after an error
	start := max(n.logStart, size-logTailBytes)
	text, err := io.ReadAll(io.NewSectionReader(f, start, max(size-start, 0)))
	if err != nil {
		return err.Error()
	}
	return reason(string(text))
}

// reason returns a log's fatal message, or else its last line.
func reason(log string) string {
	last := "the log is empty"
	for line := range strings.Lines(log) {
		line = strings.TrimSpace(line)
		if message, ok := strings.CutPrefix(line, "latchkey: "); ok {
			return message
		}
		if strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ") {
			return line
		}
		if line != "" {
			last = line
		}
	}
	return last
}

// withoutSettings removes the variables that configure a server, because they are meant for a real one.
// The result is never nil, which would make a process inherit all variables.
func withoutSettings(environ []string) []string {
	return slices.DeleteFunc(append([]string{}, environ...), func(v string) bool {
		return strings.HasPrefix(v, "LATCHKEY_") || strings.HasPrefix(v, "ETCD_") || strings.HasPrefix(v, "NOTIFY_SOCKET=")
	})
}
