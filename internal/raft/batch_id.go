package raft

// BatchID is a leader's term and its last batch number at some moment. It is a read barrier that needs no extra messages.
//
// A replica that has applied a later batch of that term has every write acknowledged before the mark was taken. No later
// leader existed when that batch was proposed, or the batch could not have committed. So a mark that is taken after a request
// arrives, and then Passed on any replica, guarantees as much as Confirm. An idle shard never passes a mark.
type BatchID struct{ Term, Number uint64 }

// LastBatch returns the current mark. ok is false unless this replica serves as leader in term.
func (r *Replica) LastBatch(term uint64) (m BatchID, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return BatchID{term, r.batchNumber}, term != 0 && r.serving == term
}

// Passed reports whether the last batch that this replica applied has m's term and was proposed after m was taken.
func (r *Replica) Passed(m BatchID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.applied.term == m.Term && r.applied.number > m.Number
}
