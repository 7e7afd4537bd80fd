//go:build integration && deploy

package deploy

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestMain(m *testing.M) {
	os.Setenv("KUBECONFIG", os.DevNull) // Helm must never reach the user's own cluster
	testenv.SetParallel(3)
	os.Exit(harness.Run(m))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// tool runs a program in the repository's root and returns its standard output.
func tool(t *testing.T, name string, args ...string) []byte {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	var stderr bytes.Buffer
	cmd.Dir, cmd.Stderr = "../..", &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s%s", name, args, err, out, &stderr)
	}
	return out
}

// process is a program that runs in the background.
type process struct {
	cmd  *exec.Cmd
	done chan struct{}
	// out may be read after done is closed.
	out bytes.Buffer
}

// background starts a process. The test's end kills it.
func background(t *testing.T, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{cmd: cmd, done: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = &p.out, &p.out
	must(t, cmd.Start())
	go func() {
		defer close(p.done)
		cmd.Wait()
	}()
	t.Cleanup(func() {
		if p.stop(os.Kill); t.Failed() {
			t.Logf("%v:\n%s", cmd.Args, &p.out)
		}
	})
	return p
}

// stop sends a signal and waits for the exit.
func (p *process) stop(signal os.Signal) {
	p.cmd.Process.Signal(signal)
	<-p.done
}

func (p *process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// eventually fails the test unless fn succeeds in time.
func eventually(t *testing.T, fn func(ctx context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	must(t, harness.UntilDone(ctx, func() error {
		attempt, cancel := context.WithTimeout(t.Context(), harness.Promptly)
		defer cancel()
		return fn(attempt)
	}))
}

// get returns the body of a successful response.
func get(ctx context.Context, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s: %s", url, resp.Status, body)
	}
	return body, err
}
