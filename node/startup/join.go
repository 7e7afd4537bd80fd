package startup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/bootstrap"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/join"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/metrics"
	"github.com/latchkey-db/latchkey/node/ports"
)

// joinPause is the time between two rounds of join requests.
const joinPause = time.Second

// joinCluster asks the nodes of --initial-cluster in turn, until one admits this node or rejects it for good. dataDirID
// identifies the node's data directory.
func (s *Startup) joinCluster(ctx context.Context, p Ports, dataDirID string) (_ datadir.Identity, err error) {
	c := s.c.Flags
	if err := join.CheckJoinable(c); err != nil {
		return datadir.Identity{}, err
	}
	s.c.Waiting.Set(metrics.WaitJoin)
	secure, err := p.Open()
	if err != nil {
		return datadir.Identity{}, err
	}
	ask := s.newJoiner(dataDirID, secure)
	if config.PublicToken(c.ClusterToken) {
		var guest *peer.Guest
		guest, err = ask.BecomeGuest()
		if err != nil {
			return datadir.Identity{}, err
		}
		listeners := p.TakePeerListeners()
		defer func() {
			guest.Close() // closes the listeners
			if err == nil {
				err = p.ListenPeers()
			}
		}()
		if err := secure.Serve(guest.Mesh, listeners); err != nil {
			return datadir.Identity{}, err
		}
	}
	said := ""
	for {
		for _, m := range identity.FirstNodes(c) {
			if slices.Equal(m.PeerURLs, ask.Request.PeerURLs) {
				continue
			}
			id, err := s.askToJoin(ctx, ask, m)
			if err == nil {
				return id, nil
			}
			var refused *peer.RefusedError
			switch {
			case ctx.Err() != nil:
				return datadir.Identity{}, context.Cause(ctx)
			case errors.As(err, &refused) && refused.Kind != peer.RefusedOther && refused.Kind != peer.RefusedAddress:
				return datadir.Identity{}, fmt.Errorf("%w: %w", bootstrap.ErrRefused, err)
			case err.Error() != said:
				said = err.Error()
				s.c.Log.Warn("waiting for a cluster member to admit this node", slog.String("asked", m.Name), slog.String("error", said))
			}
		}
		if !timing.Sleep(ctx, joinPause) {
			return datadir.Identity{}, context.Cause(ctx)
		}
	}
}

// askToJoin sends one join request. It stops the node if the member's release is too old.
func (s *Startup) askToJoin(ctx context.Context, ask *join.Client, to datadir.Member) (datadir.Identity, error) {
	id, err := ask.Join(ctx, to.PeerURLs)
	if errors.Is(err, member.ErrOldCluster) {
		s.c.Fail(err)
	}
	return id, err
}

// newJoiner returns the join client for a data directory ID.
func (s *Startup) newJoiner(dataDirID string, secure ports.PeerTLS) *join.Client {
	return join.NewClient(join.Config{Flags: s.c.Flags, TLS: secure, Redirect: s.c.RedirectPeers, Log: s.c.Log}, dataDirID)
}
