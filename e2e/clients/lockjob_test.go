//go:build integration

package clients

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

func eventually(t *testing.T, what string, done func() bool) {
	t.Helper()
	for began := time.Now(); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > harness.LongWait {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// output collects the output of a running process.
type output struct {
	mu   sync.Mutex
	text []byte
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.text = append(o.text, p...)
	return len(p), nil
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return string(o.text)
}

func (o *output) await(t *testing.T, text string) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("output: %q", o)
		}
	}()
	eventually(t, strconv.Quote(text), func() bool { return strings.Contains(o.String(), text) })
}

// background is a running command.
type background struct {
	*exec.Cmd
	out    output
	exited chan error
}

func inBackground(t *testing.T, cmd *exec.Cmd) *background {
	t.Helper()
	b := &background{Cmd: cmd, exited: make(chan error)}
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &b.out, &b.out, time.Second
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { _ = cmd.Wait(); close(b.exited) }()
	t.Cleanup(func() { _ = cmd.Process.Kill(); <-b.exited })
	return b
}

func (b *background) wantExit(t *testing.T, code int, text string) {
	t.Helper()
	harness.Within(t, "the command's exit", harness.LongWait, b.exited)
	if got := b.ProcessState.ExitCode(); got != code || !strings.Contains(b.out.String(), text) {
		t.Errorf("exit status %d with %q, want %d with %q", got, &b.out, code, text)
	}
}

// alive reports whether a process exists and is not a zombie.
func alive(pid int) bool {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return syscall.Kill(pid, 0) == nil && !strings.Contains(string(stat), ") Z ")
}

// The worker is a grandchild that ignores SIGTERM. It must be gone when the lock becomes free.
func TestLockCommandEndsAStubbornWorker(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"SIGTERM", "SIGKILL", "SIGSTOP", "force-release", "no quorum"} {
		t.Run(fault, func(t *testing.T) {
			s := harness.Serve(t)
			b := inBackground(t, latchkey(t, s.Process, "lock", "L", "--ttl", "4s", "--kill-after", "1s", "--",
				"sh", "-c", `sh -c 'trap "" TERM; sleep 0.3; echo $$ $LATCHKEY_FENCING_TOKEN; exec sleep 90'; echo done`))
			b.out.await(t, "\n")
			var worker, token int
			must(fmt.Sscan(b.out.String(), &worker, &token))
			free := func() { eventually(t, "the release", func() bool { return s.Count("L/") == 0 }) }
			code, text := 1, `lost lock "L"`
			switch fault {
			case "SIGTERM":
				b.Process.Signal(syscall.SIGTERM)
				code, text = -1, ""
				free()
			case "SIGKILL":
				b.Process.Kill()
				code, text = -1, ""
				free()
			case "SIGSTOP":
				b.Process.Signal(syscall.SIGSTOP)
				free()
			case "force-release":
				outcome(t, latchkey(t, s.Process, "locks", "force-release", "L", fmt.Sprint(token)))
				b.wantExit(t, code, text)
			case "no quorum":
				s.Cmd.Process.Signal(syscall.SIGSTOP)
				defer s.Cmd.Process.Signal(syscall.SIGCONT)
				time.Sleep(4 * time.Second)
			}
			if alive(worker) {
				t.Error("the worker runs without the lock")
				syscall.Kill(worker, syscall.SIGKILL)
			}
			b.Process.Signal(syscall.SIGCONT)
			b.wantExit(t, code, text)
		})
	}
}

func TestLockCommandWaitsForBackgroundProcesses(t *testing.T) {
	t.Parallel()
	p, file := harness.NewProcess(t), filepath.Join(t.TempDir(), "done")
	code, _, said := outcome(t, latchkey(t, p, "lock", "L", "--", "sh", "-c", "(sleep 1; touch "+file+") >/dev/null 2>&1 & exit 3"))
	if _, err := os.Stat(file); err != nil || code != 3 {
		t.Errorf("%v, exit status %d, %q", err, code, said)
	}
}

