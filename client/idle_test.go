package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
)

// leaseFor acquires and releases a lock, and returns the lease that it had.
func leaseFor(t *testing.T, c *Client, name string, opts ...Option) clientv3.LeaseID {
	t.Helper()
	g, err := c.Acquire(minuteContext(t), name, opts...)
	check(t, err)
	check(t, g.Release(t.Context()))
	return g.s.id
}

// warm returns an idle lease for a lock. A stall of the machine can cause a retry, after which a lease is closed.
func warm(t *testing.T, c *Client, name string) (id clientv3.LeaseID) {
	t.Helper()
	eventually(t, "a reused lease", func() bool {
		id = leaseFor(t, c, name)
		return leaseFor(t, c, name) == id
	})
	return id
}

func TestSessionReuse(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 1)
	connect := func(t *testing.T) (*Client, *observed) {
		t.Helper()
		etcd := dial(t, clientv3.Config{}, nodes...)
		c := New(etcd.Client)
		c.ttl = longTTL
		return c, etcd
	}
	exists := func(t *testing.T, etcd *observed, id clientv3.LeaseID) bool {
		t.Helper()
		resp, err := etcd.TimeToLive(t.Context(), id)
		check(t, err)
		return resp.TTL > 0
	}

	t.Run("takes two requests on each shard", func(t *testing.T) {
		c, etcd := connect(t)
		if warm(t, c, "a") == warm(t, c, "x") {
			t.Fatal("two shards share a lease")
		}
		eventually(t, "two requests per lock", func() bool {
			etcd.take()
			for _, name := range []string{"b", "y"} {
				check(t, c.Do(t.Context(), name, func(context.Context, fence.Token) error { return nil }, Permits(1, 2)))
			}
			return len(etcd.take("OpenSession", "Acquire", "Release", "Txn", "RenewSession", "LeaseRevoke", "CloseSession")) == 4
		})
	})

	t.Run("serves one lock at a time", func(t *testing.T) {
		c, _ := connect(t)
		id := warm(t, c, "a")
		first, err := c.Acquire(t.Context(), "a", Shared())
		check(t, err)
		if other := leaseFor(t, c, "a", Shared()); first.s.id != id || other == id {
			t.Errorf("the locks have the leases %x and %x after %x", first.s.id, other, id)
		}
		check(t, first.Release(t.Context()))
	})

	t.Run("an ended grant leaves its successor alone", func(t *testing.T) {
		c, etcd := connect(t)
		warm(t, c, "a")
		old, err := c.Acquire(t.Context(), "a")
		check(t, err)
		check(t, old.Release(t.Context()))
		next, err := c.Acquire(t.Context(), "a")
		check(t, err)
		check(t, errors.Join(old.Release(t.Context()), old.s.Close(t.Context()), c.Close(t.Context())))
		if resp, err := etcd.Get(t.Context(), next.Key()); err != nil || resp.Count != 1 || next.s.id != old.s.id {
			t.Errorf("the next lock has the entry %v, %v", resp, err)
		}
		check(t, next.Release(t.Context()))
	})

	t.Run("keeps the lease after a refusal", func(t *testing.T) {
		c, _ := connect(t)
		held, err := c.Acquire(t.Context(), "busy")
		check(t, err)
		id := warm(t, c, "a")
		_, err = c.TryAcquire(t.Context(), "busy")
		wantError(t, err, ErrNotAcquired)
		if got := leaseFor(t, c, "a"); got != id {
			t.Errorf("the lease is %x, and was %x", got, id)
		}
		check(t, held.Release(t.Context()))
	})

	t.Run("replaces a revoked lease", func(t *testing.T) {
		c, etcd := connect(t)
		id := warm(t, c, "a")
		_, err := etcd.Revoke(t.Context(), id)
		check(t, err)
		if leaseFor(t, c, "a") == id {
			t.Error("a revoked lease has served a lock")
		}
	})

	t.Run("closes a lease with a stray entry", func(t *testing.T) {
		c, etcd := connect(t)
		id := warm(t, c, "a")
		_, err := latchkeyv1.NewLocksClient(etcd.ActiveConnection()).Acquire(t.Context(), &latchkeyv1.AcquireRequest{
			LockKey: "a", SessionId: int64(id), RequestId: "late", SoleLock: true,
		})
		check(t, err)
		if fallback := leaseFor(t, c, "a"); exists(t, etcd, id) || exists(t, etcd, fallback) {
			t.Error("the lease with the stray entry, or the one without sole_lock, still exists")
		}
	})

	t.Run("closes the lease after a minimum, a loss or a long TTL", func(t *testing.T) {
		c, etcd := connect(t)
		warm(t, c, "c")
		taken, err := c.Acquire(t.Context(), "c")
		check(t, err)
		_, err = etcd.Delete(t.Context(), taken.Key())
		check(t, err)
		<-taken.Context().Done()
		check(t, taken.Release(t.Context()))
		closed := []clientv3.LeaseID{taken.s.id, leaseFor(t, c, "d", HoldAtLeast(time.Second)), leaseFor(t, c, "e", TTL(time.Hour))}
		if slices.ContainsFunc(closed, func(id clientv3.LeaseID) bool { return exists(t, etcd, id) }) {
			t.Errorf("one of the leases %x exists", closed)
		}
	})

	t.Run("reports a loss that only the release finds", func(t *testing.T) {
		c, etcd := connect(t)
		removals := map[string]func(entry *mvccpb.KeyValue) error{
			"force-release": func(entry *mvccpb.KeyValue) error {
				_, err := etcd.Delete(t.Context(), string(entry.Key))
				return err
			},
			"revocation": func(entry *mvccpb.KeyValue) error {
				_, err := etcd.Revoke(t.Context(), clientv3.LeaseID(entry.Lease))
				return err
			},
		}
		for name, remove := range removals {
			// After a stall of the machine, the client closes the session without a check.
			eventually(t, "ErrTaken after a "+name, func() bool {
				warm(t, c, "f")
				return errors.Is(c.Do(t.Context(), "f", func(ctx context.Context, _ fence.Token) error {
					resp, err := etcd.Get(ctx, "f/", clientv3.WithPrefix())
					check(t, err)
					return remove(resp.Kvs[0])
				}, As("worker")), ErrTaken)
			})
		}
	})

	t.Run("gives the holder the whole TTL", func(t *testing.T) {
		c, _ := connect(t)
		warm(t, c, "a")
		aged, _ := c.idle.take("a", longTTL, c.clock())
		aged.renewed -= longTTL / 3
		c.idle.put(aged, c.clock())
		g, err := c.Acquire(t.Context(), "a")
		check(t, err)
		if left := g.s.Left(); g.s.id != aged.id || left < longTTL*4/5 {
			t.Errorf("the holder has %v", left)
		}
		check(t, g.Release(t.Context()))
	})
}

