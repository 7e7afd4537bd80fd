package client

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/client/internal/login"
	"github.com/latchkey-db/latchkey/internal/client/callstream"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// Client acquires locks, runs elections and opens sessions. It is safe for concurrent use.
type Client struct {
	etcd  *clientv3.Client
	conns *connections
	// closeEtcd is set if the client comes from Dial.
	closeEtcd bool
	// ttl is the default for the sessions that the client opens by itself.
	ttl time.Duration
	// transport has the lock streams to the endpoints.
	transport *callstream.Transport
	clock     clock
	// attemptTime and auditInterval are the constants of those names, except in tests.
	attemptTime, auditInterval time.Duration
	// routes is nil unless the client comes from NewRouting.
	routes *routes
	// plain is set for plainTime after the servers have turned out to have no lock service.
	plain atomic.Bool
	// literal is the result of probeWrapper, or nil.
	literal atomic.Pointer[bool]
	// listener is nil unless SetListener has set one.
	listener atomic.Pointer[listener]
	// pollers counts the callers in awaitPoll.
	pollers atomic.Int64
	lifts   lifts
	// open ends with ErrClosed when Close calls markClosed.
	open       context.Context //nolint:containedctx // the client's lifetime
	markClosed context.CancelCauseFunc

	mu sync.Mutex
	// sessions are the sessions that may still send requests. None is added after open has ended. Protected by mu.
	sessions map[*Session]struct{}
	// closers counts the calls of Close in flight. Protected by mu.
	closers int
}

// New returns a client that uses the connection, credentials and namespace of etcd. The caller remains
// responsible for closing etcd. That ends all sessions with ErrClosed, but their locks remain until the
// leases expire.
func New(etcd *clientv3.Client) *Client {
	open, markClosed := context.WithCancelCause(context.Background())
	conns := connectionsOf(etcd)
	return &Client{
		etcd: etcd, conns: conns, transport: conns.streams, clock: conns.suspend.clock, attemptTime: attemptTime, auditInterval: auditInterval,
		sessions: make(map[*Session]struct{}), open: open, markClosed: markClosed, ttl: DefaultTTL,
	}
}

// plainTime is how long a client does without the lock service before it tries again. Latchkey may have replaced etcd, or a
// proxy may have gained a route.
const plainTime = 5 * time.Minute

func (c *Client) markPlain() {
	if !c.plain.Swap(true) {
		time.AfterFunc(hedge.Jitter(plainTime), func() { c.plain.Store(false) })
	}
}

// each calls fn for all items concurrently and joins the errors.
func each[T any](items []T, fn func(T) error) error {
	errs := make([]error, len(items))
	var wg sync.WaitGroup
	for i, item := range items {
		wg.Go(func() { errs[i] = fn(item) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// adopt registers a session until it ends. It returns false if the client is closed.
func (c *Client) adopt(s *Session) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open.Err() != nil {
		return false
	}
	c.sessions[s] = struct{}{}
	stop := context.AfterFunc(c.conns.alive, func() { s.life.end(ErrClosed) })
	context.AfterFunc(s.life, func() {
		stop()
		s.afterEnd()
	})
	return true
}

func (c *Client) forget(s *Session) { c.finish(func() { delete(c.sessions, s) }) }

// finish calls remove with mu held. If that removes the last user of a closed client, it closes the connections of Dial.
func (c *Client) finish(remove func()) {
	c.mu.Lock()
	remove()
	unused := c.closeEtcd && c.open.Err() != nil && c.closers == 0 && len(c.sessions) == 0
	c.mu.Unlock()
	if unused {
		_ = c.etcd.Close() // fails only if it is closed
	}
}

// within returns a context that also ends when the client or etcd is closed.
func (c *Client) within(ctx context.Context) (context.Context, context.CancelFunc) {
	// open is no child of alive, which would keep every Client that is never closed in memory.
	ctx, cancelOuter := bounded(ctx, c.open)
	ctx, cancel := bounded(ctx, c.conns.alive)
	return ctx, func() { cancel(); cancelOuter() }
}

// MinTTL is the shortest session TTL. Servers grant leases in whole seconds.
const MinTTL = time.Second

// Open starts a session and renews it until it is closed or expires. The TTL is rounded up to whole
// seconds, and the server may raise it to its minimum. A TTL below MinTTL returns ErrOption. While the
// cluster is unavailable, Open retries until ctx ends.
func (c *Client) Open(ctx context.Context, ttl time.Duration) (*Session, error) {
	return c.OpenFor(ctx, ttl, "")
}

// OpenFor is like Open, but places the session on the shard of the named lock. Acquiring that lock, or
// another of its shard, then involves no other shard. The session can still hold any lock. The name has no
// effect on etcd or in a clientv3 namespace.
func (c *Client) OpenFor(ctx context.Context, ttl time.Duration, name string) (*Session, error) {
	return c.openFor(ctx, ttl, name, false)
}

// openFor retries after a credentials callback has stopped working only if awaitCredentials is set.
func (c *Client) openFor(ctx context.Context, ttl time.Duration, name string, awaitCredentials bool) (*Session, error) {
	if ttl < MinTTL {
		return nil, ErrOption
	}
	ctx, cancel := c.within(ctx)
	defer cancel()
	type granted struct {
		*clientv3.LeaseGrantResponse
		sent time.Duration
	}
	// A lease granted to a duplicate attempt has no keys and expires by itself.
	r := &request{c: c}
	resp, err := hedge.Do(ctx, &c.conns.pacer, func(ctx context.Context) (granted, error) {
		sent := c.clock()
		resp, err := c.grant(ctx, r, int64((ttl-1)/time.Second)+1, name)
		if err == nil && c.clock()-sent >= safe(time.Duration(resp.TTL)*time.Second) {
			err = context.DeadlineExceeded // the response came too late to use the lease
		}
		if !awaitCredentials {
			err = login.Permanent(err)
		}
		return granted{resp, sent}, c.conns.retryForeign(err)
	})
	if err != nil {
		return nil, cmp.Or(context.Cause(c.open), context.Cause(c.conns.alive), err)
	}
	c.conns.reached.Store(true) // the grant may have gone through a wrapper
	s := &Session{
		c: c, id: resp.ID, ttl: time.Duration(resp.TTL) * time.Second,
		slots: make(map[string]*slot),
	}
	s.life = newLifetime(c.conns.suspend, resp.sent, s.ttl)
	acquiring, endAcquires := context.WithCancelCause(s.life.Context)
	s.acquiring = held{acquiring, endAcquires, s.life}
	if !c.adopt(s) {
		s.life.end(ErrClosed) // the lease has no keys and expires by itself
		return nil, ErrClosed
	}
	s.start(s.renew)
	return s, nil
}

// grant grants a lease with a TTL in seconds, on the shard of the named lock if possible.
func (c *Client) grant(ctx context.Context, r *request, ttl int64, name string) (*clientv3.LeaseGrantResponse, error) {
	if name != "" && utf8.ValidString(name) && !c.plain.Load() && c.keysAreLiteral() {
		resp, err := latchkeyv1.NewLocksClient(r).OpenSession(ctx, &latchkeyv1.OpenSessionRequest{TtlMs: ttl * 1000, LockKey: name})
		if err == nil {
			return &clientv3.LeaseGrantResponse{ID: clientv3.LeaseID(resp.SessionId), TTL: resp.TtlMs / 1000}, nil
		}
		if status.Code(err) != codes.Unimplemented {
			return nil, clientv3.ContextError(ctx, err)
		}
		c.markPlain()
	}
	return r.leases().Grant(ctx, ttl)
}
