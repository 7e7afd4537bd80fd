//go:build integration

package node

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/router"
)

// startCopysets starts six nodes. The first three store the keys below "m", and the others the rest.
func startCopysets(t *testing.T, flags ...string) (c *cluster, first, second []*machine) {
	t.Helper()
	c = newCluster(t, 6, append(flags, "--replication-factor=3", "--initial-splits=m")...)
	c.startPaused()
	for _, m := range c.machines {
		if c.service().State().ReplicaOf(shardmap.FirstDataShard, m.idOf()) != 0 {
			first = append(first, m)
		} else {
			second = append(second, m)
		}
	}
	return c, first, second
}

// userAt returns a user of the lock API that calls only these nodes.
func userAt(t *testing.T, machines ...*machine) *lockUser {
	t.Helper()
	return &lockUser{T: t, c: &cluster{t: t, machines: machines}}
}

func (m *machine) awaitReady(t *testing.T) {
	t.Helper()
	until(t, "readiness", func() bool {
		status, _, _ := m.get(t, "/readyz")
		return status == http.StatusOK
	})
}

func TestNodesStayReadyWhileAnotherCopysetIsDown(t *testing.T) {
	t.Parallel()
	c, first, second := startCopysets(t)
	// first[2] then holds both the dead shard and the healthy one, and second[0] holds neither.
	c.moveShard(shardmap.FirstDataShard+1, second[0].idOf(), first[2].idOf())
	c.stop(first[:2]...)
	for _, m := range append(second, first[2]) {
		m.awaitReady(t)
	}
}

func TestReadyNodeHasCaughtUpOnEveryShard(t *testing.T) {
	c := newCluster(t, 3, "--initial-splits=m")
	c.start(c.machines...)
	late := c.machines[2]
	c.stop(late)
	value := string(make([]byte, 1<<20))
	for range 60 {
		c.write("z", value, 0)
	}
	c.put("z", "last")
	c.start(late)
	late.awaitReady(t)
	resp, err := late.node.router.Read(t.Context(), router.Query{Range: &pb.RangeRequest{Key: []byte("z")}, Consistency: router.Hint})
	check(t, err)
	if len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != "last" {
		t.Error("the node is ready, but lacks a write from before its start")
	}
}

func TestLockRenewalNeedsOnlyItsShard(t *testing.T) {
	t.Parallel()
	c, first, second := startCopysets(t)
	grant := userAt(t, second...).post(200, "locks/acquire", `{"lock_key":"z","client_id":"a","lease_time_ms":60000}`)
	c.stop(first[0], first[1], second[0]) // the system shard loses its quorum
	c.leader("z")
	for _, m := range []*machine{first[2], second[1], second[2]} {
		const renew = `{"lock_key":"z","client_id":"a","fencing_token":%d}`
		u := userAt(t, m)
		u.post(200, "locks/renew", renew, grant.num("fencing_token"))
		u.post(403, "locks/renew", renew, grant.num("fencing_token")+1)
	}
}

func TestErrorsAndLogsNameADeadShard(t *testing.T) {
	t.Parallel()
	c, first, second := startCopysets(t)
	c.stop(first[:2]...)
	var asking sync.WaitGroup
	for _, m := range []*machine{first[2], second[0]} {
		until(t, "a warning", func() bool {
			return m.log.contains(fmt.Sprintf("placement status'\" name=%s shards=[%d]", m.name, shardmap.FirstDataShard))
		})
		asking.Go(func() {
			status, answer, err := userAt(t, m).try(t.Context(), http.MethodGet, "locks/a", "")
			want := fmt.Sprintf("etcdserver: request timed out: this node knows no leader of shard %d;", shardmap.FirstDataShard)
			if err != nil || status != http.StatusServiceUnavailable || !strings.HasPrefix(fmt.Sprint(answer["error"]), want) {
				t.Errorf("%s: %d %v %v", m.name, status, answer, err)
			}
		})
	}
	asking.Wait()
}

func TestDefaultCompactionPassesADeadShard(t *testing.T) {
	t.Parallel()
	c, first, second := startCopysets(t, "--quota-backend-bytes=200000")
	c.stop(first[:2]...)
	value := make([]byte, 10000)
	// The first node has a replica of the dead shard, and the second has none.
	for _, m := range []*machine{first[2], second[0]} {
		for range 2 {
			before := m.node.cluster.State().Order.Compacted
			until(t, "a compaction", func() bool {
				if !m.node.member.Quota.Status().NearlyFull {
					_, _ = direct.To(m.node.router).Put(t.Context(), &pb.PutRequest{Key: []byte("z"), Value: value}) // the loop retries
				}
				return m.node.cluster.State().Order.Compacted > before
			})
			until(t, "free space", func() bool { return !m.node.member.Quota.Status().NearlyFull })
		}
		m.node.member.Quota.Close() // so that only the next node compacts
	}
}
