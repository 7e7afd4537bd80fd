package raft

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// quietTimeout bounds how long a leader pauses proposals to prepare a leadership transfer. HandOver extends it for a
	// target with high latency.
	quietTimeout = 200 * time.Millisecond
	// quietPause is the interval at which awaitQuiet polls.
	quietPause = time.Millisecond
)

// ErrNotTaken is returned if the target of a leadership transfer cannot take over now.
var ErrNotTaken = errors.New("raft: the target replica did not take over leadership")

// Transfer asks Raft to transfer leadership to another replica. It does not wait, and the transfer may fail silently.
func (r *Replica) Transfer(to uint64) error {
	_, voters := r.raftVoters()
	if err := r.nh.RequestLeaderTransfer(r.shardID, max(to, latestIn(voters, to))); err != nil {
		return fmt.Errorf("transfer leadership of shard %d: %w", r.shardID, err)
	}
	return nil
}

// HandOver transfers leadership gracefully. It returns after this replica has applied the new leader's begin entry, or
// when ctx ends. applied fetches the target's applied index.
//
// A target with entries to apply does not campaign, and dragonboat then drops proposals for an election timeout. So
// HandOver first pauses proposals briefly and lets the in-flight batches apply. New calls wait in the queue, and fail
// with ErrNotLeader after the transfer, so that they are retried at the new leader.
//
// ErrNotTaken means that the leader is unchanged: the target is not a voter, does not respond over Raft, did not catch
// up in time, or did not campaign. In the first two cases proposals are not paused.
func (r *Replica) HandOver(ctx context.Context, to uint64, applied func(context.Context) (uint64, error)) error {
	if _, ok := r.Follows(to); !ok || !r.votes(to) {
		return ErrNotTaken
	}
	began := time.Now()
	if _, err := applied(ctx); err != nil {
		return err
	}
	within := min(max(quietTimeout, 4*time.Since(began)), r.host.attemptTimeout())
	before := r.Leader()
	r.setPaused(true)
	err := r.transferQuietly(ctx, to, within, applied)
	r.setPaused(false)
	if err != nil {
		return err
	}
	// Over a high-latency link, the target's vote request can arrive after Raft has given up the transfer.
	campaigning, cancel := context.WithTimeoutCause(ctx, r.host.electionTimeout()/2, ErrNotTaken)
	defer cancel()
	if err := r.until(campaigning, func() bool { return r.known != before }); err != nil {
		return err
	}
	return r.until(ctx, func() bool { return r.ledElsewhereLocked() && r.applied.term >= r.known.Term })
}

// transferQuietly waits for in-flight batches to apply, and requests the transfer. It then waits for a leader change
// for up to one election timeout, as dragonboat does.
func (r *Replica) transferQuietly(
	ctx context.Context, to uint64, within time.Duration, applied func(context.Context) (uint64, error),
) error {
	before := r.Leader()
	quiet, cancel := context.WithTimeoutCause(ctx, within, ErrNotTaken)
	defer cancel()
	if err := r.awaitQuiet(quiet, to, applied); err != nil {
		return err
	}
	if err := r.Transfer(to); err != nil {
		return err
	}
	waiting, end := context.WithTimeoutCause(ctx, r.host.electionTimeout(), ErrNotTaken)
	defer end()
	if err := r.until(waiting, func() bool { return r.known != before }); err != nil && !errors.Is(err, ErrNotTaken) {
		return err
	}
	return nil
}

// awaitQuiet waits until no batch is in flight and the target has caught up. It fails if the target stops responding.
func (r *Replica) awaitQuiet(ctx context.Context, to uint64, applied func(context.Context) (uint64, error)) error {
	for !r.quiet(ctx, applied) {
		if !timing.Sleep(ctx, quietPause) {
			return context.Cause(ctx)
		}
		if _, ok := r.Follows(to); !ok {
			return ErrNotTaken
		}
	}
	return nil
}

// setPaused pauses or resumes the proposing of queued calls.
func (r *Replica) setPaused(on bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.paused = on
	r.wake()
}

// quiet reports whether no batch is in flight and the target has applied as much as this replica.
func (r *Replica) quiet(ctx context.Context, applied func(context.Context) (uint64, error)) bool {
	r.mu.Lock()
	inFlight, mine := len(r.flight) > 0 || r.sending != nil, r.applied.index
	r.mu.Unlock()
	if inFlight {
		return false
	}
	index, err := applied(ctx)
	return err == nil && index >= mine
}
