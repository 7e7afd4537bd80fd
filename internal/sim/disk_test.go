package sim

import "time"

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
	for began := time.Now(); ; {
		left := time.Duration(p.node.slowSync.Load()) - time.Since(began)
		if left <= 0 || !pause(p.ctx, min(left, p.election())) {
			return
		}
	}
}
