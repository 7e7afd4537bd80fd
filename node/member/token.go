package member

import (
	"context"

	"github.com/latchkey-db/latchkey/node/keyring"
)

// changeToken returns when the member has no unfinished change of the cluster token and no public peer key, or ctx ends.
func (m *Member) changeToken(ctx context.Context) {
	m.c.Keyring.Run(ctx, keyring.Cluster{
		Members: func(ctx context.Context) ([]uint64, error) {
			_, err := m.Cluster.Members(ctx, true)
			return m.Roster.Nodes(), err
		},
		Mesh: m.Network, Name: m.Roster.Name, Interval: m.c.Election, Timeout: m.c.Timeout,
	})
}