// A command that exits with 0 on SIGTERM has still been cut short.
func TestLockCommandReportsUnrenewedLease(t *testing.T) {
	t.Parallel()
	p := harness.NewProcess(t)
	b := inBackground(t, latchkey(t, p, "lock", "L", "--ttl", "4s", "--", "sh", "-c", "trap 'exit 0' TERM; echo ready; sleep 90 & wait"))
	b.out.await(t, "ready")
	p.Kill()
	b.wantExit(t, 1, `lost lock "L"`)
}

func TestLockCommandForwardsSignalsOnce(t *testing.T) {
	t.Parallel()
	cmd := latchkey(t, harness.NewProcess(t), "lock", "L", "--", "sh", "-c",
		`exec 2>/dev/null; for s in INT TERM USR1; do trap "echo $s" $s; done; trap 'exit 5' USR2; echo ready; while :; do sleep 0.05; done`)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	b, want := inBackground(t, cmd), "ready\n"
	names := map[syscall.Signal]string{syscall.SIGINT: "INT\n", syscall.SIGTERM: "TERM\n", syscall.SIGUSR1: "USR1\n"}
	for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGUSR1, syscall.SIGINT, syscall.SIGTERM, syscall.SIGUSR2} {
		b.out.await(t, want)
		syscall.Kill(-b.Process.Pid, s) // the whole group, as a terminal does
		want += names[s]
	}
	if b.wantExit(t, 5, want); b.out.String() != want {
		t.Errorf("got %q, want %q", &b.out, want)
	}
}

// converse types into an interactive shell, which has its own session. It waits for each expected output, and then for the prompt.
func converse(t *testing.T, env, dialogue []string) {
	t.Helper()
	shell := exec.Command("bash", "--norc", "--noediting", "-i")
	shell.Dir = t.TempDir()
	shell.Env = append(slices.Clone(env), "HISTFILE=", "LC_ALL=C",
		"READS=echo ready; read a; echo first=$a; read b; echo second=$b",
		"TRAPS=n=0; trap 'n=$((n+1))' INT TERM; sleep 0.3; echo ready; while [ $n = 0 ]; do sleep 0.05; done; sleep 0.5; echo signals=$n")
	terminal := must(pty.Start(shell))
	defer func() { terminal.Close(); shell.Process.Kill(); shell.Wait() }()
	var screen output
	go io.Copy(&screen, terminal)
	for i := 0; i < len(dialogue); i += 2 {
		must(terminal.WriteString(dialogue[i]))
		screen.await(t, dialogue[i+1])
	}
	must(terminal.WriteString("echo prompt=$((1+1))\n"))
	screen.await(t, "prompt=2")
}

func TestLockCommandInTerminal(t *testing.T) {
	t.Parallel()
	lk := latchkey(t, harness.NewProcess(t))
	testDialogues(t, append(lk.Env, "LK="+lk.Path))
}

// testDialogues tests $LK in a terminal. Each dialogue alternates between typed keys and the expected output.
func testDialogues(t *testing.T, env []string) {
	t.Helper()
	const (
		reads = `$LK lock $$ -- sh -c "$READS"`
		traps = `$LK lock $$ -- sh -c "$TRAPS"`
	)
	for name, dialogue := range map[string][]string{
		"input":              {reads + "\n", "ready", "a\nb\n", "second=b"},
		"script":             {"sh -c '" + reads + "; read c; echo third=$c'\n", "ready", "a\nb\nc\n", "third=c"},
		"pipeline":           {reads + " | cat\n", "ready", "a\nb\n", "second=b"},
		"pager":              {"$LK lock $$ -- yes | sh -c 'read y; sh -c \"$READS\" </dev/tty'\n", "ready", "a\nb\n", "second=b"},
		"suspend":            {reads + "\n", "ready", "a\n", "first=a", "\x1a", "Stopped", "fg\nb\n", "second=b"},
		"suspend pipeline":   {reads + " | cat\n", "ready", "a\n", "first=a", "\x1a", "Stopped", "fg\nb\n", "second=b"},
		"background":         {"set -b; " + reads + " &\n", "Stopped", "fg\na\nb\n", "second=b"},
		"interrupt":          {traps + "\n", "ready", "\x03", "signals=1"},
		"interrupt, relayed": {traps + " </dev/null\n", "ready", "\x03", "signals=1"},
		"nested":             {"$LK lock outer -- " + reads + " | cat\n", "ready", "a\n", "first=a", "\x1a", "Stopped", "fg\nb\n", "second=b"},
		"not executable":     {"$LK lock $$ -- /dev/null\n", "permission denied"},
	} {
		t.Run(name, func(t *testing.T) {
			converse(t, env, dialogue)
		})
	}
}

