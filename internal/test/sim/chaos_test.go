package sim

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// chaos is what is done to a cluster while clients use it. Pauses are drawn up to twice
// the ones given; 0 is never.
type chaos struct {
	transfers, campaigns, cuts, deaths time.Duration
	// speeds is how often other replicas are slow to apply, and stalls the chance, in
	// thousandths, that a goroutine stands still between two steps of a rule.
	speeds time.Duration
	stalls int
	// disks is how often a disk turns slow for a while.
	disks time.Duration
	// fills is how often disks fill up for a while, and links how often all links of a node turn slow.
	fills, links time.Duration
}

// shards returns the ids of all shards that have a replica on a running node, in order.
func (c *cluster) shards() []uint64 {
	ids := []uint64{shardmap.SystemShard}
	for _, p := range c.alive() {
		ids = slices.AppendSeq(ids, maps.Keys(p.local.Running()))
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// every calls fn now and then until stop is closed.
func every(rnd *rand.Rand, mean time.Duration, stop <-chan struct{}, fn func()) {
	if mean == 0 {
		return
	}
	for {
		select {
		case <-time.After(time.Duration(rnd.Int64N(int64(2*mean))) + time.Microsecond):
		case <-stop:
			return
		}
		fn()
	}
}

// wreak does its worst to the workload's cluster until the workload is stopped.
func (ch chaos) wreak(w *workload) {
	c := w.c
	source := func(n uint64) *rand.Rand { return rand.New(rand.NewPCG(c.options.seed, 10+n)) }
	w.wg.Go(func() {
		rnd := source(1)
		every(rnd, ch.transfers, w.stop, func() {
			ids := c.shards()
			id := ids[rnd.IntN(len(ids))]
			if p := c.leads(id); p != nil {
				if id == shardmap.SystemShard && rnd.IntN(2) == 0 {
					ctx, cancel := context.WithTimeout(c.ctx, time.Duration(rnd.IntN(3))*tick)
					resume := p.cluster.Release(ctx)
					cancel()
					defer resume()
				}
				p.unnamed.Store(rnd.IntN(8) == 0)
				// A refused transfer is one that does not happen.
				if r := p.replica(id); r != nil {
					_ = r.Transfer(1 + (p.node.id+rnd.Uint64N(nodes-1))%nodes)
				}
			}
		})
	})
	w.wg.Go(func() { ch.stand(w, source(4)) })
	w.wg.Go(func() { ch.slowDisks(w, source(60)) })
	w.wg.Go(func() { ch.fillDisks(w, source(61)) })
	w.wg.Go(func() { ch.slowLinks(w, source(62)) })
	if ch.speeds > 0 || ch.stalls > 0 {
		s := &randomStalls{chance: ch.stalls, rnd: source(5)}
		c.setStall(s.stall)
		w.wg.Go(func() {
			every(source(6), ch.speeds, w.stop, func() { s.shuffle(c.shards()) })
		})
	}
	w.wg.Go(func() {
		rnd := source(2)
		every(rnd, ch.cuts, w.stop, func() {
			cut := around(1 + rnd.Uint64N(nodes))
			if rnd.IntN(2) == 0 {
				rnd.Shuffle(len(cut), func(i, j int) { cut[i], cut[j] = cut[j], cut[i] })
				cut = cut[:1+rnd.IntN(3)]
			}
			c.cutFor(rnd, cut)
		})
	})
	w.wg.Go(func() {
		rnd := source(3)
		every(rnd, ch.deaths, w.stop, func() {
			n := c.nodes[rnd.IntN(nodes)]
			if err := n.die(rnd.IntN(4) > 0, rnd); err != nil {
				w.tb.Error(err)
			}
			time.Sleep(time.Duration(rnd.IntN(1500)) * time.Millisecond)
			if err := n.restart(c.ctx); err != nil {
				w.tb.Error(err)
			}
		})
	})
}

// stand has any replica stand for election, as if the leader were gone.
func (ch chaos) stand(w *workload, rnd *rand.Rand) {
	every(rnd, ch.campaigns, w.stop, func() {
		ids := w.c.shards()
		id := ids[rnd.IntN(len(ids))]
		if p := w.c.nodes[rnd.IntN(nodes)].running(); p != nil {
			if r := p.replica(id); r != nil {
				r.Campaign(r.Leader().ReplicaID)
			}
		}
	})
}

// terms adds up the terms of all shards: each fail-over raises it.
func (c *cluster) terms() (sum uint64) {
	for _, id := range c.shards() {
		newest := uint64(0)
		for _, n := range c.all() {
			if p := n.running(); p != nil && p.replica(id) != nil {
				newest = max(newest, p.replica(id).Leader().Term)
			}
		}
		sum += newest
	}
	return sum
}

// cutFor cuts links, or makes them deaf, for a while.
func (c *cluster) cutFor(rnd *rand.Rand, cut []link) {
	if rnd.IntN(3) == 0 {
		c.net.deafen(cut...)
	} else {
		c.net.sever(cut...)
	}
	time.Sleep(time.Duration(20+rnd.IntN(600)) * time.Millisecond)
	c.net.heal()
}

// slowLinks delays all links of a node in both directions. 0 heals them.
func (c *cluster) slowLinks(node uint64, oneWay time.Duration) {
	slow := make(map[link]time.Duration)
	for _, l := range around(node) {
		slow[l] = oneWay
	}
	c.net.setLinks(slow, time.Time{})
}

func (ch chaos) slowLinks(w *workload, rnd *rand.Rand) {
	every(rnd, ch.links, w.stop, func() {
		w.c.slowLinks(1+rnd.Uint64N(nodes), time.Duration(3+rnd.IntN(4))*tick)
		time.Sleep(time.Duration(100+rnd.IntN(100)) * tick)
		w.c.slowLinks(1, 0)
	})
}
