package api

import (
	"context"
	"sync/atomic"

	"google.golang.org/grpc"
)

// eventRelay is the gateway's end of an event stream. It tells the service's end how far the HTTP response has been
// written, because the pipe between them would buffer megabytes.
type eventRelay struct {
	grpc.ClientStream

	// receives counts the calls of RecvMsg, and each call signals wake. The gateway calls RecvMsg only after it
	// has written the previous message, so the count shows how many messages are written.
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

// relayEvents is the gateway's interceptor. It gives the exchange of an event stream a relay.
func relayEvents(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, start grpc.Streamer, opts ...grpc.CallOption,
) (_ grpc.ClientStream, err error) {
	x, ok := ctx.Value(exchangeKey{}).(*exchange)
	if !ok || !carriesEvents(method) {
		return start(ctx, desc, cc, method, opts...)
	}
	r := &eventRelay{wake: make(chan struct{}, 1)}
	x.relay.Store(r)
	if r.ClientStream, err = start(ctx, desc, cc, method, opts...); err != nil {
		return nil, err
	}
	return r, nil
}
