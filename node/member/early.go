package member

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/system"
)

// earlyElections is how many election timeouts a starting node waits for a quorum before it serves from local data.
const earlyElections = 3

// serveEarly serves health checks and reads of local data if the node has long waited for a quorum. The node must already
// be a member and have a state of each shard. The returned function ends the wait, and returns any error.
func (m *Member) serveEarly(ctx context.Context, serve func() error) (end func() error) {
	if serve == nil {
		return func() error { return nil }
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		err := m.awaitEarly(ctx, serve)
		if err != nil {
			m.c.Fail(err) // ends the wait for a quorum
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
