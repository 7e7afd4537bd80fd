package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/router/coalesce"
)

// providerCalls counts a gateway's calls with one write, and those with a batch.
type providerCalls struct{ single, batches calls }

// countProviderWrites counts node 1's writes to providers. If to is not 0, only that provider is reachable. batch
// interferes with each batch, whose numbers start at 1.
func (c *cluster) countProviderWrites(to uint64, batch func(n int) interference) *providerCalls {
	made := new(providerCalls)
	c.setInterfere(func(k call) interference {
		switch {
		case k.from != 1 || !strings.HasPrefix(k.name, "Provider"):
		case to != 0 && k.to != to:
			return interference{refuse: true}
		case k.batch:
			return batch(made.batches.next())
		case k.name == "ProviderWrite":
			made.single.next()
		}
		return interference{}
	})
	return made
}

func undisturbed(int) interference { return interference{} }

// blockWrite starts a put of b/x, which waits for a key lock until end.
func (c *cluster) blockWrite(gate *process) (end func()) {
	holder := c.attempt(1)
	holder.prepared(shardA, shardB)
	waiting := gate.putting(c.ctx, "b/x", "")
	synctest.Wait()
	return func() {
		holder.abort(shardA)
		holder.abort(shardB)
		must(c.tb, waiting)
	}
}

// throughEachProvider runs a test with the leader as the gateway's provider, and with a follower.
func throughEachProvider(t *testing.T, fn func(c *cluster, gate *process, provider uint64)) {
	t.Helper()
	for name, provider := range map[string]uint64{"leader": 4, "follower": 6} {
		t.Run(name, func(t *testing.T) {
			gateway(t, func(c *cluster, gate *process) {
				c.onlyThrough(provider)
				gate.put(c.tb, "b/ready", "")
				fn(c, gate, provider)
			})
		})
	}
}

func TestRemoteWritesShareCalls(t *testing.T) {
	throughEachProvider(t, func(c *cluster, gate *process, provider uint64) {
		made := c.countProviderWrites(provider, undisturbed)
		writes := make([]*router.Write, 2*coalesce.MaxCommands)
		for i := range writes {
			writes[i] = enqueue(fmt.Sprint("b/group/", i), 0)
		}
		gate.write(c.ctx, router.Grouped, writes...)
		found, _ := gate.read(c.tb, "b/group/", "b/group0")
		if len(found) != len(writes) || made.batches.made() != 2 {
			c.tb.Errorf("a group wrote %d keys in %d batches", len(found), made.batches.made())
		}
		gate.appliedOnce(c.tb, gate.puttingMany(c.ctx, 300, ""))
		if made.batches.made() == 2 {
			c.tb.Error("concurrent puts did not use batches")
		}
	})
}

func TestRemoteBatchIsRepeatedOnlyIfUnsent(t *testing.T) {
	for name, fault := range map[string]interference{"unsent": {refuse: true}, "lost response": {forget: true}} {
		t.Run(name, func(t *testing.T) {
			gateway(t, func(c *cluster, gate *process) {
				c.countProviderWrites(0, func(n int) interference {
					if n == 1 {
						return fault
					}
					return interference{}
				})
				unknown := 0
				for _, put := range gate.puttingMany(c.ctx, 20, "") {
					if _, err := put.wait(); errors.Is(err, raft.ErrTimeout) {
						unknown++
					} else if err != nil {
						c.tb.Error(err)
					}
				}
				found, _ := gate.read(c.tb, "b/many/", "b/many0")
				for key, kv := range found {
					if kv.GetVersion() != 1 {
						c.tb.Errorf("%s was written %d times", key, kv.GetVersion())
					}
				}
				if len(found) != 20 || (unknown > 0) != fault.forget {
					c.tb.Errorf("%d keys, and %d unknown outcomes", len(found), unknown)
				}
			})
		})
	}
}

