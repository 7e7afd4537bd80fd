package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/periodic"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/remote"
	"github.com/latchkey-db/latchkey/internal/replicas"
	"github.com/latchkey-db/latchkey/system"
)

// waitLogInterval is how often a node that waits says so.
const waitLogInterval = 10 * time.Second

// openTokens reads --auth-token.
func (n *Node) openTokens(o *Options) error {
	var ignored []string
	var err error
	n.tokens, ignored, err = auth.NewTokens(o.Config.AuthToken, o.Config.AuthTokenTTL)
	if err != nil {
		return fmt.Errorf("read --auth-token: %w", err)
	}
	if len(ignored) > 0 {
		o.Log.Warn("unknown --auth-token options", slog.Any("options", ignored))
	}
	return nil
}

// sayWaitingForQuorum logs the unreached nodes periodically, until stop is called.
func (n *Node) sayWaitingForQuorum(ctx context.Context) (stop func()) {
	return sayWaiting(ctx, func() {
		n.log.Warn("waiting for a quorum",
			slog.Int("nodes", len(n.membership.nodes())), slog.Any("unreached", n.unreached()))
	})
}

// openShards starts the system shard, makes the cluster if there is none, and starts
// the data shards that have a replica here. It waits for a quorum of the nodes as long as
// ctx lasts.
func (n *Node) openShards(ctx context.Context, o *Options) error {
	stored := n.membership.system.State().Cluster.ID != 0
	if err := n.openSystem(ctx, o); err != nil {
		return err
	}
	stop := n.sayWaitingForQuorum(ctx)
	defer stop()
	end := n.serveEarly(ctx, o)
	err := n.join(ctx, o)
	if failed := end(); failed != nil {
		return failed
	}
	if err != nil {
		return err
	}
	if !stored {
		// After a restart the node greets its peers before it replays its log, and without the cluster ID any
		// cluster with the same token would admit it.
		if err := n.syncer.Sync(); err != nil {
			return fmt.Errorf("store the cluster ID: %w", err)
		}
	}
	if factor := n.cluster.State().Placement.Factor; o.Config.ReplicationFactor != 0 && o.Config.ReplicationFactor != factor {
		n.log.Warn("ignoring --replication-factor: the cluster has another factor, which latchkey placement changes", slog.Int("factor", factor))
	}
	// Not before: the log that was there at the start would tell of tokens of earlier processes.
	n.cluster.Follow(n.tokens)
	if err := n.openData(o); err != nil {
		return err
	}
	return n.replicas.AwaitLeaders(ctx)
}

// answerAll answers the calls of other nodes for all shards, and for the calls of clients if they are
// served.
func (n *Node) answerAll() {
	s := remote.Server{System: n.cluster.Here(), SystemLog: n.cluster.Replica(), Shard: n.replicas.Get, Unfit: n.unfit, Report: n.board.Receive}
	if n.server != nil {
		s.Placement, s.LockMetrics = n.placing.Serve, n.metrics.locks.Receive
		s.Waits, s.Open = n.server.Waits, n.router.Coordinates
		s.Holder = remote.NewHolderServer(n.router.Holding())
	}
	n.peers.answer(s)
}

// openSystem starts the system shard's replica.
func (n *Node) openSystem(ctx context.Context, o *Options) error {
	id := n.dir.Identity()
	members := n.membership.born()
	sameID := func(a, b datadir.Member) bool { return a.ID == b.ID }
	if !n.membership.joined && !slices.EqualFunc(n.membership.first, firstNodes(o.Config), sameID) {
		n.log.Info("the data directory decides the membership; ignoring --initial-cluster and --initial-cluster-token")
	}
	c := system.Config{
		Host: n.system, Machine: n.membership.system, Self: id.NodeID, ReplicaID: n.membership.replica,
		Members: members, Targets: targets("system", members), Timeout: requestTimeout(o.Config), FirstRevision: n.firstRevision(),
		Factor: o.Config.ReplicationFactor, Restored: id.Restore != nil,
	}
	n.peers.connectSystem(&c)
	var err error
	if n.cluster, err = system.Start(c); err != nil {
		return err
	}
	n.replicas = replicas.New(replicas.Config{
		Host: n.data, State: n.cluster.Changes, Self: id.NodeID, First: members, Oracle: n.cluster, Observer: n.metrics,
		HostID:   func(node uint64) string { return nodeHostID("data", node) },
		Election: n.electionTimeout, Linger: 2 * requestTimeout(o.Config), Fail: n.fail, Log: n.log,
	})
	n.peers.answer(remote.Server{System: n.cluster.Here()})
	n.admitting.Store(n.cluster)
	n.followers.Go(func() { n.followMembers(ctx) })
	if o.Config.ForceNewCluster {
		return n.checkForceNewCluster(ctx)
	}
	return nil
}

