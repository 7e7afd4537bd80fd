package router

import (
	"bytes"
	"context"
	"math"
	"slices"

	"github.com/tidwall/btree"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// evaluator runs a cross-shard transaction on a view of its locked keys, without changing the store. One run finds the
// branches taken and each shard's writes. Another builds the response once the commit revision is known.
type evaluator struct {
	ctx  context.Context //nolint:containedctx // lives for one call
	view *view
	// missing are leases that don't exist.
	missing map[int64]bool
	// rev is the commit revision, or unknownRev before the commit.
	rev int64
	// newest is the highest revision that a range may request, or 0 until learnNewest has fetched it.
	newest int64
	// lowest and highest bound the explicit revisions of the transaction's ranges. They are 0 if there are none.
	lowest, highest int64
	// writeSet has the keys that the transaction has changed so far, so that it reads its own writes.
	writeSet btree.Map[string, *pendingWrite]
	// sub is the sub-revision of the next change. The shares map, if not nil, collects each shard's writes.
	sub    uint32
	shares map[dataShard][]mvcc.OrderedOp
}

// pendingWrite is the state of a key after the transaction's writes so far.
type pendingWrite struct {
	// kv is the new version. It is computed lazily, because that reads the old one: until then, put is set instead. Both
	// are nil for a deleted key.
	kv  *mvccpb.KeyValue
	put *pb.PutRequest
}

// unknownRev stands for the revision of a transaction that has none yet.
const unknownRev = math.MaxInt64

// plan is the branch that a transaction takes, with the plans of the transactions nested in that branch.
type plan struct {
	succeeded bool
	ops       []*pb.RequestOp
	nested    []plan
}

// plan evaluates the compares of a transaction and of those nested in the chosen branch. All see the state before the
// transaction.
func (e *evaluator) plan(req *pb.TxnRequest) (p plan, err error) {
	p.succeeded, p.ops = true, req.Success
	for _, c := range req.Compare {
		var found []*mvccpb.KeyValue
		if found, err = e.before(keys.FromRange(c.Key, c.RangeEnd), comparedAs(c)); err != nil {
			return p, err
		}
		if !mvcc.Holds(c, found) {
			p.succeeded, p.ops = false, req.Failure
			break
		}
	}
	for _, op := range p.ops {
		if t := op.GetRequestTxn(); t != nil {
			n, err := e.plan(t)
			if err != nil {
				return p, err
			}
			p.nested = append(p.nested, n)
		}
	}
	return p, nil
}

// check returns the error of the first invalid operation in p. It also records the revisions that ranges request.
func (e *evaluator) check(p *plan) error {
	nested := p.nested
	for _, op := range p.ops {
		var err error
		switch o := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			err = e.checkRange(o.RequestRange)
		case *pb.RequestOp_RequestPut:
			err = e.checkPut(o.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
		case *pb.RequestOp_RequestTxn:
			err = e.check(&nested[0])
			nested = nested[1:]
		default:
			err = mvcc.ErrEmptyOp
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *evaluator) checkRange(req *pb.RangeRequest) error {
	if req.Revision == 0 {
		return nil
	}
	if err := e.learnNewest(); err != nil {
		return err
	}
	switch {
	case req.Revision > e.newest:
		return mvcc.ErrFutureRev
	case req.Revision < e.view.compacted:
		return mvcc.ErrCompacted // in a transaction, a negative revision does not mean the newest
	case e.lowest == 0 || req.Revision < e.lowest:
		e.lowest = req.Revision
	}
	e.highest = max(e.highest, req.Revision)
	return nil
}

// learnNewest gets the newest revision and the compaction revision from the oracle, once. Locked keys cannot change
// before the decision, so a rejection based on these revisions linearizes at the oracle's response.
func (e *evaluator) learnNewest() error {
	if e.newest != 0 {
		return nil
	}
	now, err := e.view.r.newestRevision(e.ctx)
	if err == nil {
		e.newest, e.view.compacted = now.Newest, max(e.view.compacted, now.Compacted)
	}
	return err
}

func (e *evaluator) checkPut(req *pb.PutRequest) error {
	if req.Lease != 0 && e.missing[req.Lease] {
		return mvcc.ErrLeaseNotFound
	}
	if req.IgnoreValue || req.IgnoreLease {
		found, err := e.before(keys.Point(req.Key), keysOnly)
		if err == nil && len(found) == 0 {
			err = mvcc.ErrKeyNotFound
		}
		return err
	}
	return nil
}

// run executes the operations of a plan in order.
func (e *evaluator) run(p *plan) (*pb.TxnResponse, error) {
	resp := &pb.TxnResponse{Header: &pb.ResponseHeader{}, Succeeded: p.succeeded}
	nested := p.nested
	for _, op := range p.ops {
		out := &pb.ResponseOp{}
		switch o := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			a, err := e.rangeKeys(o.RequestRange)
			if err != nil {
				return nil, err
			}
			out.Response = &pb.ResponseOp_ResponseRange{ResponseRange: a}
		case *pb.RequestOp_RequestPut:
			a, err := e.put(op, o.RequestPut)
			if err != nil {
				return nil, err
			}
			out.Response = &pb.ResponseOp_ResponsePut{ResponsePut: a}
		case *pb.RequestOp_RequestDeleteRange:
			a, err := e.deleteRange(o.RequestDeleteRange)
			if err != nil {
				return nil, err
			}
			out.Response = &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: a}
		case *pb.RequestOp_RequestTxn:
			a, err := e.run(&nested[0])
			if err != nil {
				return nil, err
			}
			nested = nested[1:]
			out.Response = &pb.ResponseOp_ResponseTxn{ResponseTxn: a}
		}
		resp.Responses = append(resp.Responses, out)
	}
	return resp, nil
}

// headerRev returns the revision for an operation's response: rev after the first change, and rev-1 before it.
func (e *evaluator) headerRev() int64 {
	if e.sub > 0 {
		return e.rev
	}
	return e.rev - 1
}

// readAs says whether keys are read with their values, which may be on disk.
type readAs bool

const (
	keysOnly   readAs = true
	withValues readAs = false
)

// comparedAs returns how to read the keys of a compare. A keys-only read omits leases as well as values.
func comparedAs(c *pb.Compare) readAs {
	return c.Target != pb.Compare_VALUE && c.Target != pb.Compare_LEASE
}

// before returns the keys in span as they are before the transaction.
func (e *evaluator) before(span keys.Span, as readAs) ([]*mvccpb.KeyValue, error) {
	if span.Empty() {
		return nil, nil
	}
	resp, err := e.view.rangeKeys(e.ctx, &pb.RangeRequest{
		Key: span.Start, RangeEnd: span.RangeEnd(), KeysOnly: bool(as),
	})
	return resp.GetKvs(), err
}

// current returns the sorted keys in span, with the transaction's writes so far applied.
func (e *evaluator) current(span keys.Span, as readAs) ([]*mvccpb.KeyValue, error) {
	kvs, err := e.before(span, as)
	if err != nil || !e.changed(span) {
		return kvs, err
	}
	kvs = slices.DeleteFunc(slices.Clone(kvs), func(kv *mvccpb.KeyValue) bool {
		_, changed := e.writeSet.Get(string(kv.Key))
		return changed
	})
	e.eachPending(span, func(o *pendingWrite) bool {
		if err = e.materialize(o); err == nil && o.kv != nil {
			kvs = append(kvs, o.kv)
		}
		return err == nil
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(kvs, func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
	return kvs, nil
}

// changed reports whether the transaction has changed a key in span.
func (e *evaluator) changed(span keys.Span) (changed bool) {
	e.eachPending(span, func(*pendingWrite) bool {
		changed = true
		return false
	})
	return changed
}

// eachPending calls fn for each pending write in span, until fn returns false.
func (e *evaluator) eachPending(span keys.Span, fn func(*pendingWrite) bool) {
	e.writeSet.Ascend(string(span.Start), func(key string, o *pendingWrite) bool {
		return span.Contains([]byte(key)) && fn(o)
	})
}

// materialize computes the new version of a key whose put was recorded lazily.
func (e *evaluator) materialize(o *pendingWrite) error {
	if o.put == nil {
		return nil
	}
	old, err := e.before(keys.Point(o.put.Key), withValues)
	if err == nil {
		o.kv, o.put = e.written(o.put, old), nil
	}
	return err
}

// written returns the version that a put creates. old has the previous version, or is empty for a new key.
func (e *evaluator) written(req *pb.PutRequest, old []*mvccpb.KeyValue) *mvccpb.KeyValue {
	kv := &mvccpb.KeyValue{
		Key: req.Key, Value: req.Value, Lease: req.Lease, CreateRevision: e.rev, ModRevision: e.rev, Version: 1,
	}
	if len(old) == 0 {
		return kv
	}
	kv.CreateRevision, kv.Version = old[0].CreateRevision, old[0].Version+1
	if req.IgnoreValue {
		kv.Value = old[0].Value
	}
	if req.IgnoreLease {
		kv.Lease = old[0].Lease
	}
	return kv
}

func (e *evaluator) rangeKeys(req *pb.RangeRequest) (*pb.RangeResponse, error) {
	span := keys.FromRange(req.Key, req.RangeEnd)
	switch {
	case span.Empty():
		return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: e.headerRev()}}, nil
	case req.Revision <= 0 && e.changed(span):
		kvs, err := e.current(span, withValues)
		if err != nil {
			return nil, err
		}
		return mvcc.RangeOver(e.ctx, kvs, e.headerRev(), req)
	}
	resp, err := e.view.rangeKeys(e.ctx, req)
	if err == nil {
		resp.Header.Revision = e.headerRev()
	}
	return resp, err
}

func (e *evaluator) put(op *pb.RequestOp, req *pb.PutRequest) (*pb.PutResponse, error) {
	resp := &pb.PutResponse{Header: &pb.ResponseHeader{Revision: e.rev}}
	made := &pendingWrite{put: req}
	if point := keys.Point(req.Key); req.PrevKv || e.changed(point) {
		old, err := e.current(point, withValues)
		if err != nil {
			return nil, err
		}
		made.kv, made.put = e.written(req, old), nil
		if req.PrevKv && len(old) > 0 {
			resp.PrevKv = old[0]
		}
	}
	var d dataShard
	if e.shares != nil {
		var err error
		if d, err = e.view.r.key(req.Key); err != nil {
			return nil, err
		}
	}
	e.change(d, op, 1)
	e.writeSet.Set(string(req.Key), made)
	return resp, nil
}

func (e *evaluator) deleteRange(req *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	resp := &pb.DeleteRangeResponse{Header: &pb.ResponseHeader{}}
	span := keys.FromRange(req.Key, req.RangeEnd)
	victimsAs := withValues
	if !req.PrevKv || e.rev == unknownRev {
		victimsAs = keysOnly // only the final response needs the values, and only with PrevKv
	}
	if !span.Empty() {
		parts, err := e.view.r.parts(span)
		if err != nil {
			return nil, err
		}
		for _, p := range parts {
			victims, err := e.current(p.span, victimsAs)
			if err != nil {
				return nil, err
			}
			if len(victims) == 0 {
				continue
			}
			e.change(p.d, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{
				RequestDeleteRange: &pb.DeleteRangeRequest{Key: p.span.Start, RangeEnd: p.span.RangeEnd()},
			}}, len(victims))
			for _, kv := range victims {
				e.writeSet.Set(string(kv.Key), &pendingWrite{})
			}
			resp.Deleted += int64(len(victims))
			if req.PrevKv {
				resp.PrevKvs = append(resp.PrevKvs, victims...)
			}
		}
	}
	resp.Header.Revision = e.headerRev()
	return resp, nil
}

// change records an operation that changes n keys on shard d.
func (e *evaluator) change(d dataShard, op *pb.RequestOp, n int) {
	if e.shares != nil {
		e.shares[d] = append(e.shares[d], mvcc.OrderedOp{SubRevision: e.sub, Op: op})
	}
	e.sub += uint32(n)
}

// evaluation is the result of evaluating a transaction.
type evaluation struct {
	decision commit.Decision
	// respond builds the response by running the transaction again at its commit revision.
	respond func(rev int64) (*pb.TxnResponse, error)
}

// newEvaluator returns an evaluator for a transaction at rev, and moves the view to rev-1. The transaction's keys must
// have no further changes below rev.
func (l *view) newEvaluator(ctx context.Context, rev int64) *evaluator {
	l.rev = rev - 1
	for _, v := range l.views {
		_ = v.At(l.rev) // cannot fail: l.rev is not below the view's retained history
	}
	return &evaluator{ctx: ctx, view: l, rev: rev}
}

// evaluate determines the writes of a prepared transaction. The view must cover all participants, and stay open until
// the response is built.
func (l *view) evaluate(ctx context.Context, req *pb.TxnRequest, missing map[int64]bool) (o evaluation, err error) {
	e := l.newEvaluator(ctx, unknownRev)
	e.missing, e.shares = missing, make(map[dataShard][]mvcc.OrderedOp)
	p, err := e.plan(req)
	if err != nil {
		return o, err
	}
	if err := e.check(&p); err != nil {
		return o, err
	}
	if _, err := e.run(&p); err != nil {
		return o, err
	}
	o.decision.Lowest, o.decision.Highest = e.lowest, e.highest
	for _, v := range l.views {
		o.decision.Shares = append(o.decision.Shares, commit.Share{ShardID: v.d.ShardID(), Ops: commit.EncodeOps(e.shares[v.d])})
	}
	o.respond = func(rev int64) (*pb.TxnResponse, error) {
		resp, err := l.newEvaluator(ctx, rev).run(&p)
		if err == nil {
			resp.Header.Revision = rev
		}
		return resp, err
	}
	return o, nil
}

// evaluateReadOnly serves a transaction whose write operations all have empty spans, from the view of an ordinary read.
func (l *view) evaluateReadOnly(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	rev := l.rev
	e := l.newEvaluator(ctx, rev+1)
	e.newest = rev
	p, err := e.plan(req)
	if err != nil {
		return nil, err
	}
	if err := e.check(&p); err != nil {
		return nil, err
	}
	resp, err := e.run(&p)
	if err == nil {
		resp.Header.Revision = rev
	}
	return resp, err
}
