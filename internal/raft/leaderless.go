package raft

import "time"

// LeaderlessFor returns how long this replica has known no leader, or 0 if it knows one.
func (r *Replica) LeaderlessFor() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.leaderless.IsZero() {
		return 0
	}
	return time.Since(r.leaderless)
}
