package sim

import (
	"math/rand/v2"
	"time"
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
