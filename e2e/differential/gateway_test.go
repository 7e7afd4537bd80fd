//go:build integration

package differential

import (
	"context"
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/embed"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// TestDifferentialGateway sends all requests to a node that holds no shard.
func TestDifferentialGateway(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, defaultShards} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			t.Parallel()
			seed := testenv.Seed(t)
			other := startGateway(t, newLayout(shards), seed)
			runDifferential(t, startEtcdLike(t, other), other, seed, setting(t, opsVariable, testenv.Sized[uint64](shardsOps/2, defaultOps)))
		})
	}
}

// TestAuthDifferentialGateway is TestAuthDifferential through a node that holds no shard.
func TestAuthDifferentialGateway(t *testing.T) {
	t.Parallel()
	for _, shards := range testenv.Sized([]int{defaultShards}, []int{1, defaultShards}) {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			t.Parallel()
			seed := testenv.Seed(t)
			other := startGateway(t, newLayout(shards), seed, "--bcrypt-cost", "4")
			reference := startEtcdLike(t, other, func(c *embed.Config) { c.BcryptCost = 4 })
			compareAuth(t, reference, other, seed, "simple", setting(t, opsVariable, 2*defaultAuthOps)/2)
		})
	}
}

// startGateway runs one node for each shard of a layout, and returns a further node without a shard.
func startGateway(t *testing.T, l *layout, seed uint64, flags ...string) *server {
	t.Helper()
	flags = append(l.flags(), flags...)
	var nodes []func() string
	for _, own := range harness.GatewayFlags(t, flags) {
		nodes = append(nodes, launchLatchkey(t, slices.Concat(flags, own)...))
	}
	var address string
	for _, started := range nodes {
		address = started()
	}
	s := dial(t, "latchkey", address)
	harness.CheckGateway(t, s.conn, len(nodes))
	list, err := s.cluster.MemberList(t.Context(), &pb.MemberListRequest{Linearizable: true})
	for _, m := range harness.Must(t, list, err).GetMembers() {
		if m.ID != s.memberID {
			s.holders = append(s.holders, m.ID)
		}
	}
	if len(l.splits) > 0 {
		s.order = newOrder(l, seed, 1, 1)
	}
	return s
}

// startEtcdLike runs an etcd that passes checkEnvelopes with other, whose member ID depends on a free port.
func startEtcdLike(t *testing.T, other *server, change ...func(*embed.Config)) *server {
	t.Helper()
	for i := 0; ; i++ {
		s := startEtcd(t, "etcd", append(change, func(c *embed.Config) { c.InitialClusterToken = fmt.Sprint(etcdToken, i) })...)
		if sameEnvelopes(s, other) {
			return s
		}
	}
}

// A CORRUPT alarm for the whole cluster must not keep a gateway's clients from renewing their leases.
func TestGatewayRenewsUnderCorruptAlarm(t *testing.T) {
	t.Parallel()
	s, ctx := startGateway(t, newLayout(1), 1), t.Context()
	must := func(_ any, err error) { t.Helper(); harness.Must(t, 0, err) }
	c := harness.Dial(t, s.address)
	defer func() { _ = c.Close() }()
	lease, err := c.Grant(ctx, 600)
	must(lease, err)
	must(s.maint.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT}))
	for range 20 { // the holder learns of the alarm meanwhile
		must(s.cluster.MemberList(ctx, &pb.MemberListRequest{Linearizable: true}))
		renewing, cancel := context.WithTimeout(ctx, patience)
		must(c.KeepAliveOnce(renewing, lease.ID))
		cancel()
	}
	_, err = s.kv.Range(ctx, &pb.RangeRequest{Key: []byte("k")})
	harness.WantStatus(t, "range", err, rpctypes.ErrGRPCCorrupt)
}
