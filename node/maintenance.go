package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/api"
)

// maintenance implements api.Node.
type maintenance struct {
	routed

	secrets         peerSecrets
	electionTimeout time.Duration
}

// errWithdrawn fails the readiness check, so that Kubernetes evicts no other node while this one cannot complete a quorum.
var errWithdrawn = errors.New("replicas are catching up, or are paused because the disk is full")

// AwaitCaughtUp waits for this node's replicas that have a leader, including those that the router does not use yet.
func (m maintenance) AwaitCaughtUp(ctx context.Context) error {
	if err := m.member.CheckJoined(); err != nil {
		return err
	}
	if m.member.Placement.Recovering() {
		return errWithdrawn
	}
	if err := m.replicas.AwaitServing(ctx); err != nil {
		return err
	}
	return m.router.AwaitCaughtUp(ctx)
}

// minClosingTime and closingElections bound the wait for the replacement of a public peer key. With the default
// election timeout, the wait ends before etcdctl's default timeout.
const (
	minClosingTime   = 4 * time.Second
	closingElections = 4
)

// AwaitClosed returns the node's exposure, after it has given the members time to end it.
func (m maintenance) AwaitClosed(ctx context.Context) error {
	if m.secrets.exposure() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, max(minClosingTime, closingElections*m.electionTimeout))
	defer cancel()
	select {
	case <-m.secrets.keyring.Closed():
	case <-ctx.Done():
	}
	return m.secrets.exposure()
}

// OwnKey returns the key that health checks read: the lowest of a shard that this node holds, or of any shard if it
// holds none. It prefers a shard with a leader. If all nodes read the same shard, its failure would take all of them
// out of a load balancer.
func (m maintenance) OwnKey() []byte {
	layout, leaderless := m.replicas.Layout(), m.router.Leaderless()
	ranges := layout.State.Map.Ranges()
	holdsAny := false
	for _, r := range ranges {
		holdsAny = holdsAny || layout.Shards[r.Shard] != nil
	}
	var key []byte
	for _, r := range ranges {
		if holdsAny && layout.Shards[r.Shard] == nil {
			continue
		}
		key = r.Keys.Start
		if !slices.Contains(leaderless, r.Shard) {
			break
		}
	}
	if len(key) == 0 {
		return []byte{0} // the lowest key
	}
	return key
}

// Status reports the sums of the node's indexes in the data shards' logs. The sums of two nodes with the same shards are
// comparable: a node that lags in any log has the lower one.
func (m maintenance) Status() api.NodeStatus {
	var status api.NodeStatus
	for _, r := range m.replicas.Own() {
		// Read the applied index first, so that the committed index is not below it.
		status.RaftAppliedIndex += r.Applied()
		status.RaftIndex += r.Committed()
	}
	return status
}

// MoveLeader has a node lead the system shard, and the data shards that this one leads.
func (m maintenance) MoveLeader(ctx context.Context, node uint64) error {
	if m.cluster.State().Nodes[node].Standby {
		return api.ErrCannotLead
	}
	if !m.member.Placement.MoveLeaders(ctx, node) {
		return api.ErrNotMoved
	}
	return nil
}
