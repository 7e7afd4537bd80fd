package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Dev is a running latchkey dev.
type Dev struct {
	// Endpoints are the nodes' client addresses, as host:port.
	Endpoints []string
	// Cmd is the command. Use Wait instead of Cmd.Wait.
	Cmd *exec.Cmd

	tb testing.TB
	// output is the file that receives stdout and stderr.
	output string
	// exited is closed after the command has exited.
	exited chan struct{}
}

// StartDev runs latchkey dev on free ports, with further arguments, and waits until the cluster is
// ready. The test's cleanup stops it.
func StartDev(tb testing.TB, args ...string) *Dev {
	tb.Helper()
	bin, err := Server()
	return StartDevCommand(tb, exec.Command(Must(tb, bin, err), append([]string{"dev", "--port", "0"}, args...)...))
}

// StartDevCommand is StartDev for a command that the caller has prepared.
func StartDevCommand(tb testing.TB, cmd *exec.Cmd) *Dev {
	tb.Helper()
	d := &Dev{Cmd: cmd, tb: tb, output: filepath.Join(tb.TempDir(), "output"), exited: make(chan struct{})}
	out, err := os.Create(d.output)
	defer closeAll(Must(tb, out, err))
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		tb.Fatal(err)
	}
	go func() {
		defer close(d.exited)
		_ = cmd.Wait() // ProcessState has the result
	}()
	tb.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have exited
		d.Wait()
	})
	d.Endpoints = strings.Split(d.Await(`(?ms)^Endpoints: (\S+)$.*^Press Ctrl-C`)[1], ",")
	return d
}

// Output returns everything that the command has printed.
func (d *Dev) Output() string {
	d.tb.Helper()
	text, err := os.ReadFile(d.output)
	return string(Must(d.tb, text, err))
}

// Await waits until the output matches a regular expression, and returns the submatches.
func (d *Dev) Await(pattern string) []string {
	d.tb.Helper()
	re, timeout := regexp.MustCompile(pattern), time.After(LongWait)
	for last := false; ; {
		if match := re.FindStringSubmatch(d.Output()); match != nil {
			return match
		}
		if last {
			d.tb.Fatalf("latchkey dev did not print %s:\n%s", pattern, d.Output())
		}
		select {
		case <-d.exited:
			last = true
		case <-timeout:
			last = true
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// Wait waits for the command to exit. It returns the exit code, or -1 after a fatal signal.
func (d *Dev) Wait() int {
	d.tb.Helper()
	select {
	case <-d.exited:
	case <-time.After(LongWait):
		_ = d.Cmd.Process.Kill() // it may have exited
		d.tb.Fatalf("latchkey dev did not exit:\n%s", d.Output())
	}
	return d.Cmd.ProcessState.ExitCode()
}
