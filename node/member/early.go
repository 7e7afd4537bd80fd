package member

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/system"
)

// earlyElections is how many election timeouts a node that starts waits for a quorum before
// it serves what it can serve alone.
const earlyElections = 3

// serveEarly serves clients if the node waits for a quorum for long: its own health, and
// reads of what it holds. That takes a cluster that the node was a member of before, and a state of each shard. The
// function that it returns ends the waiting, and says what has failed.
func (m *Member) serveEarly(ctx context.Context, serve func() error) (end func() error) {
	if serve == nil {
		return func() error { return nil }
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		err := m.awaitEarly(ctx, serve)
		if err != nil {
			m.c.Fail(err) // nobody need wait for a quorum any more
		}
		done <- err
	}()
	return func() error {
		cancel()
		return <-done
	}
}

func (m *Member) awaitEarly(ctx context.Context, serve func() error) error {
	t := time.NewTicker(max(earlyElections*m.c.Election, time.Millisecond))
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		state := m.Cluster.State()
		if !m.joined(state) || state.Outdated() {
			continue
		}
		if err := m.startData(); err != nil {
			return err
		}
		if len(m.Replicas.Lacking()) > 0 {
			continue
		}
		m.log.Warn("no quorum; serving serializable reads and backups from local data")
		return serve()
	}
}

// joined reports whether this node has been a member with this data directory. A different directory must not take part in
// the data shards before the other members have validated it.
func (m *Member) joined(state *system.State) bool {
	id := m.c.Identity()
	return state.Cluster.ID != 0 && state.Nodes[id.NodeID].DataDirID == id.DataDirID
}
