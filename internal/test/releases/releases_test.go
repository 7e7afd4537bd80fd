//go:build integration

package releases_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/cmd/command"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/internal/test/releases"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// firstRelease has no lock API. Its directories are of format 1, which a node migrates at its first start.
const firstRelease = "dc980ad"

func TestMain(m *testing.M) {
	// The clusters mostly wait for elections.
	testenv.SetParallel(4)
	m.Run()
}

// Data that a release wrote opens in this version, takes writes and survives a restart.
func TestOpen(t *testing.T) {
	for _, name := range releases.Names(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			c, first := releases.Unpack(t, name), strings.HasPrefix(name, firstRelease)
			if !first {
				wantRecovered(ctx, t, c)
			}
			r := start(ctx, t, c)
			r.wantContents(ctx, t, c)
			r.write(ctx, t, c)
			r.stop(t)
			if first {
				wantRecovered(ctx, t, c)
			}
			r = start(ctx, t, c)
			r.wantContents(ctx, t, c)
			if !first {
				r.passLock(ctx, t, c)
			}
		})
	}
}

// A cluster of any release needs only a quorum, and can then remove its dead member.
func TestOpenWithAMemberDown(t *testing.T) {
	for _, name := range releases.Matching(t, "*-[35]nodes-*") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			c := releases.Unpack(t, name)
			r := startFrom(ctx, t, c, 1)
			r.wantContents(ctx, t, c)
			r.write(ctx, t, c)
			dead := slices.IndexFunc(c.Members, func(m [2]string) bool { return m[0] == "n1" })
			id, err := strconv.ParseUint(c.Members[dead][1], 10, 64)
			check(t, err)
			cluster := pb.NewClusterClient(r.clients[0].ActiveConnection())
			if left := retried(ctx, t, cluster.MemberRemove, &pb.MemberRemoveRequest{ID: id}).Members; len(left) != len(c.Members)-1 {
				t.Errorf("members after the removal: %v", left)
			}
		})
	}
}

// retried repeats an idempotent call while the cluster is unavailable, as it is during an election on a busy machine.
func retried[Request, Response, Option any](
	ctx context.Context, t *testing.T, call func(context.Context, Request, ...Option) (Response, error), r Request,
) Response {
	t.Helper()
	for {
		resp, err := call(ctx, r)
		if status.Code(err) != codes.Unavailable {
			check(t, err)
			return resp
		}
	}
}

func wantEqual(t *testing.T, what string, want, got any) {
	t.Helper()
	anyOrder := cmp.Options{
		cmpopts.SortSlices(strings.Compare),
		cmpopts.SortSlices(func(a, b [2]string) bool { return a[0] < b[0] }),
	}
	if d := cmp.Diff(want, got, protocmp.Transform(), anyOrder); d != "" {
		t.Errorf("%s (-want +got):\n%s", what, d)
	}
}

// wantContents compares what each node serves with expected.json.
func (r *running) wantContents(ctx context.Context, t *testing.T, c *releases.Cluster) {
	t.Helper()
	all := func(rev int64) *pb.RangeRequest {
		return &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: rev}
	}
	for i, client := range r.clients {
		conn, at := client.ActiveConnection(), fmt.Sprint(" at n", i+1)
		kv := pb.NewKVClient(conn)
		wantEqual(t, "keys"+at, c.Keys, releases.Keys(retried(ctx, t, kv.Range, all(0)).Kvs))
		wantEqual(t, "past keys"+at, c.PastKeys, releases.Keys(retried(ctx, t, kv.Range, all(c.PastRevision)).Kvs))
		if _, err := client.Get(ctx, "a", clientv3.WithRev(c.PastRevision-1)); !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("read below the compaction revision%s: %v", at, err)
		}
		var leases []string
		for _, l := range retried(ctx, t, pb.NewLeaseClient(conn).LeaseLeases, &pb.LeaseLeasesRequest{}).Leases {
			leases = append(leases, fmt.Sprint(l.ID))
		}
		wantEqual(t, "leases"+at, c.Leases, leases)
		wantEqual(t, "users"+at, c.Users, retried(ctx, t, pb.NewAuthClient(conn).UserList, &pb.AuthUserListRequest{}).Users)
		var members [][2]string
		for _, m := range retried(ctx, t, pb.NewClusterClient(conn).MemberList, &pb.MemberListRequest{Linearizable: true}).Members {
			members = append(members, [2]string{m.Name, fmt.Sprint(m.ID)})
		}
		wantEqual(t, "members"+at, c.Members, members)
		var quotas [][2]any
		for _, q := range retried(ctx, t, latchkeyv1.NewQuotasClient(conn).ListQuotas, &latchkeyv1.ListQuotasRequest{}).Quotas {
			quotas = append(quotas, [2]any{string(q.Prefix), float64(q.MaxKeys)})
		}
		wantEqual(t, "quotas"+at, c.Quotas, quotas)
	}
}

