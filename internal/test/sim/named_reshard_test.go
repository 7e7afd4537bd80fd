package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/placement/control"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/shard"
)

// The first split starts the oracle above the only shard's revision and keeps its history and compaction. A
// merge leads back to one shard.
func TestFirstSplitAndMergeBack(t *testing.T) {
	bubbleOf(t, options{seed: testenv.Seed(t), snapshotEntries: never}, func(c *cluster) {
		t, p := c.tb, c.node(2)
		gone := p.put(t, "a", "0")
		old := p.put(t, "a", "1")
		p.compact(t, old)
		last := p.put(t, "x", "1")
		for _, o := range []func() operation{func() operation { return p.splitting("m") }, func() operation { return p.merging("m") }} {
			o().commits()
			rev := c.node(3).put(t, "a", "2")
			if rev <= last {
				t.Errorf("revision %d follows %d", rev, last)
			}
			last = rev
			resp, err := p.router.Range(t.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: old})
			if err != nil || len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != "1" {
				t.Errorf("at revision %d: %v, %v", old, resp, err)
			}
			if resp, err := p.router.Range(t.Context(), &pb.RangeRequest{Key: []byte("a"), Revision: gone}); err == nil {
				t.Errorf("a compacted revision is read: %v", resp)
			}
		}
		c.awaitTidy()
		if n := len(p.shards()); n != 1 {
			t.Errorf("%d shards", n)
		}
	})
}

func TestBadReshardsChangeNothing(t *testing.T) {
	resharding(t, func(c *cluster) {
		p := c.node(1)
		p.splitting("b").ends(shardmap.ErrIsSplit)
		p.splitting("x", "x").ends(shardmap.ErrBadKey)
		p.merging("x").ends(shardmap.ErrNoSplit)
		c.diskFull.Store(true)
		c.splitB().ends(control.ErrNoRoom)
		c.diskFull.Store(false)
		if next := p.cluster.State().Cluster.NextShard; next != firstTarget {
			c.tb.Errorf("shards were created up to %d", next)
		}
		o, resume := c.holdAt("copied keys", c.splitB)
		p.merging("c").ends(control.ErrBusy)
		c.node(2).merging("c").ends(control.ErrBusy)
		if _, err := p.cluster.RaiseAlarm(c.ctx, 1, pb.AlarmType_NOSPACE); err != nil {
			c.tb.Fatal(err)
		}
		resume()
		o.aborts()
		c.splitB().ends(control.ErrAlarm)
		c.awaitTidy()
	})
}

// A worker that stalls after the Seal loses to the Abort. Its late Commit would drop the write after the Thaw.
func TestLateCommitLosesToAbort(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p := c.tb, c.node(2)
		o, resume := c.holdAt("sealed", c.splitB)
		p.put(t, "b/x", "1") // waits for the thaw
		commit := &reshardcmd.Change{Reshard: firstTarget, Change: &reshardcmd.Change_Commit{Commit: &reshardcmd.Commit{}}}
		if err := p.cluster.ChangeReshard(c.ctx, commit); err != nil {
			t.Fatal(err)
		}
		resume()
		o.aborts()
		c.awaitTidy()
		if p.cluster.State().Resharded() {
			t.Error("the map has changed")
		}
		p.holdsKeys(t, 1)
	})
}

// A source does not thaw on a timer: the Commit may be recorded. Meanwhile its leases do not run.
func TestFrozenSourceWaitsForTheRecord(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p := c.tb, c.node(1)
		id := c.leaseAt(shardB)
		p.grant(t, id, 3)
		o, resume := c.holdAt("sealed", c.splitB)
		c.silenceSystem()
		time.Sleep(5 * time.Second)
		if !p.local.Get(shardB).Frozen() {
			t.Fatal("the source has thawed without a record")
		}
		c.net.setDecide(nil)
		c.eventually("the source thaws", func() bool { return !p.local.Get(shardB).Frozen() })
		resume()
		o.aborts()
		time.Sleep(time.Second)
		if resp := must(t, p.renewing(id)); resp.TTL == 0 {
			t.Error("the lease has expired while its keepalives were refused")
		}
	})
}

