package raft

import (
	"context"
	"slices"
)

// Voted comes with a question to a leader: the replica on the node that asks had voted in no term above Term when it
// began to ask.
//
// A leader that has voted in no term above its own when the question has come needs no other proof, if the two are a
// majority of the voters: whoever had been elected in a later term before the question began would have had the
// vote of one of them. So nobody had led in a later term when the question began. Confirm proves that by a round of
// messages.
//
// With more voters, the node that asks can name witnesses: replicas whose terms it reads after the request began, and
// before it uses the response. Term then bounds all of them, and the same argument holds if together they are a majority.
type Voted struct {
	ReplicaID, Term uint64
	// Witnesses are replica IDs, and 0 in the unused places.
	Witnesses [MaxWitnesses]uint64
}

// MaxWitnesses bounds the witnesses of a request. That is enough for 33 voters. An oracle of an earlier release reads
// only the first eight, and confirms its leadership if they are too few.
const MaxWitnesses = 16

// Voted returns the newest term in which this replica can have voted. The log has a term before anything is said in it.
func (r *Replica) Voted() Voted {
	return Voted{ReplicaID: r.replicaID, Term: r.host.logs.log.Term(r.shardID, r.replicaID)}
}

// ConfirmFor is Confirm for a question that came from the node of another replica, of which it says what voted does;
// nothing if that is zero. What is proved was so when the question began, or later.
func (r *Replica) ConfirmFor(ctx context.Context, voted Voted) error {
	if ctx.Err() == nil && r.confirmedBy(voted) {
		return nil
	}
	return r.Confirm(ctx)
}

// confirmedBy reports whether a question that has come proves that this replica leads in the term that it serves. One
// change of the members may be under way of which this replica has not heard: any majority after it overlaps
// this one as well.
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
