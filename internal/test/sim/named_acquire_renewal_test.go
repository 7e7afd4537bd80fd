package sim

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/shard"
)

// These tests are about acquires whose own entry confirms their session's renewal.

// sessionTTL is in seconds. A leader checkpoints such a session after half that time.
const sessionTTL = 4

// renewingCommand returns the command of a try-lock that asks for a renewal.
func renewingCommand(name string, session int64) *lockcmd.Command {
	key := fmt.Appendf(nil, "%s/%x", name, session)
	return &lockcmd.Command{Key: key, Check: &lockcmd.Check{Required: true}, Ops: []*lockcmd.Op{{Key: key, Lease: session}}, Renew: true}
}

func writeOf(c *lockcmd.Command) *router.Write {
	payload, err := raft.EncodeRequest(c)
	return &router.Write{Request: c, Payload: payload, Err: err}
}

// sessionOnA grants a session on shard A.
func (c *cluster) sessionOnA() int64 {
	id := c.leaseOn(shardA)
	c.node(1).grant(c.tb, id, sessionTTL)
	return id
}

// proposing makes one attempt at a command on node 1, without a gateway's checks.
func (c *cluster) proposing(g *shard.Precondition, command *lockcmd.Command) *later[*lockcmd.Result] {
	return meanwhile(func() (*lockcmd.Result, error) {
		got, err := shard.WriteOne(c.ctx, c.node(1).shards()[shardA], g, shard.KindLock, command)
		result, _ := got.(*lockcmd.Result)
		return result, err
	})
}

// restartsTimer reports whether fn renews a lease of shard A, which node 1 must lead.
func (c *cluster) restartsTimer(id int64, fn func()) bool {
	c.tb.Helper()
	remaining := func() time.Duration {
		d := c.node(1).shards()[shardA]
		life, ok, err := d.TimeToLive(c.ctx, shard.AuthEpoch(d.AuthBarrier().Epoch), id, false)
		if !ok {
			c.tb.Fatalf("lease %d is missing: %v", id, err)
		}
		return life.Remaining
	}
	time.Sleep(300 * time.Millisecond)
	before := remaining()
	fn()
	return remaining() > before
}

// acquireOn acquires a free lock on a session, and checks the life that the grant reports.
func (p *process) acquireOn(name string, session int64) {
	c, locks, began := p.node.c, p.locks(), time.Now()
	c.tb.Helper()
	defer locks.Close()
	g, err := locks.Acquire(c.ctx, &lock.Request{Name: name, Session: session, Wait: time.Second})
	if err != nil || g.TTL != sessionTTL*time.Second || int64(g.Expires) < began.Add(g.TTL).UnixMilli() {
		c.tb.Errorf("acquire of %s: %+v, %v", name, g, err)
	}
}

// Node 1 leads the shard, node 2 follows, and node 6 has no replica.
func TestAcquireRenewsWithoutAnotherCall(t *testing.T) {
	gateway(t, func(c *cluster, _ *process) {
		id := c.sessionOnA()
		for _, node := range []uint64{1, 2, 6} {
			var extra calls
			c.setInterfere(func(k call) interference {
				if k.from == node && (strings.Contains(k.name, "Renew") || k.shard == shardA && (k.name == "Confirm" || k.name == "CommitBound")) {
					extra.next()
				}
				return interference{}
			})
			if !c.restartsTimer(id, func() { c.at(node).acquireOn(fmt.Sprint("a", node), id) }) || extra.made() > 0 {
				c.tb.Errorf("node %d did not renew by its command: %d renewal calls and barriers", node, extra.made())
			}
			if !c.restartsTimer(id, func() { c.at(node).acquireOn(fmt.Sprint("b", node), id) }) || node != 1 && extra.made() == 0 {
				c.tb.Errorf("node %d did not renew the session of another shard by a call", node)
			}
		}
	})
}

func TestAcquireRenewsOnlyForAFreeLock(t *testing.T) {
	inBothModes(t, bubble, func(c *cluster, mode router.Mode) {
		id, other := c.sessionOnA(), c.leasesAt(shardA, 2)[1]
		c.node(1).grant(c.tb, other, 3600)
		must(c.tb, c.proposing(nil, renewingCommand("a/busy", other)))
		for node := uint64(1); node <= 2; node++ {
			for name, ttl := range map[string]int64{"a/busy": 0, fmt.Sprint("a/free", node): sessionTTL} {
				w := writeOf(renewingCommand(name, id))
				renewed := c.restartsTimer(id, func() { _ = c.node(node).write(c.ctx, mode, w) })
				if result, ok := w.Result.(*lockcmd.Result); !ok || result.RenewedTTL != ttl || renewed != (ttl > 0) {
					c.tb.Errorf("%s at node %d: renewed %v: %+v, %v", name, node, renewed, result, w.Err)
				}
			}
		}
	})
}

// The leader of the term in between may have logged a checkpoint, without knowing of the renewal.
func TestAcquireRenewsOnlyInItsTerm(t *testing.T) {
	bubble(t, func(c *cluster) {
		command := renewingCommand("a", c.sessionOnA())
		reached, resume := c.stallOnce(1, shardA, "renewed")
		defer resume()
		first := c.proposing(nil, command)
		<-reached
		c.place(shardA, c.nodes[1])
		c.place(shardA, c.nodes[0])
		resume()
		if result, err := first.wait(); !errors.Is(err, raft.ErrNotLeader) || command.Renewed != 0 {
			c.tb.Errorf("%v: %+v, %v", command, result, err)
		}
	})
}

