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
	"github.com/latchkey-db/latchkey/internal/format/commit"
	"github.com/latchkey-db/latchkey/mvcc"
)

// evaluator runs a transaction over several shards on the state that it holds, and changes nothing:
// it finds which path the transaction takes, what that changes, and, once the revision of the
// whole is known, what it answers.
type evaluator struct {
	ctx  context.Context //nolint:containedctx // lives for one call
	view *view
	// missing are leases that don't exist.
	missing map[int64]bool
	// rev is the transaction's revision, or one above all that exist while it is not known.
	rev int64
	// newest is the newest revision that the transaction can read at, 0 before it is known.
	newest int64
	// lowest and highest are those that the transaction reads at, 0 if it names none.
	lowest, highest int64
	// writeSet are the keys that the transaction has changed so far.
	writeSet btree.Map[string, *pendingWrite]
	// sub counts the changes, and shares are what they are by shard; nil where nobody asks for them.
	sub    uint32
	shares map[dataShard][]mvcc.Placed
}

// pendingWrite is what a transaction has made of a key.
type pendingWrite struct {
	// kv is nil for a key that it deleted, and while put is set: a put of a key that it had not changed before, of which nobody
	// has asked yet what was there.
	kv  *mvccpb.KeyValue
	put *pb.PutRequest
}

// unknownRev stands for the revision of a transaction that has none yet.
const unknownRev = math.MaxInt64

// plan is the path that a transaction takes, with those nested in it.
type plan struct {
	succeeded bool
	ops       []*pb.RequestOp
	nested    []plan
}

// plan evaluates the compares of a transaction and of those nested on its path, all on the
// state before it.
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

// check returns the error for which a transaction on path p is rejected, that of the first
// operation that has one, and takes note of the revisions that it reads at.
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
		return mvcc.ErrCompacted // a negative one does not mean the newest here
	case e.lowest == 0 || req.Revision < e.lowest:
		e.lowest = req.Revision
	}
	e.highest = max(e.highest, req.Revision)
	return nil
}

// learnNewest asks which revisions there are to read at. What is held does not change before the
// transaction is decided, so that it is rejected as of the moment of the answer.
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

// run runs the operations of a path in their order.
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

// headerRev is the revision that the transaction has come to: its own from its first change on.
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

// comparedAs returns what a compare needs of its keys. A range without values has no leases either.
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

// current returns the keys in span, in order, as the transaction has left them so far.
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

// eachPending calls fn for what the transaction has made of each key in span that it has changed,
// until fn returns false.
func (e *evaluator) eachPending(span keys.Span, fn func(*pendingWrite) bool) {
	e.writeSet.Ascend(string(span.Start), func(key string, o *pendingWrite) bool {
		return span.Contains([]byte(key)) && fn(o)
	})
}

// materialize finds out what the put of a key has made of it.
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

// written returns what a put makes of a key that was old, which has one version or none.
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
		if d, err = e.view.r.span(keys.Point(req.Key)); err != nil {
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
		victimsAs = keysOnly // nobody is told of them, or not yet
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

// change notes n changes that an operation makes on a shard.
func (e *evaluator) change(d dataShard, op *pb.RequestOp, n int) {
	if e.shares != nil {
		e.shares[d] = append(e.shares[d], mvcc.Placed{Place: e.sub, Op: op})
	}
	e.sub += uint32(n)
}

// evaluation is what a look has found.
type evaluation struct {
	decision commit.Decision
	// respond runs the transaction once more, at the revision that it got.
	respond func(rev int64) (*pb.TxnResponse, error)
}

// newEvaluator begins a look of a transaction with a revision, below which nothing of the view
// changes any more.
func (l *view) newEvaluator(ctx context.Context, rev int64) *evaluator {
	l.rev = rev - 1
	for _, v := range l.views {
		_ = v.At(l.rev) // it is not below what the view holds
	}
	return &evaluator{ctx: ctx, view: l, rev: rev}
}

// evaluate finds out what a transaction does whose keys are held on all its shards. The view is of
// those, and must stay open for the answer.
func (l *view) evaluate(ctx context.Context, req *pb.TxnRequest, missing map[int64]bool) (o evaluation, err error) {
	e := l.newEvaluator(ctx, unknownRev)
	e.missing, e.shares = missing, make(map[dataShard][]mvcc.Placed)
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

// evaluateReadOnly answers a transaction that names no key to write, though it has operations that
// would. The view is as new as a read's.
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
