package raft

import "time"

// Observer receives measurements from a host's replicas. Its methods are called often, concurrently and with locks
// held. They must not block or call the host.
type Observer interface {
	// LogSaved reports the size of a log write, and its duration including the fsync.
	LogSaved(bytes int, took time.Duration)
	// StateCommitted reports how long it took to commit a Run to Pebble, normally without an fsync.
	StateCommitted(took time.Duration)
	// ProposalFailed reports a command that was not applied, has an unknown outcome, or was abandoned by its caller.
	ProposalFailed()
	// Confirmed reports the duration and the result of a leadership confirmation.
	Confirmed(took time.Duration, err error)
	// SnapshotLoading is called with true before a replica loads a received snapshot, and with false afterwards.
	SnapshotLoading(begun bool)
}

// unobserved is the no-op Observer.
type unobserved struct{}

var _ Observer = unobserved{}

// LogSaved does nothing.
func (unobserved) LogSaved(int, time.Duration) {}

// StateCommitted does nothing.
func (unobserved) StateCommitted(time.Duration) {}

// ProposalFailed does nothing.
func (unobserved) ProposalFailed() {}

// Confirmed does nothing.
func (unobserved) Confirmed(time.Duration, error) {}

// SnapshotLoading does nothing.
func (unobserved) SnapshotLoading(bool) {}

// Pending returns the number of commands that are queued or in flight.
func (r *Replica) Pending() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.queuedLocked()
	for _, a := range r.oracleRequests {
		n += len(a.calls)
	}
	for _, g := range r.ready {
		n += len(g.calls)
	}
	for _, f := range r.flight {
		n += len(f.calls)
	}
	return n
}
