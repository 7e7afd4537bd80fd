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

// leavingFor returns how long this node has known of a shard's leaving replica.
func (d *Driver) leavingFor(h system.ShardRecord) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l := d.leaving[h.ID]; l.replica == h.Leaving {
		return time.Since(l.since)
	}
	return 0
}

// replacementLingers bounds how long a leaving replica waits for the promotion of its replacement, in units of
// Config.Linger. The move can no longer be cancelled, and a failed replacement is repaired only after it ends.
const replacementLingers = 3

// holdSwap delays the last two steps of a move while requests may be in flight on the old replica's node, and then
// puts the promotion before the removal. age is the time since the old replica was marked as leaving.
func (p plan) holdSwap(h system.ShardRecord, age, linger time.Duration) {
	if h.Leaving == 0 || h.Move.Cancelled {
		return
	}
	replacement := replicaOn(h, h.Move.To)
	_, unpromoted := p.have.NonVoting[replacement]
	if age < linger || unpromoted && age < replacementLingers*linger {
		p.hold(h.Leaving)
	}
	if age < linger && unpromoted && p.promotesLate(h.Leaving) {
		p.hold(replacement)
	}
}

func (p plan) hold(replica uint64) {
	w := p.wanted[replica]
	w.held = true
	p.wanted[replica] = w
}

// promotesLate reports whether an old voter's replacement should get its vote only just before that voter's removal.
// An additional voter raises the quorum of an odd group, so losing a zone with both replicas would stop the shard.
// The promotion cannot wait if the other voters have no live majority of their own.
func (p plan) promotesLate(old uint64) bool {
	_, votes := p.have.Voters[old]
	return votes && len(p.have.Voters)%2 == 1 && p.keepsMajority(old)
}

// replicaOn returns a shard's replica on a node, or 0.
func replicaOn(h system.ShardRecord, node uint64) uint64 {
	for id, on := range h.Replicas {
		if on == node {
			return id
		}
	}
	return 0
}

// advances reports whether the group has done what the record of a running move asks. Marking the old
// replica as leaving cannot be undone, so that also waits until the group can do without it.
func (p plan) advances(h system.ShardRecord, factor int) bool {
	if h.Leaving != 0 {
		_, removed := p.have.Removed[h.Leaving]
		return removed
	}
	if _, votes := p.have.Voters[h.Joining]; h.Joining != 0 && !votes {
		_, added := p.have.NonVoting[h.Joining]
		return added && p.live(h.Joining) && p.promotesLate(replicaOn(h, h.Move.From))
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
