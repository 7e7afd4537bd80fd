package node

import (
	"cmp"
	"context"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/node/startup"
)

// openDir opens the data directory. If that takes a repair or a join, the node serves its probes meanwhile.
func (e *env) openDir(ctx context.Context, clients *clientListeners, peers *listeners) (*datadir.Dir, error) {
	early := startup.Ports{
		Open:              func() (ports.PeerTLS, error) { return e.openPortsEarly(clients) },
		TakePeerListeners: peers.take,
		ListenPeers: func() (err error) {
			peers.open, err = ports.ListenPeers(e.flags)
			return err
		},
	}
	dir, err := e.startup.OpenDir(ctx, early, func(id *datadir.Identity, from, to string) error {
		if err := e.checkMigration(ctx, id); err != nil {
			return err
		}
		return e.migrate(id, from, to)
	})
	if err != nil {
		return nil, err
	}
	e.shutdown.addCloser(closeDir, dir.Close)
	return dir, nil
}

// openPortsEarly is startup.Ports.Open.
func (e *env) openPortsEarly(clients *clientListeners) (ports.PeerTLS, error) {
	clientTLS, err := e.loadClientTLS(clients)
	if err != nil {
		return ports.PeerTLS{}, err
	}
	peerTLS, err := e.loadPeerTLS()
	_, probesErr := e.serveProbes(clients, clientTLS)
	return peerTLS, cmp.Or(err, probesErr)
}

// checkMigration applies the rules for raising an older cluster to a data directory of format 1. The member's own
// checks would come too late, because release 0.1 cannot open a converted directory.
func (e *env) checkMigration(ctx context.Context, id *datadir.Identity) error {
	secure, err := e.loadPeerTLS()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, e.flags.ElectionTimeout)
	defer cancel()
	mesh := peer.Config{TLS: secure.Dialing, Redirect: e.options.RedirectPeers, Timeout: e.flags.ElectionTimeout, Log: e.log}
	var probes errgroup.Group
	for _, m := range id.Nodes {
		probes.Go(func() error {
			if m.ID != id.NodeID && peer.RunsFirstRelease(ctx, mesh, m.PeerURLs) {
				return member.OldMemberError(m.Name)
			}
			return nil
		})
	}
	if err := probes.Wait(); err != nil {
		return err
	}
	if e.flags.HoldClusterVersion {
		return member.HeldError(e.flags.Name)
	}
	return nil
}

// migrate converts a data directory of format 1. See datadir.Migration.
func (e *env) migrate(id *datadir.Identity, from, to string) error {
	e.log.Info("migrating the data directory from format 1; the previous release cannot open it afterwards")
	for _, host := range []string{"system", "data"} {
		if err := raft.MigrateHost(filepath.Join(from, host), filepath.Join(to, host), e.log); err != nil {
			return err
		}
	}
	id.PeerSecret = identity.MigratedSecret(id.DeploymentID)
	return nil
}
