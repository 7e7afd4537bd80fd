package router

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// On an ordered shard, every command consumes a revision even if it changes nothing. So if the local replicas predict that a
// write is a no-op, the gateway first runs it as a linearizable read. If the read confirms the prediction, its result is the
// response. Otherwise the write is proposed. There is no prediction for a remote shard, because it would cost a round trip.

// unchangedTxn serves a transaction as a read if it takes a branch without writes. compares predicts the branch from
// local state. done is false if the transaction must be proposed.
func (r *routing) unchangedTxn(
	ctx context.Context, mode Mode, req *pb.TxnRequest, check func(access) error,
	compares func(context.Context, *pb.TxnRequest) (succeeds, known bool),
) (resp *pb.TxnResponse, done bool, err error) {
	succeeds, known := compares(ctx, req)
	if !known {
		// The branch cannot be predicted, so propose the transaction. If the cause was an error, the proposal reports it.
		return nil, false, nil
	}
	path := &pb.TxnRequest{Compare: req.Compare}
	if succeeds {
		path.Success = req.Success
	} else {
		path.Failure = req.Failure
	}
	if writes(path) {
		return nil, false, nil
	}
	if err := mode.MayWait(ForRead); err != nil {
		return nil, true, err
	}
	resp, err = r.readTxn(ctx, path, false, check)
	if err == nil && resp.Succeeded != succeeds {
		return nil, false, nil
	}
	return resp, true, err
}

// comparesIn returns a function that evaluates compares on the local replica of d, which must own all their keys.
func comparesIn(d dataShard) func(context.Context, *pb.TxnRequest) (succeeds, known bool) {
	return func(ctx context.Context, req *pb.TxnRequest) (succeeds, known bool) {
		local := d.replica()
		if local == nil || !d.Descriptor().Ordered {
			return false, false
		}
		v := local.View()
		defer v.Close()
		resp, err := v.Txn(ctx, &pb.TxnRequest{Compare: req.Compare})
		return resp.GetSucceeded(), err == nil
	}
}

// compares evaluates the transaction's compares on the local replicas, whose revisions may differ.
func (t *clientTxn) compares(ctx context.Context, req *pb.TxnRequest) (succeeds, known bool) {
	if len(req.Compare) == 0 {
		return true, true
	}
	if t.remote() {
		return false, false
	}
	l := t.open()
	defer l.close()
	p, err := l.newEvaluator(ctx, unknownRev).plan(&pb.TxnRequest{Compare: req.Compare})
	return p.succeeded, err == nil
}

// unchangedDelete serves a delete as a read if it matches no keys. done is false if it must be proposed.
func (r *routing) unchangedDelete(
	ctx context.Context, req *pb.DeleteRangeRequest, check func(access) error,
) (resp *pb.DeleteRangeResponse, done bool, err error) {
	span := keys.FromRange(req.Key, req.RangeEnd)
	if !r.absent(ctx, span) {
		return nil, false, nil
	}
	count := &pb.RangeRequest{Key: req.Key, RangeEnd: req.RangeEnd, CountOnly: true}
	var found *pb.RangeResponse
	err = r.readAt(ctx, []keys.Span{span}, freshness{}, check, func(l *view) error {
		found, err = l.rangeKeys(ctx, count)
		return err
	})
	if err != nil {
		return nil, true, err
	}
	if found.Count > 0 {
		return nil, false, nil
	}
	r.noteShown(found.Header)
	return &pb.DeleteRangeResponse{Header: found.Header}, true, nil
}

// absent reports whether the local replicas have no key in span. It is false for solo and remote shards.
func (r *routing) absent(ctx context.Context, span keys.Span) bool {
	if d, err := r.whole(); err == nil && !d.Descriptor().Ordered {
		return false
	}
	parts, err := r.parts(span)
	if err != nil {
		return false
	}
	for _, p := range parts {
		if !absentIn(ctx, p) {
			return false
		}
	}
	return true
}

// absentIn reports whether a part's shard has a local replica with no key in the part.
func absentIn(ctx context.Context, p part) bool {
	if p.d.remote() != nil {
		return false
	}
	found, err := p.d.rangeStale(ctx, &pb.RangeRequest{Key: p.span.Start, RangeEnd: p.span.RangeEnd(), CountOnly: true})
	return err == nil && found.Count == 0
}
