package sim

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	raftpb "github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/shard"
)

// These tests are about renewals while committed commands wait to be applied.

// withBacklog runs a test without snapshots, which would wait for a stopped apply on a mutex.
func withBacklog(t *testing.T, fn func(c *cluster)) {
	t.Helper()
	bubbleOf(t, options{seed: testenv.Seed(t), splits: fourShards, snapshotEntries: never}, fn)
}

// withLongBacklog is withBacklog with the server's default request timeout, which is longer than a short lease.
func withLongBacklog(t *testing.T, splits []string, fn func(c *cluster)) {
	t.Helper()
	bubbleOf(t, options{seed: testenv.Seed(t), splits: splits, snapshotEntries: never, tick: liveTick}, fn)
}

// stopApply keeps nodes from applying shard A's entries until resume is called.
func (c *cluster) stopApply(nodes ...uint64) (resume func()) { return c.stopApplyOf(shardA, nodes...) }

func (c *cluster) stopApplyOf(id uint64, nodes ...uint64) (resume func()) {
	time.Sleep(100 * time.Millisecond) // earlier commands reach all replicas
	resumed := make(chan struct{})
	c.setStall(func(node, shard uint64, at string) time.Duration {
		if at == "apply" && shard == id && slices.Contains(nodes, node) {
			<-resumed
		}
		return 0
	})
	return sync.OnceFunc(func() { close(resumed) })
}

func (p *process) renewingLease(ctx context.Context, id int64) *later[*pb.LeaseKeepAliveResponse] {
	return meanwhile(func() (*pb.LeaseKeepAliveResponse, error) { return p.router.LeaseRenew(ctx, id, nil) })
}

// holdLock acquires a/lock with a TTL of 3 s. The caller closes the service.
func (p *process) holdLock(ctx context.Context) (*lock.Service, *lock.Grant) {
	locks := p.locks()
	g, err := locks.Acquire(ctx, &lock.Request{Name: "a/lock", Client: "c", TTL: 3 * time.Second})
	if err != nil {
		p.node.c.tb.Fatal(err)
	}
	return locks, g
}

func TestRenewalsPassUnrelatedCommands(t *testing.T) {
	renews := func(c *cluster, p *process) {
		p.enableUsers(c.tb)
		u := p.as(c.tb, "u")
		id := c.leaseOn(shardA)
		p.grant(c.tb, id, 3)
		locks, g := p.holdLock(u)
		defer locks.Close()
		resume := c.stopApply(1, 2, 3)
		defer resume()
		put := meanwhile(func() (*pb.PutResponse, error) {
			return direct.To(p.router).Put(u, &pb.PutRequest{Key: []byte("a/k"), Lease: id})
		})
		blocks(c.tb, "the put", put)
		for range 10 {
			if resp := must(c.tb, p.renewingLease(u, id)); resp.TTL != 3 {
				c.tb.Fatalf("the lease is gone: %v", resp)
			}
			if _, err := locks.Renew(u, "a/lock", "c", g.Token, 0); err != nil {
				c.tb.Fatal(err)
			}
			time.Sleep(2 * time.Second) // long enough for a checkpoint
		}
	}
	t.Run("leader", func(t *testing.T) { withBacklog(t, func(c *cluster) { renews(c, c.node(1)) }) })
	t.Run("follower", func(t *testing.T) { withBacklog(t, func(c *cluster) { renews(c, c.node(3)) }) })
	t.Run("gateway", func(t *testing.T) { gateway(t, func(c *cluster, _ *process) { renews(c, c.at(6)) }) })
}

