package api

import (
	"cmp"
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/api/callmux"
	"github.com/latchkey-db/latchkey/lock"
)

// unaryMethod is a method of a service.
type unaryMethod[Request, Response any] func(context.Context, *Request) (*Response, error)

// streamMethods are the unary methods behind the calls of lock streams.
type streamMethods struct {
	acquire      unaryMethod[latchkeyv1.AcquireRequest, latchkeyv1.AcquireResponse]
	release      unaryMethod[latchkeyv1.ReleaseRequest, latchkeyv1.ReleaseResponse]
	renew        unaryMethod[latchkeyv1.RenewRequest, latchkeyv1.RenewResponse]
	renewSession unaryMethod[latchkeyv1.RenewSessionRequest, latchkeyv1.Session]
	txn          unaryMethod[pb.TxnRequest, pb.TxnResponse]
	read         unaryMethod[pb.RangeRequest, pb.RangeResponse]
}

func newStreamMethods(i *interceptors, s *services) streamMethods {
	return streamMethods{
		acquire:      intercepted(i, latchkeyv1.Locks_Acquire_FullMethodName, s.locks.Acquire),
		release:      intercepted(i, latchkeyv1.Locks_Release_FullMethodName, s.locks.Release),
		renew:        intercepted(i, latchkeyv1.Locks_Renew_FullMethodName, s.locks.Renew),
		renewSession: intercepted(i, latchkeyv1.Locks_RenewSession_FullMethodName, s.locks.RenewSession),
		txn:          intercepted(i, pb.KV_Txn_FullMethodName, s.kv.Txn),
		read:         intercepted(i, pb.KV_Range_FullMethodName, s.kv.Range),
	}
}

// intercepted gives a method the budgets, interceptors and trace span of a unary call.
func intercepted[Request, Response any](i *interceptors, name string, method unaryMethod[Request, Response]) unaryMethod[Request, Response] {
	handler := chained(i.perCall(), &grpc.UnaryServerInfo{FullMethod: name}, func(ctx context.Context, req any) (any, error) {
		typed, _ := req.(*Request)
		return method(ctx, typed)
	})
	tracing := i.limiter.config.Tracing
	return func(ctx context.Context, req *Request) (_ *Response, err error) {
		if tracing != nil {
			// A stream can last for weeks, so its span is not the parent.
			ctx = tracing.TagRPC(trace.ContextWithSpanContext(ctx, trace.SpanContext{}), &stats.RPCTagInfo{FullMethodName: name})
			began := time.Now()
			defer func() { tracing.HandleRPC(ctx, &stats.End{BeginTime: began, EndTime: time.Now(), Error: err}) }()
		}
		c, err := i.limiter.begin(ctx)
		if err != nil {
			return nil, err
		}
		defer c.end()
		if err := c.reserveRequest(int64(messageSize(req))); err != nil {
			return nil, err
		}
		resp, err := handler(c, req)
		typed, _ := resp.(*Response)
		return typed, err
	}
}

// Run executes a call.
func (p *streamPeer) Run(c *callmux.Call) (err error) {
	var routed any
	switch r := c.Request.GetRequest().(type) {
	case *latchkeyv1.Call_Acquire:
		resp := new(latchkeyv1.CallResult_Acquire)
		resp.Acquire, err = p.methods.acquire(c, r.Acquire)
		c.Result.Response, routed = resp, r.Acquire
	case *latchkeyv1.Call_Release:
		resp := new(latchkeyv1.CallResult_Release)
		resp.Release, err = p.methods.release(c, r.Release)
		c.Result.Response, routed = resp, r.Release
	case *latchkeyv1.Call_Renew:
		resp := new(latchkeyv1.CallResult_Renew)
		resp.Renew, err = p.methods.renew(c, r.Renew)
		c.Result.Response, routed = resp, r.Renew
	case *latchkeyv1.Call_RenewSession:
		resp := new(latchkeyv1.CallResult_RenewSession)
		resp.RenewSession, err = p.methods.renewSession(c, r.RenewSession)
		c.Result.Response, routed = resp, r.RenewSession
	case *latchkeyv1.Call_Remove:
		txn := removal(r.Remove)
		if routed, err = txn, checkEntry(r.Remove); err == nil {
			_, err = p.methods.txn(c, txn)
		}
	case *latchkeyv1.Call_Monitor:
		err = p.monitor(c, r.Monitor)
	default:
		err = unimplemented("latchkey: the call has no request that this server knows")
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

// addHint names the leader in the result of a successful call, if the client has asked for that.
func (p *streamPeer) addHint(ctx context.Context, c *callmux.Call, req any) {
	if p.wantsHints && p.steps.hints.leaders != nil {
		c.Result.Leader = p.steps.hints.of(ctx, req).Message()
	}
}

func checkEntry(e *latchkeyv1.QueueEntry) error {
	switch {
	case len(e.GetKey()) == 0:
		return lockStatus(&lock.FieldError{Field: "key", Reason: "must not be empty"})
	case e.GetFencingToken() <= 0:
		return lockStatus(&lock.FieldError{Field: "fencing_token", Reason: "must be above 0"})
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
