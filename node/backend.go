package node

import (
	"context"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/contract"
)

// backend returns the layers below the API.
func (n *Node) backend(strictReconfig bool) contract.Backend {
	r := n.router.Backend()
	migrated := strings.HasSuffix(n.dir.Identity().Salt, etcdMarker)
	return contract.Backend{
		Store: guardedStore{r, n}, Leases: r, Watches: r, Users: r, Tokens: n.member,
		Cluster: clusterService{n.member.Service(strictReconfig), n, migrated}, Maintenance: maintenance{r, n},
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
	if err := s.node.trusted(ctx, contract.Single, q.Range.GetSerializable() || q.Consistency.Internal()); err != nil {
		return nil, err
	}
	return s.store.Read(ctx, q)
}

// LeaseRenewAhead renews a lease, and reads keys later, unless what this node holds may be wrong.
func (s guardedStore) LeaseRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, proved contract.RangeFunc, err error) {
	ttl, passed, err := s.store.LeaseRenewAhead(ctx, id, key)
	return ttl, func(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
		if err := s.node.trusted(ctx, contract.Single, false); err != nil {
			return nil, err
		}
		return passed(ctx, r)
	}, err
}

// RangeStream is Range in chunks.
func (s guardedStore) RangeStream(ctx context.Context, r *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error {
	if err := s.node.trusted(ctx, contract.Single, r.GetSerializable()); err != nil {
		return err
	}
	return s.store.RangeStream(ctx, r, maxBytes, emit)
}

// BatchShard reads no keys.
func (s guardedStore) BatchShard(key []byte) (uint64, bool) { return s.store.BatchShard(key) }

// Write applies the node's checks to each write, and forwards those that pass.
func (s guardedStore) Write(ctx context.Context, b contract.Batch) {
	for _, w := range b.Writes {
		w.Err = s.admit(ctx, b.Mode, w.Request)
	}
	b = b.Pending()
	if len(b.Writes) > 0 {
		s.store.Write(ctx, b)
		s.node.quota.NoteWrite()
	}
}

// admit rejects a write if this node's data may be corrupt. It delays puts until the rollback check, and throttles acquires.
func (s guardedStore) admit(ctx context.Context, mode contract.Mode, request proto.Message) error {
	if err := s.node.trusted(ctx, mode, false); err != nil {
		return err
	}
	if err := s.node.rollback.admit(ctx, mode, request); err != nil {
		return err
	}
	return s.node.quota.Admit(ctx, mode, request)
}

// LeaseNear reads no keys.
func (s guardedStore) LeaseNear(key []byte) int64 { return s.store.LeaseNear(key) }

// Divided reads no keys.
func (s guardedStore) Divided(key, end []byte) bool { return s.store.Divided(key, end) }

// Compact needs no guard: package api rejects all writes under a CORRUPT alarm.
func (s guardedStore) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	return s.store.Compact(ctx, r)
}