// One write of a batch fails when it applies, one meets a key lock, and one has a large response.
func TestRemoteBatchKeepsOutcomesApart(t *testing.T) {
	throughEachProvider(t, func(c *cluster, gate *process, provider uint64) {
		large, kv := strings.Repeat("v", 100<<10), direct.To(gate.router)
		gate.put(c.tb, "b/large", large)
		end := c.blockWrite(gate)
		made := c.countProviderWrites(provider, undisturbed)
		free, blocked := gate.puttingMany(c.ctx, 10, ""), gate.putting(c.ctx, "b/x", "")
		replaced := meanwhile(func() (*pb.PutResponse, error) {
			return kv.Put(c.ctx, &pb.PutRequest{Key: []byte("b/large"), PrevKv: true})
		})
		if _, err := kv.Put(c.ctx, &pb.PutRequest{Key: []byte("b/absent"), IgnoreValue: true}); !errors.Is(err, mvcc.ErrKeyNotFound) {
			c.tb.Errorf("put without a value: %v", err)
		}
		gate.appliedOnce(c.tb, free)
		if prev := must(c.tb, replaced).GetPrevKv(); string(prev.GetValue()) != large || made.single.made() == 0 {
			c.tb.Errorf("the large response has %d bytes, after %d single calls", len(prev.GetValue()), made.single.made())
		}
		if closed(blocked.done) {
			c.tb.Error("the other writes waited for the key lock")
		}
		end()
		must(c.tb, blocked)
		if found, _ := gate.read(c.tb, "b/x", ""); found["b/x"].GetVersion() != 2 {
			c.tb.Errorf("two blocked puts left %v", found["b/x"])
		}
	})
}

func TestRemoteBatchTakesOnlyRegisteredLeases(t *testing.T) {
	throughEachProvider(t, func(c *cluster, gate *process, provider uint64) {
		ids := c.leasesAt(shardA, 2)
		gate.grant(c.tb, ids[0], 100)
		made := c.countProviderWrites(provider, undisturbed)
		for i, step := range []struct {
			lease           int64
			want            error
			single, batches int
		}{{ids[0], nil, 1, 0}, {ids[0], nil, 1, 1}, {ids[1], mvcc.ErrLeaseNotFound, 2, 1}} {
			err := gate.attach(c.tb, fmt.Sprint("b/leased/", i), step.lease)
			if !errors.Is(err, step.want) || made.single.made() != step.single || made.batches.made() != step.batches {
				c.tb.Errorf("put %d: %v, after %d single calls and %d batches", i, err, made.single.made(), made.batches.made())
			}
		}
		gate.revoke(c.tb, ids[0])
		if err := gate.attach(c.tb, "b/leased/late", ids[0]); !errors.Is(err, mvcc.ErrLeaseNotFound) {
			c.tb.Errorf("put on a revoked lease: %v", err)
		}
	})
}

// slowBatches makes the gateway see a queueing delay, and fills its window with two batches that take an hour.
func (c *cluster) slowBatches(gate *process) *providerCalls {
	made := c.countProviderWrites(0, func(n int) interference {
		switch n {
		case 1:
			return interference{before: 200 * time.Millisecond}
		case 2, 3:
			return interference{before: time.Hour}
		}
		return interference{}
	})
	gate.put(c.tb, "b/slow", "")
	for range 2 {
		gate.putting(c.ctx, "b/stalled", "")
		synctest.Wait()
	}
	return made
}

func TestRemoteBatchGrowsWhileTheWindowIsFull(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		made, began := c.slowBatches(gate), time.Now()
		ctx, cancel := context.WithCancel(c.ctx)
		cancelled := gate.putting(ctx, "b/cancelled", "")
		var puts []*later[*pb.PutResponse]
		for i := range 20 {
			puts = append(puts, gate.putting(c.ctx, fmt.Sprint("b/many/", i), ""))
			time.Sleep(time.Millisecond)
		}
		cancel()
		gate.appliedOnce(c.tb, puts)
		if took := time.Since(began); made.batches.made() != 4 || took > 150*time.Millisecond {
			c.tb.Errorf("%d batches after %v, want 4 after a bounded wait", made.batches.made(), took)
		}
		_, err := cancelled.wait()
		if found, _ := gate.read(c.tb, "b/cancelled", ""); err == nil || len(found) > 0 {
			c.tb.Errorf("a put that was cancelled in the window left %v: %v", found, err)
		}
	})
}

