package client

import (
	"cmp"
	"context"
	"slices"
	"time"
	"unicode/utf8"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/client/internal/login"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
)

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
	resp, err := c.grantInOneCluster(ctx, ttl, name, awaitCredentials)
	if err != nil {
		return nil, cmp.Or(context.Cause(c.open), context.Cause(c.conns.alive), err)
	}
	l := sessionLease{id: resp.ID, ttl: time.Duration(resp.TTL) * time.Second, renewed: resp.sent}
	if resp.span != nil {
		l.kind = &sessionKind{span: leaderhint.Span{Start: string(resp.span.GetStart()), End: string(resp.span.GetEnd())}, asked: ttl}
	}
	return c.newSession(l, c.clock())
}

// sessionLease is the lease of a session that is about to start.
type sessionLease struct {
	id  clientv3.LeaseID
	ttl time.Duration
	// renewed is when the request that last granted or renewed the lease was sent, by the client's clock.
	renewed time.Duration
	// kind is nil unless the lease is reusable.
	kind *sessionKind
	// node is the member that serves the lease's shard, or 0.
	node   uint64
	reused bool
}

// newSession starts a session on a lease.
func (c *Client) newSession(l sessionLease, now time.Duration) (*Session, error) {
	s := &Session{c: c, id: l.id, ttl: l.ttl, kind: l.kind, reused: l.reused, slots: make(map[string]*slot)}
	s.node.Store(l.node)
	s.life = newLifetime(c.conns.suspend, l.renewed, s.ttl)
	s.notice = held{Context: s.life.Context, life: s.life}.child()
	s.acquiring = s.notice.child()
	if !c.adopt(s) {
		s.life.end(ErrClosed) // the lease has no keys and expires by itself
		return nil, ErrClosed
	}
	// Most sessions of one lock end before they need the renewer. A reused lease may be due already, but its acquire renews it.
	renewFrom := l.renewed + s.ttl/20
	if l.reused {
		renewFrom = now + s.ttl/20
	}
	stop := context.AfterFunc(c.conns.alive, func() { s.life.end(ErrClosed) })
	s.life.start(now, renewFrom, func() { s.start(s.renew) }, func() {
		stop()
		s.afterEnd()
	})
	return s, nil
}

// granted is a new lease.
type granted struct {
	*clientv3.LeaseGrantResponse

	// sent is when the request was sent, by the client's clock.
	sent time.Duration
	// cluster is the one that the response has named, or "".
	cluster string
	// span is nil unless the server lets the client reuse the lease.
	span *latchkeyv1.Span
}

func (g granted) usable(now time.Duration) bool {
	return now-g.sent < safe(time.Duration(g.TTL)*time.Second)
}

// grantInOneCluster returns a lease, unless the endpoints belong to several clusters. A lease that it does not return, such as
// that of a duplicate attempt, has no keys and expires by itself.
func (c *Client) grantInOneCluster(ctx context.Context, ttl time.Duration, name string, awaitCredentials bool) (granted, error) {
	for {
		r := &request{c: c}
		lease, err := hedge.Do(ctx, &c.conns.pacer, func(ctx context.Context) (lease granted, err error) {
			attempt := &opening{request: r}
			lease.sent = c.clock()
			lease.LeaseGrantResponse, err = c.grant(ctx, attempt, int64((ttl-1)/time.Second)+1, name)
			lease.cluster, lease.span = clusterOf(attempt.header), attempt.span
			if err == nil && !lease.usable(c.clock()) {
				err = context.DeadlineExceeded
			}
			if !awaitCredentials {
				err = login.Permanent(err)
			}
			return lease, c.conns.retryForeign(err)
		})
		if err != nil {
			return granted{}, err
		}
		c.conns.reached.Store(true) // the grant may have gone through a wrapper
		if err := c.conns.cluster.Admit(ctx, lease.cluster, c.clock()-lease.sent); err != nil || lease.usable(c.clock()) {
			return lease, err
		}
	}
}

// opening is the connection for one attempt to open a session.
type opening struct {
	*request

	// header and span are those of the last response.
	header metadata.MD
	span   *latchkeyv1.Span
}

// anyCluster is the option of a call that need not go to the trusted cluster, and whose response names its cluster.
type anyCluster struct{ grpc.EmptyCallOption }

// Invoke sends the attempt.
func (o *opening) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	return o.request.Invoke(ctx, method, req, resp, append(slices.Clip(opts), anyCluster{}, grpc.Header(&o.header))...)
}

// grant grants a lease with a TTL in seconds, on the shard of the named lock if possible.
func (c *Client) grant(ctx context.Context, conn *opening, ttl int64, name string) (*clientv3.LeaseGrantResponse, error) {
	if name != "" && utf8.ValidString(name) && !c.plain.Load() && c.keysAreLiteral() {
		resp, err := latchkeyv1.NewLocksClient(conn).OpenSession(ctx, &latchkeyv1.OpenSessionRequest{TtlMs: ttl * 1000, LockKey: name})
		if err == nil {
			conn.span = resp.GetSpan()
			return &clientv3.LeaseGrantResponse{ID: clientv3.LeaseID(resp.SessionId), TTL: resp.TtlMs / 1000}, nil
		}
		if status.Code(err) != codes.Unimplemented {
			return nil, clientv3.ContextError(ctx, err)
		}
		c.markPlain()
	}
	return c.leases(conn).Grant(ctx, ttl)
}
