package sim

import (
	"math/rand/v2"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
)

// slowDisk sets how long each fsync of a node's Raft logs takes, including those in flight. 0 heals the disk. The
// setting survives restarts.
func (c *cluster) slowDisk(node uint64, perSync time.Duration) {
	for _, n := range c.all() {
		if n.id == node {
			n.slowSync.Store(int64(perSync))
		}
	}
}

// awaitDisk takes the time of one fsync, unless the process dies.
func (p *process) awaitDisk() {
	p.node.c.meter.Load().at(p.node.id, func(t *traffic) { t.fsyncs++ })
	for began := time.Now(); ; {
		left := time.Duration(p.node.slowSync.Load()) - time.Since(began)
		if left <= 0 || !pause(p.ctx, min(left, p.election())) {
			return
		}
	}
}

// slowDisks slows one disk at a time, for long enough that its node usually routes around it.
func (ch chaos) slowDisks(w *workload, rnd *rand.Rand) {
	every(rnd, ch.disks, w.stop, func() {
		n := w.c.nodes[rnd.IntN(nodes)]
		w.c.slowDisk(n.id, time.Duration(5+rnd.IntN(10))*tick)
		time.Sleep(time.Duration(50+rnd.IntN(50)) * tick)
		if p := n.running(); p != nil {
			w.tb.Logf("node %d bypasses %d replicas", n.id, len(p.local.Layout().Bypassed))
		}
		w.c.slowDisk(n.id, 0)
	})
}

func (n *node) diskUsage() (vfs.DiskUsage, error) {
	free := n.freeBytes.Load()
	if free == 0 {
		return vfs.DiskUsage{}, vfs.ErrUnsupported
	}
	return vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: free}, nil
}

// setSpace sets the free space of some nodes. It survives restarts.
func (c *cluster) setSpace(level diskspace.Level, ids ...uint64) {
	for _, id := range ids {
		c.nodes[id-1].space.Store(uint32(level))
	}
}

// fill sets the free space, and waits until the cluster has settled.
func (c *cluster) fill(level diskspace.Level, ids ...uint64) {
	c.setSpace(level, ids...)
	time.Sleep(4 * time.Second)
}

// free gives a node space, and waits until it serves every shard from a replica that has caught up.
func (c *cluster) free(node uint64) {
	c.tb.Helper()
	c.setSpace(diskspace.Enough, node)
	p := c.node(node)
	c.eventually("the replicas serve again", func() bool { return len(p.shards()) == len(p.cluster.State().Map.Ranges()) })
	if err := p.router.AwaitCaughtUp(c.ctx); err != nil {
		c.tb.Fatal(err)
	}
}

// fillDisks fills one disk at a time, and now and then a second one meanwhile.
func (ch chaos) fillDisks(w *workload, rnd *rand.Rand) {
	every(rnd, ch.fills, w.stop, func() {
		n := w.c.nodes[rnd.IntN(nodes)]
		w.c.setSpace(diskspace.Exhausted, n.id)
		time.Sleep(time.Duration(20+rnd.IntN(80)) * tick)
		if p := n.running(); p != nil {
			w.tb.Logf("node %d bypasses %d replicas", n.id, len(p.local.Layout().Bypassed))
		}
		w.c.setSpace(diskspace.Level(rnd.Uint32N(4)), 1+rnd.Uint64N(nodes))
		time.Sleep(time.Duration(rnd.IntN(20)) * tick)
		w.c.setSpace(diskspace.Enough, 1, 2, 3)
	})
}
