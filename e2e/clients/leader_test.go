//go:build integration && clients

package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/fence"
)

// Each program in examples/leader leads with the election's token, and resigns at SIGTERM.
func TestLeaderExamples(t *testing.T) {
	t.Parallel()
	node := harness.NewProcess(t)
	save := func(name string) string {
		t.Helper()
		program := strings.ReplaceAll(string(must(os.ReadFile("../../examples/leader/"+name))), "127.0.0.1:2379", node.Addr)
		file := filepath.Join(t.TempDir(), name)
		harness.Must(t, file, os.WriteFile(file, []byte(program), 0o600))
		return file
	}
	binary := filepath.Join(t.TempDir(), "leader")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", binary, save("main.go")).CombinedOutput(); err != nil {
		t.Fatalf("build: %v: %s", err, out)
	}
	observer := client.New(node.Client())
	for name, command := range map[string][]string{
		"go":     {binary},
		"python": {"/usr/bin/python3", "-B", save("leader.py")},
		"java":   must(harness.Java(save("Scheduler.java"))),
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
			defer cancel()
			cmd := exec.CommandContext(ctx, command[0], append(command[1:], name)...)
			cmd.Env = append(os.Environ(), "PYTHONPATH=../../clients/python/src")
			cmd.Stderr = t.Output()
			stdout := must(cmd.StdoutPipe())
			harness.Must(t, "start", cmd.Start())
			var token fence.Token
			if _, err := fmt.Fscanf(stdout, "leading with token %d\n", &token); err != nil {
				t.Errorf("read the token: %v", err)
			}
			if leader, err := observer.Leader(ctx, "scheduler"); leader.Token != token || leader.Value != name {
				t.Errorf("the leader is %+v, %v; want %s with token %v", leader, err, name, token)
			}
			harness.Must(t, "signal", cmd.Process.Signal(syscall.SIGTERM))
			err := cmd.Wait()
			if name != "java" && err != nil { // a JVM exits with the signal's status
				t.Errorf("exit: %v", err)
			}
			if leader, err := observer.Leader(ctx, "scheduler"); !errors.Is(err, client.ErrNoLeader) {
				t.Errorf("after the exit, the leader is %+v, %v; want none", leader, err)
			}
		})
	}
}
