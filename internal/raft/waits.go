package raft

import "time"

// Waits sums how long the commands of clients took from the leader's queue to the start of their apply. That includes
// the waits for a batch, for revisions and for a quorum. Deferred commands are left out, because they wait on purpose.
type Waits struct {
	Commands int64
	// Total may wrap around, which leaves the difference between two readings correct.
	Total time.Duration
}

func (w *Waits) add(calls []*call, now time.Time) {
	for _, c := range calls {
		if !c.queued.IsZero() {
			w.Commands++
			w.Total += now.Sub(c.queued)
		}
	}
}

// MeanSince returns the mean wait of the commands after an earlier reading, or 0 if there are none.
func (w *Waits) MeanSince(earlier Waits) time.Duration {
	if w.Commands <= earlier.Commands {
		return 0
	}
	return (w.Total - earlier.Total) / time.Duration(w.Commands-earlier.Commands)
}

// Waits returns the sums since the replica started. They grow only while it leads.
func (r *Replica) Waits() Waits {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.waits
}
