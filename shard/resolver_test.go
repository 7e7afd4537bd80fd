package shard

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// silentShards simulates shards on stalled nodes, which never respond.
type silentShards struct {
	deadShards
	// asked receives each query to a transaction's primary shard.
	asked chan time.Time
}

func (silentShards) Open(ctx context.Context, _ commit.ID) bool {
	<-ctx.Done()
	return false
}

func (s silentShards) ResolveTransaction(ctx context.Context, _ uint64, _ commit.ID) (commit.Outcome, error) {
	s.asked <- time.Now()
	<-ctx.Done()
	return commit.Outcome{}, context.Cause(ctx)
}

// resolveWithin bounds how long an orphaned transaction keeps its key locks once its shards have leaders.
const resolveWithin = 2 * time.Second

// A stalled coordinator's transaction is aborted in time, even if its connections stay open.
func TestStalledCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		nd.data.Connect(silentShards{})
		ctx, cancel := context.WithTimeout(t.Context(), resolveWithin-inDoubtTicks*raft.LeadershipTick)
		defer cancel()
		if out, err := nd.data.ResolveTransaction(ctx, commit.ID{Node: 7, Boot: 1, Counter: 1}); err != nil || out.Rev != 0 {
			t.Errorf("a home that asks a silent coordinator says %+v, %v", out, err)
		}
	})
}

// A new leader immediately queries the transactions that were prepared in an earlier term.
func TestNewLeaderAsksAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		asked := make(chan time.Time, 1)
		nd.data.Connect(silentShards{asked: asked})
		nd.data.replica.Between(func() {
			nd.data.transactions.RecordPrepared(&commit.Prepare{ID: commit.ID{Node: 7, Boot: 1, Counter: 1}, Primary: testShard + 1})
		})
		began := time.Now()
		nd.data.resolver.began()
		if took := (<-asked).Sub(began); took > raft.LeadershipTick {
			t.Errorf("it asked after %v", took)
		}
	})
}
