package sim

import (
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// A node whose disk hangs loses all its leaderships, including those of shards with nothing to write.
func TestStalledDiskLosesItsLeaderships(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, options{seed: 1, splits: fourShards, snapshotEntries: never})
		defer c.close()
		c.placeAll(c.nodes[0])
		c.slowDisk(1, time.Hour)
		p, began := c.nodes[1].running(), time.Now()
		for _, key := range []string{"a", "b", "c", "d"} {
			if _, err := p.router.Put(c.ctx, &pb.PutRequest{Key: []byte(key)}); err != nil {
				t.Fatal(err)
			}
		}
		for p.cluster.Replica().Leader().ReplicaID <= 1 && time.Since(began) < time.Minute {
			time.Sleep(tick)
		}
		if took := time.Since(began); took > 10*p.election() {
			t.Errorf("the other nodes took over after %v", took)
		}
	})
}