// targets returns the NodeHostIDs of members on hosts of a name.
func targets(name string, members map[uint64]uint64) map[uint64]string {
	ids := make(map[uint64]string, len(members))
	for replica, node := range members {
		ids[replica] = nodeHostID(name, node)
	}
	return ids
}

// sayWaiting has a node say every now and then what it waits for, until the function that it
// returns is called.
func sayWaiting(ctx context.Context, say func()) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		periodic.Run(ctx, waitLogInterval, say)
	}()
	return func() {
		cancel()
		<-done
	}
}

// join makes the cluster, unless there is one, and returns when this node has
// caught up with it.
func (n *Node) join(ctx context.Context, o *Options) error {
	self := n.record(o)
	for {
		_, err := n.cluster.Bootstrap(ctx, self, n.records(self), o.Config.InitialSplits)
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, system.ErrSplits) && n.restarted:
			n.ignoreSplits(o.Config, n.cluster.State().Cluster.Splits)
			return nil
		case errors.Is(err, system.ErrSplits):
			return fmt.Errorf("%w; use the original --initial-splits or omit the flag", err)
		case errors.Is(err, system.ErrInstance):
			return fmt.Errorf("%w: %s", ErrRefused, returned)
		case !errors.Is(err, raft.ErrTimeout):
			return err
		}
	}
}

// record is what this node says of itself. Its peer URLs are those that it was made
// with, as in etcd.
func (n *Node) record(o *Options) system.NodeRecord {
	id := n.dir.Identity()
	return system.NodeRecord{
		ID: id.NodeID, Name: o.Config.Name, PeerURLs: n.membership.urls(id.NodeID),
		ClientURLs: sortedURLs(o.Config.AdvertiseClientURLs), Instance: id.Instance, Migrated: id.Migrated, Zone: o.Config.Zone,
	}
}

// announceZone keeps this node's zone in its record until ctx ends. The announcement at startup omits the
// zone while some node cannot decode it.
func (n *Node) announceZone(ctx context.Context, self system.NodeRecord) {
	for ctx.Err() == nil {
		state, changed := n.cluster.Changes()
		var again <-chan time.Time
		if state.Places() && state.Nodes[self.ID].Zone != self.Zone && n.cluster.Announce(ctx, self) != nil {
			again = time.After(n.electionTimeout)
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
		}
	}
}

// records are the cluster's first nodes; the others have not said anything of
// themselves.
func (n *Node) records(self system.NodeRecord) []system.NodeRecord {
	all := make([]system.NodeRecord, 0, len(n.membership.first))
	for _, m := range n.membership.first {
		r := system.NodeRecord{ID: m.ID, Name: m.Name, PeerURLs: m.PeerURLs}
		if m.ID == self.ID {
			r = self
		}
		all = append(all, r)
	}
	return all
}

// awaitShapes waits until this node holds a state of each data shard. Only one that is being removed may not: it may never
// get one, and serves nobody until it hears that it has been removed.
func (n *Node) awaitShapes(ctx context.Context) error {
	stop := sayWaiting(ctx, func() {
		n.log.Warn("waiting for local replicas to receive their initial state", slog.Any("shards", n.replicas.Lacking()), slog.Bool("being_removed", n.membership.leaving()))
	})
	defer stop()
	return n.replicas.AwaitState(ctx)
}
