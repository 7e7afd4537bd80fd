package api

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/callmux"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/router"
)

// groupStart is the state shared by a group's calls. They keep it after they detach from the group.
type groupStart struct {
	peer        *streamPeer
	observation observation
	login       keyspace.KeptLogin
}

// groupedCall is one call of a callGroup. A session renewal writes nothing, and uses the write field only to store its outcome.
type groupedCall struct {
	*groupStart

	call *callmux.Call
	// request is the request of the equivalent unary method.
	request proto.Message
	write   router.Write
	// acquire is nil unless the call is a prepared acquire. The holds field is the reentrancy count after a prepared release.
	acquire *lock.Prepared
	holds   int
	// endSpan is nil unless the call is traced.
	endSpan func(error)
}

// unaryRequest returns the request of the unary method behind a call that GroupOf accepts.
func unaryRequest(c *latchkeyv1.Call) proto.Message {
	switch r := c.GetRequest().(type) {
	case *latchkeyv1.Call_Acquire:
		return r.Acquire
	case *latchkeyv1.Call_Release:
		return r.Release
	case *latchkeyv1.Call_RenewSession:
		return r.RenewSession
	default:
		return removal(c.GetRemove())
	}
}

// prepare sets and encodes the first write. It declines a call that does not begin with a small write.
func (c *groupedCall) prepare(ctx context.Context) (err error) {
	var command *lockcmd.Command
	switch locks := c.peer.locks.locks; r := c.request.(type) {
	case *latchkeyv1.AcquireRequest:
		if req, err := lockRequestOf(r); err == nil {
			req.Waiting = c.call.Waiting
			c.acquire, command = locks.Prepare(ctx, req)
		}
	case *latchkeyv1.ReleaseRequest:
		command, c.holds = locks.PrepareRelease(ctx, holdOf(r))
	case *pb.TxnRequest:
		c.write.Request = r
	}
	if command != nil {
		c.write.Request = command
	} else if c.write.Request == nil {
		return router.ForRead
	}
	if c.write.Payload, err = raft.EncodeRequest(c.write.Request); err != nil || len(c.write.Payload) > budget.FreeBytes {
		return unsuitable
	}
	return nil
}

func (c *groupedCall) declined() bool { return keyspace.Declined(c.write.Err) != "" }

// recordOutcome processes the outcome of the first write, and reports whether resume will return without blocking.
func (c *groupedCall) recordOutcome() bool {
	result, _ := c.write.Result.(*lockcmd.Result)
	if c.acquire == nil && result != nil && result.Status != lockcmd.Applied {
		c.write.Result, c.write.Err = nil, router.ForRead // the release used a stale entry: decline it, so that it is retried
	}
	c.peer.paths.count(keyspace.Declined(c.write.Err), 1)
	return !c.declined() && (c.acquire == nil || c.acquire.Settle(result, c.write.Err))
}

// resume completes a call after the group's batch. If the call's write was declined, resume retries it outside
// the group: a prepared acquire repeats its command, and any other call runs its unary handler.
func (c *groupedCall) resume(ctx context.Context, req any) (_ any, err error) {
	defer c.peer.steps.recoverTo(ctx, &err)
	switch locks := c.peer.locks; r := req.(type) {
	case *latchkeyv1.AcquireRequest:
		if c.acquire != nil {
			grants, err := c.acquire.Finish(ctx)
			resp, err := locks.acquired(ctx, r, c.observation.began, grants, err)
			return resp, locks.status(ctx, err)
		}
		if c.declined() {
			return locks.Acquire(ctx, r)
		}
	case *latchkeyv1.ReleaseRequest:
		if c.declined() {
			return locks.Release(ctx, r)
		}
		resp := &latchkeyv1.ReleaseResponse{Holds: int32(c.holds)}
		if r.GetSessionId() != 0 {
			resp.Held = new(true)
		}
		return resp, locks.status(ctx, c.write.Err)
	case *latchkeyv1.RenewSessionRequest:
		if c.declined() {
			return locks.RenewSession(ctx, r)
		}
	case *pb.TxnRequest:
		if c.declined() {
			return c.peer.kv.Txn(ctx, r)
		}
	}
	return c.write.Result, c.write.Err
}

// end records the end of the call and fills in its result. It returns the status of err.
func (c *groupedCall) end(ctx context.Context, resp any, err error) error {
	err = apierr.Status(err)
	if c.endSpan != nil {
		c.endSpan(err)
	}
	c.observation.end(ctx, c.request, err)
	if err != nil {
		return err
	}
	switch r := resp.(type) {
	case *latchkeyv1.AcquireResponse:
		c.call.Result.Response = &latchkeyv1.CallResult_Acquire{Acquire: r}
	case *latchkeyv1.ReleaseResponse:
		c.call.Result.Response = &latchkeyv1.CallResult_Release{Release: r}
	case *latchkeyv1.Session:
		c.call.Result.Response = &latchkeyv1.CallResult_RenewSession{RenewSession: r}
	}
	c.peer.addHint(ctx, c.call, c.request)
	return nil
}
