package startup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/bootstrap"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/system"
)

// errAdmitted ends a start after the directory has got another identity.
var errAdmitted = errors.New("the cluster has admitted this node")

// discover returns nil if the node is to start as an initial member, and errAdmitted if it has joined a cluster.
func (f *Finder) discover(ctx context.Context) error {
	c, id := f.c.Flags, f.dir.Identity()
	ask := f.newJoiner(id.JoiningDataDirID(), f.peerTLS)
	ask.Request.Name = c.Name
	admitted, err := f.checker.Discover(ctx, identity.ListedPeers(c), f.member.Roster.State().Cluster.ID, func(ctx context.Context, m datadir.Member) (datadir.Identity, error) {
		id, err := f.askToJoin(ctx, ask, m)
		if errors.Is(err, system.ErrFirstMember) {
			err = bootstrap.ErrInitial
		}
		return id, err
	})
	if err != nil {
		return err
	}
	if admitted == nil {
		f.reachMembers()
		return nil
	}
	admitted.LogShards = cmp.Or(uint64(c.LogShards), admitted.LogShards)
	f.c.Log.Info("joined the cluster", slog.String("member_id", fmt.Sprintf("%x", admitted.NodeID)), slog.Bool("discards_old_data", id.Whole))
	if err := f.dir.Bind(*admitted); err != nil {
		return err
	}
	return errAdmitted
}
