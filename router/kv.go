package router

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/contract/leader"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard"
)

// Put writes one key.
func (r *Router) Put(ctx context.Context, req *pb.PutRequest) (*pb.PutResponse, error) {
	return routed(ctx, r, req, (*routing).tryPut)
}

func (r *routing) tryPut(ctx context.Context, req *pb.PutRequest) (*pb.PutResponse, error) {
	d, err := r.span(keys.Point(req.Key))
	if err != nil {
		return nil, err
	}
	a, err := r.access(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.users.Put(a.id, req); err != nil {
		return nil, err
	}
	var leases []int64
	if req.Lease != 0 {
		leases = []int64{req.Lease}
	}
	if err := r.mayUse(ctx, a, d, leases...); err != nil {
		return nil, err
	}
	return write[*pb.PutResponse](ctx, r, d, a.command(shard.KindPut, req, leases...))
}

// DeleteRange deletes the keys of a range.
func (r *Router) DeleteRange(ctx context.Context, req *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return routed(ctx, r, req, (*routing).tryDeleteRange)
}

func (r *routing) tryDeleteRange(ctx context.Context, req *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	check := func(a access) error { return a.users.DeleteRange(a.id, req) }
	d, err := r.span(keys.FromRange(req.Key, req.RangeEnd))
	if errors.Is(err, ErrSeveralShards) && r.writesWide() {
		return r.wideDelete(ctx, req, check)
	}
	if err != nil {
		return nil, r.refusal(ctx, check, err)
	}
	if resp, done, err := r.unchangedDelete(ctx, req, check); done {
		return resp, err
	}
	a, err := r.access(ctx)
	if err != nil {
		return nil, err
	}
	if err := check(a); err != nil {
		return nil, err
	}
	return write[*pb.DeleteRangeResponse](ctx, r, d, a.command(shard.KindDeleteRange, req))
}

// Txn runs a transaction.
func (r *Router) Txn(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	return routed(ctx, r, req, (*routing).tryTxn)
}

func (r *routing) tryTxn(ctx context.Context, req *pb.TxnRequest) (resp *pb.TxnResponse, err error) {
	check := func(a access) error { return a.users.Txn(a.id, req) }
	if reads, serializable := readOnly(req); reads || !writes(req) {
		return r.readTxn(ctx, req, fresh{serializable: serializable}, check)
	}
	d, err := r.txnShard(req)
	if errors.Is(err, ErrSeveralShards) && r.writesWide() {
		return r.wideTxn(ctx, req, check)
	}
	if err != nil {
		return nil, r.refusal(ctx, check, err)
	}
	leases := auth.Leases(req)
	checkAll := func(a access) error {
		if err := check(a); err != nil {
			return err
		}
		return r.mayUse(ctx, a, d, leases...)
	}
	if resp, done, err := r.unchangedTxn(ctx, req, checkAll, comparesIn(d)); done {
		return resp, err
	}
	a, err := r.access(ctx)
	if err != nil {
		return nil, err
	}
	if err := checkAll(a); err != nil {
		return nil, err
	}
	return write[*pb.TxnResponse](ctx, r, d, a.command(shard.KindTxn, req, leases...))
}

// readTxn answers a transaction that names no key to write.
func (r *routing) readTxn(ctx context.Context, req *pb.TxnRequest, f fresh, check func(access) error) (*pb.TxnResponse, error) {
	return as[*pb.TxnResponse](r.read(ctx, readRequest{txn: req}, f, check))
}

// txnShard returns the shard that owns every key that the transaction names.
func (r *routing) txnShard(req *pb.TxnRequest) (d dataShard, err error) {
	var first keys.Span
	mvcc.EachSpan(req, func(s keys.Span, _ bool) bool {
		if s.Empty() {
			return true
		}
		var owner dataShard
		owner, err = r.span(s)
		switch {
		case err != nil:
		case d == nil:
			d, first = owner, s
		case d != owner:
			err = r.wide(first, s)
		}
		return err == nil
	})
	if d == nil && err == nil {
		return r.span(keys.Point([]byte{0}))
	}
	return d, err
}

// writes reports whether a transaction names keys to write.
func writes(req *pb.TxnRequest) bool {
	return !mvcc.EachSpan(req, func(s keys.Span, write bool) bool { return !write || s.Empty() })
}

// readOnly reports whether the transaction, with those nested in it, only reads, and
// whether it may be answered from what this node has: as in etcd, not where another is
// nested in it.
func readOnly(req *pb.TxnRequest) (reads, serializable bool) {
	serializable = true
	for _, branch := range [][]*pb.RequestOp{req.Success, req.Failure} {
		for _, op := range branch {
			switch o := op.Request.(type) {
			case *pb.RequestOp_RequestRange:
				serializable = serializable && o.RequestRange.GetSerializable()
			case *pb.RequestOp_RequestTxn:
				if nested, _ := readOnly(o.RequestTxn); !nested {
					return false, false
				}
				serializable = false
			default:
				return false, false
			}
		}
	}
	return true, serializable
}

// command is a request for a shard's log.
type command struct {
	kind    shard.Kind
	request proto.Message
	access  access
	// guard is nil for what may be applied unchecked.
	guard *shard.Guard
}

// command returns a user's request that was checked and uses leases.
func (a access) command(kind shard.Kind, req proto.Message, leases ...int64) command {
	return command{kind: kind, request: req, access: a, guard: a.guard(leases...)}
}

// write puts a command through the log of d.
func write[Response interface{ GetHeader() *pb.ResponseHeader }](ctx context.Context, r *routing, d dataShard, c command) (resp Response, err error) {
	err = r.atLeader(ctx, d, func(ctx context.Context, l leader.Leader) error {
		return r.inTurn(ctx, d.ShardID(), 1+proto.Size(c.request)/bytesPerWrite, func() error {
			result, err := writeReserved(ctx, l, d, c)
			if err != nil {
				return c.access.refused(err)
			}
			resp, err = responseOf[Response](r.Router, result)
			return err
		})
	})
	return resp, err
}

// responseOf returns the result of a write as a response for a client.
func responseOf[Response interface{ GetHeader() *pb.ResponseHeader }](r *Router, result any) (Response, error) {
	resp, ok := result.(Response)
	if !ok {
		return resp, fmt.Errorf("write: unexpected result type %T", result)
	}
	r.noteShown(resp.GetHeader())
	return resp, nil
}
