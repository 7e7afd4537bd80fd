package planner

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/natural"
)

// ErrUnsafe is returned for a change that cannot finish, or would lose a quorum, with the nodes that are up.
var ErrUnsafe = errors.New("too few nodes are up")

// CheckMove returns ErrUnsafe unless a shard has a healthy majority before, during and after a move. from
// is 0 to add a replica, and to is 0 to drop one.
func (c *Cluster) CheckMove(s *Shard, from, to uint64) error {
	if why := c.unsafe(s, from, to); why != "" {
		return fmt.Errorf("%w: %s", ErrUnsafe, why)
	}
	return nil
}

func (c *Cluster) unsafe(s *Shard, from, to uint64) string {
	if s.Leader == 0 {
		return fmt.Sprintf("shard %d has no leader", s.ID)
	}
	if to != 0 && !c.Node(to).Up {
		return c.Name(to) + " is down"
	}
	if to != 0 && c.Node(to).Short {
		return c.Name(to) + " is short of disk space"
	}
	healthy := replaced(s.Healthy, 0, to)
	for _, voters := range [][]uint64{s.StoringNodes, replaced(s.StoringNodes, 0, to), replaced(s.StoringNodes, from, to)} {
		if overlap(voters, healthy) <= len(voters)/2 {
			return fmt.Sprintf("shard %d would have no quorum, because its replicas on %s are down or behind", s.ID, c.names(without(voters, healthy)))
		}
	}
	return ""
}

// CheckDrain returns ErrUnsafe unless the nodes that are up can take over all replicas of a node.
func (c *Cluster) CheckDrain(node uint64) error {
	up := without(c.up(), []uint64{node})
	for i := range c.Shards {
		s := &c.Shards[i]
		if !slices.Contains(s.StoringNodes, node) {
			continue
		}
		var to uint64
		if free := without(up, s.StoringNodes); len(free) > 0 {
			to = free[0]
		} else if len(s.StoringNodes) <= c.Factor {
			return fmt.Errorf("%w: no node that is up can take the replica of shard %d; start or add a node first", ErrUnsafe, s.ID)
		}
		if err := c.CheckMove(s, node, to); err != nil {
			return err
		}
	}
	return nil
}

// CheckFactor returns ErrUnsafe if a higher factor needs more nodes than are up.
func (c *Cluster) CheckFactor(factor int) error {
	if up := len(c.up()); c.Factor != 0 && factor > c.Factor && factor > up {
		return fmt.Errorf("%w: the factor is %d, and %d nodes that can hold replicas are up; start the others first", ErrUnsafe, factor, up)
	}
	return nil
}

// up returns the nodes that can receive a replica now.
func (c *Cluster) up() (nodes []uint64) {
	for _, n := range c.Nodes {
		if n.usable() && n.Up {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

func (c *Cluster) names(nodes []uint64) string {
	names := make([]string, len(nodes))
	for i, n := range nodes {
		names[i] = c.Name(n)
	}
	slices.SortFunc(names, natural.Compare)
	return strings.Join(names, ",")
}
