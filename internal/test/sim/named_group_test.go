package sim

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/router"
)

// enqueue returns the write that creates a key on a lease.
func enqueue(key string, lease int64) *router.Write {
	c := &lockcmd.Command{Key: []byte(key), Ops: []*lockcmd.Op{{Key: []byte(key), Lease: lease}}}
	payload, err := raft.EncodeRequest(c)
	return &router.Write{Request: c, Payload: payload, Err: err}
}

// write returns the error of the first write of a batch.
func (p *process) write(ctx context.Context, mode router.Mode, writes ...*router.Write) error {
	p.router.Write(ctx, router.Batch{Writes: writes, Mode: mode, Waiting: func() {}})
	return writes[0].Err
}

func inBothModes(t *testing.T, start func(*testing.T, func(*cluster)), test func(*cluster, router.Mode)) {
	t.Helper()
	for name, mode := range map[string]router.Mode{"single": router.Single, "grouped": router.Grouped} {
		t.Run(name, func(t *testing.T) { start(t, func(c *cluster) { test(c, mode) }) })
	}
}

func TestCommandForSeveralShardsIsNotProposed(t *testing.T) {
	inBothModes(t, bubble, func(c *cluster, mode router.Mode) {
		command := &lockcmd.Command{Key: []byte("a/1"), Ops: []*lockcmd.Op{{Key: []byte("b/1")}}}
		w := &router.Write{Request: command}
		w.Payload, _ = raft.EncodeRequest(command)
		err := c.node(3).write(c.tb.Context(), mode, w)
		if result, _ := w.Result.(*lockcmd.Result); !errors.Is(err, mode.MayWait(router.ForShard)) || err == nil && result.Status != lockcmd.Unsupported {
			c.tb.Errorf("got %v, %v", result, err)
		}
	})
}

// Apply would reject the command too, so the test looks at the log.
func TestCommandForALockedKeyIsNotProposed(t *testing.T) {
	inBothModes(t, coordinated, func(c *cluster, mode router.Mode) {
		t, leader := c.tb, c.node(3)
		c.delayStep(shardA, 2, 200*time.Millisecond)
		txn := c.node(1).txn(t.Context(), putBoth("1", absent("b/x")))
		time.Sleep(50 * time.Millisecond)
		before := leader.replica(shardB).Applied()
		written := meanwhile(func() (struct{}, error) { return struct{}{}, leader.write(t.Context(), mode, enqueue("b/x", 0)) })
		time.Sleep(50 * time.Millisecond)
		if added := leader.replica(shardB).Applied() - before; added > 0 {
			t.Errorf("%d entries while the key was locked", added)
		}
		if _, err := written.wait(); !errors.Is(err, mode.MayWait(router.ForRetry)) {
			t.Errorf("the command: %v", err)
		}
		if _, err := txn.wait(); err != nil {
			t.Error(err)
		}
	})
}

// The gateway has not applied the registration of a lease, or its forbidden key.
func TestGroupChecksEachLeaseAfterReadBarriers(t *testing.T) {
	for name, behind := range map[string]uint64{"owner": shardC, "key": shardB} {
		for lag, want := range map[time.Duration]error{
			20 * time.Millisecond: auth.ErrPermissionDenied,
			time.Second:           router.ForLease,
		} {
			t.Run(fmt.Sprint(name, "/", lag, "/grouped"), func(t *testing.T) {
				bubble(t, func(c *cluster) {
					t, one, three := c.tb, c.node(1), c.node(3)
					tainted, clean := c.leaseAt(shardC), c.leaseAt(shardA)
					one.grant(t, tainted, 100)
					one.grant(t, clean, 100)
					if err := three.attach(t, "a/0", tainted); err != nil {
						t.Fatal(err)
					}
					one.enableUsers(t)
					u, root := three.as(t, "u"), one.as(t, auth.Root)
					heal := c.lag(behind, 3)
					if _, err := direct.To(one.router).Put(root, &pb.PutRequest{Key: []byte("b/secret"), Lease: tainted}); err != nil {
						t.Fatal(err)
					}
					time.AfterFunc(lag, heal)
					renewed := meanwhile(func() ([]int64, error) { return three.router.LeaseRenewBatch(u, []int64{tainted}), nil })
					w, began := []*router.Write{enqueue("a/1", tainted), enqueue("a/2", clean), enqueue("a/3", 0)}, time.Now()
					three.write(u, router.Grouped, w...)
					if took := time.Since(began); !errors.Is(w[0].Err, want) || w[1].Err != nil || w[2].Err != nil || took > time.Second/2 {
						t.Errorf("got %v, %v and %v after %v", w[0].Err, w[1].Err, w[2].Err, took)
					}
					if ttls, _ := renewed.wait(); ttls != nil {
						t.Errorf("a lease with a forbidden key was renewed: %v", ttls)
					}
					three.wantBatchRenewed(u, []int64{clean}, 100)
				})
			})
		}
	}
}

func TestSlowShardOfALeaseDelaysOtherCallsOnce(t *testing.T) {
	bubble(t, func(c *cluster) {
		t, one, three, slow := c.tb, c.node(1), c.node(3), c.leaseAt(shardC)
		one.grant(t, slow, 100)
		if err := three.attach(t, "a/0", slow); err != nil {
			t.Fatal(err)
		}
		one.enableUsers(t)
		u, root, store := three.as(t, "u"), one.as(t, auth.Root), three.router
		time.AfterFunc(time.Second, c.lag(shardC, 3))
		if _, err := direct.To(one.router).Put(root, &pb.PutRequest{Key: []byte("c/x")}); err != nil {
			t.Fatal(err)
		}
		const prompt = 40 * time.Millisecond
		for i := range 2 {
			ctx, cancel := context.WithTimeout(u, prompt)
			if ttls := store.LeaseRenewBatch(ctx, []int64{slow}); ttls != nil || (ctx.Err() != nil) != (i == 0) {
				t.Errorf("renewals %d: %v, %v", i, ttls, ctx.Err())
			}
			cancel()
		}
		for i, quota := range []router.Quota{router.BeyondQuota, router.WithinQuota, router.WithinQuota} {
			w, began := []*router.Write{enqueue("a/1", slow), enqueue("a/2", 0)}, time.Now()
			store.Write(u, router.Batch{Writes: w, Quota: quota, Mode: router.Grouped, Waiting: func() {}})
			if took := time.Since(began); !errors.Is(w[0].Err, router.ForLease) || w[1].Err != nil || (took > prompt) != (i == 1) {
				t.Errorf("group %d: %v and %v after %v", i, w[0].Err, w[1].Err, took)
			}
		}
		if err := three.write(u, router.Grouped, enqueue("a/3", slow), enqueue("a/4", slow)); err != nil {
			t.Errorf("a group of one session did not wait: %v", err)
		}
	})
}

func TestRevokedPermissionStopsACommand(t *testing.T) {
	inBothModes(t, bubble, func(c *cluster, mode router.Mode) {
		t, one, three := c.tb, c.node(1), c.node(3)
		one.enableUsers(t)
		u := three.as(t, "u")
		if err := three.write(u, mode, enqueue("a/1", 0)); err != nil {
			t.Fatal(err)
		}
		c.forget(3)()
		one.change(t, &pb.InternalRaftRequest{AuthUserRevokeRole: &pb.AuthUserRevokeRoleRequest{Name: "u", Role: "r"}})
		if err := three.write(u, mode, enqueue("a/2", 0)); !errors.Is(err, router.ErrOutdated) {
			t.Errorf("got %v", err)
		}
	})
}
