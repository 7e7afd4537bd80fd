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
	"errors"
	"fmt"
	"log/slog"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/metrics"
	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/node/repair"
)

// Config connects a Startup to its node.
type Config struct {
	Flags *config.Config
	// FS has the data directory.
	FS vfs.FS
	// RedirectPeers is peer.Config.Redirect.
	RedirectPeers func(url string) string
	// Life runs background work until the node closes.
	Life *lifetime.Lifetime
	// Fail stops the node.
	Fail    func(error)
	Waiting *metrics.Waiting
	Log     *slog.Logger
}

// Startup is one attempt to start a node. OpenDir returns the directory that Connect needs, and Connect returns the
// Finder that waits for the cluster.
type Startup struct {
	c Config
	// repairs is nil without --auto-repair, and until OpenDir has locked the directory. It stays set if OpenDir then
	// fails, so that the node can mark a directory that it cannot open.
	repairs *datadir.Repairs
}

// New returns a Startup that has done nothing yet.
func New(c Config) *Startup { return &Startup{c: c} }

// Ports gives a repair or a join access to the node's ports.
type Ports struct {
	// Open loads the certificates and starts serving health checks. OpenDir calls it before it waits for peers.
	Open func() (ports.PeerTLS, error)
	// TakePeerListeners passes the ownership of the peer listeners to a node that joins as a guest. ListenPeers opens
	// new ones afterwards.
	TakePeerListeners func() []ports.Listener
	ListenPeers       func() error
}

// OpenDir opens the data directory, after a repair or join if the node needs one. The caller must close the directory.
func (s *Startup) OpenDir(ctx context.Context, p Ports, migrate datadir.Migration) (*datadir.Dir, error) {
	c := s.c.Flags
	self, ok := c.InitialCluster[c.Name]
	if !ok {
		return nil, fmt.Errorf("initial cluster does not list node %q", c.Name)
	}
	open := datadir.Config{
		FS: s.c.FS, Path: c.DataDir, LogShards: uint64(c.LogShards), KeepDataDirID: s.auto(),
		Migrate: migrate, Former: c.EtcdDataDir, New: identity.New(c, self, ""),
	}
	var unanswered *repair.Request
	if c.AutoRepair {
		open.Repair = func(r *datadir.Repairs) (err error) {
			s.repairs = r
			unanswered, err = s.awaitRepair(ctx, p)
			return err
		}
	}
	// Open calls Join only if the directory has neither data nor a backup. It also repeats an unfinished join.
	if decide(c, directory{}) == modeJoin {
		open.Join = func(dataDirID string) (datadir.Identity, error) { return s.joinCluster(ctx, p, dataDirID) }
	}
	dir, err := datadir.Open(open)
	if err != nil {
		return nil, err
	}
	if unanswered != nil {
		s.watchLateRepair(unanswered)
	}
	return dir, nil
}

// IdentityChanged reports whether an error says that the directory has another identity now. The node must then close,
// and start again.
func IdentityChanged(err error) bool {
	return errors.Is(err, errAdmitted) || errors.Is(err, errRestored)
}

func (s *Startup) auto() bool { return s.c.Flags.ClusterState == config.AutoCluster }
