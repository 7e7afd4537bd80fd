package api

import (
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/callmux"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/lock"
)

// callUnary runs a call of a stream with the budgets, interceptors and trace span of the unary method name.
func callUnary[Request, Response any](
	ctx context.Context, p *streamPeer, name string, method func(context.Context, *Request) (*Response, error), req *Request,
) (_ *Response, err error) {
	ctx, endSpan := p.tracer.start(ctx, name)
	if endSpan != nil {
		defer func() { endSpan(err) }()
	}
	c, err := p.steps.limiter.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer c.end()
	if err := c.reserveRequest(int64(messageSize(req))); err != nil {
		return nil, err
	}
	resp, err := p.steps.serve(c, name, req, func(ctx context.Context, _ any) (any, error) { return method(ctx, req) })
	typed, _ := resp.(*Response)
	return typed, err
}

// Run executes a call.
func (p *streamPeer) Run(c *callmux.Call) (err error) {
	var routed any
	switch r := c.Request.GetRequest().(type) {
	case *latchkeyv1.Call_Acquire:
		resp := new(latchkeyv1.CallResult_Acquire)
		resp.Acquire, err = callUnary(c, p, latchkeyv1.Locks_Acquire_FullMethodName, p.locks.Acquire, r.Acquire)
		c.Result.Response, routed = resp, r.Acquire
	case *latchkeyv1.Call_Release:
		resp := new(latchkeyv1.CallResult_Release)
		resp.Release, err = callUnary(c, p, latchkeyv1.Locks_Release_FullMethodName, p.locks.Release, r.Release)
		c.Result.Response, routed = resp, r.Release
	case *latchkeyv1.Call_Renew:
		resp := new(latchkeyv1.CallResult_Renew)
		resp.Renew, err = callUnary(c, p, latchkeyv1.Locks_Renew_FullMethodName, p.locks.Renew, r.Renew)
		c.Result.Response, routed = resp, r.Renew
	case *latchkeyv1.Call_RenewSession:
		resp := new(latchkeyv1.CallResult_RenewSession)
		resp.RenewSession, err = callUnary(c, p, latchkeyv1.Locks_RenewSession_FullMethodName, p.locks.RenewSession, r.RenewSession)
		c.Result.Response, routed = resp, r.RenewSession
	case *latchkeyv1.Call_Remove:
		txn := removal(r.Remove)
		if routed, err = txn, checkEntry(r.Remove); err == nil {
			_, err = callUnary(c, p, pb.KV_Txn_FullMethodName, p.kv.Txn, txn)
		}
	case *latchkeyv1.Call_Monitor:
		err = p.monitor(c, r.Monitor)
	default:
		err = apierr.Unimplemented("latchkey: the call has no request that this server knows")
	}
	if err == nil {
		p.addHint(c, c, routed)
	}
	return err
}

// keyOfCall returns the key of a call's queue entry or the prefix of its first lock. A session's renewal has neither.
func keyOfCall(c *latchkeyv1.Call) []byte {
	name := cmp.Or(c.GetAcquire().GetLockKey(), c.GetRelease().GetLockKey(), c.GetRenew().GetLockKey())
	if names := c.GetAcquire().GetKeys(); len(names) > 0 {
		name = names[0]
	}
	if name != "" {
		return []byte(name + "/")
	}
	return cmp.Or(c.GetRemove(), c.GetMonitor()).GetKey()
}

// addHint adds the node to call for its shard to the result of a successful call, if the client has asked for routing hints.
func (p *streamPeer) addHint(ctx context.Context, c *callmux.Call, req any) {
	if p.wantsHints {
		c.Result.Leader = p.steps.hints.of(ctx, req).Message()
	}
}

func checkEntry(e *latchkeyv1.QueueEntry) error {
	switch {
	case len(e.GetKey()) == 0:
		return apierr.LockStatus(&lock.FieldError{Field: "key", Reason: "must not be empty"})
	case e.GetFencingToken() <= 0:
		return apierr.LockStatus(&lock.FieldError{Field: "fencing_token", Reason: "must be above 0"})
	}
	return nil
}

// removal returns the transaction that deletes an entry.
func removal(e *latchkeyv1.QueueEntry) *pb.TxnRequest {
	return &pb.TxnRequest{
		Compare: []*pb.Compare{{
			Key: e.GetKey(), Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: e.GetFencingToken()},
		}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: e.GetKey()}}}},
	}
}
