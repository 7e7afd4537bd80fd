package leadership

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// settleFactor is for how many election timeouts the silence of a failed node starts no further campaigns. With slow
// disks an election can outlast the turns, and another campaign would interrupt it.
const settleFactor = 4

// Candidate is a local replica. It is a *raft.Replica, except in tests.
type Candidate interface {
	ShardID() uint64
	Leader() raft.Leader
	LeaderUntil() (raft.Leader, context.Context)
	Campaign(lost uint64)
}

// Follow sets the replicas that take part in failover. It does nothing after Close.
func (e *Elector) Follow(replicas []Candidate) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.life.Context().Err() != nil {
		return
	}
	e.unfollow()
	var ctx context.Context
	ctx, e.unfollow = context.WithCancel(e.life.Context())
	e.replicas = replicas
	for _, r := range replicas {
		e.life.Go(func(context.Context) { e.follow(ctx, r) })
	}
}

// follow records who leads a shard. If the leader changes after its node was silent for half an election timeout, a
// majority has missed that node, so follow declares it failed.
func (e *Elector) follow(ctx context.Context, r Candidate) {
	var ended context.Context
	for ctx.Err() == nil {
		known, over := r.LeaderUntil()
		if over == ended {
			return // only a stopped replica keeps a context that has ended
		}
		ended = over
		if known.ReplicaID != 0 {
			e.mu.Lock()
			last := e.lastLeader[r.ShardID()]
			e.lastLeader[r.ShardID()] = known.ReplicaID
			e.mu.Unlock()
			if node := e.c.Members.NodeOf(r.ShardID(), last); last != known.ReplicaID && e.silent(node, e.c.Election/2) {
				e.Lost(node)
			}
		}
		select {
		case <-over.Done():
		case <-ctx.Done():
		}
	}
}

// Heard records a Raft message from a node.
func (e *Elector) Heard(node uint64) {
	if n := e.heartbeats(node); n != nil && n.Load() != 0 {
		n.Store(0)
	}
}

// heartbeats returns a node's counter in e.unheard, or nil if it has none yet.
func (e *Elector) heartbeats(node uint64) *atomic.Int64 {
	n, _ := e.unheard.Load(node)
	count, _ := n.(*atomic.Int64)
	return count
}

// silent reports whether a node has sent no Raft message for a time.
func (e *Elector) silent(node uint64, within time.Duration) bool {
	n := e.heartbeats(node)
	return n != nil && time.Duration(n.Load())*e.c.Heartbeat >= within
}

// countSilence counts one heartbeat, and asks the other voters about the leaders that this node misses.
func (e *Elector) countSilence() {
	for _, node := range e.c.Members.Voters() {
		if node == e.c.Self {
			continue
		}
		n := e.heartbeats(node)
		if n == nil {
			n = new(atomic.Int64)
			e.unheard.Store(node, n)
		}
		n.Add(1)
		if e.Misses(node) && !e.settling(node) {
			e.life.Go(func(ctx context.Context) { e.inquire(ctx, node) })
		}
	}
}

// Misses reports whether a node leads a local shard and has been silent for an election timeout. A node that leads nothing
// has no reason to send messages.
func (e *Elector) Misses(node uint64) bool {
	if !e.silent(node, e.c.Election) {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.ledByLocked(node)) > 0
}

// settling reports whether the elections after a node's failure may still be running.
func (e *Elector) settling(node uint64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.lostWithinLocked(node, settleFactor*e.c.Election)
}

// lostWithinLocked reports whether a node was declared failed within a time. e.mu must be held.
func (e *Elector) lostWithinLocked(node uint64, within time.Duration) bool {
	at, ok := e.lostAt[node]
	return ok && time.Since(at) < within
}

// ledByLocked returns the replicas whose latest known leader is on a node. e.mu must be held.
func (e *Elector) ledByLocked(node uint64) (led []Candidate) {
	for _, r := range e.replicas {
		leader := cmp.Or(r.Leader().ReplicaID, e.lastLeader[r.ShardID()])
		if leader != 0 && e.c.Members.NodeOf(r.ShardID(), leader) == node {
			led = append(led, r)
		}
	}
	return led
}

// inquire declares a node failed if this node and a majority of the voters of a shard that it leads miss it. The voters have an
// election timeout to respond, because their links may have a high latency. countSilence asks again meanwhile.
func (e *Elector) inquire(ctx context.Context, node uint64) {
	ctx, cancel := context.WithTimeout(ctx, e.c.Election)
	defer cancel()
	groups := e.groupsLedBy(node)
	others := slices.Compact(slices.Sorted(slices.Values(slices.Concat(groups...))))
	others = slices.DeleteFunc(others, func(n uint64) bool { return n == e.c.Self || n == node })
	// missedBy receives each node that misses the leader, and 0 for any other result.
	missedBy := make(chan uint64, len(others))
	for _, n := range others {
		go func() {
			if missed, err := e.c.Misses(ctx, n, node); !missed || err != nil {
				n = 0
			}
			missedBy <- n
		}()
	}
	agreed := map[uint64]bool{e.c.Self: true}
	confirmed := func(voters []uint64) bool { return Majority(voters, func(n uint64) bool { return agreed[n] }) }
	for range others {
		agreed[<-missedBy] = true
		if slices.ContainsFunc(groups, confirmed) {
			if e.Misses(node) { // a message may have arrived meanwhile
				e.Lost(node)
			}
			return
		}
	}
}

// groupsLedBy returns the voters of each local shard that a node leads.
func (e *Elector) groupsLedBy(node uint64) (groups [][]uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, r := range e.ledByLocked(node) {
		groups = append(groups, e.c.Members.VotersOf(r.ShardID()))
	}
	return groups
}

// Lost declares a node failed. This node then campaigns, in its turns, for each shard that the failed one led.
func (e *Elector) Lost(node uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	// Several signs can report one failure, and only the first starts campaigns.
	if e.lostWithinLocked(node, e.c.Election) {
		return
	}
	e.lostAt[node] = time.Now()
	for _, r := range e.ledByLocked(node) {
		id := r.ShardID()
		known, lost := r.Leader(), e.c.Members.ReplicaOf(id, node)
		for _, wait := range e.turns(vacancy{shardID: id, voters: e.c.Members.VotersOf(id), lost: node}) {
			time.AfterFunc(wait, func() { e.campaign(r, lost, known) })
		}
	}
}

// SetSlow makes this node campaign after all others, or in its usual turn again. It must still campaign, because it
// may have the longest log.
func (e *Elector) SetSlow(slow bool) { e.slow.Store(slow) }

// turns returns the delays of this node's campaigns, or none if it is no candidate. There are two, because a candidate
// with a short log cannot win, and may be the only one whose first campaign came in time.
func (e *Elector) turns(v vacancy) []time.Duration {
	candidates := v.candidates()
	rank, n := slices.Index(candidates, e.c.Self), len(candidates)
	if rank < 0 {
		return nil
	}
	if e.slow.Load() {
		rank += n
	}
	turn := e.c.Election / 5
	return []time.Duration{time.Duration(rank) * turn, time.Duration(rank+n) * turn}
}

// campaign makes a replica campaign, unless it has learned of another leader than known, or the elector is closed.
func (e *Elector) campaign(r Candidate, lost uint64, known raft.Leader) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if now := r.Leader(); e.replicas != nil && (now.ReplicaID == 0 || now == known) {
		r.Campaign(lost)
	}
}
