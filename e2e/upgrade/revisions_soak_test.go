//go:build upgrade && soak

package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// The third release restores to 16-digit revisions, in a directory of format 4. Tokens keep growing after
// an upgrade, after two restores of that cluster's backup, and after the documented restore of the older backup.
func TestSixteenDigitTokensOnlyGrow(t *testing.T) {
	before := thirdRelease.server(t)
	now, err := harness.Server()
	succeed(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	dir := t.TempDir()
	program, low, high := filepath.Join(dir, "program"), filepath.Join(dir, "low"), filepath.Join(dir, "high")
	succeed(t, os.Symlink(before, program))

	empty := func() *faults.Cluster {
		c, err := faults.New(faults.Options{Binary: program, Nodes: 1, Dir: t.TempDir()})
		succeed(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	restored := func(file string, flags ...string) *faults.Cluster {
		c := empty()
		succeed(t, c.Nodes[0].Restore(ctx, file, flags...))
		return c
	}
	highest := int64(1e15)
	grows := func(step string, c *faults.Cluster) {
		succeed(t, c.Start(ctx))
		client := harness.Dial(t, c.Endpoints()...)
		defer client.Close()
		put, err := client.Put(ctx, "lock", "")
		if succeed(t, err); put.Header.Revision <= highest {
			t.Fatalf("%s: token %d after %d", step, put.Header.Revision, highest)
		}
		highest = put.Header.Revision
	}

	// The release cannot read this build's backups, so it takes the first one itself.
	c := empty()
	succeed(t, c.Start(ctx))
	saveBackup(ctx, t, c.Nodes[0], low)
	succeed(t, c.Close())
	c = restored(low)
	grows("restore by the release", c)
	saveBackup(ctx, t, c.Nodes[0], high)
	succeed(t, errors.Join(c.Close(), os.Remove(program), os.Symlink(now, program)))
	grows("upgrade", c)
	for _, step := range []string{"first restore", "second restore"} {
		succeed(t, c.Close())
		c = restored(high)
		grows(step, c)
	}
	succeed(t, c.Close())
	grows("restore of the older backup", restored(low, fmt.Sprint("--bump-revision=", time.Now().UnixMicro()), "--mark-compacted"))
}

func saveBackup(ctx context.Context, t *testing.T, n *faults.Node, path string) {
	t.Helper()
	client := harness.Dial(t, n.Client)
	defer client.Close()
	resp, err := client.SnapshotWithVersion(ctx)
	succeed(t, err)
	data, err := io.ReadAll(resp.Snapshot)
	succeed(t, errors.Join(err, resp.Snapshot.Close()))
	succeed(t, os.WriteFile(path, data, 0o600))
}

func TestRestoreWarnsOfABackupFromAnEarlierRelease(t *testing.T) {
	now, err := harness.Server()
	succeed(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for program, want := range map[string]bool{thirdRelease.server(t): true, now: false} {
		c, err := faults.New(faults.Options{Binary: program, Nodes: 1, Dir: t.TempDir()})
		succeed(t, err)
		t.Cleanup(func() { _ = c.Close() })
		succeed(t, c.Start(ctx))
		file := filepath.Join(t.TempDir(), "backup")
		saveBackup(ctx, t, c.Nodes[0], file)
		out, err := exec.CommandContext(ctx, now, "snapshot", "restore", file, "--data-dir", file+".restored").CombinedOutput()
		if err != nil || bytes.Contains(out, []byte("--bump-revision")) != want {
			t.Errorf("the restore of a backup by %s: %v, %s", program, err, out)
		}
	}
}
