//go:build integration

package sim

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/shard"
)

// oneShard runs a test on a single data shard, whose commands wait in one queue.
func oneShard(t *testing.T, fn func(c *cluster)) {
	t.Helper()
	bubbleOf(t, options{seed: testenv.Seed(t), snapshotEntries: never}, fn)
}

func TestPendingKeepalivePostponesExpiry(t *testing.T) {
	oneShard(t, func(c *cluster) {
		one := c.node(1)
		id, delay := c.pairAt(shardA)
		for _, lease := range []int64{id, delay, -7} {
			one.grant(c.tb, lease, 2)
		}
		one.member.Budgets.Keepalives.Stream(budget.Client{}).Begin(id)
		for _, want := range []int{2, 0} { // a keepalive that is never served cannot keep a lease for ever
			time.Sleep(4 * time.Second)
			if left := one.local.Get(shardA).Leases(); len(left) != want {
				c.tb.Errorf("got the leases %v, want %d", left, want)
			}
		}
	})
}

// A write passes the queued writes of a client that has thousands in flight, and none is refused.
func TestWritesTakeTurns(t *testing.T) {
	oneShard(t, func(c *cluster) {
		one := c.node(1)
		resume := c.stopApply(1)
		defer resume()
		flood := make([]*later[*pb.PutResponse], 6000)
		for i := range flood {
			flood[i] = one.putting(budget.WithClient(c.ctx, budget.Client{Conn: "neighbour"}), fmt.Sprint("n/", i), "")
		}
		synctest.Wait()
		victim := one.putting(budget.WithClient(c.ctx, budget.Client{Conn: "victim"}), "v", "")
		synctest.Wait()
		resume()
		if rev := must(c.tb, victim).Header.Revision; rev > one.member.Budgets.Limits.Writes {
			c.tb.Errorf("the victim's write got revision %d", rev)
		}
		for _, put := range flood {
			must(c.tb, put)
		}
	})
}

// In a queue full of ordinary commands releases have room, and in one full of releases the server's commands have.
func TestReleasesFindRoomInAFullQueue(t *testing.T) {
	oneShard(t, func(c *cluster) {
		id, d := c.leaseOf(shardA, 100), c.node(1).local.Get(shardA)
		resume := c.stopApply(1)
		defer resume()
		for range 2 { // the batches in flight
			blocks(c.tb, "the put", c.node(1).putting(c.ctx, "k", ""))
		}
		fill := func(p raft.Priority) {
			for err := error(nil); err == nil; {
				err = d.Replica().SubmitLater(raft.Proposal{Kind: raft.Kind(shard.KindPut), Payload: []byte("\n\x01k"), Priority: p}, nil, func(any, error) {})
			}
			synctest.Wait()
		}
		fill(raft.Ordinary)
		bounded, cancel := context.WithTimeout(c.ctx, time.Second)
		defer cancel()
		if _, err := shard.WriteOne(bounded, d, nil, shard.KindPut, &pb.PutRequest{Key: []byte("k")}); !errors.Is(err, raft.ErrTooManyRequests) {
			c.tb.Fatalf("the queue is not full: %v", err)
		}
		admitted := []*later[any]{
			meanwhile(func() (any, error) {
				return shard.WriteOne(c.ctx, d, nil, shard.KindDeleteRange, &pb.DeleteRangeRequest{Key: []byte("k")})
			}),
			meanwhile(func() (any, error) {
				return shard.WriteOne(c.ctx, d, nil, shard.KindLeaseRevoke, &pb.LeaseRevokeRequest{ID: id})
			}),
		}
		synctest.Wait()
		fill(raft.Release)
		admitted = append(admitted, meanwhile(func() (any, error) { return d.Raise(c.ctx, shard.AuthBarrier{}) }))
		retried := c.node(2).putting(c.ctx, "k", "")
		time.Sleep(100 * time.Millisecond)
		resume()
		for _, call := range admitted {
			must(c.tb, call)
		}
		must(c.tb, retried)
	})
}
