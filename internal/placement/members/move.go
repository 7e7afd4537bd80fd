package members

import (
	"context"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/system"
)

// departure is a replica that a move removes, and when this node first saw it marked as leaving.
type departure struct {
	replica uint64
	since   time.Time
}

// move takes the steps of a shard's running move that are no membership changes: it reports progress, and
// transfers the leadership of a leaving replica. It reports whether it took one.
func (d *Driver) move(ctx context.Context, g Group, p plan, h system.ShardRecord, factor int) bool {
	switch {
	case h.Leaving == p.self:
		d.c.Yield(ctx, h.ID)
		return g.Serving() == 0 // otherwise another replica may have to be promoted first
	case p.advances(h, factor):
		if err := d.c.Record.AdvanceMove(ctx, h.ID, h.Version); err != nil {
			d.c.Log.Debug("cannot record the progress of a move; retrying", slog.Uint64("shard", h.ID), slog.Any("error", err))
		}
		return true
	}
	return false
}

// lingers reports whether requests may still be in flight on the node of a shard's leaving replica.
func (d *Driver) lingers(h system.ShardRecord) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := d.leaving[h.ID]
	return l.replica != h.Leaving || time.Since(l.since) < d.c.Linger
}

// advances reports whether the group has done what the record of a running move asks. Marking the old
// replica as leaving cannot be undone, so that also waits until the group can do without it.
func (p plan) advances(h system.ShardRecord, factor int) bool {
	if h.Leaving != 0 {
		_, removed := p.have.Removed[h.Leaving]
		return removed
	}
	if _, votes := p.have.Voters[h.Joining]; h.Joining != 0 && !votes {
		return false
	}
	var old uint64
	voters, expected := 0, 0
	for id, node := range h.Replicas {
		_, votes := p.have.Voters[id]
		switch {
		case node == h.Move.From && votes:
			old = id
		case node == h.Move.From:
		case votes:
			voters++
		case p.wanted[id].votes:
			expected++ // a member that joined before the factor was set is still catching up
		}
	}
	if old == 0 {
		return true
	}
	return (h.Joining != 0 || expected == 0 || voters >= factor) && p.keepsMajority(old)
}
