package sim

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	raftpb "github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/shard"
)

// aheadCounted counts what was asked ahead.
type aheadCounted struct {
	grouping

	asked, proved *atomic.Int64
}

func (s aheadCounted) LeaseRenewAhead(ctx context.Context, id int64, key []byte) (
	ttl int64, proved func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error), err error,
) {
	s.asked.Add(1)
	ttl, passed, err := s.grouping.LeaseRenewAhead(ctx, id, key)
	return ttl, func(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
		resp, err := passed(ctx, r)
		if resp != nil {
			s.proved.Add(1)
		}
		return resp, err
	}, err
}

// withSessionsOnEitherShard runs a test with twelve sessions on the shard of the lock "a", and with twelve on another shard.
func withSessionsOnEitherShard(t *testing.T, test func(c *cluster, sessions []int64)) {
	t.Helper()
	for name, owner := range map[string]uint64{"same shard": shardA, "other shard": shardB} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(c *cluster) {
				sessions := c.leasesAt(owner, 12)
				for _, id := range sessions {
					c.node(1).grant(c.tb, id, 3600)
				}
				test(c, sessions)
			})
		})
	}
}

// waiting asks for the lock "a" by a session.
func waiting(ctx context.Context, s *lock.Service, session int64) *later[*lock.Grant] {
	return meanwhile(func() (*lock.Grant, error) {
		return s.Acquire(ctx, &lock.Request{Name: "a", Session: session, Wait: time.Hour})
	})
}

// The second of a queue has asked ahead. Its node gets the release before it into its log, and hears only later that it is
// committed, and still nothing of what came behind it: that the second's lease has ended, and somebody else has the
// lock. What was asked ahead is of the past by then.
func TestLockAskedAheadIsNotGivenLate(t *testing.T) {
	withSessionsOnEitherShard(t, func(c *cluster, sessions []int64) {
		t := c.tb
		first, late, next := c.secondInLine(3, sessions)
		release := c.node(1).replica(shardA).Applied() + 1
		var deaf atomic.Bool
		hear := c.drop(shardA, func(l link, m *raftpb.Message) bool {
			return l.to == 3 && (deaf.Load() && m.Commit >= release || len(m.Entries) > 0 && m.Entries[0].Index > release)
		})
		deaf.Store(true)
		c.takeFromSecond(first, sessions[1], next)
		time.Sleep(time.Second)
		deaf.Store(false)
		time.Sleep(time.Second)
		if at := c.node(3).replica(shardA).Applied(); at != release {
			c.unshown("node 3 has applied %d, the release is at %d", at, release)
		}
		hear()
		if g, err := late.wait(); !errors.Is(err, lock.ErrLost) {
			t.Errorf("the lock of another was given away: %+v, %v", g, err)
		}
	})
}

// The second of a queue waits at the leader, which proposes the release before it, and is deposed before it hears
// what became of that.
func TestLockAskedAheadAtADeposedLeader(t *testing.T) {
	withSessionsOnEitherShard(t, func(c *cluster, sessions []int64) {
		t := c.tb
		c.placeAll(c.nodes[2])
		first, late, next := c.secondInLine(3, sessions)
		hear := c.drop(shardA, func(l link, m *raftpb.Message) bool { return l.to == 3 && acknowledgements(l, m) })
		lost := meanwhile(func() (struct{}, error) {
			time.Sleep(20 * time.Millisecond) // the others have the release in their logs
			c.net.sever(around(3)...)
			return struct{}{}, nil
		})
		c.takeFromSecond(first, sessions[1], next)
		if _, err := lost.wait(); err != nil {
			t.Fatal(err)
		}
		hear()
		c.net.heal()
		if g, err := late.wait(); !errors.Is(err, lock.ErrLost) {
			t.Errorf("the lock of another was given away: %+v, %v", g, err)
		}
	})
}

// inLine is a client of the lock "a" at a node.
type inLine struct {
	locks   *lock.Service
	session int64
	grant   *lock.Grant
}

// secondInLine has a client of node 1 take the lock "a", and another wait for it, and ask ahead, at a node.
// The third has not asked yet.
func (c *cluster) secondInLine(node uint64, ids []int64) (first inLine, second *later[*lock.Grant], third inLine) {
	t := c.tb
	near := c.node(1).locks()
	store := aheadCounted{grouping{c.node(node).member.Keyspace}, new(atomic.Int64), new(atomic.Int64)}
	far := c.node(node).member.NewLocks(store)
	t.Cleanup(near.Close)
	t.Cleanup(far.Close)
	g, err := waiting(t.Context(), near, ids[0]).wait()
	if err != nil {
		t.Fatal(err)
	}
	second = waiting(t.Context(), far, ids[1])
	for store.asked.Load() == 0 {
		time.Sleep(time.Millisecond)
	}
	time.Sleep(20 * time.Millisecond)
	return inLine{near, ids[0], g}, second, inLine{near, ids[2], nil}
}

