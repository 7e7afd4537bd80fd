package node

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/cpu"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/join"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/startup"
	"github.com/latchkey-db/latchkey/node/verify"
)

// reshardSpacing is reshard.Config.Spacing: twice the time after which a leader checkpoints an inherited lease.
const reshardSpacing = 10 * time.Second

// readTokens reads --auth-token.
func readTokens(c *config.Config, log *slog.Logger) (auth.Tokens, error) {
	tokens, ignored, err := auth.NewTokens(c.AuthToken)
	if err != nil {
		return nil, fmt.Errorf("read --auth-token: %w", err)
	}
	if len(ignored) > 0 {
		log.Warn("unknown --auth-token options", slog.Any("options", ignored))
	}
	return tokens, nil
}

// newMember translates the flags into the node's cluster member.
func (e *env) newMember(l *local) (m *member.Member, err error) {
	c, o, s := e.flags, &e.options, l.storage
	disk, _ := o.StateFS.GetDiskUsage(s.dir.State()) // an unknown size is 0
	// Only the member's router calls defragment, so m is set by then.
	defragment := func(ctx context.Context) error { return s.defragment(ctx, m) }
	m, err = member.New(member.Config{
		Identity: s.dir.Identity, Name: c.Name, Zone: c.Zone, ClientURLs: identity.SortedURLs(c.AdvertiseClientURLs), PeerURLs: identity.SortedURLs(c.AdvertisePeerURLs),
		Storage: raft.HostConfig{
			DB: s.db, StateFS: o.StateFS, StateDir: s.dir.State(), TempDir: s.dir.Temp(), Budget: s.space, RaftFS: o.RaftFS,
			SnapshotEntries: cmp.Or(o.SnapshotEntries, c.SnapshotCount), KeptEntries: cmp.Or(o.KeptEntries, c.SnapshotCatchUpEntries),
			DiskBytes: disk.TotalBytes, Observer: e.metrics, Fatal: e.fatal,
		},
		RaftDir: s.dir.Raft, MarkJournal: s.dir.MarkJournal, Defragment: defragment, Space: s.space.Level, CheckSpace: s.space.Check,
		Tick: c.HeartbeatInterval, Heartbeat: c.HeartbeatInterval, Election: c.ElectionTimeout, Timeout: e.requestTimeout(), HoldVersion: c.HoldClusterVersion,
		Resolved:       member.ResolvedFile{FS: o.StateFS, Path: s.dir.Resolved()},
		ReshardSpacing: cmp.Or(o.ReshardSpacing, reshardSpacing),
		Splits:         initialSplits(c, s.dir.Identity()), Factor: c.ReplicationFactor, CrossShardWrites: c.WritesOverShards,
		FirstRevision: func() int64 { return firstRevision(s.dir, e.log) },
		Autopilot:     member.Autopilot{Admits: e.auto(), RemoveAfter: c.RemoveDeadAfter, MinMembers: c.MinMembers},
		Keyring:       l.secrets.keyring, Vitals: e.reportVitals, CPU: cpu.Read, PreferredLeaders: c.PreferredLeaders,
		Backups: l.destination, CertificateUsers: c.ClientTLS.ClientCertAuth,
		Requests:   keyspace.Limits{MaxTxnOps: c.MaxTxnOps, MaxRequestBytes: c.MaxRequestBytes, QuotaBytes: c.QuotaBytes},
		Compaction: member.Compaction{NearQuota: c.CompactNearQuota, Period: c.CompactionPeriod, Revisions: c.CompactionRevisions},
		Limits:     limitsOf(c), Tokens: l.tokens, TokenTTL: c.AuthTokenTTL, Observer: e.metrics, Fail: e.fail, Log: e.log,
	})
	if err != nil {
		return nil, err
	}
	e.shutdown.add(closeMember, m.Close)
	e.shutdown.addCloser(closeDir, func() error {
		if !e.wasRemoved(m) {
			return nil
		}
		return s.dir.MarkRemoved()
	})
	e.names.Use(m.Roster)
	return m, nil
}

// wasRemoved reports whether the node has learned of its removal, and will ask to join again.
func (e *env) wasRemoved(m *member.Member) bool { return e.auto() && m.Removed() }

