package admin

import (
	"context"
	"slices"
	"strconv"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/system"
)

// checks implements latchkey.v1.Checks.
type checks struct {
	latchkeyv1.UnsafeChecksServer
	mounted
}

// CheckCluster probes the members and evaluates their responses.
func (c *checks) CheckCluster(ctx context.Context, r *latchkeyv1.CheckClusterRequest) (*latchkeyv1.ClusterCheck, error) {
	if err := c.requireReadAll(ctx); err != nil {
		return nil, err
	}
	check, err := c.s.c.Check(ctx, func(state *system.State) ([]uint64, error) { return selectNodes(state, r.GetStop()) })
	if err != nil {
		return nil, c.status(err)
	}
	return check, nil
}

// selectNodes returns the members with one of some names, IDs or zones. An ambiguous word selects all its matches.
func selectNodes(state *system.State, words []string) (nodes []uint64, _ error) {
	for _, word := range words {
		id, _ := strconv.ParseUint(word, 16, 64) // no member has the ID 0
		found := false
		for _, n := range state.Nodes {
			matches := word != "" && (n.Name == word || n.Zone == word || n.ID == id)
			found = found || matches
			if matches && !slices.Contains(nodes, n.ID) {
				nodes = append(nodes, n.ID)
			}
		}
		if !found {
			return nil, invalid("no member has the name, ID or zone %.100q; latchkey placement status lists the names and zones", word)
		}
	}
	return nodes, nil
}
