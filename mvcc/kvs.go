package mvcc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// RangeOver evaluates a range request as if kvs were the current keys of a store at rev. It ignores req.Revision.
func RangeOver(ctx context.Context, kvs []*mvccpb.KeyValue, rev int64, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	r := reader{cur: newTree(), rev: rev, top: rev, counters: new(counters), journal: new(journal)}
	span := keys.FromRange(req.Key, req.RangeEnd)
	for _, kv := range kvs {
		if !span.Contains(kv.Key) {
			continue
		}
		r.cur.Set(r.newVersion(headerOf(kv), kv.Key, kv.Value, inlineValue))
	}
	now := &pb.RangeRequest{
		Key: req.Key, RangeEnd: req.RangeEnd, Limit: req.Limit, SortOrder: req.SortOrder, SortTarget: req.SortTarget,
		KeysOnly: req.KeysOnly, CountOnly: req.CountOnly,
		MinModRevision: req.MinModRevision, MaxModRevision: req.MaxModRevision,
		MinCreateRevision: req.MinCreateRevision, MaxCreateRevision: req.MaxCreateRevision,
	}
	return r.rangeKeys(ctx, now)
}