func TestLateFreezesAndThaws(t *testing.T) {
	bubble(t, func(c *cluster) {
		for _, s := range []struct {
			kind    shard.Kind
			reshard uint64
			frozen  bool
		}{
			{shard.KindFreeze, 7, true},
			{shard.KindFreeze, 9, true},
			{shard.KindThaw, 9, true},
			{shard.KindThaw, 7, false},
			{shard.KindFreeze, 7, false},
			{shard.KindFreeze, 9, true},
			{shard.KindThaw, 7, true},
			{shard.KindThaw, 9, false},
			{shard.KindFreeze, 8, false},
		} {
			if frozen := c.step(shardB, s.kind, s.reshard); frozen != s.frozen {
				c.tb.Fatalf("after %+v: frozen is %v", s, frozen)
			}
		}
	})
}

// A Freeze that applies after its reshard's Abort is undone.
func TestFreezeAfterTheAbortIsThawed(t *testing.T) {
	resharding(t, func(c *cluster) {
		c.atStep.Store(new(func(ctx context.Context, _ string) {
			_ = c.node(1).cluster.ChangeReshard(ctx, &reshardcmd.Change{Reshard: firstTarget, Change: &reshardcmd.Change_Abort{Abort: &reshardcmd.Abort{}}})
		}))
		c.splitB().aborts()
		c.step(shardB, shard.KindFreeze, firstTarget)
		c.node(2).put(c.tb, "b/x", "1")
	})
}

// Nothing moves a frozen shard's revision or resolved revision, or its watches would skip its successors' events.
func TestFrozenShardStandsStill(t *testing.T) {
	bubble(t, func(c *cluster) {
		t, p := c.tb, c.node(1)
		d := p.local.Get(shardB)
		// This put gets its revision after the Freeze, and is refused when it applies.
		end := c.drop(shardB, acknowledgements)
		freeze := meanwhile(func() (bool, error) { return c.step(shardB, shard.KindFreeze, 7), nil })
		time.Sleep(2 * tick)
		between := p.put(t, "a/x", "1")
		put := meanwhile(func() (any, error) {
			return shard.WriteOne(c.ctx, d, nil, shard.KindPut, &pb.PutRequest{Key: []byte("b/x")})
		})
		time.Sleep(2 * tick)
		end()
		must(t, freeze)
		if _, err := put.wait(); !errors.Is(err, shard.ErrFrozen) {
			t.Errorf("put: %v", err)
		}
		rev := p.put(t, "a/x", "2")
		if err := d.CompactTo(c.ctx, rev); !errors.Is(err, shard.ErrFrozen) {
			t.Errorf("compaction: %v", err)
		}
		if _, err := d.CloseRevisionForAll(c.ctx, rev); err != nil {
			t.Fatal(err)
		}
		if d.Store().Resolved() >= between {
			t.Errorf("resolved up to %d; the freeze came before %d", d.Store().Resolved(), between)
		}
	})
}

// A new leader's Freeze names its term to the oracle, which then no longer vouches for the old leader.
func TestFreezeEndsTheClaimsOfADeposedLeader(t *testing.T) {
	bubble(t, func(c *cluster) {
		t := c.tb
		c.place(shardmap.SystemShard, c.nodes[1])
		for range 2 {
			if err := c.promiseTogether(shardB, c.node(3).put(t, "a/x", "1"), time.Second); err != nil {
				t.Fatal(err)
			}
		}
		old := c.node(1).replica(shardB)
		term := old.Serving()
		c.replace()
		c.step(shardB, shard.KindFreeze, 7)
		if rev := c.node(3).put(t, "a/x", "2"); c.promiseTogether(shardB, rev, 2*tick) == nil {
			t.Errorf("the deposed leader closed revision %d", rev)
		}
		if old.Serving() != term {
			c.unshown("the deposed leader knows")
		}
	})
}