func TestIdleLeasesAreFreshAndBounded(t *testing.T) {
	const ttl = 10 * time.Second
	var p idleLeases
	put := func(start, end string, now time.Duration) {
		p.put(sessionLease{ttl: ttl, renewed: now, kind: &sessionKind{leaderhint.Span{Start: start, End: end}, ttl}}, now)
	}
	takes := func(name string, ttl, now time.Duration) bool {
		_, found := p.take(name, ttl, now)
		return found
	}
	put("g", "n", 0)
	if takes("a", ttl, 0) || takes("h", 2*ttl, 0) || !takes("h", ttl, 3*time.Second) || takes("h", ttl, 0) {
		t.Error("a lease must serve once, and only its span and TTL")
	}
	put("g", "n", 0)
	if takes("h", ttl, 4*time.Second) || p.count != 0 {
		t.Error("an old lease must be dropped")
	}
	for i := range 2 * maxIdleKinds {
		put(fmt.Sprint(i), "", 0)
	}
	if p.count != maxIdleKinds {
		t.Errorf("%d kinds are kept", p.count)
	}
	for range maxIdle + 1 {
		put("new", "", ttl)
	}
	if p.count != maxIdle || len(p.stacks) != 1 {
		t.Errorf("%d leases of %d kinds are kept", p.count, len(p.stacks))
	}
}
