package raft

import (
	"slices"
	"time"
)

// An announcing command (Proposal.Announces), such as the Prepare of a cross-shard transaction, normally takes no
// revision. Its transaction requests one after the command has applied, so that revision exceeds all earlier
// allocations. The command only carries a lower bound for it: the highest revision that the leader has used or closed.
//
//   - Once the command is in a batch, Promise waits for it as if it had the next revision. Another node may apply it,
//     and the transaction may commit, before the leader has applied it.
//   - The oracle must already have recorded the leader's term, which it does when it allocates revisions. Otherwise it
//     could still confirm a deposed leader (promise_each.go), which could close the transaction's revision, because
//     another shard requests that one. So until the oracle's first response in a term, an announcing command does
//     request a revision.
//   - Announcing commands need a turn (turns.go), unless they join a batch that their shard sends anyway, or another
//     shard's batch in the same Raft step (gather.go).

// revisionCount returns how many revisions the call needs if it is part of an oracle request.
func (c *call) revisionCount() int {
	if c.Announces {
		return 1
	}
	return c.Numbers
}

// announcesLocked reports whether announcing commands need a turn of their own. They do not if they can join a pending batch
// with revisions. An unreachable oracle delays that batch, but their senders need the oracle next anyway. r.mu must be held.
func (r *Replica) announcesLocked(now time.Time) bool {
	return r.serving != 0 && !r.paused && len(r.announcing) > 0 && r.announced == nil &&
		len(r.oracleRequests)+len(r.ready) == 0 && !r.needsRevisionsLocked(now)
}

// takeAnnouncingLocked moves as many announcing commands into batch f as fit. r.mu must be held.
func (r *Replica) takeAnnouncingLocked(f *flight, room *room) {
	n := 0
	for n < len(r.announcing) && room.take(r.announcing[n]) {
		n++
	}
	if n == 0 {
		return
	}
	g := r.announced
	if g == nil {
		g = &group{}
	}
	floor := max(r.closedRev, r.usedRev)
	g.calls, g.first, g.compacted = slices.Clone(r.announcing[:n]), floor+1, -1
	for _, c := range g.calls {
		c.rev = floor
	}
	r.announcing, r.announced = slices.Delete(r.announcing, 0, n), nil
	f.calls, f.groups = append(f.calls, g.calls...), append(f.groups, g)
}
