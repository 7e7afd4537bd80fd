package node

import (
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/placement/control"
)

// A single node rejects only the calls that need space, and resumes without an operator. Its small store needs only the
// minimum reserve of the large volume.
func TestNearlyFullDiskStopsWrites(t *testing.T) {
	fs := &volumeFS{FS: vfs.NewMem()}
	fs.free.Store(900e6)
	c := &crashable{t: t, node: startNode(t, fs, raftvfs.NewMem())}
	defer c.stop()
	call := func(path, body string) string {
		method := http.MethodPost
		if body == "" {
			method = http.MethodGet
		}
		req, err := http.NewRequestWithContext(t.Context(), method, "http://"+c.node.Addrs()[0].String()+path, strings.NewReader(body))
		check(t, err)
		req.Close = true
		resp, err := http.DefaultClient.Do(req)
		check(t, err)
		text, err := io.ReadAll(resp.Body)
		check(t, errors.Join(err, resp.Body.Close()))
		return resp.Status + " " + string(text)
	}
	want := func(text, path, body string) string {
		t.Helper()
		got := call(path, body)
		if !strings.Contains(got, text) {
			t.Fatalf("%s: got %s, want %s", path, got, text)
		}
		return got
	}
	const ok, refused, put, acquire = "200 OK", "database space exceeded", `{"key":"YQ=="}`, `{"lock_key":"l","client_id":"c","lease_time_ms":60000}`
	for _, free := range []uint64{60 << 20, 1 << 20} {
		held := `{"lock_key":"l","client_id":"c",` + regexp.MustCompile(`"fencing_token": *"?\d+"?`).FindString(want(ok, "/api/v1/locks/acquire", acquire))
		fs.free.Store(free)
		until(t, "a rejected put", func() bool { return strings.Contains(call("/v3/kv/put", put), refused) })
		want(refused+`"`, "/v3/lease/grant", `{"TTL":5}`)
		want(refused, "/v3/lease/grant", `{"TTL":5,"ID":7}`)
		want("ALARM NOSPACE", "/health", "")
		want(ok, "/health?exclude=NOSPACE", "")
		want("latchkey_shards_out_of_space 1", "/metrics", "")
		want(ok, "/v3/kv/deleterange", put)
		want(ok, "/api/v1/locks/renew", held+`,"extend_time_ms":90000}`)
		want(ok, "/api/v1/locks/release", held+"}")
		for _, text := range []string{"507", `"no_space"`, refused + ": a disk is nearly full"} {
			want(text, "/api/v1/locks/acquire", acquire)
		}
		fs.free.Store(1 << 29)
		until(t, "a successful put", func() bool { return strings.Contains(call("/v3/kv/put", put), ok) })
		want(ok, "/health", "")
	}
}

func TestSnapshotCountCompactsTheLog(t *testing.T) {
	logs := raftvfs.NewMem()
	c := &crashable{t: t, node: startNode(t, vfs.NewMem(), logs, func(o *Options) {
		o.Config = parsed(t, "--snapshot-count=10", "--snapshot-catchup-entries=2")
	})}
	defer c.stop()
	for range 20 {
		_, err := direct.To(c.node.router).Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
		check(t, err)
	}
	until(t, "a snapshot", func() bool { return strings.Contains(logs.String(), ".gbsnap") })
}

func TestTemporaryFilesAreCounted(t *testing.T) {
	fs := vfs.NewMem()
	c := &crashable{t: t, node: startNode(t, fs, raftvfs.NewMem())}
	defer c.stop()
	f, err := fs.Create(fs.PathJoin(c.node.storage.dir.Temp(), "file"), vfs.WriteCategoryUnspecified)
	check(t, err)
	_, err = f.Write(make([]byte, 12345))
	check(t, errors.Join(err, f.Close()))
	until(t, "the file to be counted", func() bool { return c.node.storage.space.Temporary() == 12345 })
}

// volumeFS is a file system with a set amount of free space.
type volumeFS struct {
	vfs.FS

	free atomic.Uint64
}

func (v *volumeFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 100 << 30, AvailBytes: v.free.Load()}, nil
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
		_, err := direct.To(n.router).Put(t.Context(), &pb.PutRequest{Key: []byte{'a' + byte(i)}, Value: value})
		check(t, err)
	}
	if err := n.member.Resharding.Split(t.Context(), [][]byte{[]byte("d")}, nil); !errors.Is(err, control.ErrNoRoom) || !strings.Contains(err.Error(), "needs 73 MiB") {
		t.Errorf("split: %v", err)
	}
	other := n.storage.space.Claim(0)
	fs.free.Store(200 << 20)
	check(t, other.Resize(160<<20))
	fs.free.Store(165 << 20)
	if err := n.storage.defragment(t.Context(), n.member); err == nil || !strings.Contains(err.Error(), "needs 9 MiB") {
		t.Errorf("defragment: %v", err)
	}
	other.Release()
	check(t, n.storage.defragment(t.Context(), n.member))
	if alarms := n.cluster.Alarms(); len(alarms) > 0 {
		t.Errorf("alarms: %v", alarms)
	}
}