// A retired source still has a leader. A node with the old map must not take its word for anything.
func TestRetiredSourceProvesNothing(t *testing.T) {
	asks := map[string]func(p *process, id int64) (ok bool, err error){
		"range": func(p *process, _ int64) (bool, error) {
			resp, err := p.router.Range(p.ctx, &pb.RangeRequest{Key: []byte("b/x")})
			return resp.GetCount() == 1, err
		},
		"range over shards": func(p *process, _ int64) (bool, error) {
			resp, err := p.router.Range(p.ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("d")})
			return resp.GetCount() == 1, err
		},
		"range in shard": func(p *process, _ int64) (bool, error) {
			resp, err := p.router.Read(p.ctx, router.Query{Range: &pb.RangeRequest{Key: []byte("b/"), RangeEnd: []byte("b0")}, Consistency: router.InShard})
			return resp.GetCount() == 1, err
		},
		"keepalive": func(p *process, id int64) (bool, error) {
			resp, err := p.router.LeaseRenew(p.ctx, id, nil)
			return resp.GetTTL() == 60, err
		},
		"time to live": func(p *process, id int64) (bool, error) {
			resp, err := p.router.LeaseTimeToLive(p.ctx, &pb.LeaseTimeToLiveRequest{ID: id})
			return resp.GetGrantedTTL() == 60, err
		},
		"leases": func(p *process, _ int64) (bool, error) {
			resp, err := p.router.LeaseLeases(p.ctx, &pb.LeaseLeasesRequest{})
			return len(resp.GetLeases()) == 1, err
		},
		"backup": func(p *process, _ int64) (bool, error) {
			var b strings.Builder
			err := p.router.WriteSnapshot(p.ctx, &b, nil)
			return strings.Contains(b.String(), "after the split"), err
		},
	}
	for _, leader := range []int{0, 2} {
		resharding(t, func(c *cluster) {
			t, id := c.tb, c.leaseAt(shardB)
			c.place(shardB, c.nodes[leader])
			c.hideTargets()
			c.splitB().commits()
			c.node(1).put(t, "b/x", "after the split")
			c.node(1).grant(t, id, 60)
			answers := make(map[string]*later[bool])
			for name, ask := range asks {
				answers[name] = meanwhile(func() (bool, error) { return ask(c.node(3), id) })
			}
			time.Sleep(time.Second)
			c.net.setDecide(nil)
			for name, answer := range answers {
				if ok, err := answer.wait(); !ok {
					t.Errorf("%s: wrong response, error %v", name, err)
				}
			}
		})
	}
}

// A command that overtakes Activate must not change a target: after an Abort it would count as done.
func TestTargetTakesOnlyChunks(t *testing.T) {
	resharding(t, func(c *cluster) {
		o, resume := c.holdAt("caught up", c.splitB)
		d := c.leader(c.ctx, firstTarget).local.Get(firstTarget)
		if _, err := d.Raise(c.ctx, shard.AuthBarrier{Epoch: 9, Closed: true}); !errors.Is(err, shard.ErrFrozen) {
			c.tb.Errorf("raise: %v", err)
		}
		// Neither does a duplicate of the first chunk, or an early Activate.
		duplicate := &reshardcmd.Chunk{Reshard: firstTarget, Versions: []*reshardcmd.Version{{Key: []byte("b/a"), Revision: 1, Version: 1}}}
		if err := c.command(firstTarget, shard.KindCopy, duplicate); err != nil {
			c.tb.Error(err)
		}
		if c.step(firstTarget, shard.KindActivate, firstTarget); d.Descriptor().HasDescriptor() {
			c.tb.Error("the target is active before its seal")
		}
		resume()
		o.commits()
		c.node(1).holdsKeys(c.tb, 0)
	})
}

