package examples

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// Program is a compiled example and the cluster that it uses.
type Program struct {
	path      string
	endpoints []string
}

// Build compiles the example in the folder dir.
func Build(t *testing.T, dir string) Program {
	t.Helper()
	// Reading the source makes it part of the key of the cached test result.
	source, err := os.ReadFile(filepath.Join(dir, "main.go"))
	harness.Must(t, source, err)
	p := Program{path: filepath.Join(t.TempDir(), "example")}
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-C", dir, "-o", p.path).CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v: %s", dir, err, out)
	}
	return p
}

// On returns the program for the cluster at the endpoints.
func (p Program) On(endpoints ...string) Program { return Program{p.path, endpoints} }

// Run is one or more processes of a program. They append to one file, so their lines are in the order of the events.
type Run struct {
	t              *testing.T
	processes      []*exec.Cmd
	stdout, stderr *os.File
}

// Start starts several copies of the program at once. They are killed after harness.LongWait, or at the test's end.
func (p Program) Start(t *testing.T, copies int, args ...string) *Run {
	t.Helper()
	create := func() *os.File {
		f, err := os.OpenFile(filepath.Join(t.TempDir(), "output"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		harness.Must(t, f, err)
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	r := &Run{t: t, stdout: create(), stderr: create()}
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	t.Cleanup(func() {
		cancel()
		for _, cmd := range r.processes {
			_ = cmd.Wait() // the test may have waited already
		}
		if t.Failed() {
			t.Logf("the example %q printed:\n%s%s", args, r.read(r.stdout), r.read(r.stderr))
		}
	})
	for range copies {
		cmd := exec.CommandContext(ctx, p.path, append([]string{"-endpoints", strings.Join(p.endpoints, ",")}, args...)...)
		cmd.Stdout, cmd.Stderr = r.stdout, r.stderr
		harness.Must(t, cmd, cmd.Start())
		r.processes = append(r.processes, cmd)
	}
	return r
}

func (r *Run) read(f *os.File) string {
	r.t.Helper()
	text, err := os.ReadFile(f.Name())
	return string(harness.Must(r.t, text, err))
}

// Await waits until the standard output matches a pattern, and returns the submatches.
func (r *Run) Await(pattern string) []string {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), harness.LongWait)
	defer cancel()
	for re := regexp.MustCompile(pattern); ; {
		if m := re.FindStringSubmatch(r.read(r.stdout)); m != nil {
			return m
		}
		if !timing.Sleep(ctx, 20*time.Millisecond) {
			r.t.Fatalf("the output does not match %q", pattern)
		}
	}
}

func (r *Run) wait(status int) {
	r.t.Helper()
	for _, cmd := range r.processes {
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != status {
			r.t.Fatalf("the example ended with %v, want exit status %d", err, status)
		}
	}
}

// Succeeds waits for all processes to succeed, and returns their standard output.
func (r *Run) Succeeds() string {
	r.t.Helper()
	r.wait(0)
	return r.read(r.stdout)
}

// Fails waits for all processes to fail with a message, and returns their standard output.
func (r *Run) Fails(message string) string {
	r.t.Helper()
	r.wait(1)
	if !strings.Contains(r.read(r.stderr), message) {
		r.t.Errorf("the error does not contain %q", message)
	}
	return r.read(r.stdout)
}

// Ends waits for all processes to exit by themselves, with any status.
func (r *Run) Ends() {
	r.t.Helper()
	for _, cmd := range r.processes {
		if err := cmd.Wait(); !cmd.ProcessState.Exited() {
			r.t.Fatalf("the example did not exit by itself: %v", err)
		}
	}
}

// Interrupt presses Ctrl-C, waits for all processes to fail promptly, and returns their standard output.
func (r *Run) Interrupt() (out string) {
	r.t.Helper()
	for _, cmd := range r.processes {
		harness.Must(r.t, cmd, cmd.Process.Signal(os.Interrupt))
	}
	harness.InTime(r.t, "the exit after Ctrl-C", 2*harness.Promptly, func() { out = r.Fails("") })
	return out
}

// CheckWithoutCluster checks that the program soon gives up if no cluster runs, and says what to do.
func (p Program) CheckWithoutCluster(t *testing.T) {
	t.Helper()
	p = p.On(harness.FreeAddr(t))
	harness.InTime(t, "the error", 2*harness.Promptly, func() { p.Start(t, 1).Fails("start `latchkey dev`") })
}

// CheckTerms checks an election's output for a number of terms that do not overlap and have growing tokens.
func CheckTerms(t *testing.T, out string, terms int) {
	t.Helper()
	var want strings.Builder
	var last int64
	found := regexp.MustCompile(`(\w+) leads with token (\d+)\n`).FindAllStringSubmatch(out, -1)
	for _, m := range found {
		fmt.Fprintf(&want, "%s%s stops leading\n", m[0], m[1])
		token, err := strconv.ParseInt(m[2], 10, 64)
		if err != nil || token <= last {
			t.Errorf("token %s follows %d", m[2], last)
		}
		last = token
	}
	if len(found) != terms || out != want.String() {
		t.Errorf("want %d terms, each of which ends before the next begins", terms)
	}
}
