//go:build integration

package dev

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/freeport"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestMain(m *testing.M) {
	testenv.SetParallel(8)
	os.Exit(harness.Run(m))
}

// command prepares latchkey dev on free ports. It also returns the parent of its temporary directory.
func command(t *testing.T, args ...string) (*exec.Cmd, string) {
	t.Helper()
	bin, err := harness.Server()
	harness.Must(t, bin, err)
	tmp := t.TempDir()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 2*harness.LongWait)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, bin, append([]string{"dev", "--port", "0"}, args...)...)
	cmd.Env = append(os.Environ(), "TMPDIR="+tmp)
	return cmd, tmp
}

// ownPorts returns a --port flag for a test that uses the ports after the command has exited. With --port 0,
// another test's cluster could pick them by then.
func ownPorts(t *testing.T, nodes int) string {
	t.Helper()
	port := func(addr string) int { return int(netip.MustParseAddrPort(addr).Port()) }
	for {
		addrs, err := freeport.Addrs(2 * nodes)
		first := port(harness.Must(t, addrs, err)[0])
		if port(addrs[len(addrs)-1]) == first+len(addrs)-1 {
			return "--port=" + strconv.Itoa(first)
		}
	}
}

// fails checks that latchkey dev exits with 1, prints a message, and leaves no temporary directory.
func fails(t *testing.T, message string, args ...string) {
	t.Helper()
	cmd, tmp := command(t, args...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 1 || !regexp.MustCompile(message).Match(out) {
		t.Errorf("%q: got %v, %q; want exit code 1 and %q", args, err, out, message)
	}
	checkEmpty(t, tmp)
}

func checkEmpty(t *testing.T, dir string) {
	t.Helper()
	if entries, err := os.ReadDir(dir); len(entries) > 0 || err != nil {
		t.Errorf("%s has %v, %v; want nothing", dir, entries, err)
	}
}

// process returns the process whose ID is the pattern's first submatch.
func process(t *testing.T, d *harness.Dev, pattern string) *os.Process {
	t.Helper()
	pid, err := strconv.Atoi(d.Await(pattern)[1])
	p, err := os.FindProcess(harness.Must(t, pid, err))
	return harness.Must(t, p, err)
}

// firstProcess returns the process that the summary lists for a node.
func firstProcess(t *testing.T, d *harness.Dev, name string) *os.Process {
	t.Helper()
	return process(t, d, `(?m)^`+name+` +127\S+ +(\d+) `)
}

// freeze stops a node's process, and waits until it no longer responds.
func freeze(t *testing.T, p *os.Process, endpoint string) {
	t.Helper()
	harness.Must(t, "freeze", p.Signal(syscall.SIGSTOP))
	for client := (http.Client{Timeout: time.Second}); ; {
		resp, err := client.Get("http://" + endpoint + "/version")
		if err != nil {
			return
		}
		resp.Body.Close()
	}
}

// awaitFree waits until no node holds the endpoints. Unlike a process ID, a port does not depend on an init that reaps orphans.
func awaitFree(t *testing.T, endpoints ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Promptly)
	defer cancel()
	for _, endpoint := range endpoints {
		err := harness.UntilDone(ctx, func() error {
			l, err := net.Listen("tcp", endpoint)
			if err != nil {
				return err
			}
			return l.Close()
		})
		if err != nil {
			t.Errorf("a node has outlived the command: %v", err)
		}
	}
}

// shell runs a line as a user would paste it, and returns its output.
func shell(t *testing.T, line string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh", "-c", line).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		t.Fatalf("%s: %v\n%s%s", line, err, out, exit.Stderr)
	}
	return strings.TrimSpace(string(harness.Must(t, out, err)))
}

// token takes a lock with the suggested command.
func token(t *testing.T, d *harness.Dev) int64 {
	t.Helper()
	n, err := strconv.ParseInt(shell(t, d.Await(`(?m)^  .* lock deploy .*`)[0]), 10, 64)
	return harness.Must(t, n, err)
}
