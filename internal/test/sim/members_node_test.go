package sim

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement"
	"github.com/latchkey-db/latchkey/shard"
)

// knockPause lies between two attempts of a node to connect to the others.
const knockPause = 50 * time.Millisecond

// all returns all nodes that there ever were.
func (c *cluster) all() []*node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

// at returns the process that runs under a node's id, nil if there is none.
func (c *cluster) at(id uint64) *process {
	for _, n := range c.all() {
		if n.id == id {
			if p := n.running(); p != nil {
				return p
			}
		}
	}
	return nil
}

// answering returns the process that serves peer calls under a node's ID, or nil. It may not serve clients yet.
func (c *cluster) answering(id uint64) *process {
	for _, n := range c.all() {
		if n.id != id {
			continue
		}
		if p := n.latest(); p != nil && p.handler.Load() != nil {
			return p
		}
	}
	return nil
}

// alive returns the processes that run.
func (c *cluster) alive() []*process {
	var all []*process
	for _, n := range c.all() {
		if p := n.running(); p != nil {
			all = append(all, p)
		}
	}
	return all
}

// replicas are those of the process that have started.
func (p *process) replicas() []*raft.Replica {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.started {
		return nil
	}
	return append([]*raft.Replica{p.cluster.Replica()}, slices.Collect(maps.Values(p.local.Groups()))...)
}

// shards are the process's replicas of the data shards that serve.
func (p *process) shards() map[uint64]*shard.Data { return p.local.Serving() }

// letIn reports whether two processes let each other in, as nodes judge when they connect. What is sent away for good
// ends.
func letIn(a, b *process) bool {
	if a.node.c.monitor == nil && a.State().Cluster.ID != 0 && b.State().Cluster.ID != 0 {
		return true
	}
	here, there := a.admits(b), b.admits(a)
	return here && there
}

// admits stands in for the peer handshake.
func (p *process) admits(other *process) bool {
	err := p.Admit(peer.Hello{Node: other.node.id, DataDirID: other.node.instance, Membership: other.Says(p.node.id)})
	switch {
	case errors.Is(err, peer.ErrRemoved):
		other.member.Refused(&peer.RefusedError{Node: p.node.id, Kind: peer.RefusedRemoved, Proved: true})
	case errors.Is(err, peer.ErrBarred):
		other.member.Refused(&peer.RefusedError{Node: p.node.id, Kind: peer.RefusedBarred, Proved: true})
	}
	return err == nil
}

// knock connects to the others again and again until the process ends, as nodes do, so that one of which nothing is heard and which
// asks for nothing is told, too, when it is no member any more.
func (p *process) knock() {
	for pause(p.ctx, knockPause) {
		for _, id := range p.Nodes() {
			if to := p.node.c.answering(id); to != nil && to != p && p.node.c.net.connects(p.node.id, id) {
				letIn(p, to)
			}
		}
	}
}

// sendAway ends a process that the others don't let in.
func (p *process) sendAway(why error) {
	n := p.node
	n.mu.Lock()
	first := n.opened == p && n.sentAway == nil
	if first {
		n.sentAway = why
	}
	n.mu.Unlock()
	if first {
		n.c.wg.Go(func() {
			if err := n.die(false, nil); err != nil {
				n.c.tb.Error(err)
			}
		})
	}
}

// refused returns why the others did not let the node in, nil if they have.
func (n *node) refused() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sentAway
}

// election is Raft's shortest timeout of an election.
func (p *process) election() time.Duration {
	return electionTicks * cmp.Or(p.node.c.options.tick, tick)
}

// watchedGroup is a replica whose steps of membership the monitor hears of.
type watchedGroup struct {
	placement.Group
	p *process
}

var _ placement.Group = watchedGroup{}

func (g watchedGroup) Members(ctx context.Context) (raft.Members, error) {
	m, err := g.Group.Members(ctx)
	if err == nil {
		g.p.node.c.monitor.told(g.ShardID(), m)
	}
	return m, err
}

func (g watchedGroup) AddNonVoting(ctx context.Context, replicaID uint64, host string, version uint64) error {
	defer g.p.node.c.monitor.look()
	return g.Group.AddNonVoting(ctx, replicaID, host, version)
}

func (g watchedGroup) Promote(ctx context.Context, replicaID uint64, host string, version uint64) error {
	defer g.p.node.c.monitor.look()
	return g.Group.Promote(ctx, replicaID, host, version)
}

func (g watchedGroup) RemoveMember(ctx context.Context, replicaID, version uint64) error {
	defer g.p.node.c.monitor.look()
	return g.Group.RemoveMember(ctx, replicaID, version)
}

func (g watchedGroup) Demote(ctx context.Context, replicaID, version uint64) error {
	defer g.p.node.c.monitor.look()
	return g.Group.Demote(ctx, replicaID, version)
}
