//go:build integration

package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
)

// The short minimum must end by itself without the node that started it. The long one outlasts the test.
func TestMinimumHoldSurvivesFaults(t *testing.T) {
	t.Parallel()
	const short = 25 * time.Second
	u := &lockUsers{cluster: layNodes(t, 1, nil, faults.Options{Nodes: 3})}
	u.must(u.Start(u.bound()))
	acquire := func(r *latchkeyv1.AcquireRequest) (resp *latchkeyv1.AcquireResponse) {
		r.RequestId, r.LeaseTimeMs = "1", longLease
		u.until("acquire "+r.LockKey, func(ctx context.Context) (err error) {
			resp, err = u.locks().Acquire(ctx, r)
			return err
		})
		return resp
	}
	hold := func(name string, minimum int64) int64 {
		g := acquire(&latchkeyv1.AcquireRequest{LockKey: name, ClientId: "holder", HoldAtLeastMs: minimum}).Grants[0]
		_, err := u.locks().Release(u.bound(), &latchkeyv1.ReleaseRequest{LockKey: name, ClientId: "holder", FencingToken: g.FencingToken})
		u.must(err)
		return g.FencingToken
	}
	began := time.Now()
	hold("short", short.Milliseconds())

	// A split separates this entry from its hold key before the minimum starts.
	acquire(&latchkeyv1.AcquireRequest{LockKey: "long", ClientId: "holder", HoldAtLeastMs: longLease, DeferMinimum: true})
	stored, err := u.next().Get(u.bound(), "long/", clientv3.WithPrefix())
	u.must(err)
	u.commit(func() (*latchkeyv1.ListShardsResponse, error) {
		return faults.Split(u.bound(), u.next(), stored.Kvs[1].Key, []byte("m"))
	})
	token := hold("long", longLease)
	wantHeld := func(after string) {
		if resp := acquire(&latchkeyv1.AcquireRequest{LockKey: "long"}); !resp.MinimumHold || resp.DelayedToken != token || resp.DelayedMs < longLease/2 {
			t.Fatalf("after a %s, a rival got %v", after, resp)
		}
	}
	wantHeld("split")
	leader := u.Nodes[u.leader()]
	u.must(leader.Kill())
	wantHeld("failover")
	u.must(leader.Launch())
	for _, n := range u.Nodes {
		u.must(n.Kill())
	}
	u.must(u.Start(u.bound()))
	wantHeld("restart")
	u.until("the short minimum ends", func(context.Context) error {
		if resp := acquire(&latchkeyv1.AcquireRequest{LockKey: "short", ClientId: "rival"}); !resp.Acquired {
			return fmt.Errorf("the rival got %v", resp)
		}
		return nil
	})
	if took := time.Since(began); took < short {
		t.Errorf("the minimum ended after %v", took)
	}

	file := u.saveBackup(u.clients[0])
	for _, n := range u.Nodes {
		u.must(n.Lose())
		u.must(n.Restore(u.bound(), file))
	}
	u.must(u.Start(u.bound()))
	wantHeld("restore")
	u.until("force-release", func(ctx context.Context) error {
		_, err := u.locks().ForceRelease(ctx, &latchkeyv1.ForceReleaseRequest{LockKey: "long", FencingToken: token})
		return err
	})
	if resp := acquire(&latchkeyv1.AcquireRequest{LockKey: "long", ClientId: "rival"}); !resp.Acquired {
		t.Errorf("after a force-release, a rival got %v", resp)
	}
}
