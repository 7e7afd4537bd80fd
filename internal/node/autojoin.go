package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/latchkey-db/latchkey/internal/member"
	"github.com/latchkey-db/latchkey/internal/member/bootstrap"
	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
	"github.com/latchkey-db/latchkey/internal/node/identity"
	"github.com/latchkey-db/latchkey/system"
)

// errAdmitted ends a start after the directory has got another identity.
var errAdmitted = errors.New("the cluster has admitted this node")

// autopilotOf returns the membership policy of a node.
func autopilotOf(c *config.Config) member.Autopilot {
	return member.Autopilot{Admits: c.ClusterState == config.AutoCluster, RemoveAfter: c.RemoveDeadAfter, MinMembers: c.MinMembers}
}

// discovers reports whether the node has yet to find out which member it is.
func (n *Node) discovers() bool {
	id := n.dir.Identity()
	return n.auto && id.Unbound()
}

// discover returns nil if the node is to start as an initial member, and errAdmitted if it has joined a cluster.
func (n *Node) discover(ctx context.Context, o *Options) error {
	c, id := o.Config, n.dir.Identity()
	ask := n.newJoiner(o, id.JoinInstance(), n.peerTLS)
	ask.Request.Name = c.Name
	admitted, err := n.guard.Discover(ctx, identity.ListedPeers(c), n.member.Roster.State().Cluster.ID, func(ctx context.Context, m datadir.Member) (datadir.Identity, error) {
		id, err := ask.Join(ctx, m.PeerURLs)
		if errors.Is(err, system.ErrFirstMember) {
			err = bootstrap.ErrInitial
		}
		return id, err
	})
	if err != nil {
		return err
	}
	if admitted == nil {
		n.reachMembers()
		return nil
	}
	admitted.LogShards = cmp.Or(uint64(c.LogShards), admitted.LogShards)
	n.log.Info("joined the cluster", slog.String("member_id", fmt.Sprintf("%x", admitted.NodeID)), slog.Bool("discards_old_data", id.Whole))
	return cmp.Or(n.dir.Bind(*admitted), errAdmitted)
}

// wasRemoved reports whether the node has learned of its removal, and will ask to join again.
func (n *Node) wasRemoved() bool { return n.auto && n.member != nil && n.member.Removed() }

// startsOver reports whether a failed start is to be repeated, because the directory's identity changes.
func (n *Node) startsOver(o *Options, err error) bool {
	if n.markDamage(err) {
		return n.mayRepair(o)
	}
	return errors.Is(err, errAdmitted) || errors.Is(err, errRestored) || n.wasRemoved() && !n.serving
}
