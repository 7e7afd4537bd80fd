package raft

import (
	"context"
	"fmt"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// The state is not fsynced with each write, so after a crash it may lack changes that clients have seen. The log has them,
// because entries are durable before they apply. But the stored commit index lags, so only a leader can tell which entries
// are committed. A replica has recovered, meaning that it again has everything that it ever served, after it applies either:
//
//   - the last state machine entry that its log had at startup, or
//   - a begin entry of a later term than that entry's. Terms rise along the log, so this comes after all committed old
//     entries.

// oldLog is where a replica's log ended when it was opened.
type oldLog struct {
	// index and term are those of the last state machine entry; 0 if there was none.
	index, term uint64
}

// recovered reports whether a state at p includes every committed entry of the old log.
func (o oldLog) recovered(p progress) bool { return p.index >= o.index || p.term > o.term }

// readOldLog finds the last state machine entry of a log. It skips membership changes and new leaders' no-ops, which
// the state machine never sees.
func readOldLog(logs raftio.ILogDB, shardID, replicaID uint64, end logEnd) (oldLog, error) {
	for index := end.last; index > end.snapshot.Index; index-- {
		entries, _, err := logs.IterateEntries([]raftpb.Entry(nil), 0, shardID, replicaID, index, index+1, 1)
		if err != nil {
			return oldLog{}, fmt.Errorf("read last entry: %w", err)
		}
		if len(entries) == 0 || entries[0].Index != index {
			return oldLog{index: index, term: end.term}, nil // the entry is missing: use the stored Raft term as an upper bound
		}
		if e := entries[0]; e.IsUpdateEntry() {
			return oldLog{index: index, term: e.Term}, nil
		}
	}
	return oldLog{index: end.snapshot.OnDiskIndex, term: end.snapshot.Term}, nil
}

// leaderlessElections is how many election timeouts a restarted replica waits for a leader before it serves a state
// that may be older than one that it served before.
const leaderlessElections = 3

// Recovered reports whether the state includes everything that this replica served before its restart.
func (r *Replica) Recovered() bool {
	if r.recovered.Load() {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.recoveredLocked()
}

// recoveredLocked reports whether the state includes everything served before the restart. r.mu must be held.
func (r *Replica) recoveredLocked() bool {
	if r.old.recovered(r.applied) {
		r.recovered.Store(true)
	}
	return r.recovered.Load()
}

// AwaitRecovered waits until Recovered is true, or no leader has been known for leaderlessElections election timeouts.
// In the second case the state only reaches the stored commit index, and may lack the last writes before the crash.
func (r *Replica) AwaitRecovered(ctx context.Context) error {
	for {
		r.mu.Lock()
		done, closed := r.recoveredLocked(), r.closed
		since := r.leaderless
		if !done && r.progressed == nil {
			r.progressed = make(chan struct{})
		}
		progressed, changed := r.progressed, r.changed
		r.mu.Unlock()
		switch {
		case done:
			return nil
		case closed:
			return ErrStopped
		}
		timeout := r.host.electionTimeout() * leaderlessElections
		if !since.IsZero() {
			timeout -= time.Since(since)
			if timeout <= 0 {
				return nil
			}
		}
		alone := time.NewTimer(timeout)
		select {
		case <-progressed:
		case <-changed:
		case <-alone.C:
		case <-ctx.Done():
			alone.Stop()
			return context.Cause(ctx)
		}
		alone.Stop()
	}
}