// takeFromSecond has the first release the lock, ends the session of the second, and has the third take it.
func (c *cluster) takeFromSecond(first inLine, second int64, third inLine) {
	t := c.tb
	if err := releaseError(first.locks.Release(t.Context(), "a", "", first.grant.Token, "")); err != nil {
		t.Fatal(err)
	}
	c.node(1).revoke(t, second)
	if _, err := waiting(t.Context(), third.locks, third.session).wait(); err != nil {
		t.Fatal(err)
	}
}

// A lock that goes from node to node is granted by what was asked ahead on each.
func TestLockGoesRoundAskedAhead(t *testing.T) {
	withSessionsOnEitherShard(t, func(c *cluster, ids []int64) {
		t := c.tb
		asked, proved := new(atomic.Int64), new(atomic.Int64)
		var waits []*later[*lock.Grant]
		services := make([]*lock.Service, nodes)
		for i := range services {
			store := aheadCounted{grouping{c.node(uint64(i + 1)).member.Keyspace}, asked, proved}
			services[i] = c.node(uint64(i + 1)).member.NewLocks(store)
			defer services[i].Close()
		}
		for i, id := range ids {
			waits = append(waits, waiting(t.Context(), services[i%nodes], id))
			time.Sleep(time.Second)
		}
		last := int64(0)
		for i, w := range waits {
			g, err := w.wait()
			if err != nil || g.Lease != ids[i] || g.Token <= last {
				t.Fatalf("turn %d: %+v, %v", i, g, err)
			}
			last = g.Token
			time.Sleep(20 * time.Millisecond)
			if err := releaseError(services[i%nodes].Release(t.Context(), "a", "", g.Token, "")); err != nil {
				t.Fatal(err)
			}
		}
		// The first stood alone.
		if asked.Load() != 11 || proved.Load() != 11 {
			t.Errorf("%d asked ahead, %d were proved by a release", asked.Load(), proved.Load())
		}
	})
}

// readAhead returns what the read of an early renewal finds of the key a/x.
func (c *cluster) readAhead(proved router.RangeFunc) *pb.RangeResponse {
	c.tb.Helper()
	resp, err := proved(c.ctx, &pb.RangeRequest{Key: []byte("a/x")})
	if err != nil {
		c.tb.Fatal(err)
	}
	return resp
}

// The read of an early renewal has no result until the key's shard has applied a later batch.
func TestRenewalAheadNeedsALaterBatch(t *testing.T) {
	withSessionsOnEitherShard(t, func(c *cluster, sessions []int64) {
		p := c.node(3)
		p.hang(c.tb, sessions[0], "a/x")
		ttl, proved, err := p.router.LeaseRenewAhead(c.ctx, sessions[0], []byte("a/x"))
		if ttl != 3600 || err != nil {
			c.tb.Fatalf("the TTL is %d: %v", ttl, err)
		}
		p.hang(c.tb, shard.NoLease, "b/x", "c/x")
		if resp := c.readAhead(proved); resp != nil {
			c.tb.Errorf("batches of other shards passed the mark: %v", resp)
		}
		p.hang(c.tb, shard.NoLease, "a/y")
		if resp := c.readAhead(proved); len(resp.GetKvs()) != 1 {
			c.tb.Errorf("after a later batch, the read returned %v", resp)
		}
	})
}

// A renewal is delayed until its lease has ended and the ID has been granted again. The gateway's replica has applied a batch
// since the call began, but not the deletion of the lease's key.
func TestRenewalAheadOfAReusedLeaseID(t *testing.T) {
	bubble(t, func(c *cluster) {
		c.placeAll(c.nodes[0])
		p, id := c.node(1), c.leaseAt(shardB)
		p.grant(c.tb, id, 10)
		p.hang(c.tb, id, "a/x")
		c.script(func(k call, _ int) interference {
			if k.name == "Renew" {
				return interference{before: 100 * time.Millisecond}
			}
			return interference{}
		})
		var proved router.RangeFunc
		renewal := meanwhile(func() (ttl int64, err error) {
			ttl, proved, err = c.node(3).router.LeaseRenewAhead(c.ctx, id, []byte("a/x"))
			return ttl, err
		})
		time.Sleep(20 * time.Millisecond)
		c.node(3).hang(c.tb, shard.NoLease, "a/y")
		c.drop(shardA, func(l link, m *raftpb.Message) bool { return l.to == 3 && len(m.Entries) > 0 })
		p.revoke(c.tb, id)
		p.grant(c.tb, id, 3600)
		if ttl := must(c.tb, renewal); ttl != 3600 {
			c.unshown("the renewal returned the TTL %d", ttl)
		}
		if resp := c.readAhead(proved); len(resp.GetKvs()) > 0 {
			c.tb.Errorf("the new lease's renewal confirmed the old lease's key: %v", resp)
		}
	})
}

// A mark alone must not look like a renewal.
func TestRenewalAheadOfAMissingLease(t *testing.T) {
	bubble(t, func(c *cluster) {
		for _, id := range []int64{shard.NoLease, c.leaseAt(shardA), c.leaseAt(shardB)} {
			for _, key := range []string{"a/x", "b/x"} {
				if ttl, _, _ := c.node(3).router.LeaseRenewAhead(c.ctx, id, []byte(key)); ttl != 0 {
					c.tb.Errorf("lease %d with the key %s has the TTL %d", id, key, ttl)
				}
			}
		}
	})
}
