//go:build integration && soak

package node

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/placement"
)

// clientv3 renews all its leases over one stream, and repeats an unanswered keepalive twice a second.
func TestLeasesSurviveTheOutageOfAnotherShard(t *testing.T) {
	c, first, second := startCopysets(t)
	n := second[0].node
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{n.Addrs()[0].String()}})
	check(t, err)
	defer client.Close()
	var healthy []<-chan *clientv3.LeaseKeepAliveResponse
	for id, dead := int64(1), 0; dead < 600 || len(healthy) < 100; id++ {
		onDead := n.router.ShardOfLease(id) == placement.FirstDataShard
		if !onDead && len(healthy) == 100 {
			continue
		}
		_, err := n.router.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: id, TTL: 5})
		check(t, err)
		renewals, err := client.KeepAlive(t.Context(), clientv3.LeaseID(id))
		check(t, err)
		if onDead {
			dead++
		} else {
			healthy = append(healthy, renewals)
		}
	}
	c.stop(first[:2]...)
	for end := time.Now().Add(20 * time.Second); time.Now().Before(end); {
		for i, renewals := range healthy {
			if <-renewals == nil {
				t.Fatalf("lease %d of the healthy shard was lost", i)
			}
		}
	}
}
