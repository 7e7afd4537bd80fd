//go:build integration && clients

package contract

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// commandWorkerEnv makes the test binary the worker that runs latchkey lock. Its first argument is the server's binary.
const commandWorkerEnv = "LATCHKEY_E2E_CONTRACT_COMMAND"

var commandLacks = regexp.MustCompile(strings.Join([]string{
	`_close$`, `^stop_`, // a client to close; abort_block replaces these
	`^listener`, `^cause_pause$`, // a listener
	`^lead`, `^elect`, // elections
	`^reused_session`,                                      // a second lock
	`^hold_at_least_(several|waiter)$`, `^burst`, `^fleet`, // several locks in one process
	`^password_`,        // a credentials callback
	`^cause_lost_claim`, // a process that outlives its failed acquire
	`^cause_nested$`,    // error types; it passes on its program's exit status
	`^grant$`,
}, "|"))

func commandCommand(t *testing.T) []string {
	t.Helper()
	binary, err := harness.Server()
	check(t, err)
	return append(goCommand(t), binary)
}

// Programs for latchkey lock.
const (
	// holdScript ends at a line of input, or at SIGTERM.
	holdScript = `trap 'echo lost; exit' TERM; echo acquired $LATCHKEY_FENCING_TOKEN; read command; [ "$command" != throw ]`
	// workScript ends only at a line of input.
	workScript = `trap 'echo stopping' TERM; echo acquired $LATCHKEY_FENCING_TOKEN; until read command; do :; done`
	// serviceScript leaves its process group, and its shell dies from SIGTERM before the work has ended.
	serviceScript = `timeout 60 sh -c 'trap "" TERM; echo begin >>"$0"; echo working; sleep "$1"; echo end >>"$0"' "$0" "$1"; true`
	// exitBusy is the exit status for a lock that was not acquired.
	exitBusy = 75
)

// commandWorker translates the workers' protocol to runs of latchkey lock.
type commandWorker struct {
	workerArgs

	binary string
	// input is the standard input of the programs.
	input *os.File
}

func runCommandWorker(args []string) error {
	parsed, err := parseWorkerArgs(args[1:])
	if err != nil {
		return err
	}
	input, toProgram, err := os.Pipe()
	if err != nil {
		return err
	}
	w := &commandWorker{workerArgs: parsed, binary: args[0], input: input}
	ctx, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer cancel()
	done := make(chan struct{})
	fmt.Println("ready")
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		switch command := commands.Text(); command {
		case "start":
			go func() { defer close(done); w.run(ctx) }()
		case "try":
			w.claim(ctx)
		case "cancel":
			cancel()
		default:
			fmt.Fprintln(toProgram, command)
			if command == "exit" {
				<-done
				return nil
			}
		}
	}
	return nil
}

func (w *commandWorker) run(ctx context.Context) {
	switch w.mode {
	case "claim":
		return
	case "service":
		for ctx.Err() == nil {
			w.lock(ctx, nil, serviceScript, w.options["journal"], fmt.Sprint(w.duration("work_ms").Seconds()))
		}
		os.Exit(0)
	case "work":
		w.lock(ctx, nil, workScript)
	default:
		w.hold(ctx)
	}
	fmt.Println("done")
}

func (w *commandWorker) hold(ctx context.Context) {
	attempts, _ := strconv.Atoi(w.options["attempts"])
	for range max(attempts, 1) {
		run := w.lock(ctx, []string{"--wait", cmp.Or(w.duration("wait_ms"), -1).String()}, holdScript)
		if run.status != exitBusy {
			run.reportFailure()
			return
		}
		fmt.Println("timeout")
	}
}

func (w *commandWorker) claim(ctx context.Context) {
	run := w.lock(ctx, []string{"--wait", "0", "--command-timeout", w.duration("wait_ms").String()}, `echo ran $LATCHKEY_FENCING_TOKEN`)
	if run.status == exitBusy {
		fmt.Println("skipped")
		return
	}
	run.reportFailure()
}

// commandRun is the result of latchkey lock.
type commandRun struct {
	status  int
	started bool
	stderr  string
}

func (r commandRun) reportFailure() {
	if r.status != 0 && !r.started {
		fmt.Println("error", strings.Join(strings.Fields(r.stderr), " "))
	}
}

// lock runs a script under the lock. The end of ctx sends SIGTERM to latchkey.
func (w *commandWorker) lock(ctx context.Context, flags []string, script ...string) commandRun {
	args := append(append(w.flags(), flags...), "--", "sh", "-c")
	cmd := exec.CommandContext(ctx, w.binary, append(args, script...)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	var stderr strings.Builder
	cmd.Stdin, cmd.Stderr = w.input, io.MultiWriter(&stderr, os.Stderr)
	stdout, err := cmd.StdoutPipe()
	if err = errors.Join(err, cmd.Start()); err != nil {
		return commandRun{status: 1, stderr: err.Error()}
	}
	started := false
	for lines := bufio.NewScanner(stdout); lines.Scan(); started = true {
		if lines.Text() != "lost" || ctx.Err() == nil { // the script cannot tell a loss from a cancellation
			fmt.Println(lines.Text())
		}
	}
	_ = cmd.Wait()
	return commandRun{cmd.ProcessState.ExitCode(), started, stderr.String()}
}

func (w *commandWorker) flags() []string {
	flags := []string{
		"lock", w.name, "--endpoints", strings.Join(w.endpoints, ","), "--ttl", w.ttl.String(), "--client", w.id,
		"--hold-at-least", w.duration("hold_at_least_ms").String(), "--hold-at-most", w.duration("hold_at_most_ms").String(),
		"--command-timeout", patience.String(), // the libraries' workers also wait through an outage
	}
	if ca := w.options["ca"]; ca != "" {
		flags = append(flags, "--cacert", ca)
	}
	if user, err := os.ReadFile(w.options["credentials"]); err == nil {
		flags = append(flags, "--user", string(user))
	}
	return flags
}