func TestWaiterKeepsItsPlaceDuringABacklog(t *testing.T) {
	waits := func(c *cluster, p *process) {
		locks := p.locks()
		defer locks.Close()
		g, err := locks.Acquire(c.ctx, &lock.Request{Name: "a/lock", Client: "holder", TTL: time.Minute})
		if err != nil {
			c.tb.Fatal(err)
		}
		waiter := blocks(c.tb, "the waiter", meanwhile(func() (*lock.Grant, error) {
			return locks.Acquire(c.ctx, &lock.Request{Name: "a/lock", Client: "waiter", TTL: 3 * time.Second, Wait: time.Minute})
		}))
		resume := c.stopApply(1, 2, 3)
		defer resume()
		blocks(c.tb, "the put", meanwhile(func() (*pb.PutResponse, error) {
			return direct.To(p.router).Put(c.ctx, &pb.PutRequest{Key: []byte("a/k")})
		}))
		time.Sleep(10 * time.Second)
		resume()
		blocks(c.tb, "the waiter", waiter)
		if _, err := direct.To(p.router).DeleteRange(c.ctx, &pb.DeleteRangeRequest{Key: []byte(g.Key)}); err != nil {
			c.tb.Fatal(err)
		}
		must(c.tb, waiter)
	}
	t.Run("leader", func(t *testing.T) { withLongBacklog(t, nil, func(c *cluster) { waits(c, c.node(1)) }) })
	t.Run("follower", func(t *testing.T) { withLongBacklog(t, nil, func(c *cluster) { waits(c, c.node(3)) }) })
	t.Run("gateway", func(t *testing.T) { gateway(t, func(c *cluster, _ *process) { waits(c, c.at(6)) }) })
}

func TestEarlierLockIsRenewedWhileAnotherShardLags(t *testing.T) {
	withLongBacklog(t, fourShards, func(c *cluster) {
		p := c.node(1)
		locks := p.locks()
		defer locks.Close()
		resume := c.stopApplyOf(shardB, 1, 2, 3)
		defer resume()
		both := meanwhile(func() ([]*lock.Grant, error) {
			return locks.AcquireAll(c.ctx, []string{"a/lock", "b/lock"}, &lock.Request{Client: "c", TTL: 2 * time.Second, Wait: time.Minute})
		})
		time.Sleep(3 * time.Second)
		blocks(c.tb, "the acquire", both)
		resume()
		must(c.tb, both)
	})
}

// A follower applies and acknowledges a revocation before the leader applies it.
func TestRenewalWaitsForItsRevocation(t *testing.T) {
	withBacklog(t, func(c *cluster) {
		ids := c.leasesAt(shardA, 2)
		for _, id := range ids {
			c.node(1).grant(c.tb, id, 100)
		}
		resume := c.stopApply(1)
		defer resume()
		if _, err := c.node(2).router.LeaseRevoke(c.ctx, &pb.LeaseRevokeRequest{ID: ids[0]}); err != nil {
			c.tb.Fatal(err)
		}
		revoked := blocks(c.tb, "the renewal", c.node(1).renewingLease(c.ctx, ids[0]))
		must(c.tb, c.node(1).renewingLease(c.ctx, ids[1]))
		resume()
		if resp := must(c.tb, revoked); resp.TTL != 0 {
			c.tb.Errorf("a revoked lease was renewed: %v", resp)
		}
	})
}

// Whichever step of a cross-shard revocation the owner's leader has yet to apply, it renews nothing.
func TestRenewalWaitsForACrossShardRevocation(t *testing.T) {
	for applied := range 2 {
		withBacklog(t, func(c *cluster) {
			id := c.leaseOf(shardA, 100, "a/k", "b/k")
			var runs calls
			c.setStall(func(node, shard uint64, at string) time.Duration {
				if node == 1 && shard == shardA && at == "apply" && runs.next() == applied+1 {
					return 2 * time.Second
				}
				return 0
			})
			revoked := meanwhile(func() (any, error) { return c.node(2).router.LeaseRevoke(c.ctx, &pb.LeaseRevokeRequest{ID: id}) })
			time.Sleep(500 * time.Millisecond)
			renewal := blocks(c.tb, "the renewal", c.node(1).renewingLease(c.ctx, id))
			must(c.tb, revoked)
			must(c.tb, renewal)
		})
	}
}

