//go:build integration

package sim

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/bootstrap"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/system"
)

// fleet runs nodes in slots with fixed names and addresses, as a StatefulSet does. Slots count from 1.
type fleet struct {
	c    *cluster
	size uint64
	// flaky makes empty nodes crash, and loses their requests and the responses.
	flaky bool
	disks uint64
}

// in returns the member in a slot, or nil if the slot's disks are empty.
func (f *fleet) in(slot uint64) *node {
	f.c.mu.Lock()
	defer f.c.mu.Unlock()
	for _, n := range f.c.nodes {
		if !n.lost && n.urls[0] == address("peer", slot) {
			return n
		}
	}
	return nil
}

func (f *fleet) stop(slot uint64) {
	if err := f.in(slot).die(false, nil); err != nil {
		f.c.tb.Error(err)
	}
}

func (f *fleet) loseDisks(slot uint64) {
	if err := f.c.lose(f.in(slot)); err != nil {
		f.c.tb.Error(err)
	}
	f.startEmpty(slot)
}

// startEmpty starts a node with the state auto and empty disks in the background.
func (f *fleet) startEmpty(slot uint64) {
	f.disks++
	c, rnd := f.c, rand.New(rand.NewPCG(f.c.options.seed, 100+f.disks))
	j := peer.Joining{Name: address("node", slot), PeerURLs: []string{address("peer", slot)}, DataDirID: address("empty", f.disks), Version: system.Version}
	s := bootstrap.Search{
		Peers: f.peersOf(slot), Probe: f.probe, Log: slog.New(slog.DiscardHandler),
		Join: func(ctx context.Context, m datadir.Member) (datadir.Identity, error) { return f.join(ctx, m.ID, j) },
	}
	c.wg.Go(func() {
		for c.ctx.Err() == nil {
			life := time.Hour
			if f.flaky {
				life = 10 * time.Millisecond << rnd.IntN(9)
			}
			ctx, crash := context.WithTimeout(c.ctx, life)
			admitted, err := s.Run(ctx)
			if crash(); err != nil {
				continue
			}
			if admitted == nil {
				c.tb.Errorf("%s would start as an initial member", j.Name)
				return
			}
			f.startAdmitted(slot, j.DataDirID, *admitted)
			return
		}
	})
}

func (f *fleet) startAdmitted(slot uint64, instance string, id datadir.Identity) {
	n := newNode(f.c, id.NodeID, id.Replica)
	n.name, n.instance, n.urls = address("node", slot), instance, []string{address("peer", slot)}
	for _, m := range id.Nodes {
		n.told = append(n.told, m.ID)
	}
	f.c.mu.Lock()
	f.c.nodes = append(f.c.nodes, n)
	f.c.mu.Unlock()
	f.c.revive(n)
}

func (f *fleet) peersOf(slot uint64) (peers []datadir.Member) {
	for other := uint64(1); other <= f.size; other++ {
		if other != slot {
			peers = append(peers, datadir.Member{ID: other, Name: address("node", other)})
		}
	}
	return peers
}

func (f *fleet) drops() bool { return f.flaky && f.c.net.drawn(func(faults) int { return 250 }) }

// probe stands in for the handshakes. Every peer accepts the node as an initial member, as one with a stale record does.
func (f *fleet) probe(_ context.Context, m datadir.Member) bootstrap.Finding {
	n := f.in(m.ID)
	if f.drops() || n != nil && n.running() == nil {
		return bootstrap.Finding{Mismatch: errLost}
	}
	return bootstrap.Finding{HasCluster: n != nil}
}

// join delivers a join request. The member handles it to the end, even if the caller crashes.
func (f *fleet) join(ctx context.Context, slot uint64, j peer.Joining) (datadir.Identity, error) {
	var id datadir.Identity
	done := make(chan error, 1)
	f.c.wg.Go(func() {
		var p *process
		if n := f.in(slot); n != nil && pause(f.c.ctx, f.c.net.dawdle()) {
			p = n.running()
		}
		if p == nil || !p.enter() {
			done <- errLost
			return
		}
		defer p.leave()
		state, err := p.member.Service(true).Admit(p.ctx, j)
		switch {
		case f.drops():
			err = errLost
		case errors.Is(err, system.ErrFirstMember):
			err = bootstrap.ErrInitial
		case err == nil:
			m, _ := member.MemberAt(state, j.PeerURLs)
			id.NodeID, id.Replica = m.ID, state.ReplicaOf(shardmap.SystemShard, m.ID)
			for _, m := range state.SortedNodes() {
				id.Nodes = append(id.Nodes, datadir.Member{ID: m.ID})
			}
		}
		done <- err
	})
	select {
	case err := <-done:
		return id, err
	case <-ctx.Done():
		return datadir.Identity{}, context.Cause(ctx)
	}
}

// awaitSettled waits until each slot runs a member that votes, and there are no other members.
func (f *fleet) awaitSettled() {
	f.c.tb.Helper()
	f.c.eventually("each slot has one voting member", func() bool {
		time.Sleep(100 * time.Millisecond)
		ctx, cancel := context.WithTimeout(f.c.ctx, 3*time.Second)
		defer cancel()
		all := f.c.alive()
		unsettled := func(p *process) bool {
			return len(p.State().Nodes) != int(f.size) || !p.settledMembers(ctx) || p.member.CheckJoined() != nil
		}
		return len(all) == int(f.size) && !slices.ContainsFunc(all, unsettled) && len(f.c.alive()) == len(all)
	})
}
