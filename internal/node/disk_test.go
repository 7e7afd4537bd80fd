package node

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/placement/control"
)

func TestNearlyFullDiskStopsWrites(t *testing.T) {
	for _, tc := range []struct {
		name  string
		usage vfs.DiskUsage
		err   error
		want  bool
	}{
		{"empty disk", vfs.DiskUsage{TotalBytes: 100 << 30, AvailBytes: 90 << 30}, nil, false},
		{"large disk, a gigabyte left", vfs.DiskUsage{TotalBytes: 1000 << 30, AvailBytes: 1 << 30}, nil, false},
		{"large disk, less left", vfs.DiskUsage{TotalBytes: 1000 << 30, AvailBytes: 1<<30 - 1}, nil, true},
		{"a twentieth of ten gigabytes", vfs.DiskUsage{TotalBytes: 10 << 30, AvailBytes: 10 << 30 / 20}, nil, false},
		{"less than a twentieth", vfs.DiskUsage{TotalBytes: 10 << 30, AvailBytes: 10<<30/20 - 1}, nil, true},
		{"small disk", vfs.DiskUsage{TotalBytes: 100 << 20, AvailBytes: 64<<20 - 1}, nil, true},
		{"no answer", vfs.DiskUsage{}, errors.New("not supported"), false},
		{"no size", vfs.DiskUsage{}, nil, false},
	} {
		raised := 0
		w := &diskWatch{
			space:  &diskspace.Budget{Usage: func() (vfs.DiskUsage, error) { return tc.usage, tc.err }},
			raised: func() bool { return raised > 0 },
			raise:  func(context.Context) error { raised++; return nil },
			log:    slog.New(slog.DiscardHandler),
		}
		w.check(t.Context())
		w.check(t.Context())
		if got := raised == 1; got != tc.want || raised > 1 {
			t.Errorf("%s: raised %d times, want %v", tc.name, raised, tc.want)
		}
	}
}

func TestSnapshotCountCompactsTheLog(t *testing.T) {
	logs := raftvfs.NewMem()
	c := &crashable{t: t, node: startNode(t, vfs.NewMem(), logs, func(o *Options) {
		o.Config = parsed(t, "--snapshot-count=10", "--snapshot-catchup-entries=2")
	})}
	defer c.stop()
	for range 20 {
		_, err := c.node.router.Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
		check(t, err)
	}
	until(t, "a snapshot", func() bool { return strings.Contains(logs.String(), ".gbsnap") })
}

func TestTemporaryFilesAreCounted(t *testing.T) {
	fs := vfs.NewMem()
	c := &crashable{t: t, node: startNode(t, fs, raftvfs.NewMem())}
	defer c.stop()
	f, err := fs.Create(fs.PathJoin(c.node.dir.Temp(), "file"), vfs.WriteCategoryUnspecified)
	check(t, err)
	_, err = f.Write(make([]byte, 12345))
	check(t, errors.Join(err, f.Close()))
	until(t, "the file to be counted", func() bool { return c.node.space.Temporary() == 12345 })
}

// volumeFS is a file system with a set amount of free space.
type volumeFS struct {
	vfs.FS

	free atomic.Uint64
}

func (v *volumeFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: v.free.Load()}, nil
}

// Work that would leave less than the reserve is refused, and raises no alarm.
func TestWorkThatDoesNotFitIsRefused(t *testing.T) {
	fs := &volumeFS{FS: vfs.NewMem()}
	fs.free.Store(65 << 20)
	c := &crashable{t: t, node: startNode(t, fs, raftvfs.NewMem())}
	defer c.stop()
	n := c.node
	for i := range 8 {
		value := make([]byte, 1<<19)
		_, _ = rand.Read(value)
		_, err := n.router.Put(t.Context(), &pb.PutRequest{Key: []byte{'a' + byte(i)}, Value: value})
		check(t, err)
	}
	if err := n.member.Resharding.Split(t.Context(), [][]byte{[]byte("d")}, nil); !errors.Is(err, control.ErrNoRoom) || !strings.Contains(err.Error(), "needs 73 MiB") {
		t.Errorf("split: %v", err)
	}
	other := n.space.Claim(1 << 30)
	fs.free.Store(200 << 20)
	check(t, other.Resize(160<<20))
	fs.free.Store(165 << 20)
	if err := n.defragment(t.Context()); err == nil || !strings.Contains(err.Error(), "needs 9 MiB") {
		t.Errorf("defragment: %v", err)
	}
	other.Release()
	check(t, n.defragment(t.Context()))
	if alarms := n.cluster.Alarms(); len(alarms) > 0 {
		t.Errorf("alarms: %v", alarms)
	}
}
