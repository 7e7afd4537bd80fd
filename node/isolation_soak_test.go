//go:build integration && soak

package node

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// clientv3 renews all its leases over one stream, and repeats an unanswered keepalive twice a second.
func TestLeasesSurviveTheOutageOfAnotherShard(t *testing.T) {
	t.Run("with a system quorum", func(t *testing.T) { leasesSurvive(t, 2) })
	t.Run("without a system quorum", func(t *testing.T) { leasesSurvive(t, 3) })
}

func leasesSurvive(t *testing.T, stopped int) {
	t.Helper()
	c, first, second := startCopysets(t)
	n := second[0].node
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{n.Addrs()[0].String()}})
	check(t, err)
	defer client.Close()
	var healthy []<-chan *clientv3.LeaseKeepAliveResponse
	for id, dead := int64(1), 0; dead < 600 || len(healthy) < 100; id++ {
		onDead := n.router.ShardOfLease(id) == shardmap.FirstDataShard
		if !onDead && len(healthy) == 100 {
			continue
		}
		ttl := int64(2) // the minimum with default flags
		if onDead {
			ttl = 15
		}
		_, err := n.router.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: id, TTL: ttl})
		check(t, err)
		renewals, err := client.KeepAlive(t.Context(), clientv3.LeaseID(id))
		check(t, err)
		if onDead {
			dead++
		} else {
			healthy = append(healthy, renewals)
		}
	}
	c.stop(first[:stopped]...)
	for end := time.Now().Add(20 * time.Second); time.Now().Before(end); {
		for i, renewals := range healthy {
			if <-renewals == nil {
				t.Fatalf("lease %d of the healthy shard was lost", i)
			}
		}
	}
}
