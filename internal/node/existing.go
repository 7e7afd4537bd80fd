package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
	"github.com/latchkey-db/latchkey/internal/node/identity"
	"github.com/latchkey-db/latchkey/internal/node/join"
	"github.com/latchkey-db/latchkey/internal/node/metrics"
	"github.com/latchkey-db/latchkey/internal/node/ports"
	"github.com/latchkey-db/latchkey/internal/peer"
)

// joinPause lies between two rounds of asking the members of a cluster to let this node join.
const joinPause = time.Second

// joinCluster asks the nodes of --initial-cluster, in turn, to let this one join, until one does or says that it never
// will. instance is that of the node's data directory.
func (n *Node) joinCluster(ctx context.Context, o *Options, instance string) (_ datadir.Identity, err error) {
	c := o.Config
	if err := join.CheckJoinable(c); err != nil {
		return datadir.Identity{}, err
	}
	n.metrics.Waiting.Set(metrics.WaitJoin)
	if err := n.openTLS(o); err != nil {
		return datadir.Identity{}, err
	}
	secure, err := n.openPeerTLS(o)
	if err = cmp.Or(err, n.openProbes(o)); err != nil {
		return datadir.Identity{}, err
	}
	ask := n.newJoiner(o, instance, secure)
	if c.ClusterToken == config.DefaultClusterToken {
		var guest *peer.Guest
		guest, err = ask.BecomeGuest()
		if err != nil {
			return datadir.Identity{}, err
		}
		defer func() {
			guest.Close() // closes the listeners
			if n.peerListeners = nil; err == nil {
				n.peerListeners, err = ports.ListenPeers(c)
			}
		}()
		if err := secure.Serve(guest.Mesh, n.peerListeners); err != nil {
			return datadir.Identity{}, err
		}
	}
	said := ""
	for {
		for _, m := range identity.FirstNodes(c) {
			if slices.Equal(m.PeerURLs, ask.Request.PeerURLs) {
				continue
			}
			id, err := ask.Join(ctx, m.PeerURLs)
			if err == nil {
				return id, nil
			}
			var refused *peer.RefusedError
			switch {
			case ctx.Err() != nil:
				return datadir.Identity{}, context.Cause(ctx)
			case errors.As(err, &refused) && refused.Kind != peer.RefusedOther && refused.Kind != peer.RefusedAddress:
				return datadir.Identity{}, fmt.Errorf("%w: %w", ErrRefused, err)
			case err.Error() != said:
				said = err.Error()
				n.log.Warn("waiting for a cluster member to admit this node", slog.String("asked", m.Name), slog.String("error", said))
			}
		}
		if !timing.Sleep(ctx, joinPause) {
			return datadir.Identity{}, context.Cause(ctx)
		}
	}
}

// newJoiner returns the join client of a data directory's instance.
func (n *Node) newJoiner(o *Options, instance string, secure ports.PeerTLS) *join.Client {
	return join.NewClient(join.Config{Flags: o.Config, TLS: secure, Redirect: o.RedirectPeers, Log: n.log}, instance)
}
