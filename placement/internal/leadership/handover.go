package leadership

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/raft"
)

const (
	// handoversAtOnce is how many shards a stopping node transfers concurrently. More would lengthen each shard's pause.
	handoversAtOnce = 2
	// handoverElections bounds one transfer, in election timeouts.
	handoverElections = 4
	// handoverAttempts is how often a departing leader tries each successor.
	handoverAttempts = 3
)

// Drain transfers all of this node's leaderships.
func (p *Policy) Drain(ctx context.Context) {
	var mu sync.Mutex
	var left []uint64 // protected by mu
	var transfers errgroup.Group
	transfers.SetLimit(handoversAtOnce)
	loads, _ := p.loads()
	for _, r := range p.replicas() {
		if r == p.c.System {
			_ = transfers.Wait() // failures are in left
		}
		if p.leader(r) != p.c.Self {
			continue
		}
		nodes := successors(p.view(r, loads), departure)
		if len(nodes) == 0 {
			continue
		}
		before := maps.Clone(loads)
		loads[nodes[0]] += shardLoad
		transfers.Go(func() error {
			if !p.handOver(ctx, r, before) {
				mu.Lock()
				defer mu.Unlock()
				left = append(left, r.ShardID())
			}
			return nil
		})
	}
	_ = transfers.Wait() // failures are in left
	if len(left) > 0 && len(p.c.Members.Voters()) > 1 {
		p.c.Log.Warn("cannot transfer leadership before shutdown; the remaining nodes will hold elections", slog.Any("shards", left))
	}
}

// Yield transfers this node's leadership of a data shard to another of its voters, if one can take it.
func (p *Policy) Yield(ctx context.Context, shardID uint64) {
	r := p.c.Data()[shardID]
	loads, _ := p.loads()
	if r == nil || p.handOver(ctx, r, loads) {
		return
	}
	// No voter on a staying node took over. Leaving nodes decline offers, but one must lead until its replica has moved.
	state := p.c.State()
	for _, node := range state.StoringNodes(shardID) {
		replica := p.c.Members.ReplicaOf(shardID, node)
		if _, ok := r.Follows(replica); ok && state.Nodes[node].Leaving && r.Transfer(replica) == nil {
			return
		}
	}
}

// Move transfers this node's leaderships to the node that an operator has chosen, and reports whether that leads the system shard.
func (p *Policy) Move(ctx context.Context, node uint64) bool {
	for _, r := range p.replicas() {
		if r != p.c.System && p.leader(r) == p.c.Self && slices.Contains(p.c.Members.VotersOf(r.ShardID()), node) && p.caughtUp(ctx, node, r) {
			p.offer(ctx, r, node)
		}
	}
	moved := p.offer(ctx, p.c.System, node)
	return moved && p.leader(p.c.System) == node // if the target loses its election, a third node can win the next
}

// handOver transfers one leadership to the best successor that takes it.
func (p *Policy) handOver(ctx context.Context, r *raft.Replica, loads map[uint64]int) bool {
	for range handoverAttempts {
		for _, node := range successors(p.view(r, loads), departure) {
			if ctx.Err() != nil {
				return false
			}
			if p.caughtUp(ctx, node, r) && p.offer(ctx, r, node) {
				return true
			}
			// A new leader may not serve yet, but must not be asked to transfer again.
			if by := p.leader(r); by != 0 && by != p.c.Self {
				return true
			}
		}
	}
	return false
}

// caughtUp asks a node whether its replica can lead without delay.
func (p *Policy) caughtUp(ctx context.Context, node uint64, r *raft.Replica) bool {
	return raft.Live(ctx, r, p.c.Members.ReplicaOf(r.ShardID(), node), p.applied(node, r))
}

// applied binds Config.Applied to a node and a shard.
func (p *Policy) applied(node uint64, r *raft.Replica) func(context.Context) (uint64, error) {
	return func(ctx context.Context) (uint64, error) { return p.c.Applied(ctx, node, r.ShardID()) }
}

// offer makes one attempt to transfer a leadership, and reports whether it succeeded.
func (p *Policy) offer(ctx context.Context, r *raft.Replica, node uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, handoverElections*p.c.Election)
	defer cancel()
	if r == p.c.System {
		resume := p.c.Release(ctx)
		defer resume()
	}
	err := r.HandOver(ctx, p.c.Members.ReplicaOf(r.ShardID(), node), p.applied(node, r))
	p.offered(node, err == nil)
	if err != nil {
		p.c.Log.Debug("leadership transfer failed", slog.Uint64("shard", r.ShardID()), slog.Any("error", err))
	}
	return err == nil
}
