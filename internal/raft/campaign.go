package raft

import (
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

const (
	// Campaign makes up to campaignAttempts attempts, campaignPause apart, because dragonboat starts no election while the
	// replica has committed entries to apply.
	campaignPause    = 10 * time.Millisecond
	campaignAttempts = 20
)

// Campaign starts an election now. lost is the replica ID of the leader that the caller believes has failed. Campaign
// does nothing if this replica leads or knows a different leader. It does not wait, and the election fails if this
// replica's log is behind.
//
// It is always safe, because it acts like an election timeout. But it deposes a healthy leader, so the caller needs
// good evidence of the failure.
func (r *Replica) Campaign(lost uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	known := r.known
	if r.closed || known.Term == 0 || known.ReplicaID == r.replicaID || known.ReplicaID != 0 && known.ReplicaID != lost {
		return
	}
	r.wg.Add(1)
	go r.campaign(known, lost)
}

// campaign tries to start an election until dragonboat reports another leader or term.
func (r *Replica) campaign(known Leader, lost uint64) {
	defer r.wg.Done()
	for range campaignAttempts {
		r.mu.Lock()
		same, changed := !r.closed && r.known == known, r.changed
		r.mu.Unlock()
		if !same {
			return
		}
		// Imitate the message that a leader sends to the target of a leadership transfer.
		r.host.transport.Inject(raftpb.Message{
			Type: raftpb.TimeoutNow, ShardID: r.shardID, To: r.raftID.Load(), From: lost, Term: known.Term,
		})
		r.pause(changed, campaignPause)
	}
}
