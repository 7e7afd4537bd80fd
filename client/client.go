package client

import (
	"context"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/hedge"
)

// Client opens sessions. It is safe for concurrent use.
type Client struct {
	etcd  *clientv3.Client
	locks latchkeyv1.LocksClient
	clock clock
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
	if ttl < MinTTL {
		return nil, ErrOption
	}
	type granted struct {
		*clientv3.LeaseGrantResponse
		sent time.Duration
	}
	// A lease granted to a duplicate attempt has no keys and expires by itself.
	resp, err := hedge.Do(ctx, func(ctx context.Context) (granted, error) {
		sent := c.clock()
		resp, err := c.etcd.Grant(ctx, int64((ttl-1)/time.Second)+1)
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