func TestLockCommandHoldAtLeast(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t)
	eventually(t, "the cluster version", func() bool {
		probe := &latchkeyv1.AcquireRequest{LockKey: "probe", ClientId: "probe", LeaseTimeMs: 60_000, HoldAtLeastMs: 1}
		_, err := latchkeyv1.NewLocksClient(s.Conn).Acquire(t.Context(), probe)
		return err == nil
	})
	// A command that never started leaves the job to another host.
	inBackground(t, latchkey(t, s.Process, "lock", "L", "--hold-at-least", "1h", "--", "no-such-command")).wantExit(t, 1, "not found")
	inBackground(t, latchkey(t, s.Process, "lock", "L", "--wait", "0", "--hold-at-least", "1h", "--", "sh", "-c", "exit 4")).wantExit(t, 4, "")
	inBackground(t, latchkey(t, s.Process, "lock", "L", "--wait", "0", "--", "true")).wantExit(t, 75, "not free")
}

// The server rejects a minimum above a year, as it rejects any during an upgrade.
func TestLockCommandKeepsARejectedMinimum(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t)
	b := inBackground(t, latchkey(t, s.Process, "lock", "L", "--hold-at-least", "10000h", "--", "true"))
	b.out.await(t, "limit of 365 days") // printed after the command has exited
	inBackground(t, latchkey(t, s.Process, "lock", "L", "--wait", "0", "--", "true")).wantExit(t, 75, "not free")
	b.Process.Signal(syscall.SIGTERM)
	if b.wantExit(t, 0, ""); s.Count("L/") != 0 {
		t.Error("the lock is still held")
	}
}

func TestLockCommandHoldAtMost(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t)
	lock := func(args ...string) *exec.Cmd {
		return latchkey(t, s.Process, append([]string{"lock", "L"}, args...)...)
	}
	inBackground(t, lock("--hold-at-most", "1s", "--hold-at-least", "2s", "--", "true")).wantExit(t, 2, "--hold-at-most")
	inBackground(t, lock("--hold-at-most", "-1s")).wantExit(t, 2, "--hold-at-most")
	inBackground(t, lock("--hold-at-most", "1h", "--", "sh", "-c", "exit 4")).wantExit(t, 4, "")
	inBackground(t, lock("--hold-at-most", "10ms")).wantExit(t, 1, "--hold-at-most")

	// The command ignores SIGTERM. The next holder checks that it is gone.
	hung := inBackground(t, lock("--hold-at-most", "2s", "--kill-after", "1s", "--ttl", "10m", "--",
		"sh", "-c", "trap 'echo terminated' TERM; echo $$; while :; do sleep 0.1; done"))
	hung.out.await(t, "\n")
	next := inBackground(t, lock("--", "sh", "-c", "! kill -0 "+strings.Fields(hung.out.String())[0]+" 2>/dev/null"))
	hung.out.await(t, "terminated")
	hung.wantExit(t, 1, "--hold-at-most")
	next.wantExit(t, 0, "")
}
