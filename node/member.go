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
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/verify"
)

// reshardSpacing is reshard.Config.Spacing: twice the time after which a leader checkpoints an inherited lease.
const reshardSpacing = 10 * time.Second

// openTokens reads --auth-token.
func (n *Node) openTokens(o *Options) error {
	var ignored []string
	var err error
	n.tokens, ignored, err = auth.NewTokens(o.Config.AuthToken)
	if err != nil {
		return fmt.Errorf("read --auth-token: %w", err)
	}
	if len(ignored) > 0 {
		o.Log.Warn("unknown --auth-token options", slog.Any("options", ignored))
	}
	return nil
}

// newMember translates the flags into the node's cluster member.
func (n *Node) newMember(o *Options) (err error) {
	c := o.Config
	n.electionTimeout, n.space = c.ElectionTimeout, n.newBudget(o.StateFS)
	disk, _ := o.StateFS.GetDiskUsage(n.dir.State()) // an unknown size is 0
	n.member, err = member.New(member.Config{
		Identity: n.dir.Identity, Name: c.Name, Zone: c.Zone, ClientURLs: identity.SortedURLs(c.AdvertiseClientURLs), PeerURLs: identity.SortedURLs(c.AdvertisePeerURLs),
		Storage: raft.HostConfig{
			DB: n.state, StateFS: o.StateFS, StateDir: n.dir.State(), TempDir: n.dir.Temp(), Budget: n.space, RaftFS: o.RaftFS,
			SnapshotEntries: cmp.Or(o.SnapshotEntries, c.SnapshotCount), KeptEntries: cmp.Or(o.KeptEntries, c.SnapshotCatchUpEntries),
			DiskBytes: disk.TotalBytes, Observer: n.metrics, Fatal: o.Fatal,
		},
		RaftDir: n.dir.Raft, MarkJournal: n.dir.MarkJournal, Defragment: n.defragment, Space: n.space.Level, CheckSpace: n.space.Check,
		Tick: c.HeartbeatInterval, Heartbeat: c.HeartbeatInterval, Election: c.ElectionTimeout, Timeout: requestTimeout(c), HoldVersion: c.HoldClusterVersion,
		Resolved:       member.ResolvedFile{FS: o.StateFS, Path: n.dir.Resolved()},
		ReshardSpacing: cmp.Or(o.ReshardSpacing, reshardSpacing),
		Splits:         c.InitialSplits, Factor: c.ReplicationFactor, FirstRevision: n.firstRevision(), CrossShardWrites: c.WritesOverShards,
		Autopilot: autopilotOf(c), Keyring: n.keyring, Vitals: n.reportVitals, CPU: cpu.Read, PreferredLeaders: c.PreferredLeaders,
		Backups: n.backups.store, CertificateUsers: c.ClientTLS.ClientCertAuth,
		Requests:   keyspace.Limits{MaxTxnOps: c.MaxTxnOps, MaxRequestBytes: c.MaxRequestBytes, QuotaBytes: c.QuotaBytes},
		Compaction: member.Compaction{NearQuota: c.CompactNearQuota, Period: c.CompactionPeriod, Revisions: c.CompactionRevisions},
		Limits:     limitsOf(c), Tokens: n.tokens, TokenTTL: c.AuthTokenTTL, Observer: n.metrics, Fail: n.fail, Log: n.log,
	})
	if err != nil {
		return err
	}
	n.names.Use(n.member.Roster)
	return nil
}

// openHosts opens the Raft logs, the last files that a first start creates.
func (n *Node) openHosts(*Options) error {
	if err := n.member.Open(n.mesh); err != nil {
		return err
	}
	n.metrics.Gauge("peer_detours", "Peers that this node reaches through other members because the direct link is down or slow.",
		func() float64 { return float64(n.member.Detours()) })
	return n.dir.Finish()
}

// openShards starts the node's replicas. It waits for a quorum until ctx ends.
func (n *Node) openShards(ctx context.Context, o *Options) error {
	sameID := func(a, b datadir.Member) bool { return a.ID == b.ID }
	if n.dir.Identity().Replica == 0 && !slices.EqualFunc(n.member.Roster.First(), identity.FirstNodes(o.Config), sameID) {
		n.log.Info("the data directory decides the membership; ignoring --initial-cluster")
	}
	n.measureSpace()
	if err := n.member.StartSystem(); err != nil {
		return err
	}
	n.cluster, n.replicas = n.member.Cluster, n.member.Replicas
	n.joins.Open()
	if o.Config.ForceNewCluster {
		if err := n.checkForceNewCluster(ctx); err != nil {
			return err
		}
	}
	if o.Config.InitialCorruptCheck {
		return n.member.Join(ctx, nil) // data is served only after the check
	}
	return n.member.Join(ctx, func() error {
		if err := n.openServer(o); err != nil {
			return err
		}
		return n.serve()
	})
}

// checkCorruption compares this node's data with its peers' if the flags ask for that at startup.
func (n *Node) checkCorruption(ctx context.Context, o *Options) error {
	n.verifier = verify.New(verify.ConfigOf(n.member, n.log))
	if !o.Config.InitialCorruptCheck {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout(o.Config))
	defer cancel()
	return n.verifier.AtStart(ctx, o.Config.AutoRepair)
}

// startWithOthers starts the background work that involves peers, and waits until the node may serve.
func (n *Node) startWithOthers(ctx context.Context, o *Options) error {
	if err := n.dir.SetPredecessor(datadir.Predecessor{}); err != nil { // the node has a cluster
		return err
	}
	var afterCompaction time.Duration
	if o.Config.CompactHashCheck {
		afterCompaction = o.Config.CompactHashCheckTime
	}
	n.verifier.Start(o.Config.CorruptCheckTime, afterCompaction)
	n.life.Go(func(ctx context.Context) { n.metrics.ShareLocks(ctx, n.member) })
	n.life.Go(n.startup.WatchForTwins)
	if err := n.member.Run(ctx); err != nil {
		return err
	}
	return n.startup.WatchRepairs()
}

// autopilotOf returns the membership policy of a node.
func autopilotOf(c *config.Config) member.Autopilot {
	return member.Autopilot{Admits: c.ClusterState == config.AutoCluster, RemoveAfter: c.RemoveDeadAfter, MinMembers: c.MinMembers}
}
