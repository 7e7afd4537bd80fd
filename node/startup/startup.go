// Package startup takes a node from its data directory to the point at which it may start Raft.
//
// One function, decide, chooses between a restart, a first start, a join, a repair and a restore. The other files
// carry out these modes. None of them may create a second cluster or drop readable data.
// See docs/design/joining.md, docs/design/repair.md and docs/design/restore.md.
//
// This package is not a public API.
package startup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/bootstrap"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/metrics"
	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/node/repair"
	"github.com/latchkey-db/latchkey/node/restoration"
)

// Config connects a Startup to its node.
type Config struct {
	Flags *config.Config
	// FS has the data directory.
	FS vfs.FS
	// RedirectPeers is peer.Config.Redirect.
	RedirectPeers func(url string) string
	// OpenPorts loads the certificates and starts serving health checks. OpenDir calls it before it waits for peers.
	OpenPorts func() (ports.PeerTLS, error)
	// TakePeerListeners passes the ownership of the peer listeners to a node that joins as a guest. ListenPeers opens
	// new ones afterwards.
	TakePeerListeners func() []ports.Listener
	ListenPeers       func() error
	// Life runs background work until the node closes.
	Life *lifetime.Lifetime
	// Fail stops the node.
	Fail    func(error)
	Waiting *metrics.Waiting
	Log     *slog.Logger
}

// Startup is one attempt to start a node. The node calls OpenDir, Prepare, Connect and Await once each, in that order.
// It calls the Watch methods after its replicas have started.
type Startup struct {
	c Config

	// OpenDir sets these. repairs is nil without --auto-repair. lateRepair is set if the node starts with its data
	// although that is marked as damaged.
	dir        *datadir.Dir
	repairs    *datadir.Repairs
	lateRepair *repair.Request

	// Prepare sets these. restoration is nil without the state auto.
	member      *member.Member
	peerTLS     ports.PeerTLS
	backups     store.Store
	checker     *bootstrap.Checker
	restoration *restoration.Agent

	// Connect sets mesh.
	mesh *peer.Mesh
}

// New returns a Startup that has done nothing yet.
func New(c Config) *Startup { return &Startup{c: c} }

// OpenDir opens the data directory, after a repair or join if the node needs one. The caller must close the directory.
func (s *Startup) OpenDir(ctx context.Context, migrate datadir.Migration) (*datadir.Dir, error) {
	c := s.c.Flags
	self, ok := c.InitialCluster[c.Name]
	if !ok {
		return nil, fmt.Errorf("initial cluster does not list node %q", c.Name)
	}
	open := datadir.Config{
		FS: s.c.FS, Path: c.DataDir, LogShards: uint64(c.LogShards), KeepDataDirID: s.auto(),
		Migrate: migrate, Former: c.EtcdDataDir, New: identity.New(c, self, ""),
	}
	if c.AutoRepair {
		open.Repair = func(r *datadir.Repairs) error { return s.awaitRepair(ctx, r) }
	}
	// Open calls Join only if the directory has neither data nor a backup. It also repeats an unfinished join.
	if decide(c, directory{}) == modeJoin {
		open.Join = func(dataDirID string) (datadir.Identity, error) { return s.joinCluster(ctx, dataDirID) }
	}
	dir, err := datadir.Open(open)
	if err != nil {
		return nil, err
	}
	s.dir = dir
	s.watchLateRepair()
	return dir, nil
}

// Peering is what a node has set up to talk to its peers.
type Peering struct {
	Member *member.Member
	// Mesh is the configuration of the node's mesh, which does not run yet.
	Mesh peer.Config
	TLS  ports.PeerTLS
	// Backups is nil without --backup-url.
	Backups store.Store
}

// Prepare returns the checker that prevents a second cluster, which must see the mesh's calls, and peer.Config.Status.
func (s *Startup) Prepare(p Peering) (checker *bootstrap.Checker, status func() ([]byte, error)) {
	s.member, s.peerTLS, s.backups = p.Member, p.TLS, p.Backups
	s.checker = s.newChecker(p.Mesh)
	if !s.auto() {
		return s.checker, nil
	}
	s.restoration = s.newRestoration()
	return s.checker, func() ([]byte, error) { return json.Marshal(s.restoration.Status()) }
}

// Connect dials the members if the node's identity is final. Otherwise Await dials them later, because a rejection
// of a provisional ID or secret would stop the node.
func (s *Startup) Connect(mesh *peer.Mesh) {
	s.mesh = mesh
	if m := s.mode(); m == modeResume || m == modeInitialize {
		s.reachMembers()
	}
}

// Await returns nil when the node may initialize its directory and start Raft. See IdentityChanged for its errors.
func (s *Startup) Await(ctx context.Context) error {
	m := s.mode()
	switch m {
	case modeDiscover:
		return s.discover(ctx)
	case modeDiscoverOrRestore:
		return s.discoverOrRestore(ctx)
	case modeRestored:
		return s.awaitPeers(ctx, s.checkRestored)
	case modeInitialize:
		return s.awaitPeers(ctx, s.checker.Check)
	case modeResume:
		if err := s.checkNoDuplicate(ctx); err != nil {
			return err
		}
		return s.awaitPeers(ctx, s.checker.Check)
	case modeRepair, modeJoin: // OpenDir completes these
	}
	return fmt.Errorf("cannot start: the data directory was opened without its %s", m)
}

// IdentityChanged reports whether an error says that the directory has another identity now. The node must then close,
// and start again.
func IdentityChanged(err error) bool {
	return errors.Is(err, errAdmitted) || errors.Is(err, errRestored)
}

func (s *Startup) auto() bool { return s.c.Flags.ClusterState == config.AutoCluster }

// mode returns the mode of the open directory.
func (s *Startup) mode() mode { return decide(s.c.Flags, directory{id: s.dir.Identity()}) }

func (s *Startup) reachMembers() {
	for _, id := range s.member.Roster.Nodes() {
		s.mesh.Reach(id)
	}
}

// checkNoDuplicate fails if another process responds as this member.
func (s *Startup) checkNoDuplicate(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.c.Flags.ElectionTimeout)
	defer cancel()
	if err := s.mesh.FindDuplicate(ctx); err != nil {
		return fmt.Errorf("%w: %w", bootstrap.ErrRefused, err)
	}
	return nil
}

// awaitPeers runs a check, and logs meanwhile that the node waits for a quorum.
func (s *Startup) awaitPeers(ctx context.Context, check func(context.Context) error) error {
	stop := s.member.SayWaitingForQuorum(ctx, s.mesh)
	defer stop()
	return check(ctx)
}
