package client

import (
	"context"
	"errors"
	"reflect"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/internal/client/onecluster"
)

// unwrappedKV is the type of clientv3's own KV.
var unwrappedKV = reflect.TypeOf(clientv3.NewKVFromKVClient(nil, nil))

// wrapped reports whether the program has replaced the client's KV.
func (c *Client) wrapped() bool { return wrapped(c.etcd) }

func wrapped(etcd *clientv3.Client) bool { return reflect.TypeOf(etcd.KV) != unwrappedKV }

// countedKV counts the attempts of a request that goes through a wrapper, so that a stall ends gRPC's backoff.
type countedKV struct {
	clientv3.KV

	r *request
}

// Get counts an attempt and sends it.
func (kv countedKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	kv.r.begin()
	resp, err := kv.KV.Get(kv.r.c.conns.cluster.Pin(ctx), key, opts...)
	return resp, kv.r.c.conns.retryForeign(err)
}

// Txn counts an attempt and starts it.
func (kv countedKV) Txn(ctx context.Context) clientv3.Txn {
	kv.r.begin()
	return wrappedTxn{kv.KV.Txn(kv.r.c.conns.cluster.Pin(ctx)), kv.r.c.conns}
}

// wrappedTxn is a wrapper's transaction, for which a proxy's error is transient.
type wrappedTxn struct {
	txn   clientv3.Txn
	conns *connections
}

// If adds the comparisons.
func (t wrappedTxn) If(cs ...clientv3.Cmp) clientv3.Txn { return wrappedTxn{t.txn.If(cs...), t.conns} }

// Then adds the operations for success.
func (t wrappedTxn) Then(ops ...clientv3.Op) clientv3.Txn {
	return wrappedTxn{t.txn.Then(ops...), t.conns}
}

// Else adds the operations for failure.
func (t wrappedTxn) Else(ops ...clientv3.Op) clientv3.Txn {
	return wrappedTxn{t.txn.Else(ops...), t.conns}
}

// Commit sends the transaction.
func (t wrappedTxn) Commit() (*clientv3.TxnResponse, error) {
	resp, err := t.txn.Commit()
	return resp, t.conns.retryForeign(err)
}

// pinnedLease keeps the grants and revocations of a wrapper in the client's cluster.
type pinnedLease struct {
	clientv3.Lease

	cluster *onecluster.Check
}

// Grant grants a lease.
func (l pinnedLease) Grant(ctx context.Context, ttl int64) (*clientv3.LeaseGrantResponse, error) {
	return l.Lease.Grant(l.cluster.Pin(ctx), ttl)
}

// Revoke revokes a lease.
func (l pinnedLease) Revoke(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseRevokeResponse, error) {
	return l.Lease.Revoke(l.cluster.Pin(ctx), id)
}

// keysAreLiteral reports whether the client's KV is known to pass keys on unchanged. Calls to the lock
// service bypass a wrapper such as namespace.NewKV, so they would take a different lock.
func (c *Client) keysAreLiteral() bool {
	literal := c.literal.Load()
	return !c.wrapped() || literal != nil && *literal
}

// probeWrapper finds out once whether a wrapper changes keys: it reads, without the wrapper, an entry
// that was written through it. A wrapper for tracing or metrics then keeps the use of the lock service.
func (c *Client) probeWrapper(ctx context.Context, key string, p place) {
	if c.plain.Load() || c.literal.Load() != nil {
		return
	}
	resp, err := hedge.Do(ctx, &c.conns.pacer, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return clientv3.NewKV(c.etcd).Get(c.conns.cluster.Pin(ctx), key, clientv3.WithRev(p.rev))
	})
	if err == nil || errors.Is(err, rpctypes.ErrPermissionDenied) {
		c.literal.Store(new(err == nil && len(resp.Kvs) == 1 && resp.Kvs[0].CreateRevision == p.token))
	}
}
