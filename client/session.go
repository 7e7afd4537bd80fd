package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// Session is a lease shared by any number of locks. It is safe for concurrent use.
//
// Locks are not reentrant: a second Acquire of a name waits until the first grant ends.
type Session struct {
	c   *Client
	id  clientv3.LeaseID
	ttl time.Duration
	// stopTime is the argument of SetStopTime, in nanoseconds.
	stopTime atomic.Int64
	// kind is nil unless the server lets the client reuse the lease.
	kind *sessionKind
	// reused is set if the lease has served an earlier session.
	reused bool
	// single is set before the first acquire if the session ends with its only grant. sole is also set then if the lease
	// can serve another session afterwards.
	single, sole bool
	// life ends before the lease can have ended.
	life *lifetime
	// notice tells the program to stop. It ends with life, or when the client is closed.
	notice held
	// acquiring bounds all acquires. It ends with notice, or when Close begins to wait for a minimum.
	acquiring held
	// node is the member to call for the lease's shard, if a routing client has had a hint.
	node atomic.Uint64
	// exposed is set once the program has read the lease's ID, with which it can hold locks that the client does not see.
	exposed atomic.Bool
	// outlivesClient is set if the client was closed while the program could still use the lease outside a block.
	outlivesClient atomic.Bool
	// running counts the session's goroutines, which end with life.
	running sync.WaitGroup

	mu sync.Mutex
	// closed says that no goroutine is started any more. Protected by mu.
	closed bool
	// closing is set when a close begins or life has ended. The session then makes no grant. Protected by mu.
	closing bool
	// doubted is set once a late or duplicate request may create a queue entry. Protected by mu.
	doubted bool
	// block is the work under the grant of a single session, or nil. Protected by mu.
	block *block
	// lift is nil unless the session has ended with hold keys in doubt. Protected by mu.
	lift *lift
	// revocation is the latest attempt to revoke the lease, or nil. Protected by mu.
	revocation *revocation
	// slots are those of the locks that the session has or asks for. Protected by mu.
	slots map[string]*slot
	// delivered is the highest slot.delivered, with which new slots start. Protected by mu.
	delivered int64
	// doubts and unwatched are protected by mu.
	doubts    doubts
	unwatched unwatched
}

// retryPause is the delay between a failed attempt and the next.
const retryPause = 50 * time.Millisecond

// ID returns the ID of the session's lease. The program can then attach other keys and locks to the lease, so
// even a closed client renews it until Session.Close.
func (s *Session) ID() clientv3.LeaseID {
	s.exposed.Store(true)
	return s.id
}

// TTL returns the time to live that the server granted.
func (s *Session) TTL() time.Duration { return s.ttl }

// Left returns how long the lease is guaranteed to last without another renewal.
func (s *Session) Left() time.Duration { return s.life.left() }

// SetStopTime declares that the program stops its work once Left has fallen to d. The renewals then treat that moment as
// their deadline, and leave a failing connection sooner.
func (s *Session) SetStopTime(d time.Duration) { s.stopTime.Store(int64(max(d, 0))) }

// Context returns a context that is cancelled when the session or its client is closed, or before its lease can
// expire. context.Cause returns the reason.
func (s *Session) Context() context.Context { return &s.notice }

// revoke returns nil when the lease no longer exists.
func (s *Session) revoke(ctx context.Context) error {
	leases := s.c.leases(&request{c: s.c})
	_, err := hedge.Do(ctx, &s.c.conns.pacer, func(ctx context.Context) (*clientv3.LeaseRevokeResponse, error) {
		resp, err := leases.Revoke(ctx, s.id)
		return resp, s.c.conns.retryForeign(err)
	})
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return nil
	}
	return err
}

// start runs fn beside, unless the session is closed. It ends with life.
func (s *Session) start(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.running.Go(fn)
	}
}

// cleanupDeadline bounds a release or revocation, so that a deferred call returns even without a quorum.
func (s *Session) cleanupDeadline() time.Time { return time.Now().Add(max(s.ttl, 10*time.Second)) }

// within returns a context that also ends with the session.
func (s *Session) within(ctx context.Context) (context.Context, context.CancelFunc) {
	return bounded(ctx, s.life)
}

// bounded returns a child of ctx that also ends with limit, and then has its cause.
func bounded(ctx, limit context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := boundedWithCause(ctx, limit)
	return ctx, func() { cancel(nil) }
}

// boundedWithCause is like bounded, but its cancel function takes a cause.
func boundedWithCause(ctx, limit context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(limit, func() { cancel(context.Cause(limit)) })
	if limit.Err() != nil {
		cancel(context.Cause(limit))
	}
	return ctx, func(cause error) { stop(); cancel(cause) }
}
