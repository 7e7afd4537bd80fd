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
	// single is set before the first acquire if the session ends with its only grant.
	single bool
	// life ends before the lease can have ended.
	life *lifetime
	// acquiring bounds all acquires. It ends with life, or when Close begins to wait for a minimum.
	acquiring held
	// leader is the member that leads the lease's shard, if a routing client knows it.
	leader atomic.Uint64
	// work is nil unless Lead or Elect has won an election with the session.
	work atomic.Pointer[leaderWork]
	// running counts the session's goroutines, which end with life.
	running sync.WaitGroup

	mu sync.Mutex
	// closed says that no goroutine is started any more. Protected by mu.
	closed bool
	// closing is set when Close begins. The session then makes no grant. Protected by mu.
	closing bool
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

// ID returns the ID of the session's lease.
func (s *Session) ID() clientv3.LeaseID { return s.id }

// TTL returns the time to live that the server granted.
func (s *Session) TTL() time.Duration { return s.ttl }

// Left returns how long the lease is guaranteed to last without another renewal.
func (s *Session) Left() time.Duration { return s.life.left() }

// Context returns a context that is cancelled when the session is closed, or before its lease can
// expire. context.Cause returns the reason.
func (s *Session) Context() context.Context { return s.life }

// closeGrace is how long Close waits if its context has already ended.
const closeGrace = 2 * time.Second

// Close cancels the contexts of all grants and then revokes the lease, which releases the locks. If a grant has a
// ReleaseDelay, Close ends everything else and waits for that. It continues in the background if ctx ends meanwhile.
//
// An error means that the revocation is not confirmed yet. It continues in the background, and the lease
// expires after its TTL at the latest. If ctx has already ended, Close still waits for up to two seconds,
// because a program often exits right after a deferred Close. That wait ends when the lease may have expired.
func (s *Session) Close(ctx context.Context) error {
	return afterMinimum(ctx, s.closeNow, s.beginClose(ctx)...)
}

func (s *Session) closeNow(ctx context.Context) error {
	s.mu.Lock()
	s.closed = true
	unsettled := s.unsettledLocked()
	s.mu.Unlock()
	s.life.end(ErrClosed)
	s.running.Wait()
	revoked := make(chan error, 1)
	go func() { revoked <- s.revoke(context.WithoutCancel(ctx), unsettled) }() // ends by cleanupDeadline
	return s.awaitClose(ctx, revoked)
}

// awaitClose waits for a result until ctx ends, or for closeGrace if it has already ended.
func (s *Session) awaitClose(ctx context.Context, result <-chan error) error {
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(context.WithoutCancel(ctx), min(closeGrace, s.Left()), context.Cause(ctx))
		defer cancel()
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *Session) revoke(ctx context.Context, unsettled []*slot) error {
	defer s.c.forget(s)
	ctx, cancel := context.WithDeadline(ctx, s.cleanupDeadline())
	defer cancel()
	if err := s.revokeLease(ctx); err != nil {
		return err
	}
	lifting, stop := context.WithTimeout(ctx, closeGrace)
	defer stop()
	_ = each(unsettled, func(sl *slot) error { return sl.liftMinimums(lifting) }) // after an error, the minimum runs
	return nil
}

// revokeLease returns nil when the lease no longer exists.
func (s *Session) revokeLease(ctx context.Context) error {
	leases := (&request{c: s.c}).leases()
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
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(limit, func() { cancel(context.Cause(limit)) })
	if limit.Err() != nil {
		cancel(context.Cause(limit))
	}
	return ctx, func() { stop(); cancel(nil) }
}
