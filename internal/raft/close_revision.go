package raft

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// CloseRevision closes revision rev for the keys in reads, or for all keys if reads is nil. A replica that has applied index
// has every change to those keys up to rev, and no further one can appear. rev must come from the oracle.
//
// Errors are those of Confirm. The steps must run in this order:
//
//  1. The caller obtains rev.
//  2. Wait for pending oracle requests, so that a stream of reads cannot keep invalidating the same writes' revisions.
//  3. Raise the closed revision: from now on no command gets a revision up to rev (revisions.go).
//  4. Confirm leadership. No other leader can then acknowledge a change up to rev that this one lacks: earlier leaders'
//     entries applied before the begin entry, and later leaders will get higher revisions.
//  5. Wait for the commands that got a revision up to rev before step 3 and may write the keys.
func (r *Replica) CloseRevision(ctx context.Context, rev int64, reads []keys.Span) (index uint64, err error) {
	p, err := r.BeginCloseRevision(ctx, rev)
	if err != nil {
		return 0, err
	}
	return p.Of(ctx, reads)
}

// ClosedRevision is the result of steps 1 to 4 of CloseRevision, which do not depend on the keys. Reads that arrived before those
// steps began may share it.
type ClosedRevision struct {
	r      *Replica
	rev    int64
	resets uint64
}

// BeginCloseRevision runs steps 1 to 4 of CloseRevision: it raises the closed revision to rev and confirms leadership.
func (r *Replica) BeginCloseRevision(ctx context.Context, rev int64) (*ClosedRevision, error) {
	if err := r.awaitOracleRequests(ctx); err != nil {
		return nil, err
	}
	r.mu.Lock()
	r.closedRev = max(r.closedRev, rev)
	p := &ClosedRevision{r: r, rev: rev, resets: r.resets}
	r.mu.Unlock()
	r.Stall("promise")
	if err := r.Confirm(ctx); err != nil {
		return nil, err
	}
	return p, nil
}

// Of runs step 5 of CloseRevision: it waits for in-flight writes to the keys in reads, or to any key if reads is nil. It may
// be called at any later time, because the replica tracks each such write until it has applied or never will.
func (p *ClosedRevision) Of(ctx context.Context, reads []keys.Span) (index uint64, err error) {
	for {
		index, gone, err := p.check(reads)
		if gone == nil {
			return index, err
		}
		select {
		case <-gone:
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		}
	}
}

// check is the non-blocking form of Of. If a conflicting write is in flight, gone is not nil, and the caller must check
// again after it is closed.
func (p *ClosedRevision) check(reads []keys.Span) (index uint64, gone <-chan struct{}, err error) {
	r := p.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.resets != p.resets {
		return 0, nil, ErrNotLeader
	}
	return r.applied.index, r.conflictLocked(p.rev, reads), nil
}

// awaitOracleRequests waits for the current attempt of each pending oracle request. It fails if the term ends first.
func (r *Replica) awaitOracleRequests(ctx context.Context) error {
	r.mu.Lock()
	term := r.serving
	var attempts [maxOracleRequests]chan struct{}
	n := 0
	for _, a := range r.oracleRequests {
		if !a.ok {
			attempts[n] = a.answered
			n++
		}
	}
	r.mu.Unlock()
	for i := 0; ; {
		changed, err := r.checkServing(term)
		if err != nil || i == n {
			return err
		}
		select {
		case <-attempts[i]:
			i++
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// conflictLocked finds an unapplied group that has a revision up to rev and may write one of the spans. It returns that
// group's wait channel, or nil if there is none. r.mu must be held.
func (r *Replica) conflictLocked(rev int64, spans []keys.Span) <-chan struct{} {
	find := func(groups []*group) <-chan struct{} {
		for _, g := range groups {
			if g.first <= rev && (spans == nil || g.touches(spans)) {
				return g.wait()
			}
		}
		return nil
	}
	for _, flights := range [][]*flight{r.applying, r.flight, {r.sending}} {
		for _, f := range flights {
			if f == nil {
				continue
			}
			if gone := find(f.groups); gone != nil {
				return gone
			}
		}
	}
	return find(r.ready)
}

// wait returns a channel that is closed when the group has applied or is dropped. The replica's mu must be held.
func (g *group) wait() <-chan struct{} {
	if g.gone == nil {
		g.gone = make(chan struct{})
	}
	return g.gone
}
