//go:build integration

package node

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/direct"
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
			_, err := direct.To(n.router).Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{put("a"), put("x")}})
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

// The late member's flags do not list the leader, and the leader does not know the member's directory.
func TestLateMemberFollowsAJoinedLeader(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.lax = true
	late := c.machines[2]
	c.machines = c.machines[:2]
	c.start(c.machines...)
	c.grow("new")
	joined := c.machines[2].node.cluster.Replica()
	until(t, "the new node to lead", func() bool {
		for _, m := range c.machines[:2] {
			if r := m.node.cluster.Replica(); r.Serving() != 0 {
				_ = r.Transfer(joined.ReplicaID()) // retried
			}
		}
		return joined.Serving() != 0
	})
	c.machines = append(c.machines, late)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	check(t, late.launch(ctx.Done()))
}

func TestAbsentMemberCountsTowardTheMinimum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "--remove-dead-members-after=10s")
	c.start(c.machines[:2]...)
	until(t, "a decision about the absent member", func() bool {
		refused := c.machines[0].log.contains("--min-members") || c.machines[1].log.contains("--min-members")
		return refused || len(c.service().State().Nodes) < 3
	})
	c.start(c.machines[2])
}
