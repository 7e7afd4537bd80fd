package api

import (
	"cmp"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/count"
)

// countingCodec is gRPC's codec for protobuf that counts the bytes of messages, and the elements of requests before it decodes them.
type countingCodec struct {
	encoding.CodecV2

	maxTxnOps      int
	sent, received prometheus.Counter
}

func newCountingCodec(registry *prometheus.Registry, maxTxnOps int) (*countingCodec, error) {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: "etcd", Subsystem: "network", Name: name, Help: help,
		})
	}
	c := &countingCodec{
		CodecV2:   encoding.GetCodecV2(grpcproto.Name),
		maxTxnOps: maxTxnOps,
		sent:      counter("client_grpc_sent_bytes_total", "The total number of bytes sent to grpc clients."),
		received:  counter("client_grpc_received_bytes_total", "The total number of bytes received from grpc clients."),
	}
	for _, m := range []prometheus.Collector{c.sent, c.received} {
		if err := registry.Register(m); err != nil {
			return nil, fmt.Errorf("register network metrics: %w", err)
		}
	}
	return c, nil
}

// Marshal encodes v and counts it as sent.
func (c *countingCodec) Marshal(v any) (out mem.BufferSlice, err error) {
	if reserved, ok := v.(*reservedResponse); ok {
		out, err = reserved.marshal()
	} else {
		out, err = c.CodecV2.Marshal(v)
	}
	c.sent.Add(float64(out.Len()))
	return out, err
}

// rawMessage receives a message undecoded. gRPC reports every error of a codec as Internal, so a caller that needs the code of
// a refusal receives a rawMessage, decodes it itself and frees it.
type rawMessage struct{ mem.BufferSlice }

// Unmarshal decodes data into v, unless that is a *rawMessage.
func (c *countingCodec) Unmarshal(data mem.BufferSlice, v any) error {
	if raw, ok := v.(*rawMessage); ok {
		data.Ref()
		raw.BufferSlice = data
		return nil
	}
	refusal, err := c.decode(data, v, nil)
	return cmp.Or(refusal, err)
}

// decode is the only decoder of protobuf requests. It returns a refusal for a request with too many elements, and err for a
// malformed one. Before it decodes more than count.Few elements, it passes their number to reserve, which may be nil and may refuse.
func (c *countingCodec) decode(data mem.BufferSlice, v any, reserve func(elements int) error) (refusal, err error) {
	c.received.Add(float64(data.Len()))
	m, ok := v.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("decode %T: not a protobuf message", v)
	}
	whole := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer whole.Free()
	elements, refusal := count.Wire(whole.ReadOnlyData(), m, c.maxTxnOps)
	if refusal == nil && elements > 0 && reserve != nil {
		refusal = reserve(elements)
	}
	if refusal != nil {
		return refusal, nil
	}
	return nil, proto.Unmarshal(whole.ReadOnlyData(), m)
}

// singleRequestStream is a stream with one request. It keeps the code of that request's refusal.
type singleRequestStream struct {
	grpc.ServerStream

	codec *countingCodec
}

// RecvMsg receives the request.
func (s singleRequestStream) RecvMsg(m any) error {
	var raw rawMessage
	err := s.ServerStream.RecvMsg(&raw)
	defer raw.Free()
	if err != nil {
		return err
	}
	refusal, err := s.codec.decode(raw.BufferSlice, m, nil)
	if err != nil {
		return apierr.Undecodable(err)
	}
	return apierr.LockStatus(refusal)
}
