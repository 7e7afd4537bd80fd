package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
)

var errMismatch = errors.New("the peer has another --initial-cluster, was restored from a backup, or is still joining")

var errOtherCluster = errors.New("it has another cluster than the one that removed this node; to join it, empty this node's data directory")

// Discover replaces Check for a node with the state auto that has no cluster yet, or whose member was removed. listed are
// the peers in its flags, and former is the cluster whose data it has, or 0. The results are those of Search.Run.
func (g *Checker) Discover(ctx context.Context, listed []datadir.Member, former uint64,
	join func(context.Context, datadir.Member) (datadir.Identity, error),
) (*datadir.Identity, error) {
	s := Search{Peers: listed, Join: join, Log: g.mesh.Log}
	s.Removed = g.dir.Identity().Successor != ""
	if s.Removed {
		s.Probe = func(ctx context.Context, m datadir.Member) Finding {
			found, err := g.probe(ctx, m.PeerURLs, peer.NoCluster)
			if !found.OtherCluster {
				return Finding{Mismatch: err}
			}
			// The directory may have the last copy of a cluster that was lost and created again.
			if found, err = g.probe(ctx, m.PeerURLs, former); err != nil || found.OtherCluster {
				return Finding{Mismatch: cmp.Or(err, errOtherCluster)}
			}
			return Finding{HasCluster: true}
		}
		return s.Run(ctx)
	}
	if err := g.dir.MarkListed(); err != nil {
		return nil, err
	}
	g.held.Store(true) // a peer with the state new must not count this node toward its majority
	var mu sync.Mutex
	matching := make(map[uint64]probeResult)
	stop := g.watchBackups(ctx)
	defer stop()
	s.Peers, s.Callers = g.peers, g.callers
	s.Veto = func() (string, error) { return g.veto(), g.remember() }
	s.Probe = func(ctx context.Context, m datadir.Member) Finding {
		r := g.examine(ctx, m)
		if r.stance != agrees && r.stance != admits {
			return Finding{HasCluster: r.hasCluster, Mismatch: cmp.Or(r.failure, errMismatch)}
		}
		mu.Lock()
		defer mu.Unlock()
		matching[m.ID] = r
		return Finding{HasCluster: r.hasCluster || r.stance == admits, Veto: r.veto}
	}
	admitted, err := s.Run(ctx)
	if admitted != nil || err != nil {
		return admitted, errors.Join(err, g.remember())
	}
	results := slices.Collect(maps.Values(matching))
	return nil, errors.Join(g.adoptAddressCheck(results), g.pass(results))
}
