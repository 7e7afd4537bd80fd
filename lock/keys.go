package lock

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/router"
)

// DefaultTTL is the time to live, in seconds, of the lease that a call without one gets.
// Nobody renews it.
const DefaultTTL = 60

// EntryRef identifies a caller's queue entry.
type EntryRef struct {
	// Key is the entry's key, and Lease the lease that it is attached to.
	Key   string
	Lease int64
	// Token is the key's create revision, which is the holder's fencing token.
	Token int64
}

// prefixOf returns the common prefix of the keys in a name's queue.
func prefixOf(name []byte) string { return string(name) + "/" }

// oldest is a request for the oldest key of a queue.
func oldest(prefix string) *pb.RangeRequest {
	return &pb.RangeRequest{
		Key: []byte(prefix), RangeEnd: keys.PrefixEnd([]byte(prefix)), Limit: 1,
		SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_ASCEND,
	}
}

// withLease runs a call on a key or prefix with the caller's lease, or with a new one on the key's shard if that is 0. It
// revokes the new lease if the call is refused. After other errors the lease stays until it expires, as in etcd.
func (s *Service) withLease[T any](ctx context.Context, key string, lease int64, call func(lease int64) (T, error)) (result T, _ error) {
	if lease != 0 {
		return call(lease)
	}
	granted, err := s.grantNear(ctx, key, DefaultTTL)
	if err != nil {
		return result, err
	}
	if result, err = call(granted.ID); err != nil && notApplied(err) {
		s.discardLease(ctx, key, granted.ID)
	}
	return result, err
}

// find returns a request for the entry's key.
func (p *EntryRef) find() *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(p.Key), KeysOnly: true}
}

// is reports whether a response to find has the entry.
func (p *EntryRef) is(resp *pb.RangeResponse) bool {
	return len(resp.Kvs) == 1 && resp.Kvs[0].CreateRevision == p.Token
}

// read reads one key linearizably. It returns nil if the key does not exist.
func (s *Service) read(ctx context.Context, key string) (*mvccpb.KeyValue, *pb.ResponseHeader, error) {
	resp, err := s.store.Read(ctx, router.Query{Range: &pb.RangeRequest{Key: []byte(key)}, Consistency: router.InShard})
	return firstKey(resp), resp.GetHeader(), err
}

// firstKey returns the first key of a response, or nil.
func firstKey(resp *pb.RangeResponse) *mvccpb.KeyValue {
	if len(resp.GetKvs()) == 0 {
		return nil
	}
	return resp.Kvs[0]
}

// remove deletes a key if it has the given token, or any if token is nil. The deletion compares the mod revision, so it
// cannot end a later grant if it applies after its caller's timeout. The local replica saves the first read.
func (s *Service) remove(ctx context.Context, key []byte, token *int64) (*pb.ResponseHeader, error) {
	find := &pb.RangeRequest{Key: key, KeysOnly: true}
	seen, _ := s.store.Read(ctx, router.Query{Range: find, Consistency: router.Hint})
	for confirmed := false; ; confirmed = true {
		kv := firstKey(seen)
		if token != nil && kv.GetCreateRevision() != *token {
			kv = nil // the transaction then only checks the caller's permissions
		}
		resp, err := s.deleteAt(ctx, key, kv.GetModRevision())
		if err != nil || resp.Succeeded || confirmed && kv == nil {
			return resp.GetHeader(), err
		}
		if confirmed {
			token = &kv.CreateRevision // a key that is created from now on belongs to a later call
		}
		if seen, err = s.store.Read(ctx, router.Query{Range: find, Consistency: router.InShard}); err != nil {
			return nil, err
		}
	}
}

// deleteAt deletes a key if it has the given mod revision.
func (s *Service) deleteAt(ctx context.Context, key []byte, mod int64) (*pb.TxnResponse, error) {
	return s.txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{modified(key, mod)}, Success: []*pb.RequestOp{deleteOp(key)}}, router.BeyondQuota)
}

// unchanged returns the condition that a key is still kv, or absent if that is nil. The create revision comes first,
// because the server exempts a transaction that starts with a mod revision from tenant quotas.
func unchanged(key []byte, kv *mvccpb.KeyValue) []*pb.Compare {
	if kv == nil {
		return created(key, 0)
	}
	return append(created(key, kv.CreateRevision), modified(key, kv.ModRevision))
}

// modified compares a key's mod revision.
func modified(key []byte, rev int64) *pb.Compare {
	return &pb.Compare{Target: pb.Compare_MOD, Key: key, TargetUnion: &pb.Compare_ModRevision{ModRevision: rev}}
}

// created compares a key's create revision.
func created(key []byte, rev int64) []*pb.Compare {
	return []*pb.Compare{{
		Target: pb.Compare_CREATE, Key: key, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: rev},
	}}
}

func putOp(r *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
}

func deleteOp(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{
		RequestDeleteRange: &pb.DeleteRangeRequest{Key: key},
	}}
}

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}
