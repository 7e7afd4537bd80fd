//go:build integration

package node

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/system"
)

// Two of three initial members have every feature, and the third catches up with what they did.
func TestClusterFormsWithoutOneMember(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"default": nil, "held": {"--hold-cluster-version"}, "factor": {"--replication-factor=3"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3, append(flags, "--initial-splits=m")...)
			c.start(c.machines[:2]...)
			n := c.machines[0].node
			if got := n.cluster.State().Cluster; got.Version != system.Version || got.Created == 0 {
				t.Errorf("version %d, created with %d, want %d", got.Version, got.Created, system.Version)
			}
			put := func(key string) *pb.RequestOp {
				return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte("v")}}}
			}
			_, err := n.router.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{put("a"), put("x")}})
			check(t, err)
			until(t, "the split", func() bool {
				_ = n.member.Resharding.Split(t.Context(), [][]byte{[]byte("t")}, nil) // a slow machine may abort it
				return len(n.replicas.Serving()) == 3
			})

			c.start(c.machines[2])
			c.holds("a", "v")
			c.holds("x", "v")
			c.stop(c.machines[0])
			c.put("x", "later")
			c.holds("x", "later")
		})
	}
}
