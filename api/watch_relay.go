package api

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// relayHeader is the metadata that leads from a call over the gateway's pipe to its eventRelay.
const relayHeader = "latchkey-relay"

// eventRelay is the gateway's end of an event stream. It tells the service's end how far the HTTP response has been
// written, because the pipe between them would buffer megabytes.
type eventRelay struct {
	grpc.ClientStream

	// receives counts the calls of RecvMsg, each of which follows the write of the previous message. They signal wake.
	receives atomic.Int64
	wake     chan struct{}
}

// RecvMsg receives the next message.
func (r *eventRelay) RecvMsg(m any) error {
	r.receives.Add(1)
	select {
	case r.wake <- struct{}{}:
	default:
	}
	return r.ClientStream.RecvMsg(m)
}

// awaitWritten returns when the first n messages have been written.
func (r *eventRelay) awaitWritten(ctx context.Context, n int64) error {
	for r.receives.Load() <= n {
		select {
		case <-r.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// eventRelays has the relays of a gateway by ID.
type eventRelays struct {
	last atomic.Uint64
	open sync.Map
}

// intercept gives each event stream of the gateway a relay, until its request ends.
func (rs *eventRelays) intercept(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, start grpc.Streamer, opts ...grpc.CallOption,
) (_ grpc.ClientStream, err error) {
	if !carriesEvents(method) {
		return start(ctx, desc, cc, method, opts...)
	}
	id, r := strconv.FormatUint(rs.last.Add(1), 10), &eventRelay{wake: make(chan struct{}, 1)}
	rs.open.Store(id, r)
	context.AfterFunc(ctx, func() { rs.open.Delete(id) })
	if r.ClientStream, err = start(metadata.AppendToOutgoingContext(ctx, relayHeader, id), desc, cc, method, opts...); err != nil {
		return nil, err
	}
	return r, nil
}

// of returns the relay of a call over the pipe, or nil.
func (rs *eventRelays) of(ctx context.Context) (r *eventRelay) {
	if ids := metadata.ValueFromIncomingContext(ctx, relayHeader); len(ids) > 0 {
		found, _ := rs.open.Load(ids[len(ids)-1]) // earlier values are the client's own
		r, _ = found.(*eventRelay)
	}
	return r
}
