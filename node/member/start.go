package member

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node/bootstrap"
	"github.com/latchkey-db/latchkey/placement"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/router/remote"
	"github.com/latchkey-db/latchkey/system"
)

// StartSystem starts the system shard's replica.
func (m *Member) StartSystem() (err error) {
	first := m.Roster.born()
	m.storedCluster = m.Roster.State().Cluster.Version >= system.OldestVersion
	var plan backup.Plan
	factor := m.c.Factor
	if r := m.c.Identity().Restore; r != nil {
		plan = r.Plan
		if factor > len(first) {
			factor = 0 // the flags are those of a larger cluster, whose other nodes join later
		}
	}
	m.Cluster, err = system.Start(system.Config{
		Host: m.SystemHost, Machine: m.Roster.system, Self: m.Roster.self, ReplicaID: m.Roster.replica, HoldVersion: m.c.HoldVersion,
		Members: first, Targets: targets(systemHost, first), Timeout: m.c.Timeout, FirstRevision: m.c.FirstRevision,
		Zones: m.awaitZones, Factor: factor, Restored: m.c.Identity().Restore != nil, Plan: plan,
		RestoredVersion: restoredVersion(m.c.Identity()), SharedVersion: m.sharedVersion, KeepLimit: m.c.Backups != nil,
		Remote: func() system.Leader { return remote.SystemLeader(m.Network, m.Cluster) },
		Witness: func(ctx context.Context, node uint64) (raft.Voted, error) {
			return remote.Witness(ctx, m.Network, node)
		},
	})
	if err != nil {
		return err
	}
	m.Replicas = m.Placement.Open(placement.Node{
		Network: m.Network, SystemHost: m.SystemHost, DataHost: m.DataHost, Cluster: m.Cluster, Oracle: m.oracle(), First: first,
		Calls: &m.Calls, Leaders: m.Leaders, Groups: m.groups, Applied: m.applied,
		Detoured: m.detoured, RoundTrip: m.roundTrip, PreferredLeaders: cmp.Or(m.c.PreferredLeaders, plan.Placement.PreferredLeaders),
	})
	remote.ServeSystem(&m.Calls, m.Cluster.Here())
	m.c.Keyring.ServePeers(&m.Calls)
	m.Calls.Serve(versionMethod, m.serveVersion)
	m.Network.Handle(func(ctx context.Context, _ uint64, request []byte) []byte { return m.Calls.Handle(ctx, request) })
	m.life.Go(m.followMembers)
	return nil
}

// Founding reports whether this is the first start of one of the cluster's initial members.
func (m *Member) Founding() bool { return !m.restarted && !m.Roster.joined }

func (m *Member) oracle() Oracle { return hooked[Oracle](m.c.Hooks.Oracle, m.Cluster) }

// Join creates the cluster if there is none, and starts the data replicas. It waits for a quorum until ctx ends.
// If that takes long and the member has a state of each shard, it calls early, unless that is nil. early may call
// StartRouter to serve from local data.
func (m *Member) Join(ctx context.Context, early func() error) error {
	stop := m.SayWaitingForQuorum(ctx, m.Network)
	defer stop()
	stopPolling := m.Placement.Elector.Start()
	defer stopPolling()
	end := m.serveEarly(ctx, early)
	err := m.join(ctx)
	if failed := end(); failed != nil {
		return failed
	}
	if err != nil {
		return err
	}
	if factor := m.Cluster.State().Placement.Factor; m.c.Factor != 0 && m.c.Factor != factor {
		m.log.Warn("ignoring --replication-factor: the cluster has another factor, which latchkey placement changes", slog.Int("factor", factor))
	}
	m.acceptTokens()
	if err := m.startData(); err != nil {
		return err
	}
	err = m.Replicas.AwaitLeaders(ctx)
	m.caughtUp.Store(err == nil)
	return err
}

// startData starts the data replicas, unless they run, and serves peer calls for them. The cluster must not be outdated.
func (m *Member) startData() error {
	if m.Resharding != nil {
		return nil
	}
	if !m.storedCluster {
		// After a restart the node greets its peers before it replays its log, and without the cluster ID any
		// cluster with the same token would admit it. The stored version keeps older binaries from starting.
		if err := m.syncer.Sync(); err != nil {
			return fmt.Errorf("store the cluster's ID and version: %w", err)
		}
	}
	if err := m.c.MarkJournal(); err != nil {
		return err
	}
	m.Placement.StartBypasses(m.life.Context())
	if err := m.Replicas.Start(); err != nil {
		return err
	}
	remote.ServeWitness(&m.Calls, m.Cluster.Replica())
	remote.ServeShards(&m.Calls, m.Replicas.Get)
	m.Calls.Serve(appliedMethod, m.serveApplied)
	m.Resharding, m.Reporter, m.Placing = m.Placement.StartDrivers()
	return nil
}

