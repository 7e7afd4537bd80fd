//go:build integration

package server

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// deleteLongKeys deletes some megabytes of keys of 10 kB at once. Pebble's records for them take twice that,
// or three times if the keys are filled with zeros.
func deleteLongKeys(t *testing.T, megabytes int, fill string) {
	t.Helper()
	p, kept := harness.NewProcess(t, "--quota-backend-bytes=-1"), make(map[string]string)
	putKeys(t, p, kept, "kept", 3, 10)
	c := p.Client()
	defer c.Close()
	count := 100 * megabytes
	for i := range megabytes {
		var puts []clientv3.Op
		for j := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("a%04d%02d%s", i, j, strings.Repeat(fill, 10_000)), ""))
		}
		_, err := c.Txn(t.Context()).Then(puts...).Commit()
		succeed(t, err)
	}
	before, err := c.Put(t.Context(), "kept0", kept["kept0"])
	succeed(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	for { // the full size takes longer than the request timeout
		if _, err = c.Delete(ctx, "a", clientv3.WithPrefix()); err == nil || ctx.Err() != nil {
			break
		}
	}
	succeed(t, err)
	p.Kill()
	back, _ := recovered(t, p.Dir)
	wantKeys(t, back, kept)
	p.Launch() // the full size takes longer than Start waits
	for _, err = c.Get(ctx, "kept0"); err != nil && ctx.Err() == nil; {
		_, err = c.Get(ctx, "kept0")
	}
	wantKeys(t, p, kept)
	past, err := c.Get(ctx, "a", clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithRev(before.Header.Revision))
	if err != nil || past.Count != int64(count) {
		t.Fatalf("before the delete: %v, %v", past, err)
	}
	last, err := c.Put(ctx, "kept0", kept["kept0"])
	succeed(t, err)
	_, err = c.Compact(ctx, last.Header.Revision) // its sweep reads every history entry and version
	succeed(t, err)
	for {
		status, err := c.Status(ctx, p.Addr)
		succeed(t, err)
		if status.DbSize < 1<<20 {
			break
		}
		<-time.After(50 * time.Millisecond)
	}
	if left, _ := os.ReadDir(filepath.Join(p.Dir, "tmp")); len(left) > 0 {
		t.Errorf("temporary files remain: %v", left)
	}
}

func TestDeleteAboveTheBatchSize(t *testing.T) { deleteLongKeys(t, 55, "x") }

func TestDeleteAbovePebblesLimit(t *testing.T) { deleteLongKeys(t, 1460, "\x00") }

func TestRecoverAfterManyWrites(t *testing.T) {
	acked := make(map[string]string)
	p := harness.NewProcess(t)
	putKeys(t, p, acked, "k", 1750, 400_000)
	p.Kill()
	bin, err := harness.Server()
	succeed(t, err)
	out := t.TempDir()
	cmd := exec.CommandContext(t.Context(), bin, "recover", p.Dir, "--output", filepath.Join(out, "backup"))
	stderr, err := cmd.StderrPipe()
	succeed(t, err)
	succeed(t, cmd.Start())
	if line, err := bufio.NewReader(stderr).ReadString('\n'); err != nil {
		t.Fatalf("the test did not reach its precondition, a line of progress: %q, %v", line, err)
	}
	succeed(t, cmd.Process.Signal(os.Interrupt))
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 1 {
		t.Errorf("after an interrupt: %v", err)
	}
	if left, _ := os.ReadDir(out); len(left) > 0 {
		t.Errorf("the interrupted command left %v", left)
	}
	back, _ := recovered(t, p.Dir)
	wantKeys(t, back, acked)
}

// The volume is ext4 on a sparse file, and the file system below it is full.
func TestRestartAfterAFullThinVolume(t *testing.T) {
	run := func(args ...string) {
		t.Helper()
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%q, which needs root: %v: %s", args, err, out)
		}
	}
	pool, volume := t.TempDir(), t.TempDir()
	image := filepath.Join(pool, "image")
	run("mount", "-t", "tmpfs", "-o", "size=256m", "tmpfs", pool)
	t.Cleanup(func() { exec.Command("umount", "-l", volume, pool).Run() })
	run("mkfs.ext4", "-q", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", "-J", "size=4,location=20M", image, "1g")
	run("fallocate", "-l", "28m", image) // the metadata and the journal have room, so that only data writes fail
	run("mount", "-o", "loop", image, volume)
	p, acked := copyOf(t, t.TempDir()), make(map[string]string)
	p.Dir = filepath.Join(volume, "data")
	p.Start()
	putKeys(t, p, acked, "before", 10, 400_000)
	succeed(t, p.Terminate())
	puts := 0
	_, out := p.RunUntil(func(ctx context.Context, c *clientv3.Client) bool {
		if _, err := c.Put(ctx, "unknown", strings.Repeat("v", 1_200_000)); err == nil {
			puts++
		}
		if puts == 3 { // the next start keeps the segment, and the next record crosses a huge page of the pool
			exec.Command("dd", "if=/dev/zero", "of="+filepath.Join(pool, "filler"), "bs=64k").Run() // ends when the pool is full
		}
		return false
	})
	if !strings.Contains(out, "raft/data/log") {
		t.Fatalf("the test did not reach its precondition, a failed write of the log:\n%s", out)
	}
	c := p.Client()
	defer c.Close()
	succeed(t, os.Remove(filepath.Join(pool, "filler")))
	p.Start()
	_, err := c.Delete(t.Context(), "unknown")
	succeed(t, err)
	putKeys(t, p, acked, "after", 200, 100)
	p.Kill()
	run("umount", volume)
	run("mount", "-o", "loop", image, volume)
	p.Start()
	wantKeys(t, p, acked)
}
