package mvcc

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// found is the result of looking up a range request's versions.
type found struct {
	// items is in key order, unless it comes from the creation index. It may alias the reader's scratch space.
	items []*item
	// count is the number of keys in the span, regardless of limit and filters.
	count int
}

// rangeKeys serves a range request whose revision has been validated.
func (r *reader) rangeKeys(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	r.counters.ranges.Add(1)
	return r.rangeUncounted(ctx, req)
}

func (r *reader) rangeUncounted(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	f, err := r.choose(ctx, req)
	if err != nil {
		return nil, err
	}
	resp := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: r.rev}, Count: int64(f.count)}
	if req.CountOnly {
		return resp, nil
	}
	if r.valuePrefix != nil {
		if err := r.omitValues(ctx, f.items); err != nil {
			return nil, err
		}
	}
	if m := budget.MeterOf(ctx); m != nil {
		if err := m.Charge(ctx, responseSize(req, f.items)); err != nil {
			return nil, err
		}
	}
	if req.SortTarget == pb.RangeRequest_VALUE && len(f.items) > 1 {
		if err := r.attachValues(ctx, f.items); err != nil {
			return nil, err
		}
		sortItems(req, f.items)
	}
	if req.Limit > 0 && int64(len(f.items)) > req.Limit {
		f.items = f.items[:req.Limit]
		resp.More = true
	}
	resp.Kvs, err = r.kvs(ctx, req, f.items)
	return resp, err
}

// choose finds and filters the versions of a response. It also sorts them, unless that needs their values.
func (r *reader) choose(ctx context.Context, req *pb.RangeRequest) (found, error) {
	defer r.turn.Release()
	f, err := r.find(ctx, req)
	if err != nil {
		return found{}, err
	}
	if r.childrenOf != nil {
		f.items = slices.DeleteFunc(f.items, func(it *item) bool { return !it.leasedChild(r.childrenOf) })
	}
	if hasFilters(req) {
		f.items = slices.DeleteFunc(f.items, func(it *item) bool { return filtered(req, it) })
	}
	if req.SortTarget != pb.RangeRequest_VALUE {
		sortItems(req, f.items)
	}
	return f, nil
}

// find looks up the versions in a request's span, as many as rangeKeys needs.
func (r *reader) find(ctx context.Context, req *pb.RangeRequest) (found, error) {
	rev, past := r.at(req)
	if len(req.RangeEnd) == 0 && !past {
		if it := r.get(req.Key); it != nil {
			if req.CountOnly {
				return found{count: 1}, nil
			}
			r.one[0] = it
			return found{items: r.one[:], count: 1}, nil
		}
		return found{}, nil
	}
	span := keys.FromRange(req.Key, req.RangeEnd)
	if !req.CountOnly && (req.Limit <= 0 || req.Limit >= heavyScan) && len(req.RangeEnd) > 0 && r.cur.Len() >= heavyScan {
		if err := r.admitScan(ctx, r.count(span)); err != nil {
			return found{}, err
		}
	}
	switch {
	case past:
		return r.findPast(ctx, span, rev, r.newPastCollector(req))
	case req.CountOnly:
		return found{count: r.count(span)}, nil
	case r.byCreation(req, span):
		return found{items: r.firstCreated(span.Start, req), count: r.count(span)}, nil
	}
	if k := r.newRanking(req); k != nil {
		return k.findCurrent(ctx, span)
	}
	return r.findCurrent(ctx, span, rangeLimit(req))
}

// findCurrent looks up the current versions in span, at most limit of them if
// limit is not 0.
func (r *reader) findCurrent(ctx context.Context, span keys.Span, limit int) (found, error) {
	f := found{count: -1}
	if limit == 0 {
		f.count = r.count(span)
		f.items = make([]*item, 0, f.count)
	}
	var err error
	r.ascend(span, func(it *item) bool {
		f.items = append(f.items, it)
		if len(f.items)%ctxInterval == 0 {
			err = r.scanned(ctx)
		}
		return err == nil && len(f.items) != limit
	})
	if err != nil {
		return found{}, err
	}
	if f.count < 0 {
		f.count = len(f.items)
		if f.count == limit {
			f.count = r.count(span)
		}
	}
	return f, nil
}

// ctxInterval is the number of versions that a scan handles between checks for cancellation.
const ctxInterval = 1024

// sortItems sorts items, which must be in key order, as req specifies. Ties stay in key order.
func sortItems(req *pb.RangeRequest, items []*item) {
	switch {
	case len(items) < 2:
	case req.SortTarget != pb.RangeRequest_KEY:
		slices.SortStableFunc(items, orderOf(req))
	case req.SortOrder == pb.RangeRequest_DESCEND:
		slices.Reverse(items)
	}
}

// attachValues replaces each item that lacks its value by a copy that has it.
func (r *reader) attachValues(ctx context.Context, items []*item) error {
	values, err := r.values(ctx, items)
	if err != nil {
		return err
	}
	for i, it := range items {
		if !it.loaded {
			items[i] = it.withValue(values[i])
		}
	}
	return nil
}

// kvs converts items to the response's KeyValues, and loads their values unless req.KeysOnly is set.
func (r *reader) kvs(ctx context.Context, req *pb.RangeRequest, items []*item) ([]*mvccpb.KeyValue, error) {
	if len(items) == 0 {
		return nil, nil
	}
	// As in etcd, keys_only also omits the lease, unless a sort by value has made it read whole versions.
	bare := req.KeysOnly && req.SortTarget != pb.RangeRequest_VALUE
	all := make([]mvccpb.KeyValue, len(items))
	out := make([]*mvccpb.KeyValue, len(items))
	for i, it := range items {
		kv := &all[i]
		out[i] = kv
		it.fill(kv)
		if bare {
			kv.Lease = 0
		}
	}
	if req.KeysOnly {
		return out, nil
	}
	values, err := r.values(ctx, items)
	if err != nil {
		return nil, err
	}
	for i, v := range values {
		out[i].Value = v
	}
	return out, nil
}
