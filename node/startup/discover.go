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
func (s *Startup) discover(ctx context.Context) error {
	c, id := s.c.Flags, s.dir.Identity()
	ask := s.newJoiner(id.JoiningDataDirID(), s.peerTLS)
	ask.Request.Name = c.Name
	admitted, err := s.checker.Discover(ctx, identity.ListedPeers(c), s.member.Roster.State().Cluster.ID, func(ctx context.Context, m datadir.Member) (datadir.Identity, error) {
		id, err := s.askToJoin(ctx, ask, m)
		if errors.Is(err, system.ErrFirstMember) {
			err = bootstrap.ErrInitial
		}
		return id, err
	})
	if err != nil {
		return err
	}
	if admitted == nil {
		s.reachMembers()
		return nil
	}
	admitted.LogShards = cmp.Or(uint64(c.LogShards), admitted.LogShards)
	s.c.Log.Info("joined the cluster", slog.String("member_id", fmt.Sprintf("%x", admitted.NodeID)), slog.Bool("discards_old_data", id.Whole))
	if err := s.dir.Bind(*admitted); err != nil {
		return err
	}
	return errAdmitted
}
