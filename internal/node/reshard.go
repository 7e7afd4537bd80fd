package node

import (
	"cmp"
	"context"
	"time"

	"github.com/latchkey-db/latchkey/internal/placement/reshard"
	"github.com/latchkey-db/latchkey/internal/remote"
)

// reshardSpacing is reshard.Config.Spacing: twice the time after which a leader checkpoints an inherited lease.
const reshardSpacing = 10 * time.Second

// startResharding starts the driver of reshards. It runs before the node serves, because a crash may have
// left shards that only a driver activates.
func (n *Node) startResharding(o *Options) {
	n.resharding = reshard.Start(reshard.Config{
		Cluster: n.cluster, Replicas: n.replicas,
		Leaders:  &remote.Leaders{Mesh: n.peers.mesh, Shard: n.replicas.Get, NodeOf: n.membership.NodeOf},
		Election: n.electionTimeout, Timeout: requestTimeout(o.Config), Log: n.log,
		Spacing:    cmp.Or(o.ReshardSpacing, reshardSpacing),
		CheckSpace: func(bytes uint64) error { return n.space.Check(bytes, 0) },
	})
}

// followLayout keeps fast failover in step with the shards that serve, until ctx ends.
func (n *Node) followLayout(ctx context.Context) {
	for ctx.Err() == nil {
		layout := n.replicas.Layout()
		n.peers.succession.Follow(n.peers.candidates())
		select {
		case <-layout.Current.Done():
		case <-ctx.Done():
		}
	}
}