func TestRenewalWaitsForItsGrant(t *testing.T) {
	withBacklog(t, func(c *cluster) {
		id := c.leaseAt(shardA)
		resume := c.stopApply(1)
		defer resume()
		c.node(2).grant(c.tb, id, 100)
		renewal := blocks(c.tb, "the renewal", c.node(2).renewingLease(c.ctx, id))
		resume()
		if resp := must(c.tb, renewal); resp.TTL != 100 {
			c.tb.Errorf("a granted lease was not found: %v", resp)
		}
	})
}

func TestRenewalWaitsForAFreezeOrAnAuthChange(t *testing.T) {
	for want, propose := range map[error]func(context.Context, *shard.Data) (any, error){
		shard.ErrFrozen: func(ctx context.Context, d *shard.Data) (any, error) {
			return shard.WriteOne(ctx, d, nil, shard.KindFreeze, &reshardcmd.Step{Reshard: 1})
		},
		shard.ErrOutdated: func(ctx context.Context, d *shard.Data) (any, error) {
			return d.Raise(ctx, shard.AuthBarrier{Epoch: 1, Closed: true})
		},
	} {
		withBacklog(t, func(c *cluster) {
			id, d := c.leaseOf(shardA, 100), c.node(1).local.Get(shardA)
			resume := c.stopApply(1)
			defer resume()
			blocks(c.tb, "the command", meanwhile(func() (any, error) { return propose(c.ctx, d) }))
			renewal := blocks(c.tb, "the renewal", meanwhile(func() (int64, error) { return d.Renew(c.ctx, 0, id) }))
			resume()
			if _, err := renewal.wait(); !errors.Is(err, want) {
				c.tb.Errorf("got %v, want %v", err, want)
			}
		})
	}
}

// Root attaches a key that the user may not write, on the lease's shard or on another, and the user's gateway lags.
func TestRenewalSeesAForbiddenKey(t *testing.T) {
	for _, key := range []string{"a-root", "b/root"} {
		withBacklog(t, func(c *cluster) {
			one, three, id := c.node(1), c.node(3), c.leaseOf(shardA, 100)
			one.enableUsers(c.tb)
			root, u := one.as(c.tb, auth.Root), three.as(c.tb, "u")
			renewAfter := func(write func() (any, error)) error {
				resume := c.stopApply(3)
				defer resume()
				must(c.tb, meanwhile(write))
				renewal := three.renewingLease(u, id)
				time.Sleep(time.Second)
				resume()
				return failureOf(renewal.wait())
			}
			err := renewAfter(func() (any, error) {
				return direct.To(one.router).Put(root, &pb.PutRequest{Key: []byte(key), Lease: id})
			})
			if !errors.Is(err, auth.ErrPermissionDenied) {
				c.tb.Errorf("with %s: %v", key, err)
			}
			err = renewAfter(func() (any, error) {
				return direct.To(one.router).DeleteRange(root, &pb.DeleteRangeRequest{Key: []byte(key)})
			})
			if err != nil {
				c.tb.Errorf("after the deletion of %s: %v", key, err)
			}
		})
	}
}

func failureOf[T any](_ T, err error) error { return err }

func TestLockRenewalWaitsForTheDeletionOfItsEntry(t *testing.T) {
	withBacklog(t, func(c *cluster) {
		locks, g := c.node(3).holdLock(c.ctx)
		defer locks.Close()
		resume := c.stopApply(3)
		defer resume()
		if _, err := direct.To(c.node(1).router).DeleteRange(c.ctx, &pb.DeleteRangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")}); err != nil {
			c.tb.Fatal(err)
		}
		renewal := blocks(c.tb, "the renewal", meanwhile(func() (any, error) { return locks.Renew(c.ctx, "a/lock", "c", g.Token, 0) }))
		resume()
		if _, err := renewal.wait(); !errors.Is(err, lock.ErrNotHolder) {
			c.tb.Errorf("got %v, want ErrNotHolder", err)
		}
	})
}