// newestRevision returns the highest revision of a cluster's keys.
func newestRevision(c *releases.Cluster) (rev int64) {
	for _, kv := range c.Keys {
		rev = max(rev, kv.ModRevision)
	}
	return rev
}

// write puts a key on each shard, and adds the keys to those that c expects.
func (r *running) write(ctx context.Context, t *testing.T, c *releases.Cluster) {
	t.Helper()
	for i, key := range []string{"a/new", "k/new", "p/new", "z/new"} {
		kv := pb.NewKVClient(r.clients[i%len(r.clients)].ActiveConnection())
		retried(ctx, t, kv.Put, &pb.PutRequest{Key: []byte(key), Value: []byte("new")})
		got := retried(ctx, t, kv.Range, &pb.RangeRequest{Key: []byte(key)}).Kvs
		if len(got) != 1 || string(got[0].Value) != "new" || got[0].CreateRevision <= newestRevision(c) {
			t.Fatalf("%s is %v after a put, want a revision above %d", key, got, newestRevision(c))
		}
		c.Keys = append(c.Keys, got[0])
	}
	slices.SortFunc(c.Keys, func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
}

// passLock checks that the archived holder still excludes a rival, and that the rival's token is higher.
func (r *running) passLock(ctx context.Context, t *testing.T, c *releases.Cluster) {
	t.Helper()
	const name, holder = "ledger", "holder"
	at := slices.IndexFunc(c.Keys, func(kv *mvccpb.KeyValue) bool { return bytes.HasPrefix(kv.Key, []byte(name+"/")) })
	if at < 0 {
		t.Fatalf("the archive has no lock %q", name)
	}
	token := c.Keys[at].CreateRevision
	locks := latchkeyv1.NewLocksClient(r.clients[len(r.clients)-1].ActiveConnection())
	held := retried(ctx, t, locks.Validate, &latchkeyv1.ValidateRequest{LockKey: name, FencingToken: token})
	if !held.Valid || len(held.Holders) != 1 || held.Holders[0].ClientId != holder {
		t.Fatalf("token %d: %v, want it valid for %q", token, held, holder)
	}
	rival := &latchkeyv1.AcquireRequest{LockKey: name, ClientId: "rival", RequestId: "1", LeaseTimeMs: 600_000}
	if resp := retried(ctx, t, locks.Acquire, rival); resp.Acquired {
		t.Fatalf("a rival acquired the held lock: %v", resp)
	}
	retried(ctx, t, locks.Release, &latchkeyv1.ReleaseRequest{LockKey: name, ClientId: holder, FencingToken: token})
	rival.RequestId = "2"
	if resp := retried(ctx, t, locks.Acquire, rival); !resp.Acquired || resp.Grants[0].FencingToken <= newestRevision(c) {
		t.Errorf("after the release: %v, want a token above %d", resp, newestRevision(c))
	}
}

// wantRecovered runs latchkey recover on the directories of a stopped cluster, and compares the backup with expected.json.
func wantRecovered(ctx context.Context, t *testing.T, c *releases.Cluster) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "backup")
	args := []string{"recover", "--output", file}
	for i := range c.PeerURLs {
		args = append(args, c.DataDir(i))
	}
	var out bytes.Buffer
	if code := command.Run(ctx, args, command.Streams{Out: &out, Err: &out}); code != 0 {
		t.Fatalf("recover exited with %d: %s", code, &out)
	}
	saved, err := os.ReadFile(file)
	check(t, err)
	var keys releases.Keys
	var leases, users []string
	var quotas [][2]any
	_, err = backup.Read(bytes.NewReader(saved), int64(len(saved)), backup.Contents{
		Key:   func(kv *mvccpb.KeyValue) error { keys = append(keys, kv); return nil },
		Lease: func(l *pb.LeaseGrantRequest) error { leases = append(leases, fmt.Sprint(l.ID)); return nil },
		Quota: func(q quota.Quota) { quotas = append(quotas, [2]any{string(q.Prefix), float64(q.Keys)}) },
		User:  func(u *authpb.User) error { users = append(users, string(u.Name)); return nil },
	})
	check(t, err)
	wantEqual(t, "recovered keys", c.Keys, keys)
	wantEqual(t, "recovered leases", c.Leases, leases)
	wantEqual(t, "recovered users", c.Users, users)
	wantEqual(t, "recovered quotas", c.Quotas, quotas)
}
