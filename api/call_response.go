package api

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/budget"
)

const (
	// A response is in memory as a message and as its encoding. The gateway also receives it, decodes it and
	// encodes it as JSON.
	grpcCopies, jsonCopies = 2, 6
	// maxPooledBytes is the size up to which the buffer of a response is reused.
	maxPooledBytes = 1 << 20
)

// build runs the handler of a unary call, with a meter if the response can be large.
func (c *budgetedCall) build(ctx context.Context, req any, handler grpc.UnaryHandler) (resp any, err error) {
	switch r := req.(type) {
	case *pb.RangeRequest, *pb.TxnRequest:
		c.returnsKeys = !budget.Urgent(ctx)
	case interface{ GetPrevKv() bool }:
		c.returnsKeys = r.GetPrevKv()
	case *pb.LeaseLeasesRequest, *pb.LeaseTimeToLiveRequest, *latchkeyv1.GetRequest, *latchkeyv1.ListRequest:
		// The size of these reads is not known beforehand. A response without room is dropped and built again.
		err = c.meter.Run(ctx, func() error {
			built, err := handler(ctx, req)
			if err == nil {
				err = c.meter.Charge(ctx, int64(messageSize(built)))
			}
			if err == nil {
				resp = built
			}
			return err
		})
		return resp, toStatus(err)
	}
	return handler(ctx, req)
}

// metered calls the store, and again if the response had to wait for memory.
func metered[Request, Response any](
	ctx context.Context, call func(context.Context, Request) (*Response, error), req Request,
) (resp *Response, err error) {
	c := callOf(ctx)
	if c == nil || !c.returnsKeys {
		return call(ctx, req)
	}
	ctx = budget.WithMeter(ctx, &c.meter)
	err = c.meter.Run(ctx, func() error {
		resp, err = call(ctx, req)
		return err
	})
	return resp, err
}

// handOver ties the call's reservation to its last response, and returns the value to give to gRPC.
func (c *budgetedCall) handOver(resp any) any {
	message, ok := resp.(proto.Message)
	if c.meter.Budget() == nil || !ok {
		return resp
	}
	held := c.meter
	c.meter = budget.Meter{}
	if c.exchange != nil {
		context.AfterFunc(c.exchange.served, c.conn.jsonTransfer(held.Budget(), held.Wanted(), held.Release))
		return resp
	}
	return &reservedResponse{Message: message, end: c.conn.transfer(held.Budget(), held.Wanted(), held.Release)}
}

// reservedResponse is a response whose reservation ends when gRPC frees its buffer. gRPC does that when it has
// written the last byte or the stream is reset, which can be long after the handler has returned.
type reservedResponse struct {
	proto.Message

	end func()
}

func (r *reservedResponse) marshal() (mem.BufferSlice, error) {
	// gRPC does not return very small buffers to their pool.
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

// sendChunks sends the chunks of a range, each of up to chunkBytes. It reserves memory before the first one, and
// calls read again if it had to wait.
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
			return stream.SendMsg(c.handOver(resp))
		}
		end := c.conn.transfer(c.meter.Budget(), int64(chunkBytes), func() {})
		defer end()
		return stream.Send(resp)
	}
	return c.meter.Run(stream.Context(), func() error { return read(send) })
}