// Neither an ordinary heartbeat response nor that of a ReadIndex confirms the leadership.
func TestCommitBoundNeedsItsOwnEcho(t *testing.T) {
	withBacklog(t, func(c *cluster) {
		bound := func() (uint64, error) { return c.node(1).replica(shardA).CommitBound(c.ctx) }
		end := c.drop(shardA, func(_ link, m *raftpb.Message) bool {
			return m.Type == raftpb.HeartbeatResp && m.Hint == 0 && m.HintHigh != 0
		})
		unconfirmed := blocks(c.tb, "the barrier", meanwhile(bound))
		end()
		if index := must(c.tb, unconfirmed); index < c.node(2).replica(shardA).Applied() {
			c.tb.Errorf("the bound %d is below a follower's applied index", index)
		}
	})
}

// A prepared transaction may already be committed on another shard.
func TestScopedBarrierFailsOnALockedKey(t *testing.T) {
	coordinated(t, func(c *cluster) {
		a := c.attempt(1)
		a.prepared(shardB)
		defer a.abort(shardB)
		d := a.leader(shardB)
		bound := must(c.tb, meanwhile(func() (uint64, error) { return d.CommitBound(c.ctx) }))
		for key, locked := range map[string]bool{"b/x": true, "b/y": false} {
			if err := d.AwaitScope(c.ctx, bound, &shard.Scope{Key: []byte(key)}); (err != nil) != locked {
				c.tb.Errorf("%s: %v", key, err)
			}
		}
	})
}

func (p *process) wantBatchRenewed(ctx context.Context, ids []int64, want ...int64) {
	tb := p.node.c.tb
	tb.Helper()
	ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	if got := p.router.LeaseRenewBatch(ctx, ids); !slices.Equal(got, want) {
		tb.Errorf("node %d renewed a batch for %v s, want %v", p.node.id, got, want)
	}
}

func TestBatchRenewsOnlyPlainLiveLeases(t *testing.T) {
	withBacklog(t, func(c *cluster) {
		p, live := c.node(2), c.leaseOn(shardA)
		p.grant(c.tb, live, 3)
		locks := p.locks()
		defer locks.Close()
		delayed, err := locks.Acquire(c.ctx, &lock.Request{Name: "a/lock", Client: "c", TTL: time.Minute, Delay: time.Second})
		if err != nil {
			c.tb.Fatal(err)
		}
		ids := []int64{c.leasesAt(shardA, 2)[1], live, delayed.Lease}
		for i := range uint64(10) {
			c.node(1+i%3).wantBatchRenewed(c.ctx, ids, 0, 3, 0)
			time.Sleep(500 * time.Millisecond)
		}
		p.wantBatchRenewed(c.ctx, []int64{live, c.leaseOn(shardB)})
		time.Sleep(2 * time.Second) // long enough for a checkpoint
		p.wantBatchRenewed(c.ctx, ids, 0, 0, 0)
		// The batch has left the checkpoint, which only a log entry clears.
		p.wantBatchRenewed(c.ctx, ids, 0, 0, 0)
		must(c.tb, p.renewingLease(c.ctx, live))
		p.wantBatchRenewed(c.ctx, ids, 0, 3, 0)
	})
}

func TestBatchOfRenewalsFollowsARevocation(t *testing.T) {
	withBacklog(t, func(c *cluster) {
		p, id := c.node(2), c.leaseOn(shardA)
		p.grant(c.tb, id, 100)
		resume := c.stopApply(1)
		defer resume()
		must(c.tb, meanwhile(func() (*pb.LeaseRevokeResponse, error) {
			return p.router.LeaseRevoke(c.ctx, &pb.LeaseRevokeRequest{ID: id})
		}))
		p.wantBatchRenewed(c.ctx, []int64{id})
		resume()
		p.wantBatchRenewed(c.ctx, []int64{id}, 0)
	})
}

func TestBatchOfRenewalsSkipsNoPermissions(t *testing.T) {
	laggingNodes(t, func(c *cluster, fresh, stale *process) {
		ids := []int64{c.leaseBeforeAuth(fresh, stale)}
		stale.wantBatchRenewed(c.ctx, ids)
		fresh.wantBatchRenewed(c.ctx, ids)
		fresh.wantNotRenewed(c.tb, ids[0])
	})
}