// StartRouter creates the router, the keyspace and the lock service. It is called once, after the data replicas have started.
func (m *Member) StartRouter() {
	m.Router = router.New(router.Config{
		System: m.Cluster, Order: m.oracle(), UserStore: m.Cluster, PeerLeaders: m.Leaders(), Self: m.Roster.self,
		Replicas:      hooked[router.Replicas](m.c.Hooks.Replicas, m.Replicas),
		PeerProviders: remote.Providers{Mesh: m.Network},
		Reports:       &m.Board, Election: m.c.Election, Suspect: m.SingledOut,
		CrossShardWrites: m.c.CrossShardWrites, Timeout: m.c.Timeout, Compactor: m.c.Defragment, Budgets: m.Budgets, Delivery: m.Delivery,
		IdleShards: m.c.Resolved.load(m.Cluster.ClusterID()),
	})
	m.life.Go(m.Router.KeepResolved)
	m.life.Go(m.saveResolved)
	m.Placement.Connect(m.Router)
	m.startKeyspace()
	m.Calls.Serve(checkedMethod, m.serveChecked)
	remote.ServeCoordinator(&m.Calls, m.Router.Coordinates)
	remote.ServeGateways(&m.Calls, m.Router.Providing(), m.Budgets)
}

// Run starts the background work, and waits until the member may serve clients or ctx ends.
func (m *Member) Run(ctx context.Context) error {
	if err := m.Router.Resume(ctx); err != nil {
		m.log.Warn("serializable reads may return older revisions than before the restart", slog.String("error", err.Error()))
	}
	m.logHold()
	m.Placement.Run(m.life.Context())
	m.startAutopilot()
	m.life.Go(m.changeToken)
	m.life.Go(m.transferWhenLeaving)
	if err := m.awaitDescriptors(ctx); err != nil {
		return err
	}
	s := &compactionFollower{compacted: m.Cluster.Compacted, adopt: hooked(m.c.Hooks.AdoptCompaction, m.Router.CompactTo), log: m.log}
	m.life.Go(s.run)
	return nil
}

// join creates the cluster unless it exists, and returns when this node has caught up with it.
func (m *Member) join(ctx context.Context) error {
	self := m.record()
	for {
		_, err := m.Cluster.Bootstrap(ctx, self, m.records(self), m.c.Splits)
		if errors.Is(err, system.ErrOutdated) {
			err = m.raiseVersion(ctx)
			if err == nil {
				continue
			}
		}
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, system.ErrSplits) && (m.restarted || m.Roster.joined):
			IgnoreSplits(m.log, m.c.Splits, m.Cluster.State().Cluster.Splits)
			return nil
		case errors.Is(err, system.ErrSplits):
			return fmt.Errorf("%w; use the original --initial-splits or omit the flag", err)
		case errors.Is(err, system.ErrOtherDataDir):
			return fmt.Errorf("%w: %s", bootstrap.ErrRefused, OtherDirectory)
		case !errors.Is(err, raft.ErrTimeout):
			return err
		}
	}
}

// IgnoreSplits warns if the configured split keys differ from those that the node already has.
func IgnoreSplits(log *slog.Logger, configured, have [][]byte) {
	if len(configured) > 0 && !slices.EqualFunc(configured, have, bytes.Equal) {
		log.Warn("ignoring --initial-splits: the cluster was created with other split keys", slog.String("splits", fmt.Sprintf("%q", have)))
	}
}

// record describes this node to the cluster. Its peer URLs are those that it was created with, as in etcd.
func (m *Member) record() system.NodeRecord {
	id := m.c.Identity()
	return system.NodeRecord{
		ID: id.NodeID, Name: m.c.Name, PeerURLs: m.Roster.URLs(id.NodeID),
		ClientURLs: m.c.ClientURLs, DataDirID: id.DataDirID, Migrated: id.Migrated, Zone: m.c.Zone,
	}
}

// records are the cluster's first nodes; the others have not said anything of
// themselves.
func (m *Member) records(self system.NodeRecord) []system.NodeRecord {
	all := make([]system.NodeRecord, 0, len(m.Roster.first))
	for _, f := range m.Roster.first {
		r := system.NodeRecord{ID: f.ID, Name: f.Name, PeerURLs: f.PeerURLs}
		if f.ID == self.ID {
			r = self
		}
		all = append(all, r)
	}
	return all
}

// awaitDescriptors waits until this node holds a state of each data shard. Only one that is being removed may not: it may
// never get one, and serves nobody until it learns of its removal.
func (m *Member) awaitDescriptors(ctx context.Context) error {
	stop := sayWaiting(ctx, func() {
		m.log.Warn("waiting for local replicas to receive their initial state", slog.Any("shards", m.Replicas.Lacking()), slog.Bool("being_removed", m.Roster.Leaving()))
	})
	defer stop()
	return m.Replicas.AwaitState(ctx)
}
