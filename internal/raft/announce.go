package raft

import (
	"slices"
	"time"
)

// An announcing command (Proposal.Announces), such as the Prepare of a cross-shard transaction, normally takes no revision.
// The transaction requests its commit revision after the command has applied, so the commit revision exceeds all earlier
// allocations. The command carries only a lower bound: the highest revision that the leader has used or closed.
//
//   - Once the command is in a batch, CloseRevision treats it as a write at the next revision and waits for it. The
//     transaction may commit before the leader has applied the command, because a follower can apply it first.
//   - Until the oracle's first response in a term, the command does request a revision, to make the oracle record the
//     term. The request for the commit revision cannot do that, because it comes from another shard. Without the
//     record, the oracle could confirm a deposed leader (close_revision_each.go) and so let it close the commit revision.
//   - Announcing commands need a turn (turns.go), unless they join a batch that their shard sends anyway.

// revisionCount returns how many revisions the call needs if it is part of an oracle request.
func (c *call) revisionCount() int {
	if c.Announces {
		return 1
	}
	return c.Revisions
}

// announcesLocked reports whether the queued announcing commands need their own turn, because there is no pending batch with
// revisions to join. Joining makes them wait for the oracle, but their transactions need the oracle next anyway. r.mu must be held.
func (r *Replica) announcesLocked(now time.Time) bool {
	return len(r.announcing) > 0 && len(r.oracleRequests)+len(r.ready) == 0 && !r.needsRevisionsLocked(now)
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
	floor := max(r.closedRev, r.usedRev)
	g := &group{calls: slices.Clone(r.announcing[:n]), first: floor + 1, compacted: -1}
	for _, c := range g.calls {
		c.rev = floor
	}
	r.announcing = slices.Delete(r.announcing, 0, n)
	f.calls, f.groups = append(f.calls, g.calls...), append(f.groups, g)
}