func TestFullWindowDelaysNoOtherShard(t *testing.T) {
	bubbleOf(t, options{seed: testenv.Seed(t), splits: []string{"b"}, snapshotEntries: never, hides: hideAllOnFirst}, func(c *cluster) {
		c.placeAll(c.nodes[1])
		gate := c.node(1)
		gate.put(c.tb, "b/ready", "")
		made := c.slowBatches(gate)
		gate.put(c.tb, "a/ready", "")
		began := time.Now()
		err := gate.write(c.ctx, router.Grouped, enqueue("a/1", 0), enqueue("a/2", 0))
		if took := time.Since(began); err != nil || made.batches.made() != 5 || took > 20*time.Millisecond {
			c.tb.Errorf("got %v after %v and %d batches", err, took, made.batches.made())
		}
	})
}

// meanLatency returns the mean latency of some clients' puts to shard B, in fake time.
func (c *cluster) meanLatency(gate *process, clients int, value string, pause time.Duration) time.Duration {
	const puts = 12
	var total atomic.Int64
	var running sync.WaitGroup
	for i := range clients {
		rnd := rand.New(rand.NewPCG(c.options.seed, uint64(i)))
		running.Go(func() {
			for range puts {
				time.Sleep(time.Duration(rnd.Int64N(int64(pause))))
				began := time.Now()
				if _, err := gate.putting(c.ctx, fmt.Sprint("b/client/", i), value).wait(); err != nil {
					c.tb.Error(err)
				}
				total.Add(int64(time.Since(began)))
			}
		})
	}
	running.Wait()
	return time.Duration(total.Load()) / time.Duration(puts*clients)
}

// Large values travel alone, so they show the latency without batches.
func TestWindowCostsLittleOnSlowLinks(t *testing.T) {
	for _, oneWay := range []time.Duration{5 * time.Millisecond, 50 * time.Millisecond} {
		t.Run(oneWay.String(), func(t *testing.T) {
			gateway(t, func(c *cluster, gate *process) {
				c.net.setFar(oneWay)
				// The gateway forgets the latency of the fast links.
				for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(10 * time.Second) {
					gate.put(c.tb, "b/ready", "")
				}
				for _, clients := range []int{1, 9, 63} {
					alone := c.meanLatency(gate, clients, strings.Repeat("v", coalesce.MaxCommandBytes+1), 4*oneWay)
					batched := c.meanLatency(gate, clients, "", 4*oneWay)
					c.tb.Logf("%d clients: %v alone, %v in batches", clients, alone, batched)
					if batched > alone*115/100 {
						c.tb.Errorf("batches raise the latency of %d clients by more than 15%%", clients)
					}
				}
			})
		})
	}
}

func TestRemoteBatchChecksEachPermission(t *testing.T) {
	gateway(t, func(c *cluster, _ *process) {
		gate, admin := c.at(4), c.at(1)
		admin.enableUsers(c.tb)
		u := gate.as(c.tb, "u")
		if err := gate.write(u, router.Grouped, enqueue("a/1", 0), enqueue("a/2", 0)); err != nil {
			c.tb.Fatal(err)
		}
		c.forget(4)()
		admin.change(c.tb, &pb.InternalRaftRequest{AuthUserRevokeRole: &pb.AuthUserRevokeRoleRequest{Name: "u", Role: "r"}})
		writes := []*router.Write{enqueue("a/3", 0), enqueue("a/4", 0)}
		gate.write(u, router.Grouped, writes...)
		for _, w := range writes {
			if !errors.Is(w.Err, router.ErrOutdated) {
				c.tb.Errorf("a write after the revocation got %v", w.Err)
			}
		}
	})
}