// A change of users during the freeze reaches the targets, and one before it is inherited.
func TestTargetsHaveTheAuthBarrier(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p := c.tb, c.node(1)
		p.enableUsers(t)
		wantBarrier := func() {
			t.Helper()
			for id, d := range p.shards() {
				if f := d.AuthBarrier(); f.Epoch != p.cluster.State().Auth.Epoch || !f.Closed {
					t.Errorf("shard %d has %+v at epoch %d", id, f, p.cluster.State().Auth.Epoch)
				}
			}
		}
		p.splitting("a/m").commits()
		wantBarrier()
		o, resume := c.holdAt("sealed", c.splitB)
		changed := meanwhile(func() (none struct{}, err error) {
			p.change(t, &pb.InternalRaftRequest{AuthUserRevokeRole: &pb.AuthUserRevokeRoleRequest{Name: "u", Role: "r"}})
			return none, nil
		})
		time.Sleep(5 * tick)
		resume()
		o.commits()
		must(t, changed)
		wantBarrier()
	})
}

// A put whose gateway never learns its outcome from the source is not sent to the target as well.
func TestWriteBeforeTheFreezeIsNotRepeated(t *testing.T) {
	resharding(t, func(c *cluster) {
		t := c.tb
		c.lag(shardB, 3)
		put := c.node(3).putting(c.ctx, "b/x", "1")
		time.Sleep(2 * tick)
		c.splitB().commits()
		_, _ = put.wait()
		if found, _ := c.node(3).read(t, "b/x", ""); found["b/x"].GetVersion() != 1 {
			t.Errorf("found %v", found)
		}
	})
}

// The thaw does not depend on the link between the source's leader and the system shard's.
func TestSourceThawsBehindABrokenLink(t *testing.T) {
	resharding(t, func(c *cluster) {
		c.place(shardB, c.nodes[2])
		o, resume := c.holdAt("frozen", c.splitB)
		c.net.sever(link{1, 3}, link{3, 1})
		c.eventually("the source thaws", func() bool { return !c.node(3).local.Get(shardB).Frozen() })
		if c.node(3).cluster.State().Aborted(firstTarget) {
			c.unshown("the source's leader has the record")
		}
		c.net.heal()
		resume()
		o.aborts()
	})
}

// A node keeps a retired source until its own targets are active, and a power cut does not bring a wiped one back.
func TestSourceIsWipedAfterTheTargetsServe(t *testing.T) {
	resharding(t, func(c *cluster) {
		t := c.tb
		c.node(1).put(t, "b/x", "1")
		stores := func(node uint64) bool {
			stored, err := c.node(node).member.DataHost.Stored()
			return err != nil || stored[shardB] != 0
		}
		c.hideTargets()
		c.splitB().commits()
		c.eventually("the source is wiped", func() bool { return !stores(2) })
		time.Sleep(time.Second)
		if !stores(3) {
			t.Error("node 3 has wiped its only copy")
		}
		c.net.setDecide(nil)
		c.awaitTidy()
		c.silenceSystem()
		if err := errors.Join(c.nodes[1].die(true, c.rnd), c.nodes[1].restart(c.ctx)); err != nil {
			t.Fatal(err)
		}
		if c.node(2).local.Get(shardB) != nil {
			t.Error("the wiped replica runs again")
		}
	})
}

// Wipes do not wait for each other's flushes, or a slow disk would fall ever further behind.
func TestWipesShareFlushes(t *testing.T) {
	resharding(t, func(c *cluster) {
		p := c.node(2)
		p.merging("b").commits()
		p.put(c.tb, "b/x", "1")
		const flush = 10 * time.Second
		c.nodes[1].slowFlush.Store(int64(flush))
		c.eventually("a source stops", func() bool { return p.local.Get(shardA) == nil })
		time.Sleep(flush / 2)
		if p.local.Get(shardB) != nil {
			c.tb.Error("the second source waits for the flush of the first")
		}
		c.nodes[1].slowFlush.Store(0)
		c.awaitTidy()
	})
}

