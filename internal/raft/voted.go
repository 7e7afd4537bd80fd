package raft

import (
	"context"
	"slices"
)

// Voted accompanies a request to a leader. It states that the requester's replica had not voted in a term above Term
// when the request began.
//
// The leader can skip Confirm's round trip if neither it nor the requester has voted in a later term than the leader's,
// and the two are a majority of the voters. A later leader would have needed one of their votes, so none existed when
// the request began.
//
// With more voters, the requester can name witnesses: replicas whose terms it reads after the request began, and before
// it uses the response. Term then bounds all of them, and the same argument holds if together they are a majority.
type Voted struct {
	ReplicaID, Term uint64
	// Witnesses lists other replicas, by ID, that have not voted in a term above Term either. Unused elements are 0.
	Witnesses [MaxWitnesses]uint64
}

// MaxWitnesses bounds the witnesses of a request, and is enough for 33 voters.
const MaxWitnesses = 16

// Voted returns the newest term in which this replica can have voted. Raft stores a term before it sends a vote in it.
func (r *Replica) Voted() Voted {
	return Voted{ReplicaID: r.replicaID, Term: r.host.logs.log.Term(r.shardID, r.replicaID)}
}

// ConfirmFor is Confirm for a request from another replica's node. It skips the round trip if voted, which may be zero,
// completes a majority. The leadership is confirmed as of the start of that request, or later.
func (r *Replica) ConfirmFor(ctx context.Context, voted Voted) error {
	if ctx.Err() == nil && r.confirmedBy(voted) {
		return nil
	}
	return r.Confirm(ctx)
}

// confirmedBy reports whether this leader and the replicas in voted are a majority that has not voted in a later term.
// One membership change may be in flight without this replica's knowledge. That is safe, because any majority after
// that change overlaps this one.
func (r *Replica) confirmedBy(voted Voted) bool {
	term := r.Serving()
	if term == 0 || voted.Term > term {
		return false
	}
	_, voters := r.Voters()
	if _, here := voters[r.replicaID]; !here {
		return false
	}
	others := 0
	for id := range voters {
		if id != r.replicaID && (id == voted.ReplicaID || slices.Contains(voted.Witnesses[:], id)) {
			others++
		}
	}
	return others > 0 && 1+others > len(voters)/2 && r.Voted().Term == term
}
