package router

import (
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/layout"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// gatewayOf returns a router without replicas.
func gatewayOf(t *testing.T, state system.State) *Router {
	t.Helper()
	state.Map = two
	r := New(Config{System: fixedSystem{state}, Replicas: &oneLayout{layout.New(&state, nil)}, PeerProviders: struct{ leader.Providers }{}})
	t.Cleanup(r.Close)
	return r
}

func TestWritesToARemoteShardAreBatched(t *testing.T) {
	r := gatewayOf(t, system.State{Cluster: system.ClusterRecord{Version: system.Version}})
	id, local := r.BatchShard([]byte("a"))
	if batchable := r.routes().shards[two[0].Shard].batchable(new(pb.PutRequest)); !batchable || id == 0 || local {
		t.Errorf("batchable %t, groups on shard %d, local %t", batchable, id, local)
	}
}

func TestAttachedLeasesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a attachedLeases
		ownsNothing, put := &shard.Descriptor{Ordered: true}, &pb.PutRequest{Lease: 7}
		for name, forget := range map[string]func(){
			"a refusal": func() { a.note(ownsNothing, put, raft.ErrWouldWait) },
			"disuse":    func() { time.Sleep(2 * attachedPeriod) },
			"many others": func() {
				for id := range int64(2 * maxAttached) {
					a.note(ownsNothing, &pb.PutRequest{Lease: 100 + id}, nil)
				}
			},
		} {
			a.note(ownsNothing, put, nil)
			before := a.cover(ownsNothing, put)
			forget()
			if after := a.cover(ownsNothing, put); !before || after {
				t.Errorf("the lease counts as registered: %t before %s, and %t afterwards", before, name, after)
			}
		}
	})
}