// slowWriter blocks its first write until a channel is closed.
type slowWriter struct {
	strings.Builder
	resume chan struct{}
}

func (w *slowWriter) Write(b []byte) (int, error) {
	<-w.resume
	return w.Builder.Write(b)
}

// A backup to a slow client outlives the shards that it reads.
func TestBackupKeepsRetiredShards(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p := c.tb, c.node(1)
		p.put(t, "a/x", strings.Repeat("a", 1<<20))
		value := strings.Repeat("on disk ", 100)
		p.put(t, "b/x", value)
		out := &slowWriter{resume: make(chan struct{})}
		backup := meanwhile(func() (none struct{}, err error) { return none, p.router.WriteSnapshot(c.ctx, out, nil) })
		blocks(t, "the backup", backup)
		c.splitB().commits()
		c.eventually("another node wipes the source", func() bool { return c.node(2).local.Get(shardB) == nil })
		time.Sleep(time.Second)
		close(out.resume)
		if _, err := backup.wait(); err != nil || !strings.Contains(out.String(), value) {
			t.Errorf("the backup is incomplete: %v", err)
		}
		c.awaitTidy()
	})
}

// A learner is no initial member of a target, and joins it afterwards. A membership change aborts a reshard,
// and a removal does not wait for retired shards.
func TestReshardsAndMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, options{seed: 1, splits: fourShards, snapshotEntries: never, tick: 20 * time.Millisecond, members: 3})
		defer c.close()
		p := c.node(1)
		p.put(t, "b/x", "1")
		o, resume := c.holdAt("caught up", c.splitB)
		urls := []string{address("peer", 100)}
		if _, err := p.cluster.AddMember(c.ctx, urls, true, 0); err != nil {
			t.Fatal(err)
		}
		resume()
		o.aborts()
		learner := c.admit(1, urls, address("disks", 100))
		c.revive(learner)
		learner.running().splitting("b/m").ends(control.ErrLearner)
		c.splitB().commits()
		c.awaitTidy()
		for id, d := range learner.running().shards() {
			if _, voters := p.replica(id).Voters(); len(voters) != 3 || !d.Descriptor().HasDescriptor() {
				t.Errorf("shard %d has the voters %v", id, voters)
			}
		}
		learner.running().holdsKeys(t, 1)
		// The removal cannot finish while nobody counts as live.
		c.setInterfere(func(k call) interference { return interference{refuse: k.name == "Applied"} })
		if err := p.cluster.RemoveMember(c.ctx, 3, false, p.cluster.State().Cluster.Members); err != nil {
			t.Fatal(err)
		}
		p.merging("b/m").ends(control.ErrMembers)
		c.setInterfere(func(call) interference { return interference{} })
		c.eventually("the node is removed", func() bool { return p.cluster.State().Removed[3].ID != 0 })
		p.merging("b/m").commits()
	})
}

// A watch goes on at its cursor, also on a node whose replica of the source never sees the Freeze.
func TestWatchFollowsASplit(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p := c.tb, c.node(1)
		watchers := []*watcher{c.watchSpan(c.node(3), "b/x", ""), c.watchSpan(c.node(3), "b/", "b0"), c.watchAll(c.node(3))}
		p.put(t, "b/x", "1")
		watchers[2].heard(t, 1)
		c.lag(shardB, 3)
		p.put(t, "b/x", "2")
		c.splitB().commits()
		p.put(t, "b/x", "3")
		p.merging("b").commits()
		p.put(t, "b/x", "4")
		for _, w := range watchers {
			w.heard(t, 4)
			time.Sleep(5 * tick)
			var values []byte
			for _, e := range w.events() {
				values = append(values, e.Kv.Value...)
			}
			if string(values) != "1234" {
				t.Errorf("the watch of %q heard %s", w.key, values)
			}
		}
	})
}

