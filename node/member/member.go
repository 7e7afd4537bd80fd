package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/admission/delivery"
	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/peer/relay"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/keyspace/tenant"
	"github.com/latchkey-db/latchkey/keyspace/usage"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/node/bootstrap"
	"github.com/latchkey-db/latchkey/node/compactor"
	"github.com/latchkey-db/latchkey/node/rollback"
	"github.com/latchkey-db/latchkey/placement"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/router/remote"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
)

// Member is one member of a cluster. Each exported field is set by the step that its comment names, and is
// read-only afterwards.
type Member struct {
	// Roster, Budgets, Delivery and Placement are set by New.
	Roster    *Roster
	Budgets   *budget.Set
	Delivery  *delivery.Node
	Placement *placement.Service
	// Network, SystemHost and DataHost are set by Open.
	Network              peer.Network
	SystemHost, DataHost *raft.Host
	// Cluster and Replicas are set by StartSystem. Replicas then owns DataHost.
	Cluster  *system.Cluster
	Replicas *placement.Replicas
	// Resharding, Reporter and Placing are set by Join.
	Resharding *placement.Resharder
	Reporter   *reports.Reporter
	Placing    *placement.Driver
	// These are set by StartRouter. Rollback is nil for a node without backups.
	Router   *router.Router
	Tenants  *tenant.Enforcer
	Usage    *usage.Service
	Quota    *compactor.Quota
	Rollback *rollback.Detector
	Keyspace *keyspace.Keyspace
	Locks    *lock.Service
	// Board holds the reports of all nodes.
	Board reports.Board
	// Calls has the handlers of the other nodes' calls. Each part adds its own when it starts.
	Calls peercall.Table

	c   Config
	log *slog.Logger
	// restarted says that an earlier start initialized the data directory.
	restarted bool
	// storedCluster says that the state store had the cluster ID, and a version that this binary serves, at startup.
	storedCluster bool
	relay         *relay.Network
	syncer        *raft.Syncer
	logWrites     raft.LogWrites
	silence       silence
	// alarmBarrier is set by StartRouter.
	alarmBarrier *sharedBarrier
	// acceptsTokens is set by acceptTokens.
	acceptsTokens atomic.Bool
	// caughtUp is set once Join has succeeded.
	caughtUp atomic.Bool
	// fullyJoined is set once CheckJoined has succeeded.
	fullyJoined atomic.Bool
	// removed is set when the member learns of its removal.
	removed atomic.Bool

	life *lifetime.Lifetime
}

// New reads the member records from the state store.
func New(c Config) (*Member, error) {
	id := c.Identity()
	m := &Member{c: c, log: c.Log, Roster: newRoster(id, datadir.Member{ID: id.NodeID, Name: c.Name, PeerURLs: c.PeerURLs})}
	m.Roster.zone = c.Zone
	m.Roster.foundingVersion = system.FoundingVersion(c.HoldVersion, restoredVersion(id))
	var err error
	if m.Roster.system, err = system.Open(c.Storage.DB, raft.Prefix(shardmap.SystemShard, m.Roster.replica)); err != nil {
		return nil, err
	}
	m.Budgets = budget.NewSet(c.Limits)
	m.Delivery = delivery.NewNode(m.Budgets)
	m.Placement = m.newPlacement()
	m.life = lifetime.New(context.Background())
	return m, nil
}

// Refused is peer.Config.Refused.
func (m *Member) Refused(e *peer.RefusedError) {
	if e.Kind == peer.RefusedDuplicate {
		if m.caughtUp.Load() { // a copy must not stop the original
			m.log.Error("a peer takes another process for this member", slog.String("error", e.Error()))
		} else {
			m.c.Fail(fmt.Errorf("%w: %w", bootstrap.ErrRefused, e))
		}
		return
	}
	err := m.Roster.refused(e)
	if errors.Is(err, peer.ErrRemoved) {
		m.removed.Store(true)
	}
	if err != nil {
		m.c.Fail(err)
	}
}

// Gone is peer.Config.Gone.
func (m *Member) Gone(node uint64) { m.Placement.Elector.Lost(node) }

// Unhurried is peer.Config.Unhurried.
func Unhurried(request, answer []byte) bool { return remote.Unhurried(relay.Unwrap(request), answer) }

// Detours returns the number of peers that the member reaches through others. It may be called after Open.
func (m *Member) Detours() int {
	if m.relay == nil {
		return 0
	}
	return m.relay.Detours()
}

func (m *Member) detoured(node uint64) bool { return m.relay != nil && m.relay.Detoured(node) }

func (m *Member) roundTrip(node uint64) (last time.Duration, responds bool) {
	if m.relay == nil {
		return 0, false
	}
	return m.relay.RoundTrip(node)
}

// Removed reports whether a peer has told this member of its removal.
func (m *Member) Removed() bool { return m.removed.Load() }

// Close stops whatever has started, and closes the network and the hosts. The state store stays open.
func (m *Member) Close() {
	if m.Locks != nil {
		m.Locks.Close()
		m.Quota.Close()
	}
	m.Placement.StopDrivers()
	m.life.Stop()
	m.Placement.Close()
	if m.Router != nil {
		m.Tenants.Close()
		m.Router.Close()
	}
	if m.Network != nil {
		m.Network.Close()
	}
	if m.Replicas != nil {
		m.Replicas.Close()
	} else if m.DataHost != nil {
		m.DataHost.Close()
	}
	if m.SystemHost != nil {
		m.SystemHost.Close()
	}
}
