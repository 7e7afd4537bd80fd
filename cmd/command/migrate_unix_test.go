//go:build unix

package command

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The signal reaches the whole process, so the test is not parallel.
func TestMigrateCleansUpAfterHangup(t *testing.T) {
	caught := make(chan os.Signal, 1)
	signal.Notify(caught, syscall.SIGHUP) // overrides nohup
	defer signal.Stop(caught)
	n := startLiveNode(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	path := filepath.Join(n.dir, "db")
	out := onOutput(func(text string) error {
		if strings.HasPrefix(text, "frozen at") {
			return syscall.Kill(os.Getpid(), syscall.SIGHUP)
		}
		if _, err := os.Lstat(path); err == nil && strings.HasPrefix(text, "do not start") {
			t.Errorf("the snapshot would remain if a closed pipe ended the command at %q", text)
		}
		return nil
	})
	code := Run(ctx, []string{"migrate", "--to=etcd", path, "--command-timeout=1m", "--endpoints", n.Endpoint}, Streams{Out: out, Err: out})
	if left, _ := os.ReadDir(n.dir); code != exitFailed || len(left) != 1 || left[0].Name() != "db.unverified" || ctx.Err() != nil {
		t.Errorf("exit code %d, files %v, timeout %v", code, left, ctx.Err())
	}
	n.run("check", 1, "latchkey migrate has frozen the cluster")
}
