//go:build integration && soak

package cluster

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// smallVolume is a cluster whose third node has a volume of its own.
type smallVolume struct {
	*cluster
	small *faults.Node
	path  string
}

func newSmallVolume(t *testing.T, shards int) *smallVolume {
	t.Helper()
	c := &smallVolume{cluster: layCluster(t, shards, nil, "--snapshot-count=20", "--snapshot-catchup-entries=5")}
	c.small = c.Nodes[2]
	c.path = filepath.Join(c.dir, c.small.Name)
	c.must(os.Mkdir(c.path, 0o700))
	c.mount("-t", "tmpfs", "-o", "size=500m,mode=700", "tmpfs")
	t.Cleanup(func() { _ = exec.Command("umount", "--lazy", c.path).Run() })
	c.must(c.Start(c.bound()))
	return c
}

func (c *smallVolume) mount(args ...string) {
	c.t.Helper()
	if out, err := exec.Command("mount", append(args, c.path)...).CombinedOutput(); err != nil {
		c.t.Fatalf("mount a volume, which needs root: %v: %s", err, out)
	}
}

// leaveFree resizes the volume.
func (c *smallVolume) leaveFree(mib uint64) {
	c.t.Helper()
	var fs syscall.Statfs_t
	c.must(syscall.Statfs(c.path, &fs))
	c.mount("-o", fmt.Sprintf("remount,size=%d", (fs.Blocks-fs.Bfree)*uint64(fs.Bsize)+mib*harness.MiB))
}

// put writes incompressible values to keys of all shards.
func (c *smallVolume) put(name string, keys, size int) {
	c.t.Helper()
	value := make([]byte, size)
	for i := range keys {
		_, _ = rand.Read(value)
		c.until("put", func(ctx context.Context) error {
			_, err := c.clients[0].Put(ctx, fmt.Sprintf("%c/%s/%d", 'a'+i%26, name, i), string(value))
			return err
		})
	}
}

func (c *smallVolume) fill(mib int) { c.put("large", 4*mib, harness.MiB/4) }

func (c *smallVolume) stop() {
	c.t.Helper()
	_, err := c.small.Terminate()
	c.must(err)
}

// fallBehind compacts the other nodes' logs past the stopped node.
func (c *smallVolume) fallBehind() {
	c.t.Helper()
	timing.Sleep(c.t.Context(), 5*time.Second) // a leader keeps its log for five election timeouts of silence
	c.put("small", 260, 1)
	for i := range 2 {
		_, err := c.clients[i].Defragment(c.bound(), c.Nodes[i].Client)
		c.must(err)
	}
}

// undisturbed requires that the node runs, and that the cluster accepts writes.
func (c *smallVolume) undisturbed() {
	c.t.Helper()
	if ended, how := c.small.Ended(time.Second); ended { // longer than the interval between disk checks
		c.t.Fatalf("the node exited: %v", how)
	}
	if list, err := c.clients[0].AlarmList(c.bound()); err != nil || len(list.Alarms) > 0 {
		c.t.Fatalf("alarms: %v, %v", list, err)
	}
	c.put("probe", 26, 1)
}

// ready returns an error while the node has a withdrawn replica.
func (c *smallVolume) ready(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+c.small.Client+"/readyz", http.NoBody)
	if err != nil {
		return err
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return nil
}

// catchesUp waits until the node serves all keys from its own replicas and has no temporary files.
func (c *smallVolume) catchesUp() {
	c.t.Helper()
	all := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithCountOnly()}
	c.until("catch up", func(ctx context.Context) error {
		c.undisturbed()
		want, err := c.clients[0].Get(ctx, "", all...)
		if err != nil {
			return err
		}
		got, err := c.clients[2].Get(ctx, "", all...)
		if err == nil && got.Count != want.Count {
			err = fmt.Errorf("%d of %d keys", got.Count, want.Count)
		}
		return err
	})
	c.until("become ready", c.ready)
	c.until("remove temporary files", func(ctx context.Context) error {
		size, err := c.small.Metric(ctx, "latchkey_disk_temporary_bytes")
		if err == nil && size > 0 {
			err = fmt.Errorf("%.0f bytes remain", size)
		}
		return err
	})
	c.undisturbed()
}

func TestBackupNeedsNoSpace(t *testing.T) {
	c := newSmallVolume(t, 1)
	c.fill(80)
	_, err := c.clients[2].Defragment(c.bound(), c.small.Client)
	c.must(err)
	c.leaveFree(120)
	stream, err := c.clients[2].Snapshot(c.bound())
	c.must(err)
	defer stream.Close()
	var saved bytes.Buffer
	_, err = io.CopyN(&saved, stream, 1)
	c.must(err)
	c.undisturbed()
	_, err = io.Copy(&saved, stream)
	c.must(err)
	if saved.Len() < 80*harness.MiB || saved.Len()%backup.Align != 32 {
		t.Errorf("the backup has %d bytes", saved.Len())
	}
}

func TestCatchUpOnASmallVolume(t *testing.T) {
	for _, tc := range []struct {
		name                  string
		shards, before, after int
	}{
		{"has the keys", 1, 100, 0},
		{"lacks the keys", 1, 0, 100},
		{"four shards", 4, 0, 100},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newSmallVolume(t, tc.shards)
			c.fill(tc.before)
			c.stop()
			c.fill(tc.after)
			c.fallBehind()
			c.leaveFree(180)
			c.must(c.small.Launch())
			c.catchesUp()
			// Pebble compacts these writes into the received tables, which needs room too.
			for range 6 {
				c.put("later", 26, 1)
				c.stop()
				c.must(c.small.Launch())
				c.healthy()
			}
			c.catchesUp()
		})
	}
}

func TestCatchUpWaitsForSpace(t *testing.T) {
	onBothLayouts(t, func(t *testing.T, shards int) {
		t.Helper()
		c := newSmallVolume(t, shards)
		c.stop()
		c.fill(100)
		c.fallBehind()
		c.leaveFree(90)
		c.must(c.small.Launch())
		const line = "not enough disk space for a Raft snapshot"
		c.until("defer the snapshot", func(context.Context) error {
			if c.undisturbed(); !strings.Contains(c.small.Log(), line) {
				return errors.New("the log does not say so")
			}
			return nil
		})
		for range 5 {
			c.undisturbed()
		}
		if n := strings.Count(c.small.Log(), line); n > 2*shards {
			t.Errorf("%d warnings", n)
		}
		if needed, err := c.small.Metric(c.bound(), "latchkey_disk_snapshot_needed_bytes"); err != nil || needed < 16*harness.MiB {
			t.Errorf("%.0f bytes are needed: %v", needed, err)
		}
		for key := 'a'; key <= 'z'; key++ {
			_, err := c.clients[2].Put(c.bound(), fmt.Sprintf("%c/deferred", key), "")
			c.must(err)
		}
		if c.ready(c.bound()) == nil {
			t.Error("the node is ready while it defers a snapshot")
		}
		c.leaveFree(200)
		c.catchesUp()
	})
}
