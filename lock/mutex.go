package lock

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// Held is an acquired lock, as etcd's Lock service returns it.
type Held struct {
	EntryRef
	Header *pb.ResponseHeader
}

// Lock returns when the caller's lease has the lock. A lease of 0 is for the service to
// grant.
func (s *Service) Lock(ctx context.Context, name []byte, lease int64) (Held, error) {
	c := &contender{s: s, prefix: prefixOf(name)}
	return s.withLease(ctx, c.prefix, lease, func(lease int64) (Held, error) {
		if err := c.contend(ctx, lease); err != nil {
			return Held{}, err
		}
		return Held{c.EntryRef, c.header}, nil
	})
}

// Unlock deletes a key, which releases a lock or leaves its queue.
func (s *Service) Unlock(ctx context.Context, key []byte) (*pb.ResponseHeader, error) {
	header, err := s.remove(ctx, key, nil)
	if !keyspace.Rejected(err) || keyspace.Overloaded(err) {
		return header, err
	}
	// As in etcd, Unlock needs no permission to read the key, and fails with the errors of a deletion.
	resp, err := router.WriteOne[*pb.DeleteRangeResponse](ctx, s.store, &pb.DeleteRangeRequest{Key: key}, router.BeyondQuota)
	return resp.GetHeader(), err
}
