package api

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

const (
	// A response is in memory as a message and as its encoding. The gateway also receives it, decodes it and
	// encodes it as JSON.
	grpcCopies, jsonCopies = 2, 6
	// maxPooledBytes is the size up to which the buffer of a response is reused.
	maxPooledBytes = 1 << 20
)

// build runs the handler of a unary call, and reserves the memory of its response.
func (c *budgetedCall) build(ctx context.Context, req any, handler grpc.UnaryHandler) (any, error) {
	switch req.(type) {
	case *pb.RangeRequest, *pb.TxnRequest, *pb.PutRequest, *pb.DeleteRangeRequest:
		c.returnsKeys = true
		return handler(ctx, req)
	case *pb.LeaseLeasesRequest, *pb.LeaseTimeToLiveRequest, *latchkeyv1.GetRequest, *latchkeyv1.ListRequest, *latchkeyv1.ListExpiriesRequest,
		*v3electionpb.LeaderRequest:
		c.returnsKeys = true
		return c.buildUntilReserved(ctx, req, handler)
	case *latchkeyv1.ValidateRequest, *latchkeyv1.ListShardsRequest, *latchkeyv1.ListQuotasRequest,
		*latchkeyv1.ListMembersRequest, *latchkeyv1.GetPlacementRequest, *pb.MemberListRequest,
		*pb.AuthUserListRequest, *pb.AuthUserGetRequest, *pb.AuthRoleListRequest, *pb.AuthRoleGetRequest:
		return c.buildUntilReserved(ctx, req, handler)
	}
	resp, err := handler(ctx, req)
	if err == nil {
		err = c.reserveResult(ctx, resp)
	}
	return resp, err
}

// buildUntilReserved runs a read whose size is not known beforehand. If the response does not fit the memory budget, it
// drops the response, waits for memory and reads again.
func (c *budgetedCall) buildUntilReserved(ctx context.Context, req any, handler grpc.UnaryHandler) (resp any, err error) {
	err = c.meter.Run(ctx, func() error {
		built, err := handler(ctx, req)
		if err != nil {
			return err
		}
		c.meter.Restart() // the response's reservation replaces that of the keys that were read
		if err = c.meter.Charge(ctx, int64(messageSize(built))); err == nil {
			resp = built
		}
		return err
	})
	return resp, apierr.Status(err)
}

// reserveResult reserves memory for the response of a call that cannot be repeated. If the budget is full, the response is
// still sent, because the call has taken effect. The exception is an acquire that did not get the lock: it changed nothing
// and lists holders with their metadata, so it fails instead.
func (c *budgetedCall) reserveResult(ctx context.Context, resp any) error {
	err := c.meter.Charge(ctx, int64(messageSize(resp)))
	if r, ok := resp.(*latchkeyv1.AcquireResponse); err == nil || !ok || r.GetAcquired() {
		return nil
	}
	if errors.Is(err, budget.ErrShort) {
		return apierr.ErrTooManyRequests
	}
	return apierr.Status(err)
}

// attachReservation moves the call's memory reservation to its last response, and returns the value to give to gRPC.
func (c *budgetedCall) attachReservation(resp any) any {
	message, ok := resp.(proto.Message)
	if c.meter.Budget() == nil || !ok {
		return resp
	}
	held := c.meter
	c.meter = budget.Meter{}
	if c.exchange != nil {
		context.AfterFunc(c.exchange.served, c.conn.JSONTransfer(held.Budget(), held.Wanted(), held.Release))
		return resp
	}
	return &reservedResponse{Message: message, end: c.conn.Transfer(held.Budget(), held.Wanted(), held.Release)}
}

// reservedResponse is a response whose reservation ends when gRPC frees its buffer. gRPC does that when it has
// written the last byte or the stream is reset, which can be long after the handler has returned.
type reservedResponse struct {
	proto.Message

	end func()
}

func (r *reservedResponse) marshal() (mem.BufferSlice, error) {
	// The reservation ends when gRPC returns the buffer to r.Put. It does not return very small buffers, so use a minimum size.
	buf := r.Get(max(proto.Size(r.Message), budget.FreeBytes))
	encoded, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend((*buf)[:0], r.Message)
	if err != nil {
		r.Put(buf)
		return nil, err
	}
	*buf, r.Message = encoded, nil
	return mem.BufferSlice{mem.NewBuffer(buf, r)}, nil
}

// Get implements mem.BufferPool.
func (*reservedResponse) Get(size int) *[]byte {
	if size <= maxPooledBytes {
		return mem.DefaultBufferPool().Get(size)
	}
	return new(make([]byte, size))
}

// Put implements mem.BufferPool.
func (r *reservedResponse) Put(buf *[]byte) {
	if cap(*buf) <= maxPooledBytes {
		mem.DefaultBufferPool().Put(buf)
	}
	r.end()
}

// sendChunks streams a range in chunks of up to chunkBytes. It reserves response memory before sending the
// first chunk. If it has to wait for that memory, it restarts the read.
func sendChunks(stream pb.KV_RangeStreamServer, chunkBytes int, read func(send func(*pb.RangeResponse) error) error) error {
	c := callOf(stream.Context())
	reserved := false
	send := func(chunk *pb.RangeResponse) error {
		resp, last := &pb.RangeStreamResponse{RangeResponse: chunk}, chunk.Header != nil
		if !reserved {
			size := min(2*int64(chunkBytes), c.meter.Most()) // one chunk is built while another is sent
			if last {
				size = int64(proto.Size(resp))
			}
			if err := c.meter.Charge(c, size); err != nil {
				return err
			}
			reserved = true
		}
		if last {
			return stream.SendMsg(c.attachReservation(resp))
		}
		end := c.conn.Transfer(c.meter.Budget(), int64(chunkBytes), func() {})
		defer end()
		return stream.Send(resp)
	}
	return c.meter.Run(stream.Context(), func() error { return read(send) })
}
