package member

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/deadlock"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/remote"
)

// shardServer returns the server of the peer calls that need no router.
func (m *Member) shardServer() remote.Server {
	return remote.Server{
		System: m.Cluster.Here(), SystemLog: m.Cluster.Replica(), Shard: m.Replicas.Get,
		Unfit: m.Placement.Unfit, Report: m.Board.Receive, Probe: m.Placement.Probe,
	}
}

// Answer serves all peer calls. The arguments are those of remote.Server.
func (m *Member) Answer(lockMetrics func(batch []byte) error, expiries func() ([]byte, error)) {
	s := m.shardServer()
	s.Waits, s.LockMetrics, s.Expiries = m.Locks.Waits, lockMetrics, expiries
	s.TakeOver = m.Placement.TakeOver
	s.Open, s.Provider = m.Router.Coordinates, remote.NewProviderServer(m.Router.Providing(), m.Budgets)
	if m.Placing != nil {
		s.Placement = m.Placing.Serve
	}
	s.Quotas, s.RollbackChecked = m.Tenants.Serve, m.checkedRollback
	s.Usage = m.Usage.Serve
	m.handle(s)
}

func (m *Member) handle(s remote.Server) {
	s.Missed, s.Attest, s.ProposeKey = m.Placement.Elector.Misses, m.c.Keyring.Attest, m.c.Keyring.Propose
	s.Poll, s.Version = m.Placement.ServePolls, m.serveVersion
	m.Network.Handle(func(ctx context.Context, _ uint64, request []byte) []byte { return s.Handle(ctx, request) })
}

// Leaders returns the client of data shards on other nodes.
func (m *Member) Leaders() *remote.Leaders {
	return &remote.Leaders{
		Mesh: m.Network, Shard: m.Replicas.Get, NodeOf: m.Roster.NodeOf,
	}
}

// appliedElections is how many election timeouts another node has to say how far it is.
const appliedElections = 2

// applied asks another node how far its replica of a shard has applied.
func (m *Member) applied(ctx context.Context, node, shardID uint64) (uint64, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, appliedElections*m.c.Election, raft.ErrTimeout)
	defer cancel()
	return m.Leaders().Applied(ctx, node, shardID)
}

// peerCheckedRollback reports whether another member has finished its check for a rollback.
func (m *Member) peerCheckedRollback(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, min(m.c.Election, time.Second))
	defer cancel()
	var checked atomic.Bool
	var asking sync.WaitGroup
	for _, node := range m.Roster.Nodes() {
		asking.Go(func() {
			if node != m.Roster.self && remote.RollbackChecked(ctx, m.Network, node) {
				checked.Store(true)
				cancel()
			}
		})
	}
	asking.Wait()
	return checked.Load()
}

// LockPeers is the other nodes, for deadlock detection and the list of expiries.
type LockPeers struct{ m *Member }

// LockPeers returns the other nodes.
func (m *Member) LockPeers() LockPeers { return LockPeers{m} }

// Nodes returns the other members.
func (p LockPeers) Nodes() []uint64 {
	return slices.DeleteFunc(p.m.Roster.Nodes(), func(node uint64) bool { return node == p.m.Roster.self })
}

// Waits returns the waits of some clients on another node.
func (p LockPeers) Waits(ctx context.Context, node uint64, clients []string) ([]deadlock.Wait, error) {
	return remote.Waits(ctx, p.m.Network, node, clients)
}

// Expiries returns the lock expiries that another node remembers.
func (p LockPeers) Expiries(ctx context.Context, node uint64) ([]byte, error) {
	return remote.Expiries(ctx, p.m.Network, node)
}
