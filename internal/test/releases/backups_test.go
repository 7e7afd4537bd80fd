//go:build integration

package releases_test

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/cmd/command"
	"github.com/latchkey-db/latchkey/internal/test/releases"
)

// A backup that a release took restores into a cluster of this version, which takes writes.
func TestRestore(t *testing.T) {
	for _, name := range releases.Matching(t, "backups/*") {
		t.Run(path.Base(name), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			c := releases.Unpack(t, name)
			var out bytes.Buffer
			args := append([]string{"snapshot", "restore", c.Backup()}, c.Args(0)...)
			if code := command.Run(ctx, args, command.Streams{Out: &out, Err: &out}); code != 0 {
				t.Fatalf("restore exited with %d: %s", code, &out)
			}
			r := start(ctx, t, c)
			conn := r.clients[0].ActiveConnection()
			wantEqual(t, "keys", c.Keys, r.allKeys(ctx, t))
			wantEqual(t, "leases", c.Leases, r.allLeases(ctx, t))
			wantEqual(t, "users", c.Users, retried(ctx, t, pb.NewAuthClient(conn).UserList, &pb.AuthUserListRequest{}).Users)
			for _, user := range c.Users {
				got := retried(ctx, t, pb.NewAuthClient(conn).UserGet, &pb.AuthUserGetRequest{Name: user})
				wantEqual(t, "roles of "+user, []string{"reader"}, got.Roles)
			}
			var quotas [][2]any
			for _, q := range retried(ctx, t, latchkeyv1.NewQuotasClient(conn).ListQuotas, &latchkeyv1.ListQuotasRequest{}).Quotas {
				quotas = append(quotas, [2]any{string(q.Prefix), float64(q.MaxKeys)})
			}
			wantEqual(t, "quotas", c.Quotas, quotas)
			r.write(ctx, t, c)
			if path.Base(name) != firstRelease {
				r.passLock(ctx, t, c)
			}
		})
	}
}

// allKeys returns the keys that the first node serves.
func (r *running) allKeys(ctx context.Context, t *testing.T) releases.Keys {
	t.Helper()
	kv := pb.NewKVClient(r.clients[0].ActiveConnection())
	return retried(ctx, t, kv.Range, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}).Kvs
}

// allLeases returns the decimal IDs of the leases that the first node lists.
func (r *running) allLeases(ctx context.Context, t *testing.T) (ids []string) {
	t.Helper()
	leases := pb.NewLeaseClient(r.clients[0].ActiveConnection())
	for _, l := range retried(ctx, t, leases.LeaseLeases, &pb.LeaseLeasesRequest{}).Leases {
		ids = append(ids, fmt.Sprint(l.ID))
	}
	return ids
}
