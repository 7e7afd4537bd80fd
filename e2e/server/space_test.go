//go:build integration

package server

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// sizeOf returns the bytes of the files below a directory.
func sizeOf(dir string) (size int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() { // the node removes files concurrently
			size += info.Size()
		}
		return nil
	})
	return size
}

// onVolume starts a node on a file system of the given size.
func onVolume(t *testing.T, size string) *harness.Process {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.Command("mount", "-t", "tmpfs", "-o", "size="+size, "tmpfs", dir).CombinedOutput(); err != nil {
		t.Fatalf("mount a volume, which needs root: %v: %s", err, out)
	}
	t.Cleanup(func() { _ = exec.Command("umount", dir).Run() })
	p := &harness.Process{T: t, Dir: dir, Addr: harness.FreeAddr(t)}
	p.Start()
	t.Cleanup(func() { _ = p.Cmd.Process.Kill(); _, _ = p.Cmd.Process.Wait() })
	return p
}

// overwrite puts an incompressible 500 kB value into one key and compacts regularly.
func overwrite(t *testing.T, c *clientv3.Client, times int) {
	t.Helper()
	value := make([]byte, 500_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	for i := range times {
		ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
		resp, err := c.Put(ctx, "key", string(value))
		if err == nil && i%20 == 19 {
			_, err = c.Compact(ctx, resp.Header.Revision)
		}
		cancel()
		if err != nil {
			t.Fatalf("write %d: %v", i, err)
		}
	}
}

func TestOverwritesDoNotFillTheDisk(t *testing.T) {
	p := onVolume(t, "1g")
	c := p.Client()
	defer c.Close()
	overwrite(t, c, 2500)
	t.Logf("log: %d MiB of %d MiB", sizeOf(filepath.Join(p.Dir, "raft"))/harness.MiB, sizeOf(p.Dir)/harness.MiB)
	p.Restart()
	overwrite(t, c, 1)
}

func TestLogSpaceIsReclaimed(t *testing.T) {
	for name, reclaim := range map[string]func(*harness.Process, *clientv3.Client) error{
		"defragment": func(p *harness.Process, c *clientv3.Client) error {
			_, err := c.Defragment(t.Context(), p.Addr)
			return err
		},
		"NOSPACE": func(_ *harness.Process, c *clientv3.Client) error {
			alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE}
			_, err := pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(t.Context(), alarm)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := harness.NewProcess(t)
			c := p.Client()
			defer c.Close()
			overwrite(t, c, 100)
			if err := reclaim(p, c); err != nil {
				t.Fatal(err)
			}
			logs := filepath.Join(p.Dir, "raft")
			for deadline := time.Now().Add(15 * time.Second); sizeOf(logs) > 3*harness.MiB; <-time.After(50 * time.Millisecond) {
				if time.Now().After(deadline) {
					t.Fatalf("the logs take %d MiB", sizeOf(logs)/harness.MiB)
				}
			}
			p.Restart()
			if resp, err := c.Get(t.Context(), "key"); err != nil || resp.Kvs[0].Version != 100 {
				t.Errorf("a write is missing after a restart: %v", err)
			}
		})
	}
}

func TestRestartTakesNoMoreMemoryThanServing(t *testing.T) {
	const keys, batch, loaders = 1_000_000, 125, 8
	s := harness.Serve(t)
	var wg sync.WaitGroup
	for part := range loaders {
		wg.Go(func() {
			for first := part * batch; first < keys; first += loaders * batch {
				r := &pb.TxnRequest{}
				for i := range batch {
					r.Success = append(r.Success, harness.OpPut(fmt.Sprintf("service/%07d/instance", first+i), strings.Repeat("v", 256)))
				}
				if _, err := s.KV.Txn(s.Bound(), r); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	// Writes leave the block cache empty. Reads fill it, as loading the index does.
	for prefix := range keys / 1000 {
		from := fmt.Sprintf("service/%04d", prefix)
		if _, err := s.KV.Range(s.Bound(), &pb.RangeRequest{Key: []byte(from), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(from))}); err != nil {
			t.Fatal(err)
		}
	}
	serving := s.PeakRSS()
	s.Restart()
	t.Logf("peak while serving: %d MiB, during a restart: %d MiB", serving/harness.MiB, s.PeakRSS()/harness.MiB)
	// Both peaks depend on when the garbage collector runs.
	if s.PeakRSS() > serving+serving/4 {
		t.Error("the restart took over a quarter more memory")
	}
	if n := s.Count("service/"); n != keys {
		t.Errorf("%d keys", n)
	}
}
