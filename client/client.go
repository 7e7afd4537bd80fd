package client

import (
	"context"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/hedge"
)

// Client opens sessions. It is safe for concurrent use.
type Client struct {
	etcd  *clientv3.Client
	locks latchkeyv1.LocksClient
	clock clock
	// routes is nil unless the client comes from NewRouting.
	routes *routes
	// plain is set when the servers have turned out to have no lock service.
	plain atomic.Bool
	// literal is the result of probeWrapper, or nil.
	literal atomic.Pointer[bool]
	// pollers counts the callers in awaitPoll.
	pollers atomic.Int64
}

// New returns a client that uses the connection, credentials and namespace of etcd. The caller remains
// responsible for closing etcd.
func New(etcd *clientv3.Client) *Client {
	return &Client{etcd: etcd, locks: latchkeyv1.NewLocksClient(etcd.ActiveConnection()), clock: systemClock}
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
	if ttl < MinTTL {
		return nil, ErrOption
	}
	type granted struct {
		*clientv3.LeaseGrantResponse
		sent time.Duration
	}
	// A lease granted to a duplicate attempt has no keys and expires by itself.
	locks := c.lockService(nil)
	resp, err := hedge.Do(ctx, func(ctx context.Context) (granted, error) {
		sent := c.clock()
		resp, err := c.grant(ctx, locks, int64((ttl-1)/time.Second)+1, name)
		if err == nil && c.clock()-sent >= safe(time.Duration(resp.TTL)*time.Second) {
			err = context.DeadlineExceeded // the response came too late to use the lease
		}
		return granted{resp, sent}, err
	})
	if err != nil {
		return nil, err
	}
	s := &Session{
		c: c, id: resp.ID, ttl: time.Duration(resp.TTL) * time.Second,
		slots: make(map[string]*slot),
	}
	s.life = newLifetime(c.clock, resp.sent, s.ttl)
	s.start(s.renew)
	return s, nil
}

// grant grants a lease with a TTL in seconds, on the shard of the named lock if possible.
func (c *Client) grant(ctx context.Context, locks latchkeyv1.LocksClient, ttl int64, name string) (*clientv3.LeaseGrantResponse, error) {
	if name != "" && !c.plain.Load() && c.keysAreLiteral() {
		resp, err := locks.OpenSession(ctx, &latchkeyv1.OpenSessionRequest{TtlMs: ttl * 1000, LockKey: name})
		if err == nil {
			return &clientv3.LeaseGrantResponse{ID: clientv3.LeaseID(resp.SessionId), TTL: resp.TtlMs / 1000}, nil
		}
		if status.Code(err) != codes.Unimplemented {
			return nil, clientv3.ContextError(ctx, err)
		}
		c.plain.Store(true)
	}
	return c.etcd.Grant(ctx, ttl)
}
