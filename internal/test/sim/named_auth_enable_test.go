package sim

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/router"
)

// These tests are about a node that has not yet learned that auth was enabled.

// enableAuth creates root and enables auth, without waiting for other nodes.
func (p *process) enableAuth(tb testing.TB) {
	tb.Helper()
	p.change(tb,
		&pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: auth.Root}},
		&pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: auth.Root, Role: auth.Root}},
		&pb.InternalRaftRequest{AuthEnable: &pb.AuthEnableRequest{}},
	)
}

// laggingNodes runs a test for each way from a node to the leader of shard B. Node fresh is up to date.
func laggingNodes(t *testing.T, fn func(c *cluster, fresh, stale *process)) {
	t.Helper()
	t.Run("follower", func(t *testing.T) {
		bubble(t, func(c *cluster) {
			for _, id := range []uint64{1, shardA, shardB, shardC, shardD} {
				c.lead(id, 1)
			}
			fn(c, c.node(1), c.node(3))
		})
	})
	t.Run("gateway", func(t *testing.T) {
		gateway(t, func(c *cluster, _ *process) { fn(c, c.at(4), c.at(2)) })
	})
	t.Run("gateway through a follower", func(t *testing.T) {
		gateway(t, func(c *cluster, gate *process) {
			c.lead(shardA, 2)
			c.onlyThrough(6)
			fn(c, c.at(4), gate)
		})
	})
}

// leaseBeforeAuth grants a lease of 100 s with the key b/k. Three seconds later it enables auth, of which the stale
// node hears nothing.
func (c *cluster) leaseBeforeAuth(fresh, stale *process) int64 {
	c.tb.Helper()
	id := c.leaseOn(shardB)
	fresh.grant(c.tb, id, 100)
	if err := fresh.attach(c.tb, "b/k", id); err != nil {
		c.tb.Fatal(err)
	}
	time.Sleep(3 * time.Second)
	c.forget(stale.node.id)
	fresh.enableAuth(c.tb)
	return id
}

func (p *process) wantNotRenewed(tb testing.TB, id int64) {
	tb.Helper()
	life, err := p.router.LeaseTimeToLive(p.as(tb, auth.Root), &pb.LeaseTimeToLiveRequest{ID: id})
	if err != nil || life.TTL > 97 {
		tb.Errorf("the lease was renewed: %v, %v", life, err)
	}
}

func TestLaggingNodeServesNoAnonymousLeaseCall(t *testing.T) {
	calls := map[string]func(ctx context.Context, r *router.Router, id int64) error{
		"renew": func(ctx context.Context, r *router.Router, id int64) error {
			_, err := r.LeaseRenew(ctx, id, nil)
			return err
		},
		"keys": func(ctx context.Context, r *router.Router, id int64) error {
			_, err := r.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: true})
			return err
		},
		"time to live": func(ctx context.Context, r *router.Router, id int64) error {
			_, err := r.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id})
			return err
		},
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			laggingNodes(t, func(c *cluster, fresh, stale *process) {
				id := c.leaseBeforeAuth(fresh, stale)
				if err := call(c.tb.Context(), stale.router, id); !errors.Is(err, router.ErrOutdated) {
					c.tb.Errorf("an anonymous call: %v", err)
				}
				fresh.wantNotRenewed(c.tb, id)
			})
		})
	}
}

func TestLaggingNodeRenewsNoLeaseAhead(t *testing.T) {
	laggingNodes(t, func(c *cluster, fresh, stale *process) {
		id := c.leaseBeforeAuth(fresh, stale)
		for _, key := range []string{"a/k", "b/k"} {
			if ttl, _, err := stale.router.LeaseRenewAhead(c.tb.Context(), id, []byte(key)); ttl != 0 {
				c.tb.Errorf("an anonymous renewal for %s: %d, %v", key, ttl, err)
			}
		}
		fresh.wantNotRenewed(c.tb, id)
	})
}

func TestLaggingNodeCannotProveAuthDisabled(t *testing.T) {
	laggingNodes(t, func(c *cluster, fresh, stale *process) {
		ctx := c.tb.Context()
		users, err := stale.router.Users(ctx)
		if err != nil {
			c.tb.Fatal(err)
		}
		if proved, err := stale.router.ConfirmAuthDisabled(ctx, users); !proved || err != nil {
			c.tb.Errorf("with auth disabled: %v, %v", proved, err)
		}
		learn := c.forget(stale.node.id)
		fresh.enableAuth(c.tb)
		began := time.Now()
		if proved, err := stale.router.ConfirmAuthDisabled(ctx, users); proved || err != nil || time.Since(began) > 2*stale.election() {
			c.tb.Errorf("while the node gets no entries: %v, %v after %v", proved, err, time.Since(began))
		}
		learn()
		if _, err := stale.router.ConfirmAuthDisabled(ctx, users); !errors.Is(err, router.ErrOutdated) {
			c.tb.Errorf("when it can catch up: %v", err)
		}
	})
}
