package command

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// silentEndpoint accepts connections and never responds.
func silentEndpoint(t *testing.T) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

func TestSnapshotSave(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t, "--bcrypt-cost=4", "--initial-splits=m")
	n.put("a", strings.Repeat("x", 100_000))
	n.put("z", "")
	n.requireLogin()
	path := filepath.Join(n.dir, "backup")
	n.must(nil, os.WriteFile(path, []byte("earlier"), 0o644))
	n.run("snapshot save @backup", 1, "user name is empty")
	n.run("snapshot save @backup --user root:wrong", 1, "authentication failed")
	if kept, _ := os.ReadFile(path); string(kept) != "earlier" {
		t.Errorf("a failure left %q", kept)
	}
	n.run("--endpoints "+silentEndpoint(t)+","+n.Endpoint+" snapshot --user root:secret save @backup", 0, "Snapshot saved at "+path)
	n.run("--endpoints ignored snapshot status @backup -w json", 0, `"totalKey":2`)
	n.run("snapshot save @backup -w json --user root:secret", 0, `"endpoint":"`+n.Endpoint+`","stale":false`)
	info, err := os.Stat(path)
	n.must(info, err)
	if files, _ := os.ReadDir(n.dir); len(files) != 1 || info.Mode().Perm() != 0o600 && runtime.GOOS != "windows" {
		t.Errorf("files %v, mode %v", files, info.Mode())
	}
	for _, bad := range []string{"@", "-", "s3://bucket/key"} {
		n.run("snapshot save "+bad, exitUsage, "regular local file")
	}
	n.run("snapshot save @missing/backup", 1, "create the backup")
}

// scriptedNode serves a snapshot from a function.
type scriptedNode struct {
	pb.UnimplementedMaintenanceServer
	pb.UnimplementedClusterServer

	snapshot   func(send func(blob string), sleep func(time.Duration)) error
	leaderless bool
	frozen     atomic.Bool
}

func (s *scriptedNode) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	if s.leaderless {
		return nil, rpctypes.ErrGRPCNoLeader
	}
	return new(pb.MemberListResponse), nil
}

func (s *scriptedNode) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	if s.frozen.Load() {
		<-ctx.Done()
	}
	return new(pb.StatusResponse), ctx.Err()
}

func (s *scriptedNode) Snapshot(_ *pb.SnapshotRequest, stream pb.Maintenance_SnapshotServer) error {
	return s.snapshot(func(blob string) { stream.Send(&pb.SnapshotResponse{Blob: []byte(blob)}) },
		func(d time.Duration) { timing.Sleep(stream.Context(), d) })
}

func (s *scriptedNode) serve(t *testing.T, l net.Listener) {
	t.Helper()
	server := grpc.NewServer()
	pb.RegisterMaintenanceServer(server, s)
	pb.RegisterClusterServer(server, s)
	go server.Serve(l)
	t.Cleanup(server.Stop)
}

func (s *scriptedNode) listen(t *testing.T) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s.serve(t, l)
	return l.Addr().String()
}

func TestSnapshotSaveFromFaultyNodes(t *testing.T) {
	t.Parallel()
	sum := sha256.Sum256([]byte("data"))
	whole := "data" + string(sum[:])
	sending := func(text string) func(func(string), func(time.Duration)) error {
		return func(send func(string), _ func(time.Duration)) error {
			send("")
			send(text[:10])
			send(text[10:])
			return nil
		}
	}
	var calls atomic.Int32
	failsOnce := func(send func(string), sleep func(time.Duration)) error {
		if calls.Add(1) > 1 {
			return sending(whole)(send, sleep)
		}
		send(strings.Repeat("longer than the whole", 9))
		return rpctypes.ErrGRPCStopped
	}
	for _, tc := range []struct {
		nodes []*scriptedNode
		saved bool
		want  string
	}{
		{[]*scriptedNode{{snapshot: failsOnce}, {snapshot: failsOnce}}, true, "starts again at another endpoint"},
		{[]*scriptedNode{{snapshot: sending("D" + whole[1:])}}, false, "does not match its SHA-256"},
		{[]*scriptedNode{{snapshot: sending(whole[:len(whole)-1])}}, false, "does not match its SHA-256"},
		{[]*scriptedNode{{leaderless: true, snapshot: sending("an older state")}, {snapshot: sending(whole)}}, true, "saved at"},
		{[]*scriptedNode{{leaderless: true, snapshot: sending(whole)}}, true, "may lack the latest writes"},
	} {
		dir := t.TempDir()
		line := "snapshot save --command-timeout=2s " + filepath.Join(dir, "backup") + " --endpoints "
		for _, node := range tc.nodes {
			line += node.listen(t) + ","
		}
		code, out := execute(t, line)
		got, _ := os.ReadFile(filepath.Join(dir, "backup"))
		files, _ := os.ReadDir(dir)
		if (code == 0) != tc.saved || !strings.Contains(out, tc.want) || (string(got) == whole) != tc.saved || (len(files) > 0) != tc.saved {
			t.Errorf("want %q; got exit code %d, files %v: %s", tc.want, code, files, out)
		}
	}
}

func TestSnapshotSaveTellsWorkFromFailure(t *testing.T) {
	for name, tc := range map[string]struct {
		before, between time.Duration
		frozen          bool
		want            error
	}{
		"the node prepares in silence":     {before: 5 * time.Minute, between: 4 * time.Second},
		"frozen before the first response": {before: time.Hour, frozen: true, want: errNoAnswer},
		"stalled during the transfer":      {between: time.Hour, want: errNoAnswer},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &scriptedNode{snapshot: func(send func(string), sleep func(time.Duration)) error {
				sleep(tc.before)
				for range 10 {
					send("data")
					sleep(tc.between)
				}
				return nil
			}}
			s.frozen.Store(tc.frozen)
			l := bufconn.Listen(1 << 20)
			s.serve(t, l)
			conn, err := grpc.NewClient("passthrough:///memory", grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			var shown strings.Builder
			p, began := showProgress(&shown), time.Now()
			node := snapshotNode{connection: &connection{commandTimeout: 5 * time.Second}, conn: pb.NewMaintenanceClient(conn)}
			err = node.download(t.Context(), io.Discard, p)
			if p.stop(); !errors.Is(err, tc.want) || err != nil && time.Since(began) > 10*time.Second {
				t.Errorf("%s: %v after %v", name, err, time.Since(began))
			}
			if err == nil && (!strings.Contains(shown.String(), "to prepare the backup") || !strings.Contains(shown.String(), "received 40 B")) {
				t.Errorf("%s: the progress is %q", name, shown.String())
			}
		})
	}
}
