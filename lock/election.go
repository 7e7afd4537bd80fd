package lock

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/router"
)

// Candidate is a candidate that has won an election.
type Candidate struct {
	EntryRef
	Header *pb.ResponseHeader
}

// Campaign returns when the caller's lease leads the election with a value.
func (s *Service) Campaign(ctx context.Context, name []byte, lease int64, value []byte) (Candidate, error) {
	c := &contender{s: s, prefix: prefixOf(name), campaigns: true, value: value}
	return s.withLease(ctx, c.prefix, lease, func(lease int64) (Candidate, error) {
		if err := c.contend(ctx, lease); err != nil {
			return Candidate{}, err
		}
		return Candidate{c.EntryRef, c.entered}, nil
	})
}

// Proclaim changes the value of a leader. A lease of 0 is for the service to grant.
func (s *Service) Proclaim(ctx context.Context, p EntryRef, value []byte) (*pb.ResponseHeader, error) {
	key := []byte(p.Key)
	return s.withLease(ctx, p.Key, p.Lease, func(lease int64) (*pb.ResponseHeader, error) {
		for {
			kv, _, err := s.read(ctx, p.Key)
			leads := kv.GetCreateRevision() == p.Token
			switch {
			case err != nil:
				return nil, err
			case !leads:
				// The transaction fails, but its validation and permission errors come first, as in etcd.
				kv = &mvccpb.KeyValue{CreateRevision: p.Token, ModRevision: -1}
			case kv != nil && written(kv):
				return nil, ErrOtherMode
			}
			resp, err := s.txn(ctx, &pb.TxnRequest{
				Compare: unchanged(key, kv),
				Success: []*pb.RequestOp{putOp(&pb.PutRequest{Key: key, Value: value, Lease: lease})},
			}, router.WithinQuota)
			if err != nil || resp.Succeeded {
				return resp.GetHeader(), err
			}
			if !leads {
				return nil, ErrNotLeader
			}
		}
	})
}

// Resign gives up the leadership or a queue entry. It changes nothing if that entry is already gone.
func (s *Service) Resign(ctx context.Context, p EntryRef) (*pb.ResponseHeader, error) {
	return s.remove(ctx, []byte(p.Key), &p.Token)
}

// Leader returns the leader's key, and the header of the read.
func (s *Service) Leader(ctx context.Context, name []byte) (*mvccpb.KeyValue, *pb.ResponseHeader, error) {
	resp, err := s.store.Read(ctx, router.Query{Range: oldest(prefixOf(name))})
	switch {
	case err != nil:
		return nil, nil, err
	case len(resp.Kvs) == 0:
		return nil, nil, ErrNoLeader
	default:
		return resp.Kvs[0], resp.Header, nil
	}
}
