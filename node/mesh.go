package node

import (
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/peer/relay"
	"github.com/latchkey-db/latchkey/node/join"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/node/startup"
)

// openMesh connects the node to its peers, and accepts their connections.
func (n *Node) openMesh(o *Options) error {
	id := n.dir.Identity()
	roster := n.member.Roster
	secure, err := n.openPeerTLS(o)
	if err != nil {
		return err
	}
	n.peerTLS = secure
	n.joins = &join.Server{Dir: n.dir, Keyring: n.keyring, Member: n.member}
	settings := &o.Config.PeerTLS
	cfg := peer.Config{
		Keys: n.keyring.Keys, Node: id.NodeID, DataDirID: id.DataDirID,
		ClusterID:  func() uint64 { return roster.State().Cluster.ID },
		Membership: func(other uint64) peer.Membership { return n.checker.Describe(roster.Says(other)) },
		URLs:       roster.URLs, Admit: roster.Admit, Join: n.joins.Admit, Expects: n.joins.Expects, Certifies: n.certifiesPeers, Redirect: o.RedirectPeers,
		Refused: n.member.Refused, Gone: n.member.Gone, Unhurried: member.Unhurried, Urgent: relay.Urgent,
		Called:    func(c peer.Caller) { n.checker.Called(c) },
		TLS:       secure.Dialing,
		Addresses: func() peer.AddressCheck { return ports.AddressCheck(settings, n.checker.ChecksAddresses()) },
		Traffic:   n.metrics.Traffic(),
		Timeout:   member.SilentElections * o.Config.ElectionTimeout, MaxFrame: ports.MaxPeerFrame(o.Config), Log: n.log,
	}
	n.checker, cfg.Status = n.startup.Prepare(startup.Peering{Member: n.member, Mesh: cfg, TLS: secure, Backups: n.backups.store})
	ports.WarnOfUncheckedAddresses(o.Config, n.checker.ChecksAddresses(), n.log)
	n.mesh = peer.New(cfg)
	if err := secure.Serve(n.mesh, n.peerListeners); err != nil {
		return err
	}
	n.startup.Connect(n.mesh)
	return nil
}
