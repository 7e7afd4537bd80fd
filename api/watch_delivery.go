package api

import (
	"context"
	"log/slog"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/clientconn"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/delivery"
)

// eventMessageOverhead is the memory in bytes that gRPC's write queue needs for a message, in addition to its payload.
const eventMessageOverhead = 128

// carriesEvents reports whether a method is an event stream, whose rate depends on writes rather than on its client's requests.
func carriesEvents(method string) bool {
	return method == pb.Watch_Watch_FullMethodName || method == latchkeyv1.Locks_Watch_FullMethodName ||
		method == v3electionpb.Election_Observe_FullMethodName
}

// paceEvents is the interceptor that subjects event streams to the node's budgets.
func (s *Server) paceEvents(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if !carriesEvents(info.FullMethod) {
		return handler(srv, ss)
	}
	ctx, paced := ss.Context(), new(eventStream)
	c := callOf(ctx).conn
	if x := callOf(ctx).exchange; x != nil {
		paced.relay = x.relay.Load()
	}
	var droppable delivery.Conn
	if c != nil {
		paced.conn = &eventConn{conn: c, log: s.log}
		droppable = paced.conn
		c.BeginWatch()
		defer c.EndWatch()
		if err := callOf(ctx).beginWait(); err != nil {
			return err
		}
	}
	paced.account = s.config.Delivery.NewStream(ctx, droppable)
	defer paced.account.Close()
	paced.ServerStream = &openStream{ServerStream: ss, ctx: delivery.With(ctx, paced.account)}
	return handler(srv, paced)
}

// eventStream bounds the events that wait in the transport. gRPC accepts a message of any size without blocking, so
// the stream waits for the write after every delivery.SmallBytes.
type eventStream struct {
	grpc.ServerStream

	account *delivery.Stream
	// conn is nil if it is unknown.
	conn *eventConn
	// relay is nil unless the stream serves an HTTP request or a WebSocket.
	relay *eventRelay
	// sent counts the stream's messages. unwritten is the event bytes given to gRPC since the stream last waited for a flush.
	sent      int64
	unwritten int
}

// SendMsg sends a message within the budget.
func (s *eventStream) SendMsg(m any) error {
	size := eventsSize(m)
	if size > 0 {
		s.unwritten += size + eventMessageOverhead
	}
	if s.relay != nil && size > delivery.SmallBytes {
		size *= 2 // the gateway decodes and encodes it again
	}
	err := s.account.Send(size, func() error { return s.send(m) })
	if err != nil && s.Context().Err() != nil {
		return apierr.EndOf(s.Context())
	}
	return err
}

// eventsSize estimates the encoded size of a message's events. Other responses of etcd's Watch count as 0, because
// a client may create many watches before it reads the first response.
func eventsSize(m any) (size int) {
	resp, ok := m.(*pb.WatchResponse)
	if !ok {
		return messageSize(m)
	}
	const numbers = 64 // estimated bytes of an event's revisions, versions and lease IDs
	for _, e := range resp.GetEvents() {
		size += numbers + len(e.GetKv().GetKey()) + len(e.GetKv().GetValue()) + len(e.GetPrevKv().GetKey()) + len(e.GetPrevKv().GetValue())
	}
	return size
}

func (s *eventStream) send(m any) error {
	message, ok := m.(proto.Message)
	s.sent++
	if !ok || s.unwritten <= delivery.SmallBytes {
		return s.ServerStream.SendMsg(m)
	}
	s.unwritten = 0
	if s.relay != nil && s.conn != nil {
		s.conn.firstByte.Store(s.conn.Written() + 1)
	}
	freed := make(chan struct{})
	if err := s.ServerStream.SendMsg(&reservedResponse{Message: message, end: func() { close(freed) }}); err != nil {
		return err
	}
	if s.relay != nil {
		return s.relay.awaitWritten(s.Context(), s.sent)
	}
	select {
	case <-freed:
		return nil
	case <-s.Context().Done():
		return s.Context().Err()
	}
}

// eventConn is a connection as a delivery.Conn.
type eventConn struct {
	conn *clientconn.Conn
	log  *slog.Logger
	// firstByte is the connection's count of written bytes, plus 1, from when the latest message went to the JSON
	// gateway. Until the output reaches it, the gateway is still encoding that message. It is 0 before the first message.
	firstByte atomic.Int64
}

// Encoding reports whether the JSON gateway is still encoding the last message, which can take seconds on a busy node.
func (c *eventConn) Encoding() bool { return c.conn.Offered() < c.firstByte.Load() }

// Written returns the bytes written so far.
func (c *eventConn) Written() int64 { return c.conn.Written() }

// Drop closes the connection, and logs that once.
func (c *eventConn) Drop() {
	if c.conn.Close() == nil {
		c.log.LogAttrs(context.Background(), slog.LevelWarn, "closed a connection that does not read its events",
			slog.String("client", c.conn.Name()))
	}
}
