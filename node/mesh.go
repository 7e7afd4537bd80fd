package node

import (
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/peer/relay"
	"github.com/latchkey-db/latchkey/node/join"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/node/startup"
)

// peering is a node's connection to its peers.
type peering struct {
	mesh    *peer.Mesh
	peerTLS ports.PeerTLS
	// finder finds the node's cluster.
	finder *startup.Finder
	// joins responds to the join requests of other nodes.
	joins *join.Server
}

// connectPeers connects the node to its peers, and accepts their connections.
func (e *env) connectPeers(l *local, m *member.Member) (*peering, error) {
	secure, err := e.loadPeerTLS()
	if err != nil {
		return nil, err
	}
	dir, roster := l.storage.dir, m.Roster
	id := dir.Identity()
	joins := &join.Server{Dir: dir, Keyring: l.secrets.keyring, Member: m}
	cfg := peer.Config{
		Keys: l.secrets.keyring.Keys, Node: id.NodeID, DataDirID: id.DataDirID,
		ClusterID: func() uint64 { return roster.State().Cluster.ID },
		URLs:      roster.URLs, Admit: roster.Admit, Join: joins.Admit, Expects: joins.Expects, Certifies: l.secrets.certified, Redirect: e.options.RedirectPeers,
		Refused: m.Refused, Gone: m.Gone, Unhurried: member.Unhurried, Urgent: relay.Urgent,
		TLS:     secure.Dialing,
		Traffic: e.metrics.Traffic(),
		Timeout: member.SilentElections * e.flags.ElectionTimeout, MaxFrame: ports.MaxPeerFrame(e.flags), Log: e.log,
	}
	mesh, finder, err := e.startup.Connect(startup.Peering{
		Dir: dir, Member: m, Mesh: cfg, TLS: secure, Listeners: l.peerListeners.take(), Backups: l.destination,
	})
	if err != nil {
		return nil, err
	}
	e.shutdown.add(closeMesh, mesh.Close) // idempotent: the member closes it too after its Open
	return &peering{mesh: mesh, peerTLS: secure, finder: finder, joins: joins}, nil
}
