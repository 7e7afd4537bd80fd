package startup

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/bootstrap"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/node/restoration"
)

// Peering is what a node has set up to talk to its peers.
type Peering struct {
	Dir    *datadir.Dir
	Member *member.Member
	// Mesh configures the node's mesh. Connect sets its Membership, Called, Addresses and Status.
	Mesh peer.Config
	TLS  ports.PeerTLS
	// Listeners belong to the mesh from the call of Connect.
	Listeners []ports.Listener
	// Backups is nil without --backup-url.
	Backups store.Store
}

// Finder finds or creates the cluster of a node that is connected to its peers.
type Finder struct {
	*Startup

	dir     *datadir.Dir
	member  *member.Member
	peerTLS ports.PeerTLS
	backups store.Store
	// checker prevents a second cluster. It sees the mesh's calls.
	checker *bootstrap.Checker
	// restoration is nil without the state auto.
	restoration *restoration.Agent
	mesh        *peer.Mesh
}

// Connect starts the node's mesh, which the caller must close. It dials the members if the node's identity is final.
// Otherwise Await dials them later, because a rejection of a provisional ID or secret would stop the node.
func (s *Startup) Connect(p Peering) (*peer.Mesh, *Finder, error) {
	f := &Finder{Startup: s, dir: p.Dir, member: p.Member, peerTLS: p.TLS, backups: p.Backups}
	// The checker and the mesh's configuration refer to each other. Neither makes a call before the mesh serves.
	cfg := p.Mesh
	cfg.Membership = func(other uint64) peer.Membership { return f.checker.Describe(f.member.Roster.Says(other)) }
	cfg.Called = func(c peer.Caller) { f.checker.Called(c) }
	cfg.Addresses = func() peer.AddressCheck { return ports.AddressCheck(&s.c.Flags.PeerTLS, f.checker.ChecksAddresses()) }
	f.checker = f.newChecker(cfg)
	if s.auto() {
		f.restoration = f.newRestoration()
		cfg.Status = func() ([]byte, error) { return json.Marshal(f.restoration.Status()) }
	}
	ports.WarnOfUncheckedAddresses(s.c.Flags, f.checker.ChecksAddresses(), s.c.Log)
	f.mesh = peer.New(cfg)
	if err := p.TLS.Serve(f.mesh, p.Listeners); err != nil {
		f.mesh.Close()
		return nil, nil, err
	}
	if m := f.mode(); m == modeResume || m == modeInitialize {
		f.reachMembers()
	}
	return f.mesh, f, nil
}

// Await returns nil when the node may initialize its directory and start Raft. See IdentityChanged for its errors.
func (f *Finder) Await(ctx context.Context) error {
	m := f.mode()
	switch m {
	case modeDiscover:
		return f.discover(ctx)
	case modeDiscoverOrRestore:
		return f.discoverOrRestore(ctx)
	case modeRestored:
		return f.awaitPeers(ctx, f.checkRestored)
	case modeInitialize:
		return f.awaitPeers(ctx, f.checker.Check)
	case modeResume:
		if err := f.checkNoDuplicate(ctx); err != nil {
			return err
		}
		return f.awaitPeers(ctx, f.checker.Check)
	case modeRepair, modeJoin: // OpenDir completes these
	}
	return fmt.Errorf("cannot start: the data directory was opened without its %s", m)
}

// mode returns the mode of the open directory.
func (f *Finder) mode() mode { return decide(f.c.Flags, directory{id: f.dir.Identity()}) }

func (f *Finder) reachMembers() {
	for _, id := range f.member.Roster.Nodes() {
		f.mesh.Reach(id)
	}
}

// checkNoDuplicate fails if another process responds as this member.
func (f *Finder) checkNoDuplicate(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, f.c.Flags.ElectionTimeout)
	defer cancel()
	if err := f.mesh.FindDuplicate(ctx); err != nil {
		return fmt.Errorf("%w: %w", bootstrap.ErrRefused, err)
	}
	return nil
}

// awaitPeers runs a check, and logs meanwhile that the node waits for a quorum.
func (f *Finder) awaitPeers(ctx context.Context, check func(context.Context) error) error {
	stop := f.member.SayWaitingForQuorum(ctx, f.mesh)
	defer stop()
	return check(ctx)
}
