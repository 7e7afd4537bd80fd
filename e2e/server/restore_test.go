//go:build integration

package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func serverBinary(t *testing.T) string {
	t.Helper()
	bin, err := harness.Server()
	return harness.Must(t, bin, err)
}

// smallBackup writes a backup of revision 7 with one key and, like the first release's, no auth record.
func smallBackup(t *testing.T) (path string) {
	t.Helper()
	var b bytes.Buffer
	succeed(t, backup.Save(&b, 7, func(w *backup.Writer) error {
		w.Key(&mvccpb.KeyValue{Key: []byte("restored"), CreateRevision: 7, ModRevision: 7, Version: 1})
		return nil
	}))
	path = filepath.Join(t.TempDir(), "backup")
	succeed(t, os.WriteFile(path, b.Bytes(), 0o600))
	return path
}

// unstarted returns a process with an empty directory, which is killed at the end of the test.
func unstarted(t *testing.T, args ...string) *harness.Process {
	t.Helper()
	p := &harness.Process{T: t, Dir: t.TempDir(), Addr: harness.FreeAddr(t), Args: args}
	t.Cleanup(func() {
		if p.Cmd != nil {
			_ = p.Cmd.Process.Kill()
			_, _ = p.Cmd.Process.Wait()
		}
	})
	return p
}

// restoreInto restores smallBackup and returns the command's output.
func restoreInto(t *testing.T, p *harness.Process, args ...string) string {
	t.Helper()
	out, err := exec.Command(serverBinary(t), append([]string{"snapshot", "restore", smallBackup(t), "--data-dir", p.Dir}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}

// restoredRevision checks that a node has the backup's key, and returns the node's revision.
func restoredRevision(t *testing.T, addr string) int64 {
	t.Helper()
	c := harness.Dial(t, addr)
	defer c.Close()
	resp, err := c.Get(t.Context(), "restored")
	if err != nil || len(resp.Kvs) != 1 {
		t.Fatalf("the restored key is missing: %v", err)
	}
	return resp.Header.Revision
}

func TestDirectoryOverridesInitialFlags(t *testing.T) {
	t.Parallel()
	p := unstarted(t)
	restoreInto(t, p)
	for _, p.Args = range [][]string{
		{"--initial-cluster-state=existing"},
		{"--initial-cluster-state=new", "--initial-cluster-token=other"},
		{"--initial-cluster=other=http://127.0.0.1:1", "--initial-splits=x"},
	} {
		p.Start()
		restoredRevision(t, p.Addr)
		p.Kill()
	}
}

// The previous release replaced a restored node.json when it was started as an existing member.
func TestOrphanedBackupIsNotIgnored(t *testing.T) {
	t.Parallel()
	p := unstarted(t)
	restoreInto(t, p)
	succeed(t, os.WriteFile(filepath.Join(p.Dir, "node.json"), []byte(`{"format":3,"instance":"i","joining":true}`), 0o600))
	if code, log := p.RunToEnd(); code == 0 || !strings.Contains(log, "holds a backup") {
		t.Errorf("exit code %d: %s", code, log)
	}
}

func TestRestoreOnFreshVolume(t *testing.T) {
	t.Parallel()
	p := unstarted(t, "--log-level=WARN")
	succeed(t, os.Mkdir(filepath.Join(p.Dir, "lost+found"), 0o700))
	if out := restoreInto(t, p, "--wal-dir=wal", "-w", "table", "--bump-revision=0"); !strings.Contains(out, "authentication is OFF") {
		t.Errorf("no warning about the missing auth record: %s", out)
	}
	p.Start()
	if rev := restoredRevision(t, p.Addr); rev != 8 {
		t.Errorf("revision %d with --bump-revision=0", rev)
	}
}

// Each restore of one backup starts above every revision of the restores before it.
func TestRestoreNeverRepeatsRevisions(t *testing.T) {
	t.Parallel()
	file, highest := smallBackup(t), int64(1_000_000) // the lost cluster went on after the backup
	for _, splits := range []string{"", "g,t", ""} {
		ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
		t.Cleanup(cancel)
		c, err := faults.New(faults.Options{Binary: serverBinary(t), Nodes: 3, Dir: t.TempDir()})
		succeed(t, err)
		t.Cleanup(func() { _ = c.Close() })
		for _, n := range c.Nodes {
			succeed(t, n.Restore(ctx, file, "--initial-splits="+splits))
		}
		succeed(t, c.Start(ctx))
		first := restoredRevision(t, c.Nodes[0].Client)
		for _, n := range c.Nodes {
			if rev := restoredRevision(t, n.Client); rev != first || rev <= highest || throughLua(rev) != strconv.FormatInt(rev, 10) {
				t.Fatalf("%s starts at revision %d, the first node at %d, and %d was used before", n.Name, rev, first, highest)
			}
		}
		client := harness.Dial(t, c.Endpoints()...)
		put, err := client.Put(ctx, "lock", "")
		succeed(t, err)
		if resp := <-client.Watch(ctx, "lock", clientv3.WithRev(highest)); resp.CompactRevision != first {
			t.Errorf("a watch from a lost revision is not told of the restore: %+v", resp)
		}
		if highest = put.Header.Revision; highest <= first {
			t.Errorf("a write got revision %d after %d", highest, first)
		}
		succeed(t, errors.Join(client.Close(), c.Close()))
	}
}

// Kills and power cuts interrupt the first starts of a restored node, and then those of its learner.
func TestCrashesDuringRestoreAndJoin(t *testing.T) {
	t.Parallel()
	rnd := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	for round := range testenv.Sized(3, 30) {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*harness.LongWait)
			defer cancel()
			dir := t.TempDir()
			disks, err := faults.NewDisks(2, dir, false)
			succeed(t, err)
			defer disks.Close()
			c, err := faults.New(faults.Options{Binary: serverBinary(t), Nodes: 1, Later: 1, Dir: dir, Disks: disks})
			succeed(t, err)
			defer c.Close()
			voter, learner := c.Nodes[0], c.Later[0]
			succeed(t, voter.Restore(ctx, smallBackup(t), "--initial-splits="+faults.Splits(1+round%3)))
			succeed(t, voter.CrashRepeatedly(rnd))
			succeed(t, c.Start(ctx))
			client := harness.Dial(t, voter.Client)
			defer client.Close()
			succeed(t, c.Add(ctx, client, learner, true))
			succeed(t, learner.CrashRepeatedly(rnd))
			succeed(t, c.AddLearner())
			report := &faults.Report{}
			succeed(t, c.CheckLearners(ctx, report))
			if rev := restoredRevision(t, learner.Client); len(report.Violations()) > 0 || rev < 1_000_000 {
				t.Errorf("revision %d, %q", rev, report.Violations())
			}
		})
	}
}

// Nodes that were restored without --initial-cluster are separate clusters, and each would grant the same lock.
func TestRestoreOfOtherMembersIsRefused(t *testing.T) {
	t.Parallel()
	self := "http://" + harness.FreeAddr(t)
	p := unstarted(t, "--listen-peer-urls", self, "--initial-advertise-peer-urls", self, "--initial-cluster=default="+self+",other=http://127.0.0.1:1")
	restoreInto(t, p)
	if code, log := p.RunToEnd(); code != 2 || !strings.Contains(log, "restored with fewer members") {
		t.Errorf("exit code %d: %s", code, log)
	}
	p.Args = append(p.Args, "--initial-cluster=default="+self)
	p.Start()
	p.Kill()
}