// A watch that has had no event since before a compaction is not ended by a reshard, even if one of its
// shards has not heard of any revision since.
func TestQuietWatchSurvivesAReshard(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p := c.tb, c.node(1)
		c.compactionHeld.Store(true)
		watchers := []*watcher{c.watchSpan(c.node(3), "b/x", ""), c.watchSpan(c.node(3), "b/x", "c/x")}
		p.put(t, "b/a", "1")
		rev := p.put(t, "b/a", "2")
		p.compact(t, rev)
		if err := p.local.Get(shardB).CompactTo(c.ctx, rev); err != nil {
			t.Fatal(err)
		}
		c.splitB().commits()
		p.put(t, "b/x", "1")
		for _, w := range watchers {
			w.heard(t, 1)
		}
	})
}

// A node with the old map reports no progress past an event of a target.
func TestNoProgressPastTheFreeze(t *testing.T) {
	resharding(t, func(c *cluster) {
		t := c.tb
		w := c.watchSpan(c.node(3), "b/x", "")
		c.hideTargets()
		c.splitB().commits()
		rev := c.node(1).put(t, "b/x", "1")
		c.node(3).put(t, "a/x", "1")
		w.wake <- struct{}{}
		time.Sleep(500 * time.Millisecond)
		if w.reached() >= rev {
			t.Errorf("progress %d without the event at %d", w.reached(), rev)
		}
		c.net.setDecide(nil)
		w.heard(t, 1)
	})
}

// A compaction during the copy removes nothing that the worker has not read.
func TestCopyKeepsItsHistory(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p := c.tb, c.node(1)
		p.put(t, "b/x", "1")
		o, resume := c.holdAt("copied keys", c.splitB)
		if _, err := direct.To(p.router).DeleteRange(c.ctx, &pb.DeleteRangeRequest{Key: []byte("b/x")}); err != nil {
			t.Fatal(err)
		}
		rev := p.put(t, "b/y", "1")
		physical := blocks(t, "the physical compaction", meanwhile(func() (*pb.CompactionResponse, error) {
			return p.router.Compact(c.ctx, &pb.CompactionRequest{Revision: rev, Physical: true})
		}))
		resume()
		o.commits()
		must(t, physical)
		p.holdsKeys(t, 1)
	})
}

// A source that freezes early, at a low revision, does not cut off the other's last writes.
func TestMergeOfSourcesThatFreezeApart(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p := c.tb, c.node(1)
		c.place(shardB, c.nodes[2])
		p.put(t, "b/x", "1")
		o, resume := c.holdAt("caught up", func() operation { return p.merging("b") })
		c.script(func(k call, _ int) interference {
			if k.step(shardB) {
				return interference{before: 5 * tick}
			}
			return interference{}
		})
		resume()
		c.eventually("the first source freezes", p.local.Get(shardA).Frozen)
		rev := c.node(3).put(t, "b/x", "2")
		if closed(o.done) {
			c.unshown("the merge has ended")
		}
		o.commits()
		if found, _ := p.read(t, "b/x", ""); found["b/x"].GetModRevision() != rev {
			t.Errorf("found %v, want revision %d", found, rev)
		}
	})
}

// The deletions of one lease have the same sub-revisions on both sources. The merged history has all, in key order.
func TestMergeKeepsTheDeletionsOfALease(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p := c.tb, c.node(1)
		id, names := c.leaseAt(shardD), []string{"a/1", "a/2", "b/1", "c/1"}
		p.grant(t, id, 60)
		p.hang(t, id, names...)
		_, before := p.read(t, "a", "")
		p.revoke(t, id)
		p.merging("b").commits()
		p.merging("c").commits()
		w := &watcher{c: c, key: []byte("a"), end: []byte("d"), next: before + 1, pick: func() *process { return p }}
		c.wg.Go(func() { w.run(c.ctx.Done()) })
		var got []string
		for _, e := range w.heard(t, len(names)) {
			got = append(got, string(e.Kv.Key))
		}
		if fmt.Sprint(got) != fmt.Sprint(names) {
			t.Errorf("deleted %v", got)
		}
	})
}