// openRaftLogs opens the Raft logs, the last files that a first start creates, and completes the data directory.
func (e *env) openRaftLogs(s *storage, m *member.Member, mesh *peer.Mesh) error {
	if err := e.measureRestore(s.dir); err != nil {
		return err
	}
	if err := m.Open(mesh); err != nil {
		return err
	}
	e.metrics.Gauge("peer_detours", "Peers that this node reaches through other members because the direct link is down or slow.",
		func() float64 { return float64(m.Detours()) })
	if err := s.dir.Finish(); err != nil {
		return err
	}
	e.deleteSpentBackup(s)
	return nil
}

// startSystemShard starts the node's replica of the system shard, and accepts the join requests of other nodes.
func (e *env) startSystemShard(ctx context.Context, s *storage, m *member.Member, joins *join.Server) error {
	sameID := func(a, b datadir.Member) bool { return a.ID == b.ID }
	if s.dir.Identity().Replica == 0 && !slices.EqualFunc(m.Roster.First(), identity.FirstNodes(e.flags), sameID) {
		e.log.Info("the data directory decides the membership; ignoring --initial-cluster")
	}
	e.measureSpace(s.space)
	if err := m.StartSystem(); err != nil {
		return err
	}
	joins.Open()
	if e.flags.ForceNewCluster {
		return e.checkForceNewCluster(ctx, m)
	}
	return nil
}

// checkForceNewCluster accepts --force-new-cluster if there is no other member to remove.
func (e *env) checkForceNewCluster(ctx context.Context, m *member.Member) error {
	// The state may lack membership changes that are only in the log.
	if err := m.Cluster.Replica().AwaitRecovered(ctx); err != nil {
		return err
	}
	if members := len(m.Roster.Nodes()); members > 1 {
		return &config.UsageError{Err: fmt.Errorf("--force-new-cluster is not supported on a cluster of %d members; "+
			"if its quorum is lost, run \"latchkey recover\" on the remaining data directories and restore the result", members)}
	}
	e.log.Warn("--force-new-cluster has no effect: this node is already the only member")
	return nil
}

// awaitQuorum starts the data replicas, and waits for a quorum until ctx ends. If that takes long, it serves clients from
// local data. It then calls openService on another goroutine, which ends before awaitQuorum returns.
func (e *env) awaitQuorum(ctx context.Context, m *member.Member, openService func() (*service, error)) error {
	if e.flags.InitialCorruptCheck {
		return m.Join(ctx, nil) // data is served only after the check
	}
	return m.Join(ctx, func() error {
		s, err := openService()
		if err != nil {
			return err
		}
		return s.serve()
	})
}

// checkCorruption returns the node's verifier. It first compares this node's data with its peers' if the flags ask for that.
func (e *env) checkCorruption(ctx context.Context, m *member.Member) (*verify.Verifier, error) {
	verifier := verify.New(verify.ConfigOf(m, e.log))
	e.shutdown.add(closeMember, verifier.Close)
	if !e.flags.InitialCorruptCheck {
		return verifier, nil
	}
	ctx, cancel := context.WithTimeout(ctx, e.requestTimeout())
	defer cancel()
	if err := verifier.AtStart(ctx, e.flags.AutoRepair); err != nil {
		return nil, err
	}
	return verifier, nil
}

// startPeerWork starts the background work that involves peers, and waits until the node may serve.
func (e *env) startPeerWork(ctx context.Context, dir *datadir.Dir, r routed, finder *startup.Finder, verifier *verify.Verifier) error {
	if err := dir.SetPredecessor(datadir.Predecessor{}); err != nil { // the node has a cluster
		return err
	}
	var afterCompaction time.Duration
	if e.flags.CompactHashCheck {
		afterCompaction = e.flags.CompactHashCheckTime
	}
	verifier.Start(e.flags.CorruptCheckTime, afterCompaction)
	e.life.Go(func(ctx context.Context) { e.metrics.ShareLocks(ctx, r.member) })
	e.life.Go(finder.WatchForTwins)
	if err := r.member.Run(ctx); err != nil {
		return err
	}
	return e.startup.WatchRepairs(dir, r.member)
}