func TestAcquireRenewsNothingForAnEarlierTerm(t *testing.T) {
	bubble(t, func(c *cluster) {
		sent := shard.Command{Term: c.node(1).replica(shardA).Serving(), Kind: shard.KindLock}
		c.place(shardA, c.nodes[1])
		sent.Request = writeOf(renewingCommand("a", c.sessionOnA())).Payload
		if err := c.node(2).shards()[shardA].Write(c.ctx, []shard.Command{sent}, shard.MayWait)[0].Err; !errors.Is(err, raft.ErrNotLeader) {
			c.tb.Errorf("a command that its gateway has given up: %v", err)
		}
	})
}

// Only an ordinary renewal clears a checkpoint, from which the next leader would start.
func TestAcquireRenewsACheckpointedSessionByACall(t *testing.T) {
	bubble(t, func(c *cluster) {
		id := c.sessionOnA()
		time.Sleep(3 * time.Second)
		stamped := renewingCommand("a/stamped", id)
		stamped.Renewed = c.node(1).shards()[shardA].Leases()[0].Incarnation
		for _, command := range []*lockcmd.Command{renewingCommand("a/plain", id), stamped} {
			if result := must(c.tb, c.proposing(nil, command)); result.RenewedTTL != 0 {
				c.tb.Errorf("%s confirms a renewal", command.Key)
			}
		}
		c.node(2).acquireOn("a/lock", id)
		c.place(shardA, c.nodes[1])
		time.Sleep(3 * time.Second)
		if must(c.tb, c.node(2).renewing(id)).TTL == 0 {
			c.tb.Error("the session has ended early")
		}
	})
}

func TestAcquireRenewsButIsOvertaken(t *testing.T) {
	for name, overtake := range map[string]func(*cluster, int64){
		"regrant": func(c *cluster, id int64) {
			c.node(1).revoke(c.tb, id)
			c.node(1).grant(c.tb, id, 60)
		},
		"duplicate": func(c *cluster, id int64) { c.node(1).acquireOn("a", id) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(c *cluster) {
				id := c.sessionOnA()
				reached, resume := c.stallOnce(1, shardA, "renewed")
				defer resume()
				late := c.proposing(nil, renewingCommand("a", id))
				<-reached
				overtake(c, id)
				resume()
				if result := must(c.tb, late); result.RenewedTTL != 0 {
					c.tb.Errorf("the command confirms a renewal: %+v", result)
				}
			})
		})
	}
}

// The shard is unordered, so the gateway does not check the lease's keys.
func TestAcquireRenewsOnlyWithPermission(t *testing.T) {
	bubbleOf(t, options{seed: testenv.Seed(t), snapshotEntries: never}, func(c *cluster) {
		p := c.node(1)
		p.grant(c.tb, 1, 60)
		p.grant(c.tb, 2, 60)
		p.hang(c.tb, 1, "secret")
		p.enableUsers(c.tb)
		u := p.as(c.tb, "u")
		for id, permitted := range map[int64]bool{1: false, 2: true} {
			w := writeOf(renewingCommand(fmt.Sprint("a/", id), id))
			if renewed := c.restartsTimer(id, func() { _ = p.write(u, router.Single, w) }); renewed != permitted || turnedAway(w.Err) == permitted {
				c.tb.Errorf("lease %d: renewed %v, %v", id, renewed, w.Err)
			}
		}
		for name, g := range map[string]*shard.Precondition{"no guard": nil, "old epoch": {Epoch: p.shards()[shardA].AuthBarrier().Epoch - 1}} {
			if c.restartsTimer(1, func() { _, _ = c.proposing(g, renewingCommand("a/lock", 1)).wait() }) {
				c.tb.Errorf("%s: the lease was renewed", name)
			}
		}
	})
}

func TestAcquireRenewsTheLockDelayOfItsSession(t *testing.T) {
	bubble(t, func(c *cluster) {
		locks := c.node(2).locks()
		defer locks.Close()
		g, err := locks.Acquire(c.ctx, &lock.Request{Name: "a/first", TTL: sessionTTL * time.Second, Delay: time.Minute})
		if err != nil {
			c.tb.Fatal(err)
		}
		delay, _ := keys.DelayLease(g.Lease)
		if !c.restartsTimer(delay, func() { c.node(2).acquireOn("a/second", g.Lease) }) {
			c.tb.Error("the lock-delay lease was not renewed")
		}
	})
}

func TestAcquireRenewsNothingOnAFrozenShard(t *testing.T) {
	resharding(t, func(c *cluster) {
		id := c.sessionOnA()
		if c.restartsTimer(id, func() {
			c.step(shardA, shard.KindFreeze, 1000)
			if _, err := c.proposing(nil, renewingCommand("a", id)).wait(); !errors.Is(err, shard.ErrFrozen) {
				c.tb.Errorf("a command on a frozen shard: %v", err)
			}
			c.step(shardA, shard.KindThaw, 1000)
		}) {
			c.tb.Error("the lease was renewed")
		}
	})
}
