package raft

import "context"

// CommitBound confirms the leadership as Confirm does, but does not wait for apply. No replica had applied an
// entry after index when the call began. The entry at index may not be committed yet.
func (r *Replica) CommitBound(ctx context.Context) (index uint64, err error) {
	return r.bounds.Get(ctx, struct{}{})
}

// LogBound returns the higher of the last durable log index and the applied index. Once the caller has confirmed
// leadership, it is equivalent to the result of CommitBound.
func (r *Replica) LogBound() uint64 { return max(r.host.durable.End(r.shardID).Index, r.Applied()) }

func (r *Replica) commitBoundOnce(context.Context, struct{}) (index uint64, err error) {
	term := r.Serving()
	index = r.LogBound()
	p := r.host.transport.BeginProbe(r.shardID, term)
	defer p.End()
	r.Stall("probe")
	// The ReadIndex only makes dragonboat send heartbeats now. If it fails, the periodic ones carry the probe.
	_, _ = r.nh.ReadIndex(r.shardID, r.host.attemptTimeout())
	for {
		changed, err := r.checkServing(term)
		if err != nil {
			return 0, err
		}
		if _, voters := r.Voters(); p.HasQuorum(r.replicaID, voters) {
			break
		}
		select {
		case <-p.Changed():
		case <-changed:
		}
	}
	if r.Voted().Term != term {
		return 0, ErrNotLeader
	}
	return index, nil
}
