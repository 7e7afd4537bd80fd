package sim

import (
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// withoutLeader drops all of Raft's messages of a shard, until heal, and returns when node 1 knows no leader of it.
func (c *cluster) withoutLeader(shard uint64) (heal func()) {
	heal = c.drop(shard, func(link, *raftpb.Message) bool { return true })
	for c.node(1).replica(shard).Leader().ReplicaID != 0 {
		time.Sleep(10 * time.Millisecond)
	}
	return heal
}

// A transaction that comes while one of its shards has no leader holds nothing on the others, whichever
// is its home and whether or not that is prepared. It takes place when there is a leader.
func TestTransactionWaitsForLeadersWithoutKeys(t *testing.T) {
	for name, run := range map[string]struct {
		req        *pb.TxnRequest
		leaderless uint64
		other      string
	}{
		"home":            {putBoth("1"), shardA, "b/x"},
		"unprepared home": {puts("a/x", "b/x"), shardA, "b/x"},
		"participant":     {putBoth("1"), shardB, "a/x"},
	} {
		t.Run(name, func(t *testing.T) {
			coordinated(t, func(c *cluster) {
				t := c.tb
				heal := c.withoutLeader(run.leaderless)
				txn := c.node(1).txn(t.Context(), run.req)
				for began := time.Now(); time.Since(began) < time.Second; time.Sleep(10 * time.Millisecond) {
					if c.held(run.other) {
						t.Errorf("%s is held after %v", run.other, time.Since(began))
						break
					}
				}
				heal()
				resp, err := txn.wait()
				if err != nil {
					t.Fatal(err)
				}
				c.wholly(t, resp.Header.Revision)
			})
		})
	}
}

// The home loses its leader while another shard is being prepared. No decision is sent that only the home
// could take back, and so the other's key is let go.
func TestHomeLosesItsLeaderBeforeTheDecision(t *testing.T) {
	for name, req := range map[string]*pb.TxnRequest{"prepared": putBoth("1"), "unprepared": puts("a/x", "b/x")} {
		t.Run(name, func(t *testing.T) {
			coordinated(t, func(c *cluster) {
				const late, letGo = 800 * time.Millisecond, 1200 * time.Millisecond
				t := c.tb
				c.delayStep(shardB, 1, late)
				began := time.Now()
				txn := c.node(1).txn(t.Context(), req)
				time.Sleep(20 * time.Millisecond)
				heal := c.withoutLeader(shardA)
				if time.Since(began) >= late {
					c.unshown("the leader was missed too late")
				}
				time.Sleep(late + letGo - time.Since(began))
				if c.held("b/x") {
					t.Errorf("b/x is still held %v after its Prepare", letGo)
				}
				heal()
				resp, err := txn.wait()
				if err != nil {
					t.Fatal(err)
				}
				c.wholly(t, resp.Header.Revision)
			})
		})
	}
}
