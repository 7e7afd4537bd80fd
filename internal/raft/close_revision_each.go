package raft

import (
	"context"
	"slices"
	"sync"
)

// CloseRevisionOnEach closes rev for all keys of several ordered shards, as CloseRevisionForAll does. The replicas must share a host and
// an oracle. It calls answer once per replica as soon as its result is known, possibly concurrently, and returns after
// the last call. Attempts continue after ctx ends, because other callers may have joined them.
//
// The steps are those of CloseRevision, but one oracle request (Oracle.CheckClaims) replaces the shards' ReadIndex rounds in step
// 4. A shard whose claim fails falls back to CloseRevisionForAll. Closing rev only requires that no later leader has or will get
// a revision up to rev. A Claim shows that this leader passed Confirm during the oracle's current epoch (Since), so:
//
//   - The entries of earlier terms have all applied here.
//   - A later leader that got a revision before the epoch was elected before that Confirm, which would have failed.
//   - If it got a revision up to rev during the epoch, the oracle recorded its term before allocating rev, and rejects
//     the claim.
//   - Any revision that it gets in the future exceeds rev.
func CloseRevisionOnEach(ctx context.Context, rev int64, replicas []*Replica, answer func(r *Replica, index uint64, err error)) {
	var wg sync.WaitGroup
	defer wg.Wait()
	alone := func(r *Replica) {
		wg.Go(func() {
			index, err := r.CloseRevisionForAll(ctx, rev)
			answer(r, index, err)
		})
	}
	var begun []*claimed
	for _, r := range replicas {
		index, inFlight, closed := r.resolving.find(rev)
		if closed {
			answer(r, index, nil)
			continue
		}
		if inFlight == nil {
			if c := r.claim(rev); c != nil {
				begun = append(begun, c)
				continue
			}
		}
		alone(r)
	}
	if len(begun) == 0 {
		return
	}
	select {
	case <-finishLater(begun):
	case <-ctx.Done():
	}
	for _, c := range begun {
		if index, _, closed := c.r.resolving.find(rev); closed {
			answer(c.r, index, nil)
			continue
		}
		alone(c.r)
	}
}

// claimed is one shard's attempt to close a revision, at the point where the oracle must confirm the shard's leader.
type claimed struct {
	*ClosedRevision

	claim   Claim
	attempt *resolution
}

// claim starts closing rev for CloseRevisionOnEach, up to the point at which the oracle must confirm the leadership. It
// returns nil if the replica does not serve as leader, or would first have to wait for pending oracle requests.
func (r *Replica) claim(rev int64) *claimed {
	r.mu.Lock()
	defer r.mu.Unlock()
	requesting := slices.ContainsFunc(r.oracleRequests, func(a *oracleRequest) bool { return !a.ok })
	if r.closed || r.serving == 0 || r.oracle == nil || requesting {
		return nil
	}
	r.closedRev = max(r.closedRev, rev)
	c := &claimed{
		ClosedRevision: &ClosedRevision{r: r, rev: rev, resets: r.resets},
		claim:          Claim{Leading: Leading{ShardID: r.shardID, Term: r.serving}}, attempt: r.resolving.begin(rev),
	}
	if r.confirmed.Term == r.serving {
		c.claim.Since = r.confirmed.Since
	}
	return c
}

// finishLater completes the attempts to close a revision in the background, so they outlive a caller that gives up. Closing a
// replica ends its attempt. The channel is closed once every attempt has ended or only waits for in-flight writes.
func finishLater(begun []*claimed) <-chan struct{} {
	done := make(chan struct{})
	err := begun[0].r.Go(func(ctx context.Context) {
		defer close(done)
		finish(ctx, begun)
	})
	if err != nil {
		for _, c := range begun {
			c.r.resolve(c.attempt, 0, err)
		}
		close(done)
	}
	return done
}

// finish asks the oracle to confirm the leaders' claims, and then completes each attempt to close the revision. An
// attempt that must wait for in-flight writes continues in the background.
func finish(ctx context.Context, begun []*claimed) {
	confirmed := confirmClaims(ctx, begun)
	for i, c := range begun {
		if !confirmed[i] {
			c.r.resolve(c.attempt, 0, ErrNotLeader)
			continue
		}
		index, gone, err := c.check(nil)
		if gone == nil {
			c.r.resolve(c.attempt, index, err)
			continue
		}
		err = c.r.Go(func(ctx context.Context) {
			index, err := c.Of(ctx, nil)
			c.r.resolve(c.attempt, index, err)
		})
		if err != nil {
			c.r.resolve(c.attempt, 0, err)
		}
	}
}

// confirmClaims reports which claims the oracle confirms. If the request fails, none is confirmed.
func confirmClaims(ctx context.Context, begun []*claimed) []bool {
	r := begun[0].r
	ctx, cancel := context.WithTimeout(ctx, r.host.oracleTimeout())
	defer cancel()
	claims := make([]Claim, len(begun))
	for i, c := range begun {
		claims[i] = c.claim
	}
	r.Stall("claim")
	since, confirmed, err := r.oracle.CheckClaims(ctx, claims)
	r.Stall("claimed")
	if err != nil || len(confirmed) != len(claims) {
		return make([]bool, len(claims))
	}
	r.host.since.Store(&since)
	return confirmed
}

// recordConfirmed records a successful Confirm for later claims. since is the oracle's epoch as known before that
// confirmation started, or nil.
func (r *Replica) recordConfirmed(term uint64, since *Since) {
	if since == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.confirmed = Claim{Leading{ShardID: r.shardID, Term: term}, *since}
}
