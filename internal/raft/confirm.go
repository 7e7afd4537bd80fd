package raft

import (
	"context"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/latchkey-db/latchkey/internal/raft/raftid"
)

// confirmPause is the delay before a failed ReadIndex is retried. Dragonboat rejects them until the first entry of a
// term has committed.
const confirmPause = time.Millisecond

// Confirm is a read barrier. It confirms that this replica was the serving leader at some moment during the call, so
// its state includes every write acknowledged before the call. Otherwise it returns ErrNotLeader.
//
// Dragonboat's ReadIndex alone is not enough: a deposed leader forwards it to its successor, and it succeeds.
func (r *Replica) Confirm(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	r.mu.Lock()
	switch {
	case r.closed:
		r.mu.Unlock()
		return ErrStopped
	case r.serving == 0:
		r.mu.Unlock()
		return ErrNotLeader
	}
	r.mu.Unlock()
	_, err := r.confirmations.Get(ctx, struct{}{})
	return err
}

// confirmOnce runs one leadership confirmation on behalf of concurrent Confirm calls. Two rounds may overlap. A new
// call can then join the next Raft step, even if the previous round is still waiting for an fsync.
func (r *Replica) confirmOnce(context.Context, struct{}) (none struct{}, err error) {
	began := time.Now()
	since := r.host.since.Load()
	term := r.Serving()
	r.Stall("confirm")
	if err = r.confirm(term); err == nil {
		r.recordConfirmed(term, since)
	}
	r.Stall("confirmed")
	r.observer.Confirmed(time.Since(began), err)
	return none, err
}

// Go runs fn in the background, unless the replica is closed. Closing ends its context and waits for it.
func (r *Replica) Go(fn func(ctx context.Context)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return ErrStopped
	}
	r.wg.Go(func() { fn(r.ctx) })
	return nil
}

// maxReads bounds the concurrent ReadIndex requests of one confirmation.
const maxReads = 4

// confirm confirms leadership in term with a ReadIndex that starts after the call. A slow request may have been lost,
// so confirm starts another concurrently and uses the first response. It returns as soon as the term ends, because
// dragonboat leaves requests hanging across a leader change.
func (r *Replica) confirm(term uint64) error {
	var reads reads
	defer reads.release()
	for {
		changed, err := r.checkServing(term)
		if err != nil {
			return err
		}
		if err := reads.begin(r); err != nil {
			r.pause(changed, confirmPause)
			continue
		}
		switch reads.await(changed, r.host.attemptTimeout()) {
		case readFailed:
			r.pause(changed, confirmPause)
			continue
		case readPending:
			continue
		case readCompleted:
		}
		r.Stall("read index")
		if leader, now, valid, err := r.nh.GetLeaderID(r.shardID); err != nil || !valid || raftid.Replica(leader) != r.replicaID || now != term {
			return ErrNotLeader
		}
		return nil
	}
}

// checkServing returns an error unless this replica serves as leader in term, which is never true of term 0. The
// channel is closed when that may have changed.
func (r *Replica) checkServing(term uint64) (changed <-chan struct{}, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.closed:
		return nil, ErrStopped
	case term == 0 || r.serving != term:
		return nil, ErrNotLeader
	}
	return r.changed, nil
}

// reads holds the in-flight ReadIndex requests of one confirmation. Free slots are nil.
type reads [maxReads]*dragonboat.RequestState

// begin starts a ReadIndex, unless maxReads are in flight.
func (s *reads) begin(r *Replica) error {
	at := slices.Index(s[:], nil)
	if at < 0 {
		return nil
	}
	rs, err := r.nh.ReadIndex(r.shardID, (maxReads+1)*r.host.attemptTimeout())
	s[at] = rs
	return err
}

// The results of reads.await.
const (
	readPending = iota
	readCompleted
	readFailed
)

// await waits until a request finishes, changed is closed, or the timeout expires.
func (s *reads) await(changed <-chan struct{}, within time.Duration) int {
	var outcomes [maxReads]chan dragonboat.RequestResult
	for i, rs := range s {
		if rs != nil {
			outcomes[i] = rs.AppliedC()
		}
	}
	t := time.NewTimer(within)
	defer t.Stop()
	var result dragonboat.RequestResult
	at := 0
	select {
	case <-changed:
		return readPending
	case <-t.C:
		return readPending
	case result = <-outcomes[0]:
	case result = <-outcomes[1]:
		at = 1
	case result = <-outcomes[2]:
		at = 2
	case result = <-outcomes[3]:
		at = 3
	}
	s[at].Release()
	s[at] = nil
	if result.Completed() {
		return readCompleted
	}
	return readFailed
}

// release returns the finished requests to dragonboat's pool. Dragonboat still owns the pending ones.
func (s *reads) release() {
	for _, rs := range s {
		if rs != nil {
			select {
			case <-rs.AppliedC():
				rs.Release()
			default:
			}
		}
	}
}

// pause waits for d or until changed is closed.
func (r *Replica) pause(changed <-chan struct{}, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-changed:
	case <-t.C:
	}
}
