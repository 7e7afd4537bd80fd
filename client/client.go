package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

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
	idle    idleLeases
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
