package raft

import (
	"context"
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/internal/base/share"
)

// resolving tracks the revisions that a leader closes for all keys. A revision stays closed forever, so a request for
// one that is already closed, or being closed, needs no leadership confirmation of its own.
type resolving struct {
	share share.Share[int64, uint64]

	mu sync.Mutex
	// inFlight holds the running attempts; protected by mu.
	inFlight []*resolution
	// rev is the highest revision closed for all keys. index is the log index that a replica must apply to have all changes
	// up to rev. Both are protected by mu.
	//
	// Invariant: both come from the same CloseRevision call. The machine's resolved revision and the applied index are no
	// substitute, because the machine publishes its revision before the applied index advances.
	rev   int64
	index uint64
}

// resolution is one attempt to close a revision for all keys.
type resolution struct {
	rev  int64
	done chan struct{}
	// index and err are valid once done is closed.
	index uint64
	err   error
}

// CloseRevisionForAll closes rev for all keys, as CloseRevision does, and calls ReplicaConfig.Resolved. It returns at once if rev is
// already closed, and joins a running attempt for rev or a higher revision.
func (r *Replica) CloseRevisionForAll(ctx context.Context, rev int64) (index uint64, err error) {
	index, inFlight, closed := r.resolving.find(rev)
	if closed {
		return index, nil
	}
	if inFlight != nil {
		select {
		case <-inFlight.done:
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		}
		if inFlight.err == nil {
			return inFlight.index, nil
		}
	}
	return r.resolving.share.Get(ctx, rev)
}

// find returns the index and true if rev is already closed. Otherwise it returns a running attempt that covers rev, or nil.
func (s *resolving) find(rev int64) (index uint64, inFlight *resolution, closed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rev >= rev {
		return s.index, nil, true
	}
	for _, a := range s.inFlight {
		if a.rev >= rev {
			return 0, a, false
		}
	}
	return 0, nil, false
}

// resolveOnce makes one attempt to close rev for all keys, unless it has been closed meanwhile.
func (r *Replica) resolveOnce(ctx context.Context, rev int64) (uint64, error) {
	if index, _, closed := r.resolving.find(rev); closed {
		return index, nil
	}
	a := r.resolving.begin(rev)
	index, err := r.CloseRevision(ctx, rev, nil)
	r.resolve(a, index, err)
	return index, err
}

// begin registers an attempt to close rev.
func (s *resolving) begin(rev int64) *resolution {
	a := &resolution{rev: rev, done: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight = append(s.inFlight, a)
	return a
}

// resolve finishes an attempt and wakes its waiters. On success it calls ReplicaConfig.Resolved and caches the result.
func (r *Replica) resolve(a *resolution, index uint64, err error) {
	if err == nil && r.resolved != nil {
		r.resolved(a.rev)
	}
	s := &r.resolving
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && a.rev > s.rev {
		s.rev, s.index = a.rev, index
	}
	s.inFlight = slices.DeleteFunc(s.inFlight, func(b *resolution) bool { return a == b })
	a.index, a.err = index, err
	close(a.done)
}
