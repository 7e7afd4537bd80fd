package system

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// minSystemVoters is the lowest cap that survives a failure.
const minSystemVoters = 3

// ErrBadVoters is returned for a cap on the system shard's voters that is invalid or does not suit the replication factor.
var ErrBadVoters = errors.New("invalid number of system voters")

// checkVoters validates the cap on the system shard's voters.
func (p PlacementRecord) checkVoters() error {
	switch n := p.SystemVoters; {
	case n == 0:
	case n < minSystemVoters || n%2 == 0:
		return fmt.Errorf("%w: give an odd number of at least %d, or 0 for every node", ErrBadVoters, minSystemVoters)
	case p.Factor == 0:
		return fmt.Errorf("%w: a cap of %d needs a replication factor; set a factor, or set the system voters to 0", ErrBadVoters, n)
	case n < p.Factor:
		return fmt.Errorf("%w: %d would survive fewer failures than the replication factor of %d; raise the system voters", ErrBadVoters, n, p.Factor)
	}
	return nil
}

// SetStandbys marks exactly these members as standbys (docs/design/voters.md). It returns ErrStale unless members is
// the current ClusterRecord.Members.
func (c *Cluster) SetStandbys(ctx context.Context, standbys []uint64, members uint64) error {
	return c.changePlacement(ctx, placementCommand{Op: opStandbys, Version: members, Standbys: standbys})
}

// Standbys returns the members that are marked as standbys, in rising order.
func (s *State) Standbys() (nodes []uint64) {
	for _, n := range s.SortedNodes() {
		if n.Standby {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

func (r *run) standbys(p placementCommand) error {
	if p.Version != r.current().Cluster.Members {
		return ErrStale
	}
	r.markStandbys(p.Standbys)
	return nil
}

// markStandbys replaces the marks, or clears them if there is no cap. It invalidates all changes that were planned earlier.
func (r *run) markStandbys(standbys []uint64) {
	s := r.change()
	s.Cluster.Members++
	r.out.set(clusterKey(), s.Cluster)
	for _, n := range s.SortedNodes() {
		if standby := s.Placement.SystemVoters != 0 && slices.Contains(standbys, n.ID); standby != n.Standby {
			n.Standby = standby
			s.Nodes[n.ID] = n
			r.out.set(nodeKey(n.ID), n)
		}
	}
}
