package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/system"
)

// outage is a set of faults that does not heal.
type outage struct {
	nodes uint64
	dead  []uint64
	// cut links silently drop packets in the given direction.
	cut []link
	// slow links add a delay in the given direction.
	slow map[link]time.Duration
	// fsync is the duration of a log write on the nodes with slow disks.
	fsync map[uint64]time.Duration
	// stopped is a shard whose Raft messages are all lost, or 0. With full replication, no other fault stops only one shard.
	stopped uint64
}

const (
	// liveTick gives the liveness checks the server's default timeouts.
	liveTick     = 100 * time.Millisecond
	liveElection = electionTicks * liveTick
	slowFsync    = 700 * time.Millisecond
	// workingDelay is the longest delay of a link or disk that counts as working.
	workingDelay = liveElection / 10
)

// drawOutage draws faults for a cluster of some nodes with four shards.
func drawOutage(rnd *rand.Rand, nodes uint64) *outage {
	o := &outage{nodes: nodes, slow: make(map[link]time.Duration), fsync: make(map[uint64]time.Duration)}
	anyLink := func() link {
		from := 1 + rnd.Uint64N(nodes)
		return link{from, 1 + (from+rnd.Uint64N(nodes-1))%nodes}
	}
	// Up to a majority, which stops the system shard but need not stop every data shard.
	for _, i := range rnd.Perm(int(nodes))[:rnd.IntN(int(nodes*2/3)+1)*min(rnd.IntN(int(nodes-1)), 1)] {
		o.dead = append(o.dead, uint64(i+1))
	}
	for range rnd.Uint64N(nodes * (nodes - 1) / 2) {
		l := anyLink()
		if o.cut = append(o.cut, l); rnd.IntN(2) == 0 {
			o.cut = append(o.cut, link{l.to, l.from})
		}
	}
	for range rnd.Uint64N(nodes) {
		o.slow[anyLink()] = time.Duration(rnd.Int64N(int64(workingDelay)))
	}
	if l := anyLink(); rnd.IntN(2) == 0 {
		// The rule covers a very slow link only if there is a way around it.
		if o.slow[l] = liveElection + time.Duration(rnd.Int64N(int64(2*liveElection))); !slices.Contains(o.reaches(l.from), l.to) {
			delete(o.slow, l)
		}
	}
	if rnd.IntN(3) == 0 {
		o.fsync[1+rnd.Uint64N(nodes)] = slowFsync
	}
	if rnd.IntN(2) == 0 {
		o.stopped = shardmap.SystemShard + rnd.Uint64N(5)
	}
	if rnd.IntN(3) == 0 {
		o.fsync[1+rnd.Uint64N(nodes)] = time.Duration(rnd.Int64N(int64(workingDelay)))
	}
	return o
}

// reaches returns the nodes to which a chain of working links leads from a node, including itself if it runs.
func (o *outage) reaches(node uint64) []uint64 {
	if slices.Contains(o.dead, node) {
		return nil
	}
	works := func(l link) bool {
		return !slices.Contains(o.dead, l.to) && !slices.Contains(o.cut, l) && o.slow[l] <= workingDelay
	}
	found := []uint64{node}
	for i := 0; i < len(found); i++ {
		for next := uint64(1); next <= o.nodes; next++ {
			if !slices.Contains(found, next) && works(link{found[i], next}) && works(link{next, found[i]}) {
				found = append(found, next)
			}
		}
	}
	return found
}

// available is the rule of docs/guarantees.md: a shard is available at a node that reaches a majority of its voters
// with working disks.
func (o *outage) available(state *system.State, shard, node uint64) bool {
	voters, reached := state.VotersOf(shard), 0
	for _, other := range o.reaches(node) {
		if slices.Contains(voters, other) && o.fsync[other] <= workingDelay {
			reached++
		}
	}
	return shard != o.stopped && reached > len(voters)/2
}

// inflict starts all faults at once. As with TCP, lost calls fail only when their connections time out.
func (o *outage) inflict(c *cluster) {
	c.net.setLinks(o.slow, time.Now().Add(member.SilentElections*liveElection))
	c.net.sever(o.cut...)
	c.stopped.Store(o.stopped)
	for node, d := range o.fsync {
		c.slowDisk(node, d)
	}
	for _, node := range o.dead {
		c.cutPower(node)
	}
}
