package node

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// backend returns the layers below the API.
func (n *Node) backend(strictReconfig bool) contract.Backend {
	r := n.router.Backend()
	return contract.Backend{
		Store: guardedStore{r, n}, Leases: r, Watches: r, Users: r,
		Cluster: clusterService{n.member.Service(strictReconfig), n}, Maintenance: maintenance{r, n},
	}
}

// guardedStore rejects reads while a CORRUPT alarm names this node, and delays puts until the rollback check.
// It embeds nothing, so a new method of the store does not compile until it is handled here.
type guardedStore struct {
	store contract.Store
	node  *Node
}

// Read serves a query, unless this node's data may be corrupt.
func (s guardedStore) Read(ctx context.Context, q contract.Query) (*pb.RangeResponse, error) {
	if err := s.node.trusted(ctx, q.Range.GetSerializable() || q.Consistency.Internal()); err != nil {
		return nil, err
	}
	return s.store.Read(ctx, q)
}

// LeaseRenewAhead renews a lease, and reads keys later, unless what this node holds may be wrong.
func (s guardedStore) LeaseRenewAhead(ctx context.Context, id int64, key []byte) (
	ttl int64, proved func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error), err error,
) {
	ttl, passed, err := s.store.LeaseRenewAhead(ctx, id, key)
	return ttl, func(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
		if err := s.node.trusted(ctx, false); err != nil {
			return nil, err
		}
		return passed(ctx, r)
	}, err
}

// RangeStream is Range in chunks.
func (s guardedStore) RangeStream(ctx context.Context, r *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error {
	if err := s.node.trusted(ctx, r.GetSerializable()); err != nil {
		return err
	}
	return s.store.RangeStream(ctx, r, maxBytes, emit)
}

// Txn runs a transaction, unless what this node holds may be wrong.
func (s guardedStore) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	if err := s.node.trusted(ctx, false); err != nil {
		return nil, err
	}
	if !s.node.rollback.open() && mayPut(r) {
		if err := s.node.rollback.await(ctx); err != nil {
			return nil, err
		}
	}
	return s.store.Txn(ctx, r)
}

// ApplyLock runs a lock command, unless this node's data may be corrupt.
func (s guardedStore) ApplyLock(ctx context.Context, c *lockcmd.Command) (*lockcmd.Result, error) {
	if err := s.node.trusted(ctx, false); err != nil {
		return nil, err
	}
	if !s.node.rollback.open() && mayPut(c.Txn()) {
		if err := s.node.rollback.await(ctx); err != nil {
			return nil, err
		}
	}
	if err := s.node.quota.throttle.wait(ctx, c); err != nil {
		return nil, err
	}
	result, err := s.store.ApplyLock(ctx, c)
	if err == nil {
		s.node.quota.lockCommand()
	}
	return result, err
}

// BatchShard reads no keys.
func (s guardedStore) BatchShard(key []byte) (uint64, bool) { return s.store.BatchShard(key) }

// WriteBatch makes lock writes, unless this node's data may be corrupt or acquires are throttled.
func (s guardedStore) WriteBatch(ctx context.Context, shard uint64, writes []*contract.Write, waiting func()) {
	if s.node.suspect() || !s.node.rollback.open() || s.node.quota.throttle.delays(writes) {
		contract.Fail(writes, contract.ErrDeclined)
		return
	}
	s.store.WriteBatch(ctx, shard, writes, waiting)
	for _, w := range writes {
		if _, ok := w.Result.(*lockcmd.Result); ok {
			s.node.quota.lockCommand()
			return
		}
	}
}

// LeaseNear reads no keys.
func (s guardedStore) LeaseNear(key []byte) int64 { return s.store.LeaseNear(key) }

// Divided reads no keys.
func (s guardedStore) Divided(key, end []byte) bool { return s.store.Divided(key, end) }

// Put waits only for the rollback check: package api rejects all writes under a CORRUPT alarm.
func (s guardedStore) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	if err := s.node.rollback.await(ctx); err != nil {
		return nil, err
	}
	return s.store.Put(ctx, r)
}

// DeleteRange needs no guard: package api rejects all writes under a CORRUPT alarm.
func (s guardedStore) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return s.store.DeleteRange(ctx, r)
}

// Compact needs no guard: package api rejects all writes under a CORRUPT alarm.
func (s guardedStore) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	return s.store.Compact(ctx, r)
}
